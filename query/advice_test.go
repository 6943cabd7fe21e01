package query

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestAdviceNamesOnlyMissingIndexes(t *testing.T) {
	const team = "team = ${groups}"
	for _, c := range []struct{ rule, existing, query, want string }{
		{team, "", "due is null", "[[team due]]"},
		{team, "", "select max(n)", "[[team n desc]]"},
		{team, "", "select s, sum(n) where created > 1 group by s", "[[team s created n]]"},
		{team, "", "team = 'x' and type = 'y' and a in (1) order by a, n", "[[team a n]]"},
		{team, "", "a = 1 and b = 1 and c = 1 order by n, m", "[[team a b n]]"},
		{team, "", "a = 'x*' or b = 1 order by n collate 'sv'", "[]"},
		{team, "team,n", "select max(n)", "[]"},
		{team, "a,team,n desc,m", "a = 1 order by n, m desc", "[]"},
		{team, "team,n,m", "order by n, m desc", "[[team n m desc]]"},
		{team, "team,a,n", "a = 1", "[[team a]]"},
		{team, "team,a,n", "select count(*) where a = 1", "[]"},
		{"owner = ${user} or shared = true or ${groups} = 'staff'", "", "order by n", "[[owner n] [shared n]]"},
		{"owner = ${user} or shared = true", "owner,n", "order by n", "[[shared n]]"},
		{"room in (select room from m where member = ${user})", "", "order by n", "[[room n]]"},
		{"", "", "a in (select uuid from b) and c not in (select uuid from b) order by n", "[[a n]]"},
		{"", "", "order by n", "[]"},
		{"", "", "a = 1 order by n", "[[a n]]"},
	} {
		settings := entity.DefaultSettings()
		if r, _, err := rule.Parse(c.rule, func(string) (entity.ID, error) { return entity.ID{1}, nil }); err == nil {
			settings.Rules[entity.RuleRead].Tree = r.Tree()
		}
		x := entity.Composite{Number: 1}
		for key := range strings.SplitSeq(c.existing, ",") {
			name, desc := strings.CutSuffix(key, " desc")
			x.Keys = append(x.Keys, entity.CompositeKey{Property: name, Desc: desc})
		}
		settings.Plan.Composites = []entity.Composite{x}
		s := &search{execution: new(execution), req: &Request{Query: mustParse(t, c.query)}}
		s.order, _ = newOrder(s.req.Query, false, true)
		if got := s.indexNeeds().advise(&settings, true); fmt.Sprint(got.Indexes) != c.want || got.Building {
			t.Errorf("%+v: got %+v", c, got)
		}
		settings.Older = []entity.IndexPlan{entity.DefaultSettings().Plan}
		if got := s.indexNeeds().advise(&settings, true); c.existing != "" && c.want == "[]" && (!got.Building || got.Indexes != nil) {
			t.Errorf("%+v: got %+v while the index is being built", c, got)
		}
	}
}

func TestClientCannotEvictShapesOfOthers(t *testing.T) {
	account := func(i int) entity.ID { return entity.ID{2, byte(i), byte(i >> 8)} }
	for name, flood := range map[string]func(i int) shapeEntry{
		"guest": func(int) shapeEntry { return shapeEntry{org: "a", app: 1} },
		"user":  func(int) shapeEntry { return shapeEntry{org: "a", app: 1, viewer: Viewer{User: account(0)}} },
		"anonymous users": func(i int) shapeEntry {
			return shapeEntry{org: "a", app: 1, viewer: Viewer{User: account(i), Anonymous: true}}
		},
		"organization": func(i int) shapeEntry { return shapeEntry{org: "b", app: entity.AppID(2 + i)} },
	} {
		e, now := New(DefaultConfig()), time.Now().UnixMilli()
		add := func(entry shapeEntry, query string) {
			entry.Query, entry.LastRun = query, now
			e.shapes.add(&entry)
		}
		add(shapeEntry{org: "a", app: 1, viewer: Unrestricted}, "first")
		add(shapeEntry{org: "a", app: 1, viewer: Viewer{User: entity.ID{1}}}, "second")
		add(flood(0), "second")
		for i := range maxShapes + 10 {
			add(flood(i), fmt.Sprint(i))
		}
		if got := e.ShapeRecords(1); len(got) < 2 || got[0].Query != "first" || got[1].Query != "second" || len(got) > maxAppShapes || len(e.shapes.entries) > maxShapes {
			t.Errorf("%s: got %d entries, including %v", name, len(e.shapes.entries), got)
		}
		if e.shapes.expire(now + shapeLifetime.Milliseconds() + 1); len(e.shapes.entries) > 0 {
			t.Errorf("%s: entries did not expire", name)
		}
	}
}

func TestRejectedQueryIsRecordedWithBoundedSize(t *testing.T) {
	k := sampleCollection(t, 1500)
	k.w.engine.cfg.MaxKeys = 1200
	text := "title = '*secret*'"
	for i := range 30 {
		text += fmt.Sprintf(" and not %s%d = 'secret'", strings.Repeat("p", 100), i)
	}
	req, _ := k.request(text, 10)
	_, err := k.w.page(req)
	got := k.w.engine.ShapeRecords(testApp)
	if err == nil || len(got) != 1 || len(got[0].Query) > maxLoggedQuery+3 || len(got[0].Needs) > maxNeedsBytes || strings.Contains(got[0].Query, "secret") {
		t.Errorf("got error %v and records %+v", err, got)
	}
}
