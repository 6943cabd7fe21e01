package changes

import (
	"bytes"
	"strconv"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// maxWait is the maximum time that a long-poll request may wait for a change, in seconds.
const maxWait = 60

// Handle serves a live query request. It responds with an event stream if the client accepts
// server-sent events, and with a single message otherwise.
func (h *Handlers) Handle(c *route.Call) (*wire.Response, error) {
	f, err := h.newFeed(c.Req)
	if err != nil {
		return nil, err
	}
	wait := 0
	if text := c.Req.Query("wait"); text != "" {
		if wait, err = strconv.Atoi(text); err != nil || wait < 0 || wait > maxWait {
			return nil, fault.New(fault.IllegalArgument, "parameter \"wait\" must be an integer between 0 and %d seconds (got %.40q)", maxWait, text)
		}
	}
	f.since = c.Req.Query("since")
	f.subscribes = f.streaming || wait > 0
	if last := c.Req.Header("Last-Event-ID"); last != "" {
		f.since = last
	}
	if c.Req.WantsEvents() {
		return f.serveStream(c.Req)
	}
	defer f.release()
	m, err := f.next(c.Req.Context())
	if err != nil {
		return nil, err
	}
	if wait > 0 && f.mayWithhold(m) {
		m, err = f.longPoll(c.Req, time.Duration(wait)*time.Second, m)
		if err != nil {
			return nil, err
		}
	}
	h.counts.messages.Inc()
	if m.size <= chunkBytes {
		return wire.Raw(200, "application/json", m.json()), nil
	}
	body := &reservedBody{budget: f.budget}
	body.Reset(m.json())
	f.budget.Retain(body.Len())
	return wire.Download(200, "application/json", body, body.Size()), nil
}

// reservedBody is a response body that keeps its memory reserved until the client has read it.
type reservedBody struct {
	bytes.Reader
	budget *fairshare.ResourceBudget
}

// Close implements io.Closer.
func (b *reservedBody) Close() error {
	b.budget.Close()
	return nil
}

// serveStream starts an event stream. It acquires a stream slot first, so that no work is wasted on
// a request that is rejected.
func (f *feed) serveStream(req *wire.Request) (resp *wire.Response, err error) {
	freeSlot, err := f.acquireSlot(req)
	if err != nil {
		return nil, err
	}
	release := func() {
		f.release()
		freeSlot()
	}
	defer func() {
		if resp == nil {
			release()
		}
	}()
	m, err := f.next(req.Context())
	if err != nil {
		return nil, err
	}
	return f.streamResponse(m, release), nil
}

// acquireSlot reserves one of the node's stream slots for the caller.
func (f *feed) acquireSlot(req *wire.Request) (free func(), err error) {
	pool := req.Streams()
	client := f.budget.Client()
	if !pool.Take(client, 1) {
		return nil, fault.New(fault.Overloaded, "too many streams and long-poll requests are open; retry later")
	}
	return func() { pool.Release(client, 1) }, nil
}

// isEmpty reports whether the message contains neither changes nor a reset.
func (m *message) isEmpty() bool { return m.changeCount == 0 && !m.reset }

// mayWithhold reports whether a long poll may wait instead of returning a message.
func (f *feed) mayWithhold(m *message) bool {
	completesResult := f.owesEnd && !m.more
	return m.isEmpty() && !completesResult
}

// longPoll waits for the next nonempty message. If the timeout expires first, it returns the most
// recent empty message.
func (f *feed) longPoll(req *wire.Request, timeout time.Duration, m *message) (*message, error) {
	freeSlot, err := f.acquireSlot(req)
	if err != nil {
		return nil, err
	}
	defer freeSlot()
	if err := f.handlers.beginRequest(); err != nil {
		return nil, err
	}
	defer f.handlers.running.Done()
	if err := req.ExtendDeadline(timeout); err != nil {
		return nil, err
	}
	t := f.handlers.acquireTailer(f)
	defer f.handlers.releaseTailer(t, f)
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	ctx := entity.WithFreshness(req.Context(), entity.Freshness{Stale: true})
	for expired := false; f.mayWithhold(m) && !expired; {
		f.releaseMessage()
		if !m.more && t.join(f, false) {
			select {
			// The tailer's message only signals that something has changed. Discard it, because
			// f.next builds the response below.
			case <-f.waiter.inbox:
				f.at = f.waitedPosition()
				// If this node is stopping or can no longer serve the application, return the empty message.
			// The client's next request will be forwarded to another node or fail.
			case <-t.ctx.Done():
				return m, nil
			case <-req.Abandoned():
				return m, nil
			case <-timer.C:
				if f.watches == nil || !t.leave(f) {
					return m, nil
				}
				expired = true // The position of m would reveal whether a hidden change woke the request.
			}
		}
		next, err := f.next(ctx)
		if fault.Is(err, fault.NoReplica) { // Forwarding would lose the position of a poll since "now".
			return m, nil
		} else if err != nil {
			return nil, err
		}
		m = next
	}
	return m, nil
}
