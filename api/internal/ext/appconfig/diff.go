package appconfig

import (
	"bytes"
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage/entity"
)

// mustMarshal encodes a part of a document, which contains only valid JSON.
func mustMarshal(value any) json.RawMessage {
	if raw, ok := value.(json.RawMessage); ok && len(raw) == 0 {
		return json.RawMessage("null")
	}
	text, err := json.Marshal(value)
	if err != nil {
		panic(err)
	}
	return text
}

// equal reports whether two values have the same JSON representation, apart from the order of
// object members and the notation of numbers.
func equal(a, b any) bool { return model.EqualJSON(mustMarshal(a), mustMarshal(b)) }

func members(object json.RawMessage) map[string]json.RawMessage {
	all := map[string]json.RawMessage{}
	for m := range jsontext.Members(object) {
		all[m.Name()] = m.Value
	}
	return all
}

// maxPathBytes limits the total size of the paths of all changes, as JSON. Each path repeats the
// names of its parents, so the size of the documents does not limit it.
const maxPathBytes = 4 << 20

// maxSchemaPath is the maximum number of segments in the path of a change within a schema. It
// bounds the work, because each level parses its values again.
const maxSchemaPath = 12

// differ computes the changes between two documents.
type differ struct {
	state     *state
	target    *target
	changes   []Change
	pathBytes int // the comparison stops when this exceeds maxPathBytes
}

// isContainer reports whether the changes within the object at a path are reported individually.
// exists is false if the object is being added or removed.
func isContainer(path []string, exists bool) bool {
	switch {
	case len(path) == 0:
		return true
	case len(path) == 1:
		return path[0] != "teams" || exists
	case path[0] == "branding" && path[1] == "translations":
		return len(path) == 2 || len(path) == 4 || (len(path) == 3 && exists)
	case path[0] == "branding":
		return len(path) == 2 && (path[1] == "templates" || path[1] == "links")
	case path[0] == "auth":
		return (path[1] == "signIn" && len(path) == 2) || (path[1] == "providers" && (len(path) == 2 || (len(path) == 3 && exists)))
	case path[0] == "collections" && len(path) >= 3 && path[2] == "schema":
		return exists && len(path) < maxSchemaPath
	case path[0] == "collections" && len(path) == 3:
		return slices.Contains([]string{"rules", "stamp", "defaults", "references", "sequences"}, path[2])
	}
	return len(path) == 2 && exists && (path[0] == "collections" || path[0] == "webhooks")
}

// compare adds the changes between two values. A missing value is nil.
func (d *differ) compare(path []string, from, to json.RawMessage) {
	areObjects := cmp.Or(jsontext.First(from), jsontext.First(to)) == '{' && (to == nil || jsontext.First(to) == '{')
	if areObjects && isContainer(path, from != nil && to != nil) {
		before, after := members(from), members(to)
		for _, name := range sortedSet(slices.AppendSeq(slices.Collect(maps.Keys(before)), maps.Keys(after))) {
			d.compare(append(slices.Clip(path), name), before[name], after[name])
		}
		return
	}
	// In a schema, a keyword whose value is null differs from a missing keyword.
	addsOrRemovesKeyword := len(path) >= 4 && path[2] == "schema" && (from == nil) != (to == nil)
	if d.pathBytes > maxPathBytes || (equal(from, to) && !addsOrRemovesKeyword) {
		return
	}
	change := Change{Path: strings.Join(path, "."), Destructive: d.isDestructive(path, from, to)}
	change.Widening = (change.Destructive && isProtection(path)) || opensSignUp(path, from, to) || d.admitsAnonymous(path, from, to)
	if from != nil {
		change.From = from
	}
	if to != nil {
		change.To = to
	}
	d.pathBytes += len(mustMarshal(change.Path))
	d.changes = append(d.changes, change)
}

// isDestructive reports whether a change deletes data or exposes data that was protected.
func (d *differ) isDestructive(path []string, from, to json.RawMessage) bool {
	switch section := path[0]; {
	case section == "access":
		return string(to) == `"`+accessOpen+`"`
	case len(path) == 2 && slices.Contains([]string{"collections", "roles", "webhooks"}, section), len(path) == 3 && path[1] == "providers" && section == "auth":
		return to == nil
	case slices.Equal(path, []string{"auth", "signIn", "requireMfa"}):
		return string(from) == "true"
	case section != "collections" || len(path) < 3 || !d.weakensCollection(path, from, to):
		return false
	case d.state.counts[path[1]] == 0:
		d.target.empty = append(d.target.empty, path[1])
		return false
	}
	return true
}

// weakensCollection reports whether a change of a collection's setting removes a protection.
func (d *differ) weakensCollection(path []string, from, to json.RawMessage) bool {
	switch path[2] {
	case "rules":
		return from != nil && string(from) != `"true"` && (to == nil || d.allowsEveryone(path[1], path[3]))
	case "stamp", "sequences": // A changed sequence loses its counters.
		return from != nil
	case "readOnly", "immutable", "hidden", "unique":
		return lacksAny(to, from)
	case "writable", "choices":
		change := d.target.changes[path[1]]
		stored := d.state.settings[path[1]]
		return change != nil && len(model.NewlyProtected(path[1], new(schema.Changed(stored, change).Model), &stored.Model)) > 0
	case "public":
		if from == nil {
			from = []byte(`["name"]`)
		}
		return to == nil || lacksAny(from, to)
	case "uniqueName":
		return string(to) == "false"
	case "references":
		return weakensReference(members(from), members(to))
	}
	return false
}

// allowsEveryone reports whether a new rule is true for every entity and for any user, however it
// is written.
func (d *differ) allowsEveryone(collection, name string) bool {
	change := d.target.changes[collection]
	if change == nil {
		return false
	}
	r, err := rule.Decode(change.Settings.Rules[slices.Index(entity.RuleNames[:], name)].Tree)
	return err != nil || r.Condition(&rule.Caller{User: entity.NewID(), Registered: true}) == nil
}

// lacksAny reports whether the JSON array list lacks an element of the array wanted, ignoring case.
func lacksAny(list, wanted json.RawMessage) bool {
	present := map[string]bool{}
	for element := range jsontext.Elements(list) {
		present[casefold.String(string(element))] = true
	}
	for element := range jsontext.Elements(wanted) {
		if !present[casefold.String(string(element))] {
			return true
		}
	}
	return false
}

// weakensReference reports whether a change removes a reference or one of its checks, or makes it
// delete or clear data.
func weakensReference(from, to map[string]json.RawMessage) bool {
	changed := func(key string) bool { return !bytes.Equal(from[key], to[key]) }
	if changed("onDelete") && string(to["onDelete"]) != `"`+entity.DeleteActionNames[entity.Restrict]+`"` {
		return true
	}
	return len(from) > 0 && (changed("collection") || (from["memberOf"] != nil && changed("memberOf")) || lacksAny(to["match"], from["match"]))
}
