package changes

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/api/share"
	"github.com/trellisdb/trellis/api/wire"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
)

// stream is a feed that goes out to a client as events. It has a goroutine only while there is something
// to do: the stack of one would be most of what a silent stream takes.
type stream struct {
	*feed
	tail    *tail
	conn    net.Conn
	roused  atomic.Int64 // calls of rouse that were not seen to; above 0: it has a goroutine, or has ended
	silence *time.Timer  // rouses it at due
	due     time.Time    // of the next sign of life
	waiting bool         // for what the tail brings
	open    bool         // the client was told that more follows
	release func()       // gives back what it holds
}

// take returns the reply that begins with a message, and goes on until the client or the node ends
// it.
func (f *feed) take(first *message, pool *share.Pool, holder share.Holder) *wire.Reply {
	return wire.Take(wire.EventStream, func(conn net.Conn, head []byte) {
		s := &stream{feed: f, conn: conn, open: first.more}
		if f.h.enter() != nil {
			s.refuse(head, fault.Stopping)
			return
		}
		if !pool.Take(holder, 1) {
			s.refuse(head, fault.Overloaded)
			f.h.running.Done()
			return
		}
		f.h.counts.streams.Add(1)
		s.roused.Store(1) // this is its goroutine
		unwatch := context.AfterFunc(f.h.ctx, s.interrupt)
		err := s.write(f.h.ctx, append(fmt.Appendf(head, "retry: %d\n", 500+rand.IntN(2500)), first.encoded().event...))
		unwatch()

		f.waiter.stream, s.tail, s.silence = s, f.h.tailOf(f.app.Number), time.AfterFunc(f.h.cfg.Silence, s.rouse)
		unwatch = context.AfterFunc(s.tail.ctx, s.interrupt)
		s.release = func() {
			unwatch()
			s.silence.Stop()
			s.tail.forget(f)
			f.h.leaveTail(s.tail)
			f.h.counts.streams.Add(-1)
			pool.Give(holder, 1)
			f.h.running.Done()
			_ = conn.Close() // the client sees the end, whatever it brings
		}
		if err != nil {
			s.release()
			return
		}
		s.work()
	})
}

// refuse tells the client to come back later, if it listens.
func (s *stream) refuse(head []byte, why fault.Code) {
	_, _ = s.write(s.h.ctx, append(head, wire.LaterEvent(why)...)), s.conn.Close()
}

// write writes to the client, unless ctx has ended.
func (s *stream) write(ctx context.Context, b []byte) error {
	if err := s.conn.SetWriteDeadline(time.Now().Add(s.h.cfg.Patience)); err != nil {
		return err
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	_, err := s.conn.Write(b)
	return err
}

// interrupt lets the stream see that a context has ended. No write holds that up.
func (s *stream) interrupt() {
	_ = s.conn.SetDeadline(time.Unix(1, 0)) // else it is closed
	s.rouse()
}

// rouse has the stream look what there is to do. Anybody may call it, at any time.
func (s *stream) rouse() {
	if s.roused.Add(1) == 1 {
		go s.work()
	}
}

// work runs the stream until nobody has roused it meanwhile, or it ends.
func (s *stream) work() {
	for calls := s.roused.Load(); calls > 0; calls = s.roused.Add(-calls) {
		if err := s.run(); err != nil {
			if s.tail.ctx.Err() == nil {
				s.h.Log.Debug("stream ended", "application", s.app.Number, "error", err)
			}
			s.release()
			return
		}
	}
}

// run writes message after message, until it has to wait. An error says why the stream ends.
func (s *stream) run() error {
	for s.tail.ctx.Err() == nil {
		m, err := s.hear()
		if err != nil || s.waiting {
			return err
		}
		if m == nil {
			if m, err = s.catchUp(); err != nil {
				return err
			}
		}
		if m.n == 0 && !m.reset && (m.more || !s.open) {
			continue // nobody has to know
		}
		s.open = m.more
		s.h.counts.messages.Add(1)
		if err := s.write(s.tail.ctx, m.encoded().event); err != nil {
			return err
		}
	}
	return s.tail.ctx.Err()
}

// catchUp makes the stream's own next message. All that is done for those who are late has its rests,
// as the work of tails has: writes come first.
func (s *stream) catchUp() (*message, error) {
	s.h.counts.behind.Add(1)
	defer s.h.counts.behind.Add(-1)
	if s.at.listing {
		return s.next(s.h.ctx)
	}
	select {
	case s.h.late <- struct{}{}:
	case <-s.h.ctx.Done():
		return nil, s.h.ctx.Err()
	}
	began := time.Now()
	defer func() { time.AfterFunc(min(restFactor*time.Since(began), longestRest), func() { <-s.h.late }) }()
	return s.next(s.h.ctx)
}

// hear returns the message that the tail has brought; nil if the stream is waiting for it, or else has to
// make it itself. Meanwhile it tells the client that the stream is alive.
func (s *stream) hear() (*message, error) {
	for s.waiting || s.tail.join(s.feed, s.open) {
		if !s.waiting {
			s.waiting, s.due = true, time.Now().Add(s.h.cfg.Silence)
			s.silence.Reset(s.h.cfg.Silence)
		}
		select {
		case m := <-s.waiter.inbox:
			s.waiting = false
			return s.received(m)
		default:
		}
		if time.Until(s.due) > 0 || !s.tail.leave(s.feed) { // or a message is on its way
			break
		}
		s.waiting = false
		if other, err := s.authorize(s.h.ctx); err != nil || other {
			return nil, err
		}
		if err := s.write(s.tail.ctx, []byte("id: "+s.position(&s.at)+"\n\n")); err != nil {
			return nil, err
		}
	}
	return nil, nil
}

// received takes a message that was made for all who ask the same, unless the caller has changed.
func (s *stream) received(m *message) (*message, error) {
	if m == nil {
		s.at = endOf(s.waiter.from)
		return nil, nil
	}
	if !s.authorized(m.seen) {
		if other, err := s.authorize(s.h.ctx); err != nil || other {
			s.at = endOf(s.waiter.from)
			return nil, err
		}
	}
	s.at = m.at
	return m, nil
}

// holderOf returns whose a stream is: a user's, or that of a guest's address.
func holderOf(req *wire.Request) share.Holder {
	if req.Principal.ID != (entity.ID{}) {
		return share.ID(req.Principal.ID)
	}
	return share.Address(req.Address())
}
