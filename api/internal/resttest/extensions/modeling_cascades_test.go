package extensions_test

import (
	"fmt"
	"net/url"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// startPausable starts a server, and returns a function that runs its argument while no step of a
// task can start.
func startPausable(t *testing.T, adjust ...func(*server.Config)) (r *apitest.Rest, withoutTasks func(func())) {
	var paused sync.Mutex
	r = resttest.StartWith(t, apitest.Options{Config: func(c *server.Config) {
		c.API.LowMemory = func() bool { // The task runner calls this before it starts steps.
			if _, file, _, _ := runtime.Caller(1); strings.HasSuffix(file, "tasks/runner.go") {
				paused.Lock()
				defer paused.Unlock()
			}
			return false
		}
		for _, f := range adjust {
			f(c)
		}
	}})
	return r, func(f func()) {
		paused.Lock()
		defer paused.Unlock()
		f()
	}
}

func cascadeFrom(collection string) string {
	return `{"collection":"` + collection + `","onDelete":"cascade"}`
}

func TestCascadeGrantsNoAccess(t *testing.T) {
	r, withoutTasks := startPausable(t)
	for name, rule := range map[string]string{
		"deep":    "room not in (select room from bans where member = ${user})",
		"self":    "uuid not in (select post from bans where member = ${user})",
		"nested":  "room in (select uuid from rooms where uuid not in (select room from bans where member = ${user}))",
		"cleared": "lock in (select uuid from locks where not member = ${user})",
		"group":   "not excluded = ${groups}",
	} {
		app := resttest.NewModeledApp(r, name, fmt.Sprintf(`{"version":1,"access":"owner","collections":{"sites":{},
			"rooms":{"references":{"site":%[1]s},"rules":{"read":"true"}}, "bans":{"references":{"site":%[1]s}}, "locks":{},
			"posts":{"references":{"room":%[2]s,"lock":{"collection":"locks"}},"indexes":[["room","n"]],
				"rules":{"read":%[3]q,"update":"true","delete":"true"}},
			"drafts":{"references":{"room":%[2]s},"rules":{"read":"true","update":"room not in (select room from bans where member = ${user})"}}}}`,
			cascadeFrom("sites"), cascadeFrom("rooms"), rule))
		ana, eve := app.SignUp("ana"), app.SignUp("eve")
		create := func(path, format string, args ...any) string {
			return resttest.UUIDOf(app.Rest, "POST", path, format, args...)
		}
		site, group, lock := create("/sites", `{"n":1}`), create("/groups", `{"path":"g"}`), create("/locks", `{"member":%q}`, eve.ID)
		app.OK("POST", "/groups/g/users/eve", "")
		room := create("/rooms", `{"site":%q}`, site)
		post, draft := create("/posts", `{"room":%q,"lock":%q,"excluded":%q,"n":1}`, room, lock, group), create("/drafts", `{"room":%q}`, room)
		ban := create("/bans", `{"site":%q,"room":%q,"post":%q,"member":%q}`, site, room, post, eve.ID)
		kept := create("/posts", `{"room":%q,"lock":%q,"n":2}`, create("/rooms", `{"n":1}`), create("/locks", `{"n":1}`))
		allowed, banned := resttest.Follow(ana.Rest, "posts", ""), resttest.Follow(eve.Rest, "posts", "")
		wantRows := func(c *resttest.LiveClient, want int) {
			t.Helper()
			message := fmt.Sprint(c.Poll(0))
			c.CatchUp()
			if len(c.Rows) != want || c == banned && strings.Contains(message, post) {
				t.Errorf("%s: live query has %v after %s, want %d rows", name, c.Rows, message, want)
			}
		}
		wantRows(allowed, 2)
		withoutTasks(func() { // The administrator performs the steps of the cascade in the worst order.
			for _, path := range []string{"/sites/" + site, "/bans/" + ban, "/groups/g"} {
				app.OK("DELETE", path, "")
			}
			app.OK("PUT", "/locks/"+lock, `{"member":null}`)
			for _, method := range []string{"GET", "PUT", "DELETE"} {
				if a := eve.Request(method, "/posts/"+post, map[string]string{"PUT": `{"n":3}`}[method]); a.Status != 404 {
					t.Errorf("%s: %s returns %s", name, method, a.Body)
				}
			}
			eve.Fails("PUT", "/drafts/"+draft, `{"n":3}`, 401, "unauthorized")
			for ql, want := range map[string]string{
				"": kept, "order by n": kept, "select count(*)": `"count":1`, "select sum(n)": `:2}`, "select count(*) where room = " + room: `"count":0`,
			} {
				if body := eve.Query("/posts", ql).Body; !strings.Contains(body, want) || strings.Contains(body, post) {
					t.Errorf("%s: query %q returns %s, want %s", name, ql, body, want)
				}
			}
			for query, hidden := range map[string]string{"expand=posts:room": post, "ql=" + url.QueryEscape("uuid in (select room from posts)"): room} {
				if body := eve.OK("GET", "/rooms?"+query, "").Body; strings.Contains(body, hidden) {
					t.Errorf("%s: %s returns %s", name, query, body)
				}
			}
			wantRows(banned, 1)
			app.OK("DELETE", "/posts/"+post, "")
			wantRows(allowed, 1)
		})
		awaitCount(app, "drafts", 0)
		wantRows(banned, 1)
	}
}

func TestRestrictIgnoresEntitiesOfTheSameCascade(t *testing.T) {
	r, withoutTasks := startPausable(t)
	app := resttest.NewModeledApp(r, "billing", fmt.Sprintf(`{"version":1,"access":"owner","collections":{
		"customers":{"references":{"owner":%[1]s}},
		"invoices":{"references":{"owner":%[1]s,"customer":{"collection":"customers"},"approver":{"collection":"users"}}},
		"lines":{"references":{"invoice":%[2]s,"customer":{"collection":"customers"}}}}}`, cascadeFrom("users"), cascadeFrom("invoices")))
	ana, bo := app.SignUp("ana"), app.SignUp("bo")
	customer := resttest.UUIDOf(app.Rest, "POST", "/customers", `{"owner":%q}`, ana.ID)
	invoice := resttest.UUIDOf(app.Rest, "POST", "/invoices", `{"owner":%[1]q,"approver":%[1]q,"customer":%q}`, ana.ID, customer)
	resttest.UUIDOf(app.Rest, "POST", "/lines", `{"invoice":%q,"customer":%q}`, invoice, customer)
	app.Fails("DELETE", "/customers/"+customer, "", 409, "entity_referenced")
	foreign := fmt.Sprintf(`{"owner":%q,"customer":%q}`, bo.ID, customer)
	for _, c := range [][2]string{{"/invoices", foreign}, {"/lines", foreign}, {"/invoices", `{"approver":"` + ana.ID + `"}`}} {
		id := resttest.UUIDOf(app.Rest, "POST", c[0], "%s", c[1])
		ana.Fails("DELETE", "/users/me", "", 409, "entity_referenced")
		app.OK("DELETE", c[0]+"/"+id, "")
	}
	withoutTasks(func() {
		ana.OK("DELETE", "/users/me", "")
		app.Fails("POST", "/invoices", foreign, 400, "invalid_reference")
		app.Fails("PUT", "/invoices/"+invoice, foreign, 409, "conflict")
		app.Fails("PUT", "/invoices/"+invoice, `{"owner":null}`, 409, "conflict")
	})
	for _, collection := range []string{"customers", "invoices", "lines"} {
		awaitCount(app, collection, 0)
	}
	app.CheckConsistency()
}

func TestUsersAndGroupsHaveConstraints(t *testing.T) {
	const duplicate = "duplicate_unique_property_exists"
	config := func(groups string) string {
		return fmt.Sprintf(`{"version":1,"access":"owner","teams":{},"groups":[%s],"collections":{
			"firms":{"rules":{"read":"true"}},
			"users":{"writable":["phone","firm"],"unique":[["phone"]],"references":{"firm":%[2]s},"sequences":{"no":{}},"public":["firm"]},
			"groups":{"writable":["slug","firm"],"unique":[["slug"]],"references":{"firm":%[2]s},"sequences":{"no":{}},
				"schema":{"required":["slug"],"additionalProperties":false,"properties":{"slug":{"maxLength":3},"firm":{}}}},
			"tasks":{"references":{"assignee":{"collection":"users","match":["firm"],"onDelete":"clear"}}}}}`, groups, cascadeFrom("firms"))
	}
	r := apitest.NewRest(t)
	app := resttest.NewModeledApp(r, "staff", "")
	app.OK("PUT", "/users/_settings", `{"writable":["phone"]}`)
	ana, bo := app.SignUp("ana"), app.SignUp("bo")
	ana.OK("PUT", "/users/me", `{"phone":"1"}`)
	bo.OK("PUT", "/users/me", `{"phone":"1"}`)
	app.Fails("PUT", "/users/_settings", `{"unique":[["phone"]]}`, 409, "conflict")
	bo.OK("PUT", "/users/me", `{"phone":"2"}`)
	app.Manage("PUT", "/config?allowDestructive=true&allowWidening=true", config(""), 200)
	app.Manage("PUT", "/config", config(`"editors"`), 200)
	app.Login(app.App, "ana", "s3same-pw")

	firm := resttest.UUIDOf(app.Rest, "POST", "/firms", `{"n":1}`)
	inFirm, dangling := `{"firm":"`+firm+`"}`, `"firm":"`+bo.ID+`"}`
	team := resttest.UUIDOf(bo.Rest, "POST", "/_teams", `{"name":"T","slug":"t"}`)
	bo.OK("PUT", "/_teams/"+team, inFirm)
	app.OK("PUT", "/users/ana", inFirm)
	for _, c := range []struct {
		caller                   *apitest.Rest
		method, path, body, code string
	}{
		{app.As(""), "POST", "/users", `{"username":"cy","password":"s3same-pw","phone":"1"}`, duplicate},
		{app.Rest, "POST", "/users", `{"username":"cy","password":"s3same-pw",` + dangling, "invalid_reference"},
		{bo.Rest, "PUT", "/users/me", `{"phone":"1"}`, duplicate},
		{bo.Rest, "POST", "/_teams", `{"name":"U","slug":"T"}`, duplicate},
		{bo.Rest, "POST", "/_teams", `{"name":"U"}`, "illegal_argument"},
		{bo.Rest, "PUT", "/_teams/" + team, `{"slug":"long"}`, "illegal_argument"},
		{app.Rest, "POST", "/groups", `{"path":"g","slug":"g",` + dangling, "invalid_reference"},
		{app.Rest, "POST", "/users/bo/groups", `{"path":"g"}`, "illegal_argument"},
		{app.Rest, "POST", "/groups/editors/users", `{"username":"cy","phone":"1"}`, duplicate},
		{app.Rest, "POST", "/tasks", `{"assignee":"` + bo.ID + `",` + inFirm[1:], "invalid_reference"},
		{app.Rest, "PUT", "/users/_settings", `{"public":["name"]}`, "illegal_argument"},
		{app.Rest, "PUT", "/users/_settings", `{"sequences":{"email":{}}}`, "illegal_argument"},
	} {
		c.caller.Fails(c.method, c.path, c.body, 400, c.code)
	}
	if got := apitest.Field(app.OK("GET", "/users/"+app.SignUp("cy").ID, ""), "no"); got != "1" {
		t.Errorf("got the number %q, want 1", got)
	}
	app.OK("POST", "/tasks", `{"assignee":"`+ana.ID+`",`+inFirm[1:])
	role := resttest.UUIDOf(app.Rest, "POST", "/groups/"+team+"/roles", `{"name":"lead"}`)

	restored := resttest.NewModeledApp(r, "copy", "")
	restored.Manage("POST", "/import?part=entities&replace=true", app.Request("GET", "/export?format=ndjson", "").Body, 200)
	restored.Fails("PUT", "/users/bo", `{"phone":"1"}`, 400, duplicate)

	app.OK("GET", "/roles/"+role, "")
	app.OK("DELETE", "/firms/"+firm, "")
	awaitCount(app, "users", 2)
	waittest.Until(t, "the team's role is deleted", func() bool { return app.Request("GET", "/roles/"+role, "").Status == 404 })
	if a := ana.Request("GET", "/firms", ""); a.Status != 401 {
		t.Errorf("deleted user gets %s", a.Body)
	}
	app.CheckConsistency()
}

func TestHiddenKeyCannotBeProbed(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewRest(t), "billing", `{"version":1,"access":"owner","collections":{
		"plans":{"hidden":["billingId"],"immutable":["region"],"unique":[["region","billingId"]],"rules":{"read":"true","update":"true"}},
		"users":{"hidden":["billingId"],"unique":[["billingId"]]}}}`)
	eve := app.SignUp("eve")
	for _, path := range []string{"/plans", "/users"} {
		app.OK("POST", path, `{"username":"a","region":"eu","billingId":"taken"}`)
		app.Fails("POST", path, `{"username":"b","region":"eu","billingId":"taken"}`, 400, "duplicate_unique_property_exists")
	}
	for _, guess := range []string{"taken", "free"} {
		eve.Fails("POST", "/plans", `{"region":"eu","billingId":"`+guess+`"}`, 401, "unauthorized")
		eve.Fails("PUT", "/users/me", `{"billingId":"`+guess+`"}`, 401, "unauthorized")
	}
	for _, settings := range []string{`{"immutable":[]}`, `{"defaults":{"billingId":"taken"}}`, `{"stamp":{"billingId":"taken"}}`} {
		app.Fails("PUT", "/plans/_settings", settings, 400, "illegal_argument")
	}
}

func TestCascadeGrantsNoAccessThroughFunctions(t *testing.T) {
	if err := resttest.CompileEngine(); err != nil {
		t.Fatal(err)
	}
	r, withoutTasks := startPausable(t)
	app := resttest.NewModeledApp(r, "chat", `{"version":1,"access":"owner","collections":{"rooms":{},
		"posts":{"references":{"room":`+cascadeFrom("rooms")+`,"quote":{"collection":"posts","onDelete":"clear"}}}}}`)
	bundle := resttest.Prelude + strings.ReplaceAll(resttest.Evaluators+"export const act = action(run)", "(run)", "({allow: 'users'}, run)")
	app.Manage("PUT", "/functions", fmt.Sprintf(`{"code":%q}`, bundle), 200)
	eve, room := app.SignUp("eve"), resttest.UUIDOf(app.Rest, "POST", "/rooms", `{"n":1}`)
	kept := resttest.UUIDOf(app.Rest, "POST", "/posts", `{"text":"visible"}`)
	orphan := resttest.UUIDOf(app.Rest, "POST", "/posts", `{"text":"secret","room":%q,"quote":%q}`, room, kept)
	app.OK("PUT", "/posts/"+kept, `{"quote":"`+orphan+`"}`)
	app.OK("POST", "/posts/"+kept+"/likes/"+kept, "")
	app.OK("POST", "/posts/"+kept+"/likes/"+orphan, "")
	withoutTasks(func() {
		app.OK("DELETE", "/rooms/"+room, "")
		app.Fails("PUT", "/posts/"+orphan, `{"room":null}`, 409, "conflict")
		for method, want := range map[string]string{"upsert": "still deleting", "add": "skipped"} {
			code := fmt.Sprintf("try { await c('posts').%s(%q, {n: 1}); return 'skipped' } catch (e) { return e.message }", method, orphan)
			if body := eve.Request("POST", "/_functions/write", strconv.Quote(code)).Body; !strings.Contains(body, want) {
				t.Errorf("%s of an orphan returns %s", method, body)
			}
		}
		if body := app.OK("GET", "/posts/"+orphan, "").Body; strings.Contains(body, `"n":`) {
			t.Errorf("mutation has changed an orphan: %s", body)
		}
		for _, read := range []string{
			"posts.get(orphan).catch(() => null) ?? await posts.get(kept)", "posts.all()", "posts.find`order by text`.first()",
			"posts.find`text = 'visible'`.expand('quote', 'posts:quote').all()", "posts.connected(kept, 'likes').all()",
		} {
			code := fmt.Sprintf("const posts = c('posts'), kept = %q, orphan = %q, found = await %s;", kept, orphan, read)
			for function, write := range map[string]string{"read": "", "write": "await c('rooms').create({n: 2});", "act": ""} {
				body := eve.Request("POST", "/_functions/"+function, strconv.Quote(code+write+"return found")).Body
				if !strings.Contains(body, "visible") || strings.Contains(body, "secret") {
					t.Errorf("%s: %s returns %s", function, read, body)
				}
			}
		}
		wantData := func(function, code, want string) {
			t.Helper()
			if got := eve.Request("POST", "/_functions/"+function, strconv.Quote(code)); fmt.Sprint(got.Fields["data"]) != want {
				t.Errorf("%s: %s returns %s, want %s", function, code, got.Body, want)
			}
		}
		for _, function := range []string{"read", "write", "act"} {
			wantData(function, "return c('posts').count()", "1")
			wantData(function, "return (await c('posts').find`quote.text = 'secret'`.all()).length", "0")
			wantData(function, "return c('posts').find`uuid in (select quote from posts)`.count()", "0")
		}
		wantData("act", `return ctx.app.call('read', "return c('posts').count()")`, "1")
		wantData("write", "await c('posts').create({text: 'new'}); return c('posts').count()", "2")
	})
}

func TestFunctionsCountDuringAnIndirectOrUnrelatedCascade(t *testing.T) {
	if err := resttest.CompileEngine(); err != nil {
		t.Fatal(err)
	}
	r, withoutTasks := startPausable(t)
	app := resttest.NewModeledApp(r, "chat", fmt.Sprintf(`{"version":1,"access":"owner","collections":{"sites":{},"shelves":{},
		"rooms":{"references":{"site":%s}},"posts":{"references":{"room":%s}},"books":{"references":{"shelf":%s}}}}`,
		cascadeFrom("sites"), cascadeFrom("rooms"), cascadeFrom("shelves")))
	bundle := resttest.Prelude + strings.ReplaceAll(resttest.Evaluators+"export const act = action(run)", "(run)", "({allow: 'users'}, run)")
	app.Manage("PUT", "/functions", fmt.Sprintf(`{"code":%q}`, bundle), 200)
	eve, site := app.SignUp("eve"), resttest.UUIDOf(app.Rest, "POST", "/sites", `{"n":1}`)
	app.OK("POST", "/posts", `{"room":"`+resttest.UUIDOf(app.Rest, "POST", "/rooms", `{"site":%q}`, site)+`"}`)
	app.OK("POST", "/books", `{"n":1}`)
	withoutTasks(func() {
		app.OK("DELETE", "/sites/"+site, "")
		for _, function := range []string{"read", "write", "act"} {
			got := eve.Request("POST", "/_functions/"+function, strconv.Quote("return [await c('posts').count(), await c('books').count()]"))
			if fmt.Sprint(got.Fields["data"]) != "[0 1]" {
				t.Errorf("%s returns %s, want [0, 1]", function, got.Body)
			}
		}
	})
}

func TestCascadeKeepsAnAdminOfEachTeam(t *testing.T) {
	r, withoutTasks := startPausable(t)
	app := resttest.NewModeledApp(r, "staff", fmt.Sprintf(`{"version":1,"access":"owner","teams":{},"collections":{
		"firms":{"rules":{"read":"true","delete":"true"}},"users":{"references":{"firm":%[1]s}},"groups":{"writable":["firm"],"references":{"firm":%[1]s}}}}`, cascadeFrom("firms")))
	ana, bo, cy, eve := app.SignUp("ana"), app.SignUp("bo"), app.SignUp("cy"), app.SignUp("eve")
	firm := resttest.UUIDOf(app.Rest, "POST", "/firms", `{"n":1}`)
	inFirm := `{"firm":"` + firm + `"}`
	app.OK("PUT", "/users/ana", inFirm)
	app.OK("PUT", "/users/bo", inFirm)
	ana.OK("PUT", "/_teams/"+resttest.UUIDOf(ana.Rest, "POST", "/_teams", `{"name":"Deleted with the firm"}`), inFirm)
	team := resttest.UUIDOf(ana.Rest, "POST", "/_teams", `{"name":"Kept"}`)
	eve.Fails("DELETE", "/firms/"+firm, "", 409, "last_admin")
	joinTeam(app, team, bo, "admin")
	eve.Fails("DELETE", "/firms/"+firm, "", 409, "last_admin")
	joinTeam(app, team, cy, "admin")
	withoutTasks(func() {
		eve.OK("DELETE", "/firms/"+firm, "")
		cy.Fails("DELETE", "/_teams/"+team+"/members/"+cy.ID, "", 409, "last_admin")
	})
	awaitCount(app, "users", 2)
	app.CheckConsistency()
}

func TestRestoredCascadeKeepsRestrictingReferences(t *testing.T) {
	r, withoutTasks := startPausable(t)
	config := `{"version":1,"access":"owner","collections":{"projects":{},
		"issues":{"references":{"project":` + cascadeFrom("projects") + `}},"notes":{"references":{"issue":{"collection":"issues"}}}}}`
	app := resttest.NewModeledApp(r, "tracker", config)
	project := resttest.UUIDOf(app.Rest, "POST", "/projects", `{"n":1}`)
	issue := resttest.UUIDOf(app.Rest, "POST", "/issues", `{"project":%q}`, project)
	var file string
	withoutTasks(func() {
		app.OK("DELETE", "/projects/"+project, "")
		file = app.Request("GET", "/export?format=ndjson", "").Body
	})
	awaitCount(app, "issues", 0)
	restored := resttest.NewModeledApp(r, "copy", config)
	restored.OK("PUT", "/issues/"+issue, `{"n":1}`)
	restored.OK("POST", "/notes", fmt.Sprintf(`[{"issue":%[1]q},{"issue":%[1]q}]`, issue))
	loadModeled(restored, file, "&replace=true")
	awaitCount(restored, "issues", 0)
	waittest.Until(t, "the cascade has finished", func() bool { return !strings.Contains(restored.Manage("GET", "/tasks", "", 200).Body, "cascade") })
	if body := restored.OK("GET", "/notes", "").Body; strings.Count(body, issue) != 2 {
		t.Errorf("got %s, want two references to %s", body, issue)
	}
	restored.AwaitStatus("notes", "invalid")
	restored.CheckConsistency()
}

func TestStoredRuleFollowsAReferenceThatBecomesAList(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewRest(t), "blog", `{"version":1,"access":"owner","collections":{"tags":{},
		"posts":{"references":{"tags":{"collection":"tags"}},"rules":{"read":"not (tags.a = 1 and tags.b = 2)"}},
		"notes":{"references":{"post":{"collection":"posts"}},"rules":{"read":"post.tags.a = 1 and post.tags.b = 2"}}}}`)
	storeSettings(app.Rest, "posts", `{"references":{"tags":{"collection":"tags","list":true}}}`)
	a, b := resttest.UUIDOf(app.Rest, "POST", "/tags", `{"a":1}`), resttest.UUIDOf(app.Rest, "POST", "/tags", `{"b":2}`)
	post := resttest.UUIDOf(app.Rest, "POST", "/posts", `{"tags":[%q,%q]}`, a, b)
	eve := app.SignUp("eve")
	eve.Fails("GET", "/posts/"+post, "", 404, "entity_not_found")
	eve.OK("GET", "/notes/"+resttest.UUIDOf(app.Rest, "POST", "/notes", `{"post":%q}`, post), "")
}

func TestFollowingDoesNotRevealUsernames(t *testing.T) {
	r := apitest.NewRest(t)
	app := resttest.NewModeledApp(r, "social", "")
	ana := app.SignUp("ana")
	app.SignUp("bo")
	app.OK("POST", "/roles/default/permissions", `{"permission":"get,put,post,delete:/users/${user}/following/**"}`)
	for method, body := range map[string]string{"GET": "", "PUT": `{"n":1}`, "DELETE": "", "POST": `{"n":1}`} {
		existing, missing := ana.Request(method, "/users/me/following/bo", body), ana.Request(method, "/users/me/following/cy", body)
		if existing.Status != missing.Status {
			t.Errorf("%s returns %s for a user, and %s for an unused name", method, existing.Body, missing.Body)
		}
	}
	app.OK("POST", "/users/ana/following/bo", "")
	ana.OK("DELETE", "/users/me/following/bo", "")
}

func TestUserCannotDeleteAProtectedAccountByCascade(t *testing.T) {
	w := apitest.NewWorld(t)
	s := resttest.ShopIn(w)
	move := `{"firm":"` + s.AsAdmin("POST", "/firms", `{"n":1}`).Str("entities", 0, "uuid") + `"}`
	s.AsAdmin("PUT", "/users/_settings", `{"references":{"firm":`+cascadeFrom("firms")+`}}`)
	s.AsAdmin("POST", "/users", `{"username":"bo"}`)
	s.AsAdmin("POST", "/users/lee/permissions", `{"permission":"put:/users/*"}`)
	s.Fails(resttest.Unauthorized, "cascading reference", resttest.ShopRequest(s.LeeToken, "PUT", "/users/bo", move))
	_, enrolled := resttest.Enroll(w, resttest.MyFactor, s.LeeToken, "pw4lee")
	s.Fails(resttest.Unauthorized, "cascading reference", resttest.ShopRequest(enrolled.Str("access_token"), "PUT", "/users/me", move))
	s.AsAdmin("PUT", "/users/lee", move)
}

// The owner of an unproven address can claim the account, so its earlier holder must not be able to
// delete it through a reference.
func TestUserCannotSetACascadingReferenceOfAnAccount(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators+`export const join = mutation({allow: 'users'}, run);`)
	id := s.AsAdmin("POST", "/firms", `{"n":1}`).Str("entities", 0, "uuid")
	firm := `"firm":"` + id + `"}`
	s.AsAdmin("PUT", "/users/_settings", `{"references":{"firm":`+cascadeFrom("firms")+`}}`)
	signUp := `{"username":"cy","email":"cy@example.org","password":"s3same-pw",` + firm
	s.Fails(resttest.Unauthorized, "cascading reference", resttest.ShopRequest("", "POST", "/users", signUp))
	update := resttest.ShopRequest(s.LeeToken, "PUT", "/users/me", `{"city":"Lugo",`+firm)
	s.Fails(resttest.Unauthorized, "cascading reference", update)

	s.OK(resttest.FunctionCall(s.LeeToken, "join", strconv.Quote("await c('users').update('lee', {"+firm+")")))
	s.OK(update)
	s.OK(resttest.ShopRequest(s.LeeToken, "PUT", "/users/me", `{"firm":null}`))
}
