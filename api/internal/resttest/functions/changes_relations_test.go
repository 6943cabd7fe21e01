package functions_test

import (
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// liveChat is an application in which only the members of a room can read its posts.
type liveChat struct {
	*resttest.ModeledApp
	rooms []string
}

func newLiveChat(t *testing.T) *liveChat {
	t.Parallel()
	r := startDirect(t, func(c *server.Config) { c.Functions.Organizations = []string{"*"} })
	c := &liveChat{ModeledApp: resttest.NewModeledApp(r, "chat", "")}
	c.OK("PUT", "/rooms/_settings", `{"rules":{"read":"open = true"}}`)
	c.OK("PUT", "/memberships/_settings", `{"unique":[["room","member"]],"rules":{"read":"listed = true"}}`)
	c.AwaitStatus("memberships", "ready")
	c.OK("PUT", "/posts/_settings", `{"references":{"room":{"collection":"rooms"}},
		"rules":{"read":"room in (select room from memberships where member = ${user})"}}`)
	c.AwaitStatus("posts", "ready")
	for i := range 3 {
		c.rooms = append(c.rooms, resttest.UUIDOf(c.Rest, "POST", "/rooms", `{"open":true,"n":%d}`, i))
	}
	return c
}

// enter adds a user to a room, and returns the path of the membership.
func (c *liveChat) enter(user string, room int) string {
	return "/memberships/" + resttest.UUIDOf(c.Rest, "POST", "/memberships", `{"room":%q,"member":%q}`, c.rooms[room], user)
}

func (c *liveChat) post(room int) string {
	return resttest.UUIDOf(c.Rest, "POST", "/posts", `{"room":%q}`, c.rooms[room])
}

func (c *liveChat) deploy(code string) {
	if err := resttest.CompileEngine(); err != nil {
		c.Fatal(err)
	}
	c.Manage("PUT", "/functions", fmt.Sprintf(`{"code":%q}`, resttest.Prelude+js(code)), 200)
}

func TestLiveRelationsMatchQueries(t *testing.T) {
	if testing.Short() {
		t.Skip("compares live queries with queries after at least 48 random steps")
	}
	c, random := newLiveChat(t), rand.New(rand.NewPCG(5, 6))
	ana := c.SignUp("ana")
	listed := "room in (select room from memberships where member = '" + ana.ID + "')"
	queries := []string{
		"posts:", "posts:n > 1", "posts:room = '" + c.rooms[0] + "'", "posts:room.n > 0", "posts:not " + listed, "rooms:n > 0",
		"posts:order by n limit 3", "posts:select count(*), sum(n)", "posts:" + listed + " limit 2", "posts:limit 4|room",
		"rooms:limit 2|posts:room(select count(*))", "rooms:limit 3|posts:room(n > 0 limit 2).room",
		"posts:location within 300000 of 1,1", "posts:location within 300000 of 2,1", "posts:location within 300000 of 0,0 limit 2",
	}
	clients := []*resttest.Subscriber{{Client: ana.Rest, Strict: true}, {Client: ana.Rest, Strict: true}, {Client: ana.Rest}, {Client: c.Rest, Strict: true}}
	var ids [8]entity.ID
	for i := range ids {
		ids[i] = entity.NewID()
	}
	var on []string
	for step := range testscale.Pick(48, 600) {
		if step%8 == 0 {
			on = nil
			for _, i := range random.Perm(len(queries))[:2+random.IntN(7)] {
				on = append(on, queries[i])
			}
			for _, s := range clients {
				connectSubscriber(s, on...)
			}
		}
		away := clients[random.IntN(len(clients))]
		away.Stop()
		for range 1 + random.IntN(3) {
			room, n, flag := random.IntN(3), random.IntN(4), random.IntN(3) > 0
			membership, post := fmt.Sprint("/memberships/", ids[room]), fmt.Sprint("/posts/", ids[3+random.IntN(5)])
			switch random.IntN(9) {
			case 0:
				c.Request("DELETE", membership, "")
			case 1:
				c.Request("DELETE", post, "")
			case 2, 3:
				c.OK("PUT", membership, fmt.Sprintf(`{"room":%q,"member":%q,"listed":%t}`, c.rooms[room], ana.ID, flag))
			case 4, 5:
				c.OK("PUT", "/rooms/"+c.rooms[room], fmt.Sprintf(`{"n":%d,"open":%t}`, n, flag))
			default:
				c.OK("PUT", post, fmt.Sprintf(`{"room":%q,"n":%d,"location":{"latitude":%[2]d,"longitude":1}}`, c.rooms[room], n))
			}
		}
		if step%20 == 19 {
			c.OK("PUT", "/rooms/_settings", fmt.Sprintf(`{"rules":{"read":"open = %t"}}`, step%40 != 19))
		}
		connectSubscriber(away, on...)
		for _, s := range clients {
			awaitResults(s)
		}
	}
}

func TestOnlyRelevantInnerChangesReachAStream(t *testing.T) {
	c := newLiveChat(t)
	ana := c.SignUp("ana")
	membership, other := c.enter(ana.ID, 0), entity.NewID().String()
	c.post(2) // The first entity changes the settings of its collection, which wakes all streams.
	plain := "posts:room = '" + c.rooms[0] + "'"
	hidden := "rooms:uuid in (select room from memberships where member = '" + other + "')"
	s := &resttest.Subscriber{Client: ana.Rest, Strict: true}
	connectSubscriber(s, plain, plain+" limit 5", hidden)
	awaitResults(s)
	before := c.Metric(t, "trellis_changes_wakeups_total")
	c.enter(other, 0)
	c.enter(ana.ID, 1)
	c.post(1)
	c.OK("PUT", membership, `{"muted":true}`)
	c.post(0)
	awaitResults(s)
	if got := c.Metric(t, "trellis_changes_wakeups_total") - before; got > 1 {
		t.Errorf("the stream was woken %v times for one post", got)
	}
	c.OK("DELETE", membership, "")
	awaitResults(s)
	s.Stop()
	for on, want := range map[string]int{plain: 2, plain + " limit 5": 1, hidden: 1} {
		if got := s.Results[on].Resets; got != want {
			t.Errorf("%s was reset %d times, want %d", on, got, want)
		}
	}
}

func TestLiveSubqueryWithTooManyValuesForEqualities(t *testing.T) {
	c := newLiveChat(t)
	ana := c.SignUp("ana")
	memberships := make([]string, 210)
	for i := range memberships {
		memberships[i] = fmt.Sprintf(`{"room":"%s","member":%q}`, entity.NewID(), ana.ID)
	}
	c.OK("POST", "/memberships", "["+strings.Join(memberships, ",")+"]")
	s := &resttest.Subscriber{Client: ana.Rest, Strict: true}
	connectSubscriber(s, "posts:", "posts:limit 2", "posts:select count(*)")
	for room := range 2 {
		membership := c.enter(ana.ID, room)
		awaitResults(s)
		c.post(0)
		c.post(1)
		awaitResults(s)
		c.OK("DELETE", membership, "")
		awaitResults(s)
	}
}

func TestRevocationPrecedesLaterEntities(t *testing.T) {
	c := newLiveChat(t)
	ana := c.SignUp("ana")
	membership := c.enter(ana.ID, 0)
	post := fmt.Sprintf(`{"room":%q}`, c.rooms[0])
	c.OK("POST", "/posts", "["+strings.Repeat(post+",", 300)+post+"]")
	var clients []*resttest.LiveClient
	for _, path := range []string{"/posts/_changes?", "/posts/_changes?limit=2", "/_changes?on=posts&strict=true"} {
		listing, complete := &resttest.LiveClient{Client: ana.Rest, Path: path, Rows: map[string]string{}}, &resttest.LiveClient{Client: ana.Rest, Path: path, Rows: map[string]string{}}
		listing.Poll(0)
		complete.CatchUp()
		clients = append(clients, listing, complete)
	}
	s := streamOf(resttest.Follow(ana.Rest, "posts", ""))
	defer s.body.Close()
	s.readUntil(listResult(ana.Rest, "posts", ""))

	c.OK("DELETE", membership, "")
	c.OK("DELETE", "/posts/"+c.post(0), "")
	c.post(0)
	check := func(path, text string) {
		if !strings.Contains(text, `"reset":true`) || strings.Contains(text, `"set"`) || strings.Contains(text, `"out"`) {
			t.Errorf("%s: got %.300s, want only a reset", path, text)
		}
	}
	for _, client := range clients {
		check(client.Path, ana.Request("GET", client.Path+"&since="+url.QueryEscape(client.Position), "").Body)
	}
	line, err := "", error(nil)
	for err == nil && !strings.HasPrefix(line, "data:") {
		line, err = s.in.ReadString('\n')
	}
	check("stream", line)
}

func TestLiveRelationsFollowPermissions(t *testing.T) {
	c := newLiveChat(t)
	ana, bo := c.SignUp("ana"), c.SignUp("bo")
	c.OK("PUT", "/notes/_settings", `{"references":{"room":{"collection":"rooms"}},"rules":{"read":"true"}}`)
	c.OK("POST", "/notes", `{"room":"`+c.rooms[0]+`"}`)
	c.OK("DELETE", "/roles/default", "")
	for _, user := range []string{"ana", "bo"} {
		c.OK("POST", "/users/"+user+"/permissions", `{"permission":"get:/notes/**"}`)
	}
	c.OK("POST", "/users/ana/permissions", `{"permission":"get:/rooms/**"}`)
	clients := []*resttest.Subscriber{{Client: ana.Rest}, {Client: bo.Rest}}
	for _, s := range clients {
		connectSubscriber(s, "notes:limit 1|room")
		awaitResults(s)
	}
	subquery := streamOf(resttest.Follow(ana.Rest, "notes", "room.n = 0"))
	defer subquery.body.Close()
	bo.Fails("GET", subquery.Path, "", 401, "unauthorized")
	c.OK("DELETE", "/users/ana/permissions?permission=get:/rooms/**", "")
	awaitResults(clients[0])
	for subquery.next() { // The server closes the stream.
	}
}

func TestLongPollWithExpansions(t *testing.T) {
	c := newLiveChat(t)
	c.post(0)
	client := &resttest.LiveClient{Client: c.Rest, Path: "/posts/_changes?limit=1&expand=room&strict=true"}
	client.Poll(0)
	c.OK("PUT", "/rooms/"+c.rooms[1], `{"title":"other"}`)
	if m := client.Poll(1); m.Reset || len(m.Changes) > 0 {
		t.Errorf("got %+v after an unrelated change", m)
	}
	var writer sync.WaitGroup
	defer writer.Wait()
	writer.Go(func() { c.Request("PUT", "/rooms/"+c.rooms[0], `{"title":"renamed"}`) })
	if m := client.Poll(60); !m.Reset || !strings.Contains(fmt.Sprint(m.Changes), "renamed") {
		t.Errorf("got %+v after a change to the room", m)
	}
}

func TestIdleTokenDoesNotShareALiveFunction(t *testing.T) {
	c := newLiveChat(t)
	c.OK("POST", "/users", `{"username":"ana","password":"ana-secret"}`)
	c.OK("POST", "/roles", `{"name":"staff","inactivity":3600000}`)
	c.OK("POST", "/roles/staff/users/ana", "")
	c.deploy(`export const staff = query({allow: ['staff']}, () => 1)`)
	active, idle := c.Login(c.App, "ana", "ana-secret"), c.Login(c.App, "ana", "ana-secret")
	touch := command.TouchToken{Hash: sha256.Sum256([]byte(idle)), Inactive: 7200000}
	app, err := c.Directory.Application(t.Context(), "acme", "chat")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := cluster.Do(t.Context(), c.Node, command.Unrestricted(), app.Number, touch); err != nil {
		t.Fatal(err)
	}
	const path = "/_changes?on=_functions/staff"
	s := streamOf((&resttest.LiveClient{Client: c.As(active), Path: path}))
	defer func() { _ = s.body.Close() }()
	s.next()
	req, err := http.NewRequestWithContext(t.Context(), "GET", c.URL+c.App+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Header = http.Header{"Accept": {"text/event-stream"}, "Authorization": {"Bearer " + idle}}
	resp, err := c.RoundTrip(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusUnauthorized {
		t.Errorf("idle token: got status %d, want 401", resp.StatusCode)
	}
}

func TestLiveFunctions(t *testing.T) {
	c := newLiveChat(t)
	ana, bo := c.SignUp("ana"), c.SignUp("bo")
	const code = `
		export const count = query({allow: 'users'}, async (ctx, {room}) => [%d, ctx.user.username, await ctx.collection('posts').find~room = ${room}~.count()])
		export const named = query({allow: 'users'}, async ctx => (await ctx.collection('flags').get('Motto'))?.text ?? null)
		export const staff = query({allow: ['staff']}, () => 1), write = mutation({allow: 'users'}, () => 1)
		export const broken = query({allow: 'users'}, () => { throw new Error('secret') })`
	c.deploy(fmt.Sprintf(code, 1))
	clients := []*resttest.Subscriber{{Client: ana.Rest, Strict: true}, {Client: bo.Rest, Strict: true}}
	await := func() {
		t.Helper()
		for _, s := range clients {
			awaitResults(s)
		}
	}
	for _, s := range clients {
		connectSubscriber(s, `_functions/count:{"room":"`+c.rooms[0]+`"}`, "_functions/named", "rooms:")
	}
	await()
	for _, flag := range []string{`{"name":"other"}`, `{"name":"motto","text":"a"}`} {
		c.OK("POST", "/flags", flag)
		c.post(0)
		await()
	}
	before := c.Metric(t, "trellis_changes_reruns_total")
	c.post(1)
	c.OK("POST", "/roles", `{"name":"staff"}`)
	c.OK("POST", "/rooms", `{"open":true}`)
	if await(); c.Metric(t, "trellis_changes_reruns_total") != before {
		t.Error("a function ran again after changes outside its read set")
	}
	c.deploy(fmt.Sprintf(code, 2))
	await()

	for query, want := range map[string]int{
		"_functions/write": 400, "_functions/": 400, "_functions/named:x": 400, "_functions/staff": 401, "_functions/broken": 500,
		"_functions/named&expand.1=room": 400, "posts&expand.1=room": 400, "posts:limit+1&expand.1=connections:likes": 400,
	} {
		status, _, text := ana.Exchange("GET", c.App+"/_changes?on=rooms:limit+1&on="+query, "", "Accept", "text/event-stream", "Authorization", "Bearer "+ana.Token)
		if status != want || !strings.Contains(text, `"on":1`) || strings.Contains(text, "secret") {
			t.Errorf("%s: got %d %s, want status %d", query, status, text, want)
		}
	}

	c.OK("POST", "/roles/staff/users/ana", "")
	for _, revoke := range []struct {
		function string
		apply    func()
	}{
		{"staff", func() { c.OK("DELETE", "/roles/staff/users/ana", "") }},
		{"named", func() { c.Manage("DELETE", "/functions", "", 200) }},
	} {
		s := streamOf((&resttest.LiveClient{Client: ana.Rest, Path: "/_changes?on=_functions/" + revoke.function}))
		for revoke.apply(); s.next(); { // The server closes the stream.
		}
		s.body.Close()
	}
}

func TestLiveFunctionRunsCountTowardRateLimit(t *testing.T) {
	const rate, writes = 2, 30
	c := newLiveChat(t)
	c.deploy(`export const get = query({allow: 'users'}, async ctx => (await ctx.collection('flags').get('a')).n)`)
	c.OK("POST", "/flags", `{"name":"a","n":0}`)
	s := &resttest.Subscriber{Client: c.SignUp("ana").Rest, Strict: true}
	connectSubscriber(s, "_functions/get:1", "_functions/get:2", "flags:")
	awaitResults(s)
	c.Manage("PUT", "/ratelimits", fmt.Sprintf(`{"user":%d}`, rate), 200)
	start, before := time.Now(), c.Metric(t, "trellis_changes_reruns_total")
	for n := range writes {
		c.OK("PUT", "/flags/a", fmt.Sprintf(`{"n":%d}`, n+1))
		time.Sleep(20 * time.Millisecond) // Faster writes are coalesced even without a limit.
	}
	for _, reconnect := range []bool{false, true} {
		if reconnect {
			time.Sleep(time.Second) // Let the quota refill.
			var on []string
			for i := range 7 * rate { // The stream starts before it has the quota for all of these.
				on = append(on, fmt.Sprint("_functions/get:", i+3))
			}
			connectSubscriber(s, on...)
		}
		waittest.Until(t, "the last result arrives", func() bool {
			s.Mu.Lock()
			defer s.Mu.Unlock()
			for on, r := range s.Results {
				if on != "flags:" && r.Rows != fmt.Sprintf("[%d]", writes) {
					return false
				}
			}
			return s.Complete
		})
		runs := c.Metric(t, "trellis_changes_reruns_total") - before
		if allowed := rate * (1 + time.Since(start).Seconds()); float64(runs) > allowed {
			t.Errorf("got %v runs, but the limit allows %.1f", runs, allowed)
		}
	}
}

func TestStreamLosesPostsOfDeletedAuthor(t *testing.T) {
	c := newLiveChat(t)
	ana, bo := c.SignUp("ana"), c.SignUp("bo")
	c.OK("PUT", "/notes/_settings", `{"stamp":{"author":"${user}"},
		"rules":{"create":"true","read":"a = 1 and author not in (select uuid from users where banned = ${user})"}}`)
	note := "/notes/" + apitest.UUIDOf(t, bo.OK("POST", "/notes", `{"a":1}`))
	ana.OK("GET", note, "")
	s := &resttest.Subscriber{Client: ana.Rest, Strict: true}
	connectSubscriber(s, "notes:", "notes:limit 2")
	awaitResults(s)
	c.OK("DELETE", "/users/"+bo.ID, "")
	if a := ana.Request("GET", note, ""); a.Status != 404 {
		t.Errorf("got status %d, want 404", a.Status)
	}
	awaitResults(s)
}
