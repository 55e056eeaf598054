package vdi

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/sheep/admin"
)

// deleted is the result of vdi delete.
type deleted struct {
	Existed   bool     `json:"existed"`
	Snapshots []string `json:"kept_snapshots,omitempty"` // their tags, or else their ids
}

// remove is vdi delete. For a VDI that does not exist it warns and succeeds: programs that call dog rely
// on that.
func remove() cli.Command {
	r := admin.DeleteRequest{MustExist: true}
	return cli.Command{
		Name: "delete", About: "delete a volume or a snapshot", Letters: "saphTBImfv", Args: "<vdiname>", Needs: 1, Max: 1, Privileged: true,
		Options: withPace(&r.Pace, snapshotOption(&r.Ref), cli.Toggle("f", "force", "delete it even if a client uses it", &r.Force),
			cli.Parsed("m", "max-reclaim", "release at most this many objects, and keep the VDI", &r.ReclaimOnly, parseReclaim)),
		Run: func(ctx context.Context, s *cli.Session) error {
			r.Name = s.Name()
			existed, err := s.Volumes().Delete(ctx, r)
			if admin.CodeOf(err) == admin.NotFound {
				s.Warn("%v", err)
			} else if err != nil {
				return err
			}
			result := deleted{Existed: existed}
			if existed && (s.Interactive() || s.Verbose || s.JSON) && !r.IsSnapshot() && r.ReclaimOnly == nil {
				result.Snapshots = hintSnapshots(ctx, s)
			}
			s.Result(result)
			return nil
		},
	}
}

func parseReclaim(s string) (*int64, error) {
	n, err := strconv.ParseInt(s, 10, 64)
	if err != nil || n < 0 {
		return nil, cli.Fail(cli.ExitFailure, "The maximum number of reclamation is invalid: %s", s)
	}
	return &n, nil
}

// hintSnapshots names and returns the snapshots that a deleted volume leaves behind. It is silent after
// an error, because the deletion has succeeded.
func hintSnapshots(ctx context.Context, s *cli.Session) (labels []string) {
	const timeout = 2 * time.Second // an inode may hang
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	list, _ := s.Volumes().List(ctx, admin.ListRequest{Name: s.Name()})
	for _, v := range list.Volumes {
		if v.Kind == admin.KindSnapshot {
			labels = append(labels, cmp.Or(v.Tag, fmt.Sprint(v.SnapshotID)))
		}
	}
	if len(labels) > 0 {
		s.Warn("These snapshots of %s stay, and keep their space: %s", s.Name(), strings.Join(labels, ", "))
		s.Warn("Delete each with '%s vdi delete -s SNAPSHOT %s'", s.Env.Program, s.Name())
	}
	return labels
}
