// Package readbudget charges the data that a view reads to the [fairshare.ResourceBudget] of its
// reader, so that handlers need not account for it. See docs/explanation/resources.md.
package readbudget

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	// maxWait limits a wait for memory if the context has no earlier deadline.
	maxWait = 15 * time.Second
	// itemCopies is the ratio of the charge for small values and scanned items to their size. It
	// allows for decoding and rendering.
	itemCopies = 4
	// maxItemBytes is the most that a request pays for such items, because a request that reads more
	// of them drops most.
	maxItemBytes = 32 << 20
	// maxOverdraft is the budget up to which a request that has written may overdraw the pool.
	maxOverdraft = 8 << 20
)

// Source creates the budgets of a node's views. It implements node.ReadBudgets.
type Source struct{ Resources *fairshare.Resources }

// BudgetFor returns the budget of ctx. If there is none, it returns a new budget for the address in
// ctx and the application. In both cases, the caller must release each of its charges.
func (s Source) BudgetFor(ctx context.Context, app entity.AppID) *fairshare.ResourceBudget {
	if b := fairshare.BudgetOf(ctx); b != nil {
		return b
	}
	return s.Resources.NewBudget(fairshare.Address(auth.AddressOf(ctx)).In(uint32(app)))
}

// ForContext returns the budget for a view that is opened with ctx. Unless ctx has an [Account],
// only the largest value is charged, until the view is closed.
func (s Source) ForContext(ctx context.Context, app entity.AppID) storage.ReadBudget {
	r := &reader{ctx: ctx, budget: s.BudgetFor(ctx, app)}
	if a, ok := ctx.Value(AccountKey{}).(*Account); ok && a.Budget == r.budget {
		r.account = a
	}
	return r
}

// ForTask returns the budget for work whose concurrency is limited by other means. Its reads
// neither wait nor fail, but leave less memory for requests.
func (s Source) ForTask() storage.ReadBudget {
	return &reader{ctx: context.Background(), budget: s.Resources.NewBudget(fairshare.Client{}), task: true}
}

// AccountKey is the context key for an *[Account].
type AccountKey struct{}

// Wrote records that the request of ctx may have changed data. Its later reads of a few values
// are never denied, because an error would hide the change from the client.
func Wrote(ctx context.Context) {
	if a, ok := ctx.Value(AccountKey{}).(*Account); ok {
		a.wrote.Store(true)
	}
}

// Account records the data that the views of one request have read, which stays charged until the
// request ends. It is safe for concurrent use.
type Account struct {
	Budget *fairshare.ResourceBudget

	wrote   atomic.Bool
	items   atomic.Int64 // total size of the small values and scanned items
	results atomic.Int64 // total size passed to Keep

	mu      sync.Mutex // acquired after the mutex of a reader
	charged int
	kept    map[string]keptValue // by storage key, itemsKey or resultsKey
}

// These keys of Account.kept are shorter than any storage key.
const itemsKey, resultsKey = "i", "r"

type keptValue struct {
	size int    // bytes charged
	copy []byte // most recent result of Share
}

// Release ends the account's charges. The caller must have dropped the data.
func (a *Account) Release() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.Budget.Release(a.charged)
	a.charged, a.kept = 0, nil
	a.items.Store(0)
	a.results.Store(0)
}

// reader implements [storage.ReadBudget] for one view.
type reader struct {
	ctx     context.Context // stored because reads take no context
	budget  *fairshare.ResourceBudget
	account *Account // nil if all values are transient
	task    bool

	mu        sync.Mutex
	transient int // size of the largest transient value
	denied    error
}

// record increases the charge for a key, or for the transient value if key is nil, to size. It
// calls charge with the difference.
func (r *reader) record(key []byte, size int, charge func(more int) error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	a := r.account
	if key == nil || a == nil {
		err := charge(max(0, size-r.transient))
		if err == nil {
			r.transient = max(r.transient, size)
		}
		return err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	more := size - a.kept[string(key)].size
	if more <= 0 {
		return nil
	}
	if err := charge(more); err != nil {
		return err
	}
	if a.kept == nil {
		a.kept = map[string]keptValue{}
	}
	a.kept[string(key)] = keptValue{size: size}
	a.charged += more
	return nil
}

// TryCharge implements [storage.ReadBudget].
func (r *reader) TryCharge(key []byte, size int) bool {
	err := r.record(key, size, func(more int) error {
		if !r.budget.TryCharge(more) {
			return fairshare.ErrNoMemory
		}
		return nil
	})
	return err == nil
}

// Charge implements [storage.ReadBudget].
func (r *reader) Charge(key []byte, size int) error {
	return r.record(key, size, func(more int) error { return r.wait(more, true) })
}

// Collect implements [storage.ReadBudget]. Only requests pay for items, because other readers are
// limited in number or charge what they keep.
func (r *reader) Collect(size int) error {
	if r.account == nil {
		return nil
	}
	total := int(r.account.items.Add(int64(size)))
	if total/storage.FreeValueBytes == (total-size)/storage.FreeValueBytes {
		return nil
	}
	cost := min(itemCopies*total, maxItemBytes, r.budget.Limit()/4)
	// A long list must not overdraw the pool, because any number of requests can write first.
	return r.record([]byte(itemsKey), cost, func(more int) error { return r.wait(more, cost <= 1<<20) })
}

// Compute implements [storage.ReadBudget].
func (r *reader) Compute(size int, load func() error) error {
	if r.task || (r.account != nil && r.account.wrote.Load()) {
		return load()
	}
	return r.budget.Compute(r.ctx, size, load)
}

// Keep implements [storage.ReadBudget].
func (r *reader) Keep(size int) error {
	if r.account != nil {
		size = int(r.account.results.Add(int64(size)))
	}
	return r.record([]byte(resultsKey), size, func(more int) error { return r.wait(more, false) })
}

// wait charges n bytes. The caller must hold r.mu.
func (r *reader) wait(n int, mayOverdraw bool) error {
	if n == 0 || r.task {
		r.budget.Overdraw(n)
		return nil
	}
	wrote := r.account != nil && r.account.wrote.Load()
	timeout := maxWait
	if deadline, ok := r.ctx.Deadline(); ok && wrote {
		timeout = min(timeout, time.Until(deadline)/2) // Leave time to complete the request.
	}
	ctx, cancel := context.WithTimeout(r.ctx, timeout)
	defer cancel()
	err := r.budget.Charge(ctx, n)
	switch {
	case err == nil:
		return nil
	case wrote && mayOverdraw && r.budget.Used()+n <= min(r.budget.Limit(), maxOverdraft):
		r.budget.Overdraw(n)
		return nil
	case wrote: // The other codes would tell the client that the request had no effect.
		err = fault.New(fault.Timeout, "not enough memory to read stored data; the request may have taken effect")
	}
	r.denied = cmp.Or(r.denied, err)
	return err
}

// Err implements [storage.ReadBudget]. It stops the reads of a request whose deadline has passed,
// unless the request may have written.
func (r *reader) Err() error {
	if r.account == nil || r.account.wrote.Load() {
		return nil
	}
	cause := r.ctx.Err()
	if !errors.Is(cause, context.DeadlineExceeded) {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	var err error = fault.Wrap(cause, fault.Timeout, "request timed out while reading stored data")
	r.denied = cmp.Or(r.denied, err)
	return err
}

// Share implements [storage.ReadBudget]. Repeated reads of a kept value return the same copy.
func (r *reader) Share(key, value []byte) []byte {
	a := r.account
	if a == nil || key == nil {
		return bytes.Clone(value)[:len(value):len(value)]
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	v, kept := a.kept[string(key)]
	if !bytes.Equal(v.copy, value) {
		v.copy = bytes.Clone(value)[:len(value):len(value)]
	}
	if kept {
		a.kept[string(key)] = v
	}
	return v.copy
}

// Close implements [storage.ReadBudget].
func (r *reader) Close() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.budget.Release(r.transient)
	r.transient = 0
	return r.denied
}
