package rule_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage/entity"
)

// modelRule is the text of a rule together with a reference implementation that evaluates it on
// decoded JSON.
type modelRule struct {
	text    string
	matches func(doc map[string]any, c *rule.Caller, v rule.Version) bool
}

// elements returns the values of a property.
func elements(doc map[string]any, property string) []any {
	switch v := doc[property].(type) {
	case nil:
		return nil
	case []any:
		return v
	default:
		return []any{v}
	}
}

func anyOf(property string, match func(v any) bool) func(map[string]any, *rule.Caller, rule.Version) bool {
	return func(doc map[string]any, _ *rule.Caller, _ rule.Version) bool {
		for _, v := range elements(doc, property) {
			if match(v) {
				return true
			}
		}
		return false
	}
}

func member(c *rule.Caller, v any) bool {
	for _, g := range c.Groups {
		if v == g.String() {
			return true
		}
	}
	return false
}

// drawModelRule generates a random rule. If negated is true, the rule does not depend on the
// caller.
func drawModelRule(t *rapid.T, depth int, negated bool) modelRule {
	kind := rapid.IntRange(0, 9).Draw(t, "kind")
	if depth == 0 {
		kind %= 7
	}
	if negated && kind <= 2 {
		kind += 3
	}
	property := rapid.SampledFrom([]string{"a", "b"}).Draw(t, "property")
	switch kind {
	case 0:
		return modelRule{property + " = ${user}", func(doc map[string]any, c *rule.Caller, v rule.Version) bool {
			return !c.User.IsZero() && anyOf(property, func(v any) bool { return v == c.User.String() })(doc, c, v)
		}}
	case 1:
		return modelRule{property + " = ${groups}", func(doc map[string]any, c *rule.Caller, version rule.Version) bool {
			some, every := false, true
			for _, v := range elements(doc, property) {
				if v != nil {
					some, every = some || member(c, v), every && member(c, v)
				}
			}
			return some && (every || version == rule.Stored)
		}}
	case 2:
		return modelRule{"${groups} = 'red'", func(_ map[string]any, c *rule.Caller, _ rule.Version) bool { return member(c, id(3).String()) }}
	case 3:
		truth := rapid.Bool().Draw(t, "truth")
		return modelRule{fmt.Sprint(truth), func(map[string]any, *rule.Caller, rule.Version) bool { return truth }}
	case 4:
		return modelRule{property + " = 'X'", anyOf(property, func(v any) bool { return v == "x" })}
	case 5:
		n := rapid.IntRange(0, 2).Draw(t, "n")
		return modelRule{fmt.Sprintf("%s >= %d", property, n), anyOf(property, func(v any) bool { f, ok := v.(float64); return ok && f >= float64(n) })}
	case 6:
		return modelRule{property + " = true", anyOf(property, func(v any) bool { return v == true })}
	case 7:
		of := drawModelRule(t, depth-1, true)
		return modelRule{"not (" + of.text + ")", func(doc map[string]any, c *rule.Caller, v rule.Version) bool { return !of.matches(doc, c, v) }}
	}
	one, other := drawModelRule(t, depth-1, negated), drawModelRule(t, depth-1, negated)
	if kind == 8 {
		return modelRule{"(" + one.text + " and " + other.text + ")", func(doc map[string]any, c *rule.Caller, v rule.Version) bool {
			return one.matches(doc, c, v) && other.matches(doc, c, v)
		}}
	}
	return modelRule{"(" + one.text + " or " + other.text + ")", func(doc map[string]any, c *rule.Caller, v rule.Version) bool {
		return one.matches(doc, c, v) || other.matches(doc, c, v)
	}}
}

func drawJSON(t *rapid.T) string {
	value := rapid.SampledFrom([]string{`"x"`, "0", "1", "2.5", "true", "false", "null", `"` + id(1).String() + `"`, `"` + id(3).String() + `"`, `"` + id(9).String() + `"`})
	var members []string
	for _, property := range []string{"a", "b"} {
		switch rapid.IntRange(0, 2).Draw(t, "form") {
		case 0:
			members = append(members, `"`+property+`":`+value.Draw(t, "value"))
		case 1:
			members = append(members, `"`+property+`":[`+strings.Join(rapid.SliceOfN(value, 0, 3).Draw(t, "values"), ",")+`]`)
		}
	}
	return "{" + strings.Join(members, ",") + "}"
}

// TestRulesAgree evaluates random rules in three ways: from their stored encoding, with the
// reference implementation, and as a query condition. The results must agree under every index
// plan.
func TestRulesAgree(t *testing.T) {
	plans := []entity.IndexPlan{entity.DefaultSettings().Plan, {Generation: 1, Fields: []string{"a"}}, {Generation: 1, None: true}}
	rapid.Check(t, func(t *rapid.T) {
		plan := rapid.SampledFrom(plans).Draw(t, "plan")
		p := drawModelRule(t, 3, false)
		parsed, _, err := rule.Parse(p.text, group)
		if err != nil {
			t.Fatalf("%s: %v", p.text, err)
		}
		r, err := rule.Decode(parsed.Tree())
		if err != nil {
			t.Fatalf("%s: %v", p.text, err)
		}
		c := rule.Caller{Groups: rapid.SampledFrom([][]entity.ID{nil, {id(1)}, {id(3), id(1)}}).Draw(t, "groups")}
		if c.Groups != nil || rapid.Bool().Draw(t, "a user") {
			c.User = id(9)
		}
		e := entity.Entity{ID: id(7), JSON: []byte(drawJSON(t))}
		var doc map[string]any
		if err := json.Unmarshal(e.JSON, &doc); err != nil {
			t.Fatal(err)
		}
		for _, v := range []rule.Version{rule.Stored, rule.Written} {
			got, err := r.Matches(&c, &e, v)
			if want := p.matches(doc, &c, v); err != nil || got != want {
				t.Fatalf("%s of %s for %v, version %d: %v, %v", p.text, e.JSON, c, v, got, err)
			}
		}
		found, err := query.NewFilter(r.Condition(&c), &plan, "thing").Match(&e)
		if want := p.matches(doc, &c, rule.Stored); err != nil || found != want {
			t.Fatalf("rule %s on %s for %v: query filter disagrees with the model: got %v, %v", p.text, e.JSON, c, found, err)
		}
	})
}

func BenchmarkMatches(b *testing.B) {
	r := parse(b, "owner = ${user} or shared = true or team = ${groups} and price > 3")
	c := rule.Caller{User: id(9), Groups: []entity.ID{id(1), id(2)}}
	e := entity.Entity{JSON: []byte(`{"name":"item-12345","price":3.25,"category":"Tools","tags":["a","b"],"team":"` + id(1).String() + `","shared":false,"description":"A hammer of good steel, hardly used"}`)}
	b.ReportAllocs()
	for b.Loop() {
		if ok, err := r.Matches(&c, &e, rule.Stored); err != nil || !ok {
			b.Fatal(ok, err)
		}
	}
}
