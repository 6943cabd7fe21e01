package functions_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// TestRandomChanges checks live queries against a reference model. Users subscribe with random
// conditions while the test performs every kind of write and changes the collection's rule, its
// indexes and the users' groups. Streams are disconnected at random points and resumed on other
// nodes. Every complete result must match some state of the model, and each client must observe
// these states in order.
func TestRandomChanges(t *testing.T) {
	t.Parallel()
	clients := testscale.Pick(20, 200)
	t.Run("replicas everywhere", func(t *testing.T) { randomChanges(apitest.NewClusterRest(t), clients, 1) })
	t.Run("one replica", func(t *testing.T) { randomChanges(startSingleReplica(t), clients, 2) })
	t.Run("little memory", func(t *testing.T) { // Low memory limits cause messages to be truncated, dropped and delayed.
		t.Parallel()
		randomChanges(startConfigured(t, func(c *server.Config) { c.MemoryBytes = 1 << 20 }), 20, 7)
	})
	t.Run("small steps", func(t *testing.T) {
		t.Parallel()
		for _, records := range []int{1, 3} {
			randomChanges(startConfigured(t, func(c *server.Config) { c.Changes.MaxRecords = records }), 20, uint64(2+records))
		}
	})
}

// thing is the model's representation of an entity, from the perspective of one user.
type thing struct {
	n          int64
	tag        string
	own, teams bool // whether the user owns the entity, and whether it belongs to one of the user's groups
}

// filter pairs the text of a condition or rule with an equivalent Go predicate.
type filter struct {
	text    string
	matches func(thing) bool
}

var (
	conditions = []filter{
		{"", func(thing) bool { return true }},
		{"n = 1", func(e thing) bool { return e.n == 1 }},
		{"n > 2", func(e thing) bool { return e.n > 2 }},
		{"not n = 3", func(e thing) bool { return e.n != 3 }},
		{"n = 2 or tag = 'x'", func(e thing) bool { return e.n == 2 || e.tag == "x" }},
		{"tag = 'x*'", func(e thing) bool { return strings.HasPrefix(e.tag, "x") }},
		{"n <= 3 and tag = 'y'", func(e thing) bool { return e.n <= 3 && e.tag == "y" }},
	}
	rules = []filter{
		{"owner = ${user} or team = ${groups}", func(e thing) bool { return e.own || e.teams }},
		{"team = ${groups} or n = 4", func(e thing) bool { return e.teams || e.n == 4 }},
		{"owner = ${user}", func(e thing) bool { return e.own }},
	}
)

const users = 4

// modelState is the state of the model after a write.
type modelState struct {
	things []map[string]any
	rule   int
	member [users]bool
}

// writeModel performs writes sequentially and records the state after each write.
type writeModel struct {
	admin  *apitest.Rest
	rng    *rand.Rand
	users  [users]string // UUIDs of the users
	team   string
	now    modelState
	states []modelState
	done   atomic.Int64 // index of the last state whose write was acknowledged
}

// result returns the expected query result for a user in the given state.
func (m *writeModel) result(at modelState, user int, condition filter) map[string]string {
	rows := map[string]string{}
	for _, e := range at.things {
		seen := thing{apitest.Number(e["n"]), fmt.Sprint(e["tag"]), e["owner"] == m.users[user], e["team"] == m.team && at.member[user]}
		if condition.matches(seen) && rules[at.rule].matches(seen) {
			rows[fmt.Sprint(0, e["uuid"])] = resttest.FormatRow(e)
		}
	}
	return rows
}

// randomEntity returns a random entity name and a JSON body for it.
func (m *writeModel) randomEntity() (name, body string) {
	name = fmt.Sprint("t", m.rng.IntN(12))
	return name, fmt.Sprintf(`{"name":%q,"n":%d,"tag":%q,"owner":%q,"team":%q}`,
		name, m.rng.IntN(5), []string{"x", "xy", "y"}[m.rng.IntN(3)], m.users[m.rng.IntN(users)], []string{m.team, "other"}[m.rng.IntN(2)])
}

// These constants identify the kinds of write that the test chooses from. All values from the
// constant named single upward select a plain PUT, which makes PUT the most frequent kind.
const (
	byRule = iota
	byGroup
	byIndexes
	byClear
	byImport
	byQuery
	byBatch
	byDelete
	single
	numWriteKinds = single + 12
)

func (m *writeModel) write(kind int) {
	r := m.admin
	name, body := m.randomEntity()
	var a apitest.Response
	switch kind {
	case byRule:
		m.now.rule = m.rng.IntN(len(rules))
		a = r.Request("PUT", "/things/_settings", fmt.Sprintf(`{"rules":{"read":%q}}`, rules[m.now.rule].text))
	case byGroup:
		user := m.rng.IntN(users)
		m.now.member[user] = !m.now.member[user]
		a = r.Request(map[bool]string{true: "POST", false: "DELETE"}[m.now.member[user]], "/groups/team/users/"+m.users[user], "")
	case byIndexes:
		a = r.Request("PUT", "/things/_settings", fmt.Sprintf(`{"fields":["n","tag","owner","team",%q]}`, name))
	case byClear:
		a = r.Await(fmt.Sprint("/things/_clear/", r.Request("POST", "/things/_clear", "").Fields["jobId"]), "COMPLETE")
	case byImport:
		imported := fmt.Sprint("i", len(m.states))
		line := fmt.Sprintf(`{"kind":"entity","collection":"things","uuid":"01a2b3c4-5e11-41e7-8000-%012d","created":1000,"data":%s}`, len(m.states), strings.Replace(body, name, imported, 1))
		a, _ = r.Do("POST", "/management/orgs"+strings.Replace(r.App, "/sandbox", "/apps/sandbox/import?part=entities", 1), r.Admin, line)
		r.OK("GET", "/things/"+imported, "")
	case byQuery:
		a = r.Request("PUT", "/things?ql="+url.QueryEscape("n < 2"), `{"n":4}`)
	case byBatch:
		other, others := m.randomEntity()
		a = r.Request("POST", "/_batch", fmt.Sprintf(`{"operations":[{"method":"PUT","path":"/things/%s","body":%s},{"method":"PUT","path":"/things/%s","body":%s}]}`, name, body, other, others))
	case byDelete:
		a = r.Request("DELETE", "/things?limit=1&ql="+url.QueryEscape("n > 0"), "")
	default:
		a = r.Request("PUT", "/things/"+name, body)
	}
	if a.Status != 200 && (kind != byQuery || a.Status != 404) {
		r.Errorf("write of kind %d failed: %d %s", kind, a.Status, a.Body)
	}
	m.now.things = r.OK("GET", "/things?limit=1000", "").Entities()
	m.states = append(m.states, m.now)
	m.done.Store(int64(len(m.states) - 1))
}

// observer is a client that records each complete result that it receives.
type observer struct {
	*resttest.LiveClient
	user      int
	condition filter
	saw       []observation
}

// observation is a complete result received by a client, with the range of model states that it may
// match.
type observation struct {
	rows     map[string]string
	from, to int
}

// visit connects to the server once to update the client's query result, and records each complete
// result. If the byte limit is positive, it reads from a stream until that many bytes have arrived
// or ctx is canceled. Otherwise it polls until the result is complete.
func (w *observer) visit(ctx context.Context, m *writeModel, bytes int64) {
	from := int(m.done.Load())
	note := func() { w.saw = append(w.saw, observation{maps.Clone(w.Rows), from, int(m.done.Load()) + 1}) }
	if bytes <= 0 {
		w.CatchUp()
		note()
		return
	}
	s := streamOf(w.LiveClient)
	defer s.body.Close()
	defer context.AfterFunc(ctx, func() { s.body.Close() })()
	s.in = bufio.NewReader(io.LimitReader(s.body, bytes))
	for told := w.MessageCount; s.next(); told = w.MessageCount {
		if w.Complete && w.MessageCount > told {
			note()
		}
	}
}

func randomChanges(r *apitest.Rest, clients int, seed uint64) {
	m := &writeModel{admin: r.As(r.Admin), rng: rand.New(rand.NewPCG(seed, 0))}
	// Remove the default permissions, which would let any user join any group.
	for _, role := range []string{"guest", "default"} {
		m.admin.OK("DELETE", "/roles/"+role+"/permissions?permission=get,put,post,delete:/**", "")
	}
	m.admin.OK("POST", "/roles/default/permissions", `{"permission":"get:/things/**"}`)
	m.team = apitest.UUIDOf(r.T, m.admin.OK("POST", "/groups", `{"path":"team"}`))
	var witnesses []*observer
	for user := range users {
		m.users[user] = apitest.UUIDOf(r.T, m.admin.OK("POST", "/users", fmt.Sprintf(`{"username":"u%d","password":"sunny-day-1"}`, user)))
		as := r.As("")
		waittest.Until(r.T, "the user is signed in", func() bool {
			as.Token = r.Login(r.App, fmt.Sprint("u", user), "sunny-day-1")
			return as.Token != ""
		})
		for range clients / users {
			c := conditions[m.rng.IntN(len(conditions))]
			witnesses = append(witnesses, &observer{LiveClient: resttest.Follow(as, "things", c.text), user: user, condition: c})
		}
	}
	m.write(single)
	m.write(byRule)
	for range testscale.Pick(1, 3) {
		ctx, over := context.WithCancel(r.Context())
		var following sync.WaitGroup
		for i, kind := range m.rng.Perm(numWriteKinds) {
			for ; i < len(witnesses); i += numWriteKinds {
				w, bytes := witnesses[i], m.rng.Int64N(12_000)-4000
				following.Go(func() { w.visit(ctx, m, bytes) })
			}
			m.write(kind)
		}
		over()
		following.Wait()
	}
	for _, w := range witnesses {
		w.visit(r.Context(), m, 0)
		at := 0
		for _, s := range w.saw {
			at = max(at, s.from)
			later := slices.IndexFunc(m.states[at:], func(then modelState) bool { return maps.Equal(s.rows, m.result(then, w.user, w.condition)) })
			if later < 0 || at+later > s.to {
				r.Fatalf("user %d, %q: result %v matches no model state from %d to %d; the first of these states has %v", w.user, w.condition.text, s.rows, at, s.to, m.result(m.states[at], w.user, w.condition))
			}
			at += later
		}
	}
}
