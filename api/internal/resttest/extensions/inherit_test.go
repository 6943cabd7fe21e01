package extensions_test

import (
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

// childOf returns the settings of a collection that inherits all access through one reference.
func childOf(property, collection string) string {
	return fmt.Sprintf(`{"references": {%[1]q: {"collection": %[2]q}},
		"rules": {"read": "readable(%[1]s)", "create": "updatable(%[1]s)", "update": "updatable(%[1]s)", "delete": "updatable(%[1]s)"}}`, property, collection)
}

func rulesOf(read, write string) string {
	return fmt.Sprintf(`"rules": {"read": %q, "create": %[2]q, "update": %[2]q, "delete": %[2]q}`, read, write)
}

func ownerConfig(collections string) string {
	return `{"version": 1, "access": "owner", "teams": {"roles": ["admin", "member", "viewer"]}, "collections": {` + collections + `}}`
}

func wantResponse(t *testing.T, a apitest.Response, status int, text string) {
	t.Helper()
	if a.Status != status || !strings.Contains(a.Body, text) {
		t.Errorf("got %d %s, want %d with %q", a.Status, a.Body, status, text)
	}
}

func TestChildInheritsRulesOfParent(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewRest(t), "photos", "")
	posts := `{"stamp": {"owner": "${user}"}, "hidden": ["isPublic"], ` + rulesOf("owner = ${user} or isPublic = true", "owner = ${user}") + `}`
	deployed := app.Manage("PUT", "/config", ownerConfig(`"photos": `+childOf("post", "posts")+`, "posts": `+posts), 200)
	if strings.Contains(deployed.Body, "rule of") || strings.Contains(deployed.Body, "spelling") {
		t.Errorf("got a warning in %s", deployed.Body)
	}
	wantResponse(t, app.Request("GET", "/photos/_settings", ""), 200, `"read":"readable(post)"`)
	ana, bo := app.SignUp("ana"), app.SignUp("bo")
	post := resttest.UUIDOf(ana.Rest, "POST", "/posts", `{"n":1}`)
	id := resttest.UUIDOf(ana.Rest, "POST", "/photos", `{"post":%q}`, post)
	photo := "/photos/" + id
	ana.Exchange("PUT", app.App+photo, "pixels", "Content-Type", "application/octet-stream", "Authorization", "Bearer "+ana.Token)
	try := func(fields string) apitest.Response {
		return app.Request("POST", "/photos/_rules/try", `{"as":"bo","entity":"`+id+`"`+fields+`}`)
	}
	wantResponse(t, bo.Request("GET", photo+"/_file", ""), 404, "")
	wantResponse(t, try(""), 200, `"failed":"readable(post)"`)

	app.OK("PUT", "/posts/"+post, `{"isPublic":true}`)
	status, _, file := bo.Exchange("GET", app.App+photo+"/_file", "", "Authorization", "Bearer "+bo.Token)
	if status != 200 || file != "pixels" {
		t.Errorf("got %d %s, want the file", status, file)
	}
	bo.Fails("DELETE", photo, "", 401, "unauthorized")
	wantResponse(t, try(""), 200, `"allowed":true`)
	draft := strings.Replace(childOf("post", "posts"), "readable", "updatable", 1)
	wantResponse(t, try(`,"settings":`+draft), 200, `"failed":"updatable(post)"`)

	for _, c := range [][3]string{
		{"/photos", `{"rules": {"read": "post in (select uuid from posts)"}}`, "write readable(post) to apply its read rule, or add 'where true'"},
		{"/photos", `{"rules": {"read": "not readable(post)"}}`, "must not be under not"},
		{"/photos", `{"rules": {"read": "readable(album)"}}`, "must be declared in references"},
		{"/photos", `{"rules": {"read": "readable(owner)"}, "stamp": {"owner": "${user}"}}`, "needs the read rule of collection users"},
		{"/photos", `{"references": null}`, "must be declared in references"},
		{"/posts", `{"references": {"cover": {"collection": "photos"}}, "rules": {"read": "readable(cover)"}}`, "cycle (photos.read"},
	} {
		wantResponse(t, app.Request("PUT", c[0]+"/_settings", c[1]), 400, c[2])
	}
	wantResponse(t, bo.Request("GET", "/photos?ql=readable(post)", ""), 400, "only in a rule")
	wantResponse(t, ana.Request("POST", "/_batch", `{"operations":[{"method":"DELETE","path":"`+photo+`","if":"readable(post)"}]}`), 400, "must not have a subquery")
	app.OK("PUT", "/posts/_settings", `{"references": {"replyTo": {"collection": "posts"}}, "rules": {"read": "owner = ${user}", "create": "readable(replyTo)"}}`)
	wantResponse(t, bo.Request("GET", photo, ""), 404, "")
}

func TestChildInheritsVariablesOfParent(t *testing.T) {
	config := func(users, read string) string {
		return ownerConfig(`"users": ` + users + `, "attachments": ` + childOf("wiki", "wikis") + `,
			"wikis": {"references": {"team": {"collection": "groups"}}, "immutable": ["team"], ` + rulesOf(read, "false") + `}`)
	}
	app := resttest.NewModeledApp(apitest.NewRest(t), "wiki", config(`{"readOnly": ["pro"]}`, "team = ${groups:admin} or ${user.pro} = true"))
	ana, bo := app.SignUp("ana"), app.SignUp("bo")
	team := resttest.UUIDOf(ana.Rest, "POST", "/_teams", `{"name":"Acme"}`)
	joinTeam(app, team, bo, "viewer")
	wiki := resttest.UUIDOf(app.Rest, "POST", "/wikis", `{"team":%q}`, team)
	resttest.UUIDOf(app.Rest, "POST", "/attachments", `{"wiki":%q}`, wiki)
	live := resttest.Follow(bo.Rest, "attachments", "")
	wantRows := func(want int) {
		t.Helper()
		live.CatchUp()
		if len(live.Rows) != want {
			t.Errorf("got the rows %v, want %d", live.Rows, want)
		}
	}
	wantRows(0)
	app.OK("PUT", "/users/bo", `{"pro":true}`)
	wantRows(1)
	app.OK("PUT", "/users/bo", `{"pro":false}`)
	wantRows(0)
	// The child is unchanged, and must neither keep the property protected nor reject the new role.
	app.Manage("PUT", "/config?allowDestructive=true&allowWidening=true", config(`{"readOnly": ["other"]}`, "team = ${groups:viewer}"), 200)
	wantRows(1)
	bo.OK("DELETE", "/_teams/"+team+"/members/me", "")
	wantRows(0)
}

func TestReaderCanDeleteChildOfNestedLists(t *testing.T) {
	const levels, width = 6, 12
	collections := `"level0s": {` + rulesOf("member = ${user}", "true") + `}`
	for level := 1; level <= levels; level++ {
		collections += fmt.Sprintf(`, "level%ds": {"references": {"parents": {"collection": "level%ds", "list": true}}, %s}`,
			level, level-1, rulesOf("readable(parents)", "true"))
	}
	app := resttest.NewModeledApp(apitest.NewSharedRest(t), "lists", ownerConfig(collections))
	ana := app.SignUp("ana")
	hiddenBody, shared := `{"n":1}`, resttest.UUIDOf(app.Rest, "POST", "/level0s", `{"member":%q}`, ana.ID)
	for level := range levels { // Each list ends with the only parent that the user can read.
		var hidden string
		for _, e := range app.OK("POST", fmt.Sprintf("/level%ds", level), repeatedEntities(width, hiddenBody)).Entities() {
			hidden += fmt.Sprintf("%q,", e["uuid"])
		}
		hiddenBody = `{"parents":[` + strings.TrimSuffix(hidden, ",") + `]}`
		shared = resttest.UUIDOf(app.Rest, "POST", fmt.Sprintf("/level%ds", level+1), `{"parents":[%s%q]}`, hidden, shared)
	}
	path := fmt.Sprintf("/level%ds/%s", levels, shared)
	ana.OK("GET", path, "")
	ana.OK("DELETE", path, "")
}

func TestChildOfOrphanIsDenied(t *testing.T) {
	r, withoutTasks := startPausable(t)
	app := resttest.NewModeledApp(r, "forum", ownerConfig(`"sites": {}, "bans": {"references": {"site": `+cascadeFrom("sites")+`}},
		"posts": {"references": {"site": `+cascadeFrom("sites")+`}, `+rulesOf("uuid not in (select post from bans where member = ${user})", "true")+`},
		"comments": `+strings.Replace(childOf("post", "posts"), `"posts"`, `"posts", "onDelete": "clear"`, 1)+`, "likes": `+childOf("comment", "comments")))
	ana, eve := app.SignUp("ana"), app.SignUp("eve")
	site := resttest.UUIDOf(app.Rest, "POST", "/sites", `{"n":1}`)
	post := resttest.UUIDOf(app.Rest, "POST", "/posts", `{"site":%q}`, site)
	comment := resttest.UUIDOf(app.Rest, "POST", "/comments", `{"post":%q}`, post)
	like := resttest.UUIDOf(app.Rest, "POST", "/likes", `{"comment":%q}`, comment)
	ban := resttest.UUIDOf(app.Rest, "POST", "/bans", `{"site":%q,"post":%q,"member":%q}`, site, post, eve.ID)
	allowed, banned := resttest.Follow(ana.Rest, "likes", ""), resttest.Follow(eve.Rest, "likes", "")
	wantRows := func(c *resttest.LiveClient, want int) {
		t.Helper()
		c.CatchUp()
		if len(c.Rows) != want {
			t.Errorf("got the rows %v, want %d", c.Rows, want)
		}
	}
	wantRows(allowed, 1)
	wantRows(banned, 0)
	withoutTasks(func() { // The administrator performs the steps of the cascade in the worst order.
		app.OK("DELETE", "/sites/"+site, "")
		app.OK("DELETE", "/bans/"+ban, "")
		for _, path := range []string{"/comments/" + comment, "/likes/" + like} {
			wantResponse(t, eve.Request("GET", path, ""), 404, "")
			wantResponse(t, eve.Request("DELETE", path, ""), 404, "")
		}
		for _, c := range [][2]string{{"/comments", ""}, {"/comments", "where post = " + post}, {"/likes", ""}, {"/likes", "where comment = " + comment}} {
			wantResponse(t, eve.Request("GET", c[0]+"?total=true&ql="+url.QueryEscape(c[1]), ""), 200, `"total":0`)
			wantResponse(t, eve.Query(c[0], "select count(*) "+c[1]), 200, `"count":0`)
		}
		wantRows(banned, 0)
		app.OK("DELETE", "/posts/"+post, "")
		wantRows(allowed, 0)
	})
}

func TestInheritedRulesAreRestored(t *testing.T) {
	w := newRestoreEnv(t)
	w.NewApp("blog")
	ana := apitest.UUIDOf(t, w.send("blog", `POST /users {"username":"ana"}`))
	posts := `PUT /posts/_settings {` + rulesOf("owner = ${user}", "owner = ${user}") + `}`
	w.run("blog", `POST /users {"username":"bo"}`, posts, "PUT /comments/_settings "+childOf("post", "posts"), "PUT /attachments/_settings "+childOf("comment", "comments"))
	post := apitest.UUIDOf(t, w.send("blog", `POST /posts {"owner":"`+ana+`"}`))
	comment := apitest.UUIDOf(t, w.send("blog", `POST /comments {"post":"`+post+`"}`))
	w.wantText("blog", `PUT /posts/_settings {"rules":null}`, 400, "needs the read rule of collection posts")
	w.checkRestores("blog", func() { w.run("blog", `PUT /posts/_settings {`+rulesOf("true", "true")+`}`) })
	for _, app := range []string{"blog", "blog-copy"} {
		w.awaitTasks(app)
		for user, allowed := range map[string]bool{"ana": true, "bo": false} {
			try := fmt.Sprintf(`POST /attachments/_rules/try {"as":%q,"method":"POST","body":{"comment":%q}}`, user, comment)
			w.wantText(app, try, 200, fmt.Sprintf(`"allowed":%t`, allowed))
		}
	}
}

func TestStoredSubqueryWithoutConditionCausesWarning(t *testing.T) {
	w := newRestoreEnv(t)
	w.run("shop", `PUT /photos/_settings {"references":{"post":{"collection":"posts"}},"rules":{"read":"post in (select uuid from posts where true)"}}`)
	w.restore("shop", strings.Replace(w.snapshot("shop"), " where true", "", 1), "&replace=true")
	w.wantText("shop", `PUT /photos/_settings {"immutable":["post"]}`, 200, `"read":"post in (select uuid from posts)"`)
	config := w.send("shop", "GET ~/config")
	w.wantText("shop", "PUT ~/config "+resttest.RawData(t, config), 200, "the stored read rule still applies")
}
