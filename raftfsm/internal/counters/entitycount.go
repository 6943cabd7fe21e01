package counters

import (
	"slices"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// entityCountDelta is a pending change to the number of entities in a collection.
type entityCountDelta struct {
	app        entity.AppID
	collection string
	minute     int64 // start of the minute bucket
	change     int64
}

// entityCounter is a built-in counter that tracks the number of entities.
type entityCounter struct {
	name       string
	named      bool
	multiplier int64
}

// counters returns the built-in counters that are affected by a change in the collection's number
// of entities. Unlike dots in other counter names, dots in the collection's name do not create
// parent counters.
func (p *entityCountDelta) counters() [4]entityCounter {
	return [4]entityCounter{
		{command.CollectionCounter + "." + p.collection, true, 1}, {command.EntitiesCounter, true, 1},
		{command.CollectionCounter, false, 1}, {"application", false, 2},
	}
}

// coalesceWindow is the number of recent pending deltas that AddEntities searches when it tries to
// merge a new delta into an existing one.
const coalesceWindow = 16

// AddEntities adds change to the counters that track the number of entities in a collection. The
// time is in milliseconds since the Unix epoch. New counters receive their IDs immediately, so that
// the IDs do not depend on how Raft batches the log. Writing the sums is deferred until
// [Counters.Flush], because a batch often changes many entities of one collection.
func (n *Counters) AddEntities(app entity.AppID, collection string, time, change int64) error {
	if app < entity.FirstApp {
		return nil
	}
	minute, err := n.placeStatistic(app, entity.Minute.Bucket(time), func(at int64) (int64, error) {
		return n.entityCountGrowth(app, collection, at)
	})
	if err != nil {
		return err
	}
	for i := len(n.pending) - 1; i >= max(0, len(n.pending)-coalesceWindow); i-- {
		if p := &n.pending[i]; p.app == app && p.minute == minute && p.collection == collection {
			p.change += change
			return nil
		}
	}
	p := entityCountDelta{app: app, collection: collection, minute: minute, change: change}
	for _, counter := range p.counters() {
		if _, err := n.getOrCreate(app, counter.name, counter.named); err != nil {
			return err
		}
	}
	n.pending = append(n.pending, p)
	return nil
}

// entityCountGrowth returns the approximate number of bytes that counting a collection's entities
// adds in a minute. The result must not depend on which deltas have been flushed.
func (n *Counters) entityCountGrowth(app entity.AppID, collection string, minute int64) (int64, error) {
	for _, p := range slices.Backward(n.pending) {
		if p.app == app && p.minute == minute && p.collection == collection {
			return 0, nil
		}
	}
	c, exists, err := n.counter(app, command.CollectionCounter+"."+collection)
	if err != nil {
		return 2 * bucketBytes, err
	}
	if exists {
		if missing, err := n.missingBuckets(app, c.ID, &entity.Dimensions{}, minute); missing == 0 {
			return 0, err
		}
	}
	return 2 * bucketBytes, nil // Other collections share three of the four counters.
}

// Flush writes the pending changes from [Counters.AddEntities]. It must be called before every
// commit of the batch.
func (n *Counters) Flush() error {
	n.saveAll()
	for i := range n.pending {
		p := &n.pending[i]
		for _, counter := range p.counters() {
			c, err := n.getOrCreate(p.app, counter.name, counter.named)
			if err != nil {
				return err
			}
			if err := n.add(p.app, &c, &entity.Dimensions{}, p.minute, counter.multiplier*p.change); err != nil {
				return err
			}
		}
	}
	clear(n.pending)
	n.pending = n.pending[:0]
	return nil
}
