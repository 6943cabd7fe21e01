package appconfig

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/storage/entity"
)

// propertyLists names the settings of a collection that limit the access to properties.
var propertyLists = []string{"readOnly", "immutable", "hidden", "public", "writable", "choices"}

// isProtection reports whether a destructive change of the setting at a path widens access. The
// access report cannot replace this test, because it covers neither properties nor create.
func isProtection(path []string) bool {
	if path[0] == "collections" {
		return len(path) >= 3 && (path[2] == "rules" || slices.Contains(propertyLists, path[2]))
	}
	return path[0] == "access" || slices.Equal(path, []string{"auth", "signIn", "requireMfa"})
}

// opensSignUp reports whether a change lets more people become users. Such a change can result from
// omitting a setting that an administrator has made in the portal.
func opensSignUp(path []string, from, to json.RawMessage) bool {
	switch strings.Join(path, ".") {
	case "auth.requireApproval", "auth.requireEmailConfirmation":
		return string(from) == "true"
	case "roles.guest":
		before, _ := stringsOf(from)
		after, _ := stringsOf(to)
		return !allowsSignUp(before) && allowsSignUp(after)
	}
	return false
}

// admitsAnonymous reports whether a change lets anonymous users, whom the access report does not
// cover, reach the stored entities of a collection.
func (d *differ) admitsAnonymous(path []string, from, to json.RawMessage) bool {
	if !slices.Equal(path, []string{"roles", "anonymous"}) {
		return false
	}
	former, _ := stringsOf(from)
	next, _ := stringsOf(to)
	before := accessWith(former)
	after := accessWith(next)
	for name, count := range d.state.counts {
		stored := auth.Literal([]string{name, entity.ID{}.String()})
		for _, op := range []auth.Op{auth.Get, auth.Put, auth.Delete} {
			isGained := func(path []auth.PathElement) bool { return after.MayAt(op, path) && !before.MayAt(op, path) }
			if count > 0 && (isGained(stored) || isGained(stored[:1])) {
				return true
			}
		}
	}
	return false
}

// FollowRenames clears [Change.Widening] in each change of a list of properties that only follows
// the renames of a collection's migrations.
func FollowRenames(changes []Change, declared map[string]DeclaredMigrations) {
	for i := range changes {
		c := &changes[i]
		dot := strings.LastIndexByte(c.Path, '.')
		if !c.Widening || dot < 0 {
			continue
		}
		setting := c.Path[dot+1:]
		migrations := declared[strings.TrimPrefix(c.Path[:dot], "collections.")]
		from, hasFrom := stringsOf(c.From)
		to, hasTo := stringsOf(c.To)
		isPropertyList := slices.Contains(propertyLists, setting) && hasFrom && hasTo
		if migrations == nil || !isPropertyList {
			continue
		}
		for j, name := range from {
			from[j] = migrations.FinalName(name)
		}
		if slices.Contains([]string{"public", "writable", "choices"}, setting) { // These name exposed properties.
			from, to = to, from
		}
		c.Widening = slices.ContainsFunc(from, func(name string) bool { return !casefold.Contains(to, name) })
	}
}

// stringsOf decodes a value of a [Change], and reports whether it is a list of strings.
func stringsOf(value any) (names []string, ok bool) {
	err := json.Unmarshal(mustMarshal(value), &names)
	return names, err == nil && names != nil
}
