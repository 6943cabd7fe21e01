package storage

import (
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2"
)

// FreeValueBytes is the size of the largest value that a view does not charge by itself. Smaller
// values are charged together, in steps of this size.
const FreeValueBytes = 64 << 10

// itemBytes is the estimated memory for a small value, in addition to its stored size.
const itemBytes = 32

// Pebble's Get loads a value before its size is known. For hugeValueMillis after a partition has
// served a value above hugeValueBytes, its views therefore look up each size first.
const (
	hugeValueBytes  = 1 << 20
	hugeValueMillis = 30_000
)

// movesPerCheck is the number of moves of an iterator between calls of [ReadBudget.Err].
const movesPerCheck = 64

// A ReadBudget accounts for the data that is read through one view, and can stop the view's reads.
// It must be safe for concurrent use. Methods that return an error, except for Err, may block.
type ReadBudget interface {
	// Charge charges a large value for as long as the reader may keep it, once for each key. A nil
	// key denotes a transient value, which the reader drops before it reads the next one, so only the
	// largest such value is charged.
	Charge(key []byte, size int) error
	// TryCharge is like Charge, but does not block, and reports whether it succeeded.
	TryCharge(key []byte, size int) bool
	// Compute calls load, which reads a value of the given size, once the reader may use a CPU.
	Compute(size int, load func() error) error
	// Share returns an immutable copy of a value that has been charged.
	Share(key, value []byte) []byte
	// Collect charges a small value or an item of a scan.
	Collect(size int) error
	// Keep charges a large result, such as a query's page, for as long as the reader may keep it.
	Keep(size int) error
	// Err returns an error if the reader must stop. It is called before each read from the database
	// and during each scan.
	Err() error
	// Close is called when the view is closed. It returns the first error of the other methods.
	Close() error
}

// SetBudget makes the view charge b. It must be called before the view is used.
func (v *View) SetBudget(b ReadBudget) { v.budget = b }

// Transient returns an alias of v in which large values and query pages do not add up: only the
// largest is charged, until v is closed. Use it in a loop that drops each one. The alias must not
// be closed.
func (v *View) Transient() *View {
	alias := *v
	alias.transient = true
	return &alias
}

// Streaming is like [View.Transient], but small values are free, and the deadline does not stop
// reads. It is for readers that charge what they keep and check their own deadline.
func (v *View) Streaming() *View {
	alias := *v
	alias.transient, alias.streaming = true, true
	return &alias
}

// Prepaid returns an alias of v that charges nothing. It is for queries, which charge an entity
// only if the caller may read it, because a denied charge would reveal the entity. Unless onLarge
// is nil, it is called before an iterator loads a large value, and before a read of one key loads a
// huge value. The alias must not be closed.
func (v *View) Prepaid(onLarge func(size int) error) *View {
	alias := *v
	alias.budget, alias.onLarge = nil, onLarge
	return &alias
}

// Keep charges a result of the given size as if the view had read it. It may block.
func (v *View) Keep(size int) error {
	switch {
	case size <= FreeValueBytes || v.budget == nil:
		return v.collect(size)
	case v.transient:
		return v.budget.Charge(nil, size)
	}
	return v.budget.Keep(size)
}

// collects reports whether the view charges small values and checks the deadline.
func (v *View) collects() bool { return v.budget != nil && !v.streaming }

func (v *View) collect(size int) error {
	if !v.collects() {
		return nil
	}
	return v.budget.Collect(size + itemBytes)
}

// stopped returns the error of a budget that has stopped the view's reads.
func (v *View) stopped() error {
	if !v.collects() {
		return nil
	}
	return v.budget.Err()
}

// load reads key from Pebble, and charges a large value before it appends the value to dst. If
// shared is true, dst must be empty, and the caller must not modify the result.
func (v *View) load(dst, key []byte, shared bool) ([]byte, bool, error) {
	if err := v.stopped(); err != nil {
		return dst, false, err
	}
	charged := key
	if v.transient {
		charged = nil
	}
	size := v.peekSize(key)
	if size <= hugeValueBytes {
		value, exists, denied, err := v.copyValue(dst, key, charged, shared, false)
		if denied == 0 {
			return value, exists, err
		}
		size = denied
	}
	if v.budget == nil {
		if err := v.onLarge(size); err != nil {
			return dst, false, err
		}
		value, exists, _, err := v.copyValue(dst, key, charged, shared, true)
		return value, exists, err
	}
	if err := v.budget.Charge(charged, size); err != nil {
		return dst, false, err
	}
	var value []byte
	var exists bool
	err := v.budget.Compute(size, func() (err error) {
		value, exists, _, err = v.copyValue(nil, key, charged, shared, true)
		return err
	})
	if len(dst) > 0 { // Using dst in the closure would move the buffers of all callers to the heap.
		value = append(slices.Clone(dst), value...)
	}
	return value, exists, err
}

// peekSize returns the size of a value without loading it, or 0 if the view need not know it.
func (v *View) peekSize(key []byte) int {
	if (v.budget == nil && v.onLarge == nil) || v.now-v.part.hugeReadAt.Load() > hugeValueMillis {
		return 0
	}
	it, err := pebbleSnapshot(v.snapshot.snap).NewIter(nil)
	if err != nil {
		return 0
	}
	defer it.Close() //nolint:errcheck // the read of the value reports errors
	if !it.SeekPrefixGE(key) {
		return 0
	}
	lazy := it.LazyValue()
	return lazy.Len()
}

// copyValue implements [View.load]. charged is the key for [ReadBudget.Charge]. If a large value is
// not paid for and its charge would wait, copyValue returns only its size, so that no block is
// pinned.
func (v *View) copyValue(dst, key, charged []byte, shared, paid bool) (_ []byte, exists bool, denied int, err error) {
	value, closer, err := lookUp(pebbleSnapshot(v.snapshot.snap), key)
	if errors.Is(err, pebble.ErrNotFound) {
		return dst, false, 0, nil
	}
	if err != nil {
		return dst, false, 0, v.state.store.stateError(v.partition, readError(key, err))
	}
	size := len(value)
	if size > hugeValueBytes {
		v.part.hugeReadAt.Store(v.now)
	}
	free := size <= FreeValueBytes || v.budget == nil
	switch {
	case !free && !paid && !v.budget.TryCharge(charged, size):
		denied = size
	case !free && shared:
		dst = v.budget.Share(charged, value)
	default:
		dst = append(dst, value...)
	}
	if err := closer.Close(); err != nil {
		return dst, false, 0, v.state.store.stateError(v.partition, err)
	}
	if free {
		err = v.collect(size)
	}
	return dst, true, denied, err
}

// collect releases the previous value, and charges the item to which the iterator has moved, if
// any. It reports whether the item may be read, which is false once the budget has denied it.
func (i *Iterator) collect(moved bool) bool {
	i.releaseValue()
	if !moved && i.valueErr == nil {
		i.valueErr = i.iter.Error()
	}
	i.moves++
	if !i.collects {
		return moved && i.valueErr == nil
	}
	if i.moves%movesPerCheck == 0 && i.valueErr == nil {
		i.valueErr = i.budget.Err()
	}
	if moved && i.valueErr == nil {
		lazy := pebbleIterator(i.iter).LazyValue()
		i.valueErr = i.budget.Collect(len(i.iter.Key()) + lazy.Len() + itemBytes)
	}
	return moved && i.valueErr == nil
}

// charge charges the iterator's current value before Pebble loads it from a blob file.
func (i *Iterator) charge() error {
	lazy := pebbleIterator(i.iter).LazyValue()
	size := lazy.Len()
	if size <= FreeValueBytes {
		return nil
	}
	if i.budget != nil {
		return i.budget.Charge(nil, size)
	}
	return i.onLarge(size)
}
