package query

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// naiveCanRead is a reference implementation of read rule evaluation. It uses all properties of the
// entity, whether or not they are indexed.
func (w *fixture) naiveCanRead(viewer Viewer, d *doc) bool {
	if viewer == Unrestricted || d.collection.rule == nil {
		return true
	}
	return w.naiveEval(d.collection.rule, viewer, d, atoms(d, &entity.IndexPlan{All: true}), true)
}

// naiveEval evaluates the condition of a query or a rule for an entity with the given values.
func (w *fixture) naiveEval(condition ql.Node, viewer Viewer, d *doc, values []atom, inRule bool) bool {
	is := func(property string, ids ...entity.ID) bool {
		return slices.ContainsFunc(values, func(a atom) bool {
			return a.path == property && slices.ContainsFunc(ids, func(id entity.ID) bool { return a.at == id.String() })
		})
	}
	groups := w.groups[viewer.User]
	var matches func(n ql.Node) bool
	matches = func(n ql.Node) bool {
		switch n := n.(type) {
		case *ql.And:
			return !slices.ContainsFunc(n.List, func(n ql.Node) bool { return !matches(n) })
		case *ql.Or:
			return slices.ContainsFunc(n.List, matches)
		case *ql.Not:
			return !matches(n.Of)
		case *ql.Truth:
			return n.Value
		case *ql.Subquery:
			return w.naiveSubquery(n, viewer, d, inRule)
		case *ql.Element:
			return slices.ContainsFunc(objectAtoms(d, n.Property), func(object []atom) bool { return w.naiveEval(n.Where, viewer, d, object, inRule) })
		case *ql.Member:
			return slices.ContainsFunc(groups, func(id entity.ID) bool { return id.String() == n.Group })
		case *ql.Caller:
			if n.Variable == ql.Groups {
				return is(n.Property, groups...)
			}
			return !viewer.User.IsZero() && is(n.Property, viewer.User)
		}
		return naiveMatch(n, values)
	}
	return matches(condition)
}

// ruleText returns the text of a random rule. It never negates a comparison that depends on the
// caller, because rules do not allow that.
func (m generator) ruleText(depth int, negated bool) string {
	if depth > 0 && !m.oneIn(3) {
		if m.oneIn(4) {
			return "not (" + m.ruleText(depth-1, true) + ")"
		}
		return "(" + m.ruleText(depth-1, negated) + pick(m, " and ", " or ", " or ") + m.ruleText(depth-1, negated) + ")"
	}
	plain := []string{"status = 'open'", "n > 2", "a = 'ant'", "b <= 3", "s = 'bee'", "o.x = true", "created > 1005", "true"}
	if negated || m.oneIn(3) {
		return pick(m, append(plain, "false")...)
	}
	return pick(m, "owner = ${user}", "team = ${user}", "team = ${groups}", fmt.Sprintf("${groups} = '%s'", pick(m, m.people...)))
}

// rule replaces a collection's read rule with a random rule, or removes it.
func (m generator) rule(b *storage.Batch, k *testCollection) {
	k.rule, k.settings.Rules = nil, entity.RowRules{}
	if !m.oneIn(5) {
		text := m.ruleText(m.IntN(4), false)
		r, kept, err := rule.Parse(text, func(name string) (entity.ID, error) {
			id, _ := entity.ParseID(name)
			return id, nil
		})
		if err != nil {
			k.w.t.Fatalf("%s: %v", text, err)
		}
		k.settings.Rules[entity.RuleRead] = entity.RowRule{Text: kept, Tree: r.Tree()}
		if k.rule, err = ql.ParseRule(kept); err != nil {
			k.w.t.Fatal(err)
		}
	}
	k.putSettings(b)
}

// populate creates users and groups with random memberships, and returns all viewers.
func (w *fixture) populate(m *generator, users, groups int) []Viewer {
	const verb = 9
	ofUsers, ofGroups := w.addCollection("users", "user"), w.addCollection("groups", "group")
	viewers := []Viewer{{}, Unrestricted}
	w.groups = map[entity.ID][]entity.ID{}
	w.commit(func(b *storage.Batch) {
		b.Set(keys.AppendName(nil, testPartition, testApp, keys.Verbs, entity.VerbGroups), binary.AppendUvarint(nil, verb))
		var all []*doc
		for range groups {
			all = append(all, m.add(b, ofGroups))
		}
		for range users {
			d := m.add(b, ofUsers)
			d.HasOut = true
			b.Set(keys.AppendEntity(nil, testPartition, testApp, ofUsers.id.FirstStorage(), d.Seq), entity.AppendRecord(nil, &d.Entity))
			for _, g := range all[:m.IntN(groups+1)] {
				w.connect(b, ofUsers.end(d), verb, ofGroups.end(g))
				w.groups[d.ID] = append(w.groups[d.ID], g.ID)
			}
			viewers, m.people = append(viewers, Viewer{User: d.ID}), append(m.people, d.ID)
		}
		for _, g := range all {
			m.people = append(m.people, g.ID)
		}
	})
	return viewers
}

// TestReadRulesHideEntities compares the engine's results for different viewers with the reference
// implementation, while entities and rules change between pages.
func TestReadRulesHideEntities(t *testing.T) {
	for seed := range uint64(rounds(10)) {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			newGenerator(7000 + seed).paginateWithRules(newFixture(t).withSmallLimits(seed%2 == 1))
		})
	}
}

func (m generator) paginateWithRules(w *fixture) {
	viewers := w.populate(&m, 3, 3)
	k, other := w.addCollection("things", "thing"), w.addCollection("others", "other")
	m.changeSettings(k)
	m.fill(k, 60)
	m.fill(other, 15)
	near := k.end(k.sorted()[0])
	at := List{Owner: near, List: keys.Feed}
	w.commit(func(b *storage.Batch) {
		m.rule(b, k)
		m.rule(b, other)
		for _, d := range other.sorted() {
			w.connect(b, near, entity.VerbID(1+m.IntN(2)), other.end(d))
		}
		for _, d := range k.sorted() {
			w.list(b, at, d.Seq, int64(m.IntN(20)), true)
		}
	})
	for range testscale.Pick(15, 40) {
		m.tune(w)
		text := pick(m, "", m.query(k), m.query(k), m.query(k))
		req := Request{From: k.source(), Query: mustParse(w.t, text), OldestFirst: m.oneIn(4), For: pick(m, viewers...)}
		switch m.IntN(4) {
		case 0:
			req.Edges = &Edges{Near: near, Direction: keys.Outbound, Verbs: []entity.VerbID{1, 2}, Collection: w.collection}
		case 1:
			req.List = &at
		}
		what := fmt.Sprintf("%s for %v under %s", text, req.For, k.settings.Rules[entity.RuleRead].Text)
		m.paginateWhileMutating(w, k, near, req, what)
		m.checkDirectQueries(w, k, req, what)
	}
}

// checkDirectQueries verifies lookups of specific entities, both with a direct query and with a
// condition on the name.
func (m generator) checkDirectQueries(w *fixture, k *testCollection, req Request, what string) {
	w.t.Helper()
	v := w.state.View(testPartition)
	var targets []string
	var want []candidate
	all := w.naive(&Request{From: req.From, Edges: req.Edges, List: req.List, Query: mustParse(w.t, ""), For: req.For}, planOf)
	for _, d := range k.sorted() {
		sees, err := req.For.Admit(v, testApp, &Row{Collection: k.id, Entity: d.Entity})
		if err != nil || sees != w.naiveCanRead(req.For, d) {
			w.t.Errorf("%s: sees %s: %v, %v", what, d.JSON, sees, err)
		}
		if m.oneIn(3) {
			targets = append(targets, d.ID.String())
			if i := slices.IndexFunc(all, func(c candidate) bool { return c.doc == d }); i >= 0 {
				want = append(want, all[i])
			}
		}
	}
	if err := v.Close(); err != nil {
		w.t.Fatal(err)
	}
	req.Query, req.Limit = &ql.Query{Direct: targets}, 10
	page, err := w.page(&req)
	if err != nil {
		w.t.Fatalf("%s: %v", what, err)
	}
	if d := difference(page.Rows, want); d != "" {
		w.t.Fatalf("%s: direct %s: %s", what, strings.Join(targets, ","), d)
	}
}

// TestRestrictedViewerCannotSeePlans verifies that query plans and the counts in error messages are
// withheld from a viewer who is subject to a read rule.
func TestRestrictedViewerCannotSeePlans(t *testing.T) {
	w := newFixture(t)
	m := newGenerator(1)
	viewers := w.populate(&m, 1, 1)
	k, open := w.addCollection("things", "thing"), w.addCollection("others", "other")
	m.fill(k, 60)
	m.fill(open, 5)
	near := open.end(open.sorted()[0])
	for k.rule == nil {
		w.commit(func(b *storage.Batch) { m.rule(b, k) })
	}
	for _, viewer := range viewers {
		for i, req := range []Request{
			{From: k.source()},
			{From: k.source(), Query: mustParse(t, "select * where n > 1 order by a")},
			{Edges: &Edges{Near: near, Direction: keys.Outbound, Verbs: []entity.VerbID{1}, Collection: w.collection}},
			{Edges: &Edges{Near: near, Direction: keys.Outbound, Verbs: []entity.VerbID{1}, Only: k.id, Collection: w.collection}},
			{From: open.source()},
			{Edges: &Edges{Near: near, Direction: keys.Outbound, Verbs: []entity.VerbID{1}, Only: open.id, Collection: w.collection}},
		} {
			req.Explain, req.For, req.Limit = true, viewer, 10
			if req.Query == nil {
				req.Query = mustParse(t, "")
			}
			_, err := w.page(&req)
			if secret := i != 4 && viewer != Unrestricted; fault.Is(err, fault.Unauthorized) != secret || !secret && err != nil {
				t.Errorf("request %d for %v: %v", i, viewer, err)
			}
		}
	}
	w.engine.cfg.MaxKeys = 77
	m.fill(k, 300)
	k.settings.Rules = entity.RowRules{}
	w.commit(k.putSettings)
	for _, viewer := range viewers {
		_, err := w.page(&Request{From: k.source(), For: viewer, Limit: 100, Query: mustParse(t, "select * where not s = 'x' order by a, b")})
		if !fault.Is(err, fault.QueryTooCostly) || strings.Contains(err.Error(), "77") != (viewer == Unrestricted) {
			t.Errorf("for %v: %v", viewer, err)
		}
	}
}
