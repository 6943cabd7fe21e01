package constraints

import (
	"iter"
	"strings"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/account/stored"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// CheckUnique rejects the command if an entry of e has a unique value that another entity uses, in
// the same or in another unique property. The entries in owned, which may be nil, are not checked.
// If reserved is set, the proven addresses of accounts also count as used.
func (k *Checker) CheckUnique(c *catalog.Collection, rules *command.Rules, e *entity.Entity, set, owned *index.Set, reserved bool) error {
	entries := set.Entries()
	for i := range entries {
		entry := &entries[i]
		if entry.Unique == "" || (owned != nil && owned.Has(entry.Key)) {
			continue
		}
		used, err := k.isUsedByOther(c, e, entry, reserved)
		if err != nil {
			return err
		}
		if used {
			return errDuplicate(rules, entry, e.ID)
		}
	}
	return nil
}

func (k *Checker) isUsedByOther(c *catalog.Collection, e *entity.Entity, entry *index.Entry, reserved bool) (bool, error) {
	_, used, err := k.tx.Get(entry.Key)
	if err != nil || used {
		return used, err
	}
	if reserved {
		used, err := k.IsReserved(c, entry.Text, e.ID)
		if err != nil || used {
			return used, err
		}
	}
	for key := range k.crossPropertyKeys(c, entry) {
		owner, used, err := k.finder.OwnerOf(key)
		if err != nil {
			return false, err
		}
		if used && owner != e.Seq {
			return true, nil
		}
	}
	return false, nil
}

// HoldsAccounts reports whether the entities of a collection are accounts.
func HoldsAccounts(c *catalog.Collection) bool {
	if c.App == entity.Management {
		return c.Name == command.Admins().Collection
	}
	return c.Name == txn.Users
}

// IsReserved reports whether a name is the proven address of an account other than id, although the
// index of unique values does not contain it.
func (k *Checker) IsReserved(c *catalog.Collection, name string, id entity.ID) (bool, error) {
	if !HoldsAccounts(c) {
		return false, nil
	}
	holder, proven, err := stored.Addressee(k.tx.Batch, c.App, name)
	return proven && holder != id, err
}

// Claims maps the IDs and unique values of entities that have not been written yet to the position
// of their entity in the command.
type Claims map[string]int

// Claim adds the entries of the entity at position i to claims. It rejects the command if an
// earlier entity has the same ID or unique value.
func (k *Checker) Claim(claims Claims, i int, c *catalog.Collection, rules *command.Rules, id entity.ID, set *index.Set) error {
	for _, entry := range set.Entries() {
		if !entry.IsExclusive() {
			continue
		}
		if _, claimed := claims[string(entry.Key)]; claimed {
			return errDuplicate(rules, &entry, id)
		}
		for key := range k.crossPropertyKeys(c, &entry) {
			owner, claimed := claims[string(key)]
			if claimed && owner != i {
				return errDuplicate(rules, &entry, id)
			}
		}
		claims[string(entry.Key)] = i
	}
	return nil
}

// crossPropertyKeys yields the keys that a unique value would have under the collection's other
// unique properties. Uniqueness spans all of these properties so that a login such as a@x.org
// resolves to the same user whether it is looked up as a username or as an email address. Each key
// is valid until the next iteration.
func (k *Checker) crossPropertyKeys(c *catalog.Collection, entry *index.Entry) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		if entry.Unique == "" {
			return
		}
		tx := k.tx
		for _, other := range c.Unique {
			if other.Name == entry.Unique {
				continue
			}
			tx.Key = keys.AppendUnique(tx.Key[:0], c.Partition, c.App, c.Layout().Storage, other.ID, entry.Text)
			tx.Meter.Add(work.Of(len(entry.Text), txn.PriceUniqueByte))
			if !yield(tx.Key) {
				return
			}
		}
	}
}

// errDuplicate returns the rejection for an ID or unique value that belongs to another entity.
func errDuplicate(rules *command.Rules, entry *index.Entry, id entity.ID) error {
	if entry.Unique == "" {
		return command.Reject(fault.Conflict, "entity %s already exists in collection %s", id, rules.Collection)
	}
	return command.RejectProperty(entry.Unique, fault.Duplicate, "Entity %s requires that property named %s be unique, value of %s exists",
		rules.Type, entry.Unique, command.Excerpt(strings.TrimSpace(entry.Text)))
}

// IsTaken reports whether any entity has a value in any unique property.
func (k *Checker) IsTaken(c *catalog.Collection, value string) (bool, error) {
	tx := k.tx
	for _, property := range c.Unique {
		if err := tx.Charge(work.Of(len(value), txn.PriceUniqueByte)); err != nil {
			return false, err
		}
		tx.Key = keys.AppendUnique(tx.Key[:0], c.Partition, c.App, c.Storage, property.ID, value)
		_, taken, err := tx.Get(tx.Key)
		if err != nil || taken {
			return taken, err
		}
	}
	return false, nil
}

// RenamePatch returns a patch that appends the entity's ID to a unique property, so that the value
// is unused. If the entity would exceed the maximum size, the patch removes the property instead.
// In a built-in collection, which may require the property, RenamePatch then returns a rejection.
func (k *Checker) RenamePatch(c *catalog.Collection, e *entity.Entity, property string) ([]byte, error) {
	if err := k.tx.ChargeFind(e.JSON, 1); err != nil {
		return nil, err
	}
	old, _ := jsontext.Find(e.JSON, property)
	value, _ := old.Text()
	for {
		value += "-" + e.ID.String()
		taken, err := k.IsTaken(c, value)
		if err != nil {
			return nil, err
		}
		if !taken {
			break
		}
	}
	encoded := jsontext.AppendString(nil, value)
	if len(e.JSON)-len(old.Value)+len(encoded) > command.MaxEntity {
		if c.Settings.Model.IsBuiltIn(c.Name) {
			return nil, command.Reject(fault.EntityTooLarge, "entity %s has a conflicting %s and is too large to be renamed; shrink or delete it and repeat the import", e.ID, property)
		}
		encoded = []byte("null")
	}
	return model.With([]byte("{}"), property, encoded), nil
}
