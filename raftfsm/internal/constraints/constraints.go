// Package constraints checks the conditions of a write that involve other entities or the settings
// of the application: unique values, unique keys, sequences, references, sizes and the last admin
// of a team.
//
// It writes nothing. Package write decides which checks a write needs, and in which order.
package constraints

import (
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/lookup"
	"github.com/trellisdb/trellis/raftfsm/internal/rowrules"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Checker checks constraints for the command that is being applied. Its methods return a
// [command.Rejection] for a violation. It is not safe for concurrent use.
type Checker struct {
	tx     *txn.Tx
	finder *lookup.Finder
	rules  *rowrules.Checker

	targets        targetCache
	addsCollection bool // see [Checker.NoteNewCollection]
}

// New returns a Checker for the commands of tx.
func New(tx *txn.Tx, finder *lookup.Finder, rules *rowrules.Checker) *Checker {
	return &Checker{tx: tx, finder: finder, rules: rules}
}

// Reset discards the state of the previous command.
func (k *Checker) Reset() {
	k.targets = targetCache{}
	k.addsCollection = false
}

// CheckIDUnused rejects the command if any entity in the application has the given ID. c is the
// collection named in the command. If row-level rules hide the existing entity from the caller, the
// rejection is [lookup.ErrNoSuchEntity], which reveals nothing about that entity.
func (k *Checker) CheckIDUnused(c *catalog.Collection, rules *command.Rules, id entity.ID) error {
	end, found, err := k.finder.Locate(id)
	if err != nil || !found {
		return err
	}
	if end.Collection == c.ID {
		if err := k.checkReadable(c, id); err != nil {
			return err
		}
		return command.Reject(fault.Conflict, "entity %s already exists in collection %s", id, rules.Collection)
	}
	hidden, err := k.isHiddenIn(end.Collection, id)
	if err != nil {
		return err
	}
	if hidden {
		return lookup.ErrNoSuchEntity(c.Name)
	}
	return command.Reject(fault.UnexpectedEntityType, "entity %s is not of type %s", id, rules.Type)
}

func (k *Checker) checkReadable(c *catalog.Collection, id entity.ID) error {
	if !k.tx.By.SubjectToRules {
		return nil
	}
	e, found, err := k.finder.FindID(c, id)
	if err != nil || !found {
		return err
	}
	return k.rules.CheckRead(c, &e)
}

// isHiddenIn reports whether a collection has an entity that its read rule hides from the caller.
func (k *Checker) isHiddenIn(collection entity.CollectionID, id entity.ID) (bool, error) {
	if !k.tx.By.SubjectToRules {
		return false, nil
	}
	c, err := k.finder.OpenByID(collection)
	if err != nil {
		return false, err
	}
	e, found, err := k.finder.FindID(c, id)
	if err != nil || !found {
		return false, err
	}
	readable, err := k.rules.CanRead(c, &e)
	return !readable, err
}

// CheckIDReusable rejects the unused ID of a new entity while other entities still refer to a
// deleted entity that had it.
func (k *Checker) CheckIDReusable(c *catalog.Collection, id entity.ID) error {
	if len(c.Settings.Referrers) == 0 {
		return nil
	}
	tx := k.tx
	tx.Ledger.RequireSpace(tables.ModelBytes) // Deleting the entity may queue it.
	queued, err := tables.Cascades.In(tx.App).Of(c.ID).Has(tx.Batch, id)
	if err != nil {
		return err
	}
	if queued {
		return command.Reject(fault.Conflict, "dependents of the deleted entity %s are still being removed; retry later", id)
	}
	// Users and guests cannot choose the UUID of an entity in a built-in collection.
	if !tx.By.SubjectToRules || c.Settings.Model.IsBuiltIn(c.Name) {
		return nil
	}
	return k.finder.EachReferrer(c, func(source *catalog.Collection, r *model.Reference) error {
		err := k.checkGrantsNoAccess(c, id, source, r)
		return tx.CheckBudgetAfter(err)
	})
}

// checkGrantsNoAccess prevents a user or guest from creating the missing target of a reference that
// a subquery may follow, which would grant access to the entities that still refer to it.
func (k *Checker) checkGrantsNoAccess(c *catalog.Collection, id entity.ID, source *catalog.Collection, r *model.Reference) error {
	rules, err := source.Rules()
	if err != nil {
		return err
	}
	hasSubquery := func(r *rule.Rule) bool { return r != nil && len(r.Subqueries()) > 0 }
	isOuter := rules != nil && slices.ContainsFunc(rules.Rows[:], hasSubquery)
	isInner := len(source.Settings.Dependents) > 0
	if !isOuter && !isInner && !rule.IsLocked(&source.Settings) {
		return nil
	}
	found, err := k.hasDependent(c, id, source, r, 0)
	if err != nil {
		return err
	}
	if found {
		return command.Reject(fault.Conflict, "cannot reuse the UUID %s, because other entities still refer to it", id)
	}
	return nil
}
