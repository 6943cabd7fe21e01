package extensions_test

import (
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

func TestMembersWithRoles(t *testing.T) {
	const member, admin = "members any (userId = ${user})", "members any (userId = ${user} and role = 'admin')"
	a := resttest.NewModeledApp(apitest.NewRest(t), "members", `{"version":1,"access":"owner","collections":{
		"projects":{"hidden":["bids"],"rules":{"read":"`+member+`","update":"`+admin+`"}},
		"tasks":{"references":{"project":{"collection":"projects"}},"rules":{"read":"project.`+member+`","update":"project.`+admin+`"}},
		"rooms":{},"notes":{"references":{"room":{"collection":"rooms"}},"rules":{"read":"room.`+admin+`"}}}}`)
	ana, bo := a.SignUp("ana"), a.SignUp("bo")
	id := func(name string) any { return a.OK("GET", "/users/"+name, "").Entity()["uuid"] }
	members := func(anaRole, boRole string) string {
		return fmt.Sprintf(`"members":[{"userId":%q,"role":%s},{"userId":%q,"role":%s}]`, id("ana"), anaRole, id("bo"), boRole)
	}
	project := resttest.UUIDOf(ana.Rest, "POST", "/projects", `{%s}`, members(`"admin"`, `"viewer"`))
	task := resttest.UUIDOf(ana.Rest, "POST", "/tasks", `{"project":%q}`, project)
	for _, path := range []string{"/projects/" + project, "/tasks/" + task} {
		bo.OK("GET", path, "")
		bo.Fails("PUT", path, `{"n":1}`, 401, "unauthorized")
		ana.OK("PUT", path, `{"n":1}`)
	}

	// The rules of rooms have no "any", so its settings store the paths that notes reads.
	for _, collection := range []string{"/projects", "/rooms"} {
		a.OK("PUT", "/rooms/_settings", `{"rules":{"read":"true","create":"true"}}`)
		ana.OK("POST", collection, "{"+members(`"admin"`, `"viewer"`)+"}")
		wantRuleRejects(ana.Rest, "POST", collection, "{"+members(`"admin"`, `["viewer","admin"]`)+"}", "members.role: must not be an array")
		wantRuleRejects(ana.Rest, "POST", collection, `{"members":[{"userid":"x"}]}`, "userId")
	}

	for _, query := range []string{"/projects?ql=bids any (true)", "/projects?ql=not bids any (n > 1)", "/tasks?ql=project.bids any (true)"} {
		ana.Fails("GET", strings.ReplaceAll(query, " ", "+"), "", 401, "unauthorized")
	}
	ana.Fails("POST", "/_batch", `{"operations":[{"method":"PUT","path":"/projects/`+project+`","body":{},"if":"bids any (true)"}]}`, 401, "unauthorized")
	for _, collection := range []string{"/projects", "/rooms"} {
		got := a.Request("PUT", collection+"/_settings", `{"references":{"members":{"collection":"users","list":true}}}`)
		if got.Status != 400 || !strings.Contains(got.Body, "must not end at the reference") {
			t.Errorf("declaring the path of any as a reference in %s: got %s", collection, got.Body)
		}
	}
}

func TestLiveQueriesApplyAnyInReadRules(t *testing.T) {
	a := resttest.NewModeledApp(apitest.NewRest(t), "live", `{"version":1,"access":"owner","collections":{"rooms":{},
		"boards":{"rules":{"read":"m any (user = ${user} and role = 'admin')"}},
		"walls":{"rules":{"read":"not m any (user = ${user} and role = 'viewer')"}},
		"polls":{"rules":{"read":"m any (user = ${user} and role = 'admin' and from < ${now})"}}}}`)
	ana := a.SignUp("ana")
	user := a.OK("GET", "/users/ana", "").Entity()["uuid"]
	for _, collection := range []string{"/boards", "/walls", "/polls"} {
		for _, condition := range []string{"select *", "m any (role = 'a*' and from = 1)"} {
			path := collection + "/_changes?wait=0&ql=" + url.QueryEscape(condition) + "&since="
			start := ana.Request("GET", path+"now", "")
			for title, roles := range map[string][2]string{"shown": {"admin", "viewer"}, "secret": {"viewer", "admin"}} {
				a.OK("POST", collection, fmt.Sprintf(`{"title":%q,"m":[{"user":%q,"role":%q,"from":1},{"role":%q,"from":1}]}`, title, user, roles[0], roles[1]))
			}
			changes := ana.Request("GET", path+url.QueryEscape(fmt.Sprint(start.Fields["position"])), "").Body
			if !strings.Contains(changes, "shown") || strings.Contains(changes, "secret") {
				t.Errorf("%s with %s: got %s", collection, condition, changes)
			}
		}
	}
}

func TestStoredRuleWithMisleadingPathsOnlyWarns(t *testing.T) {
	admin, _ := newSignedIn(t)
	const rules = `"rules":{"update":"members.user = ${user} and members.role = 'admin'"}`
	const schema = `"schema":{"properties":{"members":{"type":%q}}}`
	admin.Fails("PUT", "/posts/_settings", "{"+rules+"}", 400, "illegal_argument")
	admin.Fails("PUT", "/posts/_settings", "{"+rules+","+fmt.Sprintf(schema, "array")+"}", 400, "illegal_argument")
	admin.OK("PUT", "/posts/_settings", "{"+rules+","+fmt.Sprintf(schema, "object")+"}")
	admin.Fails("PUT", "/posts/_settings", "{"+fmt.Sprintf(schema, "array")+"}", 400, "illegal_argument")
	storeSettings(admin, "posts", "{"+rules+","+fmt.Sprintf(schema, "array")+"}")
	for _, change := range []string{fmt.Sprintf(schema, "array"), `"readOnly":["score"]`, rules} {
		warnings := fmt.Sprint(admin.OK("PUT", "/posts/_settings", "{"+change+"}").Fields["warnings"])
		if strings.Count(warnings, "two tests below the array members") != 1 {
			t.Errorf("%s: got the warnings %s", change, warnings)
		}
	}
}

func TestUserCannotHideElementsInNestedArray(t *testing.T) {
	config := ownerConfig(`"orders": {` + rulesOf("true", "not lines any (not count > 0)") + `}`)
	eve := resttest.NewModeledApp(apitest.NewSharedRest(t), "nested", config).SignUp("eve")
	eve.OK("POST", "/orders", `{"lines":[{"count":1,"sizes":[[1]]}]}`)
	wantResponse(t, eve.Request("POST", "/orders", `{"lines":[{"count":-1}]}`), 401, "create")
	wantResponse(t, eve.Request("POST", "/orders", `{"lines":[[{"count":-1}]]}`), 400, "must not contain an array")
}
