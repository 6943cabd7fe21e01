package idp

import (
	"context"
	"sync"
	"time"
)

// documentCache fetches a remote document on demand and caches it. Only one fetch runs at a time,
// and fetches are at least minInterval apart regardless of client traffic.
type documentCache[T any] struct {
	fetch       func(ctx context.Context) (T, error)
	maxAge      time.Duration // age at which the document must be fetched again
	minInterval time.Duration // minimum time between fetch attempts; less than maxAge
	now         func() time.Time
	fetchLock   chan struct{} // semaphore of capacity 1, held during a fetch
	mu          struct {
		sync.Mutex
		cacheEntry[T]
		lastAttempt time.Time // time at which the last fetch attempt finished
		err         error     // error of the last fetch attempt
	}
}

// cacheEntry is a cached document and its fetch time. Version 0 means that nothing has been fetched
// yet.
type cacheEntry[T any] struct {
	value   T
	version int
	fetched time.Time
}

func newDocumentCache[T any](maxAge, minInterval time.Duration, now func() time.Time, fetch func(ctx context.Context) (T, error)) *documentCache[T] {
	return &documentCache[T]{fetch: fetch, maxAge: maxAge, minInterval: minInterval, now: now, fetchLock: make(chan struct{}, 1)}
}

// get returns the cached document, fetching it first if it is missing or older than maxAge.
func (k *documentCache[T]) get(ctx context.Context) (cacheEntry[T], error) {
	return k.after(ctx, 0)
}

// after returns the document if its version is newer than the given one, and fetches the document
// again otherwise. If the last fetch attempt was less than minInterval ago, it returns the result
// of that attempt instead of fetching again.
func (k *documentCache[T]) after(ctx context.Context, known int) (cacheEntry[T], error) {
	if h, ok := k.fresh(known); ok {
		return h, nil
	}
	select {
	case k.fetchLock <- struct{}{}:
		defer func() { <-k.fetchLock }()
	case <-ctx.Done():
		return cacheEntry[T]{}, unavailable(context.Cause(ctx))
	}
	// Check the cache again, because another goroutine may have fetched the document while this one
	// waited for the lock.
	if h, ok := k.fresh(known); ok {
		return h, nil
	}
	if h, tooSoon, err := k.recent(); tooSoon {
		return h, err
	}
	value, err := k.fetch(ctx)
	if err != nil && ctx.Err() != nil {
		// Do not cache the error, because cancellation by the caller does not indicate a provider
		// failure.
		return cacheEntry[T]{}, err
	}
	return k.store(value, err)
}

// fresh returns the cached document and reports whether it is newer than the given version and
// younger than maxAge.
func (k *documentCache[T]) fresh(known int) (cacheEntry[T], bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	h := k.mu.cacheEntry
	return h, h.version > known && k.now().Sub(h.fetched) < k.maxAge
}

// recent returns the result of the last fetch attempt, and reports whether it finished less than
// minInterval ago.
func (k *documentCache[T]) recent() (h cacheEntry[T], tooSoon bool, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.mu.cacheEntry, !k.mu.lastAttempt.IsZero() && k.now().Sub(k.mu.lastAttempt) < k.minInterval, k.mu.err
}

func (k *documentCache[T]) store(value T, err error) (cacheEntry[T], error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.mu.lastAttempt, k.mu.err = k.now(), err
	if err != nil {
		return cacheEntry[T]{}, err
	}
	k.mu.cacheEntry = cacheEntry[T]{value: value, version: k.mu.version + 1, fetched: k.mu.lastAttempt}
	return k.mu.cacheEntry, nil
}
