package auth

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/storage/entity"
)

func accessOf(t *testing.T, id entity.ID, name string, permissions ...string) Access {
	t.Helper()
	p := &Principal{Kind: AppUser, ID: id, Username: name}
	if id.IsZero() {
		p.Kind = Anonymous
	}
	list := make([]*Permission, len(permissions))
	for i, text := range permissions {
		list[i] = parsed(t, text)
	}
	return p.Permissions([]*Set{NewSet(list)})
}

func parsed(t *testing.T, text string) *Permission {
	t.Helper()
	p, err := ParsePermission(text)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

var ana, bo = entity.ID{1: 1}, entity.ID{1: 2}

func TestCanGrant(t *testing.T) {
	const own = "get,put,post,delete:/users/${user}/**"
	for _, tc := range []struct {
		held, given string
		self, want  bool
	}{
		{"/**", "/**", false, true},
		{"/**", "put:/users/*/roles/**", false, true},
		{"get:/**", "/**", false, false},
		{"get:/cats/**", "get:/cats/*", false, true},
		{"get:/cats/**", "get:/cat/tom", false, true},
		{"get:/cats/*", "get:/cats", false, true},
		{"put:/cats/*", "put:/cats", false, false},
		{"get:/cats/*", "get:/cats/**", false, false},
		// Granting /cats/* would also grant /cats, which the caller cannot read.
		{"get:/cats/*/**", "get:/cats/*", false, false},
		{"get:/cats/t*", "get:/cats/t*", false, true},
		// CanGrant is conservative: a caller who holds a partial wildcard such as t* can grant that
		// same pattern, but not a literal that it matches.
		{"get:/cats/t*", "get:/cats/tom", false, false},
		{"get:/cats,/dogs", "get:/dogs,/cats", false, true},
		{"get:/cats,/dogs", "get:/dogs,/cats,/birds", false, false},
		{own, "/**", true, false},
		// A user who holds /users/${user}/** may not write to their own roles, and so cannot grant
		// a pattern that might allow such a write.
		{own, own, true, false},
		{own, "get,delete:/users/${user}/**", true, true},
		{own, "get:/users/me/devices", true, true},
		// When the permission is granted to another user, ${user} refers to that user, whose path
		// the caller cannot access.
		{own, "get:/users/${user}/devices", false, false},
		{own, "get:/users/" + ana.String() + "/devices", false, true},
		{own, "get:/users/" + bo.String() + "/devices", true, false},
		// The caller cannot grant a path that contains their username, because the name could later
		// belong to another user.
		{own, "get:/users/ana/devices", true, false},
		{own, "put:/users/me/devices/x", true, true},
		{own, "put:/users/me/permissions", true, false},
		{own, "post:/users/" + ana.String() + "/roles/*", true, false},
		{"get:/users/*", "get:/users/${user}", false, true},
		{"get:/${data}/**", "get:/cats/*", false, true},
		{"get:/${data}/**", "get:/${data}/tom", false, true},
		{"get:/**", "get:/${data}/tom", false, true},
		{"get:/*/tom", "get:/${data}/tom", false, true},
		{"get:/${data}/**", "get:/user/*", false, false},
		{"get:/${data}/**", "get:/token", false, false},
		{"get:/${data}/**", "get:/*/tom", false, false},
		{"get:/${data}/**", "get:/**", false, false},
		{"get:/${data}/**", "get:/c*/tom", false, false},
		{"get:/cats/**", "get:/${data}/**", false, false},
		{"post:/users/${user}/groups/chess", "post:/users/${user}/groups/chess", true, true},
	} {
		a := accessOf(t, ana, "ana", tc.held)
		if got := a.CanGrant(parsed(t, tc.given), tc.self); got != tc.want {
			t.Errorf("CanGrant with %s held, %s given, self=%v: got %v", tc.held, tc.given, tc.self, got)
		}
	}
	guest := accessOf(t, entity.ID{}, "", "get:/users/${user}")
	if guest.CanGrant(parsed(t, "get:/users/"+entity.ID{}.String()), false) {
		t.Error("${user} matched the zero UUID of a guest")
	}
}

// TestGrantingDoesNotEscalatePrivileges verifies that a granted permission never allows the
// recipient to do something that the grantor cannot do.
func TestGrantingDoesNotEscalatePrivileges(t *testing.T) {
	words := []string{"*", "**", "?", "a*", "${user}", "${data}", "auths", "token", "me", "users", "user", "roles", "permissions", "a", "ana", ana.String(), bo.String()}
	steps := []string{"auth", "tokens", "users", "user", "roles", "role", "permissions", "a", "ab", "me", "ana", "bo", ana.String(), bo.String()}
	rng := rand.New(rand.NewPCG(1, 2))
	path := func(words []string) []string {
		p := make([]string, rng.IntN(5))
		for i := range p {
			p[i] = words[rng.IntN(len(words))]
		}
		return p
	}
	methods := []string{"get", "put", "post", "delete"}
	held := 0
	for range 60_000 {
		op := methods[rng.IntN(len(methods))]
		mine, given := op+":/"+strings.Join(path(words), "/"), op+":/"+strings.Join(path(words), "/")
		giver := accessOf(t, ana, "ana", mine)
		self := rng.IntN(2) == 0
		if !giver.CanGrant(parsed(t, given), self) {
			continue
		}
		held++
		taker := accessOf(t, bo, "bo", given)
		if self {
			taker = accessOf(t, ana, "ana", given)
		}
		for range 20 {
			p := path(steps)
			if len(p) == 2 {
				continue
			}
			if taker.May(OpOf(op), p) && !giver.May(OpOf(op), p) {
				t.Fatalf("%s, granted by a caller with %s (self=%v), allows /%s", given, mine, self, strings.Join(p, "/"))
			}
		}
	}
	if held < 500 {
		t.Errorf("only %d permissions were held", held)
	}
}
