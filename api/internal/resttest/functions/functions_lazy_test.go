package functions_test

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"reflect"
	"strconv"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

// lazyCode applies each snippet to the entities of its own read. If eager is set, it first reads so
// much that no entity is lazy.
const lazyCode = `
const snippets = [
  e => e,
  e => [e, { e }, e],
  e => [Object.is(e.a, -0), e],
  e => ({ toJSON: () => e }),
  async e => await e,
  e => [e.name, e.a ?? 0, e.missing ?? 0, typeof e.toString, e],
  e => [e.then ?? 0, e.toJSON ?? 0, e],
  e => [e.A ?? 0, e.NAME ?? 0, e],
  e => ['NAME' in e, 'missing' in e, e],
  e => [Object.hasOwn(e, 'Name'), e.hasOwnProperty('a'), e],
  e => ({ ...e, extra: 1 }),
  e => Object.assign(e, { a: 1, Name: 2, 5: 3 }),
  e => [delete e.A, delete e.missing, e],
  e => { e.name; e.name = 'changed'; return e },
  e => { e.NAME = undefined; e.then = e[Symbol.for('s')] = 1; return [Object.freeze(e), e[Symbol.for('s')]] },
  e => { e.toString = 1; e.__proto__ = { inherited: 1 }; return [e.inherited ?? 0, e] },
  e => { Object.getOwnPropertyDescriptor(e, 'nested')?.value.list.pop(); return [e, Object.getOwnPropertyDescriptors(e)] },
  e => { e.nested?.list.push(1); return e },
  e => { const { nested = {} } = e; const list = [e.name, e]; nested.late = 1; return list },
  e => { const { nested } = e; return ({ ...e }).nested === nested },
  e => { for (const value of Object.values(e)) if (typeof value === 'object' && value) value[0] = 1; return e },
  e => { const names = []; for (const name in e) names.push(name); return names },
  e => [Object.keys(e), Object.entries(e), Object.getOwnPropertyDescriptor(e, 'name')],
  e => [Object.isFrozen(e), Object.freeze(e), Object.isFrozen(e), Reflect.set(e, 'name', 1), e.name],
  e => Object.freeze(e).NAME ?? 0,
  e => { Object.freeze(e).name = 1 },
  e => { e.name; Object.seal(e).name = 1; return [Object.isSealed(e), Reflect.deleteProperty(e, 'name'), e] },
  e => [Object.preventExtensions(e), Reflect.set(e, 'extra', 1), Object.isExtensible(e)],
  e => [Object.defineProperty(e, 'name', { value: 1, writable: false, configurable: false }), e.name],
  e => Object.defineProperty(e, 'extra', { get() { return this.name }, enumerable: true }),
  e => [Object.setPrototypeOf(e, { inherited: 1 }).inherited, e],
  e => [e instanceof Object, Object.getPrototypeOf(e) === Object.prototype, String(e), e.__proto__, e],
  e => { const child = Object.create(e); child.name = 1; return [child, child.uuid, e] },
  e => { e.toJSON = () => 'replaced'; return e },
  e => structuredClone(e),
  e => JSON.stringify(e),
  e => [e, { toJSON() { e.name = 'late'; return 0 } }, e],
  e => ['\u0001', '$&', e, { '\u0001': '"' }],
  e => { console.log(e); return e },
  e => [e.touch, e],
  e => Object.assign(e, { first: { toJSON: () => Object.defineProperty(e, 'last', { value: 2 }).last }, last: 1 }),
]
export const apply = query(async (ctx, { text, expand, eager, inherit, replaceParse }) => {
  if (eager) await ctx.collection('ballast').all()
  const { parse } = JSON
  if (replaceParse) JSON.parse = text => parse(text, (key, value) => key === 'name' ? 'revived' : value)
  Object.defineProperty(Object.prototype, 'touch', { get() { return this.touched = 1 } })
  const read = () => ctx.collection('items').find({ raw: [text] }).expand(expand).all()
  const results = []
  for (const snippet of snippets)
    for (const e of await read())
      try { results.push(await snippet(e)) } catch (error) { results.push(String(error)) }
  if (inherit) Array.prototype.toJSON = function () { return { ...this } }
  return results
})
export const countParsed = query(async (ctx, { eager }) => {
  if (eager) await ctx.collection('ballast').all()
  const states = [], { set } = WeakMap.prototype
  WeakMap.prototype.set = function (entity, state) { states.push(state); return set.call(this, entity, state) }
  const list = await ctx.collection('ballast').find` + "`select name`" + `.all()
  list.slice(0, 2).forEach(e => e.name + e.type)
  return { list, get count() { return states.filter(state => state.text && state.properties).length } }
})`

// awkwardMembers has members that JavaScript reproduces exactly, and members that it does not.
var awkwardMembers = []string{
	`"a":"x"`, `"a":"é€😀"`, `"a":"\u2028"`, `"a":"q\"\\\n,]}:$&$1"`, `"a":"\u0001"`, `"a":"\u00e9"`, `"a":"\/"`, `"a":"\ud800"`,
	`"a":0`, `"a":-0`, `"a":1.0`, `"a":1e3`, `"a":-1.5`, `"a":1.50`, `"a":0.000001`, `"a":0.0000001`, `"a":0.10000000000000000001`,
	`"a":9007199254740991`, `"a":9007199254740993`, `"a":9007199254740992`, `"a":1000000000000000000000`,
	`"a":[0.0,1.5e0,2.500E1,1.2345678901234567890]`, `"a":true`, `"a":[null,[],{}]`, `"a":{"b":1,"2":2,"1":3}`, `"7":1`, `"a":{"":1,"-1":2}`, `"a":{"a":{"a":1},"b":{"a":2}}`,
	`"then":1`, `"toJSON":2`, `"a":{"toJSON":1}`, `"__proto__":{"a":1}`, `"constructor":1`, `"toString":1`, `"text":1,"properties":2`,
}

func TestLazyEntitiesBehaveLikeParsedOnes(t *testing.T) {
	if testing.Short() {
		t.Skip("applies many snippets to each entity in both forms")
	}
	s := resttest.NewShop(t, lazyCode)
	for i := range 5 {
		s.AsAdmin("POST", "/ballast", apitest.Object{"name": strconv.Itoa(i), "text": strings.Repeat("x", 220<<10)})
	}
	for eager, want := range map[bool]float64{false: 2, true: 0} {
		a := s.OK(resttest.FunctionCall(s.AdminToken, "countParsed", fmt.Sprintf(`{"eager":%t}`, eager)))
		if a.Get("data", "count") != want {
			t.Fatalf("eager is %t: got %s, want %v entities to be parsed on use", eager, a.Text, want)
		}
	}

	seed := rand.Uint64()
	t.Log("seed", seed)
	random := rand.New(rand.NewPCG(seed, 0))
	var bodies []string
	for i, member := range awkwardMembers {
		number := strconv.FormatFloat(random.NormFloat64()*float64(random.Int64N(1<<random.IntN(50))), 'f', -1, 64)
		bodies = append(bodies, fmt.Sprintf(`{"name":"item%d",%s,"nested":{"list":[%s]}}`, i, member, number))
	}
	s.AsAdmin("PUT", "/items/_settings", `{"references":{"parent":{"collection":"items"}}}`)
	parent := s.AsAdmin("POST", "/items", "["+strings.Join(bodies, ",")+"]").Get("entities", 0, "uuid")
	s.AsAdmin("POST", "/items", apitest.Object{"name": "child", "parent": parent})

	for _, args := range []apitest.Object{
		{"text": "select *", "expand": ""},
		{"text": "select * limit 2", "expand": "", "inherit": true},
		{"text": "select * limit 2", "expand": "", "replaceParse": true},
		{"text": "select uuid, name, nested.list, a limit 4", "expand": ""},
		{"text": "select * where name = 'child' or name = 'item0'", "expand": "parent"},
	} {
		var results [2]struct{ Data json.RawMessage }
		for i := range results {
			args["eager"] = i == 1
			a := s.AsAdmin("POST", "/_functions/apply", args)
			if err := json.Unmarshal([]byte(a.Text), &results[i]); err != nil {
				t.Fatal(err)
			}
		}
		lazy, eager := string(results[0].Data), string(results[1].Data)
		if lazy != eager {
			same := 0
			for same < min(len(lazy), len(eager)) && lazy[same] == eager[same] {
				same++
			}
			from := max(same-200, 0)
			t.Errorf("%s:\n lazy: %.300s\neager: %.300s", args["text"], lazy[from:], eager[from:])
		}
		logs := s.OK(apitest.Call{Path: resttest.FunctionsPath + "/logs", Token: s.AdminToken})
		got, want := logs.Get("data", 1, "console"), logs.Get("data", 0, "console")
		if got == nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got the console output %v, want %v", args["text"], got, want)
		}
	}
}
