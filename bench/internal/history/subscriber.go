package history

import (
	"bufio"
	"context"
	"encoding/json"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"
)

// subscriber maintains the result of a live query using only the change feed, which it may read
// from any node.
type subscriber struct {
	collection string
	condition  int // randomly chosen number that the workload maps to a query condition
	position   string
	rows       map[string]row // current query result, by entity UUID
	complete   bool           // whether rows is a consistent snapshot
	resets     int
}

// row is an entity received from a change feed. It includes the fields used by any of the
// workloads.
type row struct {
	account
	Owner string
	Value uint64
}

// selectCollection switches the subscriber to the given collection. If the collection has changed,
// it clears the subscriber's state and picks a new query condition at random. The last argument is
// the number of conditions to choose from.
func (f *subscriber) selectCollection(c *session, collection string, conditions int) {
	if f.collection != collection {
		*f = subscriber{collection: collection, condition: c.rng.IntN(conditions)}
	}
}

// message is one message of a change feed.
type message struct {
	Reset   bool
	Changes []struct {
		Set *row
		Out string
	}
	More     bool
	Position string
}

func (f *subscriber) apply(m *message) {
	if m.Reset {
		f.rows = map[string]row{}
		f.resets++
	}
	for _, c := range m.Changes {
		if c.Set != nil {
			f.rows[c.Set.UUID] = *c.Set
		} else {
			delete(f.rows, c.Out)
		}
	}
	f.position = m.Position
	f.complete = !m.More
}

// readFeed resumes a client's change feed by polling or streaming, and calls onComplete whenever
// the subscriber has a complete query result. The server guarantees that the last such result
// reflects all writes acknowledged before readFeed was called, so readFeed records that result as a
// linearizable read.
func (b *sideWorkload[T]) readFeed(ctx context.Context, c *session, f *subscriber, ql string, op *Op, onComplete func()) {
	op.Client = c.id
	op.Call = b.recorder.Now()
	op.Outcome = Unknown
	gotResult := false
	handle := func(m *message) {
		f.apply(m)
		if f.complete {
			gotResult, op.Return = true, b.recorder.Now()
			onComplete()
		}
	}
	app := c.id % len(b.recorder.cfg.Apps)
	path := b.recorder.cfg.Apps[app].Path(f.collection, "_changes") + "?ql=" + url.QueryEscape(ql)
	if c.rng.IntN(2) == 0 {
		b.stream(c, app, path, f.position, 1+c.rng.IntN(5), handle)
		return
	}
	for !gotResult {
		c.next++
		resp, responded := c.send(ctx, &Op{Client: c.id, Call: op.Call}, app, http.MethodGet, path+"&wait=1&since="+url.QueryEscape(f.position), nil)
		if !responded {
			return
		}
		var m message
		if err := json.Unmarshal(resp.body, &m); err != nil || resp.status != http.StatusOK || m.Position == "" {
			c.addViolation("change feed request for %s returned status %d: %.200q", f.collection, resp.status, resp.body)
			return
		}
		handle(&m)
	}
}

// stream opens an event stream and closes it after the given number of messages, or when it is
// idle.
func (b *sideWorkload[T]) stream(c *session, app int, path, position string, messages int, handle func(*message)) {
	const idleTimeout = 300 * time.Millisecond
	conn, err := net.DialTimeout("tcp", b.recorder.cfg.Nodes[c.node], b.recorder.cfg.AttemptTimeout)
	if err != nil {
		c.failOver()
		return
	}
	defer func() { _ = conn.Close() }() // No request is in flight.
	_ = conn.SetDeadline(time.Now().Add(b.recorder.cfg.AttemptTimeout))
	if _, err := conn.Write(c.target(app).Request(http.MethodGet, path, nil, "Accept: text/event-stream", "Last-Event-ID: "+position)); err != nil {
		c.failOver()
		return
	}
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		c.failOver()
		return
	}
	// Close the connection before the response body, because Body.Close would otherwise read the
	// stream to its end.
	defer func() { _, _ = conn.Close(), resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK {
		c.addViolation("stream request %s returned status %s", path, resp.Status)
		return
	}
	lines := bufio.NewReader(resp.Body)
	// A message can span several events. Only the last of them has an ID, which is the new feed
	// position.
	for id := position; messages > 0; {
		line, err := lines.ReadString('\n')
		if err != nil { // The stream is idle or the node is down. The messages received so far remain valid.
			return
		}
		name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ": ")
		switch name {
		case "id":
			id = value
		case "data":
			m := message{}
			if err := json.Unmarshal([]byte(value), &m); err != nil {
				c.addViolation("invalid event in stream %s: %v: %.200q", path, err, value)
				return
			}
			m.Position = id
			handle(&m)
			messages--
			_ = conn.SetDeadline(time.Now().Add(idleTimeout))
		}
	}
}
