package data

import (
	"strings"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/jsontext"
	"github.com/trellisdb/trellis/storage/keys"
)

// groups is the name of the collection that stores groups.
const groups = "groups"

// applyPatch applies a patch to an entity's properties.
func applyPatch(tx *Tx, stored, patch []byte, rules *command.Rules) ([]byte, error) {
	if rules.Collection == groups {
		patch = patchGroupName(stored, patch)
	}
	return tx.merger.Merge(stored, patch, rules.Required)
}

// patchGroupName keeps a group's name in sync with its path. If the stored name equals the stored
// path and the patch changes the path, patchGroupName extends the patch to change the name as well.
// Without this, a lookup by the old path would still find the group through its name.
//
// A patch that repeats the old name is treated as if it did not set the name, because clients often
// send back the whole group with only the path changed.
func patchGroupName(stored, patch []byte) []byte {
	path, given := jsontext.Find(patch, "path")
	if !given || jsontext.IsEmpty(path.Value) {
		return patch
	}
	name, _ := jsontext.Find(stored, "name")
	old, _ := jsontext.Find(stored, "path")
	if !equalFoldStrings(name, old) || equalFoldStrings(path, old) {
		return patch
	}
	if next, given := jsontext.Find(patch, "name"); given && !equalFoldStrings(next, name) {
		return patch
	}
	b := jsontext.Extend(patch)
	b.Name("name").Raw(path.Value)
	return b.Finish()
}

// equalFoldStrings reports whether two properties are equal strings, ignoring case and surrounding
// white space.
func equalFoldStrings(a, b jsontext.Member) bool {
	x, aIsString := a.Text()
	y, bIsString := b.Text()
	return aIsString && bIsString && keys.SameFold(strings.TrimSpace(x), strings.TrimSpace(y))
}

func orEmpty(object []byte) []byte {
	if len(object) == 0 {
		return []byte("{}")
	}
	return object
}

// merge merges a patch into a JSON object and charges the work budget for doing so.
func merge(tx *Tx, object, patch []byte) ([]byte, error) {
	objectCost, err := tx.Measure(object)
	if err != nil {
		return nil, err
	}
	patchCost, err := tx.Measure(patch)
	if err == nil {
		err = tx.Charge(jsontext.MergeCost(objectCost, patchCost))
	}
	if err != nil {
		return nil, err
	}
	json, err := tx.merger.Merge(object, patch, nil)
	if err != nil {
		return nil, command.RejectWith(err)
	}
	return json, nil
}
