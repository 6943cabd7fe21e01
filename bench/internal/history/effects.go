package history

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/trellisdb/trellis/bench/internal/client"
)

const (
	effectClients    = 2
	signalCollection = "signals" // has a hook and a trigger; see functions.js
	signals          = 4         // number of entities in signalCollection
	sharedCounter    = "shared"
	// scheduleDelay is the delay of half of the scheduled mutations. It is long enough for a fault to
	// find calls that are not due yet.
	scheduleDelay = 3 * time.Second
)

// effectAction is the type of an operation in the effect workload.
type effectAction uint8

const (
	actionIncrement        effectAction = iota // a mutation reads the shared counter and writes its successor
	actionSchedule                             // a mutation schedules another mutation
	actionSignal                               // a plain write causes a trigger
	actionSignalInMutation                     // a mutation's write causes a trigger
	effectActions                              // number of actions
)

// effectOp is an operation that must add exactly 1 to a counter. Every operation except an
// increment has its own counter, so that a lost effect and a duplicate cannot cancel out. The Key
// field of its Op is the counter's name, and Value is the result of an increment.
type effectOp struct {
	Op
	action  effectAction
	request []byte // kept while the outcome is unknown
	due     int64  // earliest time at which a scheduled mutation may run, in Unix milliseconds
}

func (o effectOp) record() Op { return o.Op }

func (o effectOp) isWrite() bool { return true }

// String describes the operation.
func (o effectOp) String() string {
	return [...]string{"increment", "scheduled mutation", "trigger of a plain write", "trigger of a mutation"}[o.action]
}

// counter is a counter entity as returned by the server.
type counter struct {
	Name     string
	Count    int
	Unmarked int   // number of triggers whose entity had not passed through the hook
	Ran      int64 // time at which a scheduled mutation ran, by its node's clock, in Unix milliseconds
}

// EffectWorkload tests that keyed mutations, scheduled mutations and triggers take effect exactly
// once, and that no scheduled mutation runs early or on a node with a wrong clock. The other nodes
// must share this machine's clock. [EffectWorkload.Settle] performs the check. It is not safe for
// concurrent use.
type EffectWorkload struct {
	sideWorkload[effectOp]
	resolved int // number of operations whose outcome was unknown until Settle
}

// NewEffectWorkload returns a workload that uses the first application in cfg, to which
// [FunctionsModule] must be deployed. It ignores cfg.Mix.
func NewEffectWorkload(cfg Config) (*EffectWorkload, error) {
	w := &EffectWorkload{}
	cfg.Apps = cfg.Apps[:1]
	var err error
	w.sideWorkload, err = newSideWorkload[effectOp](cfg, "counter", effectClients)
	w.setUp = func(context.Context, string) bool { return true }
	w.perform = func(ctx context.Context, c *session, collection string) effectOp {
		return w.start(ctx, c, collection, effectAction(c.rng.IntN(int(effectActions))))
	}
	return w, err
}

// start sends the request of an operation as client c.
func (w *EffectWorkload) start(ctx context.Context, c *session, collection string, action effectAction) effectOp {
	o := effectOp{action: action, Op: Op{Key: fmt.Sprintf("c%d-%d", c.id, c.next), Outcome: Unknown}}
	signal := fmt.Sprint("signal", c.rng.IntN(signals))
	properties := map[string]any{"counters": collection, "counter": o.Key}
	method := http.MethodPut
	path := []string{signalCollection, signal}
	body := properties
	switch action {
	case actionIncrement:
		o.Key = sharedCounter
		method = http.MethodPost
		path = functionPath("increment")
		body = map[string]any{"collection": collection, "name": o.Key}
	case actionSchedule:
		delay := c.rng.Int64N(2) * scheduleDelay.Milliseconds()
		o.due = time.Now().UnixMilli() + delay
		method = http.MethodPost
		path = functionPath("addLater")
		body = map[string]any{"collection": collection, "name": o.Key, "delay": delay}
	case actionSignalInMutation:
		method = http.MethodPost
		path = functionPath("signal")
		body = map[string]any{"name": signal, "properties": properties}
	}
	if resp, responded := w.send(ctx, c, &o.Op, method, path, body); responded {
		o.complete(c, resp)
	} else {
		o.request = c.last
	}
	return o
}

// complete sets the outcome from a definite response.
func (o *effectOp) complete(c *session, resp response) {
	o.Outcome, o.request = Done, nil
	if resp.status != http.StatusOK || (o.action == actionIncrement && !resp.decodeResult(&o.Value)) {
		c.addViolation("request for %s on counter %s returned status %d: %.200q", o, o.Key, resp.status, resp.body)
		o.Outcome = Rejected
	}
}

// Settle checks the counters and adds its findings to the violations. It must be called once, after
// RunWhile, on a healthy cluster. It first repeats each request whose outcome is unknown with its
// idempotency key until it succeeds, so that the expected counts are exact. It then calls
// waitForQueue, which must return when no calls are queued. The limit applies to each request.
func (w *EffectWorkload) Settle(ctx context.Context, limit time.Duration, waitForQueue func() error) (err error) {
	c := newSession(w.recorder, effectClients)
	app := client.Application{Target: w.recorder.cfg.Apps[0], Nodes: w.recorder.cfg.Nodes}
	reader := app.Caller(0)
	defer func() {
		w.recorder.history.merge(c)
		err = errors.Join(err, c.conn.Close(), reader.Close())
	}()
	// Perform each action once more, so that the check cannot pass without any operations.
	last := w.recorder.cfg.Collection + "-finalcounters"
	for action := range effectActions {
		w.done[last] = append(w.done[last], w.start(ctx, c, last, action))
	}
	for _, ops := range w.done {
		for i := range ops {
			if err := w.resolve(ctx, c, &ops[i], limit); err != nil {
				return err
			}
		}
	}
	if err := waitForQueue(); err != nil {
		return err
	}
	for _, collection := range slices.Sorted(maps.Keys(w.done)) {
		var counters []counter
		if len(w.done[collection]) == 0 {
			continue
		}
		if err := reader.Walk(ctx, collection, 1000, func(raw json.RawMessage) error {
			counters = append(counters, counter{})
			return json.Unmarshal(raw, &counters[len(counters)-1])
		}); err != nil {
			return fmt.Errorf("read counters: %w", err)
		}
		for _, problem := range checkCounters(w.done[collection], counters, time.Now()) {
			c.addViolation("%s: %s", collection, problem)
		}
	}
	return nil
}

// resolve repeats the request of an operation whose outcome is unknown until it gets a definite
// response.
func (w *EffectWorkload) resolve(ctx context.Context, c *session, o *effectOp, limit time.Duration) error {
	if o.Outcome != Unknown {
		return nil
	}
	w.resolved++
	return client.Retry(ctx, limit, func() error {
		resp := c.roundTrip(o.request)
		if resp.retryable() {
			return fmt.Errorf("request for %s still fails after the last fault, with status %d: %.200q", o, resp.status, resp.body)
		}
		o.complete(c, resp)
		return nil
	})
}

// checkCounters compares the counters of a collection with its operations, whose outcomes must be
// known. It returns a description of each violation.
func checkCounters(ops []effectOp, counters []counter, now time.Time) (problems []string) {
	want := map[string]int{}
	got := map[string]int{}
	cause := map[string]string{}
	due := map[string]int64{}
	var results []uint64
	for _, o := range ops {
		if o.Outcome != Done {
			continue
		}
		want[o.Key]++
		due[o.Key] = o.due
		cause[o.Key] = o.String()
		if o.action == actionIncrement {
			results = append(results, o.Value)
		}
	}
	for _, c := range counters {
		got[c.Name] += c.Count
		if want[c.Name] == 0 {
			problems = append(problems, fmt.Sprintf("counter %s is %d, but no successful operation changed it", c.Name, c.Count))
		}
		switch {
		case c.Ran < due[c.Name]:
			problems = append(problems, fmt.Sprintf("the mutation for counter %s ran %d ms early, or with a clock that was behind", c.Name, due[c.Name]-c.Ran))
		case c.Count == 1 && c.Ran > now.UnixMilli():
			problems = append(problems, fmt.Sprintf("the mutation for counter %s ran with a clock that was ahead", c.Name))
		}
		if c.Unmarked != 0 {
			problems = append(problems, fmt.Sprintf("the write for counter %s bypassed the hook", c.Name))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(want)) {
		if got[name] != want[name] {
			problems = append(problems, fmt.Sprintf("counter %s (%s) is %d, want %d", name, cause[name], got[name], want[name]))
		}
	}
	slices.Sort(results)
	for i, result := range results {
		if result != uint64(i+1) {
			return append(problems, fmt.Sprintf("%d increments must return each number from 1 to %[1]d once, but result %d in ascending order is %d", len(results), i+1, result))
		}
	}
	return problems
}

// Summary returns a one-line summary of the recorded operations.
func (w *EffectWorkload) Summary() string {
	var n [effectActions]int
	for _, ops := range w.done {
		for _, o := range ops {
			n[o.action]++
		}
	}
	return fmt.Sprintf("exactly once: %d increments, %d scheduled mutations, %d triggers; %d unknown outcomes resolved",
		n[actionIncrement], n[actionSchedule], n[actionSignal]+n[actionSignalInMutation], w.resolved)
}

// Check returns an empty result, because this workload has no linearizability model.
func (w *EffectWorkload) Check(time.Duration, string) (CheckResult, error) { return CheckResult{}, nil }
