package extensions_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// movingShop is a simulated cluster of three nodes in which acme/shop moves between two partitions.
type movingShop struct {
	*resttest.Shop
	nodes  []*apitest.World
	number entity.AppID
	gates  sync.Map // maps a step of a move, "propose" or "respond" to the channel that releases it
	step   atomic.Value
	slow   atomic.Bool // whether the task runners wait between steps
}

// withMovingShop runs test with the two partitions on different nodes, and on the same nodes.
func withMovingShop(t *testing.T, test func(*testing.T, *movingShop)) {
	t.Parallel()
	if err := resttest.CompileEngine(); err != nil {
		t.Fatal(err)
	}
	for _, replicas := range []int{1, 3} {
		t.Run(fmt.Sprint("replicas=", replicas), func(t *testing.T) {
			apitest.Simulate(t, func(t *testing.T) {
				m := new(movingShop)
				m.nodes = apitest.StartSimulatedCluster(t, 3, func(c *server.Config) {
					c.Node.Secret, c.Node.Replication = []byte("a secret that only the tests know"), replicas
					c.Functions.Organizations, c.CheckPush, c.Management.NewApplications = []string{"*"}, nil, "owner"
					c.Accounts.ExplicitMinLength = true
					c.Node.BeforeMoveStep = func(ctx context.Context, _ entity.Move, step node.MoveStep) {
						m.step.Store(string(step))
						m.pass(ctx, string(step))
					}
					c.Proposer = func(p cluster.Proposer) cluster.Proposer { return gatedProposer{p, m} }
					c.AccountProposer, c.API.LowMemory = c.Proposer, m.delayTasks
				}).Nodes
				w := m.nodes[0]
				w.Acme = w.NewOrg("acme")
				m.Shop = resttest.ShopIn(w)
				m.number = m.Application().Number
				m.until("the partitions have different leaders", func() bool { return min(m.leader(1), m.leader(2)) >= 0 && m.leader(1) != m.leader(2) })
				test(t, m)
			})
		})
	}
}

// delayTasks replaces the check for low memory, which a task runner makes before it starts steps.
func (m *movingShop) delayTasks() bool {
	if m.slow.Load() {
		if _, file, _, _ := runtime.Caller(1); strings.HasSuffix(file, "tasks/runner.go") {
			time.Sleep(time.Second)
		}
	}
	return false
}

func (m *movingShop) leader(p entity.Partition) int {
	return slices.IndexFunc(m.nodes, func(w *apitest.World) bool { return w.Node.Leads(p) })
}

func (m *movingShop) until(what string, done func() bool) {
	m.T.Helper()
	for deadline := time.Now().Add(3 * time.Minute); !done(); time.Sleep(200 * time.Millisecond) {
		if time.Now().After(deadline) {
			m.T.Fatal("timed out waiting until ", what)
		}
	}
}

// hold closes a gate until release is called.
func (m *movingShop) hold(gate string) (release func()) {
	open := make(chan struct{})
	m.gates.Store(gate, open)
	return func() { m.gates.Delete(gate); close(open) }
}

// pass waits at a gate, and reports whether it was closed.
func (m *movingShop) pass(ctx context.Context, gate string) bool {
	open, held := m.gates.Load(gate)
	if held {
		select {
		case <-open.(chan struct{}):
		case <-ctx.Done():
		}
	}
	return held
}

func proposeMove(ctx context.Context, n *node.Node, app entity.AppID, to entity.Partition) error {
	op, err := n.PlanMove(ctx, app, to)
	if err != nil {
		return err
	}
	out, err := n.Propose(ctx, entity.Management, command.Command{Op: op})
	if err == nil && out.Fault != nil {
		return out.Fault
	}
	return err
}

// moveTo starts a move to the other partition, and returns when it has reached a step.
func (m *movingShop) moveTo(step string) {
	m.T.Helper()
	m.step.Store("")
	if err := proposeMove(m.T.Context(), m.Node, m.number, 3-m.Application().Partition); err != nil {
		m.T.Fatal(err)
	}
	m.until("the step "+step, func() bool { return m.step.Load() == step })
}

func (m *movingShop) awaitState(want entity.MoveState) {
	m.T.Helper()
	m.until("the move is "+want.String(), func() bool {
		list, err := m.Node.Moves(m.T.Context())
		return err == nil && list[len(list)-1].State == want
	})
	time.Sleep(time.Second) // The obsolete copy is deleted.
}

// gatedProposer can suspend requests before and after their commands. It loses the outcome of a
// suspended mutation.
type gatedProposer struct {
	cluster.Proposer
	m *movingShop
}

func (p gatedProposer) Propose(ctx context.Context, app entity.AppID, cmd command.Command) (command.Outcome, error) {
	p.m.pass(ctx, "propose")
	if cmd.Kind() == command.KindActivateDeployment { // A new leader can take over after the last step.
		p.m.pass(ctx, "migrate")
	}
	out, err := p.Proposer.Propose(ctx, app, cmd)
	if cmd.Kind() == command.KindBuildStep {
		p.m.pass(ctx, "migrate")
	}
	if p.m.pass(ctx, "respond") && cmd.Kind() == command.KindCommit {
		return command.Outcome{}, fault.New(fault.Timeout, "the outcome was lost")
	}
	return out, err
}

func TestMigrationContinuesAfterAMove(t *testing.T) {
	if testing.Short() {
		t.Skip("migrates 1,800 entities during a move")
	}
	withMovingShop(t, func(t *testing.T, m *movingShop) {
		m.CreateCubes(900)
		m.AsAdmin("POST", "/cubes", "["+strings.Repeat(`{"n": 1},`, 899)+`{"n": 1}]`)
		release := m.hold("migrate")
		m.DeployConfirmed(resttest.Evaluators + resttest.DoubleCode)
		m.until("the first step", func() bool { return !strings.Contains(fmt.Sprint(m.LastDeployment()["progress"]), "scanned:0") })
		m.moveTo("clean up")
		m.Migrated("double running")
		release()
		m.until("the migration finishes", func() bool { return m.LastDeployment()["state"] != "building" })
		m.Migrated("double finished")
		m.WantCubesTotal(3600)
	})
}

func TestRequestsSucceedDuringAMove(t *testing.T) {
	if testing.Short() {
		t.Skip("sends many kinds of requests at each step of a move")
	}
	withMovingShop(t, func(t *testing.T, m *movingShop) {
		m.OK(apitest.Call{Method: "PUT", Path: "/management/orgs/acme/apps/shop/config", Token: m.AdminToken, Body: `{"version":1,"access":"owner","teams":{}}`})
		m.Deploy(resttest.Evaluators + `export const check = before('reviews', () => {})`)
		m.AsAdmin("POST", "/sums", `{"name":"total"}`)
		rounds := 0
		for _, gate := range []string{"propose", "respond", "switch", "activate"} {
			var calls [][]apitest.Call
			for range m.nodes {
				rounds++
				name := fmt.Sprint("n", rounds)
				m.OK(apitest.Call{Method: "POST", Path: resttest.ShopPath + "/docs", Token: m.LeeToken, Body: []apitest.Object{{"name": name}, {"name": name + "x"}, {"name": name + "f"}, {"name": name + "q"}}})
				user := func(method, path string, body any) apitest.Call {
					return apitest.Call{Method: method, Path: resttest.ShopPath + path, Token: m.LeeToken, Body: body}
				}
				keyed, upload := user("POST", "/items", `{"a":1}`), user("PUT", "/docs/"+name+"f", strings.Repeat("x", 100<<10))
				keyed.Header, upload.Type = map[string]string{"Idempotency-Key": name}, "application/octet-stream"
				calls = append(calls, []apitest.Call{
					keyed, upload, user("POST", "/items", `{"a":1}`), user("POST", "/items", apitest.Object{"large": strings.Repeat("x", 100<<10)}),
					user("POST", "/reviews", `{"a":1}`), user("PUT", "/docs/"+name, `{"a":1}`), user("DELETE", "/docs/"+name+"x", nil),
					user("POST", "/users/me/likes/docs/"+name, nil), user("POST", "/_teams", apitest.Object{"name": name}), user("PUT", "/users/me", apitest.Object{"name": name}),
					user("POST", "/_batch", `{"operations":[{"method":"POST","path":"/notes","body":{"a":1}}]}`), user("PUT", "/docs?ql=name='"+name+"'", `{"b":1}`),
					user("POST", "/users/me/activities", `{"verb":"post"}`), user("POST", "/devices", `{}`),
					user("DELETE", "/docs?ql=name='"+name+"q'", nil), user("PUT", "/docs/"+name+"new", `{"a":1}`),
					user("GET", "/docs?ql=a=1", nil), user("GET", "/docs/_changes", nil),
					{Method: "POST", Path: resttest.ShopPath + "/users", Body: apitest.Object{"username": name, "password": "pw4" + name}},
					{Method: "POST", Path: resttest.ShopPath + "/token", Body: `{"grant_type":"password","username":"lee","password":"pw4lee"}`},
					{Method: "POST", Path: resttest.ShopPath + "/roles", Token: m.AdminToken, Body: apitest.Object{"name": name}},
					{Method: "POST", Path: resttest.ShopPath + "/roles/guest/permissions", Token: m.AdminToken, Body: apitest.Object{"permission": "get:/" + name}},
					{Method: "PUT", Path: resttest.ShopPath + "/" + name + "s/_settings", Token: m.AdminToken, Body: `{"fields":"all"}`},
					m.Eval("write", `await c('sums').add('total', {n: 1})`),
				})
			}
			release, early := m.hold(gate), gate == "propose" || gate == "respond"
			if !early {
				m.moveTo(gate)
			}
			var clients sync.WaitGroup
			for i, w := range m.nodes {
				for _, c := range calls[i] {
					clients.Go(func() {
						a, err := w.Try(c)
						if err != nil || a.Status != 200 {
							t.Errorf("held at %q, node %d: %s %s: %v %s", gate, i, c.Method, c.Path, err, a.Text)
						}
					})
				}
			}
			if time.Sleep(time.Second); early {
				m.moveTo("clean up")
				time.Sleep(time.Second) // Forwarded mutations notice the new leader, and are repeated.
			}
			release()
			clients.Wait()
			m.awaitState(entity.MoveDone)
			m.OK(calls[1][0]) // The idempotency key is still known.
			m.Returns(fmt.Sprint(rounds), m.Eval("read", `return (await c('sums').get('total')).n`))
			for collection, want := range map[string]int{"/items": 3 * rounds, "/reviews": rounds} {
				if got := len(m.AsAdmin("GET", collection+"?limit=100", nil).Each("entities", "uuid")); got != want {
					t.Errorf("held at %q: %s has %d entities, want %d", gate, collection, got, want)
				}
			}
		}
	})
}

// open starts a GET request of an administrator.
func (m *movingShop) open(ctx context.Context, w *apitest.World, path string, header http.Header) (*http.Response, error) {
	req, _ := http.NewRequestWithContext(ctx, "GET", w.URL+resttest.ShopPath+path, nil)
	req.Header = header
	req.Header.Set("Authorization", "Bearer "+m.AdminToken)
	return w.RoundTrip(req)
}

// follow reads a live query like an EventSource. stop returns all lines received.
func (m *movingShop) follow(w *apitest.World, path string) (stop func() string) {
	ctx, cancel := context.WithCancel(m.T.Context())
	result := make(chan string, 1)
	go func() {
		header, data := http.Header{"Accept": {"text/event-stream"}}, ""
		for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
			resp, err := m.open(ctx, w, path, header.Clone())
			if err != nil {
				continue
			}
			for lines := bufio.NewScanner(resp.Body); lines.Scan(); data += lines.Text() + "\n" {
				if id, ok := strings.CutPrefix(lines.Text(), "id: "); ok {
					header.Set("Last-Event-ID", id)
				}
			}
			resp.Body.Close()
		}
		result <- data
	}()
	return func() string { cancel(); return <-result }
}

func TestClientStateSurvivesMoves(t *testing.T) {
	if testing.Short() {
		t.Skip("moves an application with a 4 MiB file between nodes")
	}
	withMovingShop(t, func(t *testing.T, m *movingShop) {
		m.OK(apitest.Call{Method: "PUT", Path: "/management/orgs/acme/apps/shop/config", Token: m.AdminToken, Body: `{"version":1,"access":"owner","teams":{}}`})
		for _, name := range []string{"a", "b", "c"} {
			m.AsAdmin("POST", "/items", apitest.Object{"name": name, "text": "word", "location": apitest.Object{"latitude": 1, "longitude": 1}})
			m.AsAdmin("POST", "/_teams", apitest.Object{"name": name})
			m.AsAdmin("POST", "/users/lee/likes/items/"+name, nil)
		}
		pages := map[string]string{}
		for _, path := range []string{
			"/items?", "/_teams?", "/users/lee/likes?", "/items?ql=order+by+name+desc&", "/items?ql=text+contains+'word'&", "/items?ql=location+within+9+of+1,1&",
		} {
			next := path + "limit=1&cursor=" + url.QueryEscape(m.AsAdmin("GET", path+"limit=1", nil).Str("cursor"))
			pages[next] = m.AsAdmin("GET", next, nil).Str("entities", 0, "uuid")
		}
		const fileBytes = 4 << 20
		m.OK(apitest.Call{Method: "PUT", Path: resttest.ShopPath + "/items/a", Token: m.AdminToken, Type: "application/octet-stream", Body: strings.Repeat("x", fileBytes)})
		m.AsAdmin("POST", "/notes", `{"a":1}`)
		var streams []func() string
		for _, w := range m.nodes {
			streams = append(streams, m.follow(w, "/notes/_changes"), m.follow(w, "/notes/_changes?limit=2&ql=order+by+created+desc"))
		}
		notes := 0
		note := func() {
			notes++
			m.AsAdmin("POST", "/notes", apitest.Object{"text": fmt.Sprint("note", notes)})
			time.Sleep(time.Second)
		}
		for _, end := range []entity.MoveState{entity.MoveAborted, entity.MoveDone, entity.MoveDone} {
			token := m.UserToken("acme/shop", "lee", "pw4lee")
			everywhere := func(want string) {
				for _, w := range m.nodes {
					if a := w.Request(apitest.Call{Path: resttest.ShopPath + "/users/me", Token: token}); !strings.HasPrefix(a.Error(), want) {
						t.Errorf("request with the token: got %s, want %s", a.Error(), want)
					}
				}
			}
			everywhere("200")
			note()
			download, err := m.open(t.Context(), m.nodes[m.leader(m.Application().Partition)], "/items/a", http.Header{"Accept": {"application/octet-stream"}})
			if err != nil {
				t.Fatal(err)
			}
			time.AfterFunc(map[entity.MoveState]time.Duration{entity.MoveAborted: 7, entity.MoveDone: 4}[end]*time.Second, m.hold("switch"))
			m.moveTo("switch")
			note()
			if n, err := io.Copy(io.Discard, download.Body); err != nil || n != fileBytes {
				t.Errorf("the download ended after %d bytes: %v", n, err)
			}
			download.Body.Close()
			everywhere("200")
			m.AsAdmin("PUT", "/users/lee/revoketokens", nil)
			everywhere("401")
			m.awaitState(end)
			note()
			for path, want := range pages {
				if got := m.AsAdmin("GET", path, nil).Str("entities", 0, "uuid"); got != want {
					t.Errorf("%s: got %q, want %q", path, got, want)
				}
			}
		}
		for i, stop := range streams {
			data := stop()
			isWindow := i%2 == 1 // Every reconnect can send a window again.
			ok := (isWindow || strings.Count(data, `"reset":true`) == 1) && !strings.Contains(data, `"error"`)
			for n := range notes {
				count := strings.Count(data, fmt.Sprintf(`"note%d"`, n+1))
				ok = ok && (count == 1 || isWindow && count > 1)
			}
			if !ok {
				t.Errorf("stream %d has lost or repeated changes:\n%s", i, data)
			}
		}
		time.Sleep(time.Second)
	})
}

func TestBackgroundWorkFollowsMoves(t *testing.T) {
	if testing.Short() {
		t.Skip("starts three moves of an application that runs functions")
	}
	withMovingShop(t, func(t *testing.T, m *movingShop) {
		m.Deploy(`
export const count = mutation(ctx => ctx.collection('sums').add('total', {calls: 1}))
export const tick = mutation({cron: '* * * * *'}, ctx => ctx.collection('ticks').create({minute: Math.floor(Date.now() / 60000)}))
export const plan = mutation(async ctx => { for (let i = 0; i < 10; i++) await ctx.schedule(count, {}, {at: Date.now() + 700 * i}) })`)
		deployed := time.Now()
		m.AsAdmin("POST", "/sums", `{"name":"total"}`)
		m.AsAdmin("POST", "/notifiers", `{"name":"bell","provider":"noop"}`)
		m.AsAdmin("POST", "/devices", `{"bell.notifier.id":"retry:2"}`)
		for i, end := range []entity.MoveState{entity.MoveAborted, entity.MoveDone, entity.MoveDone} {
			notification := "/notifications/" + m.AsAdmin("POST", "/devices/*/notifications", `{"payloads":{"bell":"x"}}`).Str("entities", 0, "uuid")
			m.OK(resttest.FunctionCall(m.AdminToken, "plan", "{}"))
			release := m.hold("switch")
			m.moveTo("switch")
			if time.Sleep(4 * time.Second); end == entity.MoveAborted {
				time.Sleep(2 * time.Second)
			}
			release()
			time.Sleep(4 * time.Second)
			if got := m.AsAdmin("GET", "/sums/total", nil).Get("entities", 0, "calls"); got != float64(10*(i+1)) {
				t.Errorf("after move %d, %v calls have run", i, got)
			}
			m.awaitState(end)
			m.until("the notification is sent", func() bool { return m.AsAdmin("GET", notification, nil).Str("entities", 0, "state") == "FINISHED" })
			var sent, retried float64
			for _, w := range m.nodes {
				sent, retried = sent+w.Metric(t, "trellis_push_sent_total"), retried+w.Metric(t, "trellis_push_retries_total")
			}
			if int(sent) != i+1 || retried != 2*sent {
				t.Errorf("after move %d, %v messages have been sent with %v retries", i, sent, retried)
			}
		}
		m.until("no cron call is running", func() bool { return time.Now().Second() > 1 && time.Now().Second() < 59 })
		if got, want := len(m.AsAdmin("GET", "/ticks", nil).Each("entities", "uuid")), time.Now().Unix()/60-deployed.Unix()/60; int64(got) != want {
			t.Errorf("the cron function has run %d times, want %d", got, want)
		}
	})
}

func TestApplicationIsDeletedDuringAMove(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a cluster and deletes an application during two moves")
	}
	withMovingShop(t, func(t *testing.T, m *movingShop) {
		const apps = "/management/orgs/acme/apps/"
		for step, end := range map[string]entity.MoveState{"switch": entity.MoveAborted, "activate": entity.MoveDone} {
			release := m.hold(step)
			m.moveTo(step)
			m.OK(apitest.Call{Method: "DELETE", Path: apps + "shop?confirm_application_identifier=shop", Token: m.AdminToken})
			release()
			m.awaitState(end)
			m.OK(apitest.Call{Method: "PUT", Path: apps + m.Acme.AppID, Token: m.AdminToken})
			for _, w := range m.nodes {
				w.OK(apitest.Call{Method: "PUT", Path: resttest.ShopPath + "/users/me", Token: m.LeeToken, Body: `{"name":"Lee"}`})
			}
			if got, want := m.Application().Partition, m.Node.FirstPartition(t.Context(), m.number); got != want {
				t.Errorf("the restored record names partition %d, want %d", got, want)
			}
		}
		release := m.hold("clean up")
		m.moveTo("clean up")
		m.OK(apitest.Call{Method: "DELETE", Path: apps + "shop?confirm_application_identifier=shop&purge=true", Token: m.Login(apitest.SuperuserName, apitest.SuperuserPassword)})
		isPurged := func() bool {
			list, _, err := m.Node.Load().Applications(t.Context(), 0, 1)
			return err == nil && !slices.ContainsFunc(list, func(a node.ApplicationLoad) bool { return a.Number == m.number })
		}
		if time.Sleep(10 * time.Second); isPurged() {
			t.Error("the purge has not waited for the move")
		}
		release()
		m.until("the application is purged", isPurged)
	})
}

// TestWebhookFollowsMoves is not simulated, because the receiver needs a real socket.
func TestWebhookFollowsMoves(t *testing.T) {
	if testing.Short() {
		t.Skip("waits in real time for moves between nodes")
	}
	receiver := resttest.NewReceiver(t)
	t.Parallel()
	r := &apitest.Rest{T: t, Server: apitest.StartWith(t, apitest.Options{Direct: true, Config: receiver.Configure})}
	r.OK("POST", "/items", `{"name":"old"}`)
	receiver.Create(r, `"collection":"items"`)
	var before int
	for i, name := range []string{"a", "b"} {
		r.OK("POST", "/items", `{"name":"deleted"}`)
		receiver.WaitForNames([]string{"deleted", "a"}[:i+1]...)
		if i == 0 {
			receiver.WithLock(func() { before = receiver.Resets })
		}
		app, err := r.Directory.Application(t.Context(), "acme", "sandbox")
		if err == nil {
			err = proposeMove(t.Context(), r.Node, app.Number, 3-app.Partition)
		}
		if err != nil {
			t.Fatal(err)
		}
		waittest.Until(t, "the move has finished", func() bool {
			list, err := r.Node.Moves(t.Context())
			return err == nil && list[i].IsFinished()
		})
		r.OK("DELETE", "/items/deleted", "")
		r.OK("POST", "/items", `{"name":"`+name+`"}`)
		receiver.WaitForNames([]string{"a", "b"}[:i+1]...)
	}
	receiver.WithLock(func() {
		if receiver.Resets != before {
			t.Error("the webhook was reset")
		}
	})
}
