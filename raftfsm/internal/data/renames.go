package data

import (
	"cmp"
	"math"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/lookup"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// renameBuiltIn adds the rename that a change declares, if any, to the application's
// [entity.Renames]. Both collections then exist and have their initial settings.
func renameBuiltIn(tx *Tx, change *command.CollectionChange) error {
	name := strings.TrimPrefix(change.Settings.Collection, "_")
	added := change.Model.Renames(change.Settings.Collection)
	a, err := tx.Finder.AppModel()
	switch {
	case err != nil:
		return err
	case a.Renames.Affects(change.Settings.Collection) && added == 0:
		return lookup.ErrRenamed(name)
	case added&^a.Renames == 0:
		return nil
	}
	renameErr := checkRenameable(tx, name)
	chargeErr := tx.Charge(2 * txn.PriceNewCollection)
	if err := cmp.Or(renameErr, chargeErr); err != nil {
		return err
	}
	a.Renames |= added
	putAppModel(tx, &a)
	tx.TouchGrants() // The permission ${data} now matches other paths.
	var next entity.Seq
	for _, name := range []string{name, a.Renames.NameOf(name)} {
		c, err := tx.Finder.Open(name, nil)
		if err != nil {
			return err
		}
		if c.Live() {
			if err := c.Drop(); err != nil {
				return err
			}
		}
		// Tasks may still refer to deleted activities and notifications by their numbers.
		next = max(next, c.Next)
		c.Next, c.Settings.Unique = next, nil
		prepareErr := c.Prepare(nil)
		registerErr := c.Register()
		if err := cmp.Or(prepareErr, registerErr); err != nil {
			return err
		}
		tx.Notify(c.ID)
	}
	return nil
}

// checkRenameable rejects a rename that would hide entities or discard settings.
func checkRenameable(tx *Tx, name string) error {
	c, err := tx.Peek(name)
	target, targetErr := tx.Peek("_" + name)
	if err = cmp.Or(err, targetErr); err != nil {
		return err
	}
	listed := false
	if name == txn.Activities {
		lower, _ := keys.ListedInRange(tx.Partition, tx.App, 0)
		_, upper := keys.ListedInRange(tx.Partition, tx.App, math.MaxInt64)
		err = tx.Batch.Scan(lower, upper, func(_, _ []byte) bool { listed = true; return false })
	}
	switch {
	case err != nil:
		return err
	case c.Count > 0:
		return command.Reject(fault.Conflict, "builtIn can be set to false only while the built-in collection %s is empty; delete its entities with POST /%[1]s/_clear first", name)
	case listed:
		return command.Reject(fault.Conflict, "deleted activities are still being removed from feeds; retry later")
	case c.Settings.HasRules():
		return command.Reject(fault.Conflict, "the rules and the stamp of the built-in collection %s would not move to %s; set both to null first", name, target.Name)
	case !c.Settings.Plan.All || len(c.Settings.Plan.Composites)+len(c.Settings.Model.Thumbnails) > 0 || c.Settings.Model.EntityBytes > 0 || c.Settings.Model.Words.Limited:
		return command.Reject(fault.Conflict, "the settings fields, indexes, words, thumbnails and entityBytes of the built-in collection %s would not move to %s; reset them first", name, target.Name)
	case target.Live():
		return command.Reject(fault.Conflict, "the built-in collection %s needs the name %s; drop that collection first", name, target.Name)
	}
	return nil
}
