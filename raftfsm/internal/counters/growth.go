package counters

import (
	"strings"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/work"
)

// These constants are part of the replication protocol.
const (
	bucketBytes   = 64                   // charged for a bucket or a name, excluding its strings
	priceBucket   = 6 * work.Microsecond // cost of reading and rewriting a bucket
	currentMillis = 10 * 60 * 1000       // maximum distance of a current event from its command
)

// storedResolutions lists the resolutions that every increment writes, finest first.
var storedResolutions = [...]entity.Resolution{entity.Minute, entity.Hour, entity.Day, entity.Whole}

// Growth returns the approximate number of bytes that [Counters.Count] will add for a delta. It
// omits the buckets of existing series that are current at the time now, because their number
// depends on time rather than on requests.
func (n *Counters) Growth(app entity.AppID, t *command.CounterDelta, now int64) (size int64, err error) {
	current := t.Time >= now-currentMillis && t.Time <= now+currentMillis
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
			more, err = n.resetGrowth(app, inc.Name, t.Time, current)
		default:
			more, err = n.incrementGrowth(app, inc.Name, t, current)
		}
		if err != nil {
			return 0, err
		}
		size += int64(more)
	}
	return size, nil
}

// resetGrowth implements [Counters.Growth] for a reset, which stores a marker and a zero for each
// resolution.
func (n *Counters) resetGrowth(app entity.AppID, counterName string, at int64, current bool) (size int, err error) {
	c, exists, err := n.counter(app, counterName)
	switch {
	case err != nil || exists && current:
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

// incrementGrowth implements [Counters.Growth] for an increment of a counter and its parents.
func (n *Counters) incrementGrowth(app entity.AppID, counterName string, t *command.CounterDelta, current bool) (size int, err error) {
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
			d, missing := t.Dimensions.Only(subset), len(storedResolutions)
			if exists {
				if missing, err = n.missingBuckets(app, c.ID, &d, t.Time); err != nil {
					return 0, err
				}
			}
			if isNew := missing == len(storedResolutions); isNew || !current {
				size += missing * (bucketBytes + len(d.Category))
			}
		}
	}
	return size, nil
}

// missingBuckets returns the number of buckets that an increment of one series creates.
func (n *Counters) missingBuckets(app entity.AppID, id entity.CounterID, d *entity.Dimensions, at int64) (int, error) {
	for i, r := range storedResolutions {
		n.meter.Add(priceBucket)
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
