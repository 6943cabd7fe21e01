package functions_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

// plainDataCode returns one entity. The host encodes only plain data, so a toJSON method makes the
// guest encode the result.
const plainDataCode = `
export const read = query(async (ctx, { name, byGuest }) => {
  JSON.parse = () => { throw new Error('an entity must not depend on JSON.parse') }
  const e = await ctx.collection('items').find` + "`name = ${name}`" + `.first()
  const result = [e, { ...e, isNegativeZero: Object.is(e.a, -0) }, Object.keys(e)]
  return byGuest ? { toJSON: () => result } : result
})`

// viaStringify makes the guest encode even plain data, so that code can forge a payload by
// replacing JSON.stringify.
const viaStringify = `Object.defineProperty(Object.prototype, 'toJSON', {writable: true});`

// awkwardMembers has members that JavaScript reproduces exactly, and members that it does not.
var awkwardMembers = []string{
	`"a":"x"`, `"a":"é€😀"`, `"a":"\u2028"`, `"a":"q\"\\\n,]}:$&$1"`, `"a":"\u0001"`, `"a":"\u00e9"`, `"a":"\/"`, `"a":"\ud800"`,
	`"a":0`, `"a":-0`, `"a":1.0`, `"a":1e3`, `"a":-1.5`, `"a":1.50`, `"a":0.000001`, `"a":0.0000001`, `"a":0.10000000000000000001`,
	`"a":9007199254740991`, `"a":9007199254740993`, `"a":9007199254740992`, `"a":1000000000000000000000`,
	`"a":[0.0,1.5e0,2.500E1,1.2345678901234567890]`, `"a":true`, `"a":[null,[],{}]`, `"a":{"b":1,"2":2,"1":3}`, `"7":1`, `"a":{"":1,"-1":2}`, `"a":{"a":{"a":1},"b":{"a":2}}`,
	`"then":1`, `"toJSON":2`, `"a":{"toJSON":1}`, `"__proto__":{"a":1}`, `"constructor":1`, `"toString":1`, `"text":1,"properties":2`,
}

func TestHostAndGuestEncodeEntitiesAlike(t *testing.T) {
	s := resttest.NewShop(t, plainDataCode)
	var bodies []string
	for i, member := range awkwardMembers {
		bodies = append(bodies, fmt.Sprintf(`{"name":"item%d",%s}`, i, member))
	}
	s.AsAdmin("POST", "/items", "["+strings.Join(bodies, ",")+"]")
	for i, member := range awkwardMembers {
		var results [2]struct{ Data json.RawMessage }
		for j := range results {
			a := s.AsAdmin("POST", "/_functions/read", apitest.Object{"name": fmt.Sprint("item", i), "byGuest": j == 1})
			if err := json.Unmarshal([]byte(a.Text), &results[j]); err != nil {
				t.Fatal(err)
			}
		}
		if byHost, byGuest := string(results[0].Data), string(results[1].Data); byHost != byGuest {
			t.Errorf("%s:\n host: %s\nguest: %s", member, byHost, byGuest)
		}
	}
}
