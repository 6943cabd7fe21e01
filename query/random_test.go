package query

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// rounds returns the number of seeds that a randomized test should use. The result is n for a full
// test run and smaller otherwise. If the environment variable TEST_ROUNDS is set, the result is
// multiplied by its value.
func rounds(n int) int {
	n = testscale.Pick(max(2, n/5), n)
	if more, err := strconv.Atoi(os.Getenv("TEST_ROUNDS")); err == nil {
		return n * more
	}
	return n
}

// generator creates random entities and queries from a shared vocabulary, so that queries often
// match.
type generator struct {
	*rand.Rand
	people []entity.ID // IDs of the users and groups that can own entities
	// If large is set, the generator pads some entities to a large size, and generates index plans
	// that require certain properties to be indexed even in large entities.
	large bool
}

func newGenerator(seed uint64) generator { return generator{Rand: rand.New(rand.NewPCG(seed, 0))} }

func pick[T any](m generator, list ...T) T { return list[m.IntN(len(list))] }

func (m generator) oneIn(in int) bool { return m.IntN(in) == 0 }

var (
	someWords = []string{"ant", "bee", "Cat", "dog", "eel", "fox", "gnu", "ant_bee", "กรุง", "กรงก", "北京市", "南京", "北南กงant"}
	unspaced  = []string{"ก", "ร", "รุ", "ง", "北", "京", "南"}
	long      = strings.Repeat("x", 120)
)

// text returns a random JSON string literal.
func (m generator) text() string {
	switch m.IntN(12) {
	case 0:
		return strconv.Quote(long + pick(m, "", "xxxx", "xxxxxxxx", "xxxxxxxxy", "xxxxxxxxz", "xxxxxxxxx ant"))
	case 1:
		return pick(m, `""`, `"a\u0000"`, `"a\u0000b"`, `"É"`, `"a"`, `"10"`, `"true"`)
	}
	n := 1 + m.IntN(3)
	list := make([]string, n)
	for i := range list {
		list[i] = pick(m, someWords...)
	}
	return strconv.Quote(strings.Join(list, pick(m, " ", "-", "  ")))
}

// longText returns a string whose length is just above or just below the index truncation limit.
func (m generator) longText() string {
	return strconv.Quote(long + pick(m, "", "xxxxxxxx", "xxxxxxxxy", "xxxxxxxxz", "xxxxxxxxz", "xxxxxxx ant", " "+long))
}

func (m generator) number() string {
	switch m.IntN(10) {
	case 0:
		return pick(m, "9007199254740993", "9007199254740992", "-9223372036854775808", "9223372036854775807", "1e300", "-0.0", "9.5")
	case 1:
		return fmt.Sprintf("%d.5", m.IntN(6))
	}
	return strconv.Itoa(m.IntN(8) - 1)
}

func (m generator) scalar() string {
	switch m.IntN(7) {
	case 0, 1:
		return m.text()
	case 2:
		return pick(m, "true", "false")
	case 3:
		return pick(m, "null", `{"deep":1}`, `[[1,2]]`)
	}
	return m.number()
}

func (m generator) value() string {
	if m.oneIn(4) {
		list := make([]string, m.IntN(4))
		for i := range list {
			list[i] = m.scalar()
		}
		return "[" + strings.Join(list, ",") + "]"
	}
	return m.scalar()
}

// locations are test coordinates. The distances between them differ enough that rounding errors
// cannot affect their order.
var locations = []string{"37.7749,-122.4194", "37.779,-122.419", "43.6532,-79.3832", "51.5074,-0.1278", "0.5,179.9", "-0.25,-179.9", "89.9,10"}

func (m generator) location() string {
	at := pick(m, locations...)
	if m.oneIn(20) {
		at = "95,10"
	}
	lat, lng, _ := strings.Cut(at, ",")
	return fmt.Sprintf(`{"latitude":%s,"longitude":%s}`, lat, lng)
}

// object returns the JSON of a random entity.
func (m generator) object(n int) string {
	var b strings.Builder
	fmt.Fprintf(&b, `{"serial":%d`, n)
	add := func(name, value string) { fmt.Fprintf(&b, `,"%s":%s`, name, value) }
	if m.large && m.oneIn(3) {
		add("padding", padding(8<<10))
	}
	if !m.oneIn(4) {
		add("name", strconv.Quote("N"+strconv.Itoa(n)))
	}
	if !m.oneIn(4) {
		add(pick(m, "a", "A"), m.value())
	}
	if !m.oneIn(3) {
		add("b", m.value())
	}
	add("status", strconv.Quote(pick(m, "open", "Open", "closed", "lost")))
	add("n", m.number())
	if m.oneIn(2) {
		add("s", m.text())
	}
	if !m.oneIn(4) {
		add("l", "["+m.longText()+","+pick(m, m.longText(), m.longText(), `"z"`, "3")+"]")
	}
	if m.oneIn(3) {
		add("o", `{"x":`+m.value()+`,"Y":`+m.scalar()+`}`)
	}
	if m.oneIn(2) {
		add("loc", m.location())
	}
	if len(m.people) > 0 {
		add("owner", strconv.Quote(pick(m, m.people...).String()))
		add("team", fmt.Sprintf("[%q,%q]", pick(m, m.people...), pick(m, m.people...)))
	}
	if m.oneIn(5) {
		add("many", `[{"at":`+m.location()+`},{"at":`+m.location()+`,"x":`+m.scalar()+`}]`)
	}
	return b.String() + "}"
}

var properties = []string{"a", "a", "b", "status", "status", "n", "n", "s", "l", "l", "o.x", "O.y", "name", "nosuch", "serial", "many.x", "created", "modified"}

func (m generator) literal(property string, k *testCollection) string {
	switch property {
	case "status":
		return pick(m, "'open'", "'closed'", "'nothing'", "'o*'")
	case "serial":
		return strconv.Itoa(m.IntN(len(k.docs) + 2))
	case "created", "modified":
		return strconv.Itoa(1000 + m.IntN(len(k.docs)+2)/3)
	case "n":
		return m.number()
	case "l":
		text, _ := strconv.Unquote(m.longText())
		return "'" + text + pick(m, "", "", "", "*") + "'"
	}
	switch m.IntN(8) {
	case 0:
		return pick(m, "true", "false")
	case 1, 2, 3:
		text, _ := strconv.Unquote(strings.ReplaceAll(m.text(), `\u0000`, ``))
		if m.oneIn(3) && text != "" {
			text = text[:1+m.IntN(len(text))]
			text = strings.ToValidUTF8(text, "") + pick(m, "*", "", "?*")
			if m.oneIn(3) {
				text = "*" + text
			}
		}
		return "'" + text + "'"
	}
	return m.number()
}

func (m generator) near() string {
	return fmt.Sprintf("%s within %s of %s", pick(m, "loc", "loc", "many.at", "nosuch"), pick(m, "0", "400", "1000.5", "60000", "5000000", "30000000"), pick(m, locations...))
}

func (m generator) condition(k *testCollection, depth int) string {
	if depth > 0 && !m.oneIn(3) {
		switch m.IntN(5) {
		case 0:
			return "not " + m.condition(k, depth-1)
		case 1, 2:
			n := 2 + m.IntN(2)
			list := make([]string, n)
			for i := range list {
				list[i] = m.condition(k, depth-1)
			}
			return "(" + strings.Join(list, " or ") + ")"
		}
		n := 2 + m.IntN(2)
		list := make([]string, n)
		for i := range list {
			list[i] = m.condition(k, depth-1)
		}
		return "(" + strings.Join(list, " and ") + ")"
	}
	property := pick(m, properties...)
	if m.oneIn(8) {
		return fmt.Sprintf("%s %s %s and %s %s %s", property, pick(m, ">", ">="), m.literal(property, k), property, pick(m, "<", "<="), m.literal(property, k))
	}
	switch m.IntN(14) {
	case 12, 13:
		text := pick(m, "", "", "", "*", "?")
		for range 1 + m.IntN(3) {
			text += pick(m, unspaced...)
			if m.oneIn(8) {
				text += pick(m, " ", "*", "ant")
			}
		}
		return pick(m, "s", "s", "a", "b") + " contains '" + text + pick(m, "", "", "", "*") + "'"
	case 0, 1:
		return property + " contains '" + pick(m, "ant", "bee cat", "c*", "*x*", "fox*", "nothing", "-", "ant_bee", "a?*", long, long+"xxxxxxxxy", long+"*") + "'"
	case 2:
		return m.near()
	case 3:
		if m.oneIn(3) {
			return fmt.Sprintf("type = '%s'", pick(m, k.typ, "other", "*"))
		}
		for _, d := range k.docs {
			return fmt.Sprintf("uuid %s %s", pick(m, "=", "=", "<", ">="), d.ID)
		}
	}
	return property + " " + pick(m, "=", "=", "=", "<", "<=", ">", ">=") + " " + m.literal(property, k)
}

func (m generator) ordering(most int) string {
	n := m.IntN(most + 1)
	if n == 0 {
		return ""
	}
	var list []string
	var used []string
	for len(list) < n {
		p := strings.ToLower(pick(m, append([]string{"uuid", "type", "loc", "many.at"}, properties...)...))
		if slices.Contains(used, p) {
			continue
		}
		used = append(used, p)
		list = append(list, p+pick(m, "", " asc", " desc", " desc"))
	}
	return " order by " + strings.Join(list, ", ")
}

// query returns the text of a random query.
func (m generator) query(k *testCollection) string {
	if m.oneIn(3) && len(k.settings.Plan.Composites) > 0 {
		return m.compositeQuery(k)
	}
	// Sometimes generate a query with more than maxSharedRuns equality comparisons, because the
	// planner handles such a query differently if a read rule applies.
	if len(m.people) > 0 && m.oneIn(8) {
		return "select * where (" + anyOfN(maxSharedRuns+1, "n = %d") + ") and " + m.condition(k, 2) + m.ordering(1)
	}
	text := "select *"
	if !m.oneIn(6) {
		text += " where " + m.condition(k, m.IntN(4))
	}
	return text + m.ordering(pick(m, 0, 1, 1, 2, 3))
}

func (m generator) fill(k *testCollection, n int) {
	k.w.commit(func(b *storage.Batch) {
		for range n {
			m.add(b, k)
		}
	})
	k.w.commit(func(b *storage.Batch) {
		for _, d := range k.sorted() {
			if m.oneIn(5) {
				m.change(b, k, d)
			}
			if m.oneIn(8) {
				k.remove(b, d)
			}
		}
	})
}

// tune randomizes the planner's thresholds so that different plans are exercised.
func (m generator) tune(w *fixture) {
	w.engine.tune = tuning{maxUnindexed: pick(m, 25, 1000), probe: pick(m, 0, 0, 4, 128), trial: pick(m, -1<<20, -1<<20, 4, 256),
		streams: pick(m, 0, 2, 32), ties: pick(m, 0, 3, 1000), walkFactor: pick(m, 0, 1), minUUIDWalk: pick(m, uint64(0), 10_000)}
	w.engine.cfg.MaxSet = pick(m, 0, 30, 50_000)
	slice := pick(m, [2]int{1, checkEvery}, [2]int{1, 4}, [2]int{checkEvery, checkEvery})
	w.engine.tune.baseSlice, w.engine.tune.rivalSlice = slice[0], slice[1]
	w.engine.tune.minColumnEntities = pick[uint64](m, 0, 1, 1)
	w.engine.tune.columnCredit = pick(m, 0, 500, 1<<40, 1<<40)
}

// changeSettings randomly changes the index settings of a collection and sometimes reindexes all of
// its entities.
func (m generator) changeSettings(k *testCollection) {
	if m.oneIn(4) && !m.large {
		return
	}
	plan := entity.IndexPlan{All: true}
	switch m.IntN(8) {
	case 0:
		plan = entity.IndexPlan{None: true}
	case 1, 2, 3:
		plan = entity.IndexPlan{Fields: []string{"status", "n", pick(m, "o", "o.x", "a"), pick(m, "loc", "s")}}
	}
	for range m.IntN(4) {
		plan.Composites = append(plan.Composites, m.composite(len(plan.Composites), k))
	}
	if m.large && !m.oneIn(4) {
		plan.Required = []string{"a", "owner", pick(m, "n", "s"), pick(m, "status", "team")}
	}
	plan.MarksRepeats = len(plan.Composites) != 1
	plan.Words = []entity.WordIndex{{}, {}, {Limited: true}, {Limited: true, Paths: []string{"o", "s"}}}[(len(plan.Composites)+len(k.settings.Older))%4]
	if plan.None {
		plan.Composites = nil
	}
	k.w.commit(func(b *storage.Batch) { k.setPlan(b, plan) })
	if !m.oneIn(3) {
		k.reindexAll()
	}
}

func (m generator) composite(n int, k *testCollection) entity.Composite {
	x := entity.Composite{Number: uint32(int(k.settings.Plan.Generation)*10 + n)}
	names := []string{"status", "n", "a", "created", "modified", "uuid", "b"}
	m.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	if m.oneIn(2) {
		names = append([]string{"status", pick(m, "created", "created", "modified", "n")}, pick(m, "a", "b"), "uuid")
	}
	for _, name := range names[:2+m.IntN(3)] {
		x.Keys = append(x.Keys, entity.CompositeKey{Property: name, Desc: m.oneIn(2)})
	}
	return x
}

// compositeQuery returns a query that one of the collection's composite indexes can serve.
func (m generator) compositeQuery(k *testCollection) string {
	x := pick(m, k.settings.Plan.Composites...)
	n := m.IntN(len(x.Keys))
	var conditions, order []string
	for _, key := range x.Keys[:n] {
		if key.Property != "created" && key.Property != "modified" && key.Property != "uuid" {
			conditions = append(conditions, key.Property+" = "+pick(m, m.literal(key.Property, k), "'open'", "1"))
		}
	}
	reverse := m.oneIn(2)
	for _, key := range x.Keys[n : n+1+m.IntN(len(x.Keys)-n)] {
		order = append(order, key.Property+map[bool]string{true: " desc", false: ""}[key.Desc != reverse])
		if m.oneIn(6) {
			conditions = append(conditions, key.Property+pick(m, " > ", " <= ", " = ")+m.literal(key.Property, k))
		}
	}
	if m.oneIn(4) {
		conditions = append(conditions, m.condition(k, 1))
	}
	text := "select *"
	if len(conditions) > 0 {
		text += " where " + strings.Join(conditions, " and ")
	}
	if m.oneIn(8) {
		return text
	}
	text += " order by " + strings.Join(order, ", ")
	if m.oneIn(4) {
		text += pick(m, ", serial", ", s desc")
	}
	return text
}

func (m generator) add(b *storage.Batch, k *testCollection) *doc {
	var id entity.ID
	binary.BigEndian.PutUint64(id[:], m.Uint64())
	created := int64(1000 + m.IntN(10))
	if !m.oneIn(4) {
		created = 1000 + int64(k.next)/3
	}
	return k.add(b, id, created, created+int64(m.IntN(3)), m.object(int(k.next)))
}

func (m generator) change(b *storage.Batch, k *testCollection, d *doc) {
	k.change(b, d, d.Modified+int64(m.IntN(20)), m.object(int(d.Seq)))
}

func (k *testCollection) sorted() []*doc {
	list := make([]*doc, 0, len(k.docs))
	for _, d := range k.docs {
		list = append(list, d)
	}
	slices.SortFunc(list, func(a, b *doc) int { return int(a.Seq) - int(b.Seq) })
	return list
}

// walk reads all pages of a request.
func (w *fixture) walk(req Request, size func() int) (rows []Row, err error) {
	for {
		req.Limit = size()
		page, err := w.page(&req)
		if err != nil {
			return rows, err
		}
		rows = append(rows, page.Rows...)
		if len(page.Rows) > req.Limit {
			return rows, fmt.Errorf("a page of %d rows, limit %d", len(page.Rows), req.Limit)
		}
		if page.Cursor == "" {
			return rows, nil
		}
		if len(page.Rows) < req.Limit {
			return rows, fmt.Errorf("a cursor after a short page")
		}
		req.Cursor = page.Cursor
	}
}

// TestRandomQueries compares the engine's results with the reference implementation.
func TestRandomQueries(t *testing.T) {
	for seed := range uint64(rounds(12)) {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) { newGenerator(seed).compareAll(newFixture(t).withSmallLimits(seed%2 == 1)) })
	}
}

// compareAll runs many random queries and compares their results with the reference implementation.
func (m generator) compareAll(w *fixture) {
	k := w.addCollection("things", "thing")
	other := w.addCollection("others", "other")
	m.changeSettings(k)
	m.fill(k, 40+m.IntN(60))
	m.changeSettings(k)
	m.fill(other, 10)
	near := k.end(k.sorted()[0])
	w.commit(func(b *storage.Batch) {
		for range 80 {
			far := pick(m, k, k, k, other)
			w.connect(b, near, entity.VerbID(1+m.IntN(3)), far.end(pick(m, far.sorted()...)))
			w.connect(b, far.end(pick(m, far.sorted()...)), entity.VerbID(1+m.IntN(2)), near)
		}
	})
	w.commit(func(b *storage.Batch) {
		for _, d := range k.sorted()[1:] {
			if m.oneIn(10) {
				k.remove(b, d)
			}
		}
	})
	for range 100 {
		req := Request{From: k.source(), OldestFirst: m.oneIn(4)}
		if m.oneIn(4) {
			req.Edges = &Edges{Near: near, Direction: pick(m, keys.Outbound, keys.Inbound), Collection: w.collection,
				Verbs: pick(m, []entity.VerbID{1}, []entity.VerbID{2, 1}, []entity.VerbID{1, 2, 3, 3}), Only: pick(m, 0, 0, k.id)}
		}
		m.tune(w)
		text := m.query(k)
		req.Query = mustParse(w.t, text)
		w.compare(m, req, fmt.Sprintf("%s (%+v)", text, w.engine.tune))
	}
}

// compare reads all pages of a request and compares the combined result with the reference
// implementation.
func (w *fixture) compare(m generator, req Request, what string) {
	w.t.Helper()
	want := w.naive(&req, planOf)
	got, err := w.walk(req, func() int { return pick(m, 1, 2, 3, 5, 10, 10, 100) })
	if err != nil {
		w.t.Fatalf("%s: %v", what, err)
	}
	if d := difference(got, want); d != "" {
		w.t.Fatalf("%s: %s", what, d)
	}
	near := req.Query.Circles()
	for i, c := range want {
		distance := float64(NoDistance)
		if len(near) > 0 {
			if at := naiveKey(atoms(c.doc, planOf(c.doc.collection)), c.doc, near[0].Property, false, near[0]); at.group == 0 {
				distance = float64(at.num.Num().Int64()) / 1000
			}
		}
		if got[i].Distance != distance {
			w.t.Fatalf("%s: entity %d is %v m away, want %v", what, c.doc.Seq, got[i].Distance, distance)
		}
	}
}

func difference(got []Row, want []candidate) string {
	for i := range max(len(got), len(want)) {
		switch {
		case i >= len(got):
			return fmt.Sprintf("%d rows, want %d: next %d %s", len(got), len(want), want[i].doc.Seq, want[i].doc.JSON)
		case i >= len(want):
			return fmt.Sprintf("%d rows, want %d: next %d %s", len(got), len(want), got[i].Entity.Seq, got[i].Entity.JSON)
		case got[i].Entity.ID != want[i].doc.ID || got[i].Eseq != want[i].eseq || string(got[i].Entity.JSON) != string(want[i].doc.JSON):
			return fmt.Sprintf("row %d of %d is %d %s, want %d %s", i, len(want), got[i].Entity.Seq, got[i].Entity.JSON, want[i].doc.Seq, want[i].doc.JSON)
		}
	}
	return ""
}
