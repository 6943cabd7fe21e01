package index

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
	"pgregory.net/rapid"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// propertyIDs implements [Properties] by assigning IDs to paths in order of first use.
type propertyIDs map[string]entity.PropertyID

func (n propertyIDs) Number(path []byte) (entity.PropertyID, error) {
	if string(path) == "refused" {
		return 0, fault.New(fault.IllegalArgument, "no number for %s", path)
	}
	if _, ok := n[string(path)]; !ok {
		n[string(path)] = entity.PropertyID(len(n) + 1)
	}
	return n[string(path)], nil
}

func (n propertyIDs) Known(path string) (entity.PropertyID, bool) {
	number, ok := n[path]
	return number, ok
}

func usersCollection(n propertyIDs) Collection {
	n["username"], n["email"] = 1, 2
	return Collection{Partition: 1, App: 16, ID: 2, Storage: 2, Unique: []entity.Unique{{Name: "username", ID: 1}, {Name: "email", ID: 2}}, Properties: n}
}

// planOf builds an index plan from the "none", "fields" and "composites" arguments of a directive
// in a test data file.
func planOf(d *datadriven.TestData) entity.IndexPlan {
	plan := entity.IndexPlan{Generation: 1, All: !d.HasArg("fields"), None: d.HasArg("none")}
	for _, arg := range d.CmdArgs {
		if arg.Key == "fields" {
			plan.Fields = arg.Vals
		}
		if arg.Key != "composites" {
			continue
		}
		for i, val := range arg.Vals {
			c := entity.Composite{Number: uint32(i + 1)}
			for _, key := range strings.Split(val, "/") {
				name, desc := strings.CutSuffix(key, "-")
				c.Keys = append(c.Keys, entity.CompositeKey{Property: name, Desc: desc})
			}
			plan.Composites = append(plan.Composites, c)
		}
	}
	return plan
}

// TestEntries runs the data-driven tests in testdata/entries. The "entity" directive replaces the
// previous entity and prints the index entries that are removed (-) and added (+). It then lists
// the entity's properties, marking multi-valued properties with +.
func TestEntries(t *testing.T) {
	datadriven.Walk(t, "testdata/entries", func(t *testing.T, path string) {
		var before, after Set
		known := propertyIDs{}
		users := usersCollection(known)
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			e := entity.Entity{ID: entity.ID{15: 1}, Created: 5, Modified: 6, Seq: 7, Rev: 8, JSON: []byte(d.Input)}
			plan := planOf(d)
			var b strings.Builder
			if err := after.Build(&users, &plan, &e); err != nil {
				fmt.Fprintln(&b, err)
			}
			formatKey := func(key []byte) string { return formatKey(key, known, &plan) }
			Difference(&before, &after,
				func(key []byte) { fmt.Fprintln(&b, "-", formatKey(key)) },
				func(key, value []byte) { fmt.Fprintf(&b, "+ %s: %x\n", formatKey(key), value) })
			b.WriteString("has")
			for _, u := range after.Uses() {
				fmt.Fprintf(&b, " %s", nameOf(known, u.Property))
				if u.MultiValued {
					b.WriteString("+")
				}
			}
			b.WriteString("\n")
			before, after = after, before
			return b.String()
		})
	})
}

func nameOf(known propertyIDs, property entity.PropertyID) string {
	switch property {
	case keys.PropCreated:
		return "created"
	case keys.PropModified:
		return "modified"
	}
	for name, number := range known {
		if number == property {
			return name
		}
	}
	return fmt.Sprint("unknown ", property)
}

func formatKey(key []byte, known propertyIDs, plan *entity.IndexPlan) string {
	if id, ok := keys.DecodeUUID(key); ok {
		return fmt.Sprintf("where %s", id)
	}
	if _, p, value, ok := keys.DecodeUnique(key); ok {
		return fmt.Sprintf("unique %s %q", nameOf(known, p), value)
	}
	kind, _, p, rest, _ := keys.DecodeIndex(key)
	if p == keys.PropCreated || p == keys.PropModified {
		return fmt.Sprintf("%s %x", nameOf(known, p), rest)
	}
	if keys.Tail(key) != 7 {
		return fmt.Sprintf("key %x", key)
	}
	rest = rest[:len(rest)-8]
	switch kind {
	case keys.KindOrdered:
		return fmt.Sprintf("ordered %s %s", nameOf(known, p), formatValue(rest, false))
	case keys.KindWord:
		return fmt.Sprintf("word %s %q", nameOf(known, p), rest)
	case keys.KindGeo:
		return fmt.Sprintf("geo %s %x", nameOf(known, p), rest)
	case keys.KindComposite:
		text := fmt.Sprintf("composite %d", p)
		for _, c := range plan.Composites {
			for _, key := range c.Keys {
				if c.Number != uint32(p) {
					continue
				}
				end := keys.ValueEnd(rest, key.Desc)
				text += " " + formatValue(rest[:end], key.Desc)
				rest = rest[end:]
			}
		}
		return text
	}
	return fmt.Sprintf("key %x", key)
}

func formatValue(form []byte, desc bool) string {
	if desc {
		form = bytes.Clone(form)
		for i := 1; i < len(form); i++ {
			form[i] = ^form[i]
		}
	}
	v, cut, ok := keys.DecodeValue(form)
	text := "missing"
	switch v.Class {
	case entity.NumberClass:
		text = fmt.Sprint(v.Number.Float)
	case entity.StringClass:
		text = fmt.Sprintf("%q", v.String)
	case entity.BoolClass:
		text = fmt.Sprint(v.Bool)
	}
	if desc {
		text += "-"
	}
	if cut {
		text += "…"
	}
	if !ok {
		text = fmt.Sprintf("%x", form)
	}
	return text
}

// drawObject generates the JSON of a random entity from a small set of names and values.
func drawObject(t *rapid.T) []byte {
	scalar := rapid.SampledFrom([]string{`""`, `"a"`, `"A"`, `"b c"`, `null`, `1`, `1.0`, `2`, `true`, `{"lat":1,"lon":2}`, `{"x":"a"}`, `"` + strings.Repeat("long ", 100) + `"`})
	text := []byte("{")
	for _, name := range []string{"n", "other", "tags"} {
		switch rapid.IntRange(0, 2).Draw(t, name) {
		case 1:
			text = fmt.Appendf(text, "%q:%s,", name, scalar.Draw(t, "value"))
		case 2:
			text = fmt.Appendf(text, "%q:[%s],", name, strings.Join(rapid.SliceOfN(scalar, 0, 4).Draw(t, "values"), ","))
		}
	}
	return fmt.Appendf(text, `"username":%q}`, rapid.SampledFrom([]string{"ada", " ADA", "eve"}).Draw(t, "username"))
}

// TestDifferenceTransformsSet verifies, for random entities and plans, that applying the result of
// Difference to the first set produces the second.
func TestDifferenceTransformsSet(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		known := propertyIDs{}
		users := usersCollection(known)
		draw := func(label string) *Set {
			e := entity.Entity{ID: entity.ID{15: byte(rapid.IntRange(1, 2).Draw(t, label+" id"))}, Seq: 1, Rev: 1, JSON: drawObject(t)}
			plan := entity.IndexPlan{Generation: 1, All: rapid.Bool().Draw(t, "all"), None: rapid.IntRange(0, 5).Draw(t, "none") == 0, Fields: []string{"tags"}}
			if rapid.Bool().Draw(t, "composites") {
				plan.Composites = []entity.Composite{{Number: 1, Keys: []entity.CompositeKey{{Property: "n"}, {Property: "tags", Desc: true}}}}
			}
			var s Set
			if err := s.Build(&users, &plan, &e); err != nil {
				t.Fatal(err)
			}
			return &s
		}
		before, after := draw("before"), draw("after")
		got := map[string]string{}
		for i, e := range before.Entries() {
			if i > 0 && bytes.Compare(before.Entries()[i-1].Key, e.Key) >= 0 {
				t.Fatalf("key %x is not in order", e.Key)
			}
			got[string(e.Key)] = string(e.Value)
		}
		Difference(before, after,
			func(key []byte) {
				if _, ok := got[string(key)]; !ok || after.Has(key) {
					t.Fatalf("Difference unexpectedly removed key %x", key)
				}
				delete(got, string(key))
			},
			func(key, value []byte) {
				if old, ok := got[string(key)]; ok && old == string(value) {
					t.Fatalf("Difference rewrote unchanged key %x", key)
				}
				got[string(key)] = string(value)
			})
		for _, e := range after.Entries() {
			if got[string(e.Key)] != string(e.Value) {
				t.Fatalf("key %x has the wrong value", e.Key)
			}
		}
		if len(got) != len(after.Entries()) {
			t.Fatalf("%d entries, want %d", len(got), len(after.Entries()))
		}
	})
}

// omittedPaths returns the subset of the given paths that s records as omitted from the indexes.
func omittedPaths(s *Set, paths ...string) (left []string) {
	for _, path := range paths {
		bucket, mark := OmissionMark(path)
		for _, e := range s.Entries() {
			if kind, _, number, _, _ := keys.DecodeIndex(e.Key); kind == keys.KindLeftOut && uint32(number) == bucket && mark.In(e.Value) {
				left = append(left, path)
			}
		}
	}
	return left
}

func array(n int) string { return "[" + strings.TrimSuffix(strings.Repeat("1,", n), ",") + "]" }

func members(prefix string, n int) string {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, ",%q:%d", fmt.Sprint(prefix, i), i)
	}
	return b.String()[1:]
}

// TestSmallValuesStayIndexed verifies that small values are indexed even if the entity also has
// large values, and that the properties of very large JSON objects are omitted.
func TestSmallValuesStayIndexed(t *testing.T) {
	all := entity.IndexPlan{Generation: 1, All: true}
	pair := all
	pair.Composites = []entity.Composite{{Number: 1, Keys: []entity.CompositeKey{{Property: "a"}, {Property: "b"}}}}
	owned := all
	owned.Stamped = []string{"owner"}
	for _, tc := range []struct {
		name, json string
		plan       entity.IndexPlan
		left, kept string
	}{
		{"small", `{"a":1,"b":"x"}`, all, "", "a b"},
		{"values to the limit", `{"a":` + array(8191) + `,"b":1}`, all, "", "a b"},
		{"one more", `{"a":` + array(8192) + `,"b":1}`, all, "a", "b"},
		{"a text", `{"a":"` + strings.Repeat("x ", 150_000) + `","b":1}`, all, "a", "b"},
		{"ids in an object", `{"a":{` + members("id", 1001) + `},"b":1,"c":{"d":2}}`, all, "a.id0 a.id1000", "b c.d"},
		{"ids at the top", `{"a":1,"b":{"c":1},"owner":"x",` + members("id", 1001) + `}`, owned, "a id0 id1000", "b.c owner"},
		{"many objects", `{"a":{` + members("x", 900) + `},"b":{` + members("x", 901) + `},"c":1}`, all, "b.x0", "c a.x0"},
		{"properties outside the plan do not count toward the limits", `{"a":` + array(9000) + `,"b":` + array(8000) + `}`, entity.IndexPlan{Generation: 1, Fields: []string{"b"}}, "a", "b"},
		{"combinations to the limit", `{"a":[` + numbered(20) + `],"b":[` + numbered(50) + `]}`, pair, "", "a b"},
		{"one combination more", `{"a":[` + numbered(7) + `],"b":[` + numbered(143) + `],"c":1}`, pair, "a b", "c"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			var s Set
			known := propertyIDs{}
			users := usersCollection(known)
			if err := s.Build(&users, &tc.plan, &entity.Entity{Seq: 7, JSON: []byte(tc.json)}); err != nil {
				t.Fatal(err)
			}
			left, kept := strings.Fields(tc.left), strings.Fields(tc.kept)
			if tc.plan.All {
				if got := omittedPaths(&s, append(left, kept...)...); !slices.Equal(got, left) {
					t.Errorf("omitted paths = %q, want %q", got, left)
				}
			}
			if s.HasOmissions() != (tc.plan.All && len(left) > 0) {
				t.Errorf("HasOmissions() = %v", s.HasOmissions())
			}
			for _, path := range append(left, kept...) {
				number, has := known[path]
				has = has && slices.ContainsFunc(s.Uses(), func(u PropertyUse) bool { return u.Property == number })
				if want := slices.Contains(kept, path) || strings.HasPrefix(tc.name, "one combination"); has != want {
					t.Errorf("%s is indexed: %v", path, has)
				}
			}
		})
	}
}

func numbered(n int) string {
	list := make([]string, n)
	for i := range list {
		list[i] = fmt.Sprint(i)
	}
	return strings.Join(list, ",")
}

// TestOmissionsIgnoreMemberOrder verifies that reordering an entity's JSON properties does not
// change its index entries.
func TestOmissionsIgnoreMemberOrder(t *testing.T) {
	small := &Limits{Paths: 3, Weight: 200}
	plan := entity.IndexPlan{Generation: 1, All: true}
	rapid.Check(t, func(t *rapid.T) {
		var parts []string
		for i, n := range rapid.SliceOfN(rapid.IntRange(0, 6), 1, 8).Draw(t, "members") {
			parts = append(parts, fmt.Sprintf(`"p%d":%s`, i, rapid.SampledFrom([]string{"1", array(n), `"` + strings.Repeat("x", 20*n) + `"`, `{"z":0,` + members("m", n+1) + `}`}).Draw(t, "value")))
		}
		known := propertyIDs{}
		users := usersCollection(known)
		users.Limits = small
		var sets [2]Set
		for i := range sets {
			if err := sets[i].Build(&users, &plan, &entity.Entity{Seq: 7, JSON: []byte("{" + strings.Join(parts, ",") + "}")}); err != nil {
				t.Fatal(err)
			}
			parts = rapid.Permutation(parts).Draw(t, "order")
		}
		Difference(&sets[0], &sets[1], func(key []byte) { t.Fatalf("%x is missing", key) }, func(key, _ []byte) { t.Fatalf("%x was added or changed", key) })
	})
}

// pathSet is a [Visitor] that collects the paths of an entity.
type pathSet map[string]bool

func (p pathSet) Scalar(path []byte, _ *entity.Value) { p[string(path)] = true }
func (p pathSet) Point([]byte, float64, float64)      {}

// FuzzBuild verifies that every property of an entity is either indexed or recorded as omitted, and
// that Build never panics.
func FuzzBuild(f *testing.F) {
	f.Add([]byte(sample))
	f.Add([]byte(`{"a":{` + members("x", 9) + `},"b":[1,2,"c",{"d":true}],"กรุง":"กรุงเทพ","e.f":{"":1,"g":"` + strings.Repeat("x ", 99) + `"}}`))
	plan := entity.IndexPlan{Generation: 1, All: true}
	f.Fuzz(func(t *testing.T, json []byte) {
		var s Set
		known, paths := propertyIDs{}, pathSet{}
		users := usersCollection(known)
		users.Limits = &Limits{Paths: 5, Weight: 400}
		failed := Flatten(json, paths)
		if err := s.Build(&users, &plan, &entity.Entity{Seq: 7, JSON: json}); (err == nil) != (failed == nil) && !paths["refused"] {
			t.Fatalf("%v, %v", err, failed)
		} else if err != nil {
			return
		}
		for path := range paths {
			number, has := known[path]
			has = has && slices.ContainsFunc(s.Uses(), func(u PropertyUse) bool { return u.Property == number })
			if !has && len(omittedPaths(&s, path)) == 0 {
				t.Errorf("%q is neither indexed nor left out", path)
			}
		}
	})
}

func TestBuildReturnsPropertyErrors(t *testing.T) {
	var s Set
	users := usersCollection(propertyIDs{})
	if err := s.Build(&users, &entity.IndexPlan{Generation: 1, All: true}, &entity.Entity{JSON: []byte(`{"refused":1}`)}); !fault.Is(err, fault.IllegalArgument) {
		t.Error(err)
	}
}

// BenchmarkLarge measures Build for entities that are too large to be fully indexed.
func BenchmarkLarge(b *testing.B) {
	for name, json := range map[string]string{
		"text of 3.9 MB":         `{"a":"` + strings.Repeat("some words ", 350_000) + `"}`,
		"object of 100000 names": `{"a":{` + members("id", 100_000) + `}}`,
		"object of 400000 names": `{"a":{` + members("", 400_000) + `}}`,
	} {
		b.Run(name, func(b *testing.B) {
			var s Set
			users := usersCollection(propertyIDs{})
			for b.Loop() {
				if err := s.Build(&users, &entity.IndexPlan{Generation: 1, All: true}, &entity.Entity{JSON: []byte(json)}); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

func BenchmarkBuild(b *testing.B) {
	known := propertyIDs{}
	users := usersCollection(known)
	plan := entity.IndexPlan{Generation: 1, All: true}
	e := entity.Entity{ID: entity.ID{15: 1}, Seq: 7, Rev: 7, JSON: []byte(sample)}
	var s Set
	b.ReportAllocs()
	for b.Loop() {
		if err := s.Build(&users, &plan, &e); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(float64(len(s.Entries())), "entries")
}

func TestBuilderDoesNotRetainEntities(t *testing.T) {
	var s Set
	c := usersCollection(propertyIDs{})
	e := entity.Entity{Seq: 1, JSON: []byte(`{"a":"` + strings.Repeat("x ", 100) + `","b":"y z"}`)}
	if err := s.Build(&c, &entity.IndexPlan{Generation: 1, All: true}, &e); err != nil {
		t.Fatal(err)
	}
	b := &s.builder
	if words := strings.Join(b.words[:cap(b.words)], ""); words != "" || len(b.seen) > 0 {
		t.Errorf("words %q and %v are retained", words, b.seen)
	}
}
