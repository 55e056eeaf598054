package sheepfs

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/listing"
)

// clusterDir returns the directory "cluster".
func (t *FS) clusterDir() *dir {
	return t.dir("cluster", []fixed{
		t.reader("cluster", "info", t.asking(t.clusterInfo)),
		t.reader("cluster", "epochs", t.asking(t.clusterEpochs)),
		t.reader("cluster", "health", t.asking(clusterHealth)),
	}, dirOps{})
}

// clusterInfo is what dog cluster info prints.
func (t *FS) clusterInfo(ctx context.Context, c *admin.Client) (string, error) {
	info, err := c.Cluster().Info(ctx)
	s := "Cluster status: " + listing.Status(info) + "\n\n"
	if info.Formatted {
		s += listing.Created(info, t.cfg.Zone) + "\n" + listing.Epochs + t.epochLines(info)
	}
	return s, err
}

// clusterEpochs has a line for each epoch, the newest first.
func (t *FS) clusterEpochs(ctx context.Context, c *admin.Client) (string, error) {
	info, err := c.Cluster().Info(ctx)
	if err == nil && len(info.Epochs) == 0 && !info.Running {
		err = errors.New(info.Status)
	}
	return t.epochLines(info), err
}

func (t *FS) epochLines(info admin.Info) string {
	var b strings.Builder
	for _, e := range info.Epochs {
		b.WriteString(listing.Epoch(e, listing.EpochNodes(e), t.cfg.Zone))
	}
	return b.String()
}

// clusterHealth shows one word, then the reasons. It never fails: operators read it when all else does.
func clusterHealth(ctx context.Context, c *admin.Client) (string, error) {
	h := c.Cluster().Health(ctx)
	var b strings.Builder
	fmt.Fprintln(&b, h.Level)
	for _, r := range h.Reasons {
		fmt.Fprintln(&b, sheep.Printable(r))
	}
	return b.String(), nil
}
