package counters

import (
	"encoding/binary"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// Check rejects counter deltas that are invalid or would modify too many keys.
func (n *Counters) Check(app entity.AppID, deltas []command.CounterDelta) error {
	work := 0
	for i := range deltas {
		t := &deltas[i]
		if len(t.Increments) > command.MaxIncrements {
			return command.Reject(fault.IllegalArgument, "too many counters in one event: %d (maximum %d)", len(t.Increments), command.MaxIncrements)
		}
		if len(t.Dimensions.Category) > command.MaxCategory {
			return command.Reject(fault.IllegalArgument, "counter category is too long: %d bytes", len(t.Dimensions.Category))
		}
		work += t.Work()
		for j := range t.Increments {
			if err := n.checkName(app, t.Increments[j].Name); err != nil {
				return err
			}
		}
	}
	if work > command.MaxCounted {
		return command.Reject(fault.IllegalArgument, "request updates too many counter values: %d (maximum %d)", work, command.MaxCounted)
	}
	return nil
}

// checkName rejects an invalid counter name.
func (n *Counters) checkName(app entity.AppID, counterName string) error {
	if !command.ValidCounterName(counterName) {
		return command.Reject(fault.IllegalArgument, "invalid counter name %q", command.Excerpt(counterName))
	}
	// Look up the counter only to reject the command if the application has been purged.
	_, _, err := n.counter(app, counterName)
	return err
}

// Count applies a counter delta that has passed [Counters.Check].
func (n *Counters) Count(app entity.AppID, t *command.CounterDelta) error {
	for i := range t.Increments {
		inc := &t.Increments[i]
		if inc.Name == uncounted {
			continue
		}
		if inc.Reset {
			if err := n.reset(app, inc.Name, t.Time); err != nil {
				return err
			}
			continue
		}
		counterName := inc.Name
		for named, ok := true, true; ok; named = false {
			c, err := n.getOrCreate(app, counterName, named)
			if err == nil {
				err = n.add(app, &c, &t.Dimensions, t.Time, inc.By)
			}
			if err != nil {
				return err
			}
			counterName, ok = parent(counterName)
		}
	}
	return nil
}

// add increments the buckets of a counter that contain the given time, for every subset of the
// dimensions. Buckets of some coarse resolutions are normally not stored, because readers compute
// them from finer buckets. After such a bucket has been reset, it can no longer be computed that
// way, so add stores it too.
func (n *Counters) add(app entity.AppID, c *storage.Counter, d *entity.Dimensions, at, by int64) error {
	sums := n.sums[:0]
	for r := range entity.Resolution(entity.Resolutions) {
		s := bucketSum{resolution: r, at: r.Bucket(at), Sum: storage.Sum{Value: by}}
		if c.Resets > 0 {
			var err error
			if s.Reset, err = storage.ReadReset(n.batch, app, c.ID, r, s.at); err != nil {
				return err
			}
		}
		if r == r.Base() || s.Reset > 0 {
			sums = append(sums, s)
		}
	}
	n.sums = sums
	given := d.Mask()
	for subset := given; ; subset = (subset - 1) & given {
		some := d.Only(subset)
		n.merge(app, c, &some, sums)
		if subset == 0 {
			return nil
		}
	}
}

// bucketSum is an amount to be added to one bucket.
type bucketSum struct {
	resolution entity.Resolution
	at         int64
	storage.Sum
}

// merge adds the given amounts to the buckets of one series, that is, of one counter and one
// combination of dimensions.
func (n *Counters) merge(app entity.AppID, c *storage.Counter, d *entity.Dimensions, sums []bucketSum) {
	n.key = keys.AppendCounterSeries(n.key[:0], n.partition, app, c.ID, d)
	prefix := len(n.key)
	for i := range sums {
		n.key = keys.AppendBucket(n.key[:prefix], sums[i].resolution, sums[i].at)
		n.value = storage.AppendSum(n.value[:0], sums[i].Sum)
		n.batch.Merge(n.key, n.value)
	}
}

// reset sets a counter's total and its buckets at the given time to 0 for all dimensions. Instead
// of rewriting the stored sums, it records the reset, so that readers ignore older sums.
func (n *Counters) reset(app entity.AppID, counterName string, at int64) error {
	// Flush pending entity counts first. Otherwise, they would be added to the counter after the
	// reset.
	if err := n.Flush(); err != nil {
		return err
	}
	c, err := n.getOrCreate(app, counterName, true)
	if err != nil {
		return err
	}
	c.Resets++
	n.put(app, counterName, c)
	sums := n.sums[:0]
	n.key = keys.AppendCounterResets(n.key[:0], n.partition, app, c.ID)
	n.value = binary.AppendUvarint(n.value[:0], c.Resets)
	prefix := len(n.key)
	for r := range entity.Resolution(entity.Resolutions) {
		s := bucketSum{resolution: r, at: r.Bucket(at), Sum: storage.Sum{Reset: c.Resets}}
		sums = append(sums, s)
		n.key = keys.AppendBucket(n.key[:prefix], r, s.at)
		n.batch.Set(n.key, n.value)
	}
	n.sums = sums
	// Store explicit zeros, so that a query returns 0 rather than no result even if the counter was
	// never incremented.
	n.merge(app, &c, &entity.Dimensions{}, sums)
	return nil
}
