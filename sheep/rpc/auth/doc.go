// Package auth decides who may talk to a cluster, and in which sheep.Role.
//
// All nodes and administrators share one secret, the cluster Key. HKDF-SHA256 derives a
// separate key from it for each purpose, role and direction. So nothing that was sent in
// one place proves anything in another.
//
// A Keyring holds the keys of a key file. It uses the first and accepts all, so a cluster
// can change its key one node at a time. The absence of a key is the key None. An open
// cluster therefore closes by an ordinary change of keys. A connection loses its role when
// its key leaves the ring.
//
// On the port of the native protocol, a Gate gives each connection a Pass. The dialling
// side raises its role with Credentials.Prove. A side that uses a key never falls back to
// None, whatever the other side answers.
//
// docs/guides/security.md states the model and its limits.
package auth
