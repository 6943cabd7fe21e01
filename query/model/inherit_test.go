package model

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage/entity"
)

// family is a chain of collections named c0s, c1s and so on. The reference "parent" of each targets
// the previous one, and the reference "self" targets the collection itself.
type family map[string]*entity.Settings

func generation(n int) string { return fmt.Sprintf("c%ds", n) }

// newFamily returns a family in which each generation has the rules "READ" or "READ; UPDATE".
func newFamily(t *testing.T, rules ...string) family {
	f := family{}
	for i, texts := range rules {
		s := entity.DefaultSettings()
		s.Model.References = []entity.Reference{{Property: "self", Collection: generation(i)}, {Property: "parent", Collection: generation(max(i-1, 0))}}
		read, update, _ := strings.Cut(texts, "; ")
		for which, text := range map[int]string{entity.RuleRead: read, entity.RuleUpdate: update} {
			if text == "" {
				continue
			}
			r, stored, err := rule.Parse(text, nil)
			if err != nil {
				t.Fatal(err)
			}
			s.Rules[which] = entity.RowRule{Text: stored, Tree: r.Tree()}
		}
		f[generation(i)] = &s
	}
	return f
}

func (f family) lookup(name string) (*entity.Settings, error) { return f[name], nil }

// resolve resolves a rule of the last generation.
func (f family) resolve(text string) (*rule.Rule, error) {
	r, _, err := rule.Parse(text, nil)
	if err != nil {
		return nil, err
	}
	r, err = ResolveRule(r, f[generation(len(f)-1)], f.lookup)
	if err != nil {
		return nil, err
	}
	return rule.Decode(r.Tree())
}

func TestInheritedRulesAreExpanded(t *testing.T) {
	const inC0, inC1 = "parent in (select uuid from c0s where ", "parent in (select uuid from c1s where "
	f := newFamily(t, "a = 1; b = 2", "readable(parent); updatable(parent)", "")
	for text, want := range map[string]string{
		"readable(parent)":                    inC1 + inC0 + "a = 1))",
		"x = 1 or UPDATABLE(\"Parent\")":      "x = 1 or " + inC1 + inC0 + "a = 1 and b = 2))",
		inC1 + "x = 1 and readable(parent))":  inC1 + "x = 1 and " + inC0 + "a = 1))",
		"readable = 1 and not updatable = 2":  "readable = 1 and not updatable = 2",
		"not not readable(parent) and y != 1": inC1 + inC0 + "a = 1)) and not y = 1",
	} {
		r, err := f.resolve(text)
		if err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		if got := ql.Format(r.Condition(&rule.Caller{})); got != want {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
		if got := len(r.Unresolved().Subqueries()); got > 2 {
			t.Errorf("%s: the unresolved rule has %d subqueries", text, got)
		}
	}
}

func TestInvalidInheritanceIsRejected(t *testing.T) {
	const child = "readable(parent)"
	largest := strings.Repeat("a = 1 or ", 12) + "self.self.b = 1 and self.c != 1 and self.d != 1 and e = 1"
	wide := strings.Repeat("a = 1 or ", 15) + "a = 1"
	for _, c := range []struct {
		ancestors  []string
		text, want string
	}{
		{[]string{largest, child, child, child}, child, ""},
		{[]string{largest, child, child, child, child}, child, "inherits from c4s, c3s, c2s, c1s, c0s"},
		{[]string{largest, child + " or " + child}, child + " or " + child, "16 subqueries"},
		{[]string{wide + "; " + wide}, "updatable(parent) or updatable(parent)", ""},
		{[]string{wide + "; " + wide}, "updatable(parent) or updatable(parent) or a = 1", "64 comparisons"},
		{[]string{"true"}, strings.Repeat(child+" or ", 4) + child, "4 subqueries"},
		{[]string{"true"}, "readable(other)", "readable(other) must be declared in references"},
		{[]string{"true"}, "readable(parent.parent)", "must be a top-level reference"},
		{[]string{"true"}, "readable()", "cannot be parsed"},
		{[]string{""}, child, "needs the read rule of collection c0s"},
		{[]string{"true"}, "updatable(parent)", "needs the update rule of collection c0s"},
		{[]string{"x in (select a from others where true)"}, child, "read rule of collection c0s, which is invalid"},
		{[]string{"readable(self)"}, child, "(c0s.read -> c0s.read)"},
		{[]string{"true; updatable(self)"}, "updatable(parent)", "(c0s.update -> c0s.update)"},
		{[]string{"a = 1; readable(self)"}, "updatable(parent)", ""},
		{[]string{"true"}, "not (a = 1 or " + child + ")", "must not be under not"},
		{[]string{"true"}, "self not in (select uuid from c1s where " + child + ")", "must not be under not"},
		{[]string{"true"}, "not self in (select uuid from c1s where " + child + ")", "must not be under not"},
	} {
		_, err := newFamily(t, append(c.ancestors, "")...).resolve(c.text)
		if (err == nil) != (c.want == "") || !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s after %q: got %v, want %q", c.text, c.ancestors, err, c.want)
		}
	}
}

func TestInheritanceInSimplifiedTextNeedsNewVersion(t *testing.T) {
	r, _, err := rule.Parse("true or readable(parent)", nil)
	if err != nil {
		t.Fatal(err)
	}
	if got := r.Tree()[0]; got != entity.LatestRuleVersion {
		t.Errorf("got version %d, although an older release cannot parse the text", got)
	}
}
