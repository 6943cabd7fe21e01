package query

import (
	"slices"

	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// PropertyTypes describes the built-in properties of a collection.
type PropertyTypes = model.PropertyTypes

// settingsFor returns the settings under which a query, which may be nil, is evaluated. It is the
// only place that decides whether the index settings affect a result.
//
// The engine treats a property that the current plan omits as missing, but it loads the entities
// if only an older plan omits it. Unless the query is [ql.Query.IndexedOnly], settingsFor therefore
// describes a collection that lacks one of the query's properties as if it had just been changed
// to index everything. In all other cases it returns its argument.
func settingsFor(q *ql.Query, settings *entity.Settings) *entity.Settings {
	if q == nil || settings.Plan.All {
		return settings
	}
	if q.IndexedOnly && model.JoinedPaths(q, settings) == nil {
		return settings
	}
	if !slices.ContainsFunc(q.Properties(), func(name string) bool { return !settings.Plan.Covers(name) }) {
		return settings
	}
	widened := *settings
	widened.Older = append(slices.Clip(settings.Older), settings.Plan)
	widened.Plan.All, widened.Plan.None = true, false
	return &widened
}
