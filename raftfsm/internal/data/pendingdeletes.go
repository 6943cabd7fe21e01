package data

import (
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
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
		if !slices.ContainsFunc(after, same) || !tx.deploying.active && !slices.ContainsFunc(before, same) {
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
	pending, err := pendingDeletion(tx, targets)
	if tx.deploying.active {
		tx.deploying.waits = tx.deploying.waits || pending != ""
	} else if err == nil && pending != "" {
		err = command.Reject(fault.Conflict, "cannot change the references of collection %s while a deletion in collection %s is being completed; retry later", c.Name, pending)
	}
	return err
}

// uncheckedParents returns the collections whose pending deletions a new reference of c could have
// restricted. A build cannot verify that, because the targets of the reference still exist.
func uncheckedParents(tx *Tx, c *catalog.Collection, r *model.Reference) (names []string, err error) {
	if r.OnDelete == entity.Clear || r.OnDelete == entity.Cascade && len(c.Settings.Referrers) == 0 {
		return nil, nil
	}
	target, err := tx.Peek(r.Collection)
	if err != nil {
		return nil, err
	}
	return cascadeParents(target), nil
}

// cascadeParents returns the targets of a collection's cascading references.
func cascadeParents(c *catalog.Collection) (names []string) {
	for _, r := range c.Settings.Model.References {
		if r.OnDelete == entity.Cascade {
			names = append(names, r.Collection)
		}
	}
	return names
}

// pendingDeletion returns the name of a collection with an unfinished deletion that can affect the
// dependents of one of the named collections, or "" if there is none. It follows cascading
// references, because a cascade can continue through several collections.
func pendingDeletion(tx *Tx, names []string) (string, error) {
	clearing, err := collectionsBeingCleared(tx)
	if err != nil {
		return "", err
	}
	// The queue outlives a canceled task, and must then not block the settings forever.
	cascading, err := tables.Tasks.Has(tx.Batch, entity.CascadeTask(tx.App))
	if err != nil {
		return "", err
	}
	seen := map[string]bool{}
	for i := 0; i < len(names); i++ {
		if seen[names[i]] {
			continue
		}
		seen[names[i]] = true
		c, err := tx.Peek(names[i])
		if err != nil {
			return "", err
		}
		pending := clearing[c.Name]
		if cascading && c.Exists {
			lower, upper := tables.Cascades.In(tx.App).Of(c.ID).Range(tx.Partition)
			err = tx.Batch.Scan(lower, upper, func(_, _ []byte) bool { pending = true; return false })
		}
		if err != nil || pending {
			return c.Name, err
		}
		names = append(names, cascadeParents(c)...)
		if err := tx.Charge(0); err != nil {
			return "", err
		}
	}
	return "", nil
}

// collectionsBeingCleared returns the names of the collections that a task is clearing.
func collectionsBeingCleared(tx *Tx) (map[string]bool, error) {
	var ids []entity.ID
	lower, upper := keys.QueuedRange(tx.Partition, entity.TaskReady, entity.Normal, tx.App)
	err := tx.Batch.Scan(lower, upper, func(key, kind []byte) bool {
		if q, ok := keys.DecodeQueued(key); ok && string(kind) == entity.TaskClear {
			ids = append(ids, q.ID)
		}
		return true
	})
	if err != nil {
		return nil, err
	}
	names := map[string]bool{}
	for _, id := range ids {
		t, _, err := tables.Tasks.Get(tx.Batch, id)
		if err != nil {
			return nil, err
		}
		if walk, err := entity.DecodeWalk(t.Body); err == nil { // A task with a malformed body deletes nothing.
			names[walk.Collection] = true
		}
	}
	return names, tx.Charge(0)
}
