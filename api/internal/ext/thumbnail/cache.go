package thumbnail

import (
	"context"
	"sync"

	"github.com/trellisdb/trellis/internal/bytecache"
	"github.com/trellisdb/trellis/internal/fault"
)

const (
	// failureBytes is the approximate memory for one cached failure.
	failureBytes = 512
	maxFailures  = 4096
)

// attempt is the work of one request on a thumbnail. Its methods are called in the goroutine of
// that request.
type attempt interface {
	// reserve charges the memory for a thumbnail that is read from disk.
	reserve(bytes int) error
	// admit waits until the request may create the thumbnail.
	admit(ctx context.Context) error
	// park prepares the request for a long wait, so that it does not delay unrelated requests.
	park() error
	// create renders the thumbnail after admit has succeeded.
	create() (Image, error)
	// release returns the memory that admit and create have reserved.
	release()
}

// flight is a thumbnail that is being created.
type flight struct {
	done chan struct{} // closed when the other fields are final
	// reusable reports whether image and err are the result for every request. It is false after a
	// failure that is specific to one attempt, such as a timeout.
	reusable bool
	image    Image
	err      error
}

// isPermanent reports whether err means that a file cannot have a thumbnail.
func isPermanent(err error) bool {
	return fault.Is(err, fault.IllegalArgument) || fault.Is(err, fault.NotSupported)
}

// thumbnailCache keeps thumbnails on disk and permanent failures in memory, and ensures that only
// one request at a time creates a given thumbnail. It is safe for concurrent use.
type thumbnailCache struct {
	disk     *diskCache
	failures *bytecache.Cache[thumbnailKey, error]

	mu struct {
		sync.Mutex
		running map[thumbnailKey]*flight
	}
}

func newThumbnailCache(disk *diskCache) *thumbnailCache {
	c := &thumbnailCache{disk: disk, failures: bytecache.New[thumbnailKey, error](maxFailures * failureBytes)}
	c.mu.running = map[thumbnailKey]*flight{}
	return c
}

// get returns the cached result for a key, waits for the request that is creating it, or creates
// it. Other requests start to wait only after the attempt has been admitted, so that a client with
// a long queue cannot delay the same thumbnail for everyone else. The context limits only the
// waiting.
func (c *thumbnailCache) get(ctx context.Context, key thumbnailKey, a attempt) (Image, error) {
	for {
		image, found, err := c.lookUp(key, a)
		if err != nil || found {
			return image, err
		}
		f, _ := c.find(key, false)
		if f == nil {
			if err := a.admit(ctx); err != nil {
				c.recordFailure(key, err)
				return Image{}, err
			}
			var claimed bool
			f, claimed = c.find(key, true)
			if claimed {
				return c.run(key, f, a)
			}
			a.release()
		}
		if err := a.park(); err != nil {
			return Image{}, err
		}
		select {
		case <-f.done:
		case <-ctx.Done():
			return Image{}, errThumbnailsBusy()
		}
		if f.reusable {
			return f.image, f.err
		}
	}
}

// lookUp returns a cached thumbnail or failure.
func (c *thumbnailCache) lookUp(key thumbnailKey, a attempt) (image Image, found bool, err error) {
	if failure, ok := c.failures.Get(key); ok {
		return Image{}, false, failure
	}
	return c.disk.read(key, a.reserve)
}

func (c *thumbnailCache) recordFailure(key thumbnailKey, err error) {
	if isPermanent(err) {
		c.failures.Add(key, err, failureBytes)
	}
}

// run completes a claimed flight. It releases the flight and the attempt even if the attempt
// panics.
func (c *thumbnailCache) run(key thumbnailKey, f *flight, a attempt) (Image, error) {
	defer a.release()
	defer c.finish(key, f)
	// Another request may have finished the thumbnail while this one waited.
	var found bool
	f.image, found, f.err = c.lookUp(key, a)
	if f.err == nil && !found {
		f.image, f.err = a.create()
		if f.err == nil {
			c.disk.write(key, f.image)
		}
	}
	c.recordFailure(key, f.err)
	f.reusable = f.err == nil || isPermanent(f.err)
	return f.image, f.err
}

// find returns the flight for a key. If there is none and claim is true, it adds one, which the
// caller must pass to finish.
func (c *thumbnailCache) find(key thumbnailKey, claim bool) (f *flight, claimed bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f = c.mu.running[key]
	if f != nil || !claim {
		return f, false
	}
	f = &flight{done: make(chan struct{})}
	c.mu.running[key] = f
	return f, true
}

// finish wakes the requests that wait for a flight.
func (c *thumbnailCache) finish(key thumbnailKey, f *flight) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.mu.running, key)
	close(f.done)
}
