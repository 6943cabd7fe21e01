package resttest_test

import (
	"strconv"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/storage/testscale"
	"github.com/trellisdb/trellis/storage/waittest"
)

const (
	functionFailed = "500 function_failed"
	illegal        = "400 illegal_argument"
	denied         = "401 unauthorized"
)

// js replaces each ~ with a backquote.
func js(code string) string { return strings.ReplaceAll(code, "~", "`") }

var checkout = js(`
const args = { type: 'object', required: ['item', 'count'], properties: { item: { type: 'string' }, count: { type: 'integer', minimum: 1 } } }
export const order = mutation({ allow: 'users', args }, async (ctx, { item, count }) => {
  const owner = ctx.user.uuid, items = ctx.collection('items'), orders = ctx.collection('orders'), sequences = ctx.collection('sequences')
  const found = await items.get(item)
  if (!found || found.stock < count) throw new Rejection('sold_out', 'Not enough in stock')
  const unpaid = await orders.find~owner = ${owner} and paid = false~.take(3)
  if (unpaid.length === 3) throw new Rejection('unpaid', 'Pay for your other orders first')
  const number = ((await sequences.get('orders'))?.last ?? 0) + 1
  await sequences.upsert('orders', { last: number })
  await items.update(found, { stock: found.stock - count })
  return (await orders.create({ owner, number, total: found.price * count, paid: false })).uuid
})
export const inStock = query({ allow: 'anyone' }, async ctx => (await ctx.collection('items').find~stock > 0~.take(100)).map(item => item.name));`)

func TestCheckout(t *testing.T) {
	s := newShop(t, checkout)
	s.rest("POST", "/items", `{"name":"lamp","stock":10,"price":5}`)
	s.returns(`["lamp"]`, functionCall("", "inStock", ""))
	s.fails(illegal, "count", functionCall(s.user, "order", `{"item":"lamp","count":0}`))
	s.fails(illegal, "object", functionCall(s.user, "order", `7`))
	keyed := func(key, args string) apitest.Call {
		c := functionCall(s.user, "order", args)
		c.Header = map[string]string{"Idempotency-Key": key}
		return c
	}
	first, tooMany := keyed("a", `{"item":"lamp","count":1}`), keyed("b", `{"item":"lamp","count":11}`)
	id := s.OK(first).Str("data")
	s.fails("400 rejected", "Not enough", tooMany)
	if got := s.concurrently(12, func(int) apitest.Call { return functionCall(s.user, "order", `{"item":"lamp","count":1}`) }); got[200] != 2 || got[400] != 10 {
		t.Errorf("statuses: %v", got)
	}
	s.deploy(evaluators)
	s.returns(`"`+id+`"`, first)
	if a := s.fails("400 rejected", "Not enough", tooMany); a.Str("reason") != "sold_out" {
		t.Error(a.Text)
	}
	s.returns(`[7,[3,2,1]]`, s.eval("read", `return [(await c('items').get('lamp')).stock, (await c('orders').all()).map(o => o.number)]`))
}

func TestFunctionAccess(t *testing.T) {
	s := newShop(t, `const who = ctx => [ctx.user?.username ?? null, ctx.admin]
		export const hidden = query(who), open = query({allow: 'anyone'}, who), users = query({allow: 'users'}, who), staff = query({allow: ['staff']}, who)
		export const broken = query({allow: 'anyone'}, () => { console.log('hello'); throw new Error('secret') })`)
	s.returns(`[null,true]`, functionCall(s.admin, "hidden", ""))
	s.returns(`[null,false]`, functionCall("", "open", ""))
	s.returns(`["lee",false]`, functionCall(s.user, "users", ""))
	for _, c := range []apitest.Call{functionCall(s.user, "hidden", ""), functionCall(s.user, "none", ""), functionCall("", "users", ""), functionCall(s.user, "staff", ""), functionCall(s.Other.User, "users", "")} {
		s.Rejected(denied, c)
	}
	s.Rejected("404 entity_not_found", functionCall(s.admin, "none", ""))
	// The user has the permission /**, which must not be enough to obtain the role.
	post := func(path, body string) apitest.Call {
		return apitest.Call{Method: "POST", Path: "/acme/shop" + path, Token: s.user, Body: body}
	}
	s.Rejected(denied, post("/users/me/roles", `{"name":" Staff "}`))
	s.OK(post("/users/me/roles", `{"name":"fans"}`))
	s.rest("POST", "/roles", `{"name":"staff"}`)
	s.rest("POST", "/groups", `{"path":"crew"}`)
	s.rest("POST", "/groups/crew/roles/staff", nil)
	for _, path := range []string{"/users/me/roles/staff", "/roles/staff/users/me", "/users/me/rolenames", "/roles/staff/users", "/groups/crew/users/me", "/groups/crew/roles/staff"} {
		s.Rejected(denied, post(path, `{"name":"staff","username":"new"}`))
	}
	s.rest("POST", "/groups/crew/users/lee", nil)
	s.OK(functionCall(s.user, "staff", ""))

	a := s.Rejected(functionFailed, functionCall(s.user, "broken", ""))
	if strings.Contains(a.Text, "secret") || a.Str("run") == "" || a.Str("run") != a.Header.Get("X-Trellis-Run-Id") {
		t.Error(a.Text)
	}
	logs := s.OK(apitest.Call{Method: "GET", Path: functionsPath + "/logs?function=broken", Token: s.admin})
	if logs.Str("data", 0, "id") != a.Str("run") || logs.Str("data", 0, "caller") != "user:lee" || logs.Str("data", 0, "console", 0, "text") != "hello" {
		t.Error(logs.Text)
	}
	s.fails(functionFailed, "Error: secret\n", functionCall(s.admin, "broken", ""))
	if text, err := s.Metrics(); err != nil || !strings.Contains(text, `trellis_http_responses_total{class="5xx"} 0`) {
		t.Errorf("function failures count as server errors: %v", err)
	}
	s.rest("PUT", "/users/lee", `{"disabled":true}`)
	if a := s.Request(functionCall(s.user, "users", "")); a.Status != 401 {
		t.Error(a.Text)
	}
	s.fails("403 functions_disabled", "--functions-orgs", apitest.Call{Method: "PUT", Path: "/management/orgs/" + s.Other.Name + "/apps/shop/functions", Token: s.Other.Owner, Body: `{}`})
}

func TestDeployment(t *testing.T) {
	s := newShop(t, `export const n = 1, a = before('Review', () => {}), b = after('reviews', () => {}), c = action({cron: '0 3 * * *'}, () => {}), d = query(() => 1)`)
	for code, want := range map[string]string{
		`export const a = (`:     "SyntaxError",
		`export function a() {}`: "plain function",
		`export const a = query({cron: '* * * * *'}, () => {})`:                  "unknown option",
		`export const a = mutation({cron: '0 3 * '}, () => {})`:                  "five fields",
		`export const a = query({allow: 'all'}, () => {})`:                       "allow must",
		`export const a = query({args: {type: 1}}, () => {})`:                    "invalid schema",
		`export const a = before('roles', () => {})`:                             "cannot have a hook",
		`export const a = after('item', () => {}), b = after('items', () => {})`: "only one",
	} {
		s.fails(illegal, want, s.deployment(code))
	}
	mapped := s.deployment("")
	mapped.Body = apitest.Object{"code": "throw new Error('early')", "sourceMap": `{"version":3,"sources":["index.ts"],"mappings":"AAIA"}`}
	s.fails(illegal, "index.ts:5", mapped)
	s.returns(`1`, functionCall(s.admin, "d", ""))
	if a := s.OK(apitest.Call{Method: "GET", Path: functionsPath, Token: s.admin}); a.Str("data", "functions", 0, "collection") != "reviews" {
		t.Error(a.Text)
	}
	s.OK(apitest.Call{Method: "DELETE", Path: functionsPath, Token: s.admin})
	s.Rejected("404 entity_not_found", functionCall(s.admin, "d", ""))
}

func TestTransactions(t *testing.T) {
	t.Parallel()
	apitest.Simulate(t, func(t *testing.T) {
		s := newSimulatedShop(t, "", nil)
		s.rest("PUT", "/notes/_settings", `{"defaults":{"state":"new"},"search":["text"],"schema":{"properties":{"n":{"type":"number"}}}}`)
		s.rest("POST", "/groups", `{"path":"crew"}`)
		s.rest("POST", "/groups/crew/users/lee", nil)
		for _, c := range [][2]string{
			{`const t = c('things'); await t.create({name: 'a', n: 1}); await t.add('a', {n: 0.1, s: {x: 2}}); await t.update('a', {name: 'b'})
			const b = await t.get('B'); return [await t.get('a') ?? 0, b.n, b.s]`, `[0,1.1,{"x":2}]`},
			{`const b = await c('things').get('b'); await c('things').delete('b'); return [b.n, b.s, await c('things').get(b) ?? 0]`, `[1.1,{"x":2},0]`},
			{`for (const name of ['me', 'a;ql=x', 'x*']) await c('things').upsert(name, {n: 1}); await c('things').connect('me', 'likes', c('things').ref('a;ql=x'))`, `null`},
			{`return (await c('things').connected('me', 'likes').all()).map(e => e.name)`, `["a;ql=x"]`},
			{js(`return [(await c('things').find~name = ${'a*'}~.all()).length, (await c('things').find~name = ${"' or n = 1"}~.all()).length]`), `[0,0]`},
			{`return (await c('notes').create({name: 'one', text: 'red lamp'})).state`, `"new"`},
			{js(`const found = await c('notes').find~search(${'lamp'}, text)~.all(); await c('things').create({}); return found.length`), `1`},
			{`const u = await c('users').get('lee'), g = await c('users').connected(u, 'groups').all(); await c('users').update(u, {age: 3})
			return [g[0].path, 'password' in u, await c('users').get('me') ?? 0]`, `["crew",false,0]`},
		} {
			s.returns(c[1], s.eval("write", c[0]))
		}
		const lost = `await c('things').create({name: 'lost'}); `
		for _, c := range [][3]string{
			{`await c('things').upsert('all', {n: 1})`, "500 function_failed", "is reserved"},
			{`await c('things').create({name: 'me'})`, "400 duplicate_unique_property_exists", ""},
			{`await c('notes').update('one', {n: 'text'})`, illegal, ""},
			{`await c('things').all()`, functionFailed, "after writing"},
			{`c('things').update('missing', {n: 1})`, functionFailed, "missing await"},
			{`await c('things').create({n: NaN})`, functionFailed, "NaN"},
			{`await c('users').update('lee', {password: 'x'})`, functionFailed, "password"},
			{`await c('groups').create({path: 'x'})`, functionFailed, "built-in"},
			{js(`await c('notes').find~select count(*)~.all()`), functionFailed, "Use aggregate"},
			{`return 'x'.repeat(70000)`, functionFailed, "result"},
			{`await new Promise(() => {})`, functionFailed, "never settles"},
			{`JSON.stringify = () => '{"collection":"things","bodies":[7]}'; await c('things').delete('x')`, functionFailed, "not found"},
			{`throw new Rejection('no')`, "400 rejected", "no"},
		} {
			s.fails(c[1], c[2], s.eval("write", lost+c[0]))
		}
		s.fails(functionFailed, "500 writes", s.eval("write", lost+`try { for (;;) await c('things').create({}) } catch {}`))
		s.fails(functionFailed, "not available in a query", s.eval("read", lost))
		s.fails(functionFailed, "100 queries", s.eval("read", `for (;;) await c('things').first()`))
		s.returns(`null`, s.eval("read", `return c('things').get('lost')`))
	})
}

func TestModeling(t *testing.T) {
	s := newShop(t, evaluators)
	s.OK(apitest.Call{Method: "PUT", Path: "/management/orgs/acme/apps/shop/config", Token: s.admin, Body: `{"version":1,"access":"owner","teams":{},"collections":{
		"lists":{"uniqueName":false,"unique":[["owner","name"]]},
		"tasks":{"references":{"list":{"collection":"lists"}},"sequences":{"n":{}},"unique":[["list","title"]]}}}`})
	s.returns(`[true,false]`, s.eval("write", `const list = await c('lists').create({name: 'home'})
		const task = await c('tasks').create({name: 't', title: 'a', list: list.uuid}); return [(await c('lists').get('home')).uuid === list.uuid, Object.keys(task).includes('n')]`))
	s.returns(`1`, s.eval("write", `const task = await c('tasks').first(); await c('lists').update('home', {seen: true}); return task.n`))
	s.Rejected("400 duplicate_unique_property_exists", s.eval("write", `await c('tasks').create({title: 'a', list: (await c('lists').get('home')).uuid})`))
	s.Rejected("400 invalid_reference", s.eval("write", `await c('tasks').create({list: crypto.randomUUID()})`))
	team := s.OK(s.eval("write", `return (await ctx.teams.create({name: 'Crew'}, {admin: await c('users').get('lee')})).uuid`)).Str("data")
	if a := s.OK(apitest.Call{Method: "GET", Path: shopPath + "/_teams/" + team, Token: s.user}); a.Str("entities", 0, "metadata", "role") != "admin" {
		t.Error(a.Text)
	}
	s.OK(s.eval("write", `await ctx.teams.removeMember('`+team+`', await c('users').get('lee'))`))
	s.Rejected("404 service_resource_not_found", apitest.Call{Method: "GET", Path: shopPath + "/_teams/" + team, Token: s.user})
}

func TestContentionOnThreeNodes(t *testing.T) {
	t.Parallel()
	s := shopIn(apitest.NewClusterWorld(t))
	s.deploy(evaluators + `
		export const bump = mutation(async (ctx, name) => { await ctx.collection(name).update('a', e => ({n: e.n + 1})) })
		export const move = mutation(async (ctx, i) => {
			await ctx.collection('accounts').update('a' + i % 4, e => ({n: e.n - 1}))
			await ctx.collection('accounts').update('a' + (i + 1) % 4, e => ({n: e.n + 1}))
		})
		export const leave = mutation(async (ctx, i) => {
			const all = await ctx.collection('accounts').all()
			if (all.length === 1) throw new Rejection('last')
			// After a leader change, a call that has committed can run again, and must not throw.
			if (all.some(e => e.name === 'a' + i)) await ctx.collection('accounts').delete('a' + i)
		})`)
	s.rest("PUT", "/checks/_settings", `{"schema":{"properties":{"n":{"type":"integer"}}}}`)
	clients, sourceMapBytes := testscale.Pick(16, 64), testscale.Pick(1<<10, 5<<20)
	for _, name := range []string{"plains", "checks"} {
		s.rest("POST", "/"+name, `{"name":"a","n":0}`)
		s.concurrently(clients, func(int) apitest.Call { return functionCall(s.admin, "bump", `"`+name+`"`) })
		s.returns(strconv.Itoa(clients), s.eval("read", `return (await c('`+name+`').get('a')).n`))
	}
	s.OK(s.eval("write", `for (let i = 0; i < 4; i++) await c('accounts').upsert('a' + i, {n: 5})`))
	s.concurrently(32, func(i int) apitest.Call { return functionCall(s.admin, "move", strconv.Itoa(i)) })
	s.returns(`[5,5,5,5]`, s.eval("read", `return (await c('accounts').all()).map(e => e.n)`))
	if got := s.concurrently(4, func(i int) apitest.Call { return functionCall(s.admin, "leave", strconv.Itoa(i)) }); got[200] != 3 {
		t.Errorf("write skew: %v", got)
	}
	large := s.deployment("")
	large.Body = apitest.Object{"code": prelude + "export const one = query(() => 1) //" + strings.Repeat("x", 4<<20-200), "sourceMap": strings.Repeat(" ", sourceMapBytes)}
	s.OK(large)
	for range 3 {
		s.returns(`1`, functionCall(s.admin, "one", ""))
	}
	var logs apitest.Result
	waittest.Until(t, "the log has all three runs", func() bool { // It omits nodes that seem to be down.
		logs = s.logs("one")
		return len(logs.Each("data", "node")) == 3
	}, &logs)
}

func TestFunctionsSurviveRestart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	var admin string
	t.Run("deploy", func(t *testing.T) {
		s := shopIn(apitest.NewWorldAt(t, dir, apitest.Options{Direct: true}))
		admin = s.admin
		s.deploy(`export const one = query(() => 1)`)
	})
	s := &shop{World: apitest.NewEmptyWorldWith(t, dir, apitest.Options{Direct: true})}
	s.returns(`1`, functionCall(admin, "one", ""))
}
