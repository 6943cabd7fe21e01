// Package readbudget limits the memory that holds large stored values and lists. Each view charges
// the [Account] of the request that opened it, so handlers need not reserve before they read.
//
// Only a reader that holds no charge may wait for memory. Other readers get an error instead,
// because they could deadlock. See decision 0127.
package readbudget

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	// MaxBytes is the maximum total size of the values that one request keeps.
	MaxBytes = 64 << 20
	// maxWait limits a wait for memory if the context has no earlier deadline.
	maxWait = 15 * time.Second

	// listCopies is the ratio of a list's charge to its size. It allows for decoding and rendering.
	listCopies = 4
	// minListBytes is the least that a request pays for lists that are not free. It limits how many
	// requests are admitted, so that their lists can grow.
	minListBytes = 1 << 20
	// maxListBytes is the most that a request pays for lists. Only a few such requests fit in the
	// pool, but no list is too long to be read.
	maxListBytes = MaxBytes / 2
	// listsKey is the ledger's key for the charge of all lists. It is not a storage key.
	listsKey = "lists"
)

// Pool is a node's memory for large stored values. It implements node.ReadBudgets.
type Pool struct{ bytes *fairshare.Pool }

// NewPool returns a pool of the given size in bytes.
func NewPool(size int64) *Pool { return &Pool{fairshare.NewPoolWithMinShare(size, MaxBytes)} }

// SuspendWhile denies new charges while condition returns true. Call it before the pool is used.
func (p *Pool) SuspendWhile(condition func() bool) { p.bytes.SuspendWhile(condition) }

// Export registers the pool's metrics with reg.
func (p *Pool) Export(reg prometheus.Registerer) { p.bytes.Export(reg, "read_bytes") }

// Used returns the number of bytes that are charged.
func (p *Pool) Used() int64 { return p.bytes.Used() }

// ForContext returns a budget that charges the [Account] in ctx. Without an account, as in a
// stream, all values count as transient.
func (p *Pool) ForContext(ctx context.Context, app entity.AppID) storage.Budget {
	return &budget{pool: p.bytes, ctx: ctx, app: app}
}

// ForTask returns a budget for work whose concurrency is limited by other means. Its reads are
// transient. They neither wait nor fail, but leave less memory for requests.
func (p *Pool) ForTask() storage.Budget {
	return &budget{pool: p.bytes, ctx: context.Background(), task: true}
}

// AccountKey is the context key for an *[Account].
type AccountKey struct{}

type noWaitKey struct{}

// NoWait returns a context whose reads fail instead of waiting for memory. Use it while holding a
// resource that other readers may be waiting for.
func NoWait(ctx context.Context) context.Context { return context.WithValue(ctx, noWaitKey{}, true) }

// Wrote records that the request of ctx may have changed data. Its later reads, except those of
// long lists, are never denied, because an error would hide the change from the client.
func Wrote(ctx context.Context) {
	if a, ok := ctx.Value(AccountKey{}).(*Account); ok {
		a.wrote.Store(true)
	}
}

// Account holds the charges of one request. The zero value is ready for concurrent use.
type Account struct {
	// Slots is the number of queues in which the request holds a slot. While it is positive, the
	// request does not wait for memory; see [NoWait].
	Slots atomic.Int32

	wrote  atomic.Bool
	closed atomic.Bool
	ledger atomic.Pointer[ledger] // nil until the first large value
}

// ledger records the charges of a reader. Its mutex is acquired before the pool's.
type ledger struct {
	pool   *fairshare.Pool
	client fairshare.Client

	mu    sync.Mutex
	total int                  // bytes of the kept values, and of the open views' transient values
	kept  map[string]keptValue // by storage key

	lists  map[string]int // largest size of each list, by name
	listed int            // sum of those sizes
}

type keptValue struct {
	size int    // bytes charged
	copy []byte // most recent result of Share
}

// Release ends the charges for the values that the request has kept. The caller must have dropped
// those values.
func (a *Account) Release() {
	l := a.ledger.Load()
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, v := range l.kept {
		l.release(v.size)
	}
	clear(l.kept)
	clear(l.lists)
	l.listed = 0
}

// Close is like [Account.Release], for the end of the request. Later reads are transient.
func (a *Account) Close() {
	a.closed.Store(true)
	a.Release()
}

func (l *ledger) release(n int) {
	l.pool.Release(l.client, int64(n))
	l.total -= n
}

// budget implements [storage.Budget] for one view.
type budget struct {
	pool    *fairshare.Pool
	ctx     context.Context // stored because reads take no context
	app     entity.AppID
	task    bool
	account atomic.Pointer[Account] // nil until the first large value

	// The ledger's mutex guards the following fields.
	transient int // size of the largest transient value
	denied    error
}

// lock returns the reader's account and its locked ledger. It creates them on first use, so that
// small requests do not pay for them.
func (b *budget) lock() (*Account, *ledger) {
	if b.account.Load() == nil {
		a, ok := b.ctx.Value(AccountKey{}).(*Account)
		if !ok {
			a = new(Account)
			a.Close()
		}
		client := fairshare.Address(auth.AddressOf(b.ctx)).In(uint32(b.app))
		a.ledger.CompareAndSwap(nil, &ledger{pool: b.pool, client: client, kept: map[string]keptValue{}, lists: map[string]int{}})
		b.account.CompareAndSwap(nil, a)
	}
	a := b.account.Load()
	l := a.ledger.Load()
	l.mu.Lock()
	return a, l
}

func (b *budget) mayWait(a *Account, l *ledger) bool {
	return l.total == 0 && a.Slots.Load() == 0 && b.ctx.Value(noWaitKey{}) == nil
}

// Reserve implements [storage.Budget]. A key that is read repeatedly is charged once.
func (b *budget) Reserve(key []byte, size int) bool {
	a, l := b.lock()
	defer l.mu.Unlock()
	take := l.pool.Take
	if b.mayWait(a, l) {
		take = l.pool.Admit // Leave memory for the readers that cannot wait.
	}
	return b.charge(a, l, key, size, func(more int) bool { return l.total+more <= MaxBytes && take(l.client, int64(more)) })
}

// charge records a value in the locked ledger, if acquire grants the bytes that it adds.
func (b *budget) charge(a *Account, l *ledger, key []byte, size int, acquire func(more int) bool) bool {
	keep := key != nil && !a.closed.Load()
	more := size - b.transient
	if keep {
		more = size - l.kept[string(key)].size
	}
	if more <= 0 {
		return true
	}
	if !acquire(more) {
		return false
	}
	l.total += more
	if keep {
		l.kept[string(key)] = keptValue{size: size}
	} else {
		b.transient = size
	}
	return true
}

// Collect implements [storage.Budget]. Only requests pay for lists. Other readers are limited in
// number, or reserve memory in a pool of their own.
func (b *budget) Collect(name []byte, size int) error {
	a, l := b.lock()
	if a.closed.Load() {
		l.mu.Unlock()
		return nil
	}
	if more := size - l.lists[string(name)]; more > 0 {
		l.lists[string(name)] = size
		l.listed += more
	}
	total := min(max(listCopies*l.listed, minListBytes), maxListBytes)
	l.mu.Unlock()
	if b.Reserve([]byte(listsKey), total) {
		return nil
	}
	// A long list must not overdraw the pool, because any number of requests can write first.
	return b.wait([]byte(listsKey), total, total == minListBytes)
}

// Wait implements [storage.Budget].
func (b *budget) Wait(key []byte, size int) error { return b.wait(key, size, true) }

func (b *budget) wait(key []byte, size int, mayOverdraw bool) error {
	a, l := b.lock()
	mayWait, wrote := !b.task && b.mayWait(a, l), a.wrote.Load()
	l.mu.Unlock()
	if mayWait {
		timeout := maxWait
		if deadline, ok := b.ctx.Deadline(); ok && wrote {
			timeout = min(timeout, time.Until(deadline)/2) // Leave time to complete the request.
		}
		ctx, cancel := context.WithTimeout(b.ctx, timeout)
		defer cancel()
		if fairshare.Retry(ctx, func() bool { return b.Reserve(key, size) }) {
			return nil
		}
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	if mayOverdraw && (b.task || wrote) {
		b.charge(a, l, key, size, func(more int) bool {
			l.pool.Overdraw(l.client, int64(more))
			return true
		})
		return nil
	}
	var err error = fault.New(fault.Overloaded, "not enough memory to read large entities or lists; retry later")
	if wrote { // The other codes would tell the client that the request had no effect.
		err = fault.New(fault.Timeout, "not enough memory to read a long list; the request may have taken effect")
	} else if l.total+size-l.kept[string(key)].size > MaxBytes {
		err = fault.New(fault.QueryTooCostly, "request would hold more than %d bytes of stored data; request fewer entities", MaxBytes)
	}
	b.denied = cmp.Or(b.denied, err)
	return err
}

// Err implements [storage.Budget]. It stops the reads of a request whose deadline has passed, which
// includes a request that was shed. It never stops a request that may have written, or a reader
// that outlives its request or has none.
func (b *budget) Err() error {
	cause := b.ctx.Err()
	if !errors.Is(cause, context.DeadlineExceeded) {
		return nil
	}
	a, l := b.lock()
	defer l.mu.Unlock()
	if a.closed.Load() || a.wrote.Load() {
		return nil
	}
	var err error = fault.Wrap(cause, fault.Timeout, "request timed out while reading stored data")
	b.denied = cmp.Or(b.denied, err)
	return err
}

// Share implements [storage.Budget]. Repeated reads of a kept value return the same copy.
func (b *budget) Share(key, value []byte) []byte {
	_, l := b.lock()
	defer l.mu.Unlock()
	v, kept := l.kept[string(key)]
	if !bytes.Equal(v.copy, value) {
		v.copy = bytes.Clone(value)[:len(value):len(value)]
	}
	if kept {
		l.kept[string(key)] = v
	}
	return v.copy
}

// Close implements [storage.Budget].
func (b *budget) Close() error {
	if b.account.Load() == nil {
		return nil
	}
	_, l := b.lock()
	defer l.mu.Unlock()
	l.release(b.transient)
	b.transient = 0
	return b.denied
}
