package readbudget_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/readbudget"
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

func newRequest(t *testing.T) (context.Context, *readbudget.Account) {
	a := new(readbudget.Account)
	return context.WithValue(t.Context(), readbudget.AccountKey{}, a), a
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
		{"Prepaid", func(v *storage.View, i int) error { return shared(v.Prepaid(), i) }, 0, 0, false},
		{"scan", scan, 1, 0, false},
		{"scan without memory", func(v *storage.View, i int) error {
			if i < 5 {
				return get(v, i)
			}
			return scan(v, i)
		}, 5, 5, true},
	} {
		ctx, account := newRequest(t)
		pool, view := readbudget.NewPool(poolSize), state.View(1)
		view.SetBudget(pool.ForContext(ctx, entity.FirstApp))
		var err error
		for i := 0; i < values && err == nil; i++ {
			err = c.read(view, i)
		}
		open := pool.Used()
		if closeErr := view.Close(); fault.Is(err, fault.Overloaded) != c.denied || (closeErr != nil) != c.denied {
			t.Errorf("%s: the read returned %v, and Close returned %v", c.name, err, closeErr)
		}
		closed := pool.Used()
		if account.Close(); open != c.open*size || closed != c.closed*size || pool.Used() != 0 {
			t.Errorf("%s: charged %d, %d and %d bytes, want %d, %d and 0", c.name, open, closed, pool.Used(), c.open*size, c.closed*size)
		}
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
	for reader, stops := range map[string]bool{"list": true, "streaming scan": true, "write": false, "finished request": false, "no request": false} {
		parent, account := newRequest(t)
		ctx, view := &expiringContext{Context: parent}, state.View(1)
		view.SetBudget(readbudget.NewPool(1<<30).ForContext(ctx, entity.FirstApp))
		v := view
		switch reader {
		case "streaming scan":
			v = view.Streaming()
		case "write":
			readbudget.Wrote(ctx)
		case "finished request":
			account.Close()
		case "no request":
			ctx.Context = t.Context()
		}
		visited := 0
		running := v.Each(nil, nil, func(_, _ []byte) error {
			visited, ctx.err = visited+1, context.DeadlineExceeded
			return nil
		})
		if (visited < count) != stops {
			t.Errorf("%s: visited %d of %d keys", reader, visited, count)
		}
		short := v.Each(key(0), key(1), func(_, _ []byte) error { return nil })
		_, _, point := v.Get(nil, key(0))
		for step, err := range map[string]error{"running scan": running, "point read": point, "short scan": short, "Close": view.Close()} {
			if stops && !fault.Is(err, fault.Timeout) || !stops && err != nil {
				t.Errorf("%s: %s returned %v", reader, step, err)
			}
		}
	}
}

func TestOnlyReadersThatHoldNothingWait(t *testing.T) {
	for _, c := range []struct {
		name                        string
		charge, slot, noWait, wrote bool
		waits, succeeds             bool
	}{
		{name: "nothing", waits: true, succeeds: true},
		{name: "charge", charge: true},
		{name: "slot", slot: true},
		{name: "NoWait", noWait: true},
		{name: "charge after a write", charge: true, wrote: true, succeeds: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, account := newRequest(t)
			if c.slot {
				account.Slots.Add(1)
			}
			if c.noWait {
				ctx = readbudget.NoWait(ctx)
			}
			if c.wrote {
				readbudget.Wrote(ctx)
			}
			pool := readbudget.NewPool(poolSize)
			reader, task := pool.ForContext(ctx, entity.FirstApp), pool.ForTask()
			if c.charge {
				reader.Reserve(key(0), size)
			}
			if err := task.Wait(nil, poolSize); err != nil || reader.Reserve(key(1), size) {
				t.Fatalf("%s: the task did not exhaust the pool: %v", c.name, err)
			}
			result := make(chan error, 1)
			go func() { result <- reader.Wait(key(1), size) }()
			synctest.Wait()
			waits := len(result) == 0
			_ = task.Close()
			if err := <-result; waits != c.waits || (err == nil) != c.succeeds {
				t.Errorf("%s: waits = %v, error = %v", c.name, waits, err)
			}
		})
	}
}

type failingProposer fault.Code

func (p failingProposer) Propose(context.Context, entity.AppID, command.Command) (command.Outcome, error) {
	return command.Outcome{}, fault.New(fault.Code(p), "failed")
}

func TestOnlyPossibleWritesOverdraw(t *testing.T) {
	for code, want := range map[fault.Code]int64{fault.Timeout: values * size, fault.Overloaded: 0, fault.DiskFull: 0, fault.Stopping: 0} {
		ctx, account := newRequest(t)
		if _, err := cluster.Do(ctx, failingProposer(code), command.Unrestricted(), entity.FirstApp, command.Count{}); !fault.Is(err, code) {
			t.Fatalf("got %v, want %s", err, code)
		}
		pool := readbudget.NewPool(poolSize)
		reader := pool.ForContext(readbudget.NoWait(ctx), entity.FirstApp)
		for i := range values {
			_ = reader.Wait(key(i), size)
		}
		_ = reader.Close()
		used := pool.Used()
		if account.Close(); used != want || pool.Used() != 0 {
			t.Errorf("%s: charged %d and %d bytes, want %d and 0", code, used, pool.Used(), want)
		}
	}
}

func TestScansAreChargedAsLists(t *testing.T) {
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
		items, moreScans int
		pool, charged    int64
		streaming, wrote bool
		denied           fault.Code
	}{
		{name: "short", items: 50},
		{name: "many short", items: 50, moreScans: 100, pool: 4 * mib, charged: mib},
		{name: "smallest charge", items: 200, pool: 4 * mib, charged: mib},
		{name: "largest charge", items: items, pool: 128 * mib, charged: 32 * mib},
		{name: "streaming", items: items, streaming: true},
		{name: "no memory", items: items, pool: 4 * mib, denied: fault.Overloaded},
		{name: "after a write", items: 200, wrote: true, charged: mib},
		{name: "long after a write", items: items, wrote: true, denied: fault.Timeout},
	} {
		ctx, account := newRequest(t)
		pool, view := readbudget.NewPool(c.pool), state.View(1)
		view.SetBudget(pool.ForContext(readbudget.NoWait(ctx), entity.FirstApp))
		if c.wrote {
			readbudget.Wrote(ctx)
		}
		err := cluster.WithView(view, func(v *storage.View) error {
			if c.streaming {
				v = v.Streaming()
			}
			for range 3 + c.moreScans { // A repeated scan is charged once, and an ignored denial is still reported.
				n := 0
				_ = v.While(nil, nil, func(_, _ []byte) (bool, error) { n++; return n < c.items, nil })
			}
			return nil
		})
		if c.denied != "" && !fault.Is(err, c.denied) || c.denied == "" && (err != nil || pool.Used() != c.charged) {
			t.Errorf("%s: got %d bytes and the error %v, want %d and %q", c.name, pool.Used(), err, c.charged, c.denied)
		}
		if account.Close(); pool.Used() != 0 {
			t.Errorf("%s: %d bytes remain charged", c.name, pool.Used())
		}
	}
}
