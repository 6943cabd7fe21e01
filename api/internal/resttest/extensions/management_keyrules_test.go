package extensions_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

// keyWith returns a client for a new limited key of an application.
func keyWith(app *resttest.ModeledApp, bypassRules bool, permission string) *apitest.Rest {
	app.Helper()
	body := fmt.Sprintf(`{"name":"service","permissions":[%q],"bypassRules":%t}`, permission, bypassRules)
	created := app.Manage("POST", "/keys", body, 200).Fields["data"].(map[string]any)
	if created["bypassRules"] != bypassRules {
		app.Errorf("created %v, want bypassRules %t", created, bypassRules)
	}
	return app.As(created["key"].(string))
}

func TestKeyThatReachesRulesMustChoose(t *testing.T) {
	admin, _ := newSignedIn(t)
	org, name, _ := strings.Cut(admin.App[1:], "/")
	open := &resttest.ModeledApp{Rest: admin, ManagementPath: "/management/orgs/" + org + "/apps/" + name}
	admin.OK("PUT", "/orders/_settings", `{"rules":{"create":"false"}}`)
	admin.OK("POST", "/prices", `{}`)
	admin.OK("POST", "/roles", `{"name":"clerk"}`)
	admin.OK("POST", "/roles/clerk/permissions", `{"permission":"post:/orders"}`)
	for access, status := range map[string]int{
		`"permissions":["get:/prices/**"]`:                     200,
		`"permissions":["get:/orders/**"]`:                     400,
		`"permissions":["get:/prices","post:/order"]`:          400,
		`"permissions":["get:/*/1"]`:                           400,
		`"roles":["clerk"]`:                                    400,
		`"roles":["clerk"],"bypassRules":false`:                200,
		`"permissions":["get:/orders/**"],"bypassRules":true`:  200,
		`"permissions":["get:/orders/**"],"bypassRules":"yes"`: 400,
		`"fullAccess":true`:                                    200,
		`"fullAccess":true,"bypassRules":false`:                400,
	} {
		wantContains(t, open.Manage("POST", "/keys", `{"name":"k",`+access+`}`, status), "bypassRules", true)
	}

	// The collection gets rules with its first entity.
	const future = `{"name":"k","permissions":["get:/future/**"]}`
	owned := resttest.NewModeledApp(admin, "owned", "")
	wantContains(t, owned.Manage("POST", "/keys", future, 400), `"property":"bypassRules"`, true)
	open.Manage("PUT", "/access", `{"access":"owner","grants":"keep"}`, 200)
	wantContains(t, open.Manage("POST", "/keys", future, 400), `"property":"bypassRules"`, true)
	owned.ManagementPath = "/management/orgs/" + org
	wantContains(t, owned.Manage("POST", "/keys", future, 400), `"property":"bypassRules"`, true)
}

func TestKeyBypassesRulesWithinItsPermissions(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewSharedRest(t), "bypass", accessConfig(`
		"users":{"public":["name"],"rules":{"read":"${groups} = '$registered'","create":"true","update":"uuid = ${user}"}},
		"secrets":{"stamp":{"owner":"${user}"},"rules":{"read":"owner = ${user}","update":"owner = ${user}"}},
		"orders":{"stamp":{"owner":"${user}"},"hidden":["risk"],"readOnly":["paid"],"references":{"secret":{"collection":"secrets"}},
			"rules":{"read":"owner = ${user}","update":"owner = ${user}"}}`))
	ana := app.SignUp("ana")
	secret := resttest.UUIDOf(ana.Rest, "POST", "/secrets", `{"name":"classified"}`)
	first := resttest.UUIDOf(ana.Rest, "POST", "/orders", `{"name":"first","secret":%q}`, secret)
	order, hidden := "/orders/"+first, "/secrets/"+secret
	app.OK("PUT", order, `{"risk":7}`)
	app.OK("POST", order+"/uses"+hidden, "")
	for _, path := range []string{order, hidden} {
		if status, _, text := ana.Exchange("PUT", app.App+path, "bytes", "Content-Type", "image/png", "Authorization", "Bearer "+ana.Token); status != 200 {
			t.Fatal(status, text)
		}
	}
	download := func(key *apitest.Rest, path string) int {
		status, _, _ := key.Exchange("GET", app.App+path, "", "Accept", "image/png", "Authorization", "Bearer "+key.Token)
		return status
	}

	guest := keyWith(app, false, "get:/orders/**")
	if got := apitest.Names(guest.OK("GET", "/orders", "")); got != "" || download(guest, order) != 404 {
		t.Errorf("a key that does not bypass rules read %q or the file", got)
	}
	reader := keyWith(app, true, "get:/orders/**")
	reader.Fails("PUT", order, `{"n":1}`, 401, "unauthorized")
	reader.Fails("DELETE", order, "", 401, "unauthorized")

	key := keyWith(app, true, "get,put,post,delete:/orders/**")
	live := resttest.Follow(key, "orders", "select *")
	live.CatchUp()
	key.OK("POST", "/orders", fmt.Sprintf(`{"name":"second","owner":%q}`, ana.ID))
	key.OK("PUT", "/orders?ql=name='second'", `{"n":1}`)
	third := resttest.UUIDOf(key, "POST", "/orders", `{"name":"third"}`)
	key.OK("POST", "/_batch", batchOf(`{"method":"DELETE","path":"/orders/`+third+`"}`))
	live.CatchUp()
	for _, caller := range []*apitest.Rest{key, ana.Rest} {
		if got := apitest.Names(caller.Query("/orders", "order by name")); got != "first second" {
			t.Errorf("got %q, want first and second", got)
		}
	}
	if rows := fmt.Sprint(live.Rows); len(live.Rows) != 2 || strings.Contains(rows, "risk") {
		t.Errorf("the live query has %s, want two orders without their hidden property", rows)
	}
	if own, other := download(key, order), download(key, hidden); own != 200 || other != 401 {
		t.Errorf("downloads returned %d and %d, want 200 and 401", own, other)
	}

	key.Fails("PUT", order, `{"paid":true}`, 401, "unauthorized")
	key.Fails("GET", hidden, "", 401, "unauthorized")
	key.Fails("GET", "/orders?ql=secret.name='classified'", "", 401, "unauthorized")
	key.Fails("GET", "/secrets/_changes", "", 401, "unauthorized")
	key.Fails("POST", "/_batch", batchOf(`{"method":"PUT","path":"`+hidden+`","body":{"n":1}}`), 401, "unauthorized")
	for _, path := range []string{
		order, order + "/uses", order + "/connections", order + "?expand=secret,owner", "/orders?ql=owner.name='ana'&total=true",
		"/orders?ql=select+max(owner.name)", "/orders/_changes?ql=limit+5&expand=secret,owner",
	} {
		body := key.Request("GET", path, "").Body
		for _, leak := range []string{`"classified"`, `"risk"`, `"ana"`} {
			if strings.Contains(body, leak) {
				t.Errorf("%s reveals %s: %s", path, leak, body)
			}
		}
	}
	if got := apitest.Names(key.Query("/orders", "owner.name = 'ana'")); got != "" {
		t.Errorf("a subquery on a hidden profile matched %q", got)
	}
	if status := key.Request("PUT", order+"/uses"+hidden, `{"n":1}`).Status; status == 200 {
		t.Error("the key updated an entity through a connection")
	}

	wider := keyWith(app, true, "get:/orders/**,/secrets/**,/users/*")
	if got := apitest.Names(wider.Query("/orders", "owner.name = 'ana' and secret.name = 'classified'")); got != "first" {
		t.Errorf("subqueries within the permissions matched %q, want first", got)
	}
	for _, want := range []string{`"classified"`, `"ana"`} {
		wantContains(t, wider.OK("GET", order+"?expand=secret,owner", ""), want, true)
	}
}

func TestNotificationOfKeyBypassesRules(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewSharedRest(t), "pushkey", "")
	app.OK("PUT", "/devices/_settings", `{"rules":{"read":"false"}}`)
	app.OK("POST", "/notifiers", `{"name":"fake","provider":"noop"}`)
	app.OK("POST", "/devices", `{"name":"phone","fake.notifier.id":"token"}`)
	for bypassRules, want := range map[bool]int{false: 0, true: 1} {
		key := keyWith(app, bypassRules, "post:/devices/*/notifications")
		path := "/notifications/" + resttest.UUIDOf(key, "POST", "/devices/*/notifications", `{"payloads":{"fake":"hello"}}`)
		if got := app.OK("GET", path+"/queue", "").Entities(); len(got) != want {
			t.Errorf("bypassRules %t: got the recipients %v, want %d", bypassRules, got, want)
		}
	}
}
