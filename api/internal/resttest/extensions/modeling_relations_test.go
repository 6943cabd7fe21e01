package extensions_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/openapi"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

func wantMatches(r *apitest.Rest, path, condition, want string) {
	r.Helper()
	a := r.Query(path, condition+" order by name")
	if got := apitest.Names(a); a.Status != 200 || got != want {
		r.Errorf("%s: got %d and %q, want %q", condition, a.Status, got, want)
	}
}

func TestSubqueryFindsParentsByChildren(t *testing.T) {
	r := apitest.NewRest(t)
	for name, paid := range map[string]bool{"fjord": false, "lake": true} {
		id := resttest.UUIDOf(r, "POST", "/customers", `{"name":%q}`, name)
		for _, paid := range []bool{paid, paid, true} {
			resttest.UUIDOf(r, "POST", "/invoices", `{"customer":%q,"paid":%t}`, id, paid)
		}
	}
	const unpaid = "(select customer from invoices where paid = false)"
	wantMatches(r, "/customers", "uuid in "+unpaid, "fjord")
	wantMatches(r, "/customers", "uuid not in "+unpaid, "lake")
}

func TestRuleWithoutKeyIsBuiltAndRestored(t *testing.T) {
	w := newRestoreEnv(t)
	w.NewApp("chat")
	id := apitest.UUIDOf(t, w.send("chat", `POST /users {"username":"ana"}`))
	seat := `{"room":["` + id + `"],"member":"` + id + `"}`
	w.run("chat", `POST /users {"username":"bo"}`, "POST /seats ["+strings.Repeat(seat+",", 9)+seat+"]")
	check := func(app, draft string) {
		t.Helper()
		for user, allowed := range map[string]bool{"ana": true, "bo": false} {
			try := fmt.Sprintf(`POST /posts/_rules/try {"as":%q,"method":"POST","body":{"room":%q}%s}`, user, id, draft)
			w.wantText(app, try, 200, fmt.Sprintf(`"allowed":%t`, allowed))
		}
	}
	check("chat", `,"settings":`+resttest.PostsBySeat)
	w.run("chat", "PUT /posts/_settings "+resttest.PostsBySeat)
	check("chat", "")
	w.wantText("chat", "GET ~/deployments", 200, `"scanned":10`)
	w.checkRestores("chat", func() { w.run("chat", `PUT /posts/_settings {"rules":null}`) })
	w.NewApp("used")
	w.run("used", `POST /things {"a":1}`)
	w.restore("used", w.snapshot("chat"), "")
	for _, app := range []string{"chat", "chat-copy", "used"} {
		w.awaitTasks(app)
		check(app, "")
	}
}

func taggedBy(action string) string {
	return `{"references":{"tags":{"collection":"tags","onDelete":"` + action + `","list":true}}}`
}

func TestListOfReferences(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewRest(t), "blog", "")
	ana, bo := app.SignUp("ana"), app.SignUp("bo")
	tag := func(m resttest.Member, name string) string {
		return resttest.UUIDOf(m.Rest, "POST", "/tags", `{"name":%q}`, name)
	}
	ids := strings.NewReplacer("$go", tag(ana, "go"), "$js", tag(ana, "js"), "$hidden", tag(bo, "c"), "$missing", ana.ID).Replace
	wantBody := func(a apitest.Response, want string) {
		t.Helper()
		if !strings.Contains(a.Body, ids(want)) {
			t.Errorf("got %s, want %s", a.Body, want)
		}
	}
	both := "/posts/" + apitest.UUIDOf(t, ana.OK("POST", "/posts", ids(`{"name":"both","tags":["$go","$missing"]}`)))
	wantBody(app.Request("PUT", "/posts/_settings", taggedBy("restrict")), "each element is the UUID")
	ana.OK("PUT", both, ids(`{"tags":["$go","$hidden"]}`))
	app.OK("PUT", "/posts/_settings", taggedBy("restrict"))
	app.Fails("DELETE", ids("/tags/$hidden"), "", 409, "entity_referenced")
	for _, settings := range []string{`{"unique":[["tags"]]}`, `{"immutable":["tags"],"sequences":{"n":{"per":"tags"}}}`} {
		wantBody(app.Request("PUT", "/posts/_settings", settings), "is a list of references")
	}

	ana.OK("PUT", both, ids(`{"tags":["$js","$go","$hidden","$js"]}`)) // Only added elements must be readable.
	ana.OK("POST", "/posts", ids(`[{"name":"one","tags":["$go"]},{"name":"none","tags":[]}]`))
	for _, tags := range []string{`"$go"`, `["$go","$hidden"]`, `["$missing"]`, `["$go",1]`, `[["$go"]]`, `[null]`, `{}`} {
		ana.Fails("POST", "/posts", ids(`{"tags":`+tags+`}`), 400, "invalid_reference")
		ana.Fails("PUT", "/posts/one", ids(`{"tags":`+tags+`}`), 400, "invalid_reference")
	}
	wantMatches(ana.Rest, "/posts", "tags.name = 'go' and tags.name = 'js'", "both")
	wantMatches(ana.Rest, "/posts", ids("tags = $go and tags.name = 'js'"), "both")
	wantMatches(ana.Rest, "/posts", "tags.name != 'go'", "none")
	wantMatches(ana.Rest, "/tags", "uuid not in (select tags from posts where name = 'one')", "js")
	wantBody(ana.OK("GET", "/posts/one?expand=tags", ""), `"tags":[{"uuid":"$go"`)
	wantBody(ana.OK("GET", "/tags/js?expand=posts:tags", ""), `"name":"both"`)
	types, err := openapi.TypeScript([]byte(app.Request("GET", "/openapi.json", "").Body), "")
	if err != nil || !strings.Contains(types, "tags?: Tag[] | null") {
		t.Errorf("got error %v and the types %s", err, types)
	}

	app.OK("PUT", "/posts/_settings", taggedBy("clear"))
	ana.OK("DELETE", "/tags/js", "")
	waittest.Until(t, "the element is removed", func() bool { return strings.Contains(ana.OK("GET", both, "").Body, ids(`"tags":["$go","$hidden"]`)) })
	app.OK("PUT", "/posts/_settings", taggedBy("cascade"))
	ana.OK("DELETE", "/tags/go", "")
	waittest.Until(t, "the tagged posts are deleted", func() bool { return apitest.Names(ana.OK("GET", "/posts", "")) == "none" })
	app.CheckConsistency()
}

func TestUpdatesOfListObeyMatchAndRules(t *testing.T) {
	guest := apitest.NewRest(t)
	guest.As(guest.Admin).OK("PUT", "/posts/_settings", `{"references":{"tags":{"collection":"tags","list":true,"onDelete":"cascade","match":["site"]}},
		"rules":{"read":"true","create":"tags != 'x' and tags.name in ('a', 'b')","update":"true","delete":"false"}}`)
	tag := func(name string) string { return resttest.UUIDOf(guest, "POST", "/tags", `{"name":%q,"site":1}`, name) }
	ids := strings.NewReplacer("$a", tag("a"), "$b", tag("b"), "$c", tag("c")).Replace
	guest.Fails("POST", "/posts", ids(`{"site":1,"tags":["$a","$c"]}`), 401, "unauthorized")
	guest.OK("POST", "/posts", ids(`{"name":"p","site":1,"tags":["$a","$b"]}`))
	guest.Fails("PUT", "/posts/p", ids(`{"site":2,"tags":["$a"]}`), 400, "invalid_reference")
	guest.Fails("PUT", "/tags/b", `{"site":2}`, 409, "entity_referenced")
	guest.Fails("PUT", "/posts/p", ids(`{"tags":["$a","$c"]}`), 401, "unauthorized") // Deleting c would delete the post.
	guest.OK("PUT", "/posts/p", ids(`{"tags":["$a"]}`))
}

func TestListOfReferencesIsImportedAndRestored(t *testing.T) {
	w := newRestoreEnv(t)
	w.NewApp("blog")
	w.run("blog", `PUT ~/config {"version":1,"access":"open","collections":{"posts":`+taggedBy("restrict")+`}}`)
	tag, other := apitest.UUIDOf(t, w.send("blog", `POST /tags {"name":"go"}`)), apitest.UUIDOf(t, w.send("blog", `POST /things {"a":1}`))
	const line = `POST ~/import?part=entities {"kind":"entity","collection":"posts","uuid":"01000000-0000-7000-8000-000000000001","data":{"tags":[%q,%q]}}`
	w.wantText("blog", fmt.Sprintf(line, tag, other), 200, "each element is the UUID")
	w.wantText("blog", fmt.Sprintf(line, tag, tag), 200, `"imported":1`)
	w.checkRestores("blog", func() { w.run("blog", `PUT /posts/_settings {"references":null}`) })
	w.wantText("blog-copy", "DELETE /tags/go", 409, "entity_referenced")
	w.wantText("blog-copy", "GET /posts/_settings", 200, `"state":"ready"`)
}

func TestExactKeyRespectsCase(t *testing.T) {
	w := newRestoreEnv(t)
	w.NewApp("links")
	const config = `PUT ~/config {"version":1,"access":"open","collections":{"links":{"unique":[{"properties":["code"],"exact":true},{"properties":["url"]}]}}}`
	w.run("links", `POST /links [{"code":"aB3","url":"a"},{"code":"ab3"}]`, config, `POST /links [{"code":"AB3"},{"code":"aB3 "}]`)
	w.wantText("links", config, 200, `"changes":[]`)
	w.wantText("links", `PUT /links/_settings {"unique":[{"properties":["code"],"exakt":true}]}`, 400, "unknown key")
	w.wantText("links", `PUT /links/_settings {"unique":[["code"]]}`, 409, "unique key (code)")
	w.checkRestores("links", func() { w.run("links", `PUT /links/_settings {"unique":null}`) })
	for _, app := range []string{"links", "links-copy"} {
		w.wantText(app, `POST /links {"code":"a\u00423"}`, 400, "unique key (code)")
		w.wantText(app, `POST /links {"url":"A"}`, 400, "unique key (url)")
		w.run(app, `POST /links {"code":"Ab3"}`)
	}
}
