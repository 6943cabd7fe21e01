package data

import (
	"bytes"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/jobs"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
)

// deltaCost returns the cost of applying a counter delta.
func deltaCost(t *command.CounterDelta) work.Units {
	counters := 0
	for i := range t.Increments {
		counters += strings.Count(t.Increments[i].Name, ".") + 1
	}
	// t.Work overestimates the number of keys written, because most of the keys are written only if
	// the counter has been reset. To compensate, charge only half the usual cost of a write for
	// each key.
	return work.Of(counters, txn.PriceCounter) + work.Of(t.Work(), txn.PriceSet/2+work.Units(len(t.Dimensions.Category)))
}

// checkDeltas rejects invalid counter deltas. It charges for one lookup per counter name.
func checkDeltas(tx *Tx, deltas []command.CounterDelta) error {
	names := 0
	for i := range deltas {
		names += len(deltas[i].Increments)
	}
	if err := tx.Charge(work.Of(names, txn.PriceGet)); err != nil {
		return err
	}
	return tx.Counters.Check(tx.App, deltas)
}

// Count applies a [command.Count].
func Count(tx *Tx, op *command.Count) (txn.Result, error) {
	if err := checkDeltas(tx, op.Deltas); err != nil {
		return txn.Result{}, err
	}
	done, err := tx.EachItem(len(op.Deltas), func(i int) error {
		if err := tx.Charge(deltaCost(&op.Deltas[i])); err != nil {
			return err
		}
		return tx.Counters.CountStatistic(tx.App, op.Deltas[i])
	})
	return txn.Result{Outcome: command.Outcome{Remaining: len(op.Deltas) - done}}, err
}

// CreateEvents applies a [command.CreateEvents].
func CreateEvents(tx *Tx, op *command.CreateEvents) (txn.Result, error) {
	if len(op.Deltas) != len(op.Create.Items) {
		return txn.Result{}, command.Reject(fault.IllegalArgument, "got %d counter updates for %d events; each event must have exactly one", len(op.Deltas), len(op.Create.Items))
	}
	if err := checkDeltas(tx, op.Deltas); err != nil {
		return txn.Result{}, err
	}
	res, err := createEntities(tx, &op.Create, func(i int) work.Units { return deltaCost(&op.Deltas[i]) })
	if err != nil {
		return txn.Result{}, err
	}
	skipped := res.Errors
	for i := range len(op.Deltas) - res.Remaining {
		if len(skipped) > 0 && skipped[0].Index == i {
			skipped = skipped[1:]
			continue
		}
		if err := tx.Counters.CountEvent(tx.App, &op.Deltas[i]); err != nil {
			return txn.Result{}, err
		}
	}
	return res, nil
}

// CountEvent applies a [command.CountEvent].
func CountEvent(tx *Tx, op *command.CountEvent) (txn.Result, error) {
	if err := checkDeltas(tx, []command.CounterDelta{op.CounterDelta}); err != nil {
		return txn.Result{}, err
	}
	if err := tx.Charge(deltaCost(&op.CounterDelta)); err != nil {
		return txn.Result{}, err
	}
	c, e, found, err := tx.Finder.LookUp(op.Rules.Collection, op.Rules.Unique, &command.Target{ID: op.ID})
	if err != nil {
		return txn.Result{}, err
	}
	var res txn.Result
	if found {
		if err := tx.rules.CheckRead(c, &e); err != nil {
			return txn.Result{}, err
		}
		// Copy the JSON because the next call to Find overwrites its buffer.
		e.JSON = bytes.Clone(e.JSON)
		res = txn.ResultOf(c, e)
	} else {
		update := command.UpdateEntity{Rules: op.Rules, Target: command.Target{ID: op.ID}, Create: op.Create}
		if res, err = upsert(tx, &update, c); err != nil {
			return txn.Result{}, err
		}
	}
	return res, tx.Counters.CountEvent(tx.App, &op.CounterDelta)
}

// ImportCounters applies a [command.ImportCounters].
func ImportCounters(tx *Tx, op *command.ImportCounters) (txn.Result, error) {
	cells := 0
	for i := range op.Parts {
		cells += len(op.Parts[i].Cells)
	}
	if cells > command.MaxCells || len(op.Parts) > command.MaxCells {
		return txn.Result{}, command.Reject(fault.IllegalArgument, "too many counter buckets: %d (maximum %d)", cells, command.MaxCells)
	}
	var res txn.Result
	done, err := tx.EachItem(len(op.Parts), func(i int) error {
		part := &op.Parts[i]
		if err := tx.Charge(2*txn.PriceCounter + work.Of(len(part.Cells), txn.PriceGet+txn.PriceSet)); err != nil {
			return err
		}
		taken, err := tx.Counters.Import(tx.App, part, op.Replace)
		if err != nil {
			return skipItem(tx, &res, i, err)
		}
		if taken {
			res.Handled++
		}
		return nil
	})
	if err != nil {
		return txn.Result{}, err
	}
	res.Remaining = len(op.Parts) - done
	lines := func(i int) uint64 { return op.Parts[i].Line }
	return res, jobs.RecordProgress(tx.Tx, &op.Note, res, 0, lines, nil)
}
