package functions_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

func TestFunctionsKeepTheDigitsOfStoredNumbers(t *testing.T) {
	s := resttest.NewShop(t, scriptedHook+resttest.Evaluators)
	// A and B round to the same float64.
	expand := strings.NewReplacer("A", "1234567890123456789", "B", "1234567890123456790", "D", "0.12345678901234567890123").Replace
	const stored = `"id":A,"ids":[A,B],"rows":[{"id":A,"n":1},{"id":B,"n":2}],"o":{"id":-A,"d":D},"one":[1.00000000000000000001]`
	create := func(collection string) string {
		return s.AsAdmin("POST", collection, expand("{"+stored+"}")).Str("entities", 0, "uuid")
	}
	check := func(change, path, want string) {
		t.Helper()
		if a := s.AsAdmin("GET", path, nil); !strings.Contains(a.Text, expand(want)) {
			t.Errorf("%s: got %s, want %s", change, a.Text, expand(want))
		}
	}
	for change, want := range map[string]string{
		`seen: true`:                stored,
		`o: {...entity.o, n: 1}`:    `"o":{"id":-A,"d":D,"n":1}`,
		`ids: [7, ...entity.ids]`:   `"ids":[7,A,B]`,
		`ids: entity.ids.reverse()`: `"ids":[B,A]`,
		`id: former.ids[1]`:         `"id":B,"ids"`,
		`id: 5`:                     `"id":5,"ids"`,
		`rows: entity.rows.filter(r => r.n > 1).map(r => ({...r, n: 3}))`: `"rows":[{"id":B,"n":3}]`,
	} {
		path := "/things/" + create("/things")
		s.AsAdmin("PUT", path, apitest.Object{"code": "({...entity, " + change + "})"})
		check(change, path, want)
	}

	id := create("/items")
	update := func(change string) apitest.Call {
		return s.Eval("write", fmt.Sprintf(`await c('items').update(%q, e => ({...e, %s}))`, id, change))
	}
	for _, change := range []string{`seen: true`, `ids: e.ids.slice(1)`, `id: e.ids[1]`} {
		s.Fails("500 function_failed", "cannot distinguish", update(change))
	}
	check("mutation", "/items/"+id, stored)
	s.AsAdmin("PUT", "/items/"+id, `{"ids":null,"rows":null}`)
	s.OK(update(`o: {...e.o, n: 1}`))
	check("mutation", "/items/"+id, `"id":A,"o":{"id":-A,"d":D,"n":1},"one":[1.00000000000000000001]`)
}

func TestUpdateToAnIntegerThatRoundsAlikeIsNotIgnored(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators)
	s.AsAdmin("POST", "/items", `[{"name":"a","n":9007199254740993},{"name":"b","n":9007199254740992}]`)
	s.Fails("500 function_failed", "cannot distinguish", s.Eval("write", `await c('items').update('a', await c('items').get('b').then(b => a => ({n: b.n})))`))
	if a := s.Request(s.Eval("write", `await c('items').update('a', {N: 2 ** 53})`)); a.Status == 200 {
		t.Errorf("an update with another spelling succeeded: %s", a.Text)
	}
	s.OK(s.Eval("write", `await c('items').update('a', {n: 2 ** 53})`))
	mentions(s, s.AsAdmin("GET", "/items/a", nil), `"n":9007199254740992`)
}

func TestLargeIntegersPassThroughFunctions(t *testing.T) {
	const id = "1234567890123456789"
	const code = resttest.Actor + `export const set = mutation((ctx, {n}) => ctx.collection('items').upsert('a', {n}));`
	s := resttest.NewShop(t, code)
	for _, n := range []string{"1234567890123456790", id} {
		s.OK(resttest.FunctionCall(s.AdminToken, "set", `{"n":`+n+`}`))
		mentions(s, s.AsAdmin("GET", "/items/a", nil), `"n":`+n)
	}
	s.AsAdmin("POST", "/items", `{"name":"alike","n":[9007199254740992,9007199254740993]}`)
	for function, items := range map[string]string{"write": "c('items')", "act": "ctx.app.collection('items')"} {
		copyOf := func(name string) apitest.Call {
			return s.Eval(function, fmt.Sprintf("const items = %s, {n} = await items.get(%q); await items.create({name: %q, copy: n});"+
				"return (await items.find`copy = ${n} and name != 'a b'`.first()).copy", items, name, function+name))
		}
		mentions(s, s.OK(copyOf("a")), `"data":`+id)
		mentions(s, s.AsAdmin("GET", "/items/"+function+"a", nil), `"copy":`+id)
		s.Fails("500 function_failed", "cannot distinguish", copyOf("alike"))
	}
	s.CreateCubes(1)
	s.DeployConfirmed(code + `export const fill = migration({collection: 'cubes'}, async (ctx, e) => { e.n = (await ctx.collection('items').get('a')).n });`)
	s.AwaitDeployment("active")
	mentions(s, s.AsAdmin("GET", "/cubes/c0", nil), `"n":`+id)
}
