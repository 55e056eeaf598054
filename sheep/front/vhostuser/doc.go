// Package vhostuser serves disks as virtio-blk devices over the vhost-user protocol.
//
// A front end such as QEMU connects to a UNIX socket, and passes the guest's memory and
// two eventfds for each queue. Requests then go from the guest's driver to this package
// through split virtqueues in that memory. The socket carries only configuration.
//
// The guest may change its memory at any time, and the front end may truncate it. So the
// server reads each value once, checks it, and gives a Device only private copies of data.
// A bad request fails, a bad ring stops its queue, and a bad message ends its connection.
//
// The package knows nothing of sheep. It needs a little-endian host.
package vhostuser
