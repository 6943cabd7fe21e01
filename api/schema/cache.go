package schema

import (
	"strings"
	"sync"
)

// maxTypes is the maximum number of entries in a [Cache].
const maxTypes = 4096

// Cache maps collection names, as spelled in request paths, to their types. The mapping never
// changes, so entries do not expire. A Cache is safe for concurrent use.
type Cache struct {
	mu    sync.RWMutex
	known map[string]*Type // by path segment
}

// Of is like the package-level function [Of], but caches the result.
func (t *Cache) Of(segment string) (*Type, error) {
	t.mu.RLock()
	typ := t.known[segment]
	full := len(t.known) >= maxTypes
	t.mu.RUnlock()
	if typ != nil {
		return typ, nil
	}
	segment = strings.Clone(segment) // The key and the type must not retain the rest of the path.
	typ, err := Of(segment)
	if err != nil {
		return typ, err
	}
	if full {
		return typ, nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.known == nil {
		t.known = map[string]*Type{}
	}
	t.known[segment] = typ
	return typ, nil
}
