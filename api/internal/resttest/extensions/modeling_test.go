package extensions_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

const trackerConfig = `{
"version": 1, "access": "owner", "autoCreateCollections": false,
"teams": {"roles": ["admin", "member", "viewer"], "invitationUrl": "https://app.example.org/join"},
"collections": {
  "users": {"public": ["name", "avatar"], "readOnly": ["plan"], "hidden": ["risk"]},
  "groups": {"defaults": {"plan": "free"}, "readOnly": ["plan"], "hidden": ["billingId"]},
  "projects": {
    "rules": {"read": "team = ${groups}", "create": "team = ${groups:admin}", "update": "team = ${groups:admin}", "delete": "team = ${groups:admin}"},
    "references": {"team": {"collection": "groups", "onDelete": "cascade"}},
    "immutable": ["team"], "unique": [["team", "name"]]},
  "issues": {
    "rules": {"read": "team = ${groups}", "create": "team = ${groups:admin,member}", "update": "team = ${groups:admin,member}", "delete": "team = ${groups:admin}"},
    "references": {
      "team": {"collection": "groups", "onDelete": "cascade"},
      "project": {"collection": "projects", "onDelete": "cascade", "match": ["team"]},
      "author": {"collection": "users", "onDelete": "clear"},
      "assignee": {"collection": "users", "onDelete": "clear", "memberOf": "team"}},
    "immutable": ["team", "project"], "hidden": ["spamScore"], "stamp": {"author": "${user}"}, "defaults": {"status": "open"},
    "sequences": {"number": {"per": "project"}}, "indexes": [["project", "status", "number desc"]],
    "schema": {"type": "object", "required": ["title"], "properties": {"title": {"type": "string", "maxLength": 200}, "status": {"enum": ["open", "closed"]}}}}
}}`

func joinTeam(a *resttest.ModeledApp, team string, user resttest.Member, role string) {
	a.OK("PUT", "/_teams/"+team+"/members/"+user.ID, `{"role":"`+role+`"}`)
}

func awaitCount(a *resttest.ModeledApp, collection string, n int) {
	a.Helper()
	waittest.Until(a, fmt.Sprintf("%s has %d entities", collection, n), func() bool {
		return len(a.OK("GET", "/"+collection+"?limit=1000", "").Entities()) == n
	})
}

func roleOf(e map[string]any) any { return e["metadata"].(map[string]any)["role"] }

func TestIssueTrackerNeedsNoServerCode(t *testing.T) {
	apitest.RunOnNodeAndCluster(t, func(t *testing.T, r *apitest.Rest) {
		app := resttest.NewModeledApp(r, "tracker", trackerConfig)
		ana, bo, eve := app.SignUp("ana"), app.SignUp("bo"), app.SignUp("eve")
		created := ana.OK("POST", "/_teams", `{"name":"Acme"}`).Entity()
		team := created["uuid"].(string)
		if roleOf(created) != "admin" || created["plan"] != "free" || created["path"] != "team-"+strings.ReplaceAll(team, "-", "") {
			t.Errorf("new team is %v", created)
		}
		joinTeam(app, team, bo, "member")
		project := resttest.UUIDOf(ana.Rest, "POST", "/projects", `{"team":%q,"name":"Website"}`, team)
		ana.Fails("POST", "/projects", `{"team":"`+team+`","name":" WEBSITE"}`, 400, "duplicate_unique_property_exists")
		bo.Fails("POST", "/projects", `{"team":"`+team+`","name":"Other"}`, 401, "unauthorized")

		in := fmt.Sprintf(`"team":%q,"project":%q`, team, project)
		issue := bo.OK("POST", "/issues", `{`+in+`,"title":"Login fails","assignee":"`+ana.ID+`"}`).Entity()
		if apitest.Number(issue["number"]) != 1 || issue["status"] != "open" || issue["author"] != bo.ID {
			t.Errorf("new issue is %v", issue)
		}
		path := "/issues/" + issue["uuid"].(string)
		whole, _ := json.Marshal(issue)
		bo.OK("PUT", path, string(whole))
		bo.Fails("POST", "/issues", `{`+in+`,"title":"x","assignee":"`+eve.ID+`"}`, 400, "invalid_reference")
		bo.Fails("POST", "/issues", `{`+in+`,"title":"x","number":7}`, 401, "unauthorized")
		bo.Fails("POST", "/issues", `{`+in+`}`, 400, "illegal_argument")
		if got := apitest.Field(bo.OK("POST", "/issues", `[{`+in+`,"title":"b"},{`+in+`},{`+in+`,"title":"c"}]`), "number"); got != "2 3" {
			t.Errorf("numbers after failed writes are %q, want 2 3", got)
		}

		// A member is an admin of another team, but cannot move the issue there or delete it.
		own := resttest.UUIDOf(bo.Rest, "POST", "/_teams", `{"name":"Mine"}`)
		ownProject := resttest.UUIDOf(bo.Rest, "POST", "/projects", `{"team":%q,"name":"Website"}`, own)
		bo.Fails("DELETE", path, "", 401, "unauthorized")
		bo.Fails("PUT", path, `{"team":"`+own+`"}`, 401, "unauthorized")
		bo.Fails("PUT", "/issues?ql=select+*", `{"project":"`+ownProject+`"}`, 401, "unauthorized")
		bo.Fails("POST", "/issues", fmt.Sprintf(`{"team":%q,"project":%q,"title":"x"}`, team, ownProject), 400, "invalid_reference")
		eve.Fails("GET", path, "", 404, "entity_not_found")
		eve.Fails("GET", "/_teams/"+team, "", 404, "service_resource_not_found")
		eve.Fails("GET", "/unknowns", "", 404, "collection_not_found")
		eve.Fails("POST", "/unknowns", `{"a":1}`, 404, "collection_not_found")
		app.As("").Fails("GET", "/_teams", "", 401, "unauthorized")

		members := bo.OK("GET", "/_teams/"+team+"/members", "")
		if apitest.Names(members) != "bo ana" || strings.Contains(members.Body, "example.org") || strings.Contains(members.Body, `"created"`) {
			t.Errorf("members are %s", members.Body)
		}
		first := bo.OK("GET", "/_teams?limit=1", "")
		if second := bo.OK("GET", "/_teams?limit=1&cursor="+first.Cursor(), ""); apitest.Names(first)+apitest.Names(second) != "MineAcme" || second.Cursor() != "" {
			t.Errorf("pages of teams are %s and %s", first.Body, second.Body)
		}
		ana.OK("PUT", "/_teams/"+team+"/members/"+bo.ID, `{"role":"viewer"}`)
		bo.Fails("PUT", path, `{"title":"y"}`, 401, "unauthorized")
		bo.Fails("PUT", "/_teams/"+team+"/members/me", `{"role":"admin"}`, 401, "unauthorized")
		ana.Fails("PUT", "/_teams/"+team, `{"plan":"enterprise"}`, 401, "unauthorized")
		ana.Fails("DELETE", "/_teams/"+team+"/members/me", "", 409, "last_admin")

		app.OK("DELETE", "/users/"+bo.ID, "")
		waittest.Until(t, "the author is cleared", func() bool { return app.OK("GET", path, "").Entity()["author"] == nil })
		ana.OK("DELETE", "/_teams/"+team, "")
		awaitCount(app, "issues", 0)
		awaitCount(app, "projects", 1)
		r.CheckConsistency()
	})
}

func TestTeamsAreSafeOnGroupRoutes(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewRest(t), "tracker", `{"version":1,"access":"owner","teams":{},"roles":{"default":["get,put,post,delete:/**"]}}`)
	ana, eve := app.SignUp("ana"), app.SignUp("eve")
	staff := resttest.UUIDOf(app.Rest, "POST", "/groups", `{"path":"employees","name":"staff"}`)
	team := resttest.UUIDOf(ana.Rest, "POST", "/_teams", `{"name":"staff"}`)
	if got := resttest.UUIDOf(app.Rest, "GET", "/groups/staff", ""); got != staff {
		t.Errorf("the name staff resolves to %s, want the group %s", got, staff)
	}
	eve.Fails("POST", "/groups/"+team+"/users/me", "", 401, "unauthorized")
	eve.Fails("POST", "/users/me/groups/"+team, "", 401, "unauthorized")
	eve.Fails("POST", "/groups/"+team+"/users", `{"username":"mallory"}`, 401, "unauthorized")
	eve.Fails("PUT", "/groups/"+team, `{"name":"x"}`, 401, "unauthorized")
	eve.Fails("DELETE", "/groups/"+team, "", 401, "unauthorized")
	eve.Fails("DELETE", "/groups/"+team+"/users/ana", "", 401, "unauthorized")
	eve.Fails("GET", "/_teams/"+staff, "", 404, "service_resource_not_found")
	eve.Fails("POST", "/_teams", `{"name":"x","path":"staff"}`, 400, "illegal_argument")
	ana.Fails("DELETE", "/users/me/groups/"+team, "", 409, "last_admin")
	ana.Fails("DELETE", "/users/me", "", 409, "last_admin")

	// Of two admins who leave at the same time, one remains.
	joinTeam(app, team, eve, "admin")
	var wg sync.WaitGroup
	wg.Go(func() { ana.Request("DELETE", "/_teams/"+team+"/members/me", "") })
	wg.Go(func() { eve.Request("DELETE", "/users/me/groups/"+team, "") })
	wg.Wait()
	if left := app.OK("GET", "/_teams/"+team+"/members", "").Entities(); len(left) != 1 || roleOf(left[0]) != "admin" {
		t.Errorf("remaining members are %v, want one admin", left)
	}
	app.CheckConsistency()
}

func TestInvitationRequiresAddressAndProof(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewRest(t), "tracker", trackerConfig)
	ana, bo, cy := app.SignUp("ana"), app.SignUp("bo"), app.SignUp("cy")
	team := resttest.UUIDOf(ana.Rest, "POST", "/_teams", `{"name":"Acme"}`)
	invite := func(from, to resttest.Member) (path, body string) {
		resp := from.OK("POST", "/_teams/"+team+"/invitations", `{"email":"`+to.Email+`","role":"admin"}`)
		_, fragment, _ := strings.Cut(app.Emails.Take(t, "user-team-invitation", to.Email).Link, "#")
		link, err := url.ParseQuery(fragment)
		if err != nil || link.Get("invitation") != apitest.UUIDOf(t, resp) || strings.Contains(resp.Body, link.Get("token")) {
			t.Fatalf("link %q does not match the response %s", fragment, resp.Body)
		}
		if link.Get("teamName") != "Acme" || link.Get("inviterName")+"@example.org" != from.Email {
			t.Errorf("link %q does not name the team and the inviter", fragment)
		}
		return "/_invitations/" + link.Get("invitation"), `{"token":"` + link.Get("token") + `"}`
	}
	const notFound = "service_resource_not_found"
	replaced, replacedToken := invite(ana, bo)
	path, token := invite(ana, bo)
	bo.Fails("POST", replaced, replacedToken, 404, notFound)
	bo.Fails("POST", path, "", 404, notFound) // The address is claimed but not verified.
	bo.Fails("GET", "/_invitations", "", 401, "unauthorized")
	cy.Fails("POST", path, token, 404, notFound)
	if role := roleOf(bo.OK("POST", path, token).Entity()); role != "admin" {
		t.Errorf("role after accepting is %v", role)
	}
	bo.Fails("POST", path, token, 404, notFound)

	path, token = invite(bo, cy)
	ana.OK("DELETE", "/_teams/"+team+"/members/"+bo.ID, "")
	cy.Fails("POST", path, token, 404, notFound) // The sender is no longer an admin.
	path, token = invite(ana, cy)
	ana.OK("DELETE", "/_teams/"+team+"/invitations/"+filepath.Base(path), "")
	cy.Fails("POST", path, token, 404, notFound)
	path, token = invite(ana, cy)
	cy.OK("DELETE", path, token)
	cy.Fails("POST", path, token, 404, notFound)

	path, _ = invite(ana, cy)
	app.OK("PUT", "/users/"+cy.ID, `{"proven":true}`)
	if got := apitest.Field(cy.OK("GET", "/_invitations", ""), "teamName"); got != "Acme" {
		t.Errorf("invited to %q, want Acme", got)
	}
	app.CheckConsistency()
	cy.OK("POST", path, "")
	ana.Fails("POST", "/_teams/"+team+"/invitations", `{"email":"`+cy.Email+`"}`, 429, "too_many_requests")
	ana.Fails("POST", "/_teams/"+team+"/invitations", `{"email":"di@example.org","role":"boss"}`, 400, "illegal_argument")
}

func TestHiddenPropertiesNeverReachUsers(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewRest(t), "notes", `{"version":1,"access":"owner","roles":{"default":["get,put,post,delete:/**"]},"collections":{
		"users":{"public":["name"],"hidden":["risk"],"readOnly":["plan"]},
		"notes":{"rules":{"read":"true","update":"true","delete":"true"},"hidden":["secret"],"readOnly":["flags"],"defaults":{"flags":{"a":1,"b":2}}}}}`)
	ana, bo := app.SignUp("ana"), app.SignUp("bo")
	app.OK("PUT", "/users/ana", `{"risk":"s3cr3t","plan":"pro"}`)
	app.OK("PUT", "/users/bo", `{"phone":"s3cr3t"}`)
	// Other spellings can be stored only before the property is declared.
	app.OK("PUT", "/notes/_settings", `{"hidden":[]}`)
	note := resttest.UUIDOf(app.Rest, "POST", "/notes", `{"text":"a","Secret":"s3cr3t","secret.more":"s3cr3t"}`)
	app.OK("PUT", "/notes/_settings", `{"hidden":["secret"]}`)
	position := ana.Request("GET", "/notes/_changes?since=now", "").Fields["position"]
	app.OK("PUT", "/notes/"+note, `{"text":"b"}`)
	for _, request := range [][3]string{
		{"GET", "/notes"}, {"GET", "/notes/" + note}, {"PUT", "/notes/" + note, `{"text":"c"}`}, {"PUT", "/notes?ql=select+*", `{"text":"d"}`},
		{"POST", "/users/me/likes/notes/" + note}, {"GET", "/users/me/likes"}, {"GET", "/openapi.json"},
		{"GET", "/notes/_changes"}, {"GET", fmt.Sprint("/notes/_changes?since=", position)}, {"GET", "/users/_changes"},
		{"GET", "/users"}, {"GET", "/users/me"}, {"GET", "/users/" + bo.ID}, {"PUT", "/users/me", `{"plan":"pro"}`},
		{"POST", "/token", `{"grant_type":"password","username":"ana","password":"s3same-pw"}`},
	} {
		resp := ana.Request(request[0], request[1], request[2])
		if resp.Status != 200 || strings.Contains(resp.Body, "s3cr3t") || strings.Contains(resp.Body, `"secret.more"`) || strings.Contains(resp.Body, bo.Email) && request[1] != "/openapi.json" {
			t.Errorf("%v: %d %.500s", request, resp.Status, resp.Body)
		}
	}
	for _, request := range [][3]string{
		{"GET", "/notes?ql=secret='x'"}, {"GET", "/notes?ql=order+by+secret.more"}, {"GET", "/notes?ql=select+SECRET"}, {"GET", "/notes/_changes?ql=secret='x'"},
		{"GET", "/notes?explain=true"}, {"GET", "/users/me/likes?ql=secret='x'"}, {"GET", "/users?ql=email='b*'"},
		{"PUT", "/notes/" + note, `{"secret":"s3cr3t"}`}, {"PUT", "/notes/" + note, `{"secret.x":null}`}, {"POST", "/notes", `{"secret":1}`},
		{"POST", "/_batch", `{"operations":[{"method":"GET","path":"/notes/` + note + `","if":"secret = 's3cr3t'"}]}`},
		{"POST", "/_batch", `{"operations":[{"method":"PUT","path":"/notes/` + note + `","add":{"secret":1}}]}`},
		{"PUT", "/users/me", `{"plan":null}`}, {"POST", "/users", `{"username":"cy","plan":"pro"}`}, {"POST", "/notes", `{"flags":{"a":2}}`},
	} {
		ana.Fails(request[0], request[1], request[2], 401, "unauthorized")
	}
	ana.OK("POST", "/notes", `{"flags":{"b":2,"a":1.0}}`)
	ana.Fails("GET", "/users/bo", "", 404, "service_resource_not_found")
	if ana.OK("GET", "/users/me", "").Entity()["email"] != ana.Email {
		t.Error("a user cannot read their own email address")
	}
}

func TestNamesAreUniquePerOwner(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewRest(t), "lists", "")
	ana, bo := app.SignUp("ana"), app.SignUp("bo")
	ids := map[string]bool{}
	for _, caller := range []*apitest.Rest{ana.Rest, bo.Rest, app.Rest} {
		id := resttest.UUIDOf(caller, "PUT", "/lists/Groceries", `{"items":1}`)
		if ids[id] = true; resttest.UUIDOf(caller, "PUT", "/lists/groceries", `{"items":2}`) != id || resttest.UUIDOf(caller, "GET", "/lists/GROCERIES", "") != id {
			t.Errorf("the name does not resolve to the caller's list %s", id)
		}
		caller.Fails("POST", "/lists", `{"name":"groceries"}`, 400, "duplicate_unique_property_exists")
	}
	if len(ids) != 3 {
		t.Errorf("three callers created %d lists", len(ids))
	}
	app.Fails("PUT", "/lists/_settings", `{"uniqueName":true}`, 400, "illegal_argument")
	app.OK("PUT", "/lists/_settings", `{"unique":null}`)
	for _, method := range []string{"GET", "PUT"} {
		if resp := ana.Fails(method, "/lists/Groceries", `{}`, 404, "service_resource_not_found"); !strings.Contains(resp.Body, "uniqueName") {
			t.Errorf("error does not mention the setting: %s", resp.Body)
		}
	}
	app.CheckConsistency()
}

// addUncheckedConstraints stores the keys, references and sequences of a settings object as release
// 0.3 did, even if the stored entities violate them. app is the path of the application.
func addUncheckedConstraints(t *testing.T, s *apitest.Server, app, collection, settings string) error {
	org, name, _ := strings.Cut(app[1:], "/")
	found, findErr := s.Directory.Application(t.Context(), org, name)
	typ, err := schema.Of(collection)
	if err = cmp.Or(findErr, err); err != nil {
		return err
	}
	change := command.CollectionChange{Settings: command.PutSettings{Collection: collection, Task: entity.NewID()}}
	change.Model, change.Changed, err = typ.ParseModel([]byte(settings))
	if err != nil {
		return err
	}
	change.Changed &= command.ModelKeys | command.ModelReferences | command.ModelSequences
	_, err = cluster.Do(t.Context(), s.Node, command.Unrestricted(), found.Number, command.Configure{Collections: []command.CollectionChange{change}})
	return err
}

// itemsWithDuplicates has two pairs of entities whose property sku is equal in a unique key.
const itemsWithDuplicates = `[{"sku":"a"},{"sku":"A "},{"sku":1},{"sku":1.0},{"sku":"1"},{"other":1},{"other":2}]`

func TestStoredSelfReferenceWithoutMatchedPropertyIsReported(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewRest(t), "shop", "")
	const id = "10000000-0000-4000-8000-000000000001"
	app.OK("PUT", "/items/"+id, `{"parent":"`+id+`"}`)
	if err := addUncheckedConstraints(t, app.Server, app.App, "items", `{"references":{"parent":{"collection":"items","match":["g"]}}}`); err != nil {
		t.Fatal(err)
	}
	app.AwaitStatus("items", "invalid")
}

func TestStoredDuplicatesAreReportedUntilTheyAreRepaired(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewRest(t), "shop", "")
	items := app.OK("POST", "/items", itemsWithDuplicates).Entities()
	if err := addUncheckedConstraints(t, app.Server, app.App, "items", `{"unique":[["sku"]]}`); err != nil {
		t.Fatal(err)
	}
	app.AwaitStatus("items", "invalid")
	app.OK("PUT", "/items/_settings", `{"unique":[["sku"]],"fields":"none","rules":{"read":"true"}}`)
	app.AwaitStatus("items", "invalid")
	app.CheckConsistency()
	app.Fails("POST", "/items", `{"sku":"a"}`, 400, "duplicate_unique_property_exists")
	app.OK("PUT", "/items/"+items[0]["uuid"].(string), `{"price":1}`)
	app.OK("PUT", "/items/"+items[1]["uuid"].(string), `{"sku":"b"}`)
	app.AwaitStatus("items", "invalid")
	app.OK("DELETE", "/items/"+items[2]["uuid"].(string), "")
	app.AwaitStatus("items", "ready")
	app.CheckConsistency()
}

func TestUniqueKeyAppliesOnlyAfterItsBuild(t *testing.T) {
	const settings = `{"unique":[["sku"]],"fields":"none","rules":{"read":"true"}}`
	app := resttest.NewModeledApp(apitest.NewRest(t), "shop", "")
	items := app.OK("POST", "/items", itemsWithDuplicates).Entities()
	app.Fails("PUT", "/items/_settings", settings, 409, "conflict")
	app.AwaitStatus("items", "failed")
	app.CheckConsistency()
	app.OK("DELETE", "/items/"+resttest.UUIDOf(app.Rest, "POST", "/items", `{"sku":"a"}`), "")
	app.OK("PUT", "/items/"+items[1]["uuid"].(string), `{"sku":"b"}`)
	app.Fails("PUT", "/items/_settings", settings, 409, "conflict")
	app.OK("DELETE", "/items/"+items[2]["uuid"].(string), "")
	app.OK("PUT", "/items/_settings", settings)
	app.AwaitStatus("items", "ready")
	app.Fails("POST", "/items", `{"sku":"a"}`, 400, "duplicate_unique_property_exists")
	app.Fails("POST", "/items", `{"sku":["c"]}`, 400, "illegal_argument")
	app.OK("PUT", "/items/_settings", app.OK("GET", "/items/_settings", "").Body)

	statuses := make([]int, 64)
	var wg sync.WaitGroup
	for i := range statuses {
		wg.Go(func() { statuses[i] = app.Request("POST", "/items", `{"sku":"contended"}`).Status })
	}
	wg.Wait()
	if slices.Sort(statuses); statuses[0] != 200 || statuses[1] != 400 || statuses[63] != 400 {
		t.Errorf("statuses of concurrent creates are %v, want exactly one success", statuses)
	}
	app.CheckConsistency()
}

func TestDeleteByQuerySkipsReferencedGroups(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewRest(t), "shop", `{"version":1,"access":"owner","collections":{
		"orders":{"references":{"team":{"collection":"groups"}}}}}`)
	app.OK("POST", "/groups", `{"path":"a"}`)
	app.OK("POST", "/orders", `{"team":"`+resttest.UUIDOf(app.Rest, "POST", "/groups", `{"path":"b"}`)+`"}`)
	if got := apitest.Field(app.OK("DELETE", "/groups?ql=select+*", ""), "path"); got != "a" {
		t.Errorf("deleted the groups %q, want only the unreferenced one", got)
	}
}

func TestReferencesRestrictAndCascade(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewRest(t), "shop", `{"version":1,"access":"owner","collections":{
		"orders":{"references":{"customer":{"collection":"customers","match":["region"]}}},
		"nodes":{"references":{"parent":{"collection":"nodes","onDelete":"cascade"}}}}}`)
	customer := resttest.UUIDOf(app.Rest, "POST", "/customers", `{"region":"eu"}`)
	app.OK("POST", "/customers", `{"region":"us"}`)
	order := resttest.UUIDOf(app.Rest, "POST", "/orders", `{"customer":%q,"region":"eu"}`, strings.ToUpper(customer))
	for _, body := range []string{`{"customer":"x"}`, `{"customer":"` + order + `"}`, `{"region":"us"}`, `{"region":null}`} {
		app.Fails("PUT", "/orders/"+order, body, 400, "invalid_reference")
	}
	app.Fails("DELETE", "/customers/"+customer, "", 409, "entity_referenced")
	app.Fails("PUT", "/customers/"+customer, `{"region":"us"}`, 409, "entity_referenced")
	const byRegion = "/customers?ql=order+by+region&limit=1"
	skipped := app.OK("DELETE", byRegion, "")
	if len(skipped.Entities()) != 0 || skipped.Cursor() == "" {
		t.Errorf("DELETE of a restricted page returns %s, want only a cursor", skipped.Body)
	}
	if got := apitest.Field(app.OK("DELETE", byRegion+"&cursor="+skipped.Cursor(), ""), "region"); got != "us" {
		t.Errorf("deleted the customers in %q, want only the unreferenced one", got)
	}
	app.Manage("DELETE", "/collections/customers?confirm=customers", "", 409)

	// Delete a cycle that has more dependents than one step removes, while clients add more.
	root := resttest.UUIDOf(app.Rest, "POST", "/nodes", `{"a":1}`)
	child := resttest.UUIDOf(app.Rest, "POST", "/nodes", `{"parent":%q}`, root)
	app.OK("PUT", "/nodes/"+root, `{"parent":"`+child+`"}`)
	leaf := `{"parent":"` + child + `"}`
	app.OK("POST", "/nodes", "["+strings.Repeat(leaf+",", 700)+leaf+"]")
	var wg sync.WaitGroup
	wg.Go(func() {
		for app.Request("POST", "/nodes", leaf).Status == 200 {
		}
	})
	app.OK("DELETE", "/nodes/"+root, "")
	wg.Wait()
	awaitCount(app, "nodes", 0)
	app.CheckConsistency()
}

func TestSequencesAreGapless(t *testing.T) {
	apitest.RunOnNodeAndCluster(t, func(t *testing.T, r *apitest.Rest) {
		app := resttest.NewModeledApp(r, "billing", "")
		const settings = `{"sequences":{"number":{}},"schema":{"required":["total"]}}`
		invalid := app.OK("POST", "/invoices", `[{"number":5},{"number":"x"}]`).Entities()[1]["uuid"].(string)
		app.Fails("PUT", "/invoices/_settings", settings, 409, "conflict")
		app.OK("PUT", "/invoices/"+invalid, `{"number":null}`)
		app.OK("PUT", "/invoices/_settings", settings)
		app.AwaitStatus("invoices", "ready")
		numbers := make([]int64, 32)
		var wg sync.WaitGroup
		for i := range numbers {
			wg.Go(func() {
				app.Request("POST", "/_batch", `{"operations":[{"method":"POST","path":"/invoices","body":{"total":1}},{"method":"DELETE","path":"/invoices/missing"}]}`)
				numbers[i] = apitest.Number(app.Request("POST", "/invoices", `{"total":1}`).Entity()["number"])
			})
		}
		wg.Wait()
		if slices.Sort(numbers); numbers[0] != 6 || numbers[31] != 37 || len(slices.Compact(numbers)) != 32 {
			t.Errorf("numbers are %v, want 6 to 37", numbers)
		}
		app.OK("DELETE", "/invoices/"+resttest.UUIDOf(app.Rest, "POST", "/invoices", `{"total":1,"number":100}`), "")
		if got := apitest.Field(app.OK("POST", "/invoices", `{"total":1}`), "number"); got != "101" {
			t.Errorf("number after deleting 100 is %s", got)
		}
		r.CheckConsistency()
	})
}

func TestConfigurationIsDeclarative(t *testing.T) {
	config := strings.Replace(trackerConfig, `"collections": {`, `"auth": {"tokenTtl": 60000000, "redirectUris": ["https://app.example.org"]}, "rateLimits": {"all": 9000},
		"roles": {"Editor": ["GET:/a"]}, "groups": ["staff"], "webhooks": {"closed": {"url": "https://192.0.32.8/hook", "collection": "issues", "paused": true}},
		"collections": {"memo": {"rules": {"read": "${groups} = 'staff'"}, "hidden": ["a"], "fields": ["Title"]},`, 1)
	app := resttest.NewModeledApp(apitest.NewRest(t), "tracker", config)
	app.OK("POST", "/memos", `{"a":1}`)
	pulled := app.Manage("GET", "/config", "", 200)
	for _, document := range []string{config, resttest.RawData(t, pulled)} {
		if got := resttest.RawData(t, app.Manage("PUT", "/config", document, 200)); !strings.HasPrefix(got, `{"state":"active","changes":[],"unmanaged":[],"warnings":[],`) {
			t.Errorf("applying the same configuration again returns %s", got)
		}
	}
	for body, want := range map[string]string{
		`{"version":1,"access":"owner","colections":{}}`:                                     "colections: unknown",
		`{"version":1,"access":"owner","collections":{"a":{"rulez":{}}}}`:                    "collections.a: ",
		`{"version":1,"access":"open","teams":{}}`:                                           "",
		`{"version":1,"access":"owner","auth":{"providers":{"g":{"client_secret":"x"}}}}`:    "is a secret",
		strings.Replace(config, `"immutable": ["team"],`, "", 1):                             "immutable or read-only reference",
		strings.Replace(config, `${groups:admin,member}`, `${groups:boss}`, 1):               "unknown team role",
		strings.Replace(config, `"hidden": ["spamScore"]`, `"hidden": ["title"]`, 1):         "hidden property",
		strings.Replace(config, `"Editor": ["GET:/a"]`, `"default": ["get,post:/**"]`, 1):    "lets anyone join",
		strings.Replace(config, `"required": ["title"]`, `"required": ["title", "type"]`, 1): "no entity can conform",
	} {
		if resp := app.Manage("PUT", "/config?allowDestructive=true", body, 400); !strings.Contains(resp.Body, want) {
			t.Errorf("error for %.60s lacks %q: %s", body, want, resp.Body)
		}
	}
	exposing := strings.Replace(config, `"hidden": ["a"],`, "", 1)
	if got := resttest.RawData(t, app.Manage("PUT", "/config?dryRun=true", exposing, 200)); !strings.Contains(got, `{"path":"collections.memos.hidden","from":["a"],"to":null,"destructive":true,"widening":true}`) {
		t.Errorf("dry run returns %s", got)
	}
	app.Manage("PUT", "/config?dryrun=true", exposing, 400)
	if resp := app.Manage("PUT", "/config", exposing, 409); resp.Code() != "confirmation_required" {
		t.Errorf("destructive change returns %s", resp.Body)
	}
	if again := app.Manage("GET", "/config", "", 200); resttest.RawData(t, again) != resttest.RawData(t, pulled) {
		t.Errorf("rejected requests changed the configuration to %s", again.Body)
	}
	for _, want := range []int{200, 412} {
		status, _, text := app.Exchange("PUT", app.ManagementPath+"/config?allowDestructive=true&allowWidening=true", exposing, "Authorization", "Bearer "+app.Admin, "If-Match", pulled.Header.Get("ETag"))
		if status != want || pulled.Header.Get("ETag") == "" {
			t.Errorf("conditional request: got status %d, want %d: %s", status, want, text)
		}
	}
	app.Manage("DELETE", "/collections/issues?confirm=issues", "", 409) // A webhook names the collection.
	const minimal = `{"version":1,"access":"owner"}`
	if got := resttest.RawData(t, app.Manage("PUT", "/config?dryRun=true", minimal, 200)); !strings.Contains(got, `"collections.users","roles.editor","webhooks.closed"]`) {
		t.Errorf("unmanaged objects are missing from %s", got)
	}
	app.Manage("PUT", "/config?prune=true&allowDestructive=true&allowWidening=true", minimal, 200)
	if got := resttest.RawData(t, app.Manage("GET", "/config", "", 200)); strings.Contains(got, "issues") || strings.Contains(got, "editor") || !strings.Contains(got, "billingId") {
		t.Errorf("configuration after pruning is %s", got)
	}
	awaitCount(app, "memos", 0)
	app.CheckConsistency()
}

func TestDroppedCollectionStartsAgain(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewRest(t), "shop", `{"version":1,"access":"owner","autoCreateCollections":true,"collections":{"items":{"rules":{"read":"true"},"sequences":{"n":{}},"unique":[["n"]]}}}`)
	ana := app.SignUp("ana")
	app.OK("POST", "/items", "["+strings.Repeat(`{"a":1},`, 300)+`{"a":1}]`)
	app.Manage("DELETE", "/collections/items", "", 400)
	app.Manage("DELETE", "/collections/users?confirm=users", "", 400)
	app.Manage("DELETE", "/collections/items?confirm=items", "", 200)
	if n := len(ana.OK("GET", "/items", "").Entities()); n != 0 {
		t.Errorf("a user can read %d entities of a dropped collection", n)
	}
	waittest.Until(t, "the collection is gone", func() bool { return !strings.Contains(app.OK("GET", "", "").Body, `"items"`) })
	app.Manage("DELETE", "/collections/items?confirm=items", "", 404)
	app.CheckConsistency()
	ana.WantProps(ana.OK("POST", "/items", `{"name":"a"}`).Entity(), `{"name":"a","owner":"`+ana.ID+`"}`)
	if n := len(app.SignUp("bo").OK("GET", "/items", "").Entities()); n != 0 {
		t.Error("the new collection does not have the default rules")
	}
	var names []string
	for i := range 300 {
		names = append(names, fmt.Sprintf(`"c%dx":{}`, i))
	}
	app.OK("PUT", "", `{"metadata":{"collections":{`+strings.Join(names, ",")+`}}}`)
	ana.Fails("POST", "/others", `{"a":1}`, 400, "illegal_argument")
	app.CheckConsistency()
}

func TestExportKeepsTheDataModel(t *testing.T) {
	r := apitest.NewRest(t)
	from, to := resttest.NewModeledApp(r, "tracker", trackerConfig), resttest.NewModeledApp(r, "copy", "")
	ana := from.SignUp("ana")
	team := resttest.UUIDOf(ana.Rest, "POST", "/_teams", `{"name":"Acme"}`)
	issue := fmt.Sprintf(`{"team":%q,"project":%q,"title":"a"}`, team, resttest.UUIDOf(ana.Rest, "POST", "/projects", `{"team":%q,"name":"Website"}`, team))
	ana.OK("POST", "/issues", issue)
	ana.OK("DELETE", "/issues/"+resttest.UUIDOf(ana.Rest, "POST", "/issues", "%s", issue), "")
	loadModeled(to, from.Request("GET", "/export?format=ndjson", "").Body, "")
	if got, want := resttest.RawData(t, to.Manage("GET", "/config", "", 200)), resttest.RawData(t, from.Manage("GET", "/config", "", 200)); got != want {
		t.Errorf("imported configuration is\n%s\nwant\n%s", got, want)
	}
	if role := roleOf(to.OK("GET", "/_teams/"+team+"/members", "").Entity()); role != "admin" {
		t.Errorf("imported role is %v", role)
	}
	if got := apitest.Field(to.OK("POST", "/issues", issue), "number"); got != "3" {
		t.Errorf("number after the import is %s, want 3", got)
	}
	r.CheckConsistency()
}

// loadModeled imports an export. The parameters, if any, must start with an ampersand.
func loadModeled(a *resttest.ModeledApp, file, parameters string) {
	a.Helper()
	for _, part := range []string{"entities", "edges"} {
		if resp := a.Manage("POST", "/import?part="+part+parameters, file, 200); !strings.Contains(resp.Body, `"errors":[]`) {
			a.Errorf("import of the %s failed: %s", part, resp.Body)
		}
	}
}

func TestImportedCollectionsKeepTheirNameSettings(t *testing.T) {
	r := apitest.NewRest(t)
	from := resttest.NewModeledApp(r, "shop", `{"version":1,"access":"owner","collections":{
		"items":{"rules":{"read":"true"},"uniqueName":true},"people":{"uniqueName":false}}}`)
	from.OK("POST", "/items", `{"name":"milk"}`)
	from.OK("POST", "/people", `[{"name":"Kim"},{"name":"Kim"}]`)
	file := from.Request("GET", "/export?format=ndjson", "").Body
	for name, parameters := range map[string]string{"used": "", "replaced": "&replace=true"} {
		to := resttest.NewModeledApp(r, name, "")
		to.OK("PUT", "/orders/_settings", `{"references":{"item":{"collection":"items"}}}`)
		to.OK("POST", "/orders", `{"a":1}`)
		loadModeled(to, file, parameters)
		to.SignUp("ana").OK("GET", "/items/milk", "")
		if settings := to.OK("GET", "/items/_settings", "").Body; strings.Contains(settings, "${user}") {
			t.Errorf("%s: the import added a stamp: %s", name, settings)
		}
	}
}

func TestImportCompletesPendingCascades(t *testing.T) {
	r := apitest.NewRest(t)
	from := resttest.NewModeledApp(r, "tree", `{"version":1,"access":"owner","collections":{
		"nodes":{"references":{"parent":{"collection":"nodes","onDelete":"cascade"}}}}}`)
	const depth = 30 // Each level takes one step of the cascade.
	var before, during string
	for attempt := 0; !strings.Contains(during, `"parent":"`); attempt++ {
		if attempt == 200 {
			t.Fatal("every cascade finished before the export started")
		}
		root := resttest.UUIDOf(from.Rest, "POST", "/nodes", `{"a":1}`)
		for i, parent := 1, root; i < depth; i++ {
			parent = resttest.UUIDOf(from.Rest, "POST", "/nodes", `{"parent":%q}`, parent)
		}
		before = from.Request("GET", "/export?format=ndjson", "").Body
		from.OK("DELETE", "/nodes/"+root, "")
		during = from.Request("GET", "/export?format=ndjson", "").Body
	}
	to := resttest.NewModeledApp(r, "copy", "")
	load := func(file string, want int) {
		t.Helper()
		loadModeled(to, file, "")
		waittest.Until(t, "the cascade has finished", func() bool { return !strings.Contains(to.Manage("GET", "/tasks", "", 200).Body, `"kind"`) })
		if got := len(to.OK("GET", "/nodes?limit=100", "").Entities()); got != want {
			t.Errorf("got %d entities, want %d", got, want)
		}
	}
	load(during, 0)
	load(before, depth)
	load(during, depth) // The dependents of an entity that exists must be kept.
	r.CheckConsistency()
}

// The files in testdata/schemas are the unmodified output of the generators that they are named
// after. All of them describe the same closed type.
func TestGeneratedSchemasValidateAsIntended(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewRest(t), "todo", "")
	ana := app.SignUp("ana")
	for _, generator := range []string{"zod", "typebox", "pydantic"} {
		schema, err := os.ReadFile(filepath.Join("testdata", "schemas", generator+".json"))
		if err != nil {
			t.Fatal(err)
		}
		path := "/" + generator + "-tasks"
		app.OK("PUT", path+"/_settings", `{"defaults":{"source":"web"},"schema":`+string(schema)+`}`)
		ana.OK("POST", path, `{"title":"a","note":null}`)
		id := resttest.UUIDOf(ana.Rest, "POST", path, `{"title":"a","note":"b","email":"ana@example.org","due":"2030-01-02T03:04:05Z","ref":%q,"count":2,"state":"done","tags":["x"]}`, ana.ID)
		for _, patch := range []string{`{"title":null}`, `{"extra":1}`, `{"note":1}`, `{"email":"ana"}`, `{"due":"soon"}`, `{"ref":"x"}`, `{"count":1.5}`, `{"state":"x"}`, `{"tags":[1]}`} {
			ana.Fails("PUT", path+"/"+id, patch, 400, "illegal_argument")
		}
	}
}

func TestUpdateByQuerySetsOrdinaryNames(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewRest(t), "names", `{"version":1,"access":"owner","collections":{"notes":{}}}`)
	app.OK("POST", "/notes", `[{"n":1},{"n":2}]`)
	if got := apitest.Names(app.OK("PUT", "/notes?ql=select+*", `{"name":"draft"}`)); got != "draft draft" {
		t.Errorf("got the names %q, want two drafts", got)
	}
	app.OK("POST", "/lists", `[{"n":1},{"n":2}]`) // Names are unique per owner.
	app.Fails("PUT", "/lists?ql=select+*", `{"name":"draft"}`, 400, "illegal_argument")
}

func TestNestedIntegersAreComparedExactly(t *testing.T) {
	const config = `{"version":1,"access":"open","collections":{"notes":{"immutable":["ids"],"defaults":{"ids":[{"a":1,"b":%d}]}}}}`
	app := resttest.NewModeledApp(apitest.NewRest(t), "integers", "")
	app.Manage("PUT", "/config?allowDestructive=true&allowWidening=true", fmt.Sprintf(config, int64(1<<53)), 200)
	ana := app.SignUp("ana")
	ana.OK("POST", "/notes", `{"name":"old"}`)
	ana.OK("PUT", "/notes/old", `{"ids":[{"b":9007199254740992,"a":1.0}]}`)
	ana.Fails("PUT", "/notes/old", `{"ids":[{"a":1,"b":9007199254740993}]}`, 401, "unauthorized")
	app.Manage("PUT", "/config", fmt.Sprintf(config, int64(1<<53+1)), 200)
	app.WantProps(app.OK("POST", "/notes", `{"n":1}`).Entity(), `{"ids":[{"a":1,"b":9007199254740993}],"n":1}`)
}

func TestConfigurationRejectsDuplicateNames(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewRest(t), "duplicates", "")
	for _, section := range []string{
		`"collections":{"notes":{"hidden":["a"]},"notes":{}}`,
		`"collections":{"notes":{"references":{"a":{"collection":"users","collection":"groups"}}}}`,
		`"roles":{"editor":["get:/notes"],"editor":[]}`,
	} {
		if resp := app.Manage("PUT", "/config", `{"version":1,"access":"owner",`+section+`}`, 400); !strings.Contains(resp.Body, "duplicate key") {
			t.Errorf("%s: %s", section, resp.Body)
		}
	}
}

func TestOversizedConfigurationIsNotRetryable(t *testing.T) {
	if testing.Short() {
		t.Skip("stores 36 schemas of 60 KiB")
	}
	app := resttest.NewModeledApp(apitest.NewRest(t), "oversized", "")
	for i := range 36 {
		app.OK("PUT", fmt.Sprintf("/c%ds/_settings", i), `{"schema":{"description":"`+strings.Repeat("x", 60<<10)+`"}}`)
	}
	app.Manage("PUT", "/config", `{"version":1,`+strings.Repeat(" ", 1020<<10)+`"access":"owner"}`, 413)
	app.Manage("PUT", "/config", `{"version":1,"access":"owner"}`, 200)
}

func TestEventQueueExplainsHowToGetATotal(t *testing.T) {
	r := apitest.NewSharedRest(t)
	if resp := r.Fails("GET", "/events?total=true", "", 400, "illegal_argument"); !strings.Contains(resp.Body, "ql=select *") {
		t.Errorf("the error does not suggest a query: %s", resp.Body)
	}
	r.OK("GET", "/events?total=true&ql=select+*", "")
}

func TestChangingSearchedTextKeepsCompositeEntries(t *testing.T) {
	r := apitest.NewRest(t)
	r.As(r.Admin).OK("PUT", "/notes/_settings", `{"search":["text"],"indexes":[["status","n"]]}`)
	r.OK("POST", "/notes", `{"name":"a","status":"open","n":1,"text":"mango"}`)
	for _, text := range []string{"zebra", "apple", "", "mango"} {
		r.OK("PUT", "/notes/a", `{"text":"`+text+`"}`)
		if got := apitest.Names(r.Query("/notes", "status = 'open' order by n")); got != "a" {
			t.Errorf("after setting the text to %q, the query returns %q", text, got)
		}
		r.CheckConsistency()
	}
}

func TestRetryDoesNotRevealATeamToAFormerMember(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewRest(t), "retry", trackerConfig)
	team, bo := resttest.UUIDOf(app.Rest, "POST", "/_teams", `{"name":"Acme"}`), app.SignUp("bo")
	joinTeam(app, team, bo, "member")
	for range 2 {
		status, _, body := bo.Exchange("DELETE", bo.App+"/users/me/groups?ql=select+*", "", "Authorization", "Bearer "+bo.Token, "Idempotency-Key", "leave")
		if status != 200 || strings.Contains(body, "s3cr3t") {
			t.Fatalf("got %d %s", status, body)
		}
		app.OK("PUT", "/_teams/"+team, `{"name":"s3cr3t"}`)
	}
}

func TestRetryDoesNotRevealAFormerMemberOfAGroup(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewRest(t), "retry", accessConfig(`"users":{"writable":["desk"]}`))
	bo := app.SignUp("bo")
	app.OK("POST", "/groups", `{"path":"staff"}`)
	for _, p := range []string{"post:/users", "get,post,put:/groups/staff/users/**", "post:/users/*/groups/staff", "put:/users/*"} {
		app.OK("POST", "/users/bo/permissions", `{"permission":"`+p+`"}`)
	}
	write := func() {
		for _, r := range [][3]string{{"POST", "", `{"username":"cy"}`}, {"PUT", "?ql=select+*", `{"desk":1}`}} {
			status, _, body := bo.Exchange(r[0], bo.App+"/groups/staff/users"+r[1], r[2], "Authorization", "Bearer "+bo.Token, "Idempotency-Key", r[0])
			if status != 200 || strings.Contains(body, "s3cr3t") {
				t.Errorf("%s: got %d %s", r[0], status, body)
			}
		}
	}
	write()
	if _, _, body := bo.Exchange("PUT", bo.App+"/groups/staff/users/cy", `{"desk":2}`, "Authorization", "Bearer "+bo.Token, "Idempotency-Key", "member"); !strings.Contains(body, `"username":"cy"`) {
		t.Errorf("response omits the properties of a current member: %s", body)
	}
	app.OK("DELETE", "/groups/staff/users/cy", "")
	app.OK("PUT", "/users/cy", `{"note":"s3cr3t"}`)
	bo.Fails("GET", "/users/cy", "", 401, "unauthorized")
	write()
}
