package query

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// busyChat returns a chat with one recent post per room, and 25 older posts in each of five rooms.
func busyChat(t testing.TB, rooms int) *chat {
	c := newChat(newFixture(t), "room, created desc", "owner, room, created desc")
	c.commit(func(b *storage.Batch) {
		for i := range 125 {
			c.posts.insert(b, `{"room":%q,"owner":%q}`, roomID(i%5*10), inTenth.User)
		}
		for i := range rooms {
			if c.posts.insert(b, `{"room":%q}`, roomID(i)); i%10 == 0 {
				c.join(b, inTenth, i)
			}
		}
		for i := range 250 {
			if c.join(b, inQuiet, -i); i < 5 {
				c.join(b, inFive, i*10)
			}
		}
	})
	return c
}

func TestSubqueriesExamineFewKeys(t *testing.T) {
	c := busyChat(t, testscale.Pick(5000, 50_000))
	examined := func(viewer Viewer, rule, text string) int {
		c.posts.setRule(rule)
		req := c.request(viewer, text)
		page, err := c.page(&req)
		if c.must(err); len(page.Rows) != req.Limit && page.Aggregation == nil {
			t.Fatalf("%s: got %d rows", text, len(page.Rows))
		}
		t.Logf("%d keys: %q under %q", page.Examined, text, rule)
		return page.Examined
	}
	for _, order := range []string{"", " order by created desc"} {
		for viewer, most := range map[Viewer]int{inFive: 60, inTenth: 900, inQuiet: 5000} {
			if n := max(examined(viewer, "", roomsOf(viewer)+order), examined(viewer, memberRule, order)); n > most {
				t.Errorf("feed of %s%s examined %d keys, want at most %d", viewer.User, order, n, most)
			}
		}
		text := "room = " + roomID(0).String() + order
		owned := examined(inTenth, "owner = ${user}", text)
		if few, many := examined(inFive, memberRule, text), examined(inTenth, memberRule, text); few != many || 10*many > 13*owned {
			t.Errorf("%s examined %d and %d keys, and %d under an owner rule", text, few, many, owned)
		}
	}
	if n := examined(inQuiet, memberRule, "select count(*)"); n > 5000 {
		t.Errorf("count examined %d keys", n)
	}
}

func TestSubqueriesWithoutKeyExamineFewKeys(t *testing.T) {
	c := newChat(newFixture(t))
	c.addLookups(false)
	c.commit(func(b *storage.Batch) {
		c.join(b, inFive, 0)
		for i := range 2000 {
			c.rooms.add(b, roomID(i), 1, 1, `{}`)
		}
		for i := range 20 {
			c.memberships.insert(b, `{"room":%q,"n":1}`, roomID(i))
		}
		for i := range testscale.Pick(3000, 100_000) {
			c.memberships.insert(b, `{"room":%q,"member":%q,"n":0}`, roomID(0), numberedID(1, i))
		}
	})
	check := func(viewer Viewer, text string, rows, most int) {
		t.Helper()
		req := c.request(viewer, text)
		req.From = c.rooms.source()
		page, err := c.page(&req)
		c.must(err)
		if len(page.Rows) != rows || page.Examined > most {
			t.Errorf("%s: got %d rows from %d keys, want %d from at most %d", text, len(page.Rows), page.Examined, rows, most)
		}
	}
	first := "uuid = " + roomID(0).String()
	check(inFive, "uuid in (select room from memberships where n = 1)", 20, 1000)
	check(inFive, "uuid not in (select room from memberships where n = 1)", 20, 1000)
	check(inFive, first+" and uuid in (select room from memberships where n = 1)", 1, 20)
	c.rooms.setRule("uuid" + strings.TrimPrefix(memberRule, "room"))
	check(inFive, first, 1, 10)
	check(inTenth, first, 0, 10)

	// A probe that reaches its limit is unknown at every level.
	v := c.state.View(testPartition)
	defer v.Close()
	const overflows = "uuid in (select room from memberships where n > 1)"
	const nested = "room in (select room from memberships where n > 1)"
	for text, want := range map[string]bool{
		overflows:                            false,
		"not " + overflows:                   false,
		"not " + overflows + " or n is null": true,
		"uuid not in (select room from memberships where n = 1 and " + nested + ")":     false,
		"uuid not in (select room from memberships where n = 1 and not " + nested + ")": false,
	} {
		c.rooms.setRule(text)
		r, err := rule.Decode(c.rooms.settings.Rules[entity.RuleRead].Tree)
		c.must(err)
		source := rule.ViewSource(v, testApp)
		source.MaxCandidates = 100
		got, err := r.Matches(&rule.Caller{Probe: source.Probe}, &c.rooms.docs[1].Entity, rule.Stored)
		if got != want || err != nil {
			t.Errorf("%s: got %t and error %v, want %t", text, got, err, want)
		}
	}
}

func TestEachValueIsProbedOnce(t *testing.T) {
	const targets, keysPerProbe = 1200, 2
	posts := testscale.Pick(3600, 12_000)
	c := newChat(newFixture(t))
	c.commit(func(b *storage.Batch) {
		for i := range targets {
			c.rooms.add(b, roomID(i), 1, 1, `{}`)
		}
		for i := range posts {
			c.posts.insert(b, `{"room":%q}`, roomID(i%targets))
		}
	})
	examined := func(property string) int {
		text := strings.Repeat(" and "+property+" not in (select uuid from rooms where n = 1)", 4)
		page, err := c.page(new(c.request(Viewer{}, "select count(*) where"+text[len(" and"):])))
		c.must(err)
		return page.Examined
	}
	probes := (examined("room") - examined("none")) / keysPerProbe
	if probes < targets || probes > 4*targets {
		t.Errorf("%d probes ran, want %d", probes, 4*targets)
	}
}

func TestKeyLimitAppliesToSubqueries(t *testing.T) {
	c := newChat(newFixture(t))
	c.rooms.settings.Plan.All, c.rooms.settings.Plan.Fields = false, []string{"n"}
	c.commit(func(b *storage.Batch) {
		c.rooms.putSettings(b)
		for range 100 {
			c.rooms.insert(b, `{"pinned":%q,"n":1}`, c.posts.insert(b, `{}`).ID)
		}
	})
	c.engine.cfg.MaxKeys = 2000
	req := c.request(Viewer{}, "uuid not in (select pinned from rooms where n = 1)")
	_, err := c.page(&req)
	if !fault.Is(err, fault.QueryTooCostly) || !strings.Contains(err.Error(), `add "pinned" to the setting fields of collection rooms`) {
		t.Errorf("got %v, want query_too_costly with advice", err)
	}
	c.rooms.setRule("n = 1")
	req.SpentRestricted = maxKeyMargin
	if _, err := c.page(&req); !fault.Is(err, fault.QueryTooCostly) || !strings.Contains(err.Error(), "too many keys") {
		t.Errorf("under a rule: got %v, want query_too_costly", err)
	}
}

func BenchmarkSubqueries(b *testing.B) {
	c := busyChat(b, 50_000)
	room := "room = " + roomID(0).String()
	for _, order := range []string{"", " order by created desc"} {
		for _, x := range []struct {
			name       string
			viewer     Viewer
			rule, text string
		}{
			{"all", inFive, "", ""}, {"5", inFive, "", roomsOf(inFive)}, {"5000", inTenth, "", roomsOf(inTenth)},
			{"owner", inTenth, "owner = ${user}", room}, {"member", inTenth, memberRule, room},
		} {
			c.posts.setRule(x.rule)
			req := c.request(x.viewer, x.text+order)
			b.Run(x.name+order, func(b *testing.B) {
				for b.Loop() {
					if _, err := c.page(&req); err != nil {
						b.Fatal(err)
					}
				}
			})
		}
	}
}
