package storage

import (
	"errors"

	"github.com/cockroachdb/pebble/v2"
)

// FreeValueBytes is the size of the largest value that a view reads without charging its [Budget].
const FreeValueBytes = 64 << 10

// A Budget accounts for the large values that are read through one view. It must be safe for
// concurrent use.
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
	// Close is called when the view is closed. It returns the first error that Wait returned.
	Close() error
}

// SetBudget makes the view charge b. It must be called before the view is used.
func (v *View) SetBudget(b Budget) { v.budget = b }

// Transient returns an alias of v whose charges do not add up, and end when v is closed. Use it for
// values that are dropped, or reserved elsewhere, before the next read. The alias must not be
// closed.
func (v *View) Transient() *View {
	alias := *v
	alias.transient = true
	return &alias
}

// Prepaid returns an alias of v that charges nothing and never waits for memory. It is for readers
// that reserve their working memory in a pool of their own. The alias must not be closed.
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
			return dst, false, v.state.store.valueError(readError(key, err))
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
			return dst, false, v.state.store.valueError(err)
		}
		if granted {
			return dst, true, nil
		}
		if err := v.budget.Wait(charged, size); err != nil {
			return dst, false, err
		}
	}
}

// charge charges the iterator's current value before Pebble loads it from a blob file.
func (i *Iterator) charge() error {
	lazy := pebbleIterator(i.it).LazyValue()
	if size := lazy.Len(); size > FreeValueBytes && !i.budget.Reserve(nil, size) {
		return i.budget.Wait(nil, size)
	}
	return nil
}
