package storage

import (
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// Constrained returns the sequence numbers of at most limit entities, newest first, that have the
// given value in a constraint's index. If from is not zero, newer entities are skipped.
func Constrained(v *View, app entity.AppID, c entity.CollectionID, number uint32, value []byte, from entity.Seq, limit int) (seqs []entity.Seq, err error) {
	id, err := v.StorageOf(app, c)
	if err != nil {
		return nil, err
	}
	lower, upper := keys.ConstraintRange(v.Partition(), app, id, number, value)
	if from != 0 {
		lower = keys.AppendTail(lower, from)
	}
	err = v.While(lower, upper, func(key, _ []byte) (bool, error) {
		seqs = append(seqs, keys.Tail(key))
		return len(seqs) < limit, nil
	})
	return seqs, err
}

// Duplicates returns the IDs of at most limit entities that violate a unique key. Entities with
// equal values are adjacent.
func Duplicates(v *View, app entity.AppID, c entity.CollectionID, number uint32, limit int) (ids []entity.ID, err error) {
	hashes := tables.Duplicates.In(app).Of(tables.Constraint{Collection: c, Number: number})
	err = tables.Scan(v, hashes, [32]byte{}, func(hash [32]byte, _ struct{}) (bool, error) {
		seqs, err := Constrained(v, app, c, number, hash[:], 0, limit-len(ids))
		if err != nil {
			return false, err
		}
		for _, seq := range seqs {
			e, _, err := readReferenced(v, app, c, seq)
			if err != nil {
				return false, err
			}
			ids = append(ids, e.ID)
		}
		return len(ids) < limit, nil
	})
	return ids, err
}
