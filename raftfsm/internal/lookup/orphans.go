package lookup

import (
	"errors"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// An orphan is an entity that a pending cascade will delete.

var errTooManyAncestors = command.Rejection{Fault: fault.Replicated(fault.Conflict,
	"entity depends on too many others through cascading references to be checked during a deletion; retry later, or delete it first")}

// HasTooManyAncestors reports whether err means that [Finder.IsOrphan] could not decide.
func HasTooManyAncestors(err error) bool {
	return command.RejectionCause(err) == errTooManyAncestors.Fault
}

// MayHaveOrphans reports whether a pending cascade can reach c.
func (f *Finder) MayHaveOrphans(c *catalog.Collection) (bool, error) {
	if !c.Settings.Model.HasAction(entity.Cascade) {
		return false, nil
	}
	app, err := f.AppModel()
	return app.Queued > 0, err
}

// IsOrphan reports whether a pending cascade will delete an entity.
func (f *Finder) IsOrphan(c *catalog.Collection, e *entity.Entity) (bool, error) {
	possible, err := f.MayHaveOrphans(c)
	if err != nil {
		return false, err
	}
	if !possible {
		return false, nil
	}
	return f.IsOrphanWithout(c, e, entity.ID{})
}

// IsHiddenOrphan reports whether [txn.Tx.HidesOrphans] hides an entity. The command's own deletions
// hide nothing, so a batch can delete an entity and then its dependents. It rejects the command
// if the entity has too many ancestors to check, and a pending deletion can reach its collection.
func (f *Finder) IsHiddenOrphan(c *catalog.Collection, e *entity.Entity) (bool, error) {
	if !f.tx.HidesOrphans {
		return false, nil
	}
	possible, err := f.MayHaveOrphans(c)
	if err != nil {
		return false, err
	}
	if !possible {
		return false, nil
	}
	source := f.RuleSource()
	found, err := hasAncestor(source, c, e, func(collection entity.CollectionID, id entity.ID) (bool, error) {
		if f.tx.OwnCascades[id] {
			return false, nil
		}
		return source.IsQueued(collection, id)
	})
	if !HasTooManyAncestors(err) {
		return found, err
	}
	pending, err := f.PendingDeletion(CascadeParents(c))
	if err != nil {
		return false, err
	}
	if pending != "" {
		return false, errTooManyAncestors
	}
	return false, nil
}

// NoteCascade records that the command queues the cascade of an entity; see
// [Finder.IsHiddenOrphan].
func (f *Finder) NoteCascade(id entity.ID) {
	if !f.tx.HidesOrphans {
		return
	}
	if f.tx.OwnCascades == nil {
		f.tx.OwnCascades = map[entity.ID]bool{}
	}
	f.tx.OwnCascades[id] = true
}

// IsOrphanWithout reports whether e will be an orphan after the deletion of another entity.
func (f *Finder) IsOrphanWithout(c *catalog.Collection, e *entity.Entity, deleted entity.ID) (bool, error) {
	source := f.RuleSource()
	return hasAncestor(source, c, e, func(collection entity.CollectionID, id entity.ID) (bool, error) {
		if id == deleted && !id.IsZero() {
			return true, nil
		}
		return source.IsQueued(collection, id)
	})
}

// hasAncestor is like [rule.Source.HasAncestor], but converts its limits to rejections.
func hasAncestor(source *rule.Source, c *catalog.Collection, e *entity.Entity, match func(entity.CollectionID, entity.ID) (bool, error)) (bool, error) {
	found, err := source.HasAncestor(&c.Settings, e, match)
	if errors.Is(err, rule.ErrTooManyAncestors) {
		return false, errTooManyAncestors
	}
	return found, txn.OverBudget(err)
}

// IsBeingCascaded reports whether the dependents of a deleted target of r are still being removed.
func (f *Finder) IsBeingCascaded(r *model.Reference, target entity.ID) (bool, error) {
	c, err := f.tx.Peek(r.Collection)
	if err != nil {
		return false, err
	}
	if !c.Exists {
		return false, nil
	}
	return tables.Cascades.In(f.tx.App).Of(c.ID).Has(f.tx.Batch, target)
}

// CascadeParents returns the targets of a collection's cascading references.
func CascadeParents(c *catalog.Collection) []string {
	var names []string
	for _, r := range c.Settings.Model.References {
		if r.OnDelete == entity.Cascade {
			names = append(names, r.Collection)
		}
	}
	return names
}

// PendingDeletion returns the name of a collection with an unfinished deletion that can affect the
// dependents of one of the named collections, or "" if there is none. It follows cascading
// references, because a cascade can continue through several collections.
func (f *Finder) PendingDeletion(names []string) (string, error) {
	tx := f.tx
	clearing, err := f.collectionsBeingCleared()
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
		queued := false
		if cascading && c.Exists {
			queued, err = tx.Batch.HasKeys(tables.Cascades.In(tx.App).Of(c.ID).Range(tx.Partition))
			if err != nil {
				return "", err
			}
		}
		if queued || clearing[c.Name] {
			return c.Name, nil
		}
		names = append(names, CascadeParents(c)...)
		if err := tx.CheckBudget(); err != nil {
			return "", err
		}
	}
	return "", nil
}

// collectionsBeingCleared returns the names of the collections that a task is clearing.
func (f *Finder) collectionsBeingCleared() (map[string]bool, error) {
	tx := f.tx
	var ids []entity.ID
	lower, upper := keys.QueuedRange(tx.Partition, entity.TaskReady, entity.Normal, tx.App)
	err := tx.Batch.Scan(lower, upper, func(key, kind []byte) bool {
		queued, ok := keys.DecodeQueued(key)
		if ok && string(kind) == entity.TaskClear {
			ids = append(ids, queued.ID)
		}
		return true
	})
	if err != nil {
		return nil, err
	}
	names := map[string]bool{}
	for _, id := range ids {
		task, _, err := tables.Tasks.Get(tx.Batch, id)
		if err != nil {
			return nil, err
		}
		walk, err := entity.DecodeWalk(task.Body)
		if err == nil { // A task with a malformed body deletes nothing.
			names[walk.Collection] = true
		}
	}
	return names, tx.CheckBudget()
}
