package thumbnail

import (
	"context"
	"sync"

	"github.com/trellisdb/trellis/internal/bytecache"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// cacheEntryBytes is the approximate size of a cache entry, excluding its image.
const cacheEntryBytes = 512

// thumbnailKey identifies a thumbnail of one version of a file, so entries never become outdated.
type thumbnailKey struct {
	app, blob entity.ID
	modified  int64 // distinguishes files whose blob ID an import has reused
	size      entity.ThumbnailSize
}

// thumbnailEntry is the result of creating a thumbnail.
type thumbnailEntry struct {
	done chan struct{} // closed when the other fields are final
	// reusable reports whether image and err are the result for every request. It is false after a
	// failure that is specific to one attempt, such as a timeout.
	reusable bool
	image    Image
	err      error
}

func (e *thumbnailEntry) size() int { return cacheEntryBytes + cap(e.image.Data) }

// isPermanent reports whether err means that a file cannot have a thumbnail.
func isPermanent(err error) bool {
	return fault.Is(err, fault.IllegalArgument) || fault.Is(err, fault.NotSupported)
}

// thumbnailCache holds the most recently used thumbnails and permanent failures, and ensures that
// only one request at a time creates a given thumbnail. It is safe for concurrent use.
type thumbnailCache struct {
	finished *bytecache.Cache[thumbnailKey, *thumbnailEntry]

	// mu is also held while finished is used, so that an entry moves there atomically.
	mu struct {
		sync.Mutex
		running map[thumbnailKey]*thumbnailEntry
	}
}

func newThumbnailCache(limit int) *thumbnailCache {
	c := &thumbnailCache{finished: bytecache.New[thumbnailKey, *thumbnailEntry](limit)}
	c.mu.running = map[thumbnailKey]*thumbnailEntry{}
	return c
}

// get returns the cached result for a key, waits for the request that is creating it, or calls
// admit and then create. Other requests start to wait only after admit has returned, so that a
// client with a long queue cannot delay the same thumbnail for everyone else.
func (c *thumbnailCache) get(ctx context.Context, key thumbnailKey, admit func() (release func(), err error), create func() (Image, error)) (Image, error) {
	for {
		e, _ := c.find(key, false)
		if e == nil {
			release, err := admit()
			if err != nil {
				return Image{}, err
			}
			var claimed bool
			e, claimed = c.find(key, true)
			if claimed {
				return c.run(key, e, release, create)
			}
			release()
		}
		select {
		case <-e.done:
		case <-ctx.Done():
			return Image{}, errThumbnailsBusy()
		}
		if e.reusable {
			return e.image, e.err
		}
	}
}

// run completes a claimed entry. It releases the entry and the admission even if create panics.
func (c *thumbnailCache) run(key thumbnailKey, e *thumbnailEntry, release func(), create func() (Image, error)) (Image, error) {
	defer release()
	defer c.finish(key, e)
	e.image, e.err = create()
	e.reusable = e.err == nil || isPermanent(e.err)
	return e.image, e.err
}

// find returns the finished or running entry for a key. If there is none and claim is true, it adds
// a running entry, which the caller must pass to run.
func (c *thumbnailCache) find(key thumbnailKey, claim bool) (e *thumbnailEntry, claimed bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e, ok := c.finished.Get(key); ok {
		return e, false
	}
	e = c.mu.running[key]
	if e != nil || !claim {
		return e, false
	}
	e = &thumbnailEntry{done: make(chan struct{})}
	c.mu.running[key] = e
	return e, true
}

// finish wakes the requests that wait for an entry. It caches the entry, unless that would evict
// more than a quarter of the cache.
func (c *thumbnailCache) finish(key thumbnailKey, e *thumbnailEntry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.mu.running, key)
	close(e.done)
	if e.reusable && e.size() <= c.finished.Limit()/4 {
		c.finished.Add(key, e, e.size())
	}
}
