package changes

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/panics"
)

// stream sends a feed to a client as server-sent events. It has a goroutine only while it has work
// to do, because a goroutine stack would dominate the memory use of an idle stream.
type stream struct {
	*feed
	conn net.Conn
	// wakeups counts the calls to wake that have not been handled yet. It is positive while the
	// stream's goroutine is running, and stays positive after the stream closes.
	wakeups        atomic.Int64
	keepAliveTimer *time.Timer // wakes the stream at keepAliveAt
	keepAliveAt    time.Time   // time at which the next keep-alive event is due
	rechecked      uint64      // value of tail.rechecks when the idle stream last checked its caller's access
	waiting        bool        // true while waiting for a message from the tailer
	morePending    bool        // true if the last message sent had "more": true
	release        func()      // releases the stream's resources and closes its connection
}

// streamResponse returns a response that sends the first message and keeps streaming until the
// client or the node closes the stream. The response takes ownership of the feed and calls release
// when it is done with the feed.
func (f *feed) streamResponse(first *message, release func()) *wire.Response {
	f.message.Shrink(first.size)
	claim := wire.Guard(f.handlers.cfg.Timeout, release)
	return wire.Takeover(wire.EventStream, func(conn net.Conn, head []byte) {
		s := &stream{feed: f, conn: conn, morePending: first.more}
		if !claim() {
			s.reject(head, fault.Timeout)
			return
		}
		if f.handlers.beginRequest() != nil {
			s.reject(head, fault.Stopping)
			release()
			return
		}
		f.handlers.counts.streams.Inc()
		s.wakeups.Store(1) // Mark the stream as running, so that wake does not start a second goroutine.
		unwatch := context.AfterFunc(f.handlers.ctx, s.interrupt)
		err := panics.Catch(f.handlers.Log, "live query stream", func() error {
			return s.writeFirst(fmt.Appendf(head, "retry: %d\n", 500+rand.IntN(2500)), first.encoded().event)
		})
		first = nil // Allow the message to be garbage collected now that it has been sent.
		f.releaseMessage()
		unwatch()

		f.handlers.acquireTailer(f)
		f.waiter.stream, s.keepAliveTimer = s, time.AfterFunc(f.handlers.cfg.KeepAliveInterval, s.wake)
		unwatch = context.AfterFunc(s.tail.ctx, s.interrupt)
		unwatchClient := context.AfterFunc(wire.ClientContext(conn), s.wake)
		s.release = func() {
			unwatch()
			unwatchClient()
			s.keepAliveTimer.Stop()
			f.handlers.releaseTailer(s.tail, f)
			f.handlers.counts.streams.Dec()
			release()
			f.handlers.running.Done()
			_ = conn.Close() // The client sees the stream end even if Close fails.
		}
		if err != nil {
			s.release()
			return
		}
		s.work()
	})
}

// writeFirst writes the response head and the first event. It combines them into one write only if
// the event is small enough to copy.
func (s *stream) writeFirst(head, event []byte) error {
	if len(event) <= freeBytes {
		return s.write(s.handlers.ctx, append(head, event...))
	}
	if err := s.write(s.handlers.ctx, head); err != nil {
		return err
	}
	return s.write(s.handlers.ctx, event)
}

// reject sends a retry-later event and closes the connection. Errors are ignored because the client
// may have disconnected.
func (s *stream) reject(head []byte, code fault.Code) {
	_, _ = s.write(s.handlers.ctx, append(head, wire.RetryEvent(code)...)), s.conn.Close()
}

// chunkBytes is the number of bytes that a client must read within Config.Timeout.
const chunkBytes = 64 << 10

// write sends b to the client, unless ctx is canceled. Each chunk has its own deadline, so a slow
// client can receive a message of any size.
func (s *stream) write(ctx context.Context, b []byte) error {
	for len(b) > 0 {
		n := min(len(b), chunkBytes)
		for n < len(b) && !utf8.RuneStart(b[n]) {
			n++
		}
		now := time.Now()
		if err := s.conn.SetWriteDeadline(now.Add(s.handlers.cfg.Timeout)); err != nil {
			return err
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err := writeEscaped(s.conn, b[:n]); err != nil {
			return err
		}
		b, s.keepAliveAt = b[n:], now.Add(s.handlers.cfg.KeepAliveInterval)
	}
	return nil
}

// lineSeparators maps characters to their JSON escape sequences. The characters do not end a line
// in an event stream, but the string functions of many languages split lines at them.
var lineSeparators = map[rune]string{'\u0085': `\u0085`, '\u2028': `\u2028`, '\u2029': `\u2029`}

// writeEscaped writes b with its [lineSeparators] escaped. They can occur only in JSON strings.
// Escaping them while writing keeps a message within the memory that was reserved for it.
func writeEscaped(w io.Writer, b []byte) error {
	if !bytes.Contains(b, []byte("\u0085")) && !bytes.Contains(b, []byte("\u2028")) && !bytes.Contains(b, []byte("\u2029")) {
		_, err := w.Write(b)
		return err
	}
	buffered := bufio.NewWriter(w) // Flush returns the first error of any write.
	for len(b) > 0 {
		r, size := utf8.DecodeRune(b)
		if size > 1 && lineSeparators[r] != "" {
			_, _ = buffered.WriteString(lineSeparators[r])
		} else {
			_, _ = buffered.Write(b[:size])
		}
		b = b[size:]
	}
	return buffered.Flush()
}

// keepAlive sends an event that contains only the current position.
func (s *stream) keepAlive() error {
	return s.write(s.tail.ctx, []byte("id: "+s.encodePosition(&s.at)+"\n\n"))
}

// interrupt aborts any blocked write and wakes the stream, so that the stream notices that its
// context was canceled.
func (s *stream) interrupt() {
	_ = s.conn.SetDeadline(time.Unix(1, 0)) // SetDeadline fails only if the connection is already closed.
	s.wake()
}

// wake schedules the stream to check for work, and starts its goroutine if necessary. It is safe to
// call from any goroutine at any time.
func (s *stream) wake() {
	if s.wakeups.Add(1) == 1 {
		go s.work()
	}
}

// work runs the stream until all wakeups have been handled or the stream closes.
func (s *stream) work() {
	for calls := s.wakeups.Load(); calls > 0; calls = s.wakeups.Add(-calls) {
		if err := panics.Catch(s.handlers.Log, "live query stream", s.run); err != nil {
			if s.tail.ctx.Err() == nil {
				s.handlers.Log.Debug("live query stream closed", "application", s.app.Number, "error", err)
			}
			s.release()
			return
		}
	}
}

// run sends messages until the stream has to wait for more changes. A non-nil error means that the
// stream must be closed.
func (s *stream) run() error {
	for s.tail.ctx.Err() == nil {
		if err := wire.ClientContext(s.conn).Err(); err != nil {
			return err
		}
		m, err := s.receive()
		if err != nil {
			return err
		}
		if s.waiting {
			return nil
		}
		if m == nil {
			if m, err = s.catchUp(); err != nil {
				return err
			}
		}
		err = s.send(m)
		s.releaseMessage()
		if err != nil {
			return err
		}
	}
	return s.tail.ctx.Err()
}

// send writes a message, unless it contains nothing that the client needs.
func (s *stream) send(m *message) error {
	s.message.Shrink(m.size)
	if m.isEmpty() && (m.more || !s.morePending) {
		if time.Until(s.keepAliveAt) > 0 {
			return nil
		}
		return s.keepAlive() // The keep-alive event also detects a client that disconnected during a long scan.
	}
	s.morePending = m.more
	s.handlers.counts.messages.Inc()
	return s.write(s.tail.ctx, m.encoded().event)
}

// catchUp builds a message specifically for this stream, for use when it cannot use the tailer's
// shared message.
func (s *stream) catchUp() (*message, error) {
	s.handlers.counts.behind.Inc()
	defer s.handlers.counts.behind.Dec()
	return s.next(s.tail.ctx)
}

// receive returns the message that the tailer has delivered. It returns nil if the stream is still
// waiting (s.waiting is true) or must build the next message itself. It sends a keep-alive event
// when one is due, and returns an error if the caller has lost access.
func (s *stream) receive() (*message, error) {
	if s.results.behind {
		return nil, nil
	}
	keepAliveSet := s.waiting
	for s.waiting || s.tail.join(s.feed, s.morePending) {
		s.waiting = true
		if !keepAliveSet {
			// Only a write postpones the event, because a hidden change can also wake the stream.
			s.keepAliveTimer.Reset(time.Until(s.keepAliveAt))
		}
		select {
		case m := <-s.waiter.inbox:
			s.waiting = false
			return s.acceptMessage(m)
		default:
		}
		// Keep waiting if neither a keep-alive event nor a recheck is due, or if the tailer is
		// already delivering a message.
		due, rechecks := time.Until(s.keepAliveAt) <= 0, s.tail.rechecks.Load()
		if (!due && rechecks == s.rechecked) || !s.tail.leave(s.feed) {
			break
		}
		s.waiting, s.rechecked = false, rechecks
		rebind, err := s.reauthorize(s.handlers.ctx)
		if err != nil {
			return nil, err
		}
		if rebind {
			return nil, nil
		}
		keepAliveSet = !due
		if keepAliveSet {
			continue
		}
		if err := s.keepAlive(); err != nil {
			return nil, err
		}
	}
	return nil, nil
}

// acceptMessage takes a message from the tailer and reserves memory for sending it. It returns nil
// if the stream must build its own message instead. This happens if m is nil, if the client's share
// of memory is exhausted, or if the identity used to evaluate read rules has changed.
func (s *stream) acceptMessage(m *message) (*message, error) {
	s.at = s.waitedPosition()
	// For a feed with windows or aggregates, the message only signals that something has changed.
	if m == nil || s.results.queries != 0 {
		return nil, nil
	}
	if m.size > 2*maxMessage || !s.message.TryGrow(m.size) {
		return nil, nil
	}
	if !s.authorized(m.seen) {
		rebind, err := s.reauthorize(s.handlers.ctx)
		if err != nil {
			s.releaseMessage()
			return nil, err
		}
		if rebind {
			s.releaseMessage()
			return nil, nil
		}
	}
	if m.size > sliceBytes {
		w := s.newWorker(s.tail.ctx)
		if err := w.enter(); err != nil {
			return nil, err
		}
		defer w.leave()
		m.encoded()
	}
	s.at = m.at
	return m, nil
}
