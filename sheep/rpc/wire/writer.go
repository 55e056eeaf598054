package wire

import (
	"cmp"
	"errors"
	"net"
	"os"
	"runtime"
	"sync"
	"syscall"
	"time"
)

const (
	corkLimit   = 128 << 10 // a corked Writer writes all the same when this much has gathered
	keepBatch   = 256 << 10 // larger batch memory is not kept
	slowWrite   = 256 << 10 // most bytes of a write that waits, so that its progress shows
	roundsInRow = 4         // batches that one caller writes before a goroutine takes over
)

// A sender yields before it writes, and that wakes another thread. After maxLone batches that
// no other sender has joined, only one sender in maxLone still tries it.
const maxLone = 16

// errClosed is what messages end with that were sent to a closed Writer.
var errClosed = errors.New("connection closed")

// Sent is told when the bytes of a message have been handed to the socket, or
// never will be. The message's payload belongs to its sender again then. Sent
// runs on any goroutine, with no lock of the Writer held, and must not wait.
type Sent interface {
	Sent(err error)
}

// WriterConfig holds the rarely needed choices of a Writer.
type WriterConfig struct {
	// StallTimeout is how long the other side may accept nothing before the Writer fails.
	// Zero means for ever.
	StallTimeout time.Duration
	// LendFrom is the size in bytes from which a payload is not copied. 0 means LargePayload.
	LendFrom int
	// BeforeBatch, if set, runs when a batch is complete, before its first byte leaves.
	BeforeBatch func()

	// Closing, if set, runs once, before the Writer closes the connection.
	Closing func()
}

// A Writer combines the messages of many goroutines into few writes.
type Writer struct {
	conn  net.Conn
	raw   syscall.RawConn // nil if conn has no descriptor of its own
	try   func(fd uintptr) bool
	cfg   WriterConfig
	meter meter

	mu      sync.Mutex
	idle    sync.Cond // signalled when writing becomes false
	fill    *batch    // guarded by mu; what is appended to
	spare   *batch    // guarded by mu; the other one while nobody writes
	writing bool      // guarded by mu; somebody owns cur
	lone    uint      // guarded by mu; batches in a row that had one message
	corked  bool      // guarded by mu
	err     error     // guarded by mu; set once

	cur    *batch // owned by the goroutine that set writing
	again  bool   // owned as cur is; the socket is full
	tryErr error  // owned as cur is
}

// NewWriter returns a writer to conn.
func NewWriter(conn net.Conn, cfg WriterConfig) *Writer {
	w := &Writer{conn: conn, cfg: cfg, fill: new(batch), spare: new(batch)}
	w.idle.L = &w.mu
	w.try = w.tryWrite
	w.raw = rawConn(conn)
	w.cfg.LendFrom = cmp.Or(cfg.LendFrom, LargePayload)
	return w
}

// SetConn makes the Writer use conn, such as TLS over its first connection. The caller must
// not have sent any message.
func (w *Writer) SetConn(conn net.Conn) { w.conn, w.raw = conn, rawConn(conn) }

// Append sends one message: head, which it copies, then the payloads. The payloads are
// lent until sent is told. sent may be nil if all are shorter than LendFrom. Append
// never waits for the other side.
func (w *Writer) Append(head []byte, sent Sent, payload ...[]byte) {
	w.add(head, sent, payload, false)
}

// Queue is Append, but may leave the message unwritten until Uncork or the next Append.
// Unlike Cork it does not delay the messages of other goroutines.
func (w *Writer) Queue(head []byte, sent Sent, payload ...[]byte) {
	w.add(head, sent, payload, true)
}

func (w *Writer) add(head []byte, sent Sent, payload [][]byte, more bool) {
	w.mu.Lock()
	if err := w.err; err != nil {
		w.mu.Unlock()
		if sent != nil {
			sent.Sent(err)
		}
		return
	}
	w.fill.add(head, sent, payload, w.cfg.LendFrom)
	if w.writing || (more || w.corked) && w.fill.bytes < corkLimit {
		w.mu.Unlock()
		return
	}
	w.writing = true
	yield := w.fill.bytes < LargePayload && (w.lone < maxLone || w.lone%maxLone == 0)
	w.mu.Unlock()
	if yield {
		runtime.Gosched() // lets other senders join the batch: a third less CPU at depth 16
	}
	w.flush()
}

// Cork lets messages gather until Uncork.
func (w *Writer) Cork() {
	w.mu.Lock()
	w.corked = true
	w.mu.Unlock()
}

// Uncork ends Cork and writes all queued messages.
func (w *Writer) Uncork() {
	w.mu.Lock()
	w.corked = false
	if w.writing || w.fill.empty() || w.err != nil {
		w.mu.Unlock()
		return
	}
	w.writing = true
	w.mu.Unlock()
	w.flush()
}

// Drain returns when everything that was appended has been written, or the
// Writer has been closed or has failed.
func (w *Writer) Drain() {
	w.Uncork()
	w.mu.Lock()
	defer w.mu.Unlock()
	for w.writing {
		w.idle.Wait()
	}
}

// Close closes the connection and returns when no goroutine of the Writer and
// no payload is in use any more. Messages not yet written end with err, or
// errClosed if that is nil. Only the first error counts.
func (w *Writer) Close(err error) {
	if err == nil {
		err = errClosed
	}
	w.Fail(err)
	w.mu.Lock()
	defer w.mu.Unlock()
	for w.writing {
		w.idle.Wait()
	}
}

// flush writes batches until there is nothing left. The caller has set writing. After a
// few rounds it hands over to a goroutine, so that one sender does not write for the
// others without end.
func (w *Writer) flush() {
	for round := 0; w.next(); round++ {
		if round >= roundsInRow || !w.writeNow() {
			go w.drain()
			return
		}
		if w.tryErr != nil {
			w.Fail(w.tryErr)
		}
		w.cur.finish(w.tryErr)
	}
}

// drain is flush for a socket that is full: it waits.
func (w *Writer) drain() {
	for more := true; more; more = w.next() {
		err := w.writeSlowly()
		if err != nil {
			w.Fail(err)
		}
		w.cur.finish(err)
	}
}

// next makes the filled batch the current one. It returns false, and gives up
// writing, if there is none.
func (w *Writer) next() bool {
	more := w.swap()
	if more && w.cfg.BeforeBatch != nil {
		w.cfg.BeforeBatch()
	}
	return more
}

func (w *Writer) swap() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.cur != nil {
		w.spare, w.cur = w.cur, nil
	}
	if w.fill.empty() {
		w.writing = false
		w.idle.Broadcast()
		return false
	}
	if w.lone++; w.fill.messages > 1 {
		w.lone = 0
	}
	w.cur, w.fill, w.spare = w.fill, w.spare, nil
	w.again, w.tryErr = false, nil
	return true
}

// writeNow writes what the socket takes without waiting. It returns false if
// something is left to write.
func (w *Writer) writeNow() bool {
	if w.raw == nil {
		return false
	}
	if err := w.raw.Write(w.try); err != nil {
		w.tryErr = err
	}
	return w.tryErr != nil || !w.again
}

// tryWrite runs with the descriptor locked and never blocks.
func (w *Writer) tryWrite(fd uintptr) bool {
	var room [maxVector][]byte
	for w.cur.bytes > 0 {
		n, err := writeSocket(fd, w.cur.unwritten(room[:0], w.cur.bytes))
		switch {
		case err == syscall.EINTR:
			continue
		case err == syscall.EAGAIN:
			w.again = true
			return true
		case err != 0:
			w.tryErr = os.NewSyscallError("write", err)
			return true
		}
		w.cur.advance(n)
	}
	return true
}

// writeSlowly writes the rest of the current batch, waiting for the socket.
func (w *Writer) writeSlowly() error {
	if w.cfg.StallTimeout > 0 {
		defer w.conn.SetWriteDeadline(time.Time{}) // an expired deadline would fail writeNow
	}
	w.meter.size.Store(int64(w.cur.bytes))
	defer w.meter.size.Store(0)
	room := make([][]byte, 0, min(len(w.cur.segs), maxPieces))
	for {
		rest := net.Buffers(w.cur.unwritten(room, slowWrite))
		if len(rest) == 0 {
			return nil
		}
		if w.cfg.StallTimeout > 0 {
			if err := w.conn.SetWriteDeadline(time.Now().Add(w.cfg.StallTimeout)); err != nil {
				return err
			}
		}
		n, err := rest.WriteTo(w.conn)
		w.cur.advance(int(n))
		w.meter.moved.Add(n)
		if err != nil && (n == 0 || !errors.Is(err, os.ErrDeadlineExceeded) || w.Err() != nil) {
			return err
		}
	}
}

// Blocked reports whether the Writer waits for the other side.
func (w *Writer) Blocked() bool { return w.meter.size.Load() > 0 }

// Err returns why the Writer has failed or been closed, or nil.
func (w *Writer) Err() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.err
}

// Fail closes the connection and ends the queued messages with err. Unlike Close it does
// not wait for the batch that is being written.
func (w *Writer) Fail(err error) {
	w.mu.Lock()
	if w.err != nil {
		w.mu.Unlock()
		return
	}
	w.err = err
	rest := w.fill
	w.fill = new(batch)
	w.mu.Unlock()
	if w.cfg.Closing != nil {
		w.cfg.Closing()
	}
	w.conn.Close()
	rest.finish(err)
}
