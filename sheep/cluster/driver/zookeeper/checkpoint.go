package zookeeper

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/go-zookeeper/zk"
)

const (
	pieceSize = 512 << 10 // bytes of a checkpoint in one znode
	trimBatch = 128       // so many obsolete records are worth a checkpoint; one transaction deletes them
)

// A head is the content of the znode "checkpoint", as JSON.
type head struct {
	Last   mark // the last record that the checkpoint covers; only a name in a new log
	Pieces int
}

func (h head) encode() []byte {
	b, err := json.Marshal(h)
	if err != nil {
		panic(err) // numbers and a string
	}
	return b
}

// piece returns the name of a piece. The names of older checkpoints sort before it.
func (h head) piece(i int) string { return fmt.Sprintf("%016x.%d", h.Last.Zxid, i) }

func (l *log) headPath() string             { return l.path + "/checkpoint" }
func (l *log) piecePath(name string) string { return l.headPath() + "/" + name }

func (l *log) readHead(conn *zk.Conn) (h head, version int32, err error) {
	b, stat, err := conn.Get(l.headPath())
	if err != nil {
		return h, 0, fmt.Errorf("read %s: %w", l.headPath(), err)
	}
	if err := json.Unmarshal(b, &h); err != nil {
		return h, 0, fatalError{fmt.Errorf("zookeeper: %s is not of this program: %w", l.headPath(), err)}
	}
	return h, stat.Version, nil
}

// restore gives the reader the checkpoint. It creates the log if there is none.
func (l *log) restore(conn *zk.Conn) error {
	h, _, err := l.readHead(conn)
	if errors.Is(err, zk.ErrNoNode) {
		if err = l.found(conn); err == nil || errors.Is(err, zk.ErrNodeExists) {
			h, _, err = l.readHead(conn)
		}
	}
	if err != nil {
		return err
	}
	var checkpoint []byte
	for i := range h.Pieces {
		b, _, err := conn.Get(l.piecePath(h.piece(i)))
		if err != nil {
			return fmt.Errorf("read the checkpoint: %w", err)
		}
		checkpoint = append(checkpoint, b...)
	}
	if err := l.reader.Restore(checkpoint); err != nil {
		return fatalError{err}
	}
	l.last = h.Last
	return nil
}

// found creates the cluster's path, and then an empty log in one transaction.
func (l *log) found(conn *zk.Conn) error {
	dir := "/"
	for part := range strings.SplitSeq(l.path[1:], "/") {
		dir = path.Join(dir, part)
		// The operator may have made the path below a znode that is closed to sheep.
		if err := create(conn, dir, nil); err != nil && !errors.Is(err, zk.ErrNodeExists) && !errors.Is(err, zk.ErrNoAuth) {
			return err
		}
	}
	first, open := mark{Name: l.newName()}, zk.WorldACL(zk.PermAll)
	_, err := conn.Multi(
		&zk.CreateRequest{Path: l.logPath(), Acl: open},
		&zk.CreateRequest{Path: l.recordPath(first.Name), Acl: open},
		&zk.CreateRequest{Path: l.headPath(), Acl: open, Data: head{Last: first}.encode()})
	if err != nil {
		return fmt.Errorf("create %s: %w", l.logPath(), err)
	}
	l.cfg.Log.Info("starting a new log", "path", l.path)
	return nil
}

// compact replaces old records by a checkpoint. It keeps those of the last timeout, which
// slow members may still need. Only the author of the newest record compacts, so processes
// seldom do the work twice.
func (l *log) compact(conn *zk.Conn) error {
	if !strings.HasPrefix(l.last.Name, l.author) || len(l.known) <= trimBatch {
		return nil
	}
	marks := slices.SortedFunc(maps.Values(l.known), mark.compare)
	old := slices.IndexFunc(marks, func(m mark) bool { return l.last.Time-m.Time <= l.cfg.Timeout.Milliseconds() })
	if old < trimBatch {
		return nil
	}
	if err := l.save(conn); err != nil {
		return err
	}
	for batch := range slices.Chunk(marks[:old], trimBatch) {
		var deletes []any
		for _, m := range batch {
			deletes = append(deletes, &zk.DeleteRequest{Path: l.recordPath(m.Name), Version: -1})
		}
		if _, err := conn.Multi(deletes...); err != nil {
			return fmt.Errorf("trim %s: %w", l.logPath(), err)
		}
	}
	return nil
}

// save makes sure that the checkpoint covers the last record. It writes the pieces before
// the head, so a process that dies in between leaves the old checkpoint valid.
func (l *log) save(conn *zk.Conn) error {
	old, version, err := l.readHead(conn)
	if err != nil || old.Last.Zxid >= l.last.Zxid {
		return err
	}
	h := head{Last: l.last}
	for piece := range slices.Chunk(l.reader.Checkpoint(), pieceSize) {
		// A piece that exists is of an earlier attempt, and has the same content.
		if err := create(conn, l.piecePath(h.piece(h.Pieces)), piece); err != nil && !errors.Is(err, zk.ErrNodeExists) {
			return err
		}
		h.Pieces++
	}
	if _, err := conn.Set(l.headPath(), h.encode(), version); err != nil {
		return fmt.Errorf("write %s: %w", l.headPath(), err)
	}
	names, _, err := conn.Children(l.headPath())
	for _, name := range names {
		if name < h.piece(0) && err == nil {
			err = conn.Delete(l.piecePath(name), -1)
		}
	}
	if err != nil {
		return fmt.Errorf("delete old checkpoints: %w", err)
	}
	return nil
}
