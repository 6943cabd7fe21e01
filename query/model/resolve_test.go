package model

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage/entity"
)

// findRooms implements [SettingsLookup] for an application with one collection.
func findRooms(name string) (*entity.Settings, error) {
	if name != "rooms" {
		return nil, nil
	}
	s := entity.DefaultSettings()
	s.Stamp = `{"owner":"${user}"}`
	s.Model = entity.Model{Keys: [][]string{{"a", "b"}}, ExactKeys: [][]string{{"a", "c"}}, References: []entity.Reference{
		{Property: "Room", Collection: "rooms"}, {Property: "tags", Collection: "rooms", List: true},
	}}
	s.Plan.Constraints = Constraints(&s.Model)
	return &s, nil
}

func resolveText(text string) (*ql.Query, error) {
	q, err := ql.ParseStrict(text)
	if err != nil {
		return nil, err
	}
	outer, _ := findRooms("rooms")
	return ResolveQuery(q, outer, findRooms, nil)
}

const inRooms = "room in (select uuid from rooms where "

const inTags = "tags in (select uuid from rooms where "

var longForms = map[string]string{
	"other.x = 1":                     "other.x = 1",
	"ROOM.x.y > 1":                    inRooms + "x.y > 1)",
	"room.x != 1":                     "not " + inRooms + "x = 1)",
	"not room.x = 1":                  "not " + inRooms + "x = 1)",
	"not room.x != 1":                 inRooms + "x = 1)",
	"room.x not in (1, 2)":            "not " + inRooms + "x in (1, 2))",
	"not room.x in (1, 2)":            "not " + inRooms + "x in (1, 2))",
	"room.x is null":                  "not " + inRooms + "x is not null)",
	"not room.x is null":              inRooms + "x is not null)",
	"room.owner.name != 'a'":          "not " + inRooms + "owner in (select uuid from users where name = 'a'))",
	"x in (select uuid from missing)": "x in (select uuid from missing)",
	"room.x not in (select A from Rooms where b in (1))": "room not in (select uuid from rooms where x in (select a from rooms where b in (1)))",

	"room.x > 1 and y = 1 and room.x < 3":    inRooms + "x > 1 and x < 3) and y = 1",
	"room.x = 1 or not room.y = 1":           inRooms + "x = 1) or not " + inRooms + "y = 1)",
	"room.x = 1 or not room.y not in (1)":    inRooms + "x = 1 or y in (1))",
	"not (room.x = 1 or room.y is not null)": "not " + inRooms + "x = 1 or y is not null)",
	"room.x = 1 and (room.y = 1 or z = 1)":   inRooms + "x = 1) and (" + inRooms + "y = 1) or z = 1)",
	"room.x = 1 or owner.x = 1":              inRooms + "x = 1) or owner in (select uuid from users where x = 1)",
	"room.room.x = 1 or room.room.y > 1":     inRooms + inRooms + "x = 1 or y > 1))",

	"tags.x = 1 or tags.x = 2":                inTags + "x = 1 or x = 2)",
	"tags.x = 1 and tags.x = 2":               inTags + "x = 1) and " + inTags + "x = 2)",
	"tags.x = 1 and tags.x = 2 or tags.x = 3": inTags + "x = 1) and " + inTags + "x = 2) or " + inTags + "x = 3)",

	// The SDK sends this condition for a range of dates.
	"(room.x > 1 or room.x > '1' and room.x < ':') and (room.x < 2 or room.x < '2')": inRooms + "(x > 1 or x > '1' and x < ':') and (x < 2 or x < '2'))",
}

func TestPathsBecomeSubqueries(t *testing.T) {
	for text, want := range longForms {
		if q, err := resolveText(text); err != nil || ql.Format(q.Where) != want {
			t.Errorf("%s: got %v and error %v, want %s", text, q, err, want)
		}
	}
}

func TestInvalidSubqueriesAreRejected(t *testing.T) {
	for text, want := range map[string]string{
		"x in (select a from roms where b = 1)":              "does not exist",
		"x.y in (select uuid from rooms)":                    "top-level",
		"x in (select uuid from roles)":                      "data collection",
		"x in (select uuid from rooms limit 1)":              "in a subquery",
		"x in (select uuid from rooms where search('a', b))": "must not use search",
		"x not in (select uuid from rooms where a.0 = 1)":    "cannot be negated",
		"room.room.room.x = 1":                               "2 levels",
		strings.Repeat("not room.x = 1 or ", 5) + "x = 1":    "4 subqueries",
		"order by tags.x":                                    "must not be a list",
		"select Room.x":                                      "in select",
		"order by room.room.x":                               "only one reference",
		"select sum(room.owner.x)":                           "only one reference",
		"search('a', room.x)":                                "in search",
		"room.x within 1 of 0, 0":                            "in within",
	} {
		if _, err := resolveText(text); !fault.Is(err, fault.IllegalArgument) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error with %q", text, err, want)
		}
	}
}

func TestRuleUsesKeyOrLookup(t *testing.T) {
	outer, _ := findRooms("rooms")
	for where, want := range map[string]string{
		"b = 1 and c = 1":    "key [b a]",
		"c = 1 and d > 1":    "lookup [a c]", // The exact key serves no subquery.
		"b = 1 or c = 1":     "lookup [a]",
		"b != 1 and c.d = 1": "lookup [a]",
		"b = ${groups}":      "lookup [a]",
		"e = 1 and d = 1 and c = 1 and f = ${user}": "lookup [a d e f]",
	} {
		r, _, err := rule.Parse("x in (select a from rooms where "+where+")", nil)
		if err != nil {
			t.Fatal(err)
		}
		resolved, err := ResolveRule(r, outer, findRooms)
		if err != nil {
			t.Fatal(err)
		}
		s := resolved.Subqueries()[0]
		if got := fmt.Sprint(map[bool]string{false: "key ", true: "lookup "}[s.Lookup], s.Key); got != want {
			t.Errorf("%s: got %s, want %s", where, got, want)
		}
	}
}

func TestInvalidRuleSubqueriesAreRejected(t *testing.T) {
	outer, _ := findRooms("rooms")
	for text, want := range map[string]string{
		"x in (select uuid from rooms)":                      "must be a reference",
		"x in (select a from others)":                        "does not exist",
		"room.type = 'room'":                                 `"type"`,
		strings.Repeat("x = 1 or ", 16) + inRooms + "x = 1)": "16 comparisons",
	} {
		r, _, err := rule.Parse(text, nil)
		if err == nil {
			_, err = ResolveRule(r, outer, findRooms)
		}
		if !fault.Is(err, fault.IllegalArgument) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error with %q", text, err, want)
		}
	}
}

func TestNegationsMoveToTheSubqueriesOfRules(t *testing.T) {
	const notInRooms = "room not in (select uuid from rooms where "
	outer, _ := findRooms("rooms")
	for text, want := range map[string]string{
		"not room.x = 1":                       notInRooms + "x = 1)",
		"room.x not in (1, 2)":                 notInRooms + "x = 1 or x = 2)",
		"not (x = 1 or " + inRooms + "x = 1))": "not x = 1 and " + notInRooms + "x = 1)",
		inRooms + "not room.x = 1)":            inRooms + notInRooms + "x = 1))",
		notInRooms + "room.x = 1)":             notInRooms + inRooms + "x = 1))",
	} {
		r, _, err := rule.Parse(text, nil)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := ResolveRule(ExpandRule(r, outer), outer, findRooms); err != nil || got.String() != want {
			t.Errorf("%s: got %v and error %v, want %s", text, got, err, want)
		}
	}
}

func TestSubqueryNeedsResolutionAndProbe(t *testing.T) {
	outer, _ := findRooms("rooms")
	parsed, _, _ := rule.Parse("room not in (select uuid from rooms where x = 1)", nil)
	resolved, err := ResolveRule(parsed, outer, findRooms)
	if err != nil {
		t.Fatal(err)
	}
	e := &entity.Entity{JSON: []byte(`{"room":"` + entity.NewID().String() + `"}`)}
	found := &rule.Caller{Probe: func(*rule.Caller, *rule.Subquery, entity.ID) (bool, error) { return true, nil }}
	for r, caller := range map[*rule.Rule]*rule.Caller{parsed: found, resolved.Unresolved(): found, resolved: {}} {
		if ok, err := r.Matches(caller, e, rule.Stored); ok || err == nil {
			t.Errorf("got %v and error %v, want an error", ok, err)
		}
	}
	if ok, err := resolved.Matches(found, e, rule.Stored); !ok {
		t.Errorf("resolved rule does not match: %v", err)
	}
	if got := rule.Widen(resolved.Root()).String(); got != "true" {
		t.Errorf("widened subquery is %s, want true", got)
	}
}

// FuzzResolve checks that the canonical form of a resolved query resolves to itself.
func FuzzResolve(f *testing.F) {
	for short, long := range longForms {
		f.Add(short)
		f.Add(long)
	}
	f.Add("not room.members any (a = 1 and b any (c != 2)) or room any (true)")
	f.Fuzz(func(t *testing.T, text string) {
		want, err := resolveText(text)
		if err != nil {
			if fault.ClientError(err) == nil {
				t.Fatal(err)
			}
			return
		}
		got, err := ql.Parse(want.String())
		outer, _ := findRooms("rooms")
		for i := 0; i < 2 && err == nil; i++ { // Resolving again must change nothing.
			got, err = ResolveQuery(got, outer, findRooms, nil)
		}
		if err != nil || got.String() != want.String() {
			t.Fatalf("%q: got %v and error %v, want %v", text, got, err, want)
		}
	})
}
