package extensions_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

func TestUsersWriteOnlyListedProperties(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewRest(t), "listed", `{"version":1,"access":"owner","teams":{},"collections":{
		"users":{"writable":["bio"],"immutable":["born"],"choices":["theme"]},
		"reports":{"rules":{"read":"${user.plan} = 'pro' or theme = ${user.theme}"}}}}`)
	ana := app.SignUp("ana")
	team := resttest.UUIDOf(ana.Rest, "POST", "/_teams", `{"name":"a"}`)
	app.OK("POST", "/users/ana/permissions", `{"permission":"put:/users"}`)
	report := "/reports/" + resttest.UUIDOf(app.Rest, "POST", "/reports", `{"name":"r"}`)
	for _, member := range []string{`"plan":"pro"`, `"PLAN":"pro"`, `"plan.x":1`} {
		ana.Fails("PUT", "/users/me", "{"+member+"}", 401, "unauthorized")
		ana.Fails("PUT", "/_teams/"+team, "{"+member+"}", 401, "unauthorized")
		ana.Fails("POST", "/_teams", `{"name":"b",`+member+"}", 401, "unauthorized")
		ana.Fails("POST", "/_batch", `{"operations":[{"method":"PUT","path":"/users/me","body":{`+member+"}}]}", 401, "unauthorized")
		denied := app.As("").Fails("POST", "/users", `{"username":"bo","password":"s3same-pw",`+member+"}", 401, "unauthorized")
		wantContains(t, denied, "setting writable", true)
	}
	ana.Fails("POST", "/_batch", `{"operations":[{"method":"PUT","path":"/users/me","add":{"credits":1}}]}`, 401, "unauthorized")
	ana.Fails("GET", report, "", 404, "entity_not_found")
	app.As("").OK("POST", "/users", `{"username":"bo","email":"bo@example.org","password":"s3same-pw","name":"Bo","born":1990,"bio":"b"}`)

	app.OK("PUT", "/users/ana", `{"plan":"pro"}`)
	ana.OK("GET", report, "")
	ana.OK("PUT", "/users/me", `{"plan":"pro","bio":"a","theme":"dark","name":"Ana","picture":"p"}`)
	ana.Fails("PUT", "/users/me", `{"plan":null}`, 401, "unauthorized")

	const confirmed = "?allowDestructive=true&allowWidening=true"
	for settings, problem := range map[string]string{
		`{"writable":["*","a"]}`:              "only element",
		`{"writable":["a.b"]}`:                "top-level",
		`{"writable":["a"],"readOnly":["a"]}`: "because it is readOnly",
	} {
		wantContains(t, app.Fails("PUT", "/groups/_settings"+confirmed, settings, 400, "illegal_argument"), problem, true)
	}
	denied := app.Fails("PUT", "/users/_settings"+confirmed, `{"writable":["plan"]}`, 400, "illegal_argument")
	wantContains(t, denied, "read rule of collection reports", true)
	app.Fails("PUT", "/reports/_settings", `{"writable":[]}`, 400, "illegal_argument")
}

func TestAccessModeSetsTheDefaultAllowList(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewRest(t), "modes", "")
	ana := app.SignUp("ana")
	ana.Fails("PUT", "/users/me", `{"plan":"pro"}`, 401, "unauthorized")
	wantContains(t, app.Manage("GET", "/config", "", 200), "writable", false)
	wantContains(t, app.Manage("PUT", "/config", accessConfig(`"notes":{}`), 200), "collections.users", false)

	app.Manage("PUT", "/access", `{"access":"open"}`, 200)
	ana.OK("PUT", "/users/me", `{"plan":"pro"}`)

	// The switch back makes no stored value trusted.
	app.Manage("PUT", "/access", `{"access":"owner","grants":"revoke"}`, 200)
	wantContains(t, app.Manage("GET", "/config", "", 200), `"users":{"writable":["*"]}`, true)
	app.Fails("PUT", "/notes/_settings", `{"rules":{"read":"${user.plan} = 'pro'"}}`, 400, "illegal_argument")
	for _, users := range []string{`{}`, `{"writable":["*"]}`} {
		wantContains(t, app.Manage("PUT", "/config", accessConfig(`"users":`+users), 200), `"changes":[]`, true)
	}
	ana.OK("PUT", "/users/me", `{"plan":"max"}`)
}

func TestTrustingStoredValuesNeedsConfirmation(t *testing.T) {
	const reason = "values that users may have chosen"
	r := apitest.NewSharedRest(t)
	for i, c := range [][2]string{
		{`{"writable":["*"]}`, `{"writable":["bio"]}`},
		{`{"writable":["*"]}`, `{"writable":["*"],"readOnly":["plan"]}`},
		{`{"writable":["*"]}`, `{"writable":["*"],"hidden":["PLAN"]}`},
		{`{"writable":["plan"]}`, `{"writable":null}`},
		{`{"choices":["plan"]}`, `{"choices":null}`},
		{`{"immutable":["plan"]}`, `{"immutable":null}`},
	} {
		for _, collection := range []string{"users", "groups"} {
			app := resttest.NewModeledApp(r, fmt.Sprintf("trust%s%d", collection, i), "")
			path := "/" + collection + "/_settings"
			app.OK("PUT", path, c[0])
			app.Manage("PUT", "/config", accessConfig(fmt.Sprintf("%q:%s", collection, c[1])), 200) // It is empty.
			app.Manage("PUT", "/config", accessConfig(fmt.Sprintf("%q:%s", collection, c[0])), 200)
			app.OK("POST", "/"+collection, `{"username":"eve","path":"eve"}`)
			wantContains(t, app.Fails("PUT", path, c[1], 409, "confirmation_required"), reason, true)
			wantContains(t, app.Manage("PUT", "/config?allowWidening=true", accessConfig(fmt.Sprintf("%q:%s", collection, c[1])), 409), reason, true)
			app.OK("PUT", path+"?allowDestructive=true&allowWidening=true", c[1])
			// The reverse change lets users choose a trusted value.
			app.Fails("PUT", path+"?allowDestructive=true", `{"writable":["*"],"readOnly":null,"hidden":null}`, 409, "confirmation_required")
		}
	}
}

func TestRuleReadsOnlyTrustedValuesAndChoices(t *testing.T) {
	config := func(rule string) string {
		return accessConfig(fmt.Sprintf(`"users":{"writable":["role","friends","badges","firm"],"immutable":["school"],"choices":["isPublic"]},"groups":{"writable":["plan"]},
			"posts":{"stamp":{"owner":"${user}"},"references":{"team":{"collection":"groups"}},"rules":{"create":%q}}`, rule))
	}
	app := resttest.NewModeledApp(apitest.NewSharedRest(t), "writable", config("owner.level > 1"))
	for rule, status := range map[string]int{
		"owner.role = 'admin'":                                  400,
		"owner.name != 'ana'":                                   400,
		"owner.school = 'a'":                                    400,
		"team.plan = 'pro'":                                     400,
		"owner.badges any (kind = 'a')":                         400,
		"owner in (select uuid from users where role in ('a'))": 400,
		"team in (select firm from users where uuid = ${user})": 400,
		"owner.level > 1 and team.tier = 'pro'":                 200,
		"owner.confirmed = true and owner.created < ${now}":     200,
		"owner.friends = ${user}":                               200,
		"owner.isPublic = true":                                 200,
	} {
		wantContains(t, app.Manage("PUT", "/config?dryRun=true", config(rule), status), "users can write the property", status == 400)
	}
	wantContains(t, app.Fails("PUT", "/users/_settings", `{"writable":["level"]}`, 400, "illegal_argument"), "change the rule too", true)
}

func TestImportedAccountsNeedConfirmation(t *testing.T) {
	w := resttest.NewTransferEnv(t)
	w.NewApp("source")
	w.Must("POST", "/acme/source/users", w.Admin, `[{"username":"eve","plan":"pro"},{"username":"bo","name":"Bo"}]`)
	export := w.Export("source", w.Admin, "&collection=users")
	w.Must("POST", "/management/orgs/acme/apps", w.Admin, `{"name":"target","access":"owner"}`)
	w.Must("POST", "/acme/target/users", w.Admin, `{"username":"ana"}`)
	totals := w.Load("target", w.Admin, export, "")
	if totals.Imported != 1 || !strings.Contains(totals.String(), "confirmation_required") {
		t.Errorf("without confirmation: %s", totals)
	}
	if totals := w.Load("target", w.Admin, export, "&allowWidening=true"); totals.Imported != 1 || totals.Failed != 0 {
		t.Errorf("with confirmation: %s", totals)
	}
}

func TestRowsOfAccountsAreCheckedLikeOtherImports(t *testing.T) {
	w := resttest.NewTransferEnv(t)
	w.Must("PUT", "/acme/shop/users/_settings?allowDestructive=true", w.Admin, `{"writable":[]}`)
	w.Must("POST", "/acme/shop/users", w.Admin, `{"username":"caf\u00e9"}`)
	wantParts(t, importWith(w, "users", "csv", `"typed":true`, "username,plan\nana,pro\nbo,\ncafe\u0301,\n"), "1 created", "2 failed", "would trust", "duplicate")
	const file = "username,plan\nana,pro\ncafe\u0301,pro\n"
	wantParts(t, importWith(w, "users", "csv", `"key":"username"`, file), "0 created, 1 updated, 1 failed", "would trust")
	wantParts(t, importWith(w, "users", "csv", `"key":"username","allowWidening":true`, file), "1 created", "0 failed")
}
