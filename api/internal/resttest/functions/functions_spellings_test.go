package functions_test

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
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

func TestMapInArgumentsHasCheapLookups(t *testing.T) {
	s := resttest.NewShop(t, `
export const count = query((ctx, { ids, map }) => {
  for (const id of ids) if (!map['other' + id]) map['other' + id] = 1
  return [Object.keys(map).length, map.OTHER7]
})`)
	var ids, members []string
	for i := range 1000 { // A scan of the map for each lookup would exceed the CPU limit.
		ids = append(ids, strconv.Itoa(i))
		members = append(members, `"key`+strconv.Itoa(i)+`":1`)
	}
	args := `{"ids":[` + strings.Join(ids, ",") + `],"map":{` + strings.Join(members, ",") + `}}`
	mentions(s, s.OK(resttest.FunctionCall(s.AdminToken, "count", args)), "[2000,1]")
}

func TestRemovingANestedPathRemovesAllItsForms(t *testing.T) {
	s := resttest.NewShop(t, `
const strip = (input) => {
  delete input.shop?.approved
  for (const line of input.lines ?? []) delete line.price?.net
  return input
}
const store = (ctx, args) => ctx.collection('items').create(strip(args))
export const read = query((ctx, args) => strip(args)), mutate = mutation(store), act = action(store)
export const hook = before('hooked', ({ entity }) => strip(entity))
export const copy = query((ctx, args) => [structuredClone(args), Object.freeze(args.shop), { ...args.shop }, args.lines.concat(1).sort()])`)
	for body, want := range map[string]string{
		`{"shop":{"Approved":true,"Title":"a"}}`:      `"shop":{"Title":"a"}`,
		`{"SHOP":{"APPROVED":true,"n":1}}`:            `:{"n":1}`,
		`{"lines":[{"Price":{"NET":true,"n":1}}]}`:    `"lines":[{"price":{"n":1}}]`,
		`{"shop":{"hosts":{"a":1,"a.example":2}}}`:    `"hosts":{"a":1,"a.example":2}`,
		`{"Shop.approved":true}`:                      "use a nested object",
		`{"shop":{"n":1},"shop.approved":true}`:       "use a nested object",
		`{"lines":[{"price.net":true}]}`:              "use a nested object",
		`{"shop":{"approved":false,"Approved":true}}`: "differ only in case",
		`{"shop":[{"Approved":true}]}`:                "elements of an array",
	} {
		calls := []apitest.Call{resttest.ShopRequest(s.AdminToken, "POST", "/hooked", body)}
		for _, function := range []string{"read", "mutate", "act"} {
			calls = append(calls, resttest.FunctionCall(s.AdminToken, function, body))
		}
		for _, call := range calls {
			a := s.Request(call)
			if !strings.Contains(a.Text, want) || a.Status >= 500 {
				t.Errorf("%s with %s: got %s, want %s", call.Path, body, a.Text, want)
			}
		}
	}
	copied := s.OK(resttest.FunctionCall(s.AdminToken, "copy", `{"shop":{"a":{"b":1}},"lines":[{"n":1}]}`))
	mentions(s, copied, `[{"shop":{"a":{"b":1}},"lines":[{"n":1}]},{"a":{"b":1}},{"a":{"b":1}},[1,{"n":1}]]`)
}

func TestReadingANameOfAnArrayCannotMissItsElements(t *testing.T) {
	s := resttest.NewShop(t, `
export const read = query((ctx, { shop }) => shop.approved ?? 'absent')
export const has = query((ctx, { shop }) => 'approved' in shop || 'absent')
export const remove = query((ctx, { shop }) => delete shop.approved?.by && 'absent')`)
	for _, function := range []string{"read", "has", "remove"} {
		for body, want := range map[string]string{
			`{"shop":[{"n":1},{"Approved":{"by":1}}]}`: "elements of an array",
			`{"shop":[{"n":1},null]}`:                  "absent",
		} {
			a := s.Request(resttest.FunctionCall(s.AdminToken, function, body))
			if !strings.Contains(a.Text, want) {
				t.Errorf("%s with %s: got %s, want %s", function, body, a.Text, want)
			}
		}
	}
}

func TestMethodsOfAnArrayDoNotHideItsElements(t *testing.T) {
	s := resttest.NewShop(t, `
export const check = before('slots', ({ entity }) => {
  if (entity.slot?.at < '2027' || entity.area?.map?.secret) throw new Rejection('denied', 'denied')
  if (entity.shop && Object.hasOwn(entity.shop, 'verified')) throw new Rejection('denied', 'denied')
  const { clips = [] } = entity
  const lengths = clips.filter.call(clips, (clip) => clip.filter).map((clip) => clip.length)
  return { ...entity, seen: [clips.length, lengths, clips.at(0)?.at ?? null, [...clips].length, Object.keys(clips)] }
})`)
	for body, want := range map[string]string{
		`{"slot":{"at":"2020"}}`:                             "denied",
		`{"slot":[{"at":"2020"}]}`:                           "elements of an array",
		`{"slot":[[{"AT":"2020"}]]}`:                         "elements of an array",
		`{"area":[{"map":{"secret":true}}]}`:                 "elements of an array",
		`{"shop":[{"Verified":true}]}`:                       "elements of an array",
		`{"slot":[{"n":1}],"shop":[{"n":1}]}`:                `"seen"`,
		`{"clips":[{"length":9,"map":1,"filter":2,"at":3}]}`: `"seen":[1,[9],3,1,["0"]]`,
	} {
		a := s.Request(resttest.ShopRequest(s.AdminToken, "POST", "/slots", body))
		if !strings.Contains(a.Text, want) {
			t.Errorf("%s: got %s, want %s", body, a.Text, want)
		}
	}
}
