package counters

import (
	"encoding/binary"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// Import writes a subset of an exported counter's buckets and reports whether anything changed.
// Existing sums are kept unless replace is true.
func (n *Counters) Import(app entity.AppID, part *command.CounterPart, replace bool) (bool, error) {
	if err := part.Valid(); err != nil {
		return false, command.RejectWith(err)
	}
	if n.Ledger.Quota(app) != 0 { // Charges must not depend on how the log is batched.
		if err := n.Flush(); err != nil {
			return false, err
		}
	}
	c, known, err := n.counter(app, part.Name)
	if err != nil {
		return false, err
	}
	switch {
	case known && c.Resets != part.Resets && replace:
		return false, command.Reject(fault.Conflict, "reset count of counter %s differs: %d in the application, %d in the import", command.Excerpt(part.Name), c.Resets, part.Resets)
	case known && c.Resets != part.Resets:
		return false, nil
	}
	if c, err = n.getOrCreate(app, part.Name, part.Named); err != nil {
		return false, err
	}
	if !known {
		n.Ledger.Charge(app, tables.CounterBytes, int64(len(part.Name)+bucketBytes))
	}
	if c.Resets != part.Resets {
		c.Resets = part.Resets
		n.put(app, part.Name, c)
	}
	if part.Resets == 0 {
		return n.importDay(app, &c, part, replace)
	}
	return n.importCells(app, &c, part, replace)
}

// importDay imports one day of minute buckets into a series that was never reset, and updates the
// hour, day and all-time sums. If the series already has data for that day, the data is kept unless
// replace is set.
func (n *Counters) importDay(app entity.AppID, c *storage.Counter, part *command.CounterPart, replace bool) (bool, error) {
	if len(part.Cells) == 0 {
		return false, nil
	}
	day := entity.Day.Bucket(part.Cells[0].Bucket)
	series := keys.AppendCounterSeries(nil, n.partition, app, c.ID, &part.Dimensions)
	before, exists, err := n.sumAt(keys.AppendBucket(series, entity.Day, day))
	if err != nil {
		return false, err
	}
	if exists && !replace {
		return false, nil
	}
	whole := -before.Value
	added := len(part.Cells)
	if exists {
		cleared, err := n.clearDay(series, day)
		added -= cleared
		if err != nil {
			return false, err
		}
	} else {
		added += 2 // the sums of the day and of all time
	}
	var hours [24]struct {
		sum    int64
		exists bool
	}
	total := int64(0)
	for i := range part.Cells {
		cell := &part.Cells[i]
		h := &hours[(cell.Bucket-day)/entity.Hour.Interval()]
		h.sum, h.exists = h.sum+cell.Value, true
		total += cell.Value
		n.setSum(keys.AppendBucket(series, entity.Minute, cell.Bucket), storage.Sum{Value: cell.Value})
	}
	for i := range hours {
		if hours[i].exists {
			added++
			n.setSum(keys.AppendBucket(series, entity.Hour, day+int64(i)*entity.Hour.Interval()), storage.Sum{Value: hours[i].sum})
		}
	}
	n.setSum(keys.AppendBucket(series, entity.Day, day), storage.Sum{Value: total})
	n.value = storage.AppendSum(n.value[:0], storage.Sum{Value: whole + total})
	n.batch.Merge(keys.AppendBucket(series, entity.Whole, 0), n.value)
	n.chargeBuckets(app, part, added)
	return true, nil
}

func (n *Counters) chargeBuckets(app entity.AppID, part *command.CounterPart, added int) {
	n.Ledger.Charge(app, tables.CounterBytes, int64(added*(bucketBytes+len(part.Dimensions.Category))))
}

// priceClearedBucket is the cost of finding and deleting a bucket. It is part of the replication
// protocol.
const priceClearedBucket = 3 * work.Microsecond

// clearDay removes the minute and hour buckets of one day from a series, and returns their number.
func (n *Counters) clearDay(series []byte, day int64) (cleared int, err error) {
	last := day + entity.Day.Interval() - 1
	for _, r := range []entity.Resolution{entity.Minute, entity.Hour} {
		var found [][]byte
		lower, upper := keys.BucketRange(series, r, day, r.Bucket(last))
		err := n.batch.Scan(lower, upper, func(key, _ []byte) bool {
			found = append(found, append([]byte(nil), key...))
			return true
		})
		if err != nil {
			return 0, err
		}
		cleared += len(found)
		n.meter.Add(work.Of(len(found)+4, priceClearedBucket))
		for _, key := range found {
			n.batch.Delete(key)
		}
	}
	return cleared, nil
}

func (n *Counters) sumAt(key []byte) (s storage.Sum, exists bool, err error) {
	raw, exists, err := n.get(key)
	if err != nil || !exists {
		return s, exists, err
	}
	s, ok := storage.DecodeSum(raw)
	if !ok {
		return s, true, fault.New(fault.Corrupt, "malformed counter sum at key %x", key)
	}
	return s, true, nil
}

func (n *Counters) setSum(key []byte, s storage.Sum) {
	n.value = storage.AppendSum(n.value[:0], s)
	n.batch.Set(key, n.value)
}

// importCells writes the buckets of a counter that has been reset. Existing buckets are kept unless
// replace is set.
func (n *Counters) importCells(app entity.AppID, c *storage.Counter, part *command.CounterPart, replace bool) (changed bool, err error) {
	series := keys.AppendCounterSeries(nil, n.partition, app, c.ID, &part.Dimensions)
	resets := keys.AppendCounterResets(nil, n.partition, app, c.ID)
	for i := range part.Cells {
		cell := &part.Cells[i]
		prefix := series
		if cell.Clears {
			prefix = resets
		}
		n.key = keys.AppendBucket(append(n.key[:0], prefix...), cell.Resolution, cell.Bucket)
		_, exists, err := n.get(n.key)
		if err != nil {
			return changed, err
		}
		if exists && !replace {
			continue
		}
		if !exists {
			n.chargeBuckets(app, part, 1)
		}
		changed = true
		if cell.Clears {
			n.value = binary.AppendUvarint(n.value[:0], cell.Reset)
			n.batch.Set(n.key, n.value)
		} else {
			n.setSum(n.key, storage.Sum{Reset: cell.Reset, Value: cell.Value})
		}
	}
	return changed, nil
}

func (n *Counters) get(key []byte) ([]byte, bool, error) {
	raw, ok, err := n.batch.Get(n.value[:0], key)
	if raw != nil {
		n.value = raw
	}
	return raw, ok, err
}
