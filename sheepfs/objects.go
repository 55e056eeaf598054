package sheepfs

import (
	"context"
	"fmt"
	"strings"
	"sync"

	"sheepdog/sheep/admin"
)

// objectsHeader precedes the lines of an object table.
const objectsHeader = "Index    Object           Owner  Nodes\n"

// vdiObjects says where each object of a VDI should be: the inode, then the data
// objects in order. Nodes are in the order of the ring, which is not always that of
// the strips.
func (t *FS) vdiObjects(ref admin.Ref) func(context.Context) (content, error) {
	return func(ctx context.Context) (content, error) {
		c := t.cluster()
		defer c.Close()
		p, err := c.Checks().Placement(ctx, ref)
		return &objectTable{objects: p}, err
	}
}

// An objectTable is made line by line as it is read, since that of a large disk
// has some hundred megabytes.
type objectTable struct {
	objects *admin.Placement

	mu   sync.Mutex
	at   int64  // guarded by mu; where buf begins
	buf  []byte // guarded by mu; lines made and not yet read
	next int    // guarded by mu; the first object that is not in buf
}

func (o *objectTable) line(i int) string {
	id, policy, nodes := o.objects.At(i)
	index := "inode"
	if i > 0 {
		index = fmt.Sprintf("%08d", id.Index())
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%-8s %v %6v ", index, id, id.VDI())
	for _, n := range nodes {
		b.WriteString(" " + n)
	}
	if policy.Erasure() {
		fmt.Fprintf(&b, " (strips of %v)", policy)
	}
	b.WriteByte('\n')
	return b.String()
}

// readAt goes on where the last read has ended, or starts again.
func (o *objectTable) readAt(ctx context.Context, p []byte, off int64) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if off < o.at || o.at == 0 && o.next == 0 {
		o.at, o.next, o.buf = 0, 0, []byte(objectsHeader)
	}
	for o.at+int64(len(o.buf)) < off+int64(len(p)) && o.next < o.objects.Len() {
		if err := ctx.Err(); err != nil {
			return 0, err
		}
		if skip := min(off-o.at, int64(len(o.buf))); skip > 0 {
			o.at, o.buf = o.at+skip, o.buf[skip:]
		}
		o.buf = append(o.buf, o.line(o.next)...)
		o.next++
	}
	if skip := off - o.at; skip >= int64(len(o.buf)) {
		return 0, nil
	} else {
		return copy(p, o.buf[skip:]), nil
	}
}
