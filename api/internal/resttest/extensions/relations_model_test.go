package extensions_test

import (
	"bufio"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/storage/entity"
)

var forumSeeds = flag.Int("relation-seeds", 1, "number of random histories in TestRelationsAgreeThroughFailures")

const forumConfig = `{"version": 1, "access": "owner", "collections": {
  "rooms": {"rules": {"read": "uuid in (select room from memberships where member = ${user})"}},
  "memberships": {"unique": [["room", "member"]], "rules": {"read": "room in (select room from memberships where member = ${user})"}},
  "blocks": {"unique": [["blocker", "blocked"]], "rules": {"read": "blocker = ${user}"}},
  "follows": {"unique": [["follower", "followee"]], "rules": {"read": "follower = ${user} or followee = ${user}"}},
  "messages": {"references": {"room": {"collection": "rooms"}}, "rules": {
    "read": "room in (select room from memberships where member = ${user}) and author not in (select blocker from blocks where blocked = ${user})",
    "create": "room in (select room from memberships where member = ${user})"}}}}`

// The functions describe each message as [forum.describe] does.
const forumFunctions = `
const list = async (ctx, text) => {
  const found = await eval("ctx.collection('messages').find\x60" + text + "\x60").expand('room').all()
  return found.map(m => m.n + ':' + m.metadata.expand.room.topic).join(' ')
}
export const asQuery = query({ allow: 'anyone' }, list), asMutation = mutation(list), asAction = action(list)`

// forumAdmin is the viewer to whom no rule applies.
const forumAdmin = -1

type forumMessage struct {
	id              string
	n, room, author int
}

// forumLink is a membership, block or follow, with the values of its unique key.
type forumLink struct {
	collection string
	a, b       int
}

// forumQuery is a query of messages, newest first, with its naive evaluation.
type forumQuery struct {
	condition string
	limit     int
	matches   func(viewer int, m forumMessage) bool
}

func (q forumQuery) text() string {
	if q.limit == 0 {
		return q.condition
	}
	return fmt.Sprint(q.condition, " order by n desc limit ", q.limit)
}

// forum is a simulated cluster together with a model of its data.
type forum struct {
	*movingShop
	random               *rand.Rand
	tokens, users, rooms [3]string
	topics               [3]int
	links                map[forumLink]string // UUIDs
	messages             []forumMessage       // newest first
	serial               int
	queries              []forumQuery
	subscribers          [3]*resttest.Subscriber
	subscriptions        []string
	dead                 atomic.Int32    // position of the killed node, or -1
	allowed              map[[2]int]bool // users and the messages that they could read at some time
	received             sync.Map        // keys as in allowed
}

func (f *forum) has(collection string, a, b int) bool {
	return f.links[forumLink{collection, a, b}] != ""
}

func (f *forum) canRead(viewer int, m forumMessage) bool {
	return viewer == forumAdmin || f.has("memberships", m.room, viewer) && !f.has("blocks", m.author, viewer)
}

func (f *forum) defineQueries() {
	always := func(int, forumMessage) bool { return true }
	followed := func(viewer int, m forumMessage) bool {
		return f.has("follows", 0, m.author) && (viewer == forumAdmin || viewer == 0 || viewer == m.author)
	}
	follows := " in (select followee from follows where follower = " + f.users[0] + ")"
	for _, q := range []forumQuery{
		{"n > 0", 3, always},
		{"room = " + f.rooms[0], 2, func(_ int, m forumMessage) bool { return m.room == 0 }},
		{"author" + follows, 4, followed},
		{"author not" + follows, 4, func(viewer int, m forumMessage) bool { return !followed(viewer, m) }},
		{"room.topic = 1", 3, func(_ int, m forumMessage) bool { return f.topics[m.room] == 1 }},
		{"room in (select room from memberships where member = " + f.users[1] + ") or author" + follows, 5,
			func(viewer int, m forumMessage) bool { return f.has("memberships", m.room, 1) || followed(viewer, m) }},
	} {
		f.queries = append(f.queries, q, forumQuery{q.condition, 0, q.matches})
	}
}

// want evaluates a query on the model.
func (f *forum) want(viewer int, q forumQuery, withTopics bool) string {
	var found []string
	for _, m := range f.messages {
		if !f.canRead(viewer, m) || !q.matches(viewer, m) || q.limit > 0 && len(found) == q.limit {
			continue
		}
		if found = append(found, fmt.Sprint(m.n)); withTopics {
			found[len(found)-1] += fmt.Sprint(":", f.topics[m.room])
		}
	}
	return strings.Join(found, " ")
}

// describe returns the number of each message and, if its room is expanded, the room's topic.
func (*forum) describe(messages []map[string]any) string {
	var found []string
	for _, m := range messages {
		metadata, _ := m["metadata"].(map[string]any)
		expanded, _ := metadata["expand"].(map[string]any)
		found = append(found, fmt.Sprint(m["n"]))
		if room, ok := expanded["room"].(map[string]any); ok {
			found[len(found)-1] += fmt.Sprint(":", room["topic"])
		}
	}
	return strings.Join(found, " ")
}

// send retries a request until the cluster is available.
func (f *forum) send(token, method, path string, body any, status int) (a apitest.Result) {
	f.T.Helper()
	f.serial++
	c := apitest.Call{Method: method, Path: resttest.ShopPath + path, Token: token, Body: body}
	if method != "GET" && !strings.Contains(path, "_functions") {
		c.Header = map[string]string{"Idempotency-Key": fmt.Sprint("key-", f.serial)}
	}
	f.until(method+" "+path, func() bool {
		var err error
		a, err = f.nodes[f.alive(f.random.IntN(3))].Try(c)
		return err == nil && a.Status != 503
	})
	if a.Status != status {
		f.T.Fatalf("%s %s: got %d %s, want %d", method, path, a.Status, a.Text, status)
	}
	return a
}

func (f *forum) alive(i int) int {
	if i%3 == int(f.dead.Load()) {
		i++
	}
	return i % 3
}

// toggle creates or deletes a link.
func (f *forum) toggle(l forumLink, body apitest.Object) {
	if id := f.links[l]; id != "" {
		f.send(f.AdminToken, "DELETE", "/"+l.collection+"/"+id, nil, 200)
		delete(f.links, l)
	} else {
		f.links[l] = f.send(f.AdminToken, "POST", "/"+l.collection, body, 200).Str("entities", 0, "uuid")
	}
}

// change makes one random write in the cluster and in the model.
func (f *forum) change() {
	a, b := f.random.IntN(3), f.random.IntN(3)
	switch kind := f.random.IntN(12); {
	case kind < 3:
		f.toggle(forumLink{"memberships", a, b}, apitest.Object{"room": f.rooms[a], "member": f.users[b]})
	case kind == 3:
		f.toggle(forumLink{"blocks", a % 2, b}, apitest.Object{"blocker": f.users[a%2], "blocked": f.users[b]})
	case kind == 4:
		f.toggle(forumLink{"follows", a / 2, b}, apitest.Object{"follower": f.users[a/2], "followee": f.users[b]})
	case kind == 5:
		f.topics[a] = b
		f.send(f.AdminToken, "PUT", "/rooms/"+f.rooms[a], apitest.Object{"topic": b}, 200)
	case kind == 6 && b < len(f.messages):
		f.messages[b].room = a
		f.send(f.AdminToken, "PUT", "/messages/"+f.messages[b].id, apitest.Object{"room": f.rooms[a]}, 200)
	case kind == 7 && b < len(f.messages):
		f.send(f.AdminToken, "DELETE", "/messages/"+f.messages[b].id, nil, 200)
		f.messages = slices.Delete(f.messages, b, b+1)
	default:
		m, token := forumMessage{n: f.serial, room: a, author: b}, f.tokens[b]
		body := apitest.Object{"n": m.n, "room": f.rooms[a], "author": f.users[b]}
		if !f.has("memberships", a, b) {
			f.send(token, "POST", "/messages", body, 401)
		}
		if !f.canRead(b, m) {
			token = f.AdminToken
		}
		m.id = f.send(token, "POST", "/messages", body, 200).Str("entities", 0, "uuid")
		f.messages = slices.Insert(f.messages, 0, m)
	}
	for user := range f.users {
		for _, m := range f.messages {
			if f.canRead(user, m) {
				f.allowed[[2]int{user, m.n}] = true
			}
		}
	}
}

// subscribe follows each query, and also its count or a function that runs it. When the stream
// closes, the user resumes on the next node.
func (f *forum) subscribe(user int) {
	params := url.Values{"strict": {"true"}, "access_token": {f.tokens[user]}}
	for i, q := range f.queries {
		if params.Add("on", "messages:"+q.text()); q.limit == 0 {
			params.Add("on", "messages:select count(*) as total where "+q.condition)
		} else {
			params.Set(fmt.Sprint("expand.", 2*i), "room")
			params.Add("on", fmt.Sprintf("_functions/asQuery:%q", q.text()))
		}
	}
	s := &resttest.Subscriber{Client: &apitest.Rest{T: f.T}, Results: map[string]*resttest.LiveResult{}}
	for _, on := range params["on"] {
		s.Results[on] = &resttest.LiveResult{}
	}
	s.OnMoment = func(results map[string]*resttest.LiveResult) {
		for _, r := range results {
			for _, m := range r.Entities {
				f.received.Store([2]int{user, int(m["n"].(float64))}, true)
			}
		}
	}
	f.subscribers[user], f.subscriptions = s, params["on"]
	ctx, cancel := context.WithCancel(context.Background())
	var reading sync.WaitGroup
	reading.Go(func() {
		for i := user; ctx.Err() == nil; i++ {
			params.Set("since", s.Position)
			node := f.nodes[f.alive(i)]
			req, _ := http.NewRequestWithContext(ctx, "GET", node.URL+resttest.ShopPath+"/_changes?"+params.Encode(), nil)
			req.Header.Set("Accept", "text/event-stream")
			if resp, err := node.RoundTrip(req); err == nil {
				if resp.StatusCode != 200 && resp.StatusCode != 503 {
					body, _ := io.ReadAll(resp.Body)
					f.T.Errorf("the subscription has status %d: %s", resp.StatusCode, body)
					cancel()
				}
				s.Read(bufio.NewReader(resp.Body), params["on"])
				_ = resp.Body.Close()
			}
			time.Sleep(time.Second)
		}
	})
	apitest.Cleanup(f.T, func() { cancel(); reading.Wait() })
}

// liveDifference describes the first live result of a user that differs from the model.
func (f *forum) liveDifference(user int) string {
	s := f.subscribers[user]
	s.Mu.Lock()
	defer s.Mu.Unlock()
	for i, q := range f.queries {
		list, rows := slices.Clone(s.Results[f.subscriptions[2*i]].Entities), s.Results[f.subscriptions[2*i+1]].Rows
		want, wantRows := f.want(user, q, q.limit > 0), fmt.Sprintf("[%q]", f.want(forumAdmin, q, true))
		if q.limit == 0 {
			slices.SortFunc(list, func(a, b map[string]any) int { return int(b["n"].(float64) - a["n"].(float64)) })
			wantRows = fmt.Sprintf(`[{"total":%d}]`, len(strings.Fields(want)))
		}
		if got := f.describe(list); got != want || rows != wantRows {
			return fmt.Sprintf("user %d, %s: got %q and %s, want %q and %s", user, q.text(), got, rows, want, wantRows)
		}
	}
	return ""
}

// check compares all live results with the model, and a random query on each other path.
func (f *forum) check() {
	f.T.Helper()
	q := f.queries[f.random.IntN(len(f.queries))]
	for user, token := range f.tokens {
		for start := time.Now(); f.liveDifference(user) != ""; time.Sleep(50 * time.Millisecond) {
			if time.Since(start) > time.Minute { // The time is simulated.
				f.T.Fatal(f.liveDifference(user))
			}
		}
		path := "/messages?expand=room&ql=" + url.QueryEscape(q.text())
		if q.limit == 0 {
			path += "&limit=1000"
		}
		var page struct{ Entities []map[string]any }
		err := json.Unmarshal([]byte(f.send(token, "GET", path, nil, 200).Text), &page)
		if got, want := f.describe(page.Entities), f.want(user, q, true); err != nil || got != want {
			f.T.Fatalf("user %d, %s: got %q and error %v, want %q", user, q.text(), got, err, want)
		}
	}
	for _, name := range []string{"asQuery", "asMutation", "asAction"} {
		got := f.send(f.AdminToken, "POST", "/_functions/"+name, fmt.Sprintf("%q", q.text()), 200).Str("data")
		if want := f.want(forumAdmin, q, true); got != want {
			f.T.Fatalf("%s, %s: got %q, want %q", name, q.text(), got, want)
		}
	}
	for key := range f.received.Range {
		if !f.allowed[key.([2]int)] {
			f.T.Fatalf("user and message %v: the message was delivered, but was never readable", key)
		}
	}
}

func (f *forum) run(rounds int) {
	f.T.Helper()
	for range rounds {
		for range 1 + f.random.IntN(4) {
			f.change()
		}
		f.check()
	}
}

// TestRelationsAgreeThroughFailures compares REST, streams and all kinds of functions with a model,
// while the application moves and its leader dies.
func TestRelationsAgreeThroughFailures(t *testing.T) {
	if testing.Short() {
		t.Skip("runs a random history through a move and a leader failure")
	}
	t.Parallel()
	if err := resttest.CompileEngine(); err != nil {
		t.Fatal(err)
	}
	for range *forumSeeds {
		seed := rand.Uint64()
		t.Log("seed:", seed)
		apitest.Simulate(t, func(t *testing.T) { testForum(t, seed) })
	}
}

func testForum(t *testing.T, seed uint64) {
	f := &forum{movingShop: new(movingShop), random: rand.New(rand.NewPCG(seed, 0)), links: map[forumLink]string{}, allowed: map[[2]int]bool{}}
	var hosts sync.Map
	f.dead.Store(-1)
	f.nodes = apitest.StartSimulatedCluster(t, 3, func(c *server.Config) {
		c.Node.Secret, c.Node.Replication = []byte("a secret that only the tests know"), 3
		c.Functions.Organizations, c.Management.NewApplications = []string{"*"}, "owner"
		hosts.Store(c.Node.Name, c.Node.Sockets)
	}).Nodes
	f.nodes[0].Acme = f.nodes[0].NewOrg("acme")
	f.Shop = resttest.ShopIn(f.nodes[0])
	f.OK(apitest.Call{Method: "PUT", Path: "/management/orgs/acme/apps/shop/config", Token: f.AdminToken, Body: forumConfig})
	f.Deploy(forumFunctions)
	for i, name := range []string{"ana", "ben", "cyd"} {
		f.users[i] = f.send(f.AdminToken, "POST", "/users", apitest.Object{"username": name, "password": apitest.Password}, 200).Str("entities", 0, "uuid")
		f.tokens[i] = f.OK(apitest.Call{Method: "POST", Path: resttest.ShopPath + "/token", Body: apitest.Object{"grant_type": "password", "username": name, "password": apitest.Password}}).Str("access_token")
		f.rooms[i] = f.send(f.AdminToken, "POST", "/rooms", apitest.Object{"topic": 0}, 200).Str("entities", 0, "uuid")
	}
	f.defineQueries()
	for user := range f.users {
		f.subscribe(user)
	}
	f.run(15)

	target := 3 - f.Application().Partition
	if err := proposeMove(t.Context(), f.Node, f.Application().Number, target); err != nil {
		t.Fatal(err)
	}
	f.until("the application has moved", func() bool { f.run(1); return f.Application().Partition == target })
	f.run(5)
	f.awaitState(entity.MoveDone)

	f.until("the partition has a leader", func() bool { f.dead.Store(int32(f.leader(target))); return f.dead.Load() >= 0 })
	host, _ := hosts.Load(fmt.Sprint("n", f.dead.Load()+1))
	f.change()
	host.(*simtest.Host).Kill()
	f.run(10)
}
