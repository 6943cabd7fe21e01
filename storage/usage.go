package storage

import (
	"encoding/binary"
	"errors"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
)

// ReadUsage returns an application's quotas and usage, and reports whether counting has been
// enabled for the application. If it has not, the result is the zero value.
func ReadUsage(r Reader, app entity.AppID) (u entity.Usage, enabled bool, err error) {
	raw, enabled, err := r.Get(nil, keys.AppendUsage(nil, r.Partition(), app))
	if err != nil || !enabled {
		return u, false, err
	}
	u, err = entity.DecodeUsage(raw)
	return u, err == nil, err
}

// EachUsage calls visit, in ascending order, for each application that has any key in the partition
// and whose ID is at least from, until visit returns false. The arguments of visit are like the
// results of [ReadUsage]. The cost is two seeks per application.
func EachUsage(v *View, from entity.AppID, visit func(app entity.AppID, u entity.Usage, enabled bool) bool) (err error) {
	p := v.Partition()
	lower, _ := keys.AppRange(p, max(from, entity.FirstApp))
	_, upper := keys.PartitionRange(p)
	it, err := v.Scan(lower, upper)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for ok := it.First(); ok; {
		app, _ := keys.AppOf(it.Key())
		u, enabled, err := ReadUsage(v, app)
		if err != nil || !visit(app, u, enabled) {
			return err
		}
		_, next := keys.AppRange(p, app)
		ok = it.SeekGE(next)
	}
	return it.Err()
}

// ReadUserUsage returns the number of bytes that count against one user's quota.
func ReadUserUsage(r Reader, app entity.AppID, user entity.ID) (int64, error) {
	return ReadByteCount(r, keys.AppendUserUsage(nil, r.Partition(), app, user))
}

// ReadByteCount returns the value of a [keys.AppendUserUsage] or [keys.AppendReservation] key, or 0
// if the key does not exist.
func ReadByteCount(r Reader, key []byte) (int64, error) {
	raw, ok, err := r.Get(nil, key)
	if err != nil || !ok {
		return 0, err
	}
	n, size := binary.Varint(raw)
	if size <= 0 || size != len(raw) {
		return 0, fault.New(fault.Corrupt, "malformed byte count at key %x", key)
	}
	return n, nil
}

// RecordUsage returns the number of bytes that a stored record counts toward its application's
// usage. It returns 0 for a blob that is not attached, and for keys of kinds other than
// [keys.CountedKinds].
func RecordUsage(key, value []byte) (int64, error) {
	switch keys.KindOf(key) {
	case keys.KindEdge:
		return entity.ConnectionUsage, nil
	case keys.KindEntity:
		e, err := entity.DecodeRecord(value)
		return e.Usage(), err
	case keys.KindBlob:
		b, err := entity.DecodeBlob(value)
		if b.State != entity.BlobAttached {
			return 0, err
		}
		return b.Usage(), err
	}
	return 0, nil
}
