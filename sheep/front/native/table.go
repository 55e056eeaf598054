package native

import (
	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/wire"
)

// operations returns the opcode table. Package proto has each opcode's name and version,
// and says whether a waiting cluster serves it.
//
// An entry's limits let the server refuse a request, or reserve its memory, from the
// header alone. min and max bound the payload, so a handler may index r.Data below min
// without a check. A quick handler runs on the reading goroutine and must not wait.
func operations() [256]operation {
	const bitmap = sheep.MaxVDIs / 8
	read := func(run func(*Daemon, *Request)) operation {
		return operation{run: run, max: maxIO, io: true, plan: planRead}
	}
	write := func(run func(*Daemon, *Request)) operation {
		return operation{run: run, max: maxIO, io: true, lasting: true}
	}
	lookup := func(run func(*Daemon, *Request)) operation {
		return operation{run: run, min: proto.LabelSize, max: 2 * proto.LabelSize, io: true} // QEMU's writes need it after a snapshot
	}
	change := func(run func(*Daemon, *Request)) operation {
		return operation{run: run, lasting: true}
	}
	order := func(run func(*Daemon, *Request), least int) operation {
		return operation{run: run, min: least, order: true}
	}
	quick := func(run func(*Daemon, *Request), room int) operation {
		return operation{run: run, room: room, inline: true, class: ClassAdmin}
	}
	slow := func(run func(*Daemon, *Request), room int) operation {
		return operation{run: run, room: room, class: ClassAdmin}
	}
	t := [256]operation{
		proto.OpCreateAndWriteObj: write((*Daemon).writeObj),
		proto.OpReadObj:           read((*Daemon).readObj),
		proto.OpWriteObj:          write((*Daemon).writeObj),
		proto.OpRemoveObj:         {run: (*Daemon).removeObj, io: true, lasting: true},
		proto.OpDiscardObj:        {run: (*Daemon).discardObj, io: true, lasting: true},
		proto.OpUnshareObj:        {run: (*Daemon).unshareObj, io: true, lasting: true},
		proto.OpDecrefObj:         change((*Daemon).decrefObj),
		proto.OpFlushVDI:          {run: (*Daemon).flushVDI, io: true, lasting: true},

		proto.OpNewVDI:       {run: (*Daemon).newVDI, min: proto.LabelSize, max: proto.LabelSize, lasting: true},
		proto.OpLockVDI:      {run: (*Daemon).lockVDI, min: proto.LabelSize, max: 2 * proto.LabelSize, io: true, lasting: true},
		proto.OpReleaseVDI:   {run: (*Daemon).releaseVDI, max: 1 << 20, lasting: true},
		proto.OpGetVDIInfo:   lookup((*Daemon).getVDIInfo),
		proto.OpDelVDI:       {run: (*Daemon).delVDI, min: proto.LabelSize, max: 2 * proto.LabelSize, lasting: true},
		proto.OpReadVDIs:     slow((*Daemon).readVDIs, bitmap),
		proto.OpReadDelVDIs:  slow((*Daemon).readDelVDIs, bitmap),
		proto.OpGetVDICopies: slow((*Daemon).getVDICopies, 16<<20),
		proto.OpGetVDIAttr:   {run: (*Daemon).getVDIAttr, min: sheep.AttrSize, max: sheep.AttrSize, lasting: true},
		proto.OpNotifyVDIAdd: change((*Daemon).notifyVDIAdd),
		proto.OpNotifyVDIDel: quick(succeed, 0),
		proto.OpAlterVDICopy: quick(unsupported, 0),

		proto.OpInodeCoherence: change((*Daemon).inodeCoherence),
		proto.OpCheckpointCtl:  quick((*Daemon).checkpointCtl, 0),
		proto.OpDeleteCache:    quick(succeed, 0),
		proto.OpFlushDelCache:  quick(succeed, 0),

		proto.OpMakeFS:            order((*Daemon).makeFS, 0),
		proto.OpShutdown:          order((*Daemon).shutdown, 0),
		proto.OpForceRecover:      {run: (*Daemon).forceRecover, room: proto.MaxNodes * proto.NodeSize, lasting: true},
		proto.OpEnableRecover:     order((*Daemon).enableRecover, 0),
		proto.OpDisableRecover:    order((*Daemon).disableRecover, 0),
		proto.OpCompleteRecovery:  quick(succeed, 0),
		proto.OpCleanup:           quick(unsupported, 0),
		proto.OpReweight:          change((*Daemon).reweight),
		proto.OpAlterClusterCopy:  order((*Daemon).alterCluster, 0),
		proto.OpGetClusterDefault: quick((*Daemon).getClusterDefault, 0),
		proto.OpClusterInfo:       quick((*Daemon).clusterInfo, proto.ClusterInfoSize),
		proto.OpStatCluster:       slow((*Daemon).statCluster, 16<<20),

		proto.OpGetNodeList:  quick((*Daemon).getNodeList, proto.MaxNodes*proto.NodeSize),
		proto.OpKillNode:     quick((*Daemon).killNode, 0),
		proto.OpStatSheep:    slow((*Daemon).statSheep, 0),
		proto.OpGetStoreList: quick((*Daemon).getStoreList, 64),
		proto.OpGetObjList:   slow((*Daemon).getObjList, 64<<20),
		proto.OpGetEpoch:     slow((*Daemon).getEpoch, proto.MaxNodes*proto.NodeSize+8),
		proto.OpMDInfo:       slow((*Daemon).mdInfo, proto.DiskTableSize),
		proto.OpMDPlug:       {run: (*Daemon).mdPlug, max: maxDiskPaths, room: maxDiskPaths, lasting: true, class: ClassAdmin},
		proto.OpMDUnplug:     {run: (*Daemon).mdUnplug, max: maxDiskPaths, room: maxDiskPaths, lasting: true, class: ClassAdmin},
		proto.OpSetVNodes:    order((*Daemon).setVNodes, 4),
		proto.OpGetVNodes:    quick((*Daemon).getVNodes, 4),
		proto.OpGetLogLevel:  quick((*Daemon).getLogLevel, 4),
		proto.OpSetLogLevel:  {run: (*Daemon).setLogLevel, min: 4, inline: true},

		proto.OpStat:         quick((*Daemon).stat, proto.StatSize),
		proto.OpStatRecovery: quick((*Daemon).statRecovery, proto.RecoveryStateSize),
		proto.OpSalvage:      change((*Daemon).salvage),
		proto.OpAcceptLoss:   change((*Daemon).recreate),
		proto.OpGetTrash:     {run: (*Daemon).getTrash, class: ClassAdmin, plan: planRead},
		proto.OpPurgeTrash:   {run: (*Daemon).purgeTrash, min: proto.TrashKeySize, max: proto.TrashKeySize * proto.MaxTrashKeys, lasting: true},
		proto.OpCheckStrips:  slow((*Daemon).checkStrips, proto.MaxStripMap),
		proto.OpLocateStrips: slow((*Daemon).locateStrips, proto.MaxStripMap),
		proto.OpSetMinParity: order((*Daemon).setMinParity, 4),
		proto.OpGetReport:    slow((*Daemon).getReport, proto.MaxReport),
		proto.OpSetDeadline:  order((*Daemon).setDeadline, proto.DeadlineOrderSize),
		proto.OpSetLocks:     order((*Daemon).setLocks, 4),
		proto.OpSetLimit:     order((*Daemon).setLimit, proto.LabelSize),
		proto.OpSetAccess:    order((*Daemon).setAccess, 2*proto.LabelSize),
		proto.OpControlCache: order((*Daemon).controlCache, 0),
		proto.OpSnapshotVDI:  {run: (*Daemon).snapshotVDI, min: 2 * proto.LabelSize, max: 2 * proto.LabelSize, lasting: true},
		proto.OpRenumberVDI:  {run: (*Daemon).renumberVDI, min: 2 * proto.LabelSize, max: 2 * proto.LabelSize, lasting: true},
		proto.OpGetRecovery:  quick((*Daemon).getRecovery, proto.ThrottleSize),
		proto.OpSetRecovery:  {run: (*Daemon).setRecovery, min: proto.ThrottleSize, inline: true},

		proto.OpChangeKeys: slow((*Daemon).changeKeys, 0),

		proto.OpSetHealDelay: order((*Daemon).setHealDelay, 8),
		proto.OpMaintainNode: order((*Daemon).maintainNode, proto.NodeOrderSize),
		proto.OpDrainNode:    order((*Daemon).drainNode, proto.NodeOrderSize),
		proto.OpSetHealRate:  {run: (*Daemon).setHealRate, min: 8, inline: true},

		proto.OpTraceStatus:  slow((*Daemon).traceStatus, proto.MaxTraceStatus),
		proto.OpTraceReadBuf: slow((*Daemon).traceRead, proto.MaxTrace),
		proto.OpTraceEnable:  slow((*Daemon).traceSwitch, 0),
		proto.OpTraceDisable: slow((*Daemon).traceSwitch, 0),
		proto.OpNFSCreate:    quick(invalid, 0),
		proto.OpNFSDelete:    quick(invalid, 0),

		proto.OpExist:              slow((*Daemon).exist, 0),
		proto.OpOIDsExist:          {run: (*Daemon).oidsExist, max: 8 << 20, room: 8 << 20},
		proto.OpGetHash:            slow((*Daemon).getHash, 0),
		proto.OpGetCopy:            slow((*Daemon).getCopy, proto.CopyReportSize),
		proto.OpRepairReplica:      change((*Daemon).repairReplica),
		proto.OpReadPeer:           {run: (*Daemon).readPeer, max: maxIO, plan: planRead},
		proto.OpCreateAndWritePeer: {run: unsupported, max: maxIO, inline: true},
		proto.OpWritePeer:          {run: unsupported, max: maxIO, inline: true},
		proto.OpRemovePeer:         quick(unsupported, 0),
		proto.OpDecrefPeer:         quick(unsupported, 0),
	}
	ownOperations(&t)
	return t
}

// maxIDs bounds the object ids of one answer to a peer.
const maxIDs = 1 << 16

// ownOperations adds our own operations between sheep. An owner's request waits for peer
// requests, and these may wait for the urgent requests of recovery. Each class has its own
// memory, so waiting requests cannot use up what they wait for.
func ownOperations(t *[256]operation) {
	peer := func(o operation) operation { o.class = ClassPeer; return o }
	urgent := func(o operation) operation { o.class = ClassUrgent; return o }
	owner := func(o operation) operation { o.class = ClassOwner; return o }

	t[proto.OpHello] = urgent(operation{run: (*Daemon).hello, min: proto.HelloSize, max: proto.HelloSize, room: proto.HelloSize, inline: true})
	t[proto.OpPeerRead] = peer(operation{run: (*Daemon).peerRead, plan: planPeerRead})
	t[proto.OpPeerWrite] = peer(operation{run: (*Daemon).peerWrite, max: maxIO + proto.COWPrefixSize, lasting: true, plan: planPeerWrite})
	t[proto.OpPeerRemove] = peer(operation{run: (*Daemon).peerRemove, lasting: true})
	t[proto.OpPeerKeep] = peer(operation{run: (*Daemon).peerKeep, lasting: true})
	t[proto.OpPeerFlush] = peer(operation{run: (*Daemon).peerFlush, max: 8 * proto.MaxFlushScope, lasting: true})
	t[proto.OpPeerStat] = urgent(operation{run: (*Daemon).peerStat, max: 8 * proto.MaxPeerStat, room: proto.MaxPeerStat * proto.CopyStateSize})
	t[proto.OpPeerList] = urgent(operation{run: (*Daemon).peerList, room: 8 * maxIDs})
	t[proto.OpPeerIntents] = urgent(operation{run: (*Daemon).peerIntents, room: 8 * maxIDs})
	t[proto.OpPeerRecall] = urgent(operation{run: (*Daemon).peerRecall})
	t[proto.OpPeerAlign] = urgent(operation{run: (*Daemon).peerAlign})
	t[proto.OpPeerDigest] = urgent(operation{run: (*Daemon).peerDigest, room: 20})
	t[proto.OpPeerStrip] = urgent(operation{run: (*Daemon).peerStrip, max: maxIO, lasting: true, plan: planPeerStrip})
	t[proto.OpPeerProcess] = urgent(operation{run: (*Daemon).peerProcess, max: 2 * proto.LabelSize})
	t[proto.OpTakeTokens] = urgent(operation{run: (*Daemon).takeTokens, max: proto.LabelSize, inline: true})

	t[proto.OpOwnerRead] = owner(operation{run: (*Daemon).ownerRead, plan: planOwnerRead})
	t[proto.OpOwnerWrite] = owner(operation{run: (*Daemon).ownerWrite, max: maxIO + proto.COWPrefixSize, lasting: true})
	t[proto.OpOwnerRemove] = owner(operation{run: (*Daemon).ownerRemove, lasting: true})
	t[proto.OpOwnerFlush] = owner(operation{run: (*Daemon).ownerFlush, lasting: true})
	t[proto.OpOwnerDecref] = owner(operation{run: (*Daemon).ownerDecref, lasting: true})
	for _, op := range []proto.Opcode{proto.OpOwnerVisit, proto.OpSettle, proto.OpLastChange} { // of feature level 2
		t[op] = owner(operation{run: succeed, inline: true})
	}
}

// planRead reserves what a read of an object returns.
func planRead(h *proto.Header, p *Plan) {
	p.Room = int(h.Room())
	p.SmallRead = h.Op == proto.OpReadObj && p.Room <= wire.LargePayload
	if p.Room > maxIO {
		p.Result = proto.ResultInvalid
	}
}
