package storage

import (
	"encoding/binary"
	"errors"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/record"
)

// Counter is the metadata record of a counter.
type Counter struct {
	ID     entity.CounterID
	Named  bool   // whether the counter was incremented directly, rather than only through a child counter
	Resets uint64 // number of times the counter was reset
}

// Fields encodes or decodes the record: a version byte, ID (uvarint), Named (1 byte) and Resets
// (uvarint).
func (c *Counter) Fields(r *record.Codec) {
	r.Version(1)
	r.Uvarint32((*uint32)(&c.ID))
	r.Check(c.ID > 0)
	r.Bool(&c.Named)
	r.Uvarint(&c.Resets)
}

// AppendCounter appends the encoding of c to dst.
func AppendCounter(dst []byte, c *Counter) []byte { return record.Append(dst, c) }

// DecodeCounter decodes a record written by [AppendCounter]. It returns false if b is malformed.
func DecodeCounter(b []byte) (c Counter, ok bool) {
	r := record.Reader(b)
	c.Fields(&r)
	return c, r.Done()
}

// ReadCounter returns the counter with the given case-folded name. The empty name is special: the
// ID in its record is the one that the next new counter will receive.
func ReadCounter(r Reader, app entity.AppID, name string) (Counter, bool, error) {
	var buf [96]byte
	var val [24]byte
	raw, ok, err := r.Get(val[:0], keys.AppendCounterName(buf[:0], r.Partition(), app, name))
	if err != nil || !ok {
		return Counter{}, false, err
	}
	c, ok := DecodeCounter(raw)
	if !ok {
		return Counter{}, false, fault.New(fault.Corrupt, "partition %d: malformed record for counter %q of application %d", r.Partition(), name, app)
	}
	return c, true, nil
}

// ReadReset returns the sequence number of the most recent reset of a counter bucket, or 0 if the
// bucket was never reset.
func ReadReset(r Reader, app entity.AppID, c entity.CounterID, res entity.Resolution, bucket int64) (uint64, error) {
	var buf [32]byte
	var val [10]byte
	key := keys.AppendBucket(keys.AppendCounterResets(buf[:0], r.Partition(), app, c), res, bucket)
	raw, ok, err := r.Get(val[:0], key)
	if err != nil {
		return 0, err
	}
	if !ok {
		return 0, nil
	}
	n, size := binary.Uvarint(raw)
	if size <= 0 || size != len(raw) {
		return 0, fault.New(fault.Corrupt, "partition %d: malformed counter reset at key %x", r.Partition(), key)
	}
	return n, nil
}

// CounterNames returns, in sorted order, the names of counters that were incremented directly
// rather than only through a child counter. It scans at most limit counters. If more may follow,
// next is not empty and can be passed as the after argument to continue the scan.
func CounterNames(v *View, app entity.AppID, after string, limit int) (names []string, next string, err error) {
	lower, upper := keys.CounterNameRange(v.Partition(), app)
	if after != "" {
		lower = append(keys.AppendCounterName(nil, v.Partition(), app, after), 0)
	}
	it, err := v.Scan(lower, upper)
	if err != nil {
		return nil, "", err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	seen := 0
	for ok := it.First(); ok; ok = it.Next() {
		name, ok := keys.DecodeCounterName(it.Key())
		c, valid := DecodeCounter(it.Value())
		if !ok || !valid {
			return nil, "", fault.New(fault.Corrupt, "partition %d: malformed counter at key %x", v.Partition(), it.Key())
		}
		if name == "" {
			continue
		}
		if c.Named {
			names = append(names, name)
		}
		seen++
		if seen == limit {
			return names, name, nil
		}
	}
	return names, "", it.Err()
}

// Bucket is the value of a counter in one time interval. At is the start of the interval, in Unix
// milliseconds.
type Bucket struct {
	At, Value int64
	complete  bool // whether Value is final, so that the values of finer-grained buckets must not be added to it
}

// BucketQuery selects a time range of a counter's buckets.
type BucketQuery struct {
	Counter    Counter
	Dimensions entity.Dimensions
	Resolution entity.Resolution
	From, To   int64 // start times of the first and last bucket, in Unix milliseconds
}

// ReadBuckets returns, in chronological order, the buckets that match the query and have been
// incremented at least once. It also returns the number of keys scanned. The boolean result is
// false if ReadBuckets stopped early to avoid scanning more than limit keys.
func ReadBuckets(v *View, app entity.AppID, query *BucketQuery, limit int) (list []Bucket, scanned int, all bool, err error) {
	base := query.Resolution.Base()
	last := query.To
	if base != query.Resolution {
		last += query.Resolution.Interval() - base.Interval()
	}
	prefix := keys.AppendCounterSeries(nil, v.Partition(), app, query.Counter.ID, &query.Dimensions)
	it, err := v.Scan(keys.BucketRange(prefix, base, query.From, last))
	if err != nil {
		return nil, 0, false, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for ok := it.First(); ok; ok = it.Next() {
		scanned++
		if scanned > limit {
			return list, scanned, false, nil
		}
		_, at, ok := keys.DecodeBucket(it.Key())
		sum, valid := DecodeSum(it.Value())
		if !ok || !valid {
			return nil, scanned, false, errCorruptCounter(v, it.Key())
		}
		at = query.Resolution.Bucket(at)
		if n := len(list); n > 0 && list[n-1].At == at {
			if list[n-1].complete {
				continue
			}
			list[n-1].Value += sum.Value
			continue
		}
		b := Bucket{At: at, Value: sum.Value}
		if query.Counter.Resets > 0 {
			if err := b.applyReset(v, app, query, prefix, sum); err != nil {
				return nil, scanned, false, err
			}
		}
		list = append(list, b)
	}
	return list, scanned, true, it.Err()
}

func errCorruptCounter(v *View, key []byte) error {
	return fault.New(fault.Corrupt, "partition %d: malformed counter at key %x", v.Partition(), key)
}

// applyReset sets the value of a bucket that has been reset to the total of the increments since
// the last reset. It does nothing if the bucket was never reset.
//
// If buckets of the query's resolution are stored directly, the sum argument must be the bucket's
// stored sum. Buckets of other resolutions are normally computed from finer buckets, but get a
// stored sum of their own after a reset. For those, applyReset reads that sum and ignores the
// argument.
func (b *Bucket) applyReset(v *View, app entity.AppID, query *BucketQuery, prefix []byte, sum Sum) error {
	last, err := ReadReset(v, app, query.Counter.ID, query.Resolution, b.At)
	if err != nil {
		return err
	}
	if last == 0 {
		return nil // The bucket was never reset.
	}
	b.complete = true
	if query.Resolution != query.Resolution.Base() {
		key := keys.AppendBucket(append([]byte(nil), prefix...), query.Resolution, b.At)
		raw, ok, err := v.Get(nil, key)
		if err != nil {
			return err
		}
		sum = (Sum{})
		if ok {
			if sum, ok = DecodeSum(raw); !ok {
				return errCorruptCounter(v, key)
			}
		}
	}
	b.Value = 0
	if sum.Reset >= last {
		b.Value = sum.Value
	}
	return nil
}
