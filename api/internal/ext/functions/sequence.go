package functions

import (
	"bytes"
	"context"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/compiled"
	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/revision"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file runs the write sequence of package revision on the writes of a mutation.
//
// Without a hook, the result only lets the mutation read its own writes: the commit contains the
// original operation, on which the state machine runs the same sequence. With a hook, the commit
// contains the resulting version; see [revision.Final].

// checkedWrite is a write that has passed the sequence, except for the checks of the commit.
type checkedWrite struct {
	ops  []command.Op // empty if the write changes nothing
	next *version
}

// mutationHost implements [revision.Host] for one write. A mutation is not subject to stamps and
// rules, and the schema applies when it commits.
type mutationHost struct {
	runHook func(w *revision.Writer, former, next *entity.Entity) (bool, error)
}

func (mutationHost) Stamp(entity.ID) (*rule.Stamp, error) { return nil, nil }
func (mutationHost) CheckRule(int, *entity.Entity) error  { return nil }
func (mutationHost) CheckSchema([]byte) error             { return nil }

func (h mutationHost) RunHook(w *revision.Writer, former, next *entity.Entity) (bool, error) {
	return h.runHook(w, former, next)
}

// check runs the write sequence on an operation that creates or updates one entity, and buffers
// nothing. former is nil for a new entity. If skipUnchanged is true, a patch that changes nothing
// is not a write.
func (tx *transaction) check(ctx context.Context, c *collection, op command.Op, former *version, skipUnchanged bool) (*checkedWrite, error) {
	writer, err := tx.writerOf(c)
	if err != nil {
		return nil, err
	}
	if err := tx.checkInput(c, op); err != nil {
		return nil, err
	}
	hook := tx.hookOf(c)
	writer.Host = mutationHost{func(w *revision.Writer, former, next *entity.Entity) (bool, error) {
		if hook == nil || (skipUnchanged && bytes.Equal(former.JSON, next.JSON)) {
			return false, nil
		}
		patch, err := tx.runNumberedHook(ctx, c, hook, former, next)
		if err != nil {
			return false, err
		}
		if patch == nil {
			return false, nil
		}
		return true, w.ApplyHookPatch(next, patch, former != nil)
	}}
	change := changeIn(op)
	next, err := nextVersion(writer, op, former)
	if err != nil {
		return nil, revision.ClientError(err)
	}
	if skipUnchanged && bytes.Equal(former.JSON, next.JSON) {
		return &checkedWrite{next: former}, nil
	}
	if err := tx.advanceCounters(c, former, next); err != nil {
		return nil, err
	}
	next.JSON = document.Shrink(next.JSON)
	w := &checkedWrite{ops: []command.Op{op}, next: next}
	switch {
	case hook == nil:
	case former != nil: // The commit validates the former version, so plain values can replace increments.
		change.Patch = difference(former.JSON, next.JSON)
		change.Create = nil
		w.ops[0] = change
	default:
		item := *change.Create
		item.JSON = next.JSON
		w.ops[0] = command.CreateEntities{Rules: change.Rules, Items: []command.NewEntity{item}}
	}
	tx.decoded += next.footprint()
	return w, nil
}

// writerOf returns the writer for one write to a collection.
func (tx *transaction) writerOf(c *collection) (*revision.Writer, error) {
	if c.writer != nil {
		c.writer.Meter = work.NewMeter(command.DefaultBudget)
		return c.writer, nil
	}
	s, err := tx.settingsOf(c)
	if err != nil {
		return nil, err
	}
	c.writer, err = compiled.Writer(compiled.InSlot(tx.run.guest.Charge), tx.view, tx.app, c.Collection, s)
	if err != nil {
		return nil, err
	}
	c.writer.Strict = true
	return c.writer, nil
}

// changeIn returns an operation on one entity in the form of an update.
func changeIn(op command.Op) command.UpdateEntity {
	switch op := op.(type) {
	case command.CreateEntities:
		return command.UpdateEntity{Rules: op.Rules, Create: &op.Items[0]}
	case command.CreateTeam:
		return command.UpdateEntity{Create: &op.Team}
	}
	return command.Main(op).(command.UpdateEntity)
}

// nextVersion returns the entity that the state machine will store for an operation, except for its
// sequence numbers and the exact time.
func nextVersion(w *revision.Writer, op command.Op, former *version) (*version, error) {
	change, next := changeIn(op), new(version)
	if former != nil {
		next.Entity = former.Entity
		next.Modified = max(time.Now().UnixMilli(), former.Modified+1)
	} else {
		item := change.Create
		next.Entity = entity.Entity{ID: item.ID, Created: item.Created, Modified: item.Modified, JSON: item.JSON}
	}
	if when, _ := op.(command.When); len(when.Add) > 0 {
		_, sums, err := w.Sums(next.JSON, when.Add, former != nil)
		if err == nil {
			change, err = w.WithSums(change, sums, former != nil)
		}
		if err != nil {
			return nil, err
		}
	}
	if former != nil {
		return next, w.Update(&former.Entity, &next.Entity, change.Patch, change.Rules.Required)
	}
	next.JSON = change.Create.JSON
	return next, w.Create(&next.Entity)
}

// difference returns the patch that turns one object into another.
func difference(from, to []byte) []byte {
	remaining := map[string]jsontext.Member{}
	for m := range jsontext.Members(from) {
		remaining[m.Folded()] = m
	}
	var patch jsontext.Builder
	for m := range jsontext.Members(to) {
		if old := remaining[m.Folded()]; !bytes.Equal(old.Value, m.Value) || !bytes.Equal(old.Key, m.Key) {
			patch.Key(m.Key).Raw(m.Value)
		}
		delete(remaining, m.Folded())
	}
	for m := range jsontext.Members(from) {
		if remaining[m.Folded()].Value != nil {
			patch.Key(m.Key).Null()
		}
	}
	return patch.Finish()
}
