package data

import (
	"iter"
	"strings"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// checkUnique rejects the command if any of the given index entries contains a unique value that
// another entity already uses, whether in the same property or in another unique property. Entries
// that also appear in the optional second set are not checked, because they already belong to the
// entity being written.
func checkUnique(tx *Tx, c *catalog.Collection, rules *command.Rules, set, except *index.Set, of *entity.Entity) error {
	entries := set.Entries()
	for i := range entries {
		e := &entries[i]
		if e.Unique == "" || except != nil && except.Has(e.Key) {
			continue
		}
		_, owned, err := tx.Get(e.Key)
		if err == nil && !owned {
			owned, err = isReserved(tx, c, e.Text, of.ID)
		}
		if err != nil {
			return err
		}
		if owned {
			return command.Rejection{Fault: duplicateError(rules, e, of.ID)}
		}
		for key := range crossPropertyKeys(tx, c, e) {
			raw, owned, err := tx.Get(key)
			if err != nil {
				return err
			}
			if !owned {
				continue
			}
			owner, ok := keys.DecodeSeq(raw)
			if !ok {
				return fault.New(fault.Corrupt, "malformed value at unique key %x", key)
			}
			if owner != of.Seq {
				return command.Rejection{Fault: duplicateError(rules, e, of.ID)}
			}
		}
	}
	return nil
}

// crossPropertyKeys yields the keys that a unique value would have under the collection's other
// unique properties. Uniqueness spans all of these properties so that a login such as a@x.org
// resolves to the same user whether it is looked up as a username or as an email address. Each key
// is valid until the next iteration.
func crossPropertyKeys(tx *Tx, c *catalog.Collection, e *index.Entry) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		if e.Unique == "" {
			return
		}
		for i := range c.Unique {
			u := &c.Unique[i]
			if u.Name == e.Unique {
				continue
			}
			tx.Key = keys.AppendUnique(tx.Key[:0], c.Partition, c.App, c.Layout().Storage, u.ID, e.Text)
			tx.Meter.Add(work.Of(len(e.Text), txn.PriceUniqueByte))
			if !yield(tx.Key) {
				return
			}
		}
	}
}

// duplicateError returns the error for an ID or unique value that already belongs to another
// entity.
func duplicateError(rules *command.Rules, e *index.Entry, id entity.ID) *fault.Error {
	if e.Unique == "" {
		return fault.Replicated(fault.Conflict, "entity %s already exists in collection %s", id, rules.Collection)
	}
	return fault.Replicated(fault.Duplicate, "Entity %s requires that property named %s be unique, value of %s exists",
		rules.Type, e.Unique, command.Excerpt(strings.TrimSpace(e.Text))).WithProperty(e.Unique)
}
