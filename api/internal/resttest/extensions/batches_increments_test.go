package extensions_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

func increment(path, add string) string {
	return fmt.Sprintf(`{"method":"PUT","path":%q,"add":%s}`, path, add)
}

func TestIncrementsAreExactAndNested(t *testing.T) {
	r := apitest.NewRest(t)
	for i, tc := range []struct{ stored, add, added, want string }{
		{`"n":0.1`, `{"n":0.2}`, `{"n":0.3}`, `"n":0.3`},
		{`"n":19.99`, `{"N":-0.99}`, `{"N":19}`, `"n":19`},
		{`"n":1E-2`, `{"n":-0.010}`, `{"n":0}`, `"n":0`},
		{`"n":9007199254740992`, `{"n":1}`, `{"n":9007199254740993}`, `"n":9007199254740993`},
		{`"s":{"a":"","Likes":1,"z":null}`, `{"S.likes":2}`, `{"S.likes":3}`, `"s":{"a":"","Likes":3,"z":null}`},
		{`"s":{"A":1,"a":5}`, `{"s":{"a":1}}`, `{"s.a":6}`, `"s":{"A":1,"a":6}`},
		{`"s":{"a":null}`, `{"s.a.b":1,"s":{"x.org":2},"t.u":0.5}`, `{"s.a.b":1,"s.x.org":2,"t.u":0.5}`, `"s":{"a":{"b":1},"x.org":2},"t":{"u":0.5}`},
		{`"s.a":1`, `{"s.a":1}`, `{"s.a":2}`, `"s.a":2`},
	} {
		path := "/items/" + resttest.UUIDOf(r, "POST", "/items", `{"name":"i%d",%s}`, i, tc.stored)
		if got := mustRun(r, increment(path, tc.add)); !strings.Contains(got, `"added":`+tc.added) {
			t.Errorf("%s + %s: got %s, want %s", tc.stored, tc.add, got, tc.added)
		}
		if got := r.OK("GET", path, "").Body; !strings.Contains(got, fmt.Sprintf(`"name":"i%d",%s`, i, tc.want)) {
			t.Errorf("%s + %s: got %s, want %s", tc.stored, tc.add, got, tc.want)
		}
	}
	mustRun(r, strings.Repeat(increment("/items/new", `{"stats.sum":0.1}`)+",", 10)+`{"method":"GET","path":"/items/new","if":"stats.sum = 1"}`)
	if found := r.OK("GET", "/items?ql=stats.sum=1", "").Entities(); len(found) != 1 {
		t.Errorf("the query found %v", found)
	}

	r.OK("POST", "/items", `{"name":"odd","n":1,"list":[1],"s":{"text":"1"},"tiny":1e-9999}`)
	const conversion, illegal = "property_type_conversion", "illegal_argument"
	for add, code := range map[string]string{
		`{"n.a":1}`: conversion, `{"list.0":1}`: conversion, `{"s.text":1}`: conversion, `{"s":1}`: conversion, `{"s":{}}`: conversion,
		`{"s":{"a":"1"}}`: conversion, `{"s":[1]}`: conversion, `{"tiny":1}`: conversion, `{"n":1e-200}`: illegal,
		`{"s.a":1,"S":{"a":1}}`: illegal, `{"x":1,"x.y":1}`: illegal, `{"s..a":1}`: illegal, `{"name.a":1}`: illegal, `{"metadata":{"a":1}}`: illegal,
		`{"created.a":1}`: illegal, `{"s.a":1},"body":{"S":{}}`: illegal, `{"` + strings.Repeat("a.", 16) + `a":1}`: illegal,
	} {
		wantRejected(r, increment("/items/odd", add), 400, code, 0)
	}
}

func TestNestedIncrementsRespectTheModel(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewRest(t), "posts", `{"version":1,"access":"owner","roles":{"default":["get,put,post,delete:/**"]},"collections":{
		"posts":{"rules":{"read":"true","create":"true","update":"not stats.views > 9","delete":"true"},
			"hidden":["secret"],"readOnly":["credit"],"immutable":["origin"],"defaults":{"stats":{"likes":2,"views":0}},
			"schema":{"properties":{"stats":{"type":"object","properties":{"likes":{"maximum":5}}}}}}}}`)
	ana := app.SignUp("ana").Rest
	path := "/posts/" + resttest.UUIDOf(ana, "POST", "/posts", `{"origin":{"n":1}}`)
	for _, add := range []string{`{"secret.n":0}`, `{"Secret":{"n":1}}`, `{"credit.n":1}`, `{"credit":{"n":1}}`, `{"origin.n":1}`, `{"origin.n":1e-30}`, `{"stats.views":10}`} {
		wantRejected(ana, increment(path, add), 401, "unauthorized", 0)
	}
	wantRejected(ana, increment(path, `{"stats.likes":4}`), 400, "illegal_argument", 0)
	wantRejected(ana, increment("/users/me", `{"password.n":1}`), 400, "illegal_argument", 0)
	mustRun(ana, increment(path, `{"stats.likes":3}`))

	created := "/posts/01920000-0000-7000-8000-000000000001"
	mustRun(app.Rest, increment(created, `{"stats.likes":1},"body":{}`))
	if got := app.OK("GET", created, "").Body; !strings.Contains(got, `"stats":{"likes":3,"views":0}`) {
		t.Errorf("the increment did not start from the default value: %s", got)
	}
}
