package node

import (
	"context"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/rpc/report"
)

// saveAttachmentsEvery bounds how long the store's table of attachments lags behind the log.
const saveAttachmentsEvery = time.Second

// readAttachments returns the store's table of attachments. A damaged table counts as none,
// because the other stores have it too.
func (n *node) readAttachments() (table cluster.AttachmentTable) {
	b, err := n.store.Attachments()
	if err == nil && b != nil {
		table, err = cluster.DecodeAttachments(b)
	}
	if err != nil {
		n.log.Warn("the store's copy of the attachments is damaged: check dog vdi attachments", "err", err)
		return cluster.AttachmentTable{}
	}
	return table
}

// saveAttachments keeps the table in the store, if it has changed. After a failure the next call
// tries again.
func (n *node) saveAttachments() {
	n.savedAttachments.Lock()
	defer n.savedAttachments.Unlock()
	table, revision := n.cluster.SavedAttachments(n.savedAttachments.revision)
	if table == nil {
		return
	}
	if err := n.store.SetAttachments(table); err != nil {
		n.log.Debug("only the log and the other nodes keep the attachments", "err", err)
		return
	}
	n.savedAttachments.revision = revision
}

func (n *node) attachments(ctx context.Context, _ sheep.VDIID) (report.Attachments, error) {
	err := n.cluster.Sync(ctx)
	return n.cluster.Attachments(), err
}
