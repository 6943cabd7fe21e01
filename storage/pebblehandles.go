package storage

import "github.com/cockroachdb/pebble/v2"

// The types in this file keep Pebble's types out of the fields and method signatures of the types
// that other packages can reach. The compiler instantiates every generic type that is reachable
// from an imported type, even through unexported fields and methods. For Pebble, that takes several
// seconds in each importing package. For the same reason, a handle is unwrapped by a function
// instead of a method, and the reachable types use atomic.Value instead of atomic.Pointer.
// TestPebbleTypesAreHidden enforces the rule.

// dbHandle refers to a [pebble.DB].
type dbHandle struct{ db any }

func pebbleDB(h dbHandle) *pebble.DB { return h.db.(*pebble.DB) }

// optionsHandle refers to a [pebble.Options].
type optionsHandle struct{ options any }

func pebbleOptions(h optionsHandle) *pebble.Options { return h.options.(*pebble.Options) }

// batchHandle refers to a [pebble.Batch].
type batchHandle interface {
	SyncWait() error
	Close() error
}

func pebbleBatch(h batchHandle) *pebble.Batch { return h.(*pebble.Batch) }

// cacheHandle refers to a [pebble.Cache].
type cacheHandle interface {
	MaxSize() int64
	Reserve(bytes int) (release func())
	Unref()
}

func pebbleCache(h cacheHandle) *pebble.Cache { return h.(*pebble.Cache) }

// snapshotHandle refers to a [pebble.Snapshot] or a [pebble.EventuallyFileOnlySnapshot].
type snapshotHandle interface {
	Close() error
}

func pebbleSnapshot(h snapshotHandle) pebble.Reader { return h.(pebble.Reader) }

// iteratorHandle refers to a [pebble.Iterator].
type iteratorHandle interface {
	positioner
	Key() []byte
	ValueAndErr() ([]byte, error)
	SetBounds(lower, upper []byte)
	Error() error
	Close() error
}

func pebbleIterator(h iteratorHandle) *pebble.Iterator { return h.(*pebble.Iterator) }
