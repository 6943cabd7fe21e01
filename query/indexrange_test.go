package query

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

func rangeTeam(n int) entity.ID { return entity.ID{7, byte(n)} }

// memberOfFirst returns the user who belongs to the first n teams of a [rangeCollection].
func memberOfFirst(n int) Viewer { return Viewer{User: entity.ID{8, byte(n)}} }

// rangeCollection creates three teams, their members, and a collection with a rule and indexes.
func rangeCollection(w *fixture, rule string, indexes ...string) *testCollection {
	const verb = 9
	users, groups, k := w.addCollection("users", "user"), w.addCollection("groups", "group"), w.notesWithRule(rule)
	k.rule, _ = ql.ParseRule(rule)
	k.settings.Plan.MarksRepeats, w.groups = true, map[entity.ID][]entity.ID{}
	for i, text := range indexes {
		x := entity.Composite{Number: uint32(i + 1)}
		for key := range strings.SplitSeq(text, ", ") {
			name, desc := strings.CutSuffix(key, " desc")
			x.Keys = append(x.Keys, entity.CompositeKey{Property: name, Desc: desc})
		}
		k.settings.Plan.Composites = append(k.settings.Plan.Composites, x)
	}
	w.commit(func(b *storage.Batch) {
		k.putSettings(b)
		b.Set(keys.AppendName(nil, testPartition, testApp, keys.Verbs, entity.VerbGroups), binary.AppendUvarint(nil, verb))
		for n := range 3 {
			groups.add(b, rangeTeam(n), 1, 1, "{}")
			d := users.add(b, memberOfFirst(n+1).User, 1, 1, "{}")
			d.HasOut = true
			b.Set(keys.AppendEntity(nil, testPartition, testApp, users.id.FirstStorage(), d.Seq), entity.AppendRecord(nil, &d.Entity))
			for _, g := range groups.sorted() {
				w.connect(b, users.end(d), verb, groups.end(g))
				w.groups[d.ID] = append(w.groups[d.ID], g.ID)
			}
		}
	})
	return k
}

// rangeIssues returns n issues that alternate between three teams.
func rangeIssues(t testing.TB, n int) *testCollection {
	k := rangeCollection(newFixture(t), "team = ${groups}", "team, due", "team, number desc", "team, created",
		"team, priority, number desc", "team, status", "team, status, created")
	k.w.commit(func(b *storage.Batch) {
		for i := range n {
			due := []string{"1", "null"}[bit(i < 3)]
			text := fmt.Sprintf(`{"team":%q,"number":%d,"priority":%d,"status":"s%d","due":%s,"other":%[5]s}`, rangeTeam(i%3), i/3, i%5, i%4, due)
			k.add(b, entity.ID{9, byte(i >> 16), byte(i >> 8), byte(i)}, int64(i), int64(i), text)
		}
	})
	return k
}

// checkAgainstScan compares the first page of a request, or its aggregate, with the result of
// evaluating every entity. It returns the number of keys examined without the total.
func (k *testCollection) checkAgainstScan(viewer Viewer, text string, offset int) int {
	w := k.w
	w.t.Helper()
	req := Request{From: k.source(), For: viewer, Query: mustParse(w.t, text), Limit: 10, Offset: offset, MaxGroups: 1000, Total: !strings.HasPrefix(text, "select")}
	what := fmt.Sprintf("%q at offset %d for %v (%+v)", text, offset, viewer, w.engine.tune)
	page, err := w.page(&req)
	if err != nil {
		w.t.Fatalf("%s: %v", what, err)
	}
	matches := w.naive(&req, planOf)
	if page.Aggregation == nil {
		if d := difference(page.Rows, matches[min(offset, len(matches)):min(offset+req.Limit, len(matches))]); d != "" || int(*page.Total) != len(matches) {
			w.t.Fatalf("%s: got a total of %d, want %d; %s", what, *page.Total, len(matches), d)
		}
		req.Total = false
		page, err = w.page(&req)
		w.must(err)
		return page.Examined
	}
	a := (&search{cfg: &w.engine.cfg, req: &req, execution: &execution{meter: searchMeter{ctx: w.t.Context(), limit: math.MaxInt32}}}).newAggregation()
	for _, c := range matches {
		if err := a.add(&c.doc.Entity, k.typ, uint64(c.doc.Seq)); err != nil {
			w.t.Fatal(err)
		}
	}
	got, _ := page.Aggregation.Rows(1000)
	if want, _ := a.Rows(1000); !slices.Equal(got, want) {
		w.t.Fatalf("%s:\n got %s\nwant %s", what, got, want)
	}
	return page.Examined
}

// TestQueriesReadOnlyTheirRanges bounds the examined keys, which include the loaded entities.
func TestQueriesReadOnlyTheirRanges(t *testing.T) {
	const week = "created >= 300 and created < 600" // 100 of the 500 issues in each team
	k := rangeIssues(t, 1500)
	team := fmt.Sprintf("team = '%s'", rangeTeam(0))
	for _, tc := range []struct {
		outputs, condition, suffix string
		offset, keysPerTeam        int
	}{
		{"", "due is null", "", 0, 12},
		{"", "other is null", "", 0, 12},
		{"count(*)", "due is null", "", 0, 12},
		{"count(*)", "other is null", "", 0, 12},
		{"max(number)", "", "", 0, 4},
		{"min(number), max(created)", "", "", 0, 10},
		{"max(created)", week, "", 0, 5},
		{"count(*)", week, "", 0, 102},
		{"count(*), max(created)", week, "", 0, 103},
		{"sum(number), max(priority)", week, "", 0, 340},
		{"status, count(*)", "", "group by status", 0, 506},
		{"status, count(*), min(created)", week, "group by status", 0, 120},
		{"", week, "", 0, 140},
		{"", week, "order by created", 0, 25},
		{"", "", "", 400, 425},
		{"", "", "order by number desc", 400, 425},
		{"", "", "order by created", 400, 425},
		{"", "", "order by priority, number desc", 0, 22},
	} {
		check := func(viewer Viewer, condition string, teams int) {
			text := tc.suffix
			if all := slices.DeleteFunc([]string{condition, tc.condition}, func(s string) bool { return s == "" }); len(all) > 0 {
				text = "where " + strings.Join(all, " and ") + " " + text
			}
			if tc.outputs != "" {
				text = "select " + tc.outputs + " " + text
			}
			if got := k.checkAgainstScan(viewer, text, tc.offset); got > teams*tc.keysPerTeam {
				t.Errorf("%q at offset %d for %v: examined %d keys, want at most %d", text, tc.offset, viewer, got, teams*tc.keysPerTeam)
			}
		}
		check(memberOfFirst(1), "", 1)
		check(memberOfFirst(2), "", 2)
		check(memberOfFirst(3), team, 1)
		check(Unrestricted, team, 1)
	}
	for _, text := range []string{"other is null", "select count(*) where other is null", "select min(number), max(number)"} {
		if got := k.checkAgainstScan(Unrestricted, text, 0); got > 20 {
			t.Errorf("%q without a composite index: examined %d keys, want at most 20", text, got)
		}
	}
}

func TestReadableRangesTouchNoHiddenEntity(t *testing.T) {
	k := rangeIssues(t, 90)
	measure := func() (examined []int) {
		for _, text := range []string{"select max(number)", "select count(*) where created > 9", "created < 9", "due is null", "order by number"} {
			examined = append(examined, k.checkAgainstScan(memberOfFirst(2), text, 2))
		}
		return examined
	}
	before := measure()
	k.w.commit(func(b *storage.Batch) {
		for i := range 90 {
			k.add(b, entity.ID{10, byte(i)}, int64(i), int64(i), fmt.Sprintf(`{"team":%q,"number":%d}`, rangeTeam(2), i))
		}
	})
	if after := measure(); !slices.Equal(before, after) {
		t.Errorf("examined %v keys, but %v with more hidden entities", before, after)
	}
}

// TestRandomIndexRanges covers arrays, long strings, objects, overlapping branches, partially
// indexed entities and an index that is being built.
func TestRandomIndexRanges(t *testing.T) {
	rules := []string{"team = ${groups}", "team = ${groups} or b = 1", "team = ${groups}", "team = ${groups} and n > 1", "team = ${groups} and b = 1"}
	for seed := range 5 * rounds(4) {
		t.Run(strconv.Itoa(seed), func(t *testing.T) {
			m := newGenerator(uint64(13900 + seed))
			names := []string{"a", "n", "s", "g", "created", "modified"}
			m.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
			var indexes []string
			for _, first := range []string{"team", "b", "team, b"} {
				for _, columns := range [][]string{names[:1], names[:2], names[1:3]} {
					indexes = append(indexes, first+", "+strings.Join(columns, pick(m, ", ", " desc, "))+pick(m, "", " desc"))
				}
			}
			k := rangeCollection(newFixture(t).withSmallLimits(seed%4 == 3), rules[seed%5], indexes...)
			k.w.commit(func(b *storage.Batch) {
				for i := range 90 {
					team := fmt.Sprintf("[%q]", rangeTeam(i%4))
					if seed%2 == 0 {
						team = fmt.Sprintf("[%q,%q]", rangeTeam(i%4), rangeTeam(m.IntN(4)))
					}
					text := fmt.Sprintf(`{"team":%s,"b":%d,"a":%s,"n":%s,"s":%s,"g":%s}`, team, m.IntN(2), m.value(), m.number(),
						pick(m, m.text(), m.text(), `{"latitude":1,"longitude":1}`, "null"), pick(m, `"ant"`, `"Ant"`, "1", "2", "true", "null", `{"x":1}`))
					k.add(b, entity.ID{9, byte(i)}, int64(1000+m.IntN(30)), int64(1000+m.IntN(30)), text)
				}
				if plan := k.settings.Plan; seed%3 == 0 {
					plan.Composites = append(slices.Clip(plan.Composites), entity.Composite{Number: 99, Keys: []entity.CompositeKey{{Property: "team"}, {Property: names[1]}}})
					k.setPlan(b, plan)
				}
			})
			for range testscale.Pick(15, 80) {
				if k.w.engine.tune = defaultTuning(); m.oneIn(4) {
					m.tune(k.w)
				}
				m.checkRangeQuery(k, pick(m, names[:2], names[1:3]))
			}
		})
	}
}

// checkRangeQuery checks a random page and aggregate on two adjacent properties of an index.
func (m generator) checkRangeQuery(k *testCollection, columns []string) {
	viewer, conditions := pick(m, Unrestricted, memberOfFirst(1), memberOfFirst(2), memberOfFirst(3)), []string{"type = 'note'"}
	if viewer == Unrestricted && !m.oneIn(4) || m.oneIn(5) {
		conditions = append(conditions, fmt.Sprintf("team in ('%s'%s)", rangeTeam(m.IntN(3)), pick(m, "", "", ", '"+rangeTeam(0).String()+"'")))
	}
	for _, name := range columns {
		if value := m.literal(name, k); m.oneIn(3) {
			conditions = append(conditions, name+pick(m, " is null", " = 1", " > "+value, " <= "+value, " = "+value))
		} else if m.oneIn(12) {
			conditions = append(conditions, pick(m, "not ("+name+" is null)", "("+name+" is null or b = 1)"))
		}
	}
	where := "where " + strings.Join(conditions, " and ")
	order := " order by " + strings.Join(pick(m, columns[:1], columns[1:], columns), pick(m, ", ", " desc, ")) + pick(m, "", " desc")
	text := where + pick(m, "", order, order)
	k.checkAgainstScan(viewer, text, m.IntN(20))
	k.w.compare(m, Request{From: k.source(), For: viewer, Query: mustParse(k.w.t, text), OldestFirst: m.oneIn(3)}, text)
	outputs := strings.ReplaceAll(pick(m, "count(*)", "min(#)", "max(#), min(#)", "count(*), sum(#), max(#)", "count(*), min(#)"), "#", pick(m, columns...))
	k.checkAgainstScan(viewer, "select "+outputs+" "+where, 0)
	k.checkAgainstScan(viewer, fmt.Sprintf("select %s, %s %s group by %[1]s", columns[0], outputs, where), 0)
}

func BenchmarkIndexRanges(b *testing.B) {
	k := rangeIssues(b, 30_000)
	for text, offset := range map[string]int{
		"select status, count(*) group by status": 0, "select count(*)": 0, "select max(number)": 0, "due is null": 0,
		"created >= 9000 and created < 12000": 0, "order by priority, number desc": 0, "order by number desc": 9000, "select *": 9000,
	} {
		b.Run(text, func(b *testing.B) {
			req := Request{From: k.source(), For: memberOfFirst(1), Query: mustParse(b, text), Limit: 20, Offset: offset, MaxGroups: 10}
			for b.Loop() {
				if _, err := k.w.page(&req); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

func TestAggregatesAvoidExpensiveRanges(t *testing.T) {
	k := rangeCollection(newFixture(t), "team = ${groups}", "a, b, tags")
	k.w.engine.cfg.MaxSet = 20
	k.w.commit(func(b *storage.Batch) {
		for i := range 2000 {
			k.add(b, entity.ID{9, byte(i >> 8), byte(i)}, int64(i), int64(i), fmt.Sprintf(`{"a":%d,"b":%d,"tags":[0,1,2,3,4,5,6,7,8,9]}`, i/1900, i))
		}
	})
	for _, text := range []string{"select min(created) where a = 1", "select count(*) where a = 1 and b >= 1900"} {
		if got := k.checkAgainstScan(Viewer{unrestricted: true}, text, 0); got > 500 {
			t.Errorf("%s examined %d keys for 100 matches", text, got)
		}
	}
}

// The client compares a Date both as a number and as a string.
func TestTimeInTwoFormsUsesCompositeRange(t *testing.T) {
	for _, form := range []string{"%d", `"2027-%04d"`} {
		k := newFixture(t).notesWithRule("owner = ${user}")
		k.settings.Plan.Composites = []entity.Composite{{Number: 1, Keys: []entity.CompositeKey{{Property: "owner"}, {Property: "start"}}}}
		k.w.commit(func(b *storage.Batch) {
			k.putSettings(b)
			for i := range 900 {
				k.add(b, entity.NewID(), 1, 1, fmt.Sprintf(`{"owner":%q,"start":`+form+`}`, searchOwner.User, i))
			}
		})
		q := mustParse(t, "(start >= 800 or start >= '2027-0800' and start < ':') order by start")
		page, err := k.w.page(&Request{From: k.source(), For: searchOwner, Query: q, Limit: 10})
		if err != nil {
			t.Fatal(err)
		}
		if len(page.Rows) != 10 || page.Rows[0].Entity.Seq != 801 || page.Examined > 40 {
			t.Errorf("form %s: examined %d keys for %d rows", form, page.Examined, len(page.Rows))
		}
	}
}
