package storage

import (
	"errors"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// EachUsage calls visit, in ascending order, for each application that has any key in the partition
// and whose ID is at least from, until visit returns false. The usage is zero unless counting is
// enabled for the application. The cost is two seeks per application.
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
		u, enabled, err := tables.Usage.In(app).Get(v)
		if err != nil {
			return err
		}
		if !visit(app, u, enabled) {
			return nil
		}
		_, next := keys.AppRange(p, app)
		ok = it.SeekGE(next)
	}
	return it.Err()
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
		app, _ := keys.AppOf(key)
		_, b, err := tables.Decode(tables.Blobs.In(app), key, value)
		if b.State != entity.BlobAttached {
			return 0, err
		}
		return b.Usage(), err
	}
	return 0, nil
}
