package storage

import (
	"errors"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// EachSettings calls visit with the encoded settings of each collection in the applications of a
// partition, until it returns false or an error. It starts at the key from, unless that is empty.
// It skips all other data with a few seeks per application.
func EachSettings(v *View, from []byte, visit func(app entity.AppID, id entity.CollectionID, encoded []byte) (bool, error)) (err error) {
	p := v.Partition()
	lower, _ := keys.AppRange(p, entity.FirstApp)
	_, upper := keys.PartitionRange(p)
	it, err := v.Scan(lower, upper)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	if len(from) == 0 {
		from = lower
	}
	for it.SeekGE(from) {
		app, _ := keys.AppOf(it.Key())
		id, isSettings := keys.DecodeSettings(it.Key())
		switch {
		case isSettings:
			more, err := visit(app, id, it.Value())
			if err != nil {
				return err
			}
			if !more {
				return nil
			}
			from = keys.Successor(keys.AppendSettings(nil, p, app, id))
		case keys.KindOf(it.Key()) < keys.KindSettings:
			from = keys.AppendSettings(nil, p, app, 0)
		default:
			_, from = keys.AppRange(p, app)
		}
	}
	return it.Err()
}
