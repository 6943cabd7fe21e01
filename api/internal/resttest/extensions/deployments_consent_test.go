package extensions_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/ext/appconfig"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

const bothConsents = "allowDestructive=true&allowWidening=true"

func TestAllowDestructiveDoesNotAllowWidening(t *testing.T) {
	const closed = `"rules":{"read":"n = 0","create":"n = 0"},"hidden":["ssn"],"readOnly":["state"]`
	app := resttest.NewModeledApp(apitest.NewRest(t), "consent", accessConfig(`"customers":{`+closed+`}`))
	app.OK("POST", "/customers", `{"n":1,"ssn":"1"}`)
	for _, edit := range [][2]string{
		{`"read":"n = 0"`, `"read":"n = 1"`},
		{`"create":"n = 0"`, `"create":"true"`},
		{`["ssn"]`, `[]`},
		{`["state"]`, `[]`},
	} {
		settings := "{" + strings.Replace(closed, edit[0], edit[1], 1) + "}"
		config := accessConfig(`"customers":` + settings)
		for _, resp := range []apitest.Response{
			app.Manage("PUT", "/config?allowDestructive=true", config, 409),
			app.Manage("POST", "/deployments?allowDestructive=true", `{"config":`+config+`}`, 409),
			app.Fails("PUT", "/customers/_settings?allowDestructive=true", settings, 409, "confirmation_required"),
		} {
			wantContains(t, resp, "set allowWidening=true to", true)
		}
		app.Manage("PUT", "/config?"+bothConsents, config, 200)
		app.OK("PUT", "/customers/_settings", "{"+closed+"}")
	}
	open := strings.Replace(accessConfig(""), "owner", "open", 1)
	wantContains(t, app.Manage("PUT", "/config", open, 409), "allowDestructive=true and allowWidening=true", true)
	app.Manage("PUT", "/config?allowDestructive=true", open, 409)
}

func TestAdmittingAnonymousUsersToStoredDataNeedsConsent(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewRest(t), "anonymous", "")
	app.OK("POST", "/users", `{"username":"ann"}`)
	config := func(permission string) string {
		return `{"version":1,"access":"owner","auth":{"signIn":{"anonymous":true}},"roles":{"anonymous":["` + permission + `"]}}`
	}
	app.Manage("PUT", "/config", config("get,post:/baskets/**"), 200)
	for _, permission := range []string{"get:/users", "delete:/users/*", "get,put,post,delete:/**"} {
		wantContains(t, app.Manage("PUT", "/config?allowDestructive=true", config(permission), 409), "set allowWidening=true to", true)
	}
	app.Manage("PUT", "/config?allowWidening=true", config("get:/users"), 200)
}

func TestOpeningApplicationKeepsOrdinaryNames(t *testing.T) {
	config := accessConfig(`"notes":{"rules":{"read":"false"}}`)
	app := resttest.NewModeledApp(apitest.NewRest(t), "names", config)
	app.OK("POST", "/notes", `[{"name":"a"},{"name":"a"}]`)
	open := strings.Replace(config, "owner", "open", 1)
	wantContains(t, app.Manage("PUT", "/config?allowWidening=true", open, 409), "change of access removes a protection", true)
	app.Manage("PUT", "/config?"+bothConsents, open, 200)
	app.OK("POST", "/notes", `{"name":"a"}`)
}

func TestOmittingARestrictionOfSignUpsNeedsConsent(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewRest(t), "signups", "")
	for _, restriction := range []string{`"auth":{"requireApproval":true}`, `"auth":{"requireEmailConfirmation":true}`, `"roles":{"guest":[]}`} {
		app.Manage("PUT", "/config", `{"version":1,"access":"owner",`+restriction+`}`, 200)
		wantContains(t, app.Manage("PUT", "/config?allowDestructive=true", accessConfig(""), 409), "removes a protection", true)
		app.Manage("PUT", "/config?allowWidening=true", accessConfig(""), 200)
	}
}

func TestConfirmedMigrationDoesNotConfirmWrongRule(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators)
	customers := func(read, hidden string) string {
		return fmt.Sprintf(`{"customers":{"rules":{"read":%q},"hidden":[%q]}}`, read, hidden)
	}
	s.OK(s.Deploys("", customers("listed = true", "tax"), ""))
	s.AsAdmin("POST", "/customers", `[{"listed":true,"tax":1},{"listed":false,"tax":2}]`)
	const rename = `export const m = migration({collection: 'customers', rename: {listed: 'shown', tax: 'vat'}})`
	s.Fails("409 confirmation_required", "access widens on 1 of 2", s.Deploys("allowDestructive=true", customers("shown != true", "vat"), rename))
	s.OK(s.Deploys("allowDestructive=true", customers("shown = true", "vat"), rename))
	s.AwaitDeployment("active")
}

func TestListingCollectionsStopsUsersFromCreatingOthers(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewRest(t), "listed", accessConfig(""))
	user := app.SignUp("eve")
	user.OK("POST", "/drafts", `{}`)
	// The stored configuration now lists a collection, and must keep its meaning.
	pulled := resttest.RawData(t, app.Manage("GET", "/config", "", 200))
	wantContains(t, app.Manage("PUT", "/config", pulled, 200), `"changes":[]`, true)

	app.Manage("PUT", "/config", accessConfig(`"orders":{}`), 200)
	for _, method := range []string{"POST", "GET"} {
		wantContains(t, user.Fails(method, "/refunds", `{}`, 404, "collection_not_found"), "list it in trellis.yaml", true)
	}
	user.OK("POST", "/drafts", `{}`)

	app.Manage("PUT", "/config", `{"version":1,"access":"owner","autoCreateCollections":true,"collections":{"orders":{}}}`, 200)
	user.OK("POST", "/refunds", `{}`)
}

func TestClosingCollectionThatUsersWroteNeedsConfirmation(t *testing.T) {
	const reason = "users lose the right to create entities of collection refunds, but may have written the stored ones (1)"
	refunds := func(create string) string {
		return `{"stamp":{"owner":"${user}"},"rules":{"read":"owner = ${user}","create":"` + create + `"}}`
	}
	config := func(create string) string { return accessConfig(`"refunds":` + refunds(create)) }
	app := resttest.NewModeledApp(apitest.NewRest(t), "closing", config("owner = ${user}"))
	wantContains(t, app.Manage("PUT", "/config?dryRun=true", config("false"), 200), "users lose", false)
	app.SignUp("eve").OK("POST", "/refunds", `{"status":"approved"}`)

	readOnly := strings.Replace(config("owner = ${user}"), `"collections"`, `"roles":{"default":["get:/refunds/**"]},"collections"`, 1)
	for _, closed := range []string{config("false"), config("${groups} = '$registered' and team = ${groups}"), readOnly} {
		wantContains(t, app.Manage("PUT", "/config?allowWidening=true", closed, 409), reason, true)
	}
	wantContains(t, app.Fails("PUT", "/refunds/_settings?strict=true", refunds("false"), 409, "confirmation_required"), reason, true)

	app.Manage("PUT", "/config", config("owner = ${user} and amount < 5"), 200)
	app.Manage("PUT", "/config?allowDestructive=true", config("false"), 200)
	app.Manage("PUT", "/config", strings.Replace(config("false"), `"read":"owner = ${user}"`, `"read":"false"`, 1), 200)
}

func TestAccessReportCountsCascades(t *testing.T) {
	config := func(onDelete, deleteBinder string) string {
		return fmt.Sprintf(`{"version":1,"access":"owner","teams":{},"collections":{
			"invoices":{"references":{"team":{"collection":"groups","onDelete":%q}}},
			"profiles":{"references":{"user":{"collection":"users","onDelete":"cascade"}}},
			"binders":{"rules":{"read":"true","delete":%q}},
			"pages":{"references":{"binder":{"collection":"binders","onDelete":"cascade"}}},
			"lines":{"references":{"page":{"collection":"pages","onDelete":"cascade"}}}}}`, onDelete, deleteBinder)
	}
	app := resttest.NewModeledApp(apitest.NewRest(t), "cascades", config("restrict", "false"))
	ana := app.SignUp("ana")
	team := resttest.UUIDOf(ana.Rest, "POST", "/_teams", `{"name":"Acme"}`)
	staff := resttest.UUIDOf(app.Rest, "POST", "/groups", `{"path":"staff"}`)
	app.OK("POST", "/invoices", fmt.Sprintf(`[{"team":%q},{"team":%q},{}]`, team, staff))
	app.OK("POST", "/profiles", fmt.Sprintf(`{"user":%q}`, ana.ID))
	binder := resttest.UUIDOf(app.Rest, "POST", "/binders", `{"n":1}`)
	page := resttest.UUIDOf(app.Rest, "POST", "/pages", `{"binder":%q}`, binder)
	app.OK("POST", "/lines", fmt.Sprintf(`{"page":%q}`, page))

	wantRows := func(resp apitest.Response, rows ...appconfig.CollectionAccess) {
		t.Helper()
		for _, want := range rows {
			if got := accessRows(t, resp)[want.Collection]; got != want {
				t.Errorf("got %+v, want %+v", got, want)
			}
		}
	}
	wantRows(app.Manage("GET", "/access-report", "", 200),
		appconfig.CollectionAccess{Collection: "invoices", Sampled: 3},
		appconfig.CollectionAccess{Collection: "profiles", Sampled: 1, Cascaded: 1},
		appconfig.CollectionAccess{Collection: "lines", Sampled: 1})
	wantRows(app.Manage("PUT", "/config?dryRun=true", config("cascade", "n = 1"), 200),
		appconfig.CollectionAccess{Collection: "invoices", Sampled: 3, Cascaded: 1, Widened: 1},
		appconfig.CollectionAccess{Collection: "lines", Sampled: 1, NewUser: appconfig.OperationCounts{Delete: 1}, Cascaded: 1, Widened: 1})

	resp := app.Manage("PUT", "/config?allowDestructive=true", config("cascade", "false"), 409)
	wantContains(t, resp, "users could delete 1 through a cascade", true)
	// Only the binders' owners gain the right to delete, but it reaches the lines.
	resp = app.Fails("PUT", "/binders/_settings?strict=true", `{"rules":{"read":"true","delete":"owner = ${user}"}}`, 409, "confirmation_required")
	wantContains(t, resp, "of collection lines", true)
}

func TestTeamRolesMustIncludeTheCreatorsRole(t *testing.T) {
	config := func(roles string) string { return `{"version":1,"access":"owner","teams":{"roles":[` + roles + `]}}` }
	app := resttest.NewModeledApp(apitest.NewRest(t), "roles", "")
	wantContains(t, app.Manage("PUT", "/config", config(`"owner","staff"`), 400), "teams.roles: must include admin", true)
	app.Manage("PUT", "/config", config(`"admin","staff"`), 200)
	wantContains(t, app.SignUp("ana").OK("POST", "/_teams", `{"name":"Acme"}`), `"role":"admin"`, true)
}
