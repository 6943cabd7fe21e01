package history

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trellisdb/trellis/bench/internal/client"
)

const (
	returnHomeAfter = 3 * time.Second // how long a client waits after a failover before reconnecting to its preferred node
	minRetryDelay   = 10 * time.Millisecond
	// maxRetryDelay is the longest delay between attempts. Clients ignore the Retry-After header,
	// because waiting a full second would distort the measured length of an outage.
	maxRetryDelay = 40 * time.Millisecond
)

// session is one test client. It sends requests to its preferred ("home") node as long as that node
// responds. After a connection failure, it temporarily switches to another node.
type session struct {
	recorder *Recorder
	id       int
	rng      *rand.Rand
	next     uint64 // sequence number of the client's last write

	conn           *client.Conn
	node           int
	awaySince      time.Time
	last           []byte   // most recent request sent by send
	pendingReplays [][]byte // requests of completed writes, kept to be sent again later as duplicates

	ops          []Op
	stale        []StaleRead
	acks         []Ack
	violations   []string
	errorSamples []string
	serverErrors int
}

func newSession(r *Recorder, id int) *session {
	s := &session{recorder: r, id: id, rng: rand.New(rand.NewPCG(r.cfg.Seed, uint64(id)))}
	s.attach(s.home())
	return s
}

// home returns the index of the client's preferred node.
func (s *session) home() int { return s.id % len(s.recorder.cfg.Nodes) }

func (s *session) attach(node int) {
	if s.conn != nil {
		_ = s.conn.Close() // No request is in flight.
	}
	s.node = node
	s.conn = client.NewConn(s.recorder.cfg.Nodes[node], s.recorder.cfg.AttemptTimeout)
}

// failOver switches the client to a random other node.
func (s *session) failOver() {
	if n := len(s.recorder.cfg.Nodes); n > 1 {
		s.attach((s.node + 1 + s.rng.IntN(n-1)) % n)
		s.awaySince = time.Now()
	}
}

func (s *session) run(ctx context.Context) {
	defer func() { _ = s.conn.Close() }() // No request is in flight.
	for n := 0; ctx.Err() == nil && (s.recorder.cfg.Operations == 0 || n < s.recorder.cfg.Operations); n++ {
		if s.node != s.home() && time.Since(s.awaySince) > returnHomeAfter {
			s.attach(s.home())
		}
		// Functions have their own clients, because a node's first call waits for the engine to
		// compile, which would distort the measured length of an outage.
		if s.id < s.recorder.cfg.Clients {
			s.randomOperation(ctx)
		} else {
			s.randomFunctionCall(ctx)
		}
		if s.recorder.cfg.Think > 0 {
			_ = client.Sleep(ctx, time.Duration(s.rng.Int64N(int64(s.recorder.cfg.Think)))) // The loop condition detects cancellation.
		}
	}
}

// randomOperation performs one operation, chosen according to the configured mix.
func (s *session) randomOperation(ctx context.Context) {
	m := s.recorder.cfg.Mix
	k := s.recorder.keys.pick(s.rng)
	roll := s.rng.IntN(m.sum())
	for _, choice := range []struct {
		weight int
		do     func()
	}{
		{m.Read, func() { s.read(ctx, k) }},
		{m.Create, func() { s.write(ctx, k, Create) }},
		{m.Batch, func() { s.createBatch(ctx, k) }},
		{m.Update, func() { s.write(ctx, k, Update) }},
		{m.Delete, func() { s.write(ctx, k, Delete) }},
		{m.Walk, func() { s.walk(ctx, k.app) }},
		{m.Stale, func() { s.readStale(ctx, k) }},
	} {
		if roll < choice.weight {
			choice.do()
			return
		}
		roll -= choice.weight
	}
}

func (s *session) addViolation(format string, args ...any) {
	s.violations = append(s.violations, fmt.Sprintf(format, args...))
}

// target returns a client.Target for the given application on the session's current node.
func (s *session) target(app int) client.Target {
	return s.recorder.cfg.Apps[app].At(s.recorder.cfg.Nodes[s.node])
}

func (s *session) path(k *key, addressed bool) string {
	t := s.recorder.cfg.Apps[k.app]
	if addressed {
		return t.Path(s.recorder.cfg.Collection, k.name)
	}
	return t.Path(s.recorder.cfg.Collection)
}

// sleep waits for a short random delay between attempts.
func (s *session) sleep(ctx context.Context) {
	_ = client.Sleep(ctx, minRetryDelay+time.Duration(s.rng.Int64N(int64(maxRetryDelay-minRetryDelay)))) // The caller checks for cancellation.
}

// response is the result of one request.
type response struct {
	status int // HTTP status; 0 if there was no response
	body   []byte
	sent   bool // whether any part of the request may have reached the server
}

// roundTrip sends one request. After a transport error, it switches the client to another node.
func (s *session) roundTrip(request []byte) response {
	status, body, err := s.conn.Do(request)
	switch {
	case errors.Is(err, client.ErrNotSent):
		s.failOver()
		return response{}
	case err != nil:
		s.failOver()
		return response{sent: true}
	case status >= 500 && status != http.StatusServiceUnavailable && status != http.StatusGatewayTimeout:
		if (response{body: body}).isException() {
			s.addViolation("%.80q: function threw an exception: %.400q", request, body)
		}
		s.serverErrors++
		if len(s.errorSamples) < maxErrorSamples {
			s.errorSamples = append(s.errorSamples, fmt.Sprintf("%.60q: status %d: %.200q", request, status, body))
		}
	}
	return response{status: status, body: body, sent: true}
}

// retryable reports whether the request should be retried, because its outcome is unknown or it was
// rate limited.
func (r response) retryable() bool {
	return r.status == 0 || r.status >= 500 || r.status == http.StatusTooManyRequests
}

// isNotFound reports whether the response indicates that the entity does not exist.
func (r response) isNotFound() bool {
	c := errorCode(r.body)
	return r.status == http.StatusNotFound && !strings.HasPrefix(c, "organization") && !strings.HasPrefix(c, "application")
}

// isDuplicate reports whether the response indicates that the name is already in use.
func (r response) isDuplicate() bool {
	return r.status == http.StatusBadRequest && errorCode(r.body) == "duplicate_unique_property_exists"
}

// write creates, updates or deletes one key and records the operation.
func (s *session) write(ctx context.Context, k *key, kind Kind) {
	op := s.newWrite(k, kind)
	method := http.MethodPost
	addressed := kind != Create
	var body []byte
	switch kind {
	case Update:
		method = http.MethodPut
	case Delete:
		method = http.MethodDelete
	}
	if kind != Delete {
		body = encodeEntity(k.name, op.Value)
	}
	if resp, responded := s.send(ctx, &op, k.app, method, s.path(k, addressed), body); responded {
		s.applyWriteResponse(&op, k, resp)
	}
	s.recordWrite(op, k)
}

// newWrite returns a new write operation. Creates and updates are assigned a unique value.
func (s *session) newWrite(k *key, kind Kind) Op {
	s.next++
	op := Op{Client: s.id, Key: k.String(), Kind: kind, Outcome: Unknown, Call: s.recorder.Now()}
	if kind != Delete {
		op.Value = uint64(s.id)<<clientShift | s.next
	}
	return op
}

// send sends a request and retries it with the same idempotency key until it gets a definite
// response, the operation times out or ctx is canceled.
func (s *session) send(ctx context.Context, op *Op, app int, method, path string, body []byte) (resp response, responded bool) {
	header := fmt.Sprintf("Idempotency-Key: %x-%d-%d", s.recorder.cfg.Seed, s.id, s.next)
	for deadline := op.Call + s.recorder.cfg.OperationTimeout; ; s.sleep(ctx) {
		op.Node = s.node
		s.last = s.target(app).Request(method, path, body, header)
		resp = s.roundTrip(s.last)
		op.Return = s.recorder.Now()
		if resp.sent {
			op.Attempts++
		}
		if !resp.retryable() {
			return resp, true
		}
		if ctx.Err() != nil || op.Return > deadline {
			return resp, false
		}
	}
}

// recordWrite adds a write to the history, unless it was never sent.
func (s *session) recordWrite(op Op, k *key) {
	if op.Attempts == 0 {
		return
	}
	if op.Outcome == Unknown {
		s.recorder.keys.recordUnknown(k)
	}
	s.ops = append(s.ops, op)
}

// createBatch creates several keys of one application in a single request. Each key succeeds or is
// rejected independently.
func (s *session) createBatch(ctx context.Context, first *key) {
	keys := []*key{first}
	for range 3 {
		if k := s.recorder.keys.pick(s.rng); k.app == first.app && !slices.Contains(keys, k) {
			keys = append(keys, k)
		}
	}
	ops := make([]Op, len(keys))
	bodies := make([][]byte, len(keys))
	for i, k := range keys {
		ops[i] = s.newWrite(k, Create)
		bodies[i] = encodeEntity(k.name, ops[i].Value)
	}
	sent := ops[0]
	resp, responded := s.send(ctx, &sent, first.app, http.MethodPost, s.path(first, false), slices.Concat([]byte{'['}, bytes.Join(bodies, []byte{','}), []byte{']'}))
	// Determine the outcomes only if the request was not retried. The response to a retry contains
	// the entities' current state, which does not show which creates succeeded.
	if responded && sent.Attempts == 1 {
		s.applyBatchResponse(ops, keys, resp)
	}
	if responded && resp.status/100 == 2 {
		s.acks = append(s.acks, Ack{At: sent.Return, App: first.app, Node: sent.Node})
	}
	for i, k := range keys {
		ops[i].Node = sent.Node
		ops[i].Return = sent.Return
		ops[i].Attempts = sent.Attempts
		s.recordWrite(ops[i], k)
	}
}

// applyBatchResponse sets the outcomes of ops from the response to a batch create.
func (s *session) applyBatchResponse(ops []Op, keys []*key, resp response) {
	var page client.Page
	if err := json.Unmarshal(resp.body, &page); err != nil || resp.status/100 != 2 || len(page.Entities)+len(page.Errors) != len(ops) {
		s.addViolation("batch create of %d keys returned status %d: %.200q", len(ops), resp.status, resp.body)
		return
	}
	for i := range ops {
		ops[i].Outcome = Done
	}
	for _, e := range page.Errors {
		isNewRejection := e.Index >= 0 && e.Index < len(ops) && ops[e.Index].Outcome != Rejected
		if !isNewRejection || e.Error != "duplicate_unique_property_exists" {
			s.addViolation("batch create: unexpected error for element %d of %d: %s", e.Index, len(ops), e.Error)
			return
		}
		ops[e.Index].Outcome = Rejected
	}
	for i, k := range keys {
		if ops[i].Outcome == Rejected {
			continue
		}
		created, err := parseEntity(page.Entities[0])
		page.Entities = page.Entities[1:]
		if err != nil || created.Name != k.name || created.Value != ops[i].Value {
			s.addViolation("create of %s returned the wrong entity %+v (error: %v)", k, created, err)
		}
	}
}

// applyWriteResponse sets the outcome of op from the response to a write.
func (s *session) applyWriteResponse(op *Op, k *key, resp response) {
	switch {
	case resp.status/100 == 2:
		s.acks = append(s.acks, Ack{At: op.Return, App: k.app, Node: op.Node})
		op.Outcome = Done
		e, err := parseSingleEntity(resp.body, k.name)
		switch {
		case op.Attempts > 1:
			// Do not compare the response with the written value if the request was retried. The
			// response to a retry contains the entity's current state, which may reflect later
			// writes, or only a stub if the entity has been deleted.
			if op.Kind == Delete {
				op.Value = UnknownValue
			}
		case err != nil:
			s.addViolation("%s of %s: %v", op.Kind, op.Key, err)
		case op.Kind == Delete:
			op.Value = e.Value
		case e.Value != op.Value:
			s.addViolation("%s of %s with value %s returned value %s", op.Kind, op.Key, formatValue(op.Value), formatValue(e.Value))
		}
	case op.Kind == Create && resp.isDuplicate(), op.Kind == Delete && resp.isNotFound():
		op.Outcome = Rejected
	default:
		s.addViolation("%s of %s was rejected with status %d: %.200q", op.Kind, op.Key, resp.status, resp.body)
	}
}

// parseRead returns the value observed by a GET request for a key. ok is false if the response does
// not reveal the key's state.
func (s *session) parseRead(k *key, resp response) (value uint64, ok bool) {
	switch {
	case resp.retryable():
		return Absent, false
	case resp.isNotFound():
		return Absent, true
	case resp.status != http.StatusOK:
		s.addViolation("read of %s was rejected with status %d: %.200q", k, resp.status, resp.body)
		return Absent, false
	}
	e, err := parseSingleEntity(resp.body, k.name)
	if err != nil {
		s.addViolation("read of %s: %v", k, err)
		return Absent, false
	}
	return e.Value, true
}

// read performs one linearizable read. A failed read is not recorded.
func (s *session) read(ctx context.Context, k *key) {
	op := Op{Client: s.id, Node: s.node, Key: k.String(), Kind: Read, Attempts: 1, Call: s.recorder.Now()}
	resp := s.roundTrip(s.target(k.app).Request(http.MethodGet, s.path(k, true), nil))
	op.Return = s.recorder.Now()
	var ok bool
	if op.Value, ok = s.parseRead(k, resp); ok {
		s.ops = append(s.ops, op)
	} else {
		s.sleep(ctx)
	}
}

// readStale performs one read that may return stale data.
func (s *session) readStale(ctx context.Context, k *key) {
	r := StaleRead{Op: Op{Client: s.id, Node: s.node, Key: k.String(), Kind: Read, Attempts: 1, Call: s.recorder.Now()}, NodeAddr: s.recorder.cfg.Nodes[s.node]}
	conn := s.conn
	resp := s.roundTrip(s.target(k.app).Request(http.MethodGet, s.path(k, true), nil, "X-Trellis-Consistency: stale"))
	r.Return = s.recorder.Now()
	var ok bool
	if r.Value, ok = s.parseRead(k, resp); !ok {
		s.sleep(ctx)
		return
	}
	if ms, err := strconv.ParseInt(conn.Header("X-Trellis-Staleness-Ms"), 10, 64); err == nil {
		r.Age = time.Duration(ms) * time.Millisecond
		r.HasAge = true
	}
	s.stale = append(s.stale, r)
}
