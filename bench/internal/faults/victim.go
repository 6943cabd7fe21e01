package faults

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/harness"
	"github.com/trellisdb/trellis/bench/internal/load"
	"github.com/trellisdb/trellis/bench/internal/workload"
)

// victimOperation is a type of request that the victim of an attack sends at a fixed rate.
type victimOperation struct {
	name string
	rate float64 // operations per second
	// slow is true if the operation is exempt from the latency goal. The operation must still
	// succeed.
	slow bool
	// newWorker returns a worker that sends the operation to a single node.
	newWorker func(user client.Target) load.Worker
}

// victimOperations lists the victim's operations in the order of the report.
var victimOperations = []victimOperation{
	{name: "read", rate: 100, newWorker: requestWorker(http.MethodGet, "items/item1", "")},
	{name: "query", rate: 20, newWorker: requestWorker(http.MethodGet, "items?ql=price%3D3", "")},
	{name: "write", rate: 50, newWorker: requestWorker(http.MethodPost, "orders", `{"price":3}`)},
	{name: "live query: first message", rate: 10, newWorker: func(user client.Target) load.Worker { return &subscriber{user: user} }},
	{name: "live query: write to event", rate: 10, newWorker: func(user client.Target) load.Worker {
		return &eventWaiter{subscriber: subscriber{user: user}, writes: client.NewConn(user.Addr, client.Timeout)}
	}},
	// Sign-in is exempt from the latency goal, because password hashing is deliberately slow.
	{name: "sign-in", rate: 1, slow: true, newWorker: requestWorker(http.MethodPost, "token", harness.SignInBody("user"))},
}

// createVictimData stores the entities that victimOperations use.
func createVictimData(ctx context.Context, user client.Application) error {
	return errors.Join(
		harness.Send(ctx, user, http.MethodPost, "items", "["+harness.NumberedJSON(`{"name":"item%d","price":3}`, 10)+"]", nil),
		harness.Send(ctx, user, http.MethodPost, "messages", `{"text":"hello"}`, nil))
}

// requestWorker returns a function that creates workers that send the same request repeatedly.
func requestWorker(method, path, body string) func(client.Target) load.Worker {
	return func(user client.Target) load.Worker {
		var content []byte
		if body != "" {
			content = []byte(body)
		}
		request := user.Request(method, user.Path()+"/"+path, content)
		return workload.NewWorker(user.Addr, func() []byte { return request }, func([]byte) error { return nil })
	}
}

// subscriber is a worker that opens a live query, waits for its first message, and closes it.
type subscriber struct {
	user   client.Target
	conn   net.Conn // nil while no stream is open
	events *bufio.Reader
}

// Do implements [load.Worker].
func (s *subscriber) Do() load.Outcome {
	outcome := s.subscribe(s.user.Path("items", "_changes"))
	outcome.Err = errors.Join(outcome.Err, s.Close())
	return outcome
}

// subscribe opens a stream and reads its first message.
func (s *subscriber) subscribe(path string) load.Outcome {
	var err error
	if s.conn, err = client.Dial(&net.Dialer{Timeout: client.Timeout}, s.user.Addr); err != nil {
		return load.Outcome{Err: err}
	}
	if err := s.conn.SetDeadline(time.Now().Add(client.Timeout)); err != nil {
		return load.Outcome{Err: err}
	}
	if _, err := s.conn.Write(s.user.Request(http.MethodGet, path, nil, acceptEventStream)); err != nil {
		return load.Outcome{Err: err}
	}
	resp, err := http.ReadResponse(bufio.NewReader(s.conn), nil) //nolint:bodyclose // the body never ends; Close closes conn
	if err != nil {
		return load.Outcome{Err: err}
	}
	if resp.StatusCode == http.StatusOK {
		s.events = bufio.NewReader(resp.Body)
		_, err = nextEvent(s.events)
	}
	return load.Outcome{Status: resp.StatusCode, Err: err}
}

// Close implements [load.Worker].
func (s *subscriber) Close() error {
	conn := s.conn
	s.conn = nil
	if conn == nil {
		return nil
	}
	return conn.Close()
}

// eventWaiter is a worker that keeps a live query open. Each operation creates an entity and waits
// for the resulting event.
type eventWaiter struct {
	subscriber
	writes *client.Conn
}

// Do implements [load.Worker]. After a failure, the next call opens a new stream.
func (w *eventWaiter) Do() load.Outcome {
	outcome := w.writeAndWait()
	if outcome.Class() != "" {
		outcome.Err = errors.Join(outcome.Err, w.subscriber.Close())
	}
	return outcome
}

func (w *eventWaiter) writeAndWait() load.Outcome {
	if w.conn == nil {
		if outcome := w.subscribe(w.user.Path("messages", "_changes") + "?since=now"); outcome.Class() != "" {
			return outcome
		}
	}
	text := rand.Text()
	status, _, err := w.writes.Do(w.user.Request(http.MethodPost, w.user.Path("messages"), fmt.Appendf(nil, `{"text":%q}`, text)))
	if err != nil {
		return load.Outcome{Status: status, Err: err}
	}
	if status != http.StatusOK {
		return load.Outcome{Status: status}
	}
	err = w.conn.SetDeadline(time.Now().Add(client.Timeout))
	for event := ""; err == nil && !strings.Contains(event, text); {
		event, err = nextEvent(w.events)
	}
	return load.Outcome{Status: status, Err: err}
}

// Close implements [load.Worker].
func (w *eventWaiter) Close() error { return errors.Join(w.subscriber.Close(), w.writes.Close()) }
