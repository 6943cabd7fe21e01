package counters

import (
	"strings"

	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/usage"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// These constants are part of the replication protocol.
const (
	bucketBytes = 64                   // charged for a bucket or a name, excluding its strings
	priceBucket = 6 * work.Microsecond // cost of reading and rewriting a bucket
)

// storedResolutions lists the resolutions that every increment writes, finest first.
var storedResolutions = [...]entity.Resolution{entity.Minute, entity.Hour, entity.Day, entity.Whole}

// CountEvent is like [Counters.Count], and charges the new buckets to [tables.CounterBytes].
func (n *Counters) CountEvent(app entity.AppID, t *command.CounterDelta) error {
	if n.Ledger.Quota(app) != 0 {
		size, err := n.growth(app, t)
		if err != nil {
			return err
		}
		n.Ledger.Charge(app, tables.CounterBytes, size)
	}
	return n.Count(app, t)
}

// CountStatistic is like [Counters.Count] for the server's own counts, which are never rejected.
func (n *Counters) CountStatistic(app entity.AppID, t command.CounterDelta) error {
	at, err := n.placeStatistic(app, t.Time, func(at int64) (int64, error) {
		t.Time = at
		return n.growth(app, &t)
	})
	t.Time = at
	if err != nil {
		return err
	}
	return n.Count(app, &t)
}

// placeStatistic returns the time under which a built-in counter records a change, and charges the
// growth at that time. As [tables.StatisticsBytes] fills, the time becomes the start of the day and
// then 0, so that totals stay exact without new buckets.
func (n *Counters) placeStatistic(app entity.AppID, at int64, growth func(at int64) (int64, error)) (int64, error) {
	if n.Ledger.Quota(app) == 0 {
		return at, nil
	}
	for _, ceiling := range [...]usage.Ceiling{usage.UserCeiling, usage.BackgroundCeiling} {
		size, err := growth(at)
		if err != nil || size == 0 || !n.Ledger.ExceedsCeiling(app, tables.StatisticsBytes, ceiling) {
			n.Ledger.Charge(app, tables.StatisticsBytes, size)
			return at, err
		}
		at = entity.Day.Bucket(at)
	}
	return 0, nil
}

// growth returns the approximate number of bytes that [Counters.Count] will add for a delta.
func (n *Counters) growth(app entity.AppID, t *command.CounterDelta) (size int64, err error) {
	for _, inc := range t.Increments {
		// Otherwise, the stored buckets of built-in counters would depend on how the log is batched.
		if root, _, _ := strings.Cut(inc.Name, "."); root == "application" {
			if err := n.Flush(); err != nil {
				return 0, err
			}
		}
		var more int
		switch {
		case inc.Name == uncounted:
		case inc.Reset:
			more, err = n.resetGrowth(app, inc.Name, t.Time)
		default:
			more, err = n.incrementGrowth(app, inc.Name, t)
		}
		if err != nil {
			return 0, err
		}
		size += int64(more)
	}
	return size, nil
}

// resetGrowth implements [Counters.growth] for a reset, which stores a marker and a zero for each
// resolution.
func (n *Counters) resetGrowth(app entity.AppID, counterName string, at int64) (size int, err error) {
	c, exists, err := n.counter(app, counterName)
	switch {
	case err != nil:
		return 0, err
	case !exists:
		return len(counterName) + (1+2*int(entity.Resolutions))*bucketBytes, nil
	}
	for r := range entity.Resolution(entity.Resolutions) {
		n.meter.Add(priceBucket)
		reset, err := storage.ReadReset(n.batch, app, c.ID, r, r.Bucket(at))
		if err != nil {
			return 0, err
		}
		if reset == 0 {
			size += 2 * bucketBytes
		}
	}
	return size, nil
}

// incrementGrowth implements [Counters.growth] for an increment of a counter and its parents.
func (n *Counters) incrementGrowth(app entity.AppID, counterName string, t *command.CounterDelta) (size int, err error) {
	for ok := true; ok; counterName, ok = parent(counterName) {
		c, exists, err := n.counter(app, counterName)
		if err != nil {
			return 0, err
		}
		if !exists {
			size += len(counterName) + bucketBytes
		}
		given := t.Dimensions.Mask()
		for subset, more := given, true; more; subset, more = (subset-1)&given, subset != 0 {
			d := t.Dimensions.Only(subset)
			missing := len(storedResolutions)
			if exists {
				if missing, err = n.missingBuckets(app, c.ID, &d, t.Time); err != nil {
					return 0, err
				}
				n.meter.Add(work.Of(min(missing+1, len(storedResolutions)), priceBucket))
			}
			size += missing * (bucketBytes + len(d.Category))
		}
	}
	return size, nil
}

// missingBuckets returns the number of buckets that an increment of one series creates.
func (n *Counters) missingBuckets(app entity.AppID, id entity.CounterID, d *entity.Dimensions, at int64) (int, error) {
	for i, r := range storedResolutions {
		n.key = keys.AppendBucket(keys.AppendCounterSeries(n.key[:0], n.partition, app, id, d), r, r.Bucket(at))
		sum, found, err := n.batch.Get(nil, n.key)
		if err != nil {
			return 0, err
		}
		if found {
			n.batch.Set(n.key, sum) // Otherwise, each read would merge all earlier increments again.
			return i, nil
		}
	}
	return len(storedResolutions), nil
}
