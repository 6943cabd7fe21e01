package revision

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// RowKey is the key by which a [command.UpsertRows] finds entities. Unless IsID or Constraint is
// set, it is a built-in unique property, such as the name.
type RowKey struct {
	IsID       bool
	Constraint *entity.Constraint
	IsBuilding bool // whether some entities are not in the key's index yet
}

// FindRowKey returns the key of a collection that has the given case-folded properties, in any
// order. unique lists the collection's built-in unique properties. If there is no such key,
// FindRowKey returns an IllegalArgument error that lists the keys. Where names are unique per
// owner, "name" is short for that key.
func FindRowKey(s *entity.Settings, unique, properties []string) (RowKey, error) {
	if slices.Equal(properties, []string{command.KeyID}) {
		return RowKey{IsID: true}, nil
	}
	available := []string{command.KeyID}
	if !s.Plan.OrdinaryName {
		if len(properties) == 1 && slices.Contains(unique, properties[0]) {
			hadOrdinaryName := func(p entity.IndexPlan) bool { return p.OrdinaryName }
			return RowKey{IsBuilding: slices.ContainsFunc(s.Older, hadOrdinaryName)}, nil
		}
		available = append(available, unique...)
	}
	sorted := slices.Sorted(slices.Values(properties))
	for i := range s.Plan.Constraints {
		key := &s.Plan.Constraints[i]
		if key.Kind != entity.KeyConstraint {
			continue
		}
		if slices.Equal(sorted, slices.Sorted(slices.Values(key.Properties))) {
			return RowKey{Constraint: key, IsBuilding: s.Building(key.Number)}, nil
		}
		available = append(available, strings.Join(key.Properties, ", "))
	}
	if key := s.Plan.NameKey(); key != nil && slices.Equal(properties, []string{"name"}) {
		return RowKey{Constraint: key, IsBuilding: s.Building(key.Number)}, nil
	}
	return RowKey{}, fault.Replicated(fault.IllegalArgument, `key (%.200s) is not unique in the collection; declare it in the setting "unique", or use one of: (%.1000s)`,
		strings.Join(properties, ", "), strings.Join(available, "), ("))
}
