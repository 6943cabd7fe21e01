package functions_test

import (
	"fmt"
	"strings"
	"testing"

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
