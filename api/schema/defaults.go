package schema

import (
	"maps"
	"slices"

	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage/entity"
)

// OwnerDefaults returns the default settings for new collections in an application whose users see
// only their own data. Each entity is owned by the user who creates it. The defaults do not apply
// to built-in collections.
func OwnerDefaults() (entity.CollectionDefaults, error) {
	f := entity.CollectionDefaults{Stamp: `{"owner":"${user}"}`, Except: slices.Sorted(maps.Keys(defaults))}
	r, text, err := rule.Parse("owner = ${user}", nil)
	if err != nil {
		return f, err
	}
	own := entity.RowRule{Text: text, Tree: r.Tree()}
	f.Rules[entity.RuleRead] = own
	f.Rules[entity.RuleUpdate] = own
	f.Rules[entity.RuleDelete] = own
	return f, nil
}
