package counters

import (
	"strings"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/work"
)

// These constants are part of the replication protocol.
const (
	bucketBytes = 64                   // charged for a bucket or a name, excluding its strings
	priceBucket = 6 * work.Microsecond // cost of reading and rewriting a bucket
)

// storedResolutions lists the resolutions that every increment writes, finest first.
var storedResolutions = [...]entity.Resolution{entity.Minute, entity.Hour, entity.Day, entity.Whole}

// Growth returns the approximate number of bytes that [Counters.Count] will add for a delta.
func (n *Counters) Growth(app entity.AppID, t *command.CounterDelta) (size int64, err error) {
	for _, inc := range t.Increments {
		if inc.Reset {
			size += 2 * int64(entity.Resolutions) * bucketBytes
		}
		for counterName, ok := inc.Name, true; ok; counterName, ok = parent(counterName) {
			c, exists, err := n.counter(app, counterName)
			if err != nil {
				return 0, err
			}
			if !exists {
				size += int64(len(counterName)) + bucketBytes
			}
			// Whether the buckets of a built-in counter are stored yet depends on how the log is batched.
			root, _, _ := strings.Cut(counterName, ".")
			given := t.Dimensions.Mask()
			for subset, more := given, true; more; subset, more = (subset-1)&given, subset != 0 {
				d, missing := t.Dimensions.Only(subset), len(storedResolutions)
				if exists && root != "application" {
					if missing, err = n.missingBuckets(app, c.ID, &d, t.Time); err != nil {
						return 0, err
					}
				}
				size += int64(missing * (bucketBytes + len(d.Category)))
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
