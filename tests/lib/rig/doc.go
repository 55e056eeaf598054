// Package rig has what the tests with real processes share: clusters in their usual shapes,
// real clients, guests, mounts, and loads that verify their data.
//
// It stands on package harness, which runs the daemons. Each function ends its test at the
// first error, and registers the cleanup of whatever it starts. A helper that only one
// package of tests needs stays in that package.
package rig
