package rule

import (
	"errors"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// storedRule parses a rule, and returns it as a replica decodes it.
func storedRule(t *testing.T, text string) *Rule {
	t.Helper()
	parsed, _, err := Parse(text, func(string) (entity.ID, error) { return entity.ID{7}, nil })
	if err != nil {
		t.Fatal(err)
	}
	r, err := Decode(parsed.Tree())
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func TestAnyIsUnknownIfNoObjectIsTrue(t *testing.T) {
	e := &entity.Entity{JSON: []byte(`{"m":[{"role":"a","until":"soon"},{"role":"b","until":1}]}`)}
	guest := &Caller{Now: 5}
	for text, want := range map[string]bool{
		"m any (user = ${user})":                    false,
		"not m any (user = ${user})":                false,
		"m any (user != ${user})":                   false,
		"m any (user = ${user} or role = 'b')":      true,
		"not m any (user = ${user} and role = 'c')": true,
		"not other any (user = ${user})":            true,
		"not m any (${user.plan} = 'pro')":          false,
		"not m any (until > ${now})":                false,
		"not m any (until > ${now} and role = 'b')": true,
		"m any (not until > ${now} and role = 'a')": false,
	} {
		r := storedRule(t, text)
		for form, r := range map[string]*Rule{"rule": r, "query": Compile(r.substitute(guest))} {
			got, err := r.Matches(guest, e, Stored)
			if got != want || err != nil {
				t.Errorf("%s as a %s: got %t, %v, want %t", text, form, got, err, want)
			}
		}
	}
}

func TestVariablesInsideAnyAreVisible(t *testing.T) {
	r := storedRule(t, "not m any (team = ${groups} and ${groups} = 'banned' and school = ${user.school})")
	var n Negations
	n.Add(r)
	if !n.AnyGroup || len(n.Groups) != 1 || len(r.CallerProperties()) != 1 || len(r.Groups()) != 1 {
		t.Errorf("got the negations %+v, the properties %q and the groups %v", n, r.CallerProperties(), r.Groups())
	}
	cascades := &entity.Settings{Model: entity.Model{References: []entity.Reference{{OnDelete: entity.Cascade}}}}
	if !r.DeniesOrphans(cascades) {
		t.Error("a negated membership does not deny orphans")
	}
	n = Negations{}
	n.Add(storedRule(t, "not m any (team != ${groups})"))
	if n.AnyGroup {
		t.Error("two negations do not cancel each other")
	}
}

func TestAnyNeedsItsOwnVersion(t *testing.T) {
	for _, text := range []string{"m any (a = 1)", "true or m any (a = 1)"} {
		if tree := storedRule(t, text).Tree(); tree[0] != entity.LatestRuleVersion {
			t.Errorf("%s has version %d", text, tree[0])
		}
	}
	for name, tree := range map[string]string{
		"old version":  "\x02" + storedRule(t, "m any (a = 1)").Tree()[1:],
		"foreign path": Compile(&ql.Element{Property: "m", Where: &ql.Exists{Property: "a"}}).Tree(),
		"subquery":     Compile(&ql.Element{Property: "m", Where: &ql.Subquery{Property: "m.a", Where: &ql.Truth{}}}).Tree(),
	} {
		if _, err := Decode(tree); err == nil {
			t.Errorf("%s: the tree was decoded", name)
		}
	}
	widened := Widen(storedRule(t, "m any (a = 1 and b != 2) and not m any (c = 3)").Root())
	if widened.String() != "m.a = 1" || widened.Tree()[0] != 1 {
		t.Errorf("got the widened condition %s", widened)
	}
}

func TestAnyChargesForEachObject(t *testing.T) {
	const objects = 1000
	e := &entity.Entity{JSON: []byte(`{"m":[` + strings.Repeat("{},", objects) + `{"a":1}]}`)}
	r := storedRule(t, "m any (a = 1)")
	for limit, want := range map[work.Units]error{200 * objects: work.ErrExceeded, 1000 * objects: nil} {
		got, err := r.MatchesMetered(work.NewMeter(limit), &Caller{}, e, Stored)
		if !errors.Is(err, want) || got != (want == nil) {
			t.Errorf("limit %d: got %t, %v, want the error %v", limit, got, err, want)
		}
	}
}
