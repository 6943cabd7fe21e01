package raftfsm

import (
	"errors"
	"fmt"
	"slices"

	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// DropOldSearch deletes the search indexes of each collection in partition p that has one of
// release 0.2, whose entries no later release can compute. The model still declares them, so a
// conversion rebuilds them. It also deletes their entries in the partitions movingTo, to which an
// unfinished move may have copied them without the settings.
//
// Like [ReplaceTopology], it bypasses the log. It may be repeated.
func DropOldSearch(state *storage.State, p entity.Partition, movingTo ...entity.Partition) error {
	view := state.View(p)
	err := storage.EachSettings(view, nil, func(app entity.AppID, id entity.CollectionID, encoded []byte) (bool, error) {
		settings, err := entity.DecodeSettings(encoded)
		if err != nil {
			return false, err
		}
		if !settings.HasOldSearch() {
			return true, nil
		}
		numbers := removeSearch(&settings)
		// The settings come last, so that the next attempt repeats an interrupted deletion.
		for _, in := range append(slices.Clip(movingTo), p) {
			if err := deleteSearch(state, in, app, id, numbers); err != nil {
				return false, err
			}
		}
		b := state.NewBatch(p)
		b.Set(keys.AppendSettings(nil, p, app, id), entity.AppendSettings(nil, &settings))
		return true, errors.Join(b.Commit(), b.Close())
	})
	if err = errors.Join(err, view.Close()); err != nil {
		return fmt.Errorf("partition %d: delete the search indexes of Trellis 0.2: %w", p, err)
	}
	return nil
}

// removeSearch removes the search indexes from all plans, and returns their numbers.
func removeSearch(s *entity.Settings) (numbers []uint32) {
	isSearch := func(k entity.Constraint) bool {
		if k.Kind == entity.SearchConstraint {
			numbers = append(numbers, k.Number)
		}
		return k.Kind == entity.SearchConstraint
	}
	s.Plan.Constraints = slices.DeleteFunc(s.Plan.Constraints, isSearch)
	for i := range s.Older {
		s.Older[i].Constraints = slices.DeleteFunc(s.Older[i].Constraints, isSearch)
	}
	return numbers
}

// deleteSearch deletes the entries of search indexes. A collection of that age is stored under its
// own ID, because only later releases build copies.
func deleteSearch(state *storage.State, p entity.Partition, app entity.AppID, id entity.CollectionID, numbers []uint32) error {
	b := state.NewBatch(p)
	for _, number := range numbers {
		prefix := keys.AppendSearch(nil, p, app, entity.StorageID(id), number)
		b.DeleteRange(prefix, keys.Successor(prefix))
	}
	return errors.Join(b.Commit(), b.Close())
}
