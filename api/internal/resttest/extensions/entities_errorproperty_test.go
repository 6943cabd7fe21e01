package extensions_test

import (
	"fmt"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

func TestErrorsNameTheirProperty(t *testing.T) {
	s := resttest.NewShop(t, resttest.Actor+`
const reject = () => { throw new Rejection('empty', 'No text', {property: 'text'}) }
export const hook = before('reviews', reject), refuse = mutation(reject)
export const typed = query({args: {required: ['count']}}, () => 1)`)
	s.AsAdmin("PUT", "/posts/_settings", `{"unique": [["blog", "slug"]], "schema": {"required": ["title"], "properties": {"title": {"type": "string"},
		"tags": {"items": {"type": "string"}}, "author": {"required": ["id"], "properties": {"id": {}}, "additionalProperties": false}}}}`)
	s.AsAdmin("POST", "/posts", `{"name": "a", "title": "A", "blog": 1, "slug": 1}`)
	keys := 0
	check := func(want string, c apitest.Call, field ...any) {
		t.Helper()
		keys++
		c.Header = map[string]string{"Idempotency-Key": fmt.Sprint(keys)}
		for attempt := range 2 { // The retry gets the recorded outcome.
			if a := s.Request(c); a.Str(field...) != want {
				t.Errorf("attempt %d of %s %v: got %s, want property %q", attempt, c.Path, c.Body, a.Text, want)
			}
		}
	}
	request := func(method, path, body string) apitest.Call {
		return apitest.Call{Method: method, Path: resttest.ShopPath + path, Token: s.AdminToken, Body: body}
	}
	for _, c := range []struct{ want, collection, body string }{
		{"name", "posts", `{"name": "a", "title": "B"}`},
		{"blog, slug", "posts", `{"title": "B", "blog": 1, "slug": 1}`},
		{"title", "posts", `{"n": 1}`},
		{"title", "posts", `{"title": 1}`},
		{"tags.1", "posts", `{"title": "B", "tags": ["a", 2]}`},
		{"author.id", "posts", `{"title": "B", "author": {}}`},
		{"author.a:b", "posts", `{"title": "B", "author": {"id": 1, "a:b": 1}}`},
		{"text", "reviews", `{"n": 1}`},
		{"username", "users", `{"username": "lee"}`},
		{"username", "users", `{"name": "Kim"}`},
		{"email", "users", `{"username": "kim", "email": "lee@example.org"}`},
		{"password", "users", `{"username": "kim", "password": "x"}`},
	} {
		create := fmt.Sprintf("return ctx.collection(%q).create(%s)", c.collection, c.body)
		check(c.want, request("POST", "/"+c.collection, c.body), "property")
		check(c.want, request("POST", "/"+c.collection, "["+c.body+"]"), "errors", 0, "property")
		check(c.want, s.Eval("act", create+".catch(e => e.property)"), "data")
		if c.collection != "users" {
			check(c.want, request("POST", "/_batch", fmt.Sprintf(`{"operations": [{"method": "POST", "path": "/%s", "body": %s}]}`, c.collection, c.body)), "property")
			check(c.want, s.Eval("write", create), "property")
		}
	}
	check("title", request("PUT", "/posts/a", `{"title": 1}`), "property")
	check("title", request("PUT", "/posts?ql=blog=1", `{"title": 1}`), "property")
	check("Tags", s.Eval("write", `return c('posts').create({Tags: 1}).catch(e => e.property)`), "data")
	check("text", s.Eval("act", `await ctx.app.call('refuse')`), "property")
	check("text", resttest.FunctionCall(s.AdminToken, "refuse", "{}"), "property")
	check("count", resttest.FunctionCall(s.AdminToken, "typed", "{}"), "property")
}
