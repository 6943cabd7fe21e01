// Package ledger implements a workload whose state at any past time can be verified, in order to
// test point-in-time restore.
//
// Each writer sends one atomic batch at a time. A batch transfers an amount between two accounts
// and increments the writer's counter. The transfer depends only on the writer and the batch's
// number, so the counters determine all balances, and the recorded send and acknowledgment times
// bound the counters.
package ledger

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"sort"
	"strconv"
	"sync"
	"time"

	"github.com/trellisdb/trellis/bench/internal/client"
)

const (
	accounts       = 8
	writers        = 2
	initialBalance = 1000
	maxThinkTime   = 20 * time.Millisecond // maximum delay between two batches of a writer
)

// State maps the name of each account to its balance, and the name of each writer to the number of
// its batches that were applied.
type State map[string]int64

// Entity is an account or a writer's counter, as the server stores it.
type Entity struct {
	Name  string
	Value int64
}

// Ledger records the batches sent to one collection. It is not safe for concurrent use.
type Ledger struct {
	App        client.Application
	Collection string

	batches [writers][]interval // each writer's acknowledged batches, in order
}

// interval holds the wall-clock times at which a batch was first sent and was acknowledged.
type interval struct{ sent, acknowledged time.Time }

type operation struct {
	Method string           `json:"method"`
	Path   string           `json:"path"`
	Body   map[string]int64 `json:"body,omitempty"`
	Add    map[string]int64 `json:"add,omitempty"`
}

func accountName(n int) string { return "account" + strconv.Itoa(n) }
func writerName(n int) string  { return "writer" + strconv.Itoa(n) }

// now returns the time without a monotonic reading, because servers record only the wall clock.
func now() time.Time { return time.Now().Round(0) }

func initialState() State {
	s := State{}
	for n := range accounts {
		s[accountName(n)] = initialBalance
	}
	for n := range writers {
		s[writerName(n)] = 0
	}
	return s
}

// changes returns the amounts that a writer's batch adds to the entities.
func changes(writer, number int) State {
	rng := rand.New(rand.NewPCG(uint64(writer), uint64(number)))
	from := rng.IntN(accounts)
	amount := 1 + rng.Int64N(initialBalance)
	to := (from + 1 + rng.IntN(accounts-1)) % accounts
	return State{accountName(from): -amount, accountName(to): amount, writerName(writer): 1}
}

// New creates the accounts and counters in a new collection.
func New(ctx context.Context, app client.Application, collection string) (*Ledger, error) {
	l := &Ledger{App: app, Collection: collection}
	var ops []operation
	for name, value := range initialState() {
		ops = append(ops, operation{Method: http.MethodPut, Path: "/" + collection + "/" + name, Body: map[string]int64{"value": value}})
	}
	c := app.Caller(0)
	return l, errors.Join(l.send(ctx, c, "create", ops), c.Close())
}

// send sends a batch, and retries it with the same idempotency key until it is acknowledged.
func (l *Ledger) send(ctx context.Context, c *client.Caller, key string, ops []operation) error {
	err := c.Call(ctx, http.MethodPost, l.App.Path("_batch"), map[string]any{"operations": ops}, l.Collection+"-"+key, nil)
	if err != nil {
		return fmt.Errorf("ledger: send batch %s: %w", key, err)
	}
	return nil
}

// RunWhile runs the writers while it calls do. If do succeeds, RunWhile waits until the batches in
// flight are acknowledged, so that no outcome is unknown. After an error, the ledger is unusable.
func (l *Ledger) RunWhile(ctx context.Context, do func() error) error {
	ctx, abort := context.WithCancel(ctx)
	defer abort()
	running, stop := context.WithCancel(ctx)
	var wg sync.WaitGroup
	errs := make([]error, writers)
	for w := range writers {
		wg.Go(func() {
			c := l.App.Caller(w)
			for errs[w] == nil && client.Sleep(running, rand.N(maxThinkTime)) == nil {
				errs[w] = l.transfer(ctx, c, w)
			}
			errs[w] = errors.Join(errs[w], c.Close())
		})
	}
	err := do()
	stop()
	if err != nil {
		abort()
	}
	wg.Wait()
	if err != nil {
		return err
	}
	return errors.Join(errs...)
}

// transfer sends a writer's next batch and records its times.
func (l *Ledger) transfer(ctx context.Context, c *client.Caller, writer int) error {
	number := len(l.batches[writer])
	var ops []operation
	for name, amount := range changes(writer, number) {
		ops = append(ops, operation{Method: http.MethodPut, Path: "/" + l.Collection + "/" + name, Add: map[string]int64{"value": amount}})
	}
	sent := now()
	if err := l.send(ctx, c, fmt.Sprintf("%d-%d", writer, number), ops); err != nil {
		return err
	}
	l.batches[writer] = append(l.batches[writer], interval{sent, now()})
	return nil
}

// Batches returns the number of acknowledged batches.
func (l *Ledger) Batches() (n int) {
	for _, list := range l.batches {
		n += len(list)
	}
	return n
}

// RandomTime returns a time at which a random batch was in flight, or the current time if the
// chosen writer has sent no batch. At such a time, the bounds of [Ledger.Check] are the tightest.
func (l *Ledger) RandomTime(rng *rand.Rand) time.Time {
	list := l.batches[rng.IntN(writers)]
	if len(list) == 0 {
		return now()
	}
	b := list[rng.IntN(len(list))]
	return b.sent.Add(time.Duration(rng.Float64() * float64(b.acknowledged.Sub(b.sent))))
}

// Read returns the state of the ledger on the server at addr.
func (l *Ledger) Read(ctx context.Context, addr string) (State, error) {
	c := client.Application{Target: l.App.At(addr), Nodes: []string{addr}}.Caller(0)
	var page struct{ Entities []Entity }
	if err := errors.Join(c.Call(ctx, http.MethodGet, l.App.Path(l.Collection)+"?limit=100", nil, "", &page), c.Close()); err != nil {
		return nil, fmt.Errorf("ledger: read state: %w", err)
	}
	s := State{}
	for _, e := range page.Entities {
		s[e.Name] = e.Value
	}
	return s, nil
}

// Check returns an error unless s is a possible state of the ledger at the given time. Such a state
// contains every batch that was acknowledged before that time, no batch that was sent after it, and
// no partial or repeated batch. The total balance is therefore unchanged.
func (l *Ledger) Check(s State, at time.Time) error {
	want := initialState()
	for w, list := range l.batches {
		acknowledged := sort.Search(len(list), func(i int) bool { return !list[i].acknowledged.Before(at) })
		sent := sort.Search(len(list), func(i int) bool { return list[i].sent.After(at) })
		applied := int(s[writerName(w)])
		switch {
		case applied < acknowledged:
			return fmt.Errorf("ledger: acknowledged batches are missing: state contains %d batches of writer %d, but %d were acknowledged", applied, w, acknowledged)
		case applied > sent:
			return fmt.Errorf("ledger: state contains later batches: it has %d batches of writer %d, but only %d were sent", applied, w, sent)
		}
		for number := range applied {
			for name, amount := range changes(w, number) {
				want[name] += amount
			}
		}
	}
	if !maps.Equal(s, want) {
		return fmt.Errorf("ledger: balances do not match the applied batches: got %v, want %v", s, want)
	}
	return nil
}
