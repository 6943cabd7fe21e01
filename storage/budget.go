package storage

import (
	"errors"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
)

// FreeValueBytes is the size of the largest value or [List] that a view reads without charging its
// [Budget].
const FreeValueBytes = 64 << 10

// freeListsBytes is the total size of a view's short lists above which they are charged as one
// list. The charge does not grow, because most readers drop such lists, but it limits the number of
// these readers.
const freeListsBytes = 3 * FreeValueBytes

// itemBytes is the estimated memory for an item of a list, in addition to its stored size.
const itemBytes = 32

// movesPerCheck is the number of moves of an iterator between calls of [Budget.Err].
const movesPerCheck = 64

// A Budget accounts for the large values and lists that are read through one view, and can stop the
// view's reads. It must be safe for concurrent use.
//
// A value with a key is charged for as long as the reader may keep it. A nil key denotes a
// transient value, which the reader drops before it reads the next one, so only the largest such
// value is charged.
type Budget interface {
	// Reserve charges a value without blocking, and reports whether it succeeded.
	Reserve(key []byte, size int) bool
	// Wait is called after Reserve has failed. It may block, and returns an error if the value must
	// not be read.
	Wait(key []byte, size int) error
	// Share returns an immutable copy of a value that has been charged.
	Share(key, value []byte) []byte
	// Collect charges the list with the given name, which has grown to size bytes. It may block,
	// and returns an error if the list must be abandoned.
	Collect(name []byte, size int) error
	// Err returns an error if the reader must stop. It is called before each read from the database
	// and during each scan, and must not block.
	Err() error
	// Close is called when the view is closed. It returns the first error of Wait, Collect or Err.
	Close() error
}

// SetBudget makes the view charge b. It must be called before the view is used.
func (v *View) SetBudget(b Budget) { v.budget, v.uncharged = b, new(atomic.Int64) }

// Transient returns an alias of v whose charges do not add up, and end when v is closed. Use it for
// values that are dropped, or reserved elsewhere, before the next read. Lists are still charged.
// The alias must not be closed.
func (v *View) Transient() *View {
	alias := *v
	alias.transient = true
	return &alias
}

// Streaming returns an alias of v whose scans are not charged as lists. Use it for a scan that
// drops each item, or reserves memory for it elsewhere. The alias must not be closed.
func (v *View) Streaming() *View {
	alias := *v
	alias.streaming = true
	return &alias
}

// A List charges a view's budget for items that a reader collects. Every iterator has one, so only
// a reader that collects the results of point reads needs its own. It is not safe for concurrent
// use.
type List struct {
	budget        Budget // nil if the list is free
	name          []byte
	size, charged int
	uncharged     *atomic.Int64 // shared by the lists of a view
}

// List returns an empty list. A request pays only for the largest of its lists with the same name.
func (v *View) List(name []byte) List {
	if v.streaming {
		return List{}
	}
	return List{budget: v.budget, name: name, uncharged: v.uncharged}
}

// Add charges an item of the given size. It may block. After an error, the caller must drop the
// list.
func (l *List) Add(size int) error {
	size += itemBytes
	switch l.size += size; {
	case l.budget == nil:
	case l.size-l.charged > FreeValueBytes:
		l.charged = l.size
		return l.budget.Collect(l.name, l.size)
	case l.charged == 0:
		if total := l.uncharged.Add(int64(size)); total > freeListsBytes && total-int64(size) <= freeListsBytes {
			return l.budget.Collect([]byte("short lists"), FreeValueBytes)
		}
	}
	return nil
}

// Prepaid returns an alias of v that charges nothing and never waits for memory. It is for readers
// that reserve their working memory in a pool of their own, and check their own deadline. The alias
// must not be closed.
func (v *View) Prepaid() *View {
	alias := *v
	alias.budget = nil
	return &alias
}

// Reserve charges a transient value of the given size without blocking. If it returns false, the
// caller must drop the value and call [View.Wait] before reading it again.
func (v *View) Reserve(size int) bool {
	return size <= FreeValueBytes || v.budget == nil || v.budget.Reserve(nil, size)
}

// Wait blocks until a value that [View.Reserve] has denied may be read, or returns an error.
func (v *View) Wait(size int) error { return v.budget.Wait(nil, size) }

// load reads key from Pebble, and charges a large value before it appends the value to dst. If
// shared is true, dst must be empty, and the caller must not modify the result.
func (v *View) load(dst, key []byte, shared bool) ([]byte, bool, error) {
	if v.budget != nil {
		if err := v.budget.Err(); err != nil {
			return dst, false, err
		}
	}
	charged := key
	if v.transient {
		charged = nil
	}
	for waited := false; ; waited = true {
		value, closer, err := lookUp(pebbleSnapshot(v.snapshot.snap), key)
		if errors.Is(err, pebble.ErrNotFound) {
			return dst, false, nil
		}
		if err != nil {
			return dst, false, v.state.store.stateError(v.p, readError(key, err))
		}
		size := len(value)
		free := size <= FreeValueBytes || v.budget == nil
		granted := free || waited || v.budget.Reserve(charged, size)
		if granted && shared && !free {
			dst = v.budget.Share(charged, value)
		} else if granted {
			dst = append(dst, value...)
		}
		// Close before waiting, because the closer pins the value's block in memory.
		if err := closer.Close(); err != nil {
			return dst, false, v.state.store.stateError(v.p, err)
		}
		if granted {
			return dst, true, nil
		}
		if err := v.budget.Wait(charged, size); err != nil {
			return dst, false, err
		}
	}
}

// collect releases the previous value, and adds the item to which the iterator has moved, if any,
// to its list. It reports whether the item may be read, which is false once the budget has stopped
// the scan.
func (i *Iterator) collect(moved bool) bool {
	i.releaseValue()
	if !moved && i.valueErr == nil {
		i.valueErr = i.it.Error()
	}
	if i.moves++; i.budget == nil {
		return moved && i.valueErr == nil
	}
	if i.moves%movesPerCheck == 0 && i.valueErr == nil {
		i.valueErr = i.budget.Err()
	}
	if moved && i.list.budget != nil && i.valueErr == nil {
		lazy := pebbleIterator(i.it).LazyValue()
		i.valueErr = i.list.Add(len(i.it.Key()) + lazy.Len())
	}
	return moved && i.valueErr == nil
}

// charge charges the iterator's current value before Pebble loads it from a blob file.
func (i *Iterator) charge() error {
	lazy := pebbleIterator(i.it).LazyValue()
	if size := lazy.Len(); size > FreeValueBytes && !i.budget.Reserve(nil, size) {
		return i.budget.Wait(nil, size)
	}
	return nil
}
