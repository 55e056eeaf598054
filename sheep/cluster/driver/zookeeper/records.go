package zookeeper

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/go-zookeeper/zk"
	"golang.org/x/sync/errgroup"

	"sheepdog/sheep/cluster/driver/external"
)

// maxFetches bounds the reads in flight.
const maxFetches = 64

// A mark identifies a record.
type mark struct {
	Name string
	Zxid int64
	Time int64 // of its creation, by the ensemble's clock: milliseconds since 1970
}

func (m mark) compare(other mark) int { return cmp.Compare(m.Zxid, other.Zxid) }

type record struct {
	mark
	data []byte
}

func (l *log) logPath() string               { return l.path + "/log" }
func (l *log) recordPath(name string) string { return l.logPath() + "/" + name }

// newName returns a name that no record has had. A repeated record needs one, too: a
// deleted name that came back would hide a gap.
func (l *log) newName() string {
	l.count++
	return fmt.Sprintf("%s%x", l.author, l.count)
}

func create(conn *zk.Conn, path string, data []byte) error {
	if _, err := conn.Create(path, data, zk.FlagPersistent, zk.WorldACL(zk.PermAll)); err != nil {
		return fmt.Errorf("create %s: %w", path, err)
	}
	return nil
}

// append appends records until an error. The next session repeats the record that has
// failed, though the ensemble may have it.
func (l *log) append(ctx context.Context, conn *zk.Conn, outbox <-chan []byte) error {
	for {
		if l.pending != nil {
			if err := create(conn, l.recordPath(l.newName()), l.pending); err != nil {
				return err
			}
			l.pending = nil
		}
		select {
		case l.pending = <-outbox:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// follow delivers records until an error. It calls intact whenever it has found that the
// log continues the one that this process knows.
func (l *log) follow(ctx context.Context, conn *zk.Conn, intact func()) error {
	for {
		names, _, changed, err := conn.ChildrenW(l.logPath())
		if err != nil && !errors.Is(err, zk.ErrNoNode) {
			return fmt.Errorf("list %s: %w", l.logPath(), err)
		}
		if !slices.Contains(names, l.last.Name) {
			return fatalError{external.ErrGap}
		}
		intact()
		if err = l.deliver(conn, names); err == nil {
			err = l.compact(conn)
		}
		// Both errors mean that another process compacts the log at the same time.
		if err != nil && !errors.Is(err, zk.ErrNoNode) && !errors.Is(err, zk.ErrBadVersion) {
			return err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// deliver gives the reader the new records of a listing: all, or none if one is missing.
func (l *log) deliver(conn *zk.Conn, names []string) error {
	known := make(map[string]mark, len(names))
	var unknown []string
	for _, name := range names {
		if m, ok := l.known[name]; ok {
			known[name] = m
		} else {
			unknown = append(unknown, name)
		}
	}
	l.known = known
	records, err := l.fetch(conn, unknown)
	if err != nil {
		return err
	}
	for _, r := range records {
		l.known[r.Name] = r.mark
		if r.Zxid <= l.last.Zxid || r.Name == l.last.Name {
			continue // the checkpoint has covered it
		}
		if err := l.reader.Apply(r.data); err != nil {
			return fatalError{err}
		}
		l.last = r.mark
	}
	return nil
}

// fetch reads records, and returns them in the order of the log.
func (l *log) fetch(conn *zk.Conn, names []string) ([]record, error) {
	records := make([]record, len(names))
	var g errgroup.Group
	g.SetLimit(maxFetches)
	for i, name := range names {
		g.Go(func() error {
			data, stat, err := conn.Get(l.recordPath(name))
			if err != nil {
				return fmt.Errorf("read %s: %w", l.recordPath(name), err)
			}
			records[i] = record{mark{name, stat.Czxid, stat.Ctime}, data}
			return nil
		})
	}
	if err := g.Wait(); err != nil {
		return nil, err
	}
	slices.SortFunc(records, func(a, b record) int { return a.compare(b.mark) })
	return records, nil
}
