package auth

import (
	"math/rand/v2"
	"slices"
	"testing"
)

// TestElementsMatchLikeTheirSpellings verifies that a pattern matches a path element with several
// alternative names exactly when it matches one of those names.
func TestElementsMatchLikeTheirSpellings(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 4))
	pick := func(list ...string) string { return list[rng.IntN(len(list))] }
	granted := 0
	for round := range 20_000 {
		text := pick("get", "put", "*") + ":"
		for range rng.IntN(6) {
			text += "/" + pick("users", "books", "lee", "*", "**", "b*", "me", "${user}", "x")
		}
		p, err := ParsePermission(text)
		if err != nil {
			t.Fatalf("%q: %v", text, err)
		}
		elements := Literal([]string{pick("users", "user", "book", "x")})
		for range rng.IntN(4) {
			var element PathElement
			for range 1 + rng.IntN(3) {
				spelling := []string{pick("lee", "books", "me", "x", "bb", leeID.String())}
				for range rng.IntN(2) {
					spelling = append(spelling, pick("x", "b", "LEE"))
				}
				element.Spellings = append(element.Spellings, spelling)
			}
			elements = append(elements, element)
		}
		paths := [][]string{nil}
		for _, element := range elements {
			var longer [][]string
			for _, path := range paths {
				for _, spelling := range element.Spellings {
					longer = append(longer, append(slices.Clone(path), spelling...))
				}
			}
			paths = longer
		}
		op := []Op{Get, Put}[rng.IntN(2)]
		want := slices.ContainsFunc(paths, func(path []string) bool { return p.Grants(op, path, lee) })
		a := Access{grants: []*Set{NewSet([]*Permission{p})}, caller: lee}
		if got := a.MayAt(op, elements); got != want {
			t.Fatalf("round %d: %v, op %d on %v: %v, want %v", round, p, op, elements, got, want)
		}
		if want {
			granted++
		}
	}
	if granted < 500 {
		t.Errorf("only %d were granted", granted)
	}
}

// TestUserVariableMatchesOnlyTheCaller verifies that ${user} does not match another user, even if
// that user's name equals the caller's username or email address.
func TestUserVariableMatchesOnlyTheCaller(t *testing.T) {
	user := Principal{Kind: AppUser, ID: leeID, Username: "kim@example.org", Email: "sam"}
	own := user.Permissions([]*Set{mustSet("get:/users/${user}/**", "get:/users/*/following/users/me", "get:/notes/${user}", "get:/users/x-${user}")})
	named := func(self bool, names ...string) PathElement {
		p := PathElement{User: true, Self: self}
		for _, name := range names {
			p.Spellings = append(p.Spellings, []string{name})
		}
		return p
	}
	users := Literal([]string{"users"})[0]
	following := Literal([]string{"following", "users"})
	for _, tc := range []struct {
		name     string
		elements []PathElement
		want     bool
	}{
		{"caller by email address", []PathElement{users, named(true, "lee@example.org")}, true},
		{"caller as me", []PathElement{users, named(true, "me")}, true},
		{"other user whose email address is the caller's username", []PathElement{users, named(false, "kim@example.org")}, false},
		{"other user whose username is the caller's email address", []PathElement{users, named(false, "sam")}, false},
		{"nobody's me", []PathElement{users, named(false, "me")}, false},
		{"caller in the last segment", append(append([]PathElement{users, named(false, "x")}, following...), named(true, "y")), true},
		{"another at the end", append(append([]PathElement{users, named(true, "x")}, following...), named(false, "kim@example.org")), true},
		{"another of another", append(append([]PathElement{users, named(false, "x")}, following...), named(false, "kim@example.org")), false},
		{"a part of a name", []PathElement{users, named(true, "x-kim@example.org")}, true},
		{"a part of another's", []PathElement{users, named(false, "x-kim@example.org")}, false},
		{"entity with the caller's UUID", Literal([]string{"notes", leeID.String()}), true},
		{"entity with the caller's username", Literal([]string{"notes", "kim@example.org"}), false},
		{"entity named after the caller's email address", Literal([]string{"notes", "sam"}), false},
	} {
		if got := own.MayAt(Get, tc.elements); got != tc.want {
			t.Errorf("%s: %v, want %v", tc.name, got, tc.want)
		}
	}
	for path, want := range map[string]bool{"/users/kim@example.org": true, "/users/sam": false, "/notes/kim@example.org": false, "/users/" + leeID.String() + "/x": true} {
		if got := own.May(Get, SplitPath(path)); got != want {
			t.Errorf("May(Get, %s) = %v, want %v", path, got, want)
		}
	}
}

// TestLiteralOnlyElements verifies that wildcards and variables do not match an element with
// LiteralOnly set.
func TestLiteralOnlyElements(t *testing.T) {
	elements := Literal([]string{"books", "dune", "Review", "r"})
	elements[2].LiteralOnly = true
	for permission, want := range map[string]bool{
		"get:/books/*/review/*": true, "get:/books/dune/review/**": true, "get:/**/review/*": true, "/book/**/review/r": true,
		"get:/**": false, "*": false, "get:/books/**": false, "get:/books/*/*/*": false, "get:/books/*/rev*/*": false, "get:/books/*/**/r": false, "get:/books/*/by/*": false, "put:/books/*/review/*": false, "get:/${data}/**": false,
	} {
		a := Access{grants: []*Set{mustSet(permission)}, caller: lee}
		if got := a.MayAt(Get, elements); got != want {
			t.Errorf("%s: %v, want %v", permission, got, want)
		}
	}
	if all := (Access{everything: true}); !all.MayAt(Get, elements) {
		t.Error("administrator was denied access")
	}
}
