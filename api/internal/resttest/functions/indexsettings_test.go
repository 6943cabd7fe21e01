package functions_test

import (
	"net/url"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

func TestStrictRequestsEvaluateUnindexedProperties(t *testing.T) {
	for _, fields := range []string{`"all"`, `["title"]`, `"none"`} {
		t.Run(fields, func(t *testing.T) {
			r := apitest.NewSharedRest(t)
			r = r.As(r.Admin)
			project := r.OK("POST", "/projects", `{"name":"p"}`).Entity()["uuid"].(string)
			r.OK("PUT", "/issues/_settings", `{"fields":`+fields+`,"references":{"project":{"collection":"projects"}}}`)
			for _, issue := range []string{`"name":"a","x":2`, `"name":"b","x":1,"text":"Red fox"`, `"name":"c"`} {
				r.OK("POST", "/projects/p/has/issues", `{"project":"`+project+`",`+issue+`}`)
			}
			contains := func(method, path, want string) {
				t.Helper()
				if a, err := r.Do(method, r.App+path, r.Admin, `{"seen":true}`); err != nil || a.Status != 200 || !strings.Contains(a.Body, want) {
					t.Errorf("%s %s returns %s and error %v, want %s", method, path, a.Body, err, want)
				}
			}
			for text, want := range map[string]string{
				"x = 1": "b", "not x = 1": "c a", "x != 1": "c a", "x is null": "c", "order by x desc": "a b c", "search('fo', text)": "b",
			} {
				for _, path := range []string{"/issues", "/projects/p/has"} {
					if got := apitest.Names(r.OK("GET", path+"?strict=true&ql="+url.QueryEscape(text), "")); got != want {
						t.Errorf("%s with %s returns %q, want %q", path, text, got, want)
					}
				}
			}
			contains("GET", "/issues?strict=true&total=true&limit=1&ql=x>0", `"total":2`)
			contains("GET", "/issues?ql=select+count(*)+where+x=1", `"rows":[{"count":1}]`)
			contains("GET", "/projects/p?expand=issues:project(x=1)", `"text":"Red fox"`)
			contains("GET", "/projects/p?expand=connections:has(x=1)", `"text":"Red fox"`)
			contains("GET", "/issues/_changes?strict=true&ql=x=1", `"text":"Red fox"`)
			contains("GET", "/issues/_changes?strict=true&limit=1&ql=order+by+x", `"text":"Red fox"`)
			contains("GET", "/export?format=json&collection=issues&ql=x=1", `"text":"Red fox"`)
			if fields != `"all"` { // Usergrid clients rely on the property being missing.
				contains("GET", "/issues?ql=x=1&total=true", `"total":0`)
			}
			contains("PUT", "/issues?strict=true&ql=x=1", `"text":"Red fox"`)
			if got := apitest.Names(r.OK("DELETE", "/issues?strict=true&ql=not+x=1", "")); got != "c a" {
				t.Errorf("deleted %q, want c and a", got)
			}
		})
	}
}

func TestOrdinaryTotalTreatsUnindexedPropertyAsMissing(t *testing.T) {
	r := apitest.NewSharedRest(t)
	r.As(r.Admin).OK("PUT", "/issues/_settings", `{"fields":["title"]}`)
	r.OK("POST", "/issues", `[{"x":1},{"x":1}]`)
	if a := r.OK("GET", "/issues?ql=not+x=1&limit=1&total=true", ""); apitest.Number(a.Fields["total"]) != 2 {
		t.Errorf("got %s, want a total of 2", a.Body)
	}
}

func TestStrictActivitiesAreOrderedWithoutIndexes(t *testing.T) {
	r := apitest.NewSharedRest(t)
	r.As(r.Admin).OK("PUT", "/activities/_settings", `{"fields":"none"}`)
	for _, published := range []string{"2", "3", "1"} {
		r.OK("POST", "/activities", `{"verb":"post","actor":{"displayName":"a"},"published":`+published+`}`)
	}
	if got := apitest.Field(r.OK("GET", "/activities?strict=true", ""), "published"); got != "3 2 1" {
		t.Errorf("publication times are %s, want 3 2 1", got)
	}
}

func TestFunctionsEvaluateUnindexedProperties(t *testing.T) {
	s := resttest.NewShop(t, resttest.Actor)
	s.AsAdmin("PUT", "/items/_settings", `{"fields":"none"}`)
	s.AsAdmin("POST", "/items", `[{"name":"a","x":1},{"name":"b","x":2}]`)
	for _, function := range []string{"read", "write"} {
		s.Returns(`["b"]`, s.Eval(function, js(`return (await c('items').find~not x = 1~.take(5)).map(e => e.name)`)))
	}
	s.Returns(`["b"]`, s.Eval("act", js(`return (await ctx.app.collection('items').find~not x = 1~.all()).map(e => e.name)`)))
	s.Returns(`["b"]`, s.Eval("act", `return (await ctx.app.request('GET', '/items?ql=x=2')).entities.map(e => e.name)`))
}

func TestWebhookEvaluatesUnindexedProperties(t *testing.T) {
	to := resttest.NewReceiver(t)
	r := resttest.StartForReceiver(t, to)
	to.Create(r, `"collection":"todos","ql":"not done = true"`)
	r.As(r.Admin).OK("PUT", "/todos/_settings", `{"fields":["title"]}`)
	r.OK("POST", "/todos", `[{"name":"milk","done":false},{"name":"bread","done":true}]`)
	to.WaitForNames("milk")
}
