package query

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// transcript returns all client-visible output for the first three pages of a request.
func (w *fixture) transcript(req Request) string {
	var b strings.Builder
	for range 3 {
		page, err := w.page(&req)
		if err != nil {
			return b.String() + err.Error()
		}
		for i := range page.Rows {
			fmt.Fprintf(&b, "%s at %v, ", page.Rows[i].Entity.ID, page.Rows[i].Distance)
		}
		fmt.Fprintf(&b, "cursor %q\n", page.Cursor)
		if req.Cursor = page.Cursor; req.Cursor == "" {
			break
		}
	}
	return b.String()
}

// TestHiddenEntitiesDoNotAffectResults runs the same random requests over three data sets that
// differ only in hidden entities. Rows, page boundaries, cursors and errors must be equal.
func TestHiddenEntitiesDoNotAffectResults(t *testing.T) {
	for seed := range uint64(rounds(6)) {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			m := newGenerator(7600 + seed)
			m.large = seed%3 == 0
			m.compareHidden(newFixture(t).withSmallLimits(seed%2 == 1))
		})
	}
}

func (m generator) compareHidden(w *fixture) {
	viewer := pick(m, w.populate(&m, 3, 3)[2:]...)
	k := w.addCollection("things", "thing")
	m.changeSettings(k)
	m.fill(k, 80)
	hidden := func() (list []*doc) {
		for _, d := range k.sorted() {
			if !w.naiveCanRead(viewer, d) {
				list = append(list, d)
			}
		}
		return list
	}
	for n := 0; n < 10 || n > len(k.docs)-10; n = len(hidden()) {
		w.commit(func(b *storage.Batch) { m.rule(b, k) })
	}
	near := entity.End{Collection: k.id, Seq: 1 << 20}
	feed := List{Owner: near, List: keys.Feed}
	attach := func(b *storage.Batch, d *doc) {
		w.connect(b, near, entity.VerbID(1+m.IntN(2)), k.end(d))
		w.list(b, feed, d.Seq, int64(m.IntN(20)), true)
	}
	w.commit(func(b *storage.Batch) {
		for _, d := range k.sorted() {
			attach(b, d)
		}
	})

	requests := make([]Request, testscale.Pick(12, 40))
	for i := range requests {
		req := Request{From: k.source(), For: viewer, Query: mustParse(w.t, m.query(k)), OldestFirst: m.oneIn(4), Limit: pick(m, 1, 3, 10, 100)}
		switch m.IntN(6) {
		case 0:
			req.Edges = &Edges{Near: near, Direction: keys.Outbound, Verbs: []entity.VerbID{1, 2}, Collection: w.collection}
		case 1:
			req.List = &feed
		}
		if hasCapacity := 1000 * (1 + m.IntN(4)); m.oneIn(3) {
			req.HasCapacity = func(_, bytes int) bool { return bytes < hasCapacity }
		}
		if m.oneIn(8) {
			req.Query = mustParse(w.t, fmt.Sprintf("direct %s, %s, n%d", pick(m, k.sorted()...).ID, pick(m, hidden()...).ID, hidden()[0].Seq))
			req.HasCapacity = nil
		}
		requests[i] = req
	}
	want := map[[2]int]string{}
	compare := func(state string) {
		for i, req := range requests {
			for _, limit := range []int{1_000_000, 100} {
				m.tune(w)
				w.engine.cfg.MaxKeys, w.engine.cfg.MaxSet, w.engine.cfg.PageBytes, w.engine.tune.maxUnindexed = limit, limit, limit, limit
				got, key := w.transcript(req), [2]int{i, limit}
				if first, ok := want[key]; ok && got != first {
					w.t.Fatalf("%s under %s, limits %d, %s:\n%s\nwant:\n%s", req.Query, k.settings.Rules[entity.RuleRead].Text, limit, state, got, first)
				}
				want[key] = got
			}
		}
	}
	compare("at first")
	w.commit(func(b *storage.Batch) {
		for _, d := range hidden() {
			k.remove(b, d)
		}
	})
	compare("without hidden entities")
	w.commit(func(b *storage.Batch) {
		for range 400 {
			if d := m.add(b, k); w.naiveCanRead(viewer, d) {
				k.remove(b, d)
			} else {
				attach(b, d)
			}
		}
	})
	compare("with other hidden entities")
}

// notes returns a collection of n entities with the read rule "owner = ${user} or shared = true".
// The callback returns the properties of the i-th entity.
func notes(t *testing.T, n int, composites [][]string, note func(i int) string) *testCollection {
	w := newFixture(t)
	k := w.notesWithRule("owner = ${user} or shared = true")
	for i, names := range composites {
		x := entity.Composite{Number: uint32(i + 1)}
		for _, name := range names {
			x.Keys = append(x.Keys, entity.CompositeKey{Property: name})
		}
		k.settings.Plan.Composites = append(k.settings.Plan.Composites, x)
	}
	w.commit(func(b *storage.Batch) {
		k.putSettings(b)
		for i := range n {
			k.add(b, entity.ID{3, byte(i >> 8), byte(i)}, int64(i), int64(i), "{"+note(i)+"}")
		}
	})
	return k
}

// TestRestrictedPlansUseRuleIndexes verifies that, if an index can serve the query, the cost of a
// page does not grow with the number of hidden or readable entities.
func TestRestrictedPlansUseRuleIndexes(t *testing.T) {
	const n = 4000
	few, many := Viewer{User: entity.ID{1}}, Viewer{User: entity.ID{2}}
	k := notes(t, n, [][]string{{"owner", "score"}, {"shared", "score"}, {"owner", "mix"}, {"owner", "a", "b"}, {"shared", "a", "b"}}, func(i int) string {
		owner := entity.ID{3}
		if i%400 == 0 {
			owner = few.User
		} else if i < n/2 {
			owner = many.User
		}
		return fmt.Sprintf(`"owner":%q,"shared":%t,"score":%d,"mix":%[3]d,"n":%[3]d,"a":%d,"b":%d,"at":{"lat":1,"lng":%g}`,
			owner, i%1000 == 1, i, i%2, (i+1)%2, float64(i)/1000)
	})
	for _, tc := range []struct {
		viewer     Viewer
		query      string
		rows, keys int
	}{
		{few, "", 10, 50},
		{few, "n > 0 order by n desc", 10, 100},
		{few, "at within 9000000 of 1, 2", 10, 100},
		{many, "", 10, 50},
		{many, "n = 7", 1, 50},
		{many, "a = 1 and b = 1", 0, 50},
		{many, "order by score desc", 10, 150},
		{many, "order by mix desc", 10, 1000},
		{many, "order by n", 10, 500},
		{many, "order by created", 10, 500},
		{many, "n < 5", 4, 500},
		{many, "n < 5 or n > 3998 order by a, b", 4, 1000},
		{many, "at within 900000 of 1, 1", 10, 1000},
	} {
		page, err := k.w.page(&Request{From: k.source(), For: tc.viewer, Limit: 10, Query: mustParse(t, tc.query)})
		if err != nil {
			t.Fatalf("%q: %v", tc.query, err)
		}
		if len(page.Rows) != tc.rows || page.Examined > tc.keys {
			t.Errorf("%q: got %d rows for %d keys, want %d for at most %d", tc.query, len(page.Rows), page.Examined, tc.rows, tc.keys)
		}
	}
}

// TestOneHiddenKeyDoesNotSelectThePlan verifies that a hidden entity cannot make a query switch to
// a full scan, which would reveal that the entity exists. The test queries a range that is close to
// the size at which the planner would switch plans if there were no read rule. Extending the range
// to include the hidden entity must cost at most one extra time slice.
func TestOneHiddenKeyDoesNotSelectThePlan(t *testing.T) {
	const n, secret = 3000, 5000
	viewer := Viewer{User: entity.ID{1}}
	k := notes(t, n, nil, func(i int) string {
		if i == n-1 {
			return fmt.Sprintf(`"pin":%d`, secret)
		}
		return fmt.Sprintf(`"owner":%q,"pin":%d`, viewer.User, i)
	})
	// The length of a time slice is normally randomized. Use the minimum length, which leaves no
	// room for variation, so that the test is deterministic.
	k.w.engine.tune.baseSlice, k.w.engine.tune.rivalSlice = 1, 1
	for padding := 120; padding < 130; padding++ {
		var examined [2]int
		for i := range examined {
			q := fmt.Sprintf("(pin < %d or pin > %d) order by missing, other", padding, secret-i)
			page, err := k.w.page(&Request{From: k.source(), For: viewer, Limit: 1, Query: mustParse(t, q)})
			if err != nil {
				t.Fatal(err)
			}
			examined[i] = page.Examined
		}
		if d := examined[1] - examined[0]; d < 0 || d > 12 {
			t.Errorf("padding %d: %d keys without the hidden key, %d with it", padding, examined[0], examined[1])
		}
	}
}

// TestRepeatedComparisonsDoNotMultiplyHiddenKeys verifies that a query that correctly guesses a
// hidden value costs about the same as a query with a wrong guess, even if it repeats the
// comparison many times.
func TestRepeatedComparisonsDoNotMultiplyHiddenKeys(t *testing.T) {
	const n, secret = 1000, 5000
	viewer := Viewer{User: entity.ID{1}}
	k := notes(t, n, nil, func(i int) string {
		if i == n/2 {
			return fmt.Sprintf(`"pin":%d`, secret)
		}
		return fmt.Sprintf(`"owner":%q,"a":%d`, viewer.User, i%100)
	})
	k.w.engine.tune.baseSlice, k.w.engine.tune.rivalSlice = 1, 1
	for _, text := range []string{
		strings.Repeat("pin = GUESS or ", 100) + "pin = GUESS",
		strings.Repeat("pin >= GUESS or ", 100) + "pin >= GUESS",
		"(" + anyOfN(100, "a = %d") + ") and pin = GUESS",
	} {
		var examined [2]int
		for i := range examined {
			q := mustParse(t, strings.ReplaceAll(text, "GUESS", strconv.Itoa(secret+i)))
			page, err := k.w.page(&Request{From: k.source(), For: viewer, Limit: 1, Query: q})
			if err != nil {
				t.Fatal(err)
			}
			examined[i] = page.Examined
		}
		if examined[0] > examined[1]+12 {
			t.Errorf("%.30s: %d keys for the correct guess, %d for a wrong one", text, examined[0], examined[1])
		}
	}
}

// TestHiddenEntitiesNeedNoMemory verifies that a caller who has exhausted their memory quota cannot
// detect hidden entities through a 503 response.
func TestHiddenEntitiesNeedNoMemory(t *testing.T) {
	viewer := Viewer{User: entity.ID{1}}
	points := strings.Repeat(`{"lat":1,"lng":1.001},`, 10) + `{"lat":1,"lng":1}`
	k := notes(t, 40, nil, func(i int) string {
		if i%4 == 0 {
			return fmt.Sprintf(`"owner":%q,"name":"n%d","pin":%[2]d,"at":{"lat":1,"lng":1}`, viewer.User, i)
		}
		return fmt.Sprintf(`"name":"n%d","pin":[%s],"at":[%s],"padding":%s`, i, numberList(200), points, padding(64<<10))
	})
	near := k.end(k.sorted()[0])
	k.w.commit(func(b *storage.Batch) {
		for _, d := range k.sorted() {
			k.w.connect(b, near, 1, k.end(d))
			k.w.list(b, List{Owner: near, List: keys.Feed}, d.Seq, 1, true)
		}
	})
	k.w.engine.cfg.Budget, k.w.engine.tune.baseSlice = exhaustedBudget().get, 1
	for _, text := range []string{"", "pin < 1000", "order by pin", "at within 1000 of 1, 1", "direct n0, n1"} {
		for source, req := range map[string]Request{
			"collection":  {},
			"feed":        {List: &List{Owner: near, List: keys.Feed}},
			"connections": {Edges: &Edges{Near: near, Direction: keys.Outbound, Verbs: []entity.VerbID{1}, Collection: k.w.collection}},
		} {
			req.From, req.For, req.Limit, req.Query = k.source(), viewer, 20, mustParse(t, text)
			if page, err := k.w.page(&req); err != nil || len(page.Rows) == 0 {
				t.Errorf("%q over the %s: error %v; want rows", text, source, err)
			}
		}
	}
}

// TestRivalsReleaseMemory verifies that competing plans release their memory reservations
// regardless of which plan finishes first.
func TestRivalsReleaseMemory(t *testing.T) {
	k := notes(t, 20, nil, func(i int) string { return fmt.Sprintf(`"shared":true,"n":%d,"padding":%s`, i, padding(40<<10)) })
	memory := &testBudget{}
	k.w.engine.cfg.Budget = memory.get
	for _, text := range []string{"order by n", "n > 0 order by missing, n", "n < 2"} {
		if _, err := k.w.page(&Request{From: k.source(), Limit: 2, Query: mustParse(t, text)}); err != nil || memory.held != 0 {
			t.Errorf("%q: error %v, %d bytes leaked", text, err, memory.held)
		}
	}
}

// TestRestrictedSearchHasTimeLimit verifies that a search is limited in time if a read rule applies
// to it, because streams and background tasks have no request deadline.
func TestRestrictedSearchHasTimeLimit(t *testing.T) {
	k := notes(t, checkEvery, nil, func(int) string { return `"shared":true` })
	k.w.engine.cfg.MaxTime = -1
	if _, err := k.w.page(&Request{From: k.source(), Limit: 1, Query: mustParse(t, "not a = 1 order by a")}); !fault.Is(err, fault.QueryTooCostly) {
		t.Errorf("got %v, want a rejection", err)
	}
	if _, err := k.w.page(&Request{From: k.source(), For: Unrestricted, Limit: 1}); err != nil {
		t.Errorf("the limit applies to an administrator: %v", err)
	}
}

func TestScopeMatcherAppliesPatternsOnlyToReadableEntities(t *testing.T) {
	k := notes(t, 2, nil, func(i int) string { return fmt.Sprintf(`"shared":%t,"a":"%s"`, i == 0, strings.Repeat("x", 200_000)) })
	v := k.w.state.View(testPartition)
	defer v.Close()
	scope, err := NewScope(v, testApp, k.source(), mustParse(t, "a = 'x*"+strings.Repeat("?", 1000)+"y*'"), Viewer{})
	if err != nil {
		t.Fatal(err)
	}
	for i, d := range k.sorted() {
		m := &stoppingMeter{}
		if _, err := NewScopeMatcher([]*Scope{scope}, m).Match(&d.Entity); err != nil || (m.pauses > 1) != (i == 0) {
			t.Errorf("entity %d: error %v after %d pauses", i, err, m.pauses)
		}
	}
}

// TestRestrictedSearchHasRandomKeyLimit verifies that the same query sometimes exceeds the limit
// and sometimes does not, so that a failure does not identify a hidden key.
func TestRestrictedSearchHasRandomKeyLimit(t *testing.T) {
	k := notes(t, 10, nil, func(int) string { return `"shared":true` })
	for margin, want := range map[int]string{0: "map[false:true]", maxKeyMargin / 2: "map[false:true true:true]", maxKeyMargin: "map[true:true]"} {
		rejected := map[bool]bool{}
		for range 50 {
			_, err := k.w.page(&Request{From: k.source(), Limit: 10, SpentRestricted: k.w.engine.cfg.MaxKeys + margin})
			rejected[fault.Is(err, fault.QueryTooCostly)] = true
		}
		if got := fmt.Sprint(rejected); got != want {
			t.Errorf("%d keys above the limit: got the rejections %s, want %s", margin, got, want)
		}
	}
}
