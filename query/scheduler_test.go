package query

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// testBudget is a [ResourceBudget] that counts the calls of its methods.
type testBudget struct {
	entered, yielded, left int
	held, waits            int

	scarce     bool   // whether only a query that waits gets memory
	computeErr error  // result of Compute
	chargeErr  error  // result of Charge
	onYield    func() // may be nil
}

// exhaustedBudget returns a budget that grants no memory.
func exhaustedBudget() *testBudget {
	return &testBudget{scarce: true, chargeErr: fairshare.ErrNoMemory}
}

// get is a value for [Config.Budget].
func (b *testBudget) get(context.Context, entity.AppID) ResourceBudget { return b }

func (b *testBudget) Begin()        { b.entered++ }
func (b *testBudget) End()          { b.left++ }
func (b *testBudget) Release(n int) { b.held -= n }

func (b *testBudget) Compute(_ context.Context, _ int, f func() error) error {
	return cmp.Or(b.computeErr, f())
}

func (b *testBudget) Yield(context.Context) error {
	b.yielded++
	if b.onYield != nil {
		b.onYield()
	}
	return nil
}

func (b *testBudget) TryCharge(n int) bool {
	if !b.scarce {
		b.held += n
	}
	return !b.scarce
}

func (b *testBudget) Charge(_ context.Context, n int) error {
	if b.held != 0 {
		return fmt.Errorf("waiting while holding %d bytes", b.held)
	}
	if b.chargeErr == nil {
		b.held, b.waits = n, b.waits+1
	}
	return b.chargeErr
}

// TestLongSearchesYield verifies that a query enters the scheduler once, and that a long query
// yields periodically.
func TestLongSearchesYield(t *testing.T) {
	k := sampleCollection(t, 3000)
	for text, least := range map[string]int{"": 0, "title = '*nothing*'": 3000/checkEvery - 1} {
		scheduler := &testBudget{}
		k.w.engine.cfg.Budget = scheduler.get
		req, err := k.request(text, 10)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := k.w.page(req); err != nil {
			t.Fatal(err)
		}
		if scheduler.entered != 1 || scheduler.left != 1 || scheduler.yielded < least || least == 0 && scheduler.yielded > 0 {
			t.Errorf("%q: %+v, want %d at least", text, scheduler, least)
		}
	}
	scheduler := &testBudget{computeErr: errors.New("full")}
	k.w.engine.cfg.Budget = scheduler.get
	req, _ := k.request("", 10)
	if _, err := k.w.page(req); !errors.Is(err, scheduler.computeErr) || scheduler.left != scheduler.entered {
		t.Errorf("rejected query: error %v, scheduler %+v", err, scheduler)
	}
}

// TestSeeksOverDeletedKeysAreCharged verifies that a query that finds only deleted keys yields
// after each seek, and stops at the limit on examined keys.
func TestSeeksOverDeletedKeysAreCharged(t *testing.T) {
	const deleted, terms = 400, 20
	// Each term and each run needs its own deleted keys, because storage caches their ranges.
	run := func(configure func(*Config)) error {
		body := func(value int) string {
			members := make([]string, terms)
			for i := range members {
				members[i] = fmt.Sprintf(`"x%d":%d`, i, value)
			}
			return "{" + strings.Join(members, ",") + "}"
		}
		k := collectionOf(t, body(0))
		k.w.commit(func(b *storage.Batch) {
			for i := range deleted {
				k.remove(b, k.add(b, entity.ID{byte(i), byte(i >> 8), 15: 2}, 1, 1, body(1000+i)))
			}
		})
		req, err := k.request(anyOfN(terms, "x%d > 1"), 10)
		if err != nil {
			t.Fatal(err)
		}
		configure(&k.w.engine.cfg)
		_, err = k.w.page(req)
		return err
	}
	scheduler := &testBudget{}
	if err := run(func(cfg *Config) { cfg.Budget = scheduler.get }); err != nil || scheduler.yielded < terms {
		t.Errorf("got %d yields and error %v, want at least %d yields", scheduler.yielded, err, terms)
	}
	if err := run(func(cfg *Config) { cfg.MaxKeys = deleted * terms / 2 }); !fault.Is(err, fault.QueryTooCostly) {
		t.Errorf("above the limit: got error %v, want %s", err, fault.QueryTooCostly)
	}
}

// TestSlowSearchYields verifies that a search yields once for each interval of yieldTime, however
// few keys it examines.
func TestSlowSearchYields(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		scheduler := &testBudget{}
		m := searchMeter{ctx: t.Context(), budget: scheduler, limit: 1000, yieldTime: defaultTuning().yieldTime}
		for want := range 3 {
			for range 2 * clockEvery {
				if err := m.add(1); err != nil {
					t.Fatal(err)
				}
			}
			if scheduler.yielded != want {
				t.Errorf("got %d yields, want %d", scheduler.yielded, want)
			}
			time.Sleep(m.yieldTime)
		}
	})
}
