package schema

import (
	"strings"
	"sync"
	"sync/atomic"
)

// maxTypes is the maximum number of entries in a [Cache].
const maxTypes = 4096

// Cache maps collection names, as spelled in request paths, to their types. The mapping never
// changes, so entries do not expire. A Cache is safe for concurrent use.
type Cache struct {
	known sync.Map // maps a path segment to its *Type
	size  atomic.Int64
}

// Of is like the package-level function [Of], but caches the result.
func (t *Cache) Of(segment string) (*Type, error) {
	if typ, ok := t.known.Load(segment); ok {
		return typ.(*Type), nil
	}
	segment = strings.Clone(segment) // The key and the type must not retain the rest of the path.
	typ, err := Of(segment)
	if err == nil && t.size.Load() < maxTypes {
		if _, loaded := t.known.LoadOrStore(segment, typ); !loaded {
			t.size.Add(1)
		}
	}
	return typ, err
}
