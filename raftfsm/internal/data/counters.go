package raftfsm

import (
	"bytes"
	"strings"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/work"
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
	return work.Of(counters, priceCounter) + work.Of(t.Work(), priceSet/2+work.Units(len(t.Dimensions.Category)))
}

// checkDeltas rejects invalid counter deltas. It charges for one lookup per counter name.
func (m *Machine) checkDeltas(app entity.AppID, deltas []command.CounterDelta) error {
	names := 0
	for i := range deltas {
		names += len(deltas[i].Increments)
	}
	if err := m.charge(work.Of(names, priceGet)); err != nil {
		return err
	}
	return m.counters.Check(app, deltas)
}

func (m *Machine) applyCount(cmd *command.Command, op *command.Count) (result, error) {
	if err := m.checkDeltas(cmd.App, op.Deltas); err != nil {
		return result{}, err
	}
	done, err := m.eachItem(len(op.Deltas), func(i int) error {
		if err := m.charge(deltaCost(&op.Deltas[i])); err != nil {
			return err
		}
		return m.counters.Count(cmd.App, &op.Deltas[i])
	})
	return result{Outcome: command.Outcome{Remaining: len(op.Deltas) - done}}, err
}

func (m *Machine) createEvents(cmd *command.Command, op *command.CreateEvents) (result, error) {
	if len(op.Deltas) != len(op.Create.Items) {
		return result{}, command.Reject(fault.IllegalArgument, "got %d counter updates for %d events; each event must have exactly one", len(op.Deltas), len(op.Create.Items))
	}
	if err := m.checkDeltas(cmd.App, op.Deltas); err != nil {
		return result{}, err
	}
	res, err := m.createEntities(cmd, &op.Create, func(i int) work.Units { return deltaCost(&op.Deltas[i]) })
	if err != nil {
		return result{}, err
	}
	skipped := res.Errors
	for i := range len(op.Deltas) - res.Remaining {
		if len(skipped) > 0 && skipped[0].Index == i {
			skipped = skipped[1:]
			continue
		}
		if err := m.counters.Count(cmd.App, &op.Deltas[i]); err != nil {
			return result{}, err
		}
	}
	return res, nil
}

func (m *Machine) countEvent(cmd *command.Command, op *command.CountEvent) (result, error) {
	if err := m.checkDeltas(cmd.App, []command.CounterDelta{op.CounterDelta}); err != nil {
		return result{}, err
	}
	if err := m.charge(deltaCost(&op.CounterDelta)); err != nil {
		return result{}, err
	}
	c, err := m.open(cmd.App, op.Rules.Collection, op.Rules.Unique)
	if err != nil {
		return result{}, err
	}
	e, found, err := m.find(c, &command.Target{ID: op.ID})
	if err != nil {
		return result{}, err
	}
	var res result
	if found {
		if err := m.checkRead(c, &e); err != nil {
			return result{}, err
		}
		// Copy the JSON because the next call to find overwrites its buffer.
		e.JSON = bytes.Clone(e.JSON)
		res = m.newResult(1)
		res.add(c, e)
	} else {
		update := command.UpdateEntity{Rules: op.Rules, Target: command.Target{ID: op.ID}, Create: op.Create}
		if res, err = m.upsert(cmd, &update, c); err != nil {
			return result{}, err
		}
	}
	return res, m.counters.Count(cmd.App, &op.CounterDelta)
}

func (m *Machine) importCounters(cmd *command.Command, op *command.ImportCounters) (result, error) {
	cells := 0
	for i := range op.Parts {
		cells += len(op.Parts[i].Cells)
	}
	if cells > command.MaxCells || len(op.Parts) > command.MaxCells {
		return result{}, command.Reject(fault.IllegalArgument, "too many counter buckets: %d (maximum %d)", cells, command.MaxCells)
	}
	var res result
	done, err := m.eachItem(len(op.Parts), func(i int) error {
		part := &op.Parts[i]
		if err := m.charge(2*priceCounter + work.Of(len(part.Cells), priceGet+priceSet)); err != nil {
			return err
		}
		taken, err := m.counters.Import(cmd.App, part, op.Replace)
		if err != nil {
			return m.skipItem(&res, i, err)
		}
		if taken {
			res.Handled++
		}
		return nil
	})
	if err != nil {
		return result{}, err
	}
	res.Remaining = len(op.Parts) - done
	lines := func(i int) uint64 { return op.Parts[i].Line }
	return res, m.noteJob(cmd, &op.Note, res, 0, lines, nil)
}
