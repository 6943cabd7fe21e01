package query

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

func mayListAll(name string) (Collection, bool, error) {
	return Collection{Name: name, Type: strings.TrimSuffix(name, "s")}, true, nil
}

func (w *fixture) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *fixture) named(name string) *testCollection {
	for _, k := range w.kinds {
		if k.name == name {
			return k
		}
	}
	return nil
}

// naiveID returns the single UUID in a property, or "".
func naiveID(d *doc, property string) string {
	if d.object == nil {
		_ = json.Unmarshal(d.JSON, &d.object)
		d.object["uuid"] = d.ID.String()
	}
	if text, _ := d.object[property].(string); len(text) == 36 {
		return strings.ToLower(text)
	}
	return ""
}

// naiveIDs is like naiveID for each element of a property.
func naiveIDs(d *doc, property string) (ids []string) {
	single := naiveID(d, property)
	list, isList := d.object[property].([]any)
	if !isList {
		return []string{single}
	}
	for _, element := range list {
		ids = append(ids, element.(string))
	}
	return ids
}

// naiveSelects reports whether the column of an inner entity has a value. A subquery that uses the
// unique key ignores the entities that violate it with an array.
func (w *fixture) naiveSelects(n *ql.Subquery, inner *doc, value string) bool {
	if n.Column == "room" && w.named(n.Collection).settings.Plan.Constraint(1) != nil && ql.Fixed(n.Where, "member") != nil &&
		(naiveID(inner, "room") == "" || naiveID(inner, "member") == "") {
		return false
	}
	return value != "" && slices.Contains(naiveIDs(inner, n.Column), value)
}

// naiveSubquery evaluates a subquery by scanning the inner collection.
func (w *fixture) naiveSubquery(n *ql.Subquery, viewer Viewer, d *doc, inRule bool) bool {
	if inRule {
		return w.naiveTruth(n, viewer, d) == 1
	}
	return n.Negated != slices.ContainsFunc(w.named(n.Collection).sorted(), func(inner *doc) bool {
		return slices.ContainsFunc(naiveIDs(d, n.Property), func(value string) bool { return w.naiveSelects(n, inner, value) }) && w.naiveCanRead(viewer, inner) &&
			w.naiveEval(n.Where, viewer, inner, atoms(inner, &entity.IndexPlan{All: true}), false)
	})
}

// naiveTruth evaluates a part of a rule in three-valued logic: 1 is true, -1 false and 0 unknown.
func (w *fixture) naiveTruth(n ql.Node, viewer Viewer, d *doc) (truth int) {
	lacksVariable := viewer.User.IsZero() && strings.Contains(ql.Format(n), "${")
	switch n := n.(type) {
	case *ql.And:
		return min(w.naiveTruth(n.List[0], viewer, d), w.naiveTruth(ql.All(n.List[1:]...), viewer, d))
	case *ql.Subquery:
		truth = -1
		for _, value := range naiveIDs(d, n.Property) {
			isTarget := func(room *doc) bool { return room.ID.String() == value }
			if n.Property == "room" && !slices.ContainsFunc(w.named("rooms").sorted(), isTarget) || lacksVariable && n.Column != "uuid" {
				truth = max(truth, 0)
			}
			for _, inner := range w.named(n.Collection).docs {
				if w.naiveSelects(n, inner, value) {
					truth = max(truth, w.naiveTruth(n.Where, viewer, inner))
				}
			}
		}
		if n.Negated {
			return -truth
		}
		return truth
	}
	if lacksVariable {
		return 0
	}
	return 2*bit(w.naiveEval(n, viewer, d, atoms(d, &entity.IndexPlan{All: true}), true)) - 1
}

// setRule resolves and stores a read rule. An empty text removes the rule.
func (k *testCollection) setRule(text string) {
	k.rule, k.settings.Rules = nil, entity.RowRules{}
	if text != "" {
		r, _, err := rule.Parse(text, nil)
		k.w.must(err)
		r, err = model.ResolveRule(r, &k.settings, func(name string) (*entity.Settings, error) { return &k.w.named(name).settings, nil })
		k.w.must(err)
		k.rule, _ = ql.ParseRule(text)
		k.settings.Rules[entity.RuleRead] = entity.RowRule{Text: text, Tree: r.Tree()}
	}
	k.w.commit(k.putSettings)
}

// chat is a fixture in which posts and memberships refer to rooms.
type chat struct {
	*fixture
	posts, rooms, memberships *testCollection
}

const memberRule = "room in (select room from memberships where member = ${user})"

func roomsOf(viewer Viewer) string {
	return strings.Replace(memberRule, "${user}", viewer.User.String(), 1)
}

func numberedID(kind byte, n int) entity.ID {
	return entity.ID{kind, byte(n), byte(n >> 8), byte(n >> 16)}
}

func roomID(n int) entity.ID { return numberedID(0xab, n) }

// newChat returns an empty chat whose posts have the given composite indexes.
func newChat(w *fixture, indexes ...string) *chat {
	c := &chat{w, rangeCollection(w, "false", indexes...), w.addCollection("rooms", "room"), w.addCollection("memberships", "membership")}
	c.memberships.settings.Plan.Constraints = []entity.Constraint{{Number: 1, Kind: entity.KeyConstraint, Properties: []string{"room", "member"}}}
	for _, k := range []*testCollection{c.posts, c.memberships, c.rooms} {
		k.settings.Modeled, k.settings.Model.References = true, []entity.Reference{{Property: "room", Collection: "rooms"}}
		k.setRule("")
	}
	return c
}

// addLookups adds the lookups that the rules of these tests need to the empty memberships.
func (c *chat) addLookups(keepKey bool) {
	plan := &c.memberships.settings.Plan
	plan.Constraints = plan.Constraints[:bit(keepKey)]
	for i, properties := range []string{"room", "room n", "room member", "room member n"} {
		plan.Constraints = append(plan.Constraints, entity.Constraint{Number: uint32(2 + i), Kind: entity.LookupConstraint, Properties: strings.Fields(properties)})
	}
	c.commit(c.memberships.putSettings)
}

func (k *testCollection) insert(b *storage.Batch, format string, args ...any) *doc {
	return k.add(b, numberedID(0x10+byte(k.id), int(k.next)), int64(k.next/2), int64(k.next), fmt.Sprintf(format, args...))
}

func (c *chat) join(b *storage.Batch, viewer Viewer, room int) *doc {
	return c.memberships.insert(b, `{"room":%q,"member":%q}`, roomID(room), viewer.User)
}

func (c *chat) request(viewer Viewer, text string) Request {
	return Request{App: testApp, From: c.posts.source(), For: viewer, Inner: mayListAll, Query: mustParse(c.t, text), Limit: 20, MaxGroups: 100}
}

func (m generator) chatUser() Viewer { return memberOfFirst(1 + m.IntN(3)) }

func (m generator) chatObject() string { return m.chatObjectAt(columnSamples + 1) }

// chatObjectAt returns a random entity for a sequence number. The entities that checkColumn
// samples contain only valid UUIDs, because it could otherwise reject a subquery.
func (m generator) chatObjectAt(seq entity.Seq) string {
	id := roomID(m.IntN(9)).String()
	room := strconv.Quote(id)
	if m.oneIn(3) {
		forms := []string{strings.ToUpper(room), "[" + room + "]", fmt.Sprintf("[%s,%q]", room, roomID(1))}
		if seq > columnSamples {
			forms = append(forms, `" `+id+`"`, "null", "3")
		}
		room = pick(m, forms...)
	}
	member := strconv.Quote(m.chatUser().User.String())
	if m.oneIn(6) { // A long list has too many combinations for a lookup.
		member = fmt.Sprintf("[%s%q]", strings.Repeat(member+",", pick(m, 1, 1, 101)), m.chatUser().User)
	}
	return fmt.Sprintf(`{%s"n":%d,"member":%s,"team":%q,"loc":%s,"room":%s}`,
		pick(m, "", "", `"a":1,"b":2,`), m.IntN(5), member, rangeTeam(m.IntN(4)), m.location(), room)
}

// relation returns a condition with at most four subqueries. user is a UUID, or the variable of a
// rule.
func (m generator) relation(user string) string {
	isRule := user == "${user}"
	plain := func() string {
		if isRule && m.oneIn(5) {
			return "team = ${groups}"
		}
		return pick(m, "n > 1", "n = 2", "not n = 3", "n < 4", "member = "+user)
	}
	in := func() string { return pick(m, " in ", " in ", " in ", " not in ") }
	one := func() string {
		mine := "(select room from memberships where member = " + user
		text := "room" + in() + pick(m, mine+")", mine+")", mine+" and "+plain()+")", "(select uuid from rooms)", "(select uuid from rooms where "+plain()+")",
			"(select room from memberships where "+plain()+")",
			"(select uuid from rooms where "+pick(m, "uuid", "room")+in()+mine+"))", mine+" and room"+in()+"(select uuid from rooms where "+plain()+"))")
		if m.oneIn(8) {
			text = "uuid" + in() + mine + ")"
		}
		if !isRule && m.oneIn(6) {
			return "not " + text
		}
		return text
	}
	return "(" + pick(m, one(), one()+pick(m, " and ", " or ")+pick(m, plain(), plain(), one())) + ")"
}

func TestRandomSubqueries(t *testing.T) {
	for seed := range uint64(rounds(30)) {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			m := newGenerator(9000 + seed)
			indexes := [][]string{nil, {"room, created desc", "room, n"}, {"member, n", "room, created", "member, room, n desc"}}[seed%3]
			c := newChat(newFixture(t).withSmallLimits(seed%2 == 1), indexes...)
			c.addLookups(seed%4 == 3)
			if seed%5 == 4 { // Subqueries must not depend on the inner collection's indexes.
				c.memberships.settings.Plan.All, c.memberships.settings.Plan.Fields = false, []string{"n"}
			}
			near := entity.End{Collection: c.rooms.id, Seq: 1}
			c.commit(func(b *storage.Batch) {
				for i := range 8 {
					c.rooms.add(b, roomID(i), 1, 1, m.chatObject())
				}
				for seq := range entity.Seq(2 * columnSamples) {
					c.memberships.insert(b, "%s", m.chatObjectAt(seq+1))
				}
				for range 50 {
					d := c.posts.insert(b, "%s", m.chatObject())
					c.connect(b, near, 1, c.posts.end(d))
					c.list(b, List{Owner: near, List: keys.Feed}, d.Seq, int64(m.IntN(9)), true)
				}
			})
			for range 60 {
				m.checkSubquery(c, near)
			}
		})
	}
}

func (m generator) checkSubquery(c *chat, near entity.End) {
	m.tune(c.fixture)
	c.engine.tune.maxValues = pick(m, 0, 3, 200)
	text := pick(m, "n >= 0", m.relation(m.chatUser().User.String()), m.relation(m.chatUser().User.String()))
	text += pick(m, "", "", "", "", " and room = "+roomID(m.IntN(9)).String(), pick(m, " and room = 'x'", " and loc within 5000000 of 37,-122"))
	where := text
	text += pick(m, "", "", " order by created desc", " order by created", " order by n", " order by n desc, modified")
	req := c.request(pick(m, m.chatUser(), m.chatUser(), m.chatUser(), Viewer{}, Unrestricted), text)
	what := fmt.Sprintf("%s for %v (%+v)", text, req.For, c.engine.tune)
	for _, k := range []*testCollection{c.posts, c.rooms, c.memberships} {
		k.setRule(pick(m, "", "", pick(m, "member = ${user}", "team = ${groups}"), m.relation("${user}"), m.relation("${user}")))
		what += fmt.Sprintf("\n%s: %s", k.name, k.settings.Rules[entity.RuleRead].Text)
	}
	req.From = pick(m, c.posts, c.posts, c.posts, c.rooms).source()
	// The property holds lists, so the engine must not rely on it being a reference.
	for _, k := range []*testCollection{c.posts, c.rooms, c.memberships} {
		defer func(declared entity.Model) { k.settings.Model = declared }(k.settings.Model)
		k.settings.Model.References = nil
		c.commit(k.putSettings)
	}
	m.checkScope(c, req, what)
	if req.OldestFirst = m.oneIn(4); m.oneIn(8) {
		req.From, req.Edges = Collection{}, &Edges{Near: near, Direction: keys.Outbound, Verbs: []entity.VerbID{1}, Collection: c.collection}
	} else if m.oneIn(8) {
		req.From, req.List = c.posts.source(), &List{Owner: near, List: keys.Feed}
	}
	c.compare(m, req, what)

	want := c.naive(&req, planOf)
	req.Offset, req.Limit, req.Total = 1, 2, true
	page, err := c.page(&req)
	c.must(err)
	if d := difference(page.Rows, want[min(1, len(want)):min(3, len(want))]); d != "" || *page.Total != int64(len(want)) {
		c.t.Fatalf("%s: total %d, want %d; %s", what, *page.Total, len(want), d)
	}
	req.Query = mustParse(c.t, "select min(n) as low, max(n) as high where "+where)
	page, err = c.page(&req)
	c.must(err)
	low, high := 9.0, 0.0
	for _, x := range want {
		naiveID(x.doc, "uuid")
		low, high = min(low, x.doc.object["n"].(float64)), max(high, x.doc.object["n"].(float64))
	}
	if got, _ := page.Aggregation.Rows(1); len(want) > 0 && string(got) != fmt.Sprintf(`[{"low":%v,"high":%v}]`, low, high) {
		c.t.Fatalf("%s: got %s, want %v and %v", what, got, low, high)
	}
}

// checkScope compares a scope with the reference implementation. It then changes a membership, and
// verifies that the result changes only if a contribution does.
func (m generator) checkScope(c *chat, req Request, what string) {
	v := c.state.View(testPartition)
	defer v.Close()
	scope, err := c.engine.NewScope(c.t.Context(), v, &req)
	c.must(err)
	want, bound, matcher := c.naive(&req, planOf), scope.On(v, nil), NewScopeMatcher([]*Scope{scope}, nil)
	for _, d := range c.kinds[req.From.ID].docs {
		found, err := matcher.Match(&d.Entity)
		c.must(err)
		confirmed, err := bound.Confirm(&d.Entity)
		c.must(err)
		hidden, err := bound.Hides(&d.Entity)
		c.must(err)
		admitted, err := req.For.Admit(v, testApp, &Row{Collection: req.From.ID, Entity: d.Entity})
		c.must(err)
		matches := slices.ContainsFunc(want, func(x candidate) bool { return x.doc == d })
		if (len(found) > 0 && confirmed) != matches || hidden == admitted || admitted != c.naiveCanRead(req.For, d) {
			c.t.Fatalf("%s: %s: found %v, confirmed %v, hidden %v, admitted %v", what, d.JSON, found, confirmed, hidden, admitted)
		}
	}
	d := pick(m, c.memberships.sorted()...)
	former := d.Entity
	c.commit(func(b *storage.Batch) { c.memberships.change(b, d, 1, m.chatObjectAt(d.Seq)) })
	same := slices.EqualFunc(want, c.naive(&req, planOf), func(a, b candidate) bool { return a.doc == b.doc })
	if !c.isRelevant(scope, &former, &d.Entity) && !same {
		c.t.Fatalf("%s: missed the change from %s to %s", what, former.JSON, d.JSON)
	}
}

// isRelevant reports whether two versions of a membership contribute different values to a scope.
func (c *chat) isRelevant(scope *Scope, former, current *entity.Entity) (relevant bool) {
	v := c.state.View(testPartition)
	defer v.Close()
	bound := scope.On(v, nil)
	for i, d := range scope.Dependencies() {
		var values [2]string
		for k, e := range []*entity.Entity{former, current} {
			if e == nil || d.From.ID != c.memberships.id {
				continue
			}
			watched, err := NewFilter(conjunction(d.Where, d.Rule), &c.posts.settings.Plan, "").Match(e)
			c.must(err)
			if values[k], err = bound.Contribution(i, e); err != nil || values[k] != "" && !watched {
				c.t.Fatalf("dependency %s excludes %s (error: %v)", ql.Format(conjunction(d.Where, d.Rule)), e.JSON, err)
			}
		}
		relevant = relevant || values[0] != values[1]
	}
	return relevant
}

// Members of a busyChat, and the number of their rooms.
var (
	inFive  = memberOfFirst(1)
	inTenth = memberOfFirst(2) // a tenth of all rooms
	inQuiet = memberOfFirst(3) // 250 rooms, of which one has posts
)

func TestSubqueryErrors(t *testing.T) {
	c := newChat(newFixture(t))
	c.rooms.settings.Model.Hidden = []string{"pin"}
	c.commit(c.rooms.putSettings)
	deny := func(r *Request) {
		r.Inner = func(name string) (Collection, bool, error) { return Collection{Name: name}, false, nil }
	}
	allow := func(*Request) {}
	for _, x := range []struct {
		text   string
		change func(*Request)
		want   fault.Code
	}{
		{"room.n = 1", func(r *Request) { r.Query.Exact = true }, ""},
		{"room.n = 1", func(r *Request) { r.Inner, r.For = nil, Unrestricted }, fault.IllegalArgument},
		{"room.n = 1", deny, fault.Unauthorized},
		{"room in (select unkeyed from rooms)", deny, fault.Unauthorized},
		{"room in (select unkeyed from rooms)", func(r *Request) { r.From.ID = 0 }, ""},
		{"room in (select created from rooms)", func(r *Request) { r.From.ID = 0 }, fault.IllegalArgument},
		{"room not in (select uuid from missings)", allow, fault.IllegalArgument},
		{"room.pin = 1", allow, fault.Unauthorized},
		{"room.room.pin is null", allow, fault.Unauthorized},
		{"room.pin = 1", func(r *Request) { r.For, r.Explain = Unrestricted, true }, ""},
		{"room.n = 1", func(r *Request) { r.Explain = true }, fault.Unauthorized},
		{"a in (select uuid from users where name = 'x')", deny, ""},
		{"a in (select uuid from users where email = 'x')", allow, fault.Unauthorized},
		{"order by room.room.n", allow, fault.IllegalArgument},
		{roomsOf(inFive), func(*Request) {
			c.memberships.settings.Model.Hidden = []string{"room"}
			c.commit(c.memberships.putSettings)
		}, fault.Unauthorized},
		{"", func(*Request) {
			c.posts.setRule(memberRule)
			c.memberships.settings.Older = []entity.IndexPlan{{All: true}}
			c.commit(c.memberships.putSettings)
		}, fault.Conflict},
		{"", func(*Request) {
			c.memberships.settings.Older = nil
			c.commit(c.memberships.putSettings)
		}, ""},
		{"", func(*Request) {
			c.memberships.settings.Declared, c.memberships.settings.UpdatedBy = true, entity.RestoreLockPrefix
			c.commit(c.memberships.putSettings)
		}, fault.Conflict},
		{"", func(*Request) {
			c.memberships.settings.Dropping, c.memberships.settings.UpdatedBy = true, ""
			c.commit(c.memberships.putSettings)
		}, fault.Conflict},
	} {
		req := c.request(inFive, x.text)
		x.change(&req)
		v := c.state.View(testPartition)
		_, err := c.page(&req)
		_, scopeErr := c.engine.NewScope(t.Context(), v, &req)
		for i, err := range []error{err, scopeErr}[:2-bit(req.Explain)] {
			if (err != nil || x.want != "") && !fault.Is(err, x.want) {
				t.Errorf("%q, call %d: got %v, want %q", x.text, i, err, x.want)
			}
		}
		c.must(v.Close())
	}
}

func TestErrorDoesNotRevealHiddenInnerReference(t *testing.T) {
	c := newChat(newFixture(t))
	c.rooms.settings.Model.Hidden = []string{"sponsor"}
	for _, text := range []string{"room.sponsor.x = 1", "room.sponsor.x.y != 1", "room in (select uuid from rooms where sponsor.x = 1)", "a in (select uuid from users where sponsor.x = 1)"} {
		req := c.request(inFive, text)
		req.Inner = func(name string) (Collection, bool, error) { return Collection{Name: name}, name == "rooms", nil }
		var errs [2]error
		for i, references := range [][]entity.Reference{nil, {{Property: "sponsor", Collection: "secrets"}}} {
			for _, k := range []*testCollection{c.rooms, c.named("users")} {
				k.settings.Modeled, k.settings.Model.References = true, references
				c.commit(k.putSettings)
			}
			_, errs[i] = c.page(&req)
		}
		if !fault.Is(errs[0], fault.Unauthorized) || fmt.Sprint(errs[0]) != fmt.Sprint(errs[1]) {
			t.Errorf("%s: got %v without the reference, and %v with it", text, errs[0], errs[1])
		}
	}
}

func TestOnlyUsergridSyntaxTrimsStrings(t *testing.T) {
	c := newChat(newFixture(t))
	c.commit(func(b *storage.Batch) {
		c.rooms.add(b, roomID(1), 1, 1, `{"city":"Oslo"}`)
		c.memberships.insert(b, `{"room":%q,"member":"ann"}`, roomID(1))
		c.posts.insert(b, `{"room":%q}`, roomID(1))
	})
	const long, keyed = "room in (select uuid from rooms where city = 'Oslo ')", "room in (select room from memberships where "
	for text, want := range map[string]int{
		"room.city = 'Oslo '":               1,
		long:                                0,
		"room.city = 'Oslo ' and n is null": 0,
		keyed + "member = 'ann')":           1,
		keyed + "member = 'ann ')":          0,
	} {
		page, err := c.page(new(c.request(inFive, text)))
		if c.must(err); len(page.Rows) != want {
			t.Errorf("%s: got %d rows, want %d", text, len(page.Rows), want)
		}
	}
}

func TestSubstitutionKeepsDistances(t *testing.T) {
	c := newChat(newFixture(t))
	c.commit(func(b *storage.Batch) { c.posts.insert(b, `{"n":1,"room":"x","loc":{"latitude":0,"longitude":0}}`) })
	for _, where := range []string{"(loc within 1000 of 0,0 and room.name = 'none') or n = 1", "room = 'x' and (loc within 1000 of 0,0 or not room.n = 1)"} {
		for _, order := range []string{"", " order by n", " order by created"} {
			page, err := c.page(new(c.request(inFive, where+order)))
			if c.must(err); len(page.Rows) != 1 || page.Rows[0].Distance != 0 {
				t.Errorf("%s: want one row at distance 0", where+order)
			}
		}
	}
}

func TestExaminedKeysIncludeTheTotal(t *testing.T) {
	c := busyChat(t, 50)
	c.memberships.setRule("member = ${user}")
	for text, restricted := range map[string]bool{"room = 'ab*'": false, "room not in (select uuid from rooms)": false, roomsOf(inFive): true} {
		req := c.request(inFive, text)
		plain, err := c.page(&req)
		c.must(err)
		req.Total = true
		page, err := c.page(&req)
		if c.must(err); page.Examined <= plain.Examined || page.Restricted != restricted {
			t.Errorf("%s: examined %d keys with a total and %d without; restricted: %t", text, page.Examined, plain.Examined, page.Restricted)
		}
	}
}

func TestUsersFindTheirOwnHiddenProfile(t *testing.T) {
	c := newChat(newFixture(t))
	c.named("users").setRule("false")
	c.commit(func(b *storage.Batch) {
		c.posts.insert(b, `{"name":"own","author":%q}`, inFive.User)
		c.posts.insert(b, `{"name":"other","author":%q}`, inTenth.User)
	})
	for operator, want := range map[string]string{"in": "own", "not in": "other"} {
		page, err := c.page(new(c.request(inFive, "author "+operator+" (select uuid from users)")))
		if c.must(err); names(page.Rows) != want {
			t.Errorf("%s: got %q, want %q", operator, names(page.Rows), want)
		}
	}
}

func TestSearchWithSubquery(t *testing.T) {
	c := busyChat(t, 1)
	c.commit(func(b *storage.Batch) {
		for room, name := range map[int]string{0: "ant bee", 1: "ant cat", 10: "ant"} {
			c.posts.insert(b, `{"name":%q,"room":%q}`, name, roomID(room))
		}
	})
	for _, c.engine.tune.maxValues = range []int{0, 200} {
		rows, err := c.walk(c.request(inFive, "search('ant', name) and "+roomsOf(inFive)), func() int { return 1 })
		if c.must(err); names(rows) != "ant, ant bee" {
			t.Errorf("got %q", names(rows))
		}
	}
}

func TestHiddenInnerEntitiesHaveNoEffect(t *testing.T) {
	c := busyChat(t, 50)
	c.memberships.setRule("member = ${user} and not n > 0")
	c.engine.cfg.Budget, c.engine.cfg.MaxKeys, c.engine.tune.maxValues = exhaustedBudget().get, 1, 5
	req := c.request(inFive, roomsOf(inFive))
	observe := func() (*Scope, string) {
		v := c.state.View(testPartition)
		defer v.Close()
		scope, err := c.engine.NewScope(t.Context(), v, &req)
		c.must(err)
		return scope, ql.Format(scope.candidates) + c.transcript(req) + c.transcript(c.request(inFive, "not "+roomsOf(inFive)))
	}
	scope, before := observe()
	var hidden *doc
	c.commit(func(b *storage.Batch) {
		hidden = c.memberships.insert(b, `{"room":%q,"member":%q,"n":1,"padding":%s}`, roomID(49), inFive.User, padding(1<<20))
	})
	if _, after := observe(); after != before || strings.Contains(after, "memory") || c.isRelevant(scope, nil, &hidden.Entity) {
		t.Errorf("got %s, want %s and an irrelevant change", after, before)
	}
}

func TestCursorSurvivesInnerChanges(t *testing.T) {
	c := busyChat(t, 50)
	req := c.request(inFive, roomsOf(inFive)+" order by created desc")
	v := c.state.View(testPartition)
	defer v.Close()
	page, err := c.engine.Run(t.Context(), v, &req)
	c.must(err)
	_, err = page.Truncate(1)
	c.must(err)
	c.commit(func(b *storage.Batch) { c.join(b, inFive, 39) })
	req.Cursor = page.Cursor
	page, err = c.page(&req)
	c.must(err)
	if d := difference(page.Rows, c.naive(&req, planOf)[1:21]); d != "" {
		t.Error(d)
	}
}

func TestScopeWithSubqueryFailsClosed(t *testing.T) {
	c := busyChat(t, 1)
	c.posts.setRule(memberRule)
	v := c.state.View(testPartition)
	defer v.Close()
	req, post := c.request(inFive, "select count(*) where room = "+roomID(0).String()), &c.posts.docs[1].Entity
	scope, err := c.engine.NewScope(t.Context(), v, &req)
	c.must(err)
	if ok, err := scope.Admit(&Row{Collection: c.posts.id, Entity: *post}); ok || err == nil {
		t.Errorf("Admit without a view returned %v, %v", ok, err)
	}
	if ok, err := NewFilter(mustParse(t, "not "+roomsOf(inFive)).Where, &c.posts.settings.Plan, "").Match(post); ok || err == nil {
		t.Errorf("Match without a view returned %v, %v", ok, err)
	}
	for _, d := range c.memberships.sorted()[:12] {
		want := naiveID(d, "room") == roomID(0).String() && naiveID(d, "member") == inFive.User.String()
		if c.isRelevant(scope, &d.Entity, nil) != want {
			t.Errorf("relevance of %s is not %v", d.JSON, want)
		}
	}
	live, err := c.engine.NewLiveResult(&req, scope)
	c.must(err)
	_, err = live.Refresh(t.Context(), v, inFive, func(int) error { return nil })
	c.must(err)
	m := &searchMeter{ctx: t.Context(), limit: unlimited}
	live.SetScope(scope.On(v, m))
	if c.must(live.Apply(post, nil, m)); live.Page.Aggregation.matches != 25 {
		t.Errorf("counted %d posts, want 25", live.Page.Aggregation.matches)
	}
	if live.SetScope(nil); live.Apply(nil, post, m) == nil {
		t.Error("Apply without a view succeeded")
	}
}

func TestProbesAndListedValuesIgnoreArrayInKey(t *testing.T) {
	c := newChat(newFixture(t))
	c.commit(func(b *storage.Batch) {
		c.memberships.insert(b, `{"room":%q,"member":[%q]}`, roomID(0), inFive.User)
		c.memberships.insert(b, `{"room":[%q],"member":%q}`, roomID(1), inFive.User)
		c.join(b, inFive, 2)
		for i := range 3 {
			c.rooms.add(b, roomID(i), 1, 1, `{}`)
			c.posts.insert(b, `{"room":%q}`, roomID(i))
		}
	})
	for _, c.engine.tune.maxValues = range []int{0, 200} {
		for text, want := range map[string]int{memberRule: 1, strings.Replace(memberRule, " in", " not in", 1): 2} {
			c.posts.setRule(text)
			page, err := c.page(new(c.request(inFive, "")))
			if c.must(err); len(page.Rows) != want {
				t.Errorf("%s: got %d rows, want %d", text, len(page.Rows), want)
			}
		}
	}
}
