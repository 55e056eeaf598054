package command

import (
	"context"

	"sheepdog/sheep/admin/listing"
	"sheepdog/sheep/rpc/proto"
)

// A group is the first word of a command line.
type group struct {
	name     string
	about    string
	options  []option // what letters mean here
	names    bool     // the first argument is the name of a VDI
	commands []command
}

// A command is the second word.
type command struct {
	name    string
	about   string
	options string   // letters, in the order of the usage line
	json    bool     // there is --json
	long    []option // further options, without letters
	args    string   // as the usage line shows them
	nodes   bool     // fetch the list of nodes first
	needs   int      // least number of arguments
	max     int      // largest number of arguments, or -1
	local   bool     // arguments are local files
	run     func(context.Context, *session) error
	guess   func(context.Context, *session) []string // completes the first argument where it is no VDI
	second  func(context.Context, *session) []string // completes the argument after a VDI
	words   []word                                   // third words; each has its own run
}

// A word is the third word.
type word struct {
	name      string
	about     string
	byDefault bool // meant if there is no third word
	nodes     bool
	needs     int
	max       int
	file      bool // the first argument is a local file, not a VDI
	run       func(context.Context, *session) error
	second    func(context.Context, *session) []string // as that of a command
}

// groups is the whole tree of commands.
func groups() []group {
	return []group{
		{name: "vdi", about: "virtual disks", options: vdiOptions(), names: true, commands: vdiCommands()},
		{name: "vm", about: "virtual machines", options: vdiOptions(), commands: vmCommands()},
		{name: "node", about: "daemons", options: nodeOptions(), commands: nodeCommands()},
		{name: "cluster", about: "the cluster", options: clusterOptions(), commands: clusterCommands()},
		{name: "key", about: "the cluster key", options: keyOptions(), commands: keyCommands()},
		{name: "nbd", about: "disks as block devices of this machine", options: nbdOptions(), commands: nbdCommands()},
		{name: "trace", about: "what a daemon is doing", commands: traceCommands()},
		{name: "upgrade", about: "files of C Sheepdog 0.7 and 0.8", options: upgradeOptions(), commands: upgradeCommands()},
		{name: "benchmark", about: "measurements", options: benchmarkOptions(), names: true, commands: benchmarkCommands()},
	}
}

func vdiCommands() []command {
	return []command{
		{name: "check", about: "compare the copies of an image and repair them", options: "seaphfvT", json: true, args: "<vdiname>", nodes: true, needs: 1, max: 1, run: vdiCheck},
		{name: "create", about: "create an image", options: "PycaphrvzT", args: "<vdiname> <size>", nodes: true, needs: 1, max: 2, run: vdiCreate},
		{name: "snapshot", about: "take a snapshot of an image", options: "saphrvTR", args: "<vdiname>", needs: 1, max: 1, run: vdiSnapshot},
		{name: "clone", about: "create an image from a snapshot", options: "sPnaphrvT", args: "<src vdi> <dst vdi>", needs: 1, max: 2, run: vdiClone},
		{name: "delete", about: "delete an image or a snapshot", options: "saphTBImfv", args: "<vdiname>", needs: 1, max: 1, run: vdiDelete},
		{name: "rollback", about: "roll an image back to a snapshot", options: "saphfrvTBI", args: "<vdiname>", needs: 1, max: 1, run: vdiRollback},
		{name: "list", about: "list images and snapshots", options: "aprhoT", json: true, args: "[vdiname]", max: 1, run: vdiList},
		{name: "tree", about: "show the ancestry of images as a tree", options: "aphT", run: vdiTree},
		{name: "graph", about: "print the ancestry of images for Graphviz", options: "aphT", run: vdiGraph},
		{name: "deadline", about: "show or set how long clients of an image wait for a request", options: "saphT", args: "<vdiname> [<seconds> | forever | cluster]", needs: 1, max: 2, run: vdiDeadline},
		{name: "limit", about: "show or set the IOPS and the bandwidth that an image may use", options: "aprhT", json: true, long: limitOptions(), args: "[vdiname]", max: 1, run: vdiLimit},
		{name: "object", about: "show the objects of an image", options: "isafphvT", json: true, args: "<vdiname>", words: []word{
			{name: "location", about: "show which nodes have an object", nodes: true, needs: 1, max: 1, run: vdiObjectLocation},
			{name: "map", about: "show which objects are allocated", needs: 1, max: 1, run: vdiObjectMap},
			{name: "accept-loss", about: "give up an object (-i) that no node can read", nodes: true, needs: 1, max: 1, run: vdiObjectAcceptLoss},
			{name: "dump-inode", about: "print the inode in a local file", needs: 1, max: 1, file: true, run: vdiObjectDump},
		}},
		{name: "track", about: "show where an object was in each epoch", options: "isaphovT", json: true, args: "<vdiname>", nodes: true, needs: 1, max: 1, run: vdiTrack},
		{name: "setattr", about: "set or delete an attribute of an image", options: "dxaphT", args: "<vdiname> <key> [value]", needs: 1, max: 3, run: vdiSetattr},
		{name: "getattr", about: "print an attribute of an image", options: "aphT", args: "<vdiname> <key>", needs: 1, max: 2, run: vdiGetattr},
		{name: "resize", about: "make an image larger", options: "aphT", args: "<vdiname> <new size>", needs: 1, max: 2, run: vdiResize},
		{name: "read", about: "copy an image to standard output", options: "saphT", args: "<vdiname> [<offset> [<len>]]", needs: 1, max: 3, run: vdiRead},
		{name: "write", about: "write standard input to an image", options: "apwhTf", args: "<vdiname> [<offset> [<len>]]", needs: 1, max: 3, run: vdiWrite},
		{name: "backup", about: "copy an image to an archive, or write what changed between two snapshots", options: "sFaphT", long: backupOptions(), args: "<vdiname> [file]", nodes: true, needs: 1, max: 2, run: vdiBackup},
		{name: "restore", about: "create an image from an archive, or a snapshot from standard input", options: "saphTBIvcf", long: restoreOptions(), args: "<vdiname> [new name]", nodes: true, needs: 1, max: 2, run: vdiRestore},
		{name: "archive", about: "manage the backups in an archive", options: "hT", json: true, args: "<archive> [vdiname|number...]", words: []word{
			{name: "list", about: "list the backups, or those of one image", file: true, needs: 1, max: 2, run: withBackups(vdiArchiveList)},
			{name: "verify", about: "check all data of the backups, or of those of one image", file: true, needs: 1, max: 2, run: withBackups(vdiArchiveVerify)},
			{name: "delete", about: "delete the backups with these numbers", file: true, needs: 2, max: -1, run: withBackups(vdiArchiveDelete)},
		}},
		{name: "alter-copy", about: "change the redundancy of an image", options: "caphTf", args: "<vdiname>", nodes: true, needs: 1, max: 1, run: vdiAlterCopy},
		{name: "attachments", about: "list the clients that have images, the allowed machines, and the shared images", options: "aprhT", json: true, args: "[vdiname]", max: 1, run: vdiAttachments},
		{name: "attach", about: "allow an image to a machine, and keep off the machines that are not allowed", options: "aphT", args: "<vdiname> <machine>", nodes: true, needs: 2, max: 2, run: vdiAttach, second: guessMachines},
		{name: "detach", about: "take an image from a client or a machine, and put that on the blocklist", options: "aphT", args: "<vdiname> <client|machine>", nodes: true, needs: 2, max: 2, run: vdiDetach, second: guessHolders(listing.Attachments)},
		{name: "blocklist", about: "show or admit the clients and machines that are kept off images", options: "aprhT", json: true, args: "[vdiname [client|machine]]", words: []word{
			{name: "list", about: "list the blocklists, or that of one image (default)", byDefault: true, max: 1, run: vdiBlocklistList},
			{name: "clear", about: "take a client, a machine or everybody off the blocklist of an image", nodes: true, needs: 1, max: 2, run: vdiBlocklistClear, second: guessHolders(listing.Blocklist)},
		}},
		{name: "share", about: "show or set whether several clients may write an image at once", options: "aphT", args: "<vdiname> [on | off]", needs: 1, max: 2, run: vdiShare, second: guessOnOff},
		{name: "lock", about: "show or break the locks of images", options: "saphvT", json: true, args: "[vdiname]", words: []word{
			{name: "list", about: "list locked images", run: vdiLockList},
			{name: "unlock", about: "break the lock of an image, and put its clients on the blocklist", needs: 1, max: 1, run: vdiLockUnlock},
		}},
		{name: "cache", about: "show or control the object caches", options: "saprhT", json: true, args: "[vdiname]", words: []word{
			{name: "info", about: "show what the caches hold", nodes: true, max: 1, run: vdiCacheInfo},
			{name: "flush", about: "push the dirty data of an image", nodes: true, needs: 1, max: 1, run: vdiCacheControl(proto.CacheFlush)},
			{name: "delete", about: "flush an image and drop it from the caches", nodes: true, needs: 1, max: 1, run: vdiCacheControl(proto.CacheFlush, proto.CachePurge)},
			{name: "purge", about: "drop the clean data of an image, or of all", nodes: true, max: 1, run: vdiCacheControl(proto.CachePurge)},
			{name: "on", about: "let the caches serve an image", needs: 1, max: 1, run: vdiCacheControl(proto.CacheOn)},
			{name: "off", about: "keep an image out of the caches", nodes: true, needs: 1, max: 1, run: vdiCacheControl(proto.CacheOff, proto.CacheFlush, proto.CachePurge)},
		}},
		{name: "flush", about: "the same as cache flush", options: "aphT", args: "<vdiname>", nodes: true, needs: 1, max: 1, run: vdiCacheControl(proto.CacheFlush)},
		{name: "trash", about: "restore deleted images and snapshots", options: "saprhfvT", json: true, args: "[vdiname[@deletion]] [new name]", words: []word{
			{name: "list", about: "list what can be restored", nodes: true, max: 1, run: vdiTrashList},
			{name: "restore", about: "restore a deleted image", nodes: true, needs: 1, max: 2, run: vdiTrashRestore},
			{name: "purge", about: "free the space of deleted images now", nodes: true, max: 1, run: vdiTrashPurge},
		}},
	}
}

func vmCommands() []command {
	return []command{
		{name: "list", about: "list images and where they are in use", options: "aprhT", json: true, max: 1, run: vmList},
	}
}

func nodeCommands() []command {
	return []command{
		{name: "kill", about: "stop a daemon", options: "aprhlTf", args: "<node id|address>", nodes: true, max: 1, run: nodeKill},
		{name: "list", about: "list nodes", options: "aprvhT", json: true, nodes: true, run: nodeList},
		{name: "info", about: "show how full the nodes are", options: "aprhT", json: true, nodes: true, run: nodeInfo},
		{name: "recovery", about: "show or throttle the recovery of nodes", options: "aphPrwT", json: true, args: "<max> <interval> [rate]", words: []word{
			{name: "info", about: "show which nodes are in recovery (default)", byDefault: true, nodes: true, run: nodeRecoveryInfo},
			{name: "waiting", about: "show which objects cannot be brought up to date yet, and why", nodes: true, run: nodeRecoveryWaiting},
			{name: "set-throttle", about: "recover at most max objects per interval (milliseconds), and rate bytes a second", nodes: true, needs: 1, max: 3, run: nodeSetThrottle},
			{name: "get-throttle", about: "show the recovery throttle", nodes: true, run: nodeGetThrottle},
		}},
		{name: "maintenance", about: "announce the absence of a node, so that it starts no recovery", options: "aphT", args: "<node> on [duration] | <node> off", nodes: true, max: 3, run: nodeMaintenance},
		{name: "drain", about: "move all data of a node to the other nodes", options: "aphfT", long: []option{undoOption()}, args: "<node>", nodes: true, needs: 1, max: 1, run: nodeDrain},
		{name: "forget", about: "forget a drained node that has stopped", options: "aphT", args: "<address:port>", nodes: true, needs: 1, max: 1, run: nodeForget},
		{name: "md", about: "show or change the disks of a node", options: "aprAfhT", json: true, args: "[disks | objects]", words: []word{
			{name: "info", about: "show the disks", nodes: true, run: nodeMDInfo},
			{name: "plug", about: "add disks", needs: 1, max: 1, run: nodeMDPlug},
			{name: "unplug", about: "move the objects off disks, and remove the disks", needs: 1, max: 1, run: nodeMDUnplug},
			{name: "salvage", about: "take last copies that cannot be read as they are: all, or the objects named", max: 1, run: nodeMDSalvage},
		}},
		{name: "slow", about: "show the requests that have been in flight for long, and what they wait for", options: "aprhT", json: true, args: "[node]", nodes: true, max: 1, run: nodeSlow},
		{name: "stat", about: "show the request counters of the node", options: "aprwhT", json: true, run: nodeStat},
		{name: "log", about: "show or set how much the node logs", options: "aphT", args: "{get | set <level> | list}", words: []word{
			{name: "level", about: "get, set <level>, or list the levels there are", needs: 1, max: 2, run: nodeLogLevel},
		}},
		{name: "vnodes", about: "set the number of vnodes of the node", options: "aph", args: "<num of vnodes>", words: []word{
			{name: "set", about: "set the number of vnodes", needs: 1, max: 1, run: nodeVNodesSet},
		}},
		{name: "format", about: "choose the store of a node that does not run", options: "aphT", args: "<directory of sheep> <a name of store format>", needs: 1, max: 2, local: true, run: nodeFormat},
	}
}

func clusterCommands() []command {
	return []command{
		{name: "info", about: "show the state and the history of the cluster", options: "aprhvTd", json: true, nodes: true, run: clusterInfo},
		{name: "health", about: "show the health of the cluster, for people and monitors", options: "aphT", json: true, run: clusterHealth},
		{name: "members", about: "show the leader, voters and followers of the cluster", options: "aprhT", json: true, run: clusterMembers},
		{name: "format", about: "format the cluster, which destroys all images", options: "bcltaphzTVRfF", nodes: true, run: clusterFormat},
		{name: "secure", about: "give an open cluster a key, and shut out all who lack it", options: "aphfT", run: clusterSecure},
		{name: "shutdown", about: "stop all daemons", options: "aphT", run: clusterShutdown},
		{name: "snapshot", about: "save the cluster to a directory, or load it", options: "aphTm", long: farmOptions(), args: "<tag|idx> <path> [vdi1] [vdi2] ...", words: []word{
			{name: "save", about: "save the snapshots of images", nodes: true, needs: 1, max: -1, run: clusterSnapshotSave},
			{name: "list", about: "list the saves in a directory", needs: 1, max: 1, file: true, run: clusterSnapshotList},
			{name: "load", about: "format the cluster and load a save", nodes: true, needs: 1, max: -1, run: withFarm(clusterSnapshotLoad)},
			{name: "show", about: "list the snapshots in a save", needs: 1, max: -1, run: withFarm(clusterSnapshotShow)},
			{name: "verify", about: "check the data of a save", needs: 1, max: -1, run: withFarm(clusterSnapshotVerify)},
			{name: "prune", about: "remove a save and free its space", needs: 1, max: 2, run: withFarm(clusterSnapshotPrune)},
		}},
		{name: "recover", about: "control recovery", options: "afphT", words: []word{
			{name: "force", about: "run without the members that are missing", run: clusterRecoverForce},
			{name: "enable", about: "recover after membership changes", run: clusterRecoverEnable},
			{name: "disable", about: "do not recover after membership changes", run: clusterRecoverDisable},
			{name: "delay", about: "show or set how long recovery waits for an absent node", max: 1, run: clusterRecoverDelay},
		}},
		{name: "lock", about: "show or set whether an image that is not shared has one writer at a time", options: "aphT", args: "[on | off]", max: 1, run: clusterLock},
		{name: "deadline", about: "show or set how long clients wait for a request", options: "aphT", args: "[<seconds> | forever]", max: 1, run: clusterDeadline},
		{name: "min-parity", about: "show or set how many parity strips an erasure-coded write needs", options: "aphT", args: "[0 | 1]", max: 1, run: clusterMinParity},
		{name: "reweight", about: "adapt the vnodes to the sizes of the disks", options: "aphT", run: clusterReweight},
		{name: "check", about: "compare and repair the copies of all images, look for leaked objects", options: "aphvTf", long: []option{sweepOption()}, nodes: true, run: clusterCheck},
		{name: "alter-copy", about: "change the default redundancy", options: "aphTcf", nodes: true, run: clusterAlterCopy},
	}
}

func traceCommands() []command {
	return []command{
		{name: "enable", about: "start a tracer of the node", options: "aph", args: "<tracer>", needs: 1, max: 1, run: traceSwitch(true)},
		{name: "disable", about: "stop a tracer and drop its trace", options: "aph", args: "<tracer>", needs: 1, max: 1, run: traceSwitch(false)},
		{name: "status", about: "list the tracers of the node", options: "aph", run: traceStatus},
		{name: "save", about: "write the recent trace to a file for 'go tool trace'", options: "aph", args: "<file>", needs: 1, max: 1, local: true, run: traceSave},
		{name: "requests", about: "list all requests in flight at the node", options: "aprh", json: true, nodes: true, run: traceRequests},
	}
}

func upgradeCommands() []command {
	const files = "<old file> <new file>"
	return []command{
		{name: "inode-convert", about: "convert an inode of C Sheepdog 0.7 or 0.8", options: "hTo", args: files, needs: 1, max: 2, local: true, run: converter(upgradeInode)},
		{name: "epoch-convert", about: "convert an epoch file of C Sheepdog 0.7 or 0.8", options: "hTo", args: files, needs: 1, max: 2, local: true, run: converter(upgradeEpoch)},
		{name: "config-convert", about: "convert a config file of C Sheepdog 0.7 or 0.8", options: "hT", args: files, needs: 1, max: 2, local: true, run: converter(upgradeConfig)},
		{name: "object-location", about: "show the first holder of an object in an epoch file", options: "hT", args: "<epoch file> <oid>", needs: 1, max: 2, local: true, run: upgradeObjectLocation},
	}
}

func keyCommands() []command {
	return []command{
		{name: "new", about: "create the key file of a new cluster", options: "hT", run: keyNew},
		{name: "rotate", about: "replace the key of a running cluster", options: "aphfT", run: keyRotate},
	}
}

func benchmarkCommands() []command {
	return []command{
		{name: "io", about: "time writes of zeroes over a preallocated image", options: "aprhTfwtnv", args: "<vdiname>", nodes: true, needs: 1, max: 1, run: benchmarkIO},
	}
}

func nbdCommands() []command {
	return []command{
		{name: "list", about: "list what a sheep exports and what is attached here", options: "nrhT", json: true, run: nbdList},
		{name: "attach", about: "make an exported disk a block device of this machine", options: "nctdbRMFlfhT", args: "<export> [/dev/nbdN]", needs: 1, max: 2, run: nbdAttach, guess: guessExport},
		{name: "detach", about: "detach a block device", options: "nfhT", args: "<export> | /dev/nbdN", needs: 1, max: 1, run: nbdDetach, guess: guessDevice},
		{name: "monitor", about: "replace dead connections of a block device (attach starts it)", options: "nclhT", long: []option{clientOption()}, args: "<export> | /dev/nbdN [export]", needs: 1, max: 2, run: nbdMonitor, guess: guessDevice},
	}
}
