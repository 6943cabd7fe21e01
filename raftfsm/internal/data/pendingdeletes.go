package data

import (
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/lookup"
	"github.com/trellisdb/trellis/storage/entity"
)

// The tasks that cascade a deletion and that clear a collection read a reference's delete action
// when they reach an entity. A deletion must have the effect that was configured when it was
// acknowledged, so the references that such a task can still reach must not change.

// checkDeleteActions rejects new settings for a collection if they add or remove a reference, or
// change its delete action, while a deletion is pending in the collection that it targets. A
// deployment waits instead, and may add a reference, because its build verifies the targets.
func checkDeleteActions(tx *Tx, c *catalog.Collection, next *entity.Settings) error {
	before, after := c.Model().References, model.Compile(next).References
	var targets []string
	for _, r := range slices.Concat(before, after) {
		same := func(o model.Reference) bool { return o.Number == r.Number && o.OnDelete == r.OnDelete }
		if !slices.ContainsFunc(after, same) || (tx.trial == nil && !slices.ContainsFunc(before, same)) {
			targets = append(targets, r.Collection)
		} else if !slices.ContainsFunc(before, same) && c.Count > 0 {
			above, err := uncheckedParents(tx, c, &r)
			if err != nil {
				return err
			}
			targets = append(targets, above...)
		}
	}
	if len(targets) == 0 {
		return nil
	}
	pending, err := tx.Finder.PendingDeletion(targets)
	if err != nil {
		return err
	}
	if pending == "" {
		return nil
	}
	if tx.trial != nil {
		tx.trial.waits = true
		return nil
	}
	return command.Reject(fault.Conflict, "cannot change the references of collection %s while a deletion in collection %s is being completed; retry later", c.Name, pending)
}

// uncheckedParents returns the collections whose pending deletions a new reference of c could have
// restricted. A build cannot verify that, because the targets of the reference still exist.
func uncheckedParents(tx *Tx, c *catalog.Collection, r *model.Reference) (names []string, err error) {
	if r.OnDelete == entity.Clear || (r.OnDelete == entity.Cascade && len(c.Settings.Referrers) == 0) {
		return nil, nil
	}
	target, err := tx.Peek(r.Collection)
	if err != nil {
		return nil, err
	}
	return lookup.CascadeParents(target), nil
}
