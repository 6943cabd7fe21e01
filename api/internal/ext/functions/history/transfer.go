package history

import (
	"fmt"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/transfer"
)

// This file keeps exports and imports from mixing entities that have passed through different
// migrations.

// activated returns the time at which a deployment finished the migration. It returns 0 for a
// migration that an import has recorded.
func (p *Progress) activated() int64 {
	if p.Started == 0 {
		return 0
	}
	return p.Finished
}

// Latest returns the time at which a deployment last finished a migration of the application, or 0
// if none has. Every later migration gets a greater time.
func Latest(v *storage.View, app entity.AppID) (latest int64, err error) {
	all, err := All(v, app)
	for i := range all {
		latest = max(latest, all[i].Value.activated())
	}
	return latest, err
}

// CheckNoneSince returns a PreconditionFailed error if a deployment has migrated a collection since
// [Latest] returned the given time.
func CheckNoneSince(v *storage.View, app entity.AppID, collection string, latest int64) error {
	all, err := All(v, app)
	for i := range all {
		if p := &all[i].Value; p.Collection == collection && p.activated() > latest {
			return fault.New(fault.PreconditionFailed, "migration %s changed collection %s during the transfer, so the remaining entities would have another form", all[i].Key, collection)
		}
	}
	return err
}

// Export returns the migrations that a copy of a collection must not repeat, or those of all
// collections if collection is empty. The result is not nil, and is sorted by name.
func Export(v *storage.View, app entity.AppID, collection string) ([]transfer.Migration, error) {
	list := []transfer.Migration{}
	all, err := All(v, app)
	for i := range all {
		if p := &all[i].Value; p.HasEffect() && (collection == "" || p.Collection == collection) {
			list = append(list, transfer.Migration{Name: all[i].Key, Collection: p.Collection, Finished: p.Finished})
		}
	}
	return list, err
}

// Comparison compares the migrations of an export with those of an application.
type Comparison struct {
	exported []transfer.Migration
	stored   []Record
	count    int // number of records after the changes that [Comparison.Adopt] has returned
}

// Compare returns the comparison for the migrations that an export lists. It returns a
// PreconditionFailed error if the list is invalid.
func Compare(v *storage.View, app entity.AppID, exported []transfer.Migration) (*Comparison, error) {
	const maxCollection = 1 << 10
	if len(exported) > MaxRecords {
		return nil, errTooMany
	}
	seen := map[string]bool{}
	for _, m := range exported {
		hasName := m.Name != "" && len(m.Name) <= entity.MaxFunctionName
		hasCollection := m.Collection != "" && len(m.Collection) <= maxCollection
		if !hasName || seen[m.Name] || !hasCollection {
			return nil, fault.New(fault.PreconditionFailed, "migration %.128q of the export must have a valid, unique name and a collection", m.Name)
		}
		seen[m.Name] = true
	}
	stored, err := All(v, app)
	return &Comparison{exported: exported, stored: stored, count: len(stored)}, err
}

var errTooMany = fault.New(fault.PreconditionFailed, "an application can have at most %d migrations", MaxRecords)

// difference returns the migrations of a collection that only the export lists, and the records of
// those that only the application has. A migration that is finished on one side only is in both.
func (c *Comparison) difference(collection string) (exported []transfer.Migration, stored []Record) {
	unmatched := map[string]transfer.Migration{}
	for _, m := range c.exported {
		if m.Collection == collection {
			unmatched[m.Name] = m
		}
	}
	for _, r := range c.stored {
		switch m, listed := unmatched[r.Key]; {
		case r.Value.Collection != collection || !r.Value.HasEffect():
		case listed && (m.Finished == 0) == (r.Value.Finished == 0):
			delete(unmatched, r.Key)
		default:
			stored = append(stored, r)
		}
	}
	for _, m := range unmatched {
		exported = append(exported, m)
	}
	slices.SortFunc(exported, func(a, b transfer.Migration) int { return strings.Compare(a.Name, b.Name) })
	return exported, stored
}

// Check returns a PreconditionFailed error if the migrations of a collection differ.
func (c *Comparison) Check(collection string) error {
	const advice = "import it into a new application, or with --replace (replace=true) after emptying the collection with _clear, and then deploy the project there"
	switch exported, stored := c.difference(collection); {
	case len(stored) > 0:
		return fault.New(fault.PreconditionFailed, "collection %s has passed through migration %s, but the export has not; %s", collection, stored[0].Key, advice)
	case len(exported) > 0:
		return fault.New(fault.PreconditionFailed, "the export of collection %s has passed through migration %s, but the collection has not; deploy that migration first, or %s",
			collection, exported[0].Name, advice)
	}
	return nil
}

// Adopt returns the changes that give an empty collection exactly the migrations of the export, and
// a warning for each migration that the restored entities may lack.
func (c *Comparison) Adopt(collection string) (changes []command.RecordChange, warnings []string, err error) {
	exported, stored := c.difference(collection)
	for _, r := range stored {
		if !slices.ContainsFunc(exported, func(m transfer.Migration) bool { return m.Name == r.Key }) {
			changes = append(changes, r.Remove())
			c.count--
			warnings = append(warnings, fmt.Sprintf("the export of collection %s predates migration %s; deploy the project to run it on the restored entities", collection, r.Key))
		}
	}
	for _, m := range exported {
		r := Records.Absent(m.Name)
		if at := slices.IndexFunc(c.stored, func(r Record) bool { return r.Key == m.Name }); at >= 0 {
			r = c.stored[at]
		} else {
			c.count++
		}
		switch {
		case r.Value.HasEffect() && r.Value.Collection != collection:
			return nil, nil, fault.New(fault.PreconditionFailed, "migration %s belongs to collection %s in the export, but has already run on collection %s", m.Name, collection, r.Value.Collection)
		case c.count > MaxRecords:
			return nil, nil, errTooMany
		case m.Finished == 0:
			warnings = append(warnings, fmt.Sprintf("migration %s may have processed only some of the entities; replace it with a migration under a new name that accepts both forms", m.Name))
		}
		r.Value = Progress{Collection: collection, Finished: m.Finished, CursorLost: m.Finished == 0}
		change, err := r.Put()
		if err != nil {
			return nil, nil, err
		}
		changes = append(changes, change)
	}
	return changes, warnings, nil
}
