package functions_test

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

func repeatedJSON(n int, object string) string {
	return "[" + strings.Repeat(object+",", n-1) + object + "]"
}

func TestTailerLeavesExpensiveWatchesToTheirStream(t *testing.T) {
	c := newLiveChat(t)
	c.post(0)
	c.OK("POST", "/ticks", `{}`)
	ticks := &resttest.Subscriber{Client: c.Rest}
	connectSubscriber(ticks, "ticks:")
	wakeupsAfterBatch := func() float64 {
		before := c.Metric(t, "trellis_changes_wakeups_total")
		c.OK("POST", "/rooms", repeatedJSON(50, `{"n":1000}`))
		c.OK("POST", "/ticks", `{}`)
		awaitResults(ticks)
		return c.Metric(t, "trellis_changes_wakeups_total") - before
	}
	subscribe := func(terms int) *resttest.Subscriber {
		s := &resttest.Subscriber{Client: c.Rest}
		connectSubscriber(s, "posts:room in (select uuid from rooms where not ("+alternatives(terms, "n > %d")+"))")
		awaitResults(s)
		return s
	}
	cheap := subscribe(1)
	if n := wakeupsAfterBatch(); n != 0 {
		t.Errorf("irrelevant changes woke a cheap stream %v times", n)
	}
	expensive := subscribe(300)
	waittest.Until(t, "only the expensive stream is woken", func() bool { return wakeupsAfterBatch() == 1 })
	c.OK("PUT", "/rooms/"+c.rooms[0], `{"n":1000}`)
	awaitResults(cheap)
	awaitResults(expensive)
}

func TestRevocationDuringTheListingOfAnotherQuery(t *testing.T) {
	c := newLiveChat(t)
	ana := c.SignUp("ana")
	membership := c.enter(ana.ID, 0)
	c.post(0)
	c.OK("POST", "/rooms", repeatedJSON(300, `{"open":true}`))
	client := &resttest.LiveClient{Client: ana.Rest, Path: "/_changes?strict=true&on=rooms&on=posts", Rows: map[string]string{}}
	client.Poll(0)
	c.OK("DELETE", membership, "")
	hidden := c.post(0)
	c.OK("DELETE", "/posts/"+hidden, "")
	c.enter(ana.ID, 0)
	s := streamOf(client)
	defer s.body.Close()
	var received strings.Builder
	for s.in.Reset(io.TeeReader(s.body, &received)); !s.Complete && s.next(); {
	}
	if leaked := strings.Contains(received.String(), hidden); leaked || len(s.Rows) != 304 {
		t.Errorf("got %d entities; hidden UUID sent: %t", len(s.Rows), leaked)
	}
}

func TestBusyQueryDoesNotDelayTheResetOfAnother(t *testing.T) {
	c := newLiveChat(t)
	ana := c.SignUp("ana")
	post := c.post(0)
	client := &resttest.LiveClient{Client: ana.Rest, Path: "/_changes?strict=true&on=rooms&on=posts", Rows: map[string]string{}}
	client.CatchUp()
	c.enter(ana.ID, 0)
	room := resttest.UUIDOf(c.Rest, "POST", "/rooms", `{"open":true}`)
	if got := fmt.Sprint(client.Poll(0).Changes); !strings.Contains(got, post) || !strings.Contains(got, room) {
		t.Errorf("got %s, want the post and the new room", got)
	}
}

func TestRegistryChangesDoNotRepeatTheExpansionsOfUsers(t *testing.T) {
	c := newLiveChat(t)
	ana := c.SignUp("ana")
	c.post(0)
	s := streamOf((&resttest.LiveClient{Client: ana.Rest, Path: "/_changes?on=rooms:n=0+limit+1&expand.0=posts:room&on=rooms:n=9", Rows: map[string]string{}}))
	defer s.body.Close()
	queriesUntil := func(rows int) float64 {
		c.OK("POST", "/rooms", `{"open":true,"n":9}`)
		for len(s.Rows) < rows || !s.Complete {
			if !s.next() {
				t.Fatal("the stream was closed")
			}
		}
		return c.Metric(t, "trellis_queries_total")
	}
	before := queriesUntil(2)
	c.Manage("POST", "/credentials", "", 200)
	if n := queriesUntil(3) - before; n != 0 {
		t.Errorf("%v queries ran again", n)
	}
}

func TestUnreadableExpansionTargetsGetNoJournal(t *testing.T) {
	r := apitest.NewRest(t)
	r.OK("POST", "/rooms", `{}`)
	admin := r.As(r.Admin)
	admin.OK("PUT", "/secrets/_settings", `{"references":{"room":{"collection":"rooms"}},"rules":{"read":"room.open = true"}}`)
	r.OK("POST", "/notes", `{"x":"`+resttest.UUIDOf(admin, "POST", "/secrets", `{"name":"shared"}`)+`"}`)
	admin.OK("DELETE", "/roles/guest", "")
	admin.OK("POST", "/roles", `{"name":"guest"}`)
	admin.OK("POST", "/roles/guest/permissions", `{"permission":"get:/notes/**"}`)
	for _, step := range []string{"missing@secrets", "x@secrets", "uuid@secrets", "secrets:note"} {
		(&resttest.LiveClient{Client: r, Path: "/notes/_changes?limit=1&expand=" + step}).Poll(0)
		v, err := r.Node.View(t.Context(), entity.FirstApp)
		if err != nil {
			t.Fatal(err)
		}
		list, err := storage.Journals(v)
		if err = errors.Join(err, v.Close()); err != nil || len(list) != 1 {
			t.Fatalf("%s: got journals %v, want one: %v", step, list, err)
		}
	}
	named := &resttest.Subscriber{Client: r}
	connectSubscriber(named, "notes:limit 1|x@secrets")
	admin.OK("POST", "/roles/guest/permissions", `{"permission":"get:/secrets/shared"}`)
	admin.OK("PUT", "/secrets/_settings", `{"rules":{"read":"true"}}`)
	for n := range 2 {
		admin.OK("PUT", "/secrets/shared", fmt.Sprintf(`{"n":%d}`, n))
		awaitResults(named)
	}
	admin.OK("POST", "/drafts", `{}`)
	s := streamOf((&resttest.LiveClient{Client: r, Path: "/notes/_changes?limit=1&expand=drafts:note", Rows: map[string]string{}}))
	defer s.body.Close()
	admin.OK("PUT", "/drafts/_settings", `{"hidden":["note"]}`)
	for s.next() { // The step is now invalid, so the server closes the stream.
	}
}

func TestNewStampChangesThePathsOfAnOpenStream(t *testing.T) {
	c := newLiveChat(t)
	ana := c.SignUp("ana")
	c.OK("PUT", "/notes/_settings", `{"rules":{"read":"true"}}`)
	c.OK("POST", "/notes", `[{"author":"`+ana.ID+`"},{"name":"nested","author":{"username":"ana"}}]`)
	// Only the value of the stamp changes below, so the index generation stays the same.
	c.OK("PUT", "/notes/_settings", `{"rules":{"read":"true"},"stamp":{"author":"unknown"}}`)
	s := &resttest.Subscriber{Client: c.Rest}
	connectSubscriber(s, "notes:author.username = 'ana'")
	for n := range 5 { // A stream compiles its query for every message until the tailer has indexed it.
		c.OK("PUT", "/notes/nested", fmt.Sprintf(`{"n":%d}`, n))
		awaitResults(s)
	}
	c.OK("PUT", "/notes/_settings", `{"rules":{"read":"true"},"stamp":{"author":"${user}"}}`)
	awaitResults(s)
}

func TestLiveNestedSubqueries(t *testing.T) {
	c := newLiveChat(t)
	ana := c.SignUp("ana")
	c.OK("PUT", "/notes/_settings", `{"rules":{"read":"true"}}`)
	c.OK("POST", "/notes", `{"room":"`+c.rooms[0]+`"}`)
	where := "room in (select uuid from rooms where n = 0 and uuid in (select room from memberships where member = '" + ana.ID + "'))"
	membership, room := c.enter(ana.ID, 0), "/rooms/"+c.rooms[0]
	s := &resttest.Subscriber{Client: ana.Rest, Strict: true}
	connectSubscriber(s, "notes:"+where, "notes:"+where+" limit 2", "notes:select count(*) where "+where)
	for i, change := range [][2]string{{membership, `{"listed":true}`}, {room, `{"n":1}`}, {room, `{"n":0}`}, {membership, `{"listed":false}`}} {
		c.OK("PUT", change[0], change[1])
		if awaitResults(s); len(listResult(ana.Rest, "notes", where)) != 1-i%2 {
			t.Errorf("%v did not change the result", change)
		}
	}
}

func TestLiveFunctionsHaveTheLimitsOfFunctions(t *testing.T) {
	t.Parallel()
	r := startDirect(t, func(c *server.Config) { c.Functions.Organizations, c.MemoryBytes = []string{"*"}, 64<<20 })
	c := &liveChat{ModeledApp: resttest.NewModeledApp(r, "chat", "")}
	c.deploy(`export const allocate = query({allow: 'users'}, async ctx => new Uint8Array((await ctx.collection('flags').get('size')).mb << 20).length)`)
	c.OK("POST", "/flags", `{"name":"size","mb":0}`)
	s := streamOf((&resttest.LiveClient{Client: c.Rest, Path: "/_changes?on=_functions/allocate"}))
	defer s.body.Close()
	for c.OK("PUT", "/flags/size", `{"mb":40}`); s.next(); { // The run exceeds its budget.
	}
	for _, outcome := range []string{"ok", "failed"} {
		if c.Metric(t, `trellis_functions_runs_total{kind="query",outcome="`+outcome+`"}`) == 0 {
			t.Errorf("no run was counted as %s", outcome)
		}
	}
}
