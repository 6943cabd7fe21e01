package index

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/storage/entity"
)

// randomVersions returns two similar JSON values. At depth 0, they are objects. Different keys can
// have the same path.
func randomVersions(r *rand.Rand, depth int) (before, after string) {
	pick := func(list ...string) string { return list[r.IntN(len(list))] }
	if depth > 0 && r.IntN(12) == 0 {
		before, _ = randomVersions(r, depth)
		after, _ = randomVersions(r, depth)
		return before, after
	}
	if depth > 0 && r.IntN(depth+2) > 0 {
		before = pick(`1`, `2`, `"3"`, `1e300`, `true`, `null`, `""`, `"ant"`, `"Ant bee"`, `"bee\ncat"`, `"北京 café ﷺ"`,
			`"กรงเทพมหานครกขคงจฉชซ"`, `"`+strings.Repeat("a ", 60)+`é"`)
		return before, before
	}
	isObject := depth == 0 || r.IntN(3) > 0
	var a, b []string
	for range r.IntN(6) {
		key := ""
		if isObject {
			key = `"` + pick("a", "A", `\u0061`, "b", "ab", "a.b", "c", "", "lat", "lng", "lat", "lng") + `":`
		}
		x, y := randomVersions(r, depth+1)
		if r.IntN(12) > 0 {
			a = append(a, key+x)
		}
		if r.IntN(12) > 0 {
			b = append(b, key+y)
		}
	}
	if r.IntN(8) == 0 {
		slices.Reverse(b)
	}
	if before, after = strings.Join(a, ","), strings.Join(b, ","); isObject {
		return "{" + before + "}", "{" + after + "}"
	}
	return "[" + before + "]", "[" + after + "]"
}

// describeUpdate lists everything that an update derives from two sets.
func describeUpdate(before, after *Set) (lines []string) {
	Difference(before, after,
		func(key []byte) { lines = append(lines, "-"+string(key)) },
		func(key, value []byte) { lines = append(lines, "+"+string(key), string(value)) })
	for _, s := range []*Set{before, after} {
		for _, use := range s.Uses() {
			if slices.Contains(before.Uses(), use) != slices.Contains(after.Uses(), use) {
				lines = append(lines, fmt.Sprint(use))
			}
		}
		lines = append(lines, fmt.Sprint(s.HasOmissions(), s.OmittedRequired(), s.CompositeBytes()))
	}
	return lines
}

// compareWithFullBuild checks an update under a random plan, and reports whether it skipped values.
func compareWithFullBuild(t *testing.T, r *rand.Rand, before, after string) bool {
	c := Collection{Properties: propertyIDs{}, Meter: new(work.Meter)}
	if r.IntN(2) == 0 {
		c.Limits = &Limits{Paths: 2 + r.IntN(6), Weight: 100 + r.IntN(300)}
	}
	plan := entity.IndexPlan{Generation: 1, All: r.IntN(4) > 0, Fields: []string{"a", "a.b", "c"}, MarksRepeats: true}
	plan.Composites = []entity.Composite{{Number: 9, Keys: []entity.CompositeKey{{Property: "c"}, {Property: "a.b"}}}}[:r.IntN(2)]
	for i, path := range []string{"a", "a.b", "a.lat"}[:r.IntN(4)] {
		plan.Constraints = append(plan.Constraints, entity.Constraint{Number: uint32(i + 1), Kind: entity.SearchConstraint, AllScripts: true, Properties: []string{path}})
	}
	amended := plan
	amended.Required = []string{"a"}[:r.IntN(2)]
	var a, b Set
	build := func() error {
		_ = a.Build(&c, &plan, &entity.Entity{Seq: 1, Rev: 1, JSON: []byte(before)}) // Stored JSON may be malformed.
		*c.Meter = work.Meter{}
		return b.Build(&c, &amended, &entity.Entity{Seq: 1, Rev: 2, JSON: []byte(after)})
	}
	var changes Changes
	if ok, _ := changes.Compare(nil, []byte(before), []byte(after)); !ok || build() != nil {
		return false
	}
	want, fullCost := describeUpdate(&a, &b), c.Meter.Used()
	c.Changes = &changes
	if err := build(); err != nil {
		t.Fatal(err)
	}
	if bound := c.Meter.Used() + b.SkippedCost(); bound < fullCost {
		t.Fatalf("%s costs %d, which exceeds the bound %d", after, fullCost, bound)
	}
	if !Comparable(&a, &b) {
		return false
	}
	if got := describeUpdate(&a, &b); !slices.Equal(got, want) {
		t.Fatalf("from %s to %s with limits %v:\n%q\nwant:\n%q", before, after, c.Limits, got, want)
	}
	return b.SkippedCost() > 0
}

func TestSkippingUnchangedValuesMatchesFullBuild(t *testing.T) {
	const rounds = 10_000
	r, skipped := rand.New(rand.NewPCG(1, 2)), 0
	for range rounds {
		if before, after := randomVersions(r, 0); compareWithFullBuild(t, r, before, after) {
			skipped++
		}
	}
	if skipped < rounds/3 {
		t.Errorf("only %d of %d updates skipped a value", skipped, rounds)
	}
}

func FuzzChanges(f *testing.F) {
	f.Add(`{"a":{"lat":"1","lng":2}}`, `{"a":{"lat":"1","lng":2,"b":3}}`)
	f.Add(`{"b":[1,,2],"a":"x y"}`, `{"b":1,"a":"x y"}`)
	f.Fuzz(func(t *testing.T, before, after string) {
		for seed := range uint64(8) {
			compareWithFullBuild(t, rand.New(rand.NewPCG(seed, 0)), before, after)
		}
	})
}
