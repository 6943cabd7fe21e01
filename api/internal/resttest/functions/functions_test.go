package functions_test

import (
	"strconv"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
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
	s := resttest.NewShop(t, checkout)
	s.AsAdmin("POST", "/items", `{"name":"lamp","stock":10,"price":5}`)
	s.Returns(`["lamp"]`, resttest.FunctionCall("", "inStock", ""))
	s.Fails(resttest.IllegalArgument, "count", resttest.FunctionCall(s.LeeToken, "order", `{"item":"lamp","count":0}`))
	s.Fails(resttest.IllegalArgument, "object", resttest.FunctionCall(s.LeeToken, "order", `7`))
	keyed := func(key, args string) apitest.Call {
		c := resttest.FunctionCall(s.LeeToken, "order", args)
		c.Header = map[string]string{"Idempotency-Key": key}
		return c
	}
	first, tooMany := keyed("a", `{"item":"lamp","count":1}`), keyed("b", `{"item":"lamp","count":11}`)
	id := s.OK(first).Str("data")
	s.Fails("400 rejected", "Not enough", tooMany)
	if got := callConcurrently(s, 12, func(int) apitest.Call { return resttest.FunctionCall(s.LeeToken, "order", `{"item":"lamp","count":1}`) }); got[200] != 2 || got[400] != 10 {
		t.Errorf("statuses: %v", got)
	}
	s.Deploy(resttest.Evaluators)
	s.Returns(`"`+id+`"`, first)
	if a := s.Fails("400 rejected", "Not enough", tooMany); a.Str("reason") != "sold_out" {
		t.Error(a.Text)
	}
	s.Returns(`[7,[3,2,1]]`, s.Eval("read", `return [(await c('items').get('lamp')).stock, (await c('orders').all()).map(o => o.number)]`))
}

func TestFunctionAccess(t *testing.T) {
	s := resttest.NewShop(t, `const who = ctx => [ctx.user?.username ?? null, ctx.admin]
		export const hidden = query(who), open = query({allow: 'anyone'}, who), users = query({allow: 'users'}, who), staff = query({allow: ['staff']}, who)
		export const broken = query({allow: 'anyone'}, () => { console.log('hello'); throw new Error('secret') })`)
	s.Returns(`[null,true]`, resttest.FunctionCall(s.AdminToken, "hidden", ""))
	s.Returns(`[null,false]`, resttest.FunctionCall("", "open", ""))
	s.Returns(`["lee",false]`, resttest.FunctionCall(s.LeeToken, "users", ""))
	for _, c := range []apitest.Call{resttest.FunctionCall(s.LeeToken, "hidden", ""), resttest.FunctionCall(s.LeeToken, "none", ""), resttest.FunctionCall("", "users", ""), resttest.FunctionCall(s.LeeToken, "staff", ""), resttest.FunctionCall(s.Other.User, "users", "")} {
		s.Rejected(resttest.Unauthorized, c)
	}
	s.Rejected("404 entity_not_found", resttest.FunctionCall(s.AdminToken, "none", ""))
	// The user has the permission /**, which must not be enough to obtain the role.
	post := func(path, body string) apitest.Call {
		return apitest.Call{Method: "POST", Path: "/acme/shop" + path, Token: s.LeeToken, Body: body}
	}
	s.Rejected(resttest.Unauthorized, post("/users/me/roles", `{"name":" Staff "}`))
	s.OK(post("/users/me/roles", `{"name":"fans"}`))
	s.AsAdmin("POST", "/roles", `{"name":"staff"}`)
	s.AsAdmin("POST", "/groups", `{"path":"crew"}`)
	s.AsAdmin("POST", "/groups/crew/roles/staff", nil)
	for _, path := range []string{"/users/me/roles/staff", "/roles/staff/users/me", "/users/me/rolenames", "/roles/staff/users", "/groups/crew/users/me", "/groups/crew/roles/staff"} {
		s.Rejected(resttest.Unauthorized, post(path, `{"name":"staff","username":"new"}`))
	}
	s.AsAdmin("POST", "/groups/crew/users/lee", nil)
	s.OK(resttest.FunctionCall(s.LeeToken, "staff", ""))

	a := s.Rejected(resttest.FunctionFailed, resttest.FunctionCall(s.LeeToken, "broken", ""))
	if strings.Contains(a.Text, "secret") || a.Str("run") == "" || a.Str("run") != a.Header.Get("X-Trellis-Run-Id") {
		t.Error(a.Text)
	}
	logs := s.OK(apitest.Call{Method: "GET", Path: resttest.FunctionsPath + "/logs?function=broken", Token: s.AdminToken})
	if logs.Str("data", 0, "id") != a.Str("run") || logs.Str("data", 0, "caller") != "user:lee" || logs.Str("data", 0, "console", 0, "text") != "hello" {
		t.Error(logs.Text)
	}
	s.Fails(resttest.FunctionFailed, "Error: secret\n", resttest.FunctionCall(s.AdminToken, "broken", ""))
	if text, err := s.Metrics(); err != nil || !strings.Contains(text, `trellis_http_responses_total{class="5xx"} 0`) {
		t.Errorf("function failures count as server errors: %v", err)
	}
	s.AsAdmin("PUT", "/users/lee", `{"disabled":true}`)
	if a := s.Request(resttest.FunctionCall(s.LeeToken, "users", "")); a.Status != 401 {
		t.Error(a.Text)
	}
	s.Fails("403 functions_disabled", "--functions-orgs", apitest.Call{Method: "PUT", Path: "/management/orgs/" + s.Other.Name + "/apps/shop/functions", Token: s.Other.Owner, Body: `{}`})
}

func TestDeployment(t *testing.T) {
	s := resttest.NewShop(t, `export const n = 1, a = before('Review', () => {}), b = after('reviews', () => {}), c = action({cron: '0 3 * * *'}, () => {}), d = query(() => 1)`)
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
		s.Fails(resttest.IllegalArgument, want, s.Deployment(code))
	}
	mapped := s.Deployment("")
	mapped.Body = apitest.Object{"code": "throw new Error('early')", "sourceMap": `{"version":3,"sources":["index.ts"],"mappings":"AAIA"}`}
	s.Fails(resttest.IllegalArgument, "index.ts:5", mapped)
	s.Returns(`1`, resttest.FunctionCall(s.AdminToken, "d", ""))
	if a := s.OK(apitest.Call{Method: "GET", Path: resttest.FunctionsPath, Token: s.AdminToken}); a.Str("data", "functions", 0, "collection") != "reviews" {
		t.Error(a.Text)
	}
	s.OK(apitest.Call{Method: "DELETE", Path: resttest.FunctionsPath, Token: s.AdminToken})
	s.Rejected("404 entity_not_found", resttest.FunctionCall(s.AdminToken, "d", ""))
}

func TestTransactions(t *testing.T) {
	t.Parallel()
	apitest.Simulate(t, func(t *testing.T) {
		s := newSimulatedShop(t, "", nil)
		s.AsAdmin("PUT", "/notes/_settings", `{"defaults":{"state":"new"},"search":["text"],"schema":{"properties":{"n":{"type":"number"}}}}`)
		s.AsAdmin("POST", "/groups", `{"path":"crew"}`)
		s.AsAdmin("POST", "/groups/crew/users/lee", nil)
		for _, c := range [][2]string{
			{`const t = c('things'); await t.create({name: 'a', n: 1}); await t.add('a', {n: 0.1, s: {x: 2}}); await t.update('a', {name: 'b'})
			const b = await t.get('B'); return [await t.get('a') ?? 0, b.n, b.s]`, `[0,1.1,{"x":2}]`},
			{`const b = await c('things').get('b'); await c('things').delete('b'); return [b.n, b.s, await c('things').get(b) ?? 0]`, `[1.1,{"x":2},0]`},
			{`await c('locks').create({name: 'a', Approved: true})
			const fix = e => Object.defineProperty(e, 'Approved', {configurable: false}), results = []
			for (const lock of [Object.freeze, Object.seal, Object.preventExtensions, fix]) {
				const e = lock(await c('locks').get('a'))
				results.push(e.Approved && !('approved' in e) && !Object.hasOwn(e, 'approved') && Object.hasOwn(e, 'Approved'))
			}
			return results`, `[true,true,true,true]`},
			{`const list = [await c('locks').get('a'), await c('locks').first()]
			return list.map(Object.seal).map(e => { e.Approved = 1; return e.Approved })`, `[1,1]`},
			{`for (const name of ['me', 'a;ql=x', 'x*']) await c('things').upsert(name, {n: 1}); await c('things').connect('me', 'likes', c('things').ref('a;ql=x'))`, `null`},
			{`return (await c('things').connected('me', 'likes').all()).map(e => e.name)`, `["a;ql=x"]`},
			{js(`return [(await c('things').find~name = ${'a*'}~.all()).length, (await c('things').find~name = ${"' or n = 1"}~.all()).length]`), `[0,0]`},
			{`return (await c('notes').create({name: 'one', text: 'red lamp'})).state`, `"new"`},
			{js(`const found = await c('notes').find~search(${'lamp'}, text)~.all(); await c('things').create({}); return found.length`), `1`},
			{`const u = await c('users').get('lee'), g = await c('users').connected(u, 'groups').all(); await c('users').update(u, {age: 3})
			return [g[0].path, 'password' in u, await c('users').get('me') ?? 0]`, `["crew",false,0]`},
		} {
			s.Returns(c[1], s.Eval("write", c[0]))
		}
		const lost = `await c('things').create({name: 'lost'}); `
		for _, c := range [][3]string{
			{`await c('things').upsert('all', {n: 1})`, "500 function_failed", "is reserved"},
			{`await c('things').create({name: 'me'})`, "400 duplicate_unique_property_exists", ""},
			{`await c('notes').update('one', {n: 'text'})`, resttest.IllegalArgument, ""},
			{js(`await c('things').find~direct lost~.all()`), resttest.FunctionFailed, "after writing"},
			{`c('things').update('missing', {n: 1})`, resttest.FunctionFailed, "missing await"},
			{`await c('things').create({n: NaN})`, resttest.FunctionFailed, "NaN"},
			{`await c('users').update('lee', {password: 'x'})`, resttest.FunctionFailed, "password"},
			{`await c('groups').create({path: 'x'})`, resttest.FunctionFailed, "built-in"},
			{js(`await c('notes').find~select count(*)~.all()`), resttest.FunctionFailed, "Use aggregate"},
			{`return 'x'.repeat(70000)`, resttest.FunctionFailed, "result"},
			{`await new Promise(() => {})`, resttest.FunctionFailed, "never settles"},
			{viaStringify + `JSON.stringify = () => '{"collection":"things","bodies":[7]}'; await c('things').delete('x')`, resttest.FunctionFailed, "not found"},
			{`throw new Rejection('no')`, "400 rejected", "no"},
		} {
			s.Fails(c[1], c[2], s.Eval("write", lost+c[0]))
		}
		s.Fails(resttest.FunctionFailed, "500 writes", s.Eval("write", lost+`try { for (;;) await c('things').create({}) } catch {}`))
		s.Fails(resttest.FunctionFailed, "not available in a query; use a mutation", s.Eval("read", lost))
		s.Fails(resttest.FunctionFailed, "100 queries", s.Eval("read", `for (;;) await c('things').first()`))
		s.Returns(`null`, s.Eval("read", `return c('things').get('lost')`))
	})
}

func TestModeling(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators)
	s.OK(apitest.Call{Method: "PUT", Path: "/management/orgs/acme/apps/shop/config", Token: s.AdminToken, Body: `{"version":1,"access":"owner","teams":{},"collections":{
		"lists":{"uniqueName":false,"unique":[["owner","name"]]},
		"tasks":{"references":{"list":{"collection":"lists"}},"sequences":{"n":{}},"unique":[["list","title"]]}}}`})
	s.Returns(`[true,false]`, s.Eval("write", `const list = await c('lists').create({name: 'home'})
		const task = await c('tasks').create({name: 't', title: 'a', list: list.uuid}); return [(await c('lists').get('home')).uuid === list.uuid, Object.keys(task).includes('n')]`))
	s.Returns(`1`, s.Eval("write", `const task = await c('tasks').first(); await c('lists').update('home', {seen: true}); return task.n`))
	s.Rejected("400 duplicate_unique_property_exists", s.Eval("write", `await c('tasks').create({title: 'a', list: (await c('lists').get('home')).uuid})`))
	s.Rejected("400 invalid_reference", s.Eval("write", `await c('tasks').create({list: crypto.randomUUID()})`))
	team := s.OK(s.Eval("write", `return (await ctx.teams.create({name: 'Crew'}, {admin: await c('users').get('lee')})).uuid`)).Str("data")
	if a := s.OK(apitest.Call{Method: "GET", Path: resttest.ShopPath + "/_teams/" + team, Token: s.LeeToken}); a.Str("entities", 0, "metadata", "role") != "admin" {
		t.Error(a.Text)
	}
	s.OK(s.Eval("write", `await ctx.teams.removeMember('`+team+`', await c('users').get('lee'))`))
	s.Rejected("404 service_resource_not_found", apitest.Call{Method: "GET", Path: resttest.ShopPath + "/_teams/" + team, Token: s.LeeToken})
}

func TestContentionOnThreeNodes(t *testing.T) {
	if testing.Short() {
		t.Skip("runs contended mutations from at least 16 clients on three nodes")
	}
	t.Parallel()
	s := resttest.ShopIn(apitest.NewClusterWorld(t))
	s.Deploy(resttest.Evaluators + `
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
	s.AsAdmin("PUT", "/checks/_settings", `{"schema":{"properties":{"n":{"type":"integer"}}}}`)
	clients := testscale.Pick(16, 64)
	for _, name := range []string{"plains", "checks"} {
		s.AsAdmin("POST", "/"+name, `{"name":"a","n":0}`)
		callConcurrently(s, clients, func(int) apitest.Call { return resttest.FunctionCall(s.AdminToken, "bump", `"`+name+`"`) })
		s.Returns(strconv.Itoa(clients), s.Eval("read", `return (await c('`+name+`').get('a')).n`))
	}
	s.OK(s.Eval("write", `for (let i = 0; i < 4; i++) await c('accounts').upsert('a' + i, {n: 5})`))
	callConcurrently(s, 32, func(i int) apitest.Call { return resttest.FunctionCall(s.AdminToken, "move", strconv.Itoa(i)) })
	s.Returns(`[5,5,5,5]`, s.Eval("read", `return (await c('accounts').all()).map(e => e.n)`))
	if got := callConcurrently(s, 4, func(i int) apitest.Call { return resttest.FunctionCall(s.AdminToken, "leave", strconv.Itoa(i)) }); got[200] != 3 {
		t.Errorf("write skew: %v", got)
	}
}

func TestLargestBundleRunsOnThreeNodes(t *testing.T) {
	if testing.Short() {
		t.Skip("loads 4 MiB of code on each of three nodes")
	}
	t.Parallel()
	s := resttest.ShopIn(apitest.NewClusterWorld(t))
	sourceMapBytes := testscale.Pick(1<<10, 5<<20)
	large := s.Deployment("")
	large.Body = apitest.Object{"code": resttest.Prelude + "export const one = query(() => 1) //" + strings.Repeat("x", 4<<20-200), "sourceMap": strings.Repeat(" ", sourceMapBytes)}
	s.OK(large)
	for range 3 {
		s.Returns(`1`, resttest.FunctionCall(s.AdminToken, "one", ""))
	}
	var logs apitest.Result
	waittest.Until(t, "the log has all three runs", func() bool { // It omits nodes that seem to be down.
		logs = functionLogs(s, "one")
		return len(logs.Each("data", "node")) == 3
	}, &logs)
}

func TestFunctionsSurviveRestart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	var admin string
	t.Run("deploy", func(t *testing.T) {
		s := resttest.ShopIn(apitest.NewWorldAt(t, dir, apitest.Options{Direct: true}))
		admin = s.AdminToken
		s.Deploy(`export const one = query(() => 1)`)
	})
	s := &resttest.Shop{World: apitest.NewEmptyWorldWith(t, dir, apitest.Options{Direct: true})}
	s.Returns(`1`, resttest.FunctionCall(admin, "one", ""))
}

func TestRoutesWithoutADryRunRejectIt(t *testing.T) {
	s := resttest.NewShop(t, "export const version = query(() => 1)")
	for _, path := range []string{"/functions?dryRun=true", "/functions?dryrun=true", "/site?dryRun=true"} {
		call := s.Deployment("export const version = query(() => 2)")
		call.Path = resttest.ShopManagement + path
		s.Fails("400 illegal_argument", `unknown parameter "dry`, call)
	}
	s.Returns("1", resttest.FunctionCall(s.AdminToken, "version", "null"))
}
