// Package counters increments, resets and imports the counters of a partition.
//
// For each combination of dimensions (user, group and category), a counter has a series of sums by
// minute, hour, day and so on, plus an all-time total. The storage keys of these sums identify the
// counter by a numeric ID. Incrementing the counter "a.b" also increments "a". The design of sums
// and resets is described in docs/design/data.md#counters.
//
// The outcome of a command depends only on the state and the command; in-memory data is only a
// cache. Invalid commands are rejected with a [command.Rejection], and any other error indicates a
// storage failure.
package counters

import (
	"strings"

	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/internal/usage"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// uncounted is the name of a counter that is never incremented, even when a child counter such as
// "system.x" is.
const uncounted = "system"

// maxCached is the maximum number of cached counters.
const maxCached = 4096

// Counters manages the counters of a partition. It is not safe for concurrent use.
type Counters struct {
	// Ledger is charged for new buckets. It must be set before the first use.
	Ledger *usage.Ledger

	partition      entity.Partition
	batch          *storage.Batch
	checkNotPurged func(entity.AppID) error
	meter          *work.Meter

	known   map[name]storage.Counter
	pending []entityCountDelta
	save    savepoint

	key, value []byte // reusable buffers for encoding storage keys and values
	sums       []bucketSum
}

// name identifies a counter within an application.
type name struct {
	app         entity.AppID
	counterName string
}

// New returns the counters of a partition, which are read from and written to batch. The
// checkNotPurged function must return an error for a purged application, so that its counters are
// not recreated. Costs that depend on stored data, rather than only on the command, are added to
// meter.
func New(partition entity.Partition, batch *storage.Batch, checkNotPurged func(entity.AppID) error, meter *work.Meter) *Counters {
	return &Counters{partition: partition, batch: batch, checkNotPurged: checkNotPurged, meter: meter}
}

// Reset clears the cache. Call it after the state has been replaced, when no changes are waiting to
// be flushed.
func (n *Counters) Reset() { n.known, n.pending = nil, nil }

// Forget evicts an application from the cache and discards its pending changes.
func (n *Counters) Forget(app entity.AppID) {
	for key := range n.known {
		if key.app == app {
			delete(n.known, key)
		}
	}
	kept := n.pending[:0]
	for _, p := range n.pending {
		if p.app != app {
			kept = append(kept, p)
		}
	}
	clear(n.pending[len(kept):])
	n.pending = kept
}

func (n *Counters) cache(app entity.AppID, counterName string, c storage.Counter) {
	if n.known == nil || len(n.known) >= maxCached {
		n.known = make(map[name]storage.Counter)
	}
	counter := name{app, strings.Clone(counterName)}
	n.known[counter] = c
	if n.save.open {
		n.save.noted = append(n.save.noted, counter)
	}
}

// counter returns a counter's record and reports whether the counter exists.
func (n *Counters) counter(app entity.AppID, counterName string) (storage.Counter, bool, error) {
	if c, ok := n.known[name{app, counterName}]; ok {
		return c, true, nil
	}
	// Purging an application evicts its counters from the cache, so the purge check is needed only
	// on a cache miss.
	if err := n.checkNotPurged(app); err != nil {
		return storage.Counter{}, false, err
	}
	c, ok, err := storage.ReadCounter(n.batch, app, counterName)
	if ok {
		n.cache(app, counterName, c)
	}
	return c, ok, err
}

func (n *Counters) put(app entity.AppID, counterName string, c storage.Counter) {
	n.key = keys.AppendCounterName(n.key[:0], n.partition, app, counterName)
	n.value = storage.AppendCounter(n.value[:0], &c)
	n.batch.Set(n.key, n.value)
	if counterName != "" {
		n.cache(app, counterName, c)
	}
}

// next returns the ID that an application's next counter will receive.
func (n *Counters) next(app entity.AppID) (entity.CounterID, error) {
	c, ok, err := storage.ReadCounter(n.batch, app, "")
	if err != nil {
		return c.ID, err
	}
	if !ok {
		c.ID = 1
	}
	return c.ID, nil
}

// getOrCreate returns a counter, creating it if necessary. The last argument is true if the counter
// is being incremented directly, and false if it is being incremented as the parent of another
// counter.
func (n *Counters) getOrCreate(app entity.AppID, counterName string, named bool) (storage.Counter, error) {
	c, ok, err := n.counter(app, counterName)
	if err != nil {
		return c, err
	}
	gainsName := named && !c.Named
	if ok && !gainsName {
		return c, nil
	}
	if !ok {
		if c.ID, err = n.next(app); err != nil {
			return c, err
		}
		n.put(app, "", storage.Counter{ID: c.ID + 1})
	}
	c.Named = c.Named || named
	n.put(app, counterName, c)
	return c, nil
}

// parent returns the name of a counter's parent, such as "a" for "a.b". It returns false if the
// counter has no parent or the parent is never incremented.
func parent(counterName string) (string, bool) {
	i := strings.LastIndexByte(counterName, '.')
	if i < 0 || counterName[:i] == uncounted {
		return "", false
	}
	return counterName[:i], true
}
