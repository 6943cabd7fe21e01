package base_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/readbudget"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/storagetest"
)

const (
	size     = 2 * storage.FreeValueBytes
	values   = 20
	poolSize = 10 * size // One client can hold five values.
)

func key(i int) []byte { return keys.AppendName(nil, 1, entity.FirstApp, 0, fmt.Sprint(i)) }

// newBudgetContext returns the context of a request with a pool of the given size. The context
// is canceled, so that a charge fails instead of waiting.
func newBudgetContext(t *testing.T, pool int64) (context.Context, *readbudget.Account, readbudget.Source) {
	source := readbudget.Source{Resources: fairshare.NewResources(pool, nil)}
	a := &readbudget.Account{Budget: source.BudgetFor(t.Context(), entity.FirstApp)}
	ctx, cancel := context.WithCancel(fairshare.WithBudget(t.Context(), a.Budget))
	cancel()
	return context.WithValue(ctx, readbudget.AccountKey{}, a), a, source
}

func TestViewsChargeTheirReader(t *testing.T) {
	state := storagetest.Open(t, storagetest.NewDisk()).State()
	batch := state.NewBatch(1)
	for i := range values {
		batch.Set(key(i), make([]byte, size))
	}
	if err := batch.Commit(); err != nil {
		t.Fatal(err)
	}
	if err := state.Flush(); err != nil {
		t.Fatal(err)
	}
	get := func(v *storage.View, i int) error { _, _, err := v.Get(nil, key(i)); return err }
	shared := func(v *storage.View, i int) error { _, _, err := v.Shared(key(i)); return err }
	scan := func(v *storage.View, _ int) error {
		return v.Streaming().Each(nil, nil, func(_, _ []byte) error { return nil })
	}
	for _, c := range []struct {
		name         string
		read         func(*storage.View, int) error
		open, closed int64 // values that are charged while the view is open, and afterward
		denied       bool
	}{
		{"Get", get, 5, 5, true},
		{"Shared", shared, 5, 5, true},
		{"one key", func(v *storage.View, _ int) error { return shared(v, 0) }, 1, 1, false},
		{"Transient", func(v *storage.View, i int) error { return shared(v.Transient(), i) }, 1, 0, false},
		{"Prepaid", func(v *storage.View, i int) error { return shared(v.Prepaid(nil), i) }, 0, 0, false},
		{"scan", scan, 1, 0, false},
		{"scan without memory", func(v *storage.View, i int) error {
			if i < 5 {
				return get(v, i)
			}
			return scan(v, i)
		}, 5, 5, true},
	} {
		ctx, account, source := newBudgetContext(t, poolSize)
		pool, view := source.Resources.Memory, state.View(1)
		view.SetBudget(source.ForContext(ctx, entity.FirstApp))
		var err error
		for i := 0; i < values && err == nil; i++ {
			err = c.read(view, i)
		}
		open := pool.Used()
		if closeErr := view.Close(); fault.Is(err, fault.QueryTooCostly) != c.denied || (closeErr != nil) != c.denied {
			t.Errorf("%s: the read returned %v, and Close returned %v", c.name, err, closeErr)
		}
		closed := pool.Used()
		if account.Release(); open != c.open*size || closed != c.closed*size || pool.Used() != 0 {
			t.Errorf("%s: charged %d, %d and %d bytes, want %d, %d and 0", c.name, open, closed, pool.Used(), c.open*size, c.closed*size)
		}
	}
}

func TestPrepaidViewAsksBeforeLoadingHugeValue(t *testing.T) {
	state := storagetest.Open(t, storagetest.NewDisk()).State()
	batch := state.NewBatch(1)
	batch.Set(key(0), make([]byte, 2<<20))
	if err := batch.Commit(); err != nil {
		t.Fatal(err)
	}
	view := state.View(1)
	_, _, first := view.Shared(key(0)) // This makes the partition expect huge values.
	_, _, second := view.Prepaid(func(int) error { return fairshare.ErrNoCPU }).Shared(key(0))
	if err := view.Close(); err != nil || first != nil || !fault.Is(second, fault.Overloaded) {
		t.Errorf("the reads returned %v and %v, and Close returned %v", first, second, err)
	}
}

// expiringContext is a context whose deadline passes when the test sets err.
type expiringContext struct {
	context.Context
	err error
}

func (c *expiringContext) Err() error { return c.err }

func TestReadsOfExpiredRequestsFail(t *testing.T) {
	const count = 1000
	state := storagetest.Open(t, storagetest.NewDisk()).State()
	batch := state.NewBatch(1)
	for i := range count {
		batch.Set(key(i), nil)
	}
	if err := batch.Commit(); err != nil {
		t.Fatal(err)
	}
	for reader, stops := range map[string]bool{"list": true, "write": false, "finished request": false, "no request": false} {
		parent, account, source := newBudgetContext(t, 1<<30)
		ctx, view := &expiringContext{Context: parent}, state.View(1)
		switch reader {
		case "write":
			readbudget.Wrote(ctx)
		case "finished request":
			account.Budget.Close()
		case "no request":
			ctx.Context = t.Context()
		}
		view.SetBudget(source.ForContext(ctx, entity.FirstApp))
		visited := 0
		running := view.Each(nil, nil, func(_, _ []byte) error {
			visited, ctx.err = visited+1, context.DeadlineExceeded
			return nil
		})
		if (visited < count) != stops {
			t.Errorf("%s: visited %d of %d keys", reader, visited, count)
		}
		short := view.Each(key(0), key(1), func(_, _ []byte) error { return nil })
		_, _, point := view.Get(nil, key(0))
		for step, err := range map[string]error{"running scan": running, "point read": point, "short scan": short, "Close": view.Close()} {
			if stops && !fault.Is(err, fault.Timeout) || !stops && err != nil {
				t.Errorf("%s: %s returned %v", reader, step, err)
			}
		}
	}
}

type failingProposer fault.Code

func (p failingProposer) Propose(context.Context, entity.AppID, command.Command) (command.Outcome, error) {
	return command.Outcome{}, fault.New(fault.Code(p), "failed")
}

func TestOnlyPossibleWritesOverdraw(t *testing.T) {
	for code, want := range map[fault.Code]int64{fault.Timeout: 5 * size, fault.Overloaded: 0, fault.DiskFull: 0, fault.Stopping: 0} {
		ctx, account, source := newBudgetContext(t, poolSize)
		if _, err := cluster.Do(ctx, failingProposer(code), command.Unrestricted(), entity.FirstApp, command.Count{}); !fault.Is(err, code) {
			t.Fatalf("got %v, want %s", err, code)
		}
		pool, task := source.Resources.Memory, source.ForTask()
		_ = task.Charge(nil, poolSize)
		reader := source.ForContext(ctx, entity.FirstApp)
		for i := range values {
			_ = reader.Charge(key(i), size)
		}
		_, _ = reader.Close(), task.Close()
		used := pool.Used()
		if account.Release(); used != want || pool.Used() != 0 {
			t.Errorf("%s: charged %d and %d bytes, want %d and 0", code, used, pool.Used(), want)
		}
	}
}

func TestSmallValuesAddUp(t *testing.T) {
	const items, mib = 10_000, 1 << 20
	state := storagetest.Open(t, storagetest.NewDisk()).State()
	batch := state.NewBatch(1)
	for i := range items {
		batch.Set(key(i), make([]byte, 1000))
	}
	if err := batch.Commit(); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name             string
		items, charged   int
		streaming, wrote bool
		exhausted        bool
		denied           fault.Code
	}{
		{name: "few", items: 50},
		{name: "many", items: 1100, charged: 4 * mib},
		{name: "largest charge", items: items, charged: 32 * mib},
		{name: "streaming", items: items, streaming: true},
		{name: "no memory", items: 200, exhausted: true, denied: fault.Overloaded},
		{name: "after a write", items: 200, exhausted: true, wrote: true},
		{name: "many after a write", items: items, exhausted: true, wrote: true, denied: fault.Timeout},
	} {
		ctx, account, source := newBudgetContext(t, 512*mib)
		view := state.View(1)
		view.SetBudget(source.ForContext(ctx, entity.FirstApp))
		if c.exhausted {
			source.Resources.Memory.Overdraw(fairshare.Client{}, 512*mib)
		}
		if c.wrote {
			readbudget.Wrote(ctx)
		}
		err := cluster.WithView(view, func(v *storage.View) error {
			if c.streaming {
				v = v.Streaming()
			}
			n := 0 // An ignored denial is still reported.
			_ = v.While(nil, nil, func(_, _ []byte) (bool, error) { n++; return n < c.items/2, nil })
			for i := range c.items / 2 {
				_, _, _ = v.Get(nil, key(i))
			}
			return nil
		})
		used := account.Budget.Used()
		if c.denied != "" && !fault.Is(err, c.denied) || c.denied == "" && (err != nil || used/mib != c.charged/mib) {
			t.Errorf("%s: got %d bytes and the error %v, want %d and %q", c.name, used, err, c.charged, c.denied)
		}
	}
}
