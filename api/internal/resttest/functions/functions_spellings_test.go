package functions_test

import (
	"fmt"
	"math/rand/v2"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

func TestArgumentsCannotOverrideAPropertyWithAnotherSpelling(t *testing.T) {
	s := resttest.NewShop(t, `
const write = async (ctx, { code, name, args }) => { const body = { ...args, [name]: false }; await eval(code) }
export const mutate = mutation(write), act = action(write)
export const flatten = before('nested', ({ entity: { name, args } }) => ({ ...args, [name]: false }))`)
	s.AsAdmin("POST", "/items", `{"name":"a"}`)
	for name, other := range map[string]string{"admin": "admİn", "ok": "o\u212a", "οσ": "ΟΣ", "paid": "Paid"} {
		args := fmt.Sprintf(`"name":%q,"args":{%[1]q:true,%q:true}`, name, other)
		for code, function := range map[string]string{
			`ctx.collection('items').update('a', body)`:                                                       "mutate",
			`ctx.collection('items').upsert('b', body)`:                                                       "mutate",
			`ctx.collection('items').create([body])`:                                                          "mutate",
			`ctx.app.collection('items').update('a', body)`:                                                   "act",
			`ctx.app.request('POST', '/items', body)`:                                                         "act",
			`ctx.app.request('POST', '/_batch', { operations: [{ method: 'PUT', path: '/items/a', body }] })`: "act",
		} {
			a := s.Request(resttest.FunctionCall(s.AdminToken, function, fmt.Sprintf(`{"code":%q,%s}`, code, args)))
			if !strings.Contains(a.Text, "property names are case-insensitive") {
				t.Errorf("%s with %s: %s", code, other, a.Text)
			}
		}
		if a := s.Request(resttest.ShopRequest(s.AdminToken, "POST", "/nested", "{"+args+"}")); !strings.Contains(a.Text, "differ only in case") {
			t.Errorf("hook with %s: %s", other, a.Text)
		}
	}
	if a := s.AsAdmin("GET", "/items", nil); strings.Contains(a.Text, "true") {
		t.Error(a.Text)
	}
}

func TestInputIsPlain(t *testing.T) {
	s := resttest.NewShop(t, `
const describe = (input) => [input.map.aB ?? null, input.map.Ab, 'ab' in input.map, Object.keys(input.map), input.list.length]
export const read = query((ctx, args) => describe(args))
export const store = mutation((ctx, args) => ctx.collection('maps').create(args))
export const stored = query(async (ctx) => describe(await ctx.collection('maps').first()))
export const hook = before('hooked', ({ entity }) => ({ seen: describe(entity) }))`)
	const input, want = `{"map":{"Ab":1,"ab.c":2},"list":[{"length":9}]}`, `[null,1,false,["Ab","ab.c"],1]`
	s.Returns(want, resttest.FunctionCall(s.AdminToken, "read", input))
	mentions(s, s.AsAdmin("POST", "/hooked", input), want)

	rejected := s.Fails(resttest.Rejected, "must be declared in the schema of collection maps", resttest.FunctionCall(s.AdminToken, "store", input))
	if rejected.Str("reason") != "ambiguous_property" || rejected.Str("property") != "map.Ab" {
		t.Error(rejected.Text)
	}
	s.AsAdmin("PUT", "/maps/_settings", `{"schema":{"properties":{"map":{"additionalProperties":{"type":"number"}},"list":{"type":"array"}}}}`)
	s.OK(resttest.FunctionCall(s.AdminToken, "store", input))
	s.Returns(want, resttest.FunctionCall(s.AdminToken, "stored", "{}"))
}

func TestCodeThatReadsAnotherSpelling(t *testing.T) {
	s := resttest.NewShop(t, js(`
const Fields = { TITLE: 'title' }
export const echo = query((ctx, { title }) => title)
export const list = query(async (ctx) => (await ctx.collection('posts').find~title = 'a' and lines.sku = 1~.all()).map((post) => [post.title, post.Note]))`))
	s.Fails("400 illegal_argument", `"Title" must be spelled "title"`, resttest.FunctionCall(s.AdminToken, "echo", `{"Title":"a"}`))
	s.AsAdmin("POST", "/posts", `{"Title":"a","Note":"n","title.x":1,"lines":[{"sku":1}]}`)
	s.Returns(`[["a","n"]]`, resttest.FunctionCall(s.AdminToken, "list", "{}"))
}

func TestOrdinaryCodeNeedsNoSchema(t *testing.T) {
	s := resttest.NewShop(t, `
const State = { DONE: 'done', Email: 1, URL: new Date() }, filename = 'a'
export const hook = before('todos', ({ entity }) => ({ ...entity, history: [{ Kind: 'new' }] }))
export const save = mutation({ allow: 'users' }, (ctx, args) => ctx.collection('todos').create({ ...args, fileName: filename, lines: [{ 'a.b': 1 }] }))
export const declared = action({ allow: 'users', args: { properties: { Title: {}, rows: { type: 'array' } } } }, (ctx, args) => ctx.collection('todos').create(args))
export const unstored = mutation({ allow: 'users' }, (ctx, { rows }) => ctx.collection('todos').create({ count: rows.length }))`)
	s.OK(apitest.Call{Method: "PUT", Path: resttest.ShopManagement + "/access", Token: s.AdminToken, Body: `{"access":"owner","grants":"revoke"}`})
	const plain = `{"done":true,"email":"a","url":"b","date":1,"dueDate":2,"tags":["A"],"shop":{"first name":"a","größe":1}}`
	s.OK(resttest.ShopRequest(s.LeeToken, "POST", "/todos", plain))
	s.OK(resttest.FunctionCall(s.LeeToken, "save", plain))
	for _, function := range []string{"declared", "unstored"} {
		s.OK(resttest.FunctionCall(s.LeeToken, function, `{"Title":"a","rows":[{"n":1}]}`))
	}
}

func TestUsergridClientsChooseTheCaseOfNames(t *testing.T) {
	s := resttest.NewShop(t, `
export const hook = before('posts', ({ entity, former }) => ({ ...entity, length: entity.title.length + (former?.title.length ?? 0) }))
export const trigger = after('notes', (ctx, { entity }) => ctx.collection('copies').create({ name: { ...entity }.title }))`)
	mentions(s, s.OK(resttest.ShopRequest(s.LeeToken, "POST", "/posts", `{"name":"p","Title":"abc"}`)), `"Title":"abc"`, `"length":3`)
	mentions(s, s.OK(resttest.ShopRequest(s.LeeToken, "PUT", "/posts/p", `{"TITLE":"a"}`)), `"length":4`)
	s.OK(resttest.ShopRequest(s.LeeToken, "POST", "/posts", `{"title":"a","From":"b","a.b":1,"lines":[{"title":"c","Size":1}]}`))
	s.OK(resttest.ShopRequest(s.LeeToken, "POST", "/notes", `{"TITLE":"abc"}`))
	waittest.Until(t, "the trigger has run", func() bool {
		return s.Request(resttest.ShopRequest(s.AdminToken, "GET", "/copies/abc", nil)).Status == 200
	})
}

// filters are ways in which code removes the path PATH, whose last name is NAME and whose parent is
// PARENT, from a copy of its input.
var filters = []string{
	`const copy = structuredClone(input); delete copyPARENT?.NAME; return copy`,
	`const copy = JSON.parse(JSON.stringify(input)); if (copyPARENT?.NAME) copyPARENT.NAME = false; return copy`,
	`const { NAME } = inputPARENT ?? {}; if (NAME) throw new Rejection('denied'); return { ...input }`,
	`return JSON.parse(JSON.stringify(input, (key, value) => (['NAME'].includes(key) ? undefined : value)))`,
	`const parent = inputPARENT ?? {}; if (parent['NAME']) throw new Rejection('denied'); return structuredClone(input)`,
}

// disguise returns an object in which queries find true at a path. Its form is usually not the
// path's.
func disguise(r *rand.Rand, path []string) string {
	if len(path) == 0 {
		return "true"
	}
	names := 1
	if r.IntN(4) == 0 {
		names += r.IntN(len(path))
	}
	name := strings.Join(path[:names], ".")
	if r.IntN(3) == 0 {
		at := r.IntN(len(name))
		name = name[:at] + strings.ToUpper(name[at:at+1]) + name[at+1:]
	} else if r.IntN(8) == 0 {
		name = strings.NewReplacer("k", "\u212a", "i", "İ", "I", "i").Replace(name)
	}
	value := disguise(r, path[names:])
	if names < len(path) && r.IntN(4) == 0 {
		value = `[{"n":1},` + value + `]`
	}
	return fmt.Sprintf(`{"n":%d,%q:%s}`, r.IntN(9), name, value)
}

// Whatever code has seen as absent or false is also absent or false for its queries, for the
// queries of clients and for rules, unless the call is rejected.
func TestFilteredInputHasOneMeaning(t *testing.T) {
	t.Parallel()
	seed := rand.Uint64()
	t.Log("seed", seed)
	r := rand.New(rand.NewPCG(seed, 0))
	s := resttest.ShopIn(apitest.NewWorld(t))
	s.OK(apitest.Call{Method: "PUT", Path: resttest.ShopManagement + "/access", Token: s.AdminToken, Body: `{"access":"owner","grants":"revoke"}`})
	stored, rejected := 0, 0
	for round := range 3 * len(filters) {
		var path []string
		for _, at := range r.Perm(5)[:1+round%3] {
			path = append(path, []string{"shop", "isKnown", "ok", "review", "kind"}[at])
		}
		dotted := strings.Join(path, ".")
		plain, hooked := "plain"+strconv.Itoa(round)+"s", "hooked"+strconv.Itoa(round)+"s"
		rule := "true"
		if r.IntN(2) == 0 {
			rule = dotted + " = true"
		}
		for _, name := range []string{plain, hooked} {
			s.AsAdmin("PUT", "/"+name+"/_settings", fmt.Sprintf(`{"rules":{"read":%q,"create":"true"}}`, rule))
		}
		parent := strings.Join(slices.Concat([]string{""}, path[:len(path)-1]), "?.")
		filter := strings.NewReplacer("PARENT.", strings.ReplaceAll(parent, "?", "")+".", "PARENT", parent, "NAME", path[len(path)-1]).Replace(filters[round/3])
		s.DeployConfirmed(js(strings.NewReplacer("FILTER", filter, "PATH", dotted, "PLAIN", plain, "HOOKED", hooked).Replace(`
const filter = (input) => { FILTER }
const users = { allow: 'users' }, create = (ctx, input) => ctx.collection('PLAIN').create(filter(input)).then(() => {})
const update = async (ctx, input) => { await ctx.collection('PLAIN').update(await ctx.collection('PLAIN').create({ n: 0 }), filter(input)) }
export const mutate = mutation(users, create), act = action(users, create), change = mutation(users, update), put = action(users, update)
export const parse = mutation(users, (ctx, text) => create(ctx, JSON.parse(text)))
export const batch = action(users, async (ctx, input) => {
  await ctx.app.request('POST', '/_batch', { operations: [{ method: 'POST', path: '/PLAIN', body: filter(input) }] })
})
export const serve = endpoint(async (ctx, request) => { await create(ctx, await request.json()); return new Response('{}') })
export const relay = mutation(users, async (ctx, input) => { await ctx.collection('HOOKED').create(input) })
export const hook = before('HOOKED', ({ entity }) => filter(entity))
export const count = query(async (ctx) => (await ctx.collection('PLAIN').find~PATH = true~.count()) + (await ctx.collection('HOOKED').find~PATH = true~.count()))`)))
		for range 12 {
			input := disguise(r, path)
			calls := []apitest.Call{resttest.ShopRequest(s.LeeToken, "POST", "/"+hooked, input), resttest.FunctionCall(s.LeeToken, "parse", strconv.Quote(input))}
			for _, name := range []string{"mutate", "act", "change", "put", "batch", "serve", "relay"} {
				calls = append(calls, resttest.FunctionCall(s.LeeToken, name, input))
			}
			for _, call := range calls {
				a := s.Request(call)
				if a.Status < 300 {
					stored++
				} else {
					rejected++
				}
				visible := s.AsAdmin("GET", "/"+plain+"?ql="+url.QueryEscape(dotted+" = true"), nil).Text + s.AsAdmin("GET", "/"+hooked+"?ql="+url.QueryEscape(dotted+" = true"), nil).Text
				if rule != "true" {
					visible += s.OK(resttest.ShopRequest(s.LeeToken, "GET", "/"+plain, nil)).Text + s.OK(resttest.ShopRequest(s.LeeToken, "GET", "/"+hooked, nil)).Text
				}
				if strings.Contains(visible, `"n":`) || a.Status >= 500 {
					t.Fatalf("%s with %s under the rule %s and the filter %s: got %s, and queries find %s", call.Path, input, rule, filter, a.Text, visible)
				}
			}
		}
		s.Returns("0", resttest.FunctionCall(s.AdminToken, "count", "{}"))
	}
	if stored < 50 || rejected < 50 {
		t.Errorf("%d calls succeeded and %d were rejected; want many of both", stored, rejected)
	}
}

func TestEveryWriteOfInputIsChecked(t *testing.T) {
	s := resttest.NewShop(t, `
const update = (ctx, { changes }) => {
  if (['lock', 'ed'].join('') in changes) throw new Rejection('denied')
  return ctx.collection('posts').update('p', changes)
}
export const mutate = mutation(update), act = action(update)
export const add = action((ctx, { changes }) => ctx.app.request('POST', '/_batch', { operations: [{ method: 'PUT', path: '/posts/p', add: changes }] }))
export const signUp = action((ctx, { changes }) => ctx.app.request('POST', '/users', { username: 'u', ...changes }))
export const form = endpoint(async (ctx, request) => Response.json(await ctx.collection('posts').create(Object.fromEntries(await request.formData()))))`)
	s.AsAdmin("POST", "/posts", `{"name":"p","locked":true}`)
	for _, function := range []string{"mutate", "act"} {
		s.Fails(resttest.Rejected, "starts with a capital", resttest.FunctionCall(s.AdminToken, function, `{"changes":{"Locked":null}}`))
	}
	for _, function := range []string{"add", "signUp"} {
		s.Fails(resttest.Rejected, "starts with a capital", resttest.FunctionCall(s.AdminToken, function, `{"changes":{"Count":1}}`))
	}
	for mediaType, body := range map[string]string{
		"application/x-www-form-urlencoded": "a=1&%4Cocked=1",
		"multipart/form-data; boundary=b":   "--b\r\nContent-Disposition: form-data; name=\"Locked\"\r\n\r\n1\r\n--b--\r\n",
	} {
		call := resttest.FunctionCall(s.AdminToken, "form", body)
		call.Type = mediaType
		s.Fails(resttest.Rejected, "starts with a capital", call)
	}
}
