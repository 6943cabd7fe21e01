package data

import (
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// checkTrusted rejects saved settings that let users write a property that a rule uses as
// ${user.PROPERTY}. It accepts restored settings and imported rules, because the settings of users
// may follow. The property is unknown until then.
func checkTrusted(tx *Tx, c *catalog.Collection, saved *savedRules, origin settingsOrigin) error {
	if len(c.Settings.Dependents) > 0 {
		tx.TouchCollection(c.Name) // Live queries must load the caller's properties again.
	}
	if origin == restored {
		return nil
	}
	err := checkCallerProperties(tx, c.Name, &c.Settings.Rules, func(string) bool { return saved.imported })
	if err != nil {
		return err
	}
	if c.Name != txn.Users {
		return nil
	}
	for _, d := range c.Settings.Dependents {
		_, s, err := tx.Finder.InnerCollection(d.Collection)
		if s != nil {
			tx.Meter.Add(settingsCost(&command.PutSettings{}, s))
			err = checkCallerProperties(tx, d.Collection, &s.Rules, func(name string) bool { return !model.IsCallerProperty(&saved.formerModel, name) })
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// checkCallerProperties applies [model.CheckTrusted] to the rules of a collection.
func checkCallerProperties(tx *Tx, collection string, rules *entity.RowRules, isExempt func(property string) bool) error {
	return eachRule(rules, func(i int, r *rule.Rule) error {
		names := r.WithoutInherited().CallerProperties()
		tx.Meter.Add(work.Of(len(names), priceTrusted))
		err := model.CheckTrusted(slices.DeleteFunc(names, isExempt), tx.Finder.RuleSource().Settings)
		if fault.Is(err, fault.IllegalArgument) {
			return command.Reject(fault.IllegalArgument, "collections.%s: invalid %s rule: %s", collection, entity.RuleNames[i], fault.ClientError(err))
		}
		return err
	})
}

// switchAllowLists gives users and groups the default allow list of the access mode that the given
// defaults switch to. A switch to "owner" skips a collection that has entities, because their
// values would become trusted. A switch to "open" skips one that has its own list, or that rules
// read.
func switchAllowLists(tx *Tx, defaults *entity.CollectionDefaults) error {
	if !tx.Has(protocol.WritableLists) {
		return nil
	}
	_, wasOwned, err := tables.CollectionDefaults.In(tx.App).Get(tx.Batch)
	if err != nil {
		return err
	}
	isOwned := !defaults.IsZero()
	if isOwned == wasOwned {
		return nil
	}
	for _, name := range []string{txn.Users, "groups"} {
		c, err := tx.Finder.Open(name, nil)
		if err != nil {
			return err
		}
		next := c.Settings
		isDefault := len(next.Model.Writable)+len(next.Dependents) == 0 && !next.HasRules()
		if isOwned {
			isDefault = c.Count == 0
		}
		if !isDefault || next.Model.HasWritable == isOwned {
			continue
		}
		next.Modeled = true
		next.Model.HasWritable = isOwned
		if err := applySettings(tx, c, next, entity.ID{}); err != nil {
			return err
		}
	}
	return nil
}

// priceTrusted is the cost of finding one name among the protected properties.
const priceTrusted = 20 * work.Microsecond
