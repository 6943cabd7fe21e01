package routes_test

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

func TestUserSchema(t *testing.T) {
	t.Parallel()
	f := resttest.NewLinkFixture(t)
	resttest.Succeeds(f.Rest, "GET", f.SignInPath("old", ""), "")
	f.AdminClient.OK("PUT", "", `{"sign_in_settings":{"anonymous":true}}`)
	f.AdminClient.Fails("PUT", "/users/_settings", `{"schema":{"required":["disabled"]}}`, 400, "illegal_argument")
	f.AdminClient.OK("PUT", "/users/_settings", `{"schema":{"required":["name"],"additionalProperties":false,"properties":{"name":{"maxLength":5},"picture":{}}}}`)
	f.Fails("POST", "/users", `{"username":"ann","name":"too long"}`, 400, "illegal_argument")
	f.Fails("POST", "/users", `{"username":"ann"}`, 400, "illegal_argument")
	f.OK("POST", "/users", `{"username":"ann","email":"ann@example.org","name":"Ann",`+resttest.WithPassword+`}`)
	f.Fails("PUT", "/users/ann", `{"name":"too long"}`, 400, "illegal_argument")
	f.Fails("PUT", "/users/ann", `{"email":"new@example.org","disabled.x":1}`, 400, "illegal_argument")

	resttest.Succeeds(f.Rest, "GET", f.SignInPath("old", ""), "")
	if a := f.Request("GET", f.SignInPath("new", ""), ""); a.Status != 400 {
		t.Errorf("sign-up with an invalid profile from a provider: %d %s", a.Status, a.Body)
	}
	anonymous := f.As(resttest.Field(resttest.Succeeds(f.Rest, "POST", "/token", `{"grant_type":"anonymous"}`), "access_token"))
	upgrade := `{"email":"bo@example.org",` + resttest.WithPassword + `}`
	anonymous.Fails("POST", "/users/me/_upgrade", upgrade, 400, "illegal_argument")
	f.AdminClient.OK("PUT", "/users/"+apitest.UUIDOf(t, anonymous.OK("GET", "/users/me", "")), `{"name":"Bo"}`)
	resttest.Succeeds(anonymous, "POST", "/users/me/_upgrade", upgrade)
}

func TestUserHook(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators+`export const check = before('users', write => {
		const { entity } = write
		if (JSON.stringify(write).includes('s3same') || entity.name === 'bad') throw new Rejection('bad', 'bad name')
		return { ...entity, name: entity.name.trim(), ...entity.set }
	})`)
	a := s.OK(resttest.ShopRequest("", "POST", "/users", `{"username":"kim","name":" Kim ","password":"s3same-open","newpassword":"s3same"}`))
	if a.Str("entities", 0, "name") != "Kim" {
		t.Error(a.Text)
	}
	s.Rejected(resttest.Rejected, resttest.ShopRequest("", "POST", "/users", `{"username":"eve","name":"bad"}`))
	s.Rejected(resttest.Rejected, resttest.ShopRequest(s.LeeToken, "PUT", "/users/me", `{"name":"bad"}`))
	for _, change := range []string{`"username":"x"`, `"Email":"x@example.org"`, `"activated":false`, `"confirmed":true`, `"password":"x"`} {
		s.Fails(resttest.FunctionFailed, "must not", resttest.ShopRequest(s.AdminToken, "PUT", "/users/kim", `{"set":{`+change+`}}`))
	}
	s.AsAdmin("DELETE", "/users/kim", nil)

	s.OK(resttest.ShopRequest(s.AdminToken, "PUT", "", `{"sign_in_settings":{"anonymous":true}}`))
	token := s.OK(resttest.ShopRequest("", "POST", "/token", `{"grant_type":"anonymous"}`)).Str("access_token")
	s.Rejected(resttest.Rejected, resttest.UpgradeWithProfile(token, apitest.Object{"name": "bad"}))
	s.OK(resttest.UpgradeWithProfile(token, apitest.Object{"name": " Ana "}))
	if a := s.OK(resttest.ShopRequest(token, "GET", "/users/me", "")); a.Str("entities", 0, "name") != "Ana" {
		t.Error(a.Text)
	}
}

func TestAccountWritesBypassSchemaAndHook(t *testing.T) {
	t.Parallel()
	s := startExampleServer(t, apitest.Options{})
	for _, name := range []string{"POST /resetpw", "GET /confirm", "GET /activate", "POST /deactivate", "PUT /password"} {
		e := s.routes[strings.Replace(name, "/", route.User+"/", 1)]
		if e == nil {
			t.Fatalf("no route %s", name)
		}
		f := &fixture{exampleServer: s, t: t, entry: e, org: fixtureValues{}, app: fixtureValues{}}
		request := f.requestFor(e)
		f.do("PUT", route.InApp+"/users/_settings", `{"schema":{"required":["missing"]}}`)
		f.do("PUT", route.App+"/functions", f.json(apitest.Object{"code": resttest.Prelude + `export const h = before('users', () => { throw new Error('no') })`}))
		if a := f.send("super", request); outcomeOf(a) != succeeded {
			t.Errorf("%s: %d %.300s", name, a.Status, a.Body)
		}
		f.do("PUT", route.User, `{"disabled":true,"email":"{unique}@example.org","proven":false}`)
		f.do("DELETE", route.User, "")
	}
}

func TestRuleExcludesAnonymousUsers(t *testing.T) {
	guest := apitest.NewRest(t)
	admin := guest.As(guest.Admin)
	admin.OK("PUT", "", `{"sign_in_settings":{"anonymous":true}}`)
	admin.OK("POST", "/roles", `{"name":"anonymous"}`)
	admin.OK("POST", "/roles/anonymous/permissions", `{"permission":"get,put,post:/**"}`)
	admin.OK("POST", "/notes", `{"name":"n"}`)
	const registered = `"${groups} = '$registered'"`
	if a := admin.OK("PUT", "/notes/_settings", `{"rules":{"read":`+registered+`,"create":`+registered+`}}`); !strings.Contains(a.Body, "$registered") {
		t.Errorf("settings: %s", a.Body)
	}
	signIn := resttest.Succeeds(guest, "POST", "/token", `{"grant_type":"anonymous"}`)
	user, as := guest.As(resttest.Field(signIn, "access_token")), `"`+resttest.Field(signIn, "user", "uuid")+`"`
	check := func(live *resttest.LiveClient, as string, want bool) {
		t.Helper()
		live.CatchUp()
		for name, got := range map[string]bool{
			"live query":  len(live.Rows) > 0,
			"read":        live.Client.Request("GET", "/notes/n", "").Status == 200,
			"query":       len(live.Client.OK("GET", "/notes", "").Entities()) > 0,
			"write":       live.Client.Request("POST", "/notes", `{"a":1}`).Status == 200,
			"rule tester": resttest.Field(resttest.Succeeds(admin, "POST", "/notes/_rules/try", `{"entity":"n","as":`+as+`}`), "data", "allowed") == "true",
		} {
			if got != want {
				t.Errorf("%s as %s: allowed = %v, want %v", name, as, got, want)
			}
		}
	}
	live := resttest.Follow(user, "notes", "name = 'n'")
	check(resttest.Follow(guest, "notes", "name = 'n'"), "null", false)
	check(live, as, false)
	resttest.Succeeds(user, "POST", "/users/me/_upgrade", `{"email":"bo@example.org",`+resttest.WithPassword+`}`)
	check(live, as, true)
}
