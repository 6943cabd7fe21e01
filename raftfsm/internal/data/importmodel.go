package data

import (
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/constraints"
	"github.com/trellisdb/trellis/raftfsm/internal/jobs"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
)

// ImportModel applies a [command.ImportModel].
func ImportModel(tx *Tx, op *command.ImportModel) (txn.Result, error) {
	if len(op.Items) > command.MaxMany {
		return txn.Result{}, command.Reject(fault.IllegalArgument, "too many entities: %d (maximum %d)", len(op.Items), command.MaxMany)
	}
	var res txn.Result
	done, err := tx.EachItem(len(op.Items), func(i int) error {
		restore := importCounter
		if op.Items[i].Collection == "" {
			restore = importTeam
		} else if op.Items[i].Property == "" {
			restore = importCascade
		}
		if err := restore(tx, &op.Items[i]); err != nil {
			return skipItem(tx, &res, i, err)
		}
		res.Handled++
		return nil
	})
	if err != nil {
		return txn.Result{}, err
	}
	res.Remaining = len(op.Items) - done
	return res, jobs.RecordProgress(tx.Tx, &op.Note, res, 0, func(i int) uint64 { return op.Items[i].Line }, func(*entity.JobFile) {})
}

// importCounter raises the counter of a sequence.
func importCounter(tx *Tx, item *command.ModelItem) error {
	c, err := tx.Finder.Open(item.Collection, nil)
	if err != nil {
		return err
	}
	for i := range c.Model().Sequences {
		s := &c.Model().Sequences[i]
		if !casefold.Equal(s.Property, item.Property) || (s.Per == "") != item.Target.IsZero() {
			continue
		}
		counters := constraints.Counters(c, s.Number)
		last, _, err := counters.Get(tx.Batch, item.Target)
		if err != nil {
			return err
		}
		if next := entity.Counter(min(item.Value, model.MaxNumber)); next > last {
			counters.Put(tx.Batch, item.Target, next)
		}
		return nil
	}
	return command.Reject(fault.IllegalArgument, "collection %s has no matching sequence %s", c.Name, command.Excerpt(item.Property))
}

// importCascade queues a deleted entity whose dependents were exported before its cascade reached
// them. It has no effect if the entity exists in this application.
func importCascade(tx *Tx, item *command.ModelItem) error {
	c, err := tx.Finder.Open(item.Collection, nil)
	if err != nil {
		return err
	}
	if len(c.Settings.Referrers) == 0 {
		return nil
	}
	_, exists, err := tx.Finder.Locate(item.Target)
	if err != nil {
		return err
	}
	if exists {
		return nil
	}
	return tx.Writer.QueueCascade(c, item.Target)
}
