package functions_test

import (
	"fmt"
	"log/slog"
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

const counterCode = resttest.Evaluators + `
export const bump = mutation(async ctx => (await ctx.collection('sums').update('a', e => ({n: e.n + 1}))).n)
export const blind = mutation(ctx => ctx.collection('sums').add('a', {other: 1}))
export const slow = mutation(ctx => ctx.collection('sums').update('a', e => {
  for (const end = Date.now() + 20; Date.now() < end;);
  return {n: e.n + 1}
}))`

// repeatDuring repeats a call from several clients while f runs, and returns the number of calls.
func repeatDuring(s *resttest.Shop, c apitest.Call, f func()) int64 {
	var stop atomic.Bool
	var calls atomic.Int64
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			for !stop.Load() {
				if a, err := s.Try(c); err != nil || a.Status != 200 {
					s.T.Errorf("%s: %v %s", c.Path, err, a.Text)
					return
				}
				calls.Add(1)
			}
		})
	}
	func() {
		defer wg.Wait()
		defer stop.Store(true)
		f()
	}()
	return calls.Load()
}

func TestContinuousWritesDoNotStarveMutation(t *testing.T) {
	s := resttest.NewShop(t, counterCode)
	s.AsAdmin("POST", "/sums", `[{"name":"a","n":0},{"name":"b"}]`)
	s.AsAdmin("PUT", "/checks/_settings", `{"schema":{"type":"object"}}`)
	s.AsAdmin("POST", "/checks", `{"name":"a","n":0}`)
	const get, delay = "c('sums').get('a')", "for (const end = Date.now() + 100; Date.now() < end;);"
	for _, c := range []struct{ method, path, body, read string }{
		{"POST", "/_functions/blind", "", get},
		{"POST", "/_functions/bump", "", get},
		{"PUT", "/sums/a", `{"x":1}`, get},
		{"PUT", "/sums?ql=name='a'", `{"x":1}`, get},
		{"POST", "/_batch", `{"operations":[{"method":"PUT","path":"/checks/a","add":{"n":1}}]}`, "c('checks').update('a', e => ({n: e.n + 1}))"},
		{"POST", "/votes", `{"n":1}`, "c('votes').find`n > 0`.count()"},
		{"POST", "/sums/b/has/parts", `{"n":1}`, "c('sums').connected('b', 'has').take(1)"},
	} {
		t.Log(c.method, c.path)
		repeatDuring(s, resttest.ShopRequest(s.AdminToken, c.method, c.path, c.body), func() {
			s.OK(s.Eval("write", "await "+c.read+";"+delay+"await c('logs').create({})"))
		})
	}
}

func TestSlowMutationGetsAPause(t *testing.T) {
	if testing.Short() {
		t.Skip("runs slow mutations")
	}
	s := resttest.ShopIn(apitest.NewWorld(t)) // Parallel tests would lengthen the runs.
	s.Deploy(counterCode)
	// The padding raises the CPU limit, so that a run can take as long as on a busy node.
	s.AsAdmin("POST", "/sums", `[{"name":"a"},{"name":"b"}]`)
	s.AsAdmin("PUT", "/pads/b", resttest.LargeBody(250_000))
	read := func(name string, millis int) apitest.Call {
		return s.Eval("write", fmt.Sprintf("await c('sums').get(%q); await c('pads').get(%[1]q); for (const end = Date.now() + %d; Date.now() < end;); await c('logs').create({})", name, millis))
	}
	repeatDuring(s, resttest.ShopRequest(s.AdminToken, "PUT", "/sums?ql=select+*", `{"x":1}`), func() {
		repeatDuring(s, read("a", 50), func() { s.OK(read("b", 500)) })
		s.OK(read("b", 2100))
	})
}

func TestFollowersDoNotLoseToLeader(t *testing.T) {
	if testing.Short() {
		t.Skip("sends bursts of function calls to three nodes")
	}
	t.Parallel()
	c := apitest.StartCluster(t, func(c *server.Config) {
		c.Functions.Organizations, c.Log = []string{"*"}, slog.New(slog.DiscardHandler)
	})
	var shops [3]*resttest.Shop
	for i := range shops {
		w := &apitest.World{T: t, Server: c.Servers[i], Log: new(apitest.LogBuffer)}
		if i == 0 {
			w.Super = w.Login(apitest.SuperuserName, apitest.SuperuserPassword)
			w.Acme = w.NewOrg("acme")
		} else {
			w.Acme = shops[0].Acme
		}
		shops[i] = resttest.ShopIn(w)
	}
	s := shops[0]
	s.Deploy(counterCode)
	s.AsAdmin("POST", "/sums", `{"name":"a","n":0}`)
	// A call with large arguments starts on the node that receives it.
	large := resttest.FunctionCall(s.AdminToken, "slow", `"`+strings.Repeat("x", 100<<10)+`"`)
	total := 3 + repeatDuring(s, resttest.FunctionCall(s.AdminToken, "bump", ""), func() {
		for _, s := range shops {
			s.OK(large)
		}
	})
	for _, writer := range shops {
		repeatDuring(writer, resttest.ShopRequest(s.AdminToken, "PUT", "/sums/a", `{"x":1}`), func() { s.OK(large) })
		total++
	}
	burst := testscale.Pick(40, 200)
	for _, s := range shops[:2] {
		callConcurrently(s, burst, func(int) apitest.Call { return resttest.FunctionCall(s.AdminToken, "blind", "") })
	}
	got := s.AsAdmin("GET", "/sums/a", nil)
	if want := fmt.Sprint(total, 2*burst); fmt.Sprint(got.Get("entities", 0, "n"), " ", got.Get("entities", 0, "other")) != want {
		t.Errorf("got %s, want the sums %s", got.Text, want)
	}
}

func TestTriggerMayReturnLargeEntity(t *testing.T) {
	s := newQueueShop(t, "export const copy = after('cubes', (ctx, {entity}) => ctx.collection('notes').create({name: 'copy', text: entity.text}))", nil)
	s.AsAdmin("POST", "/cubes", apitest.Object{"text": strings.Repeat("x", 70<<10)})
	waittest.Until(t, "an attempt", func() bool {
		calls := s.Queued("")
		return len(calls) == 0 || calls[0].Attempts > 0
	})
	wantNotes(s, `["copy"]`)
}

// TestGetAgreesWithCommit compares the result of get after a write with the stored entity.
func TestGetAgreesWithCommit(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators)
	s.AsAdmin("PUT", "/things/_settings", `{"defaults":{"n":5,"state":"new","o":{"k":1}}}`)
	for i, code := range []string{
		`await t.add(id, {n: 1, o: {k: 2}})`,
		`await t.add(id, {n: 1, 'o.K': 2})`,
		`await t.create({name: id, state: null, e: '', o: {a: null, b: ''}, l: [null, '']})`,
		`await t.upsert(id, {state: '', n: 1})`,
		`await t.create({name: id, Big: 1}); await t.update(id, {Big: 2, STATE: null, o: {z: 1}, e: ''})`,
		`await t.create({name: id, x: 1}); await t.delete(id); await t.upsert(id.toUpperCase(), {y: 1})`,
		`const e = await t.create({name: id, x: 1}); await t.delete(e); await t.upsert(e.uuid, {name: id}); await t.add(e, {'o.k': 0.1, n: 1e-7})`,
		`await t.create({name: 'old' + id}); await t.update('old' + id, {name: ' ' + id + ' '})`,
		`await t.create({name: id, 'a.b': 1, s: {X: 1}}); await t.add(id, {'a.b': 1, 's.x': 1, 'p.q': -0.5})`,
	} {
		start := fmt.Sprintf("const t = c('things'), id = 'e%d';", i)
		const get = "; const {modified, ...got} = await t.get(id); return JSON.stringify(Object.entries(got).sort())"
		seen := s.OK(s.Eval("write", start+code+get)).Str("data")
		if stored := s.OK(s.Eval("read", start+get)).Str("data"); seen != stored {
			t.Errorf("%s: get returned %s, but %s is stored", code, seen, stored)
		}
	}
}
