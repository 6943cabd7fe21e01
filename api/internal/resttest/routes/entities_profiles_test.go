package resttest_test

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/route"
)

func TestUserSchema(t *testing.T) {
	t.Parallel()
	f := newLinkFixture(t)
	succeeds(f.Rest, "GET", f.path("old", ""), "")
	f.admin.OK("PUT", "", `{"sign_in_settings":{"anonymous":true}}`)
	f.admin.Fails("PUT", "/users/_settings", `{"schema":{"required":["disabled"]}}`, 400, "illegal_argument")
	f.admin.OK("PUT", "/users/_settings", `{"schema":{"required":["name"],"additionalProperties":false,"properties":{"name":{"maxLength":5},"picture":{}}}}`)
	f.Fails("POST", "/users", `{"username":"ann","name":"too long"}`, 400, "illegal_argument")
	f.Fails("POST", "/users", `{"username":"ann"}`, 400, "illegal_argument")
	f.OK("POST", "/users", `{"username":"ann","email":"ann@example.org","name":"Ann",`+withPassword+`}`)
	f.Fails("PUT", "/users/ann", `{"name":"too long"}`, 400, "illegal_argument")
	f.Fails("PUT", "/users/ann", `{"email":"new@example.org","disabled.x":1}`, 400, "illegal_argument")

	succeeds(f.Rest, "GET", f.path("old", ""), "")
	if a := f.Request("GET", f.path("new", ""), ""); a.Status != 400 {
		t.Errorf("sign-up with an invalid profile from a provider: %d %s", a.Status, a.Body)
	}
	anonymous := f.As(field(succeeds(f.Rest, "POST", "/token", `{"grant_type":"anonymous"}`), "access_token"))
	upgrade := `{"email":"bo@example.org",` + withPassword + `}`
	anonymous.Fails("POST", "/users/me/_upgrade", upgrade, 400, "illegal_argument")
	f.admin.OK("PUT", "/users/"+apitest.UUIDOf(t, anonymous.OK("GET", "/users/me", "")), `{"name":"Bo"}`)
	succeeds(anonymous, "POST", "/users/me/_upgrade", upgrade)
}

func TestUserHook(t *testing.T) {
	s := newShop(t, evaluators+`export const check = before('users', write => {
		const { entity } = write
		if (JSON.stringify(write).includes('s3same') || entity.name === 'bad') throw new Rejection('bad', 'bad name')
		return { ...entity, name: entity.name.trim(), ...entity.set }
	})`)
	a := s.OK(shopRequest("", "POST", "/users", `{"username":"kim","name":" Kim ","password":"s3same-open","newpassword":"s3same"}`))
	if a.Str("entities", 0, "name") != "Kim" {
		t.Error(a.Text)
	}
	s.Rejected(rejected, shopRequest("", "POST", "/users", `{"username":"eve","name":"bad"}`))
	s.Rejected(rejected, shopRequest(s.user, "PUT", "/users/me", `{"name":"bad"}`))
	for _, change := range []string{`"username":"x"`, `"Email":"x@example.org"`, `"activated":false`, `"confirmed":true`, `"password":"x"`} {
		s.fails(functionFailed, "must not", shopRequest(s.admin, "PUT", "/users/kim", `{"set":{`+change+`}}`))
	}
	s.rest("DELETE", "/users/kim", nil)

	s.OK(shopRequest(s.admin, "PUT", "", `{"sign_in_settings":{"anonymous":true}}`))
	token := s.OK(shopRequest("", "POST", "/token", `{"grant_type":"anonymous"}`)).Str("access_token")
	s.Rejected(rejected, upgradeWithProfile(token, object{"name": "bad"}))
	s.OK(upgradeWithProfile(token, object{"name": " Ana "}))
	if a := s.OK(shopRequest(token, "GET", "/users/me", "")); a.Str("entities", 0, "name") != "Ana" {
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
		f.do("PUT", route.App+"/functions", f.json(object{"code": prelude + `export const h = before('users', () => { throw new Error('no') })`}))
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
	signIn := succeeds(guest, "POST", "/token", `{"grant_type":"anonymous"}`)
	user, as := guest.As(field(signIn, "access_token")), `"`+field(signIn, "user", "uuid")+`"`
	check := func(live *liveClient, as string, want bool) {
		t.Helper()
		live.catchUp()
		for name, got := range map[string]bool{
			"live query":  len(live.rows) > 0,
			"read":        live.r.Request("GET", "/notes/n", "").Status == 200,
			"query":       len(live.r.OK("GET", "/notes", "").Entities()) > 0,
			"write":       live.r.Request("POST", "/notes", `{"a":1}`).Status == 200,
			"rule tester": field(succeeds(admin, "POST", "/notes/_rules/try", `{"entity":"n","as":`+as+`}`), "data", "allowed") == "true",
		} {
			if got != want {
				t.Errorf("%s as %s: allowed = %v, want %v", name, as, got, want)
			}
		}
	}
	live := follow(user, "notes", "name = 'n'")
	check(follow(guest, "notes", "name = 'n'"), "null", false)
	check(live, as, false)
	succeeds(user, "POST", "/users/me/_upgrade", `{"email":"bo@example.org",`+withPassword+`}`)
	check(live, as, true)
}
