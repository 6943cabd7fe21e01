package appconfig

import (
	"maps"
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/compiled"
	"github.com/trellisdb/trellis/query/model"
)

// planTimes makes the deployment convert each collection whose schema declares times that are not
// converted yet. It returns a change for each of them, unless the collection is empty and the
// change of its schema already describes the effect.
func (t *target) planTimes(b compiled.ResourceBudget, st *state) (changes []Change, err error) {
	for _, name := range slices.Sorted(maps.Keys(t.changes)) {
		change := t.changes[name]
		stored := st.settings[name]
		times, err := compiled.DeclaredTimes(b, *change.Settings.Schema)
		if err != nil {
			return nil, err
		}
		change.ConvertTimes = model.AddsTimes(stored.Times, times)
		isImplied := st.counts[name] == 0 && stored.Schema != *change.Settings.Schema
		if !change.ConvertTimes || isImplied {
			continue
		}
		conversion := Change{Path: "collections." + name + ".times", To: times}
		if len(stored.Times) > 0 {
			conversion.From = stored.Times
		}
		if err := st.count(len(mustMarshal(conversion))); err != nil {
			return nil, err
		}
		changes = append(changes, conversion)
	}
	return changes, nil
}
