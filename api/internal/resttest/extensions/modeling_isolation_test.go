package extensions_test

import (
	"fmt"
	"math/rand/v2"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
)

// TestUsersNeverExceedTheirTeamRoles sends random writes through every write route. After each
// request, it compares the changes that an administrator sees with the caller's roles.
func TestUsersNeverExceedTheirTeamRoles(t *testing.T) {
	if testing.Short() {
		t.Skip("checks the state after each of at least 250 random writes")
	}
	app := resttest.NewModeledApp(apitest.NewRest(t), "tracker", trackerConfig)
	users := []resttest.Member{app.SignUp("ana"), app.SignUp("bo"), app.SignUp("cy")}
	random := rand.New(rand.NewPCG(1, 2))
	pick := func(list []string) string { return list[random.IntN(len(list))] }
	var teams, projects []string
	teamOf := map[any]any{} // by project
	for _, user := range users {
		team := resttest.UUIDOf(user.Rest, "POST", "/_teams", `{"name":"a"}`)
		project := resttest.UUIDOf(user.Rest, "POST", "/projects", `{"team":%q}`, team)
		teams, projects, teamOf[project] = append(teams, team), append(projects, project), team
	}
	// state returns every issue by UUID, and every role by the UUIDs of the team and the user.
	state := func() (issues map[string]map[string]any, roles map[[2]any]any) {
		issues, roles = map[string]map[string]any{}, map[[2]any]any{}
		for _, e := range app.OK("GET", "/issues?limit=1000", "").Entities() {
			issues[e["uuid"].(string)] = e
		}
		for _, team := range teams {
			for _, e := range app.OK("GET", "/_teams/"+team+"/members", "").Entities() {
				roles[[2]any{team, e["uuid"]}] = roleOf(e)
			}
		}
		return issues, roles
	}
	paths, changes := []string{"/issues/" + projects[0]}, map[string]int{}
	for step := range testscale.Pick(250, 6000) {
		user, other := users[random.IntN(len(users))], users[random.IntN(len(users))]
		role, at := pick([]string{"admin", "member", "viewer"}), random.IntN(len(teams))
		if step%8 == 0 {
			joinTeam(app, teams[at], other, role)
		}
		path, members := pick(paths[max(0, len(paths)-5):]), "/_teams/"+teams[at]+"/members/"+other.ID
		body := fmt.Sprintf(`{"team":%q,"project":%q,"title":"t%d"}`, teams[at], pick([]string{projects[at], projects[at], pick(projects)}), step)
		patch := pick([]string{body, fmt.Sprintf(`{"title":"t%d"}`, step), `{"TEAM":"` + teams[at] + `"}`, `{"team":null}`, `{"project":""}`})
		batch := func(method, path, body string) string {
			return fmt.Sprintf(`{"operations":[{"method":%q,"path":%q,"body":%s}]}`, method, path, body)
		}
		requests := [][3]string{
			{"POST", "/issues", body}, {"POST", "/issues", "[" + body + "]"}, {"POST", "/users/me/likes/issues", body}, {"POST", "/_batch", batch("POST", "/issues", body)},
			{"PUT", path, patch}, {"PUT", "/issues?ql=select+*", patch}, {"PUT", "/users/me/likes" + path, patch}, {"POST", "/_batch", batch("PUT", path, patch)},
			{"DELETE", path}, {"DELETE", "/issues?ql=select+*&limit=2"}, {"POST", "/_batch", `{"operations":[{"method":"DELETE","path":"` + path + `"}]}`},
			{"PUT", members, `{"role":"` + role + `"}`}, {"DELETE", members}, {"POST", "/users/me/groups/" + teams[at]}, {"DELETE", "/users/me/groups/" + teams[at]},
		}
		request := requests[random.IntN(len(requests))]
		before, roles := state()
		resp := user.Request(request[0], request[1], request[2])
		after, rolesAfter := state()
		require := func(change string, team any, allowed ...any) {
			if changes[change]++; !slices.Contains(allowed, roles[[2]any{team, user.ID}]) {
				t.Fatalf("step %d: %v: %s by a user with the role %v: %s", step, request, change, roles[[2]any{team, user.ID}], resp.Body)
			}
		}
		for id, e := range after {
			switch old := before[id]; {
			case teamOf[e["project"]] != e["team"] || old != nil && (old["team"] != e["team"] || old["number"] != e["number"]):
				t.Fatalf("step %d: %v changed %v to %v", step, request, old, e)
			case old == nil:
				require("create", e["team"], "admin", "member")
				paths = append(paths, "/issues/"+id)
			case old["modified"] != e["modified"]:
				require("update", e["team"], "admin", "member")
			}
		}
		for id, e := range before {
			if after[id] == nil {
				require("delete", e["team"], "admin")
			}
		}
		for key, old := range roles {
			if left := key[1] == user.ID && rolesAfter[key] == nil; rolesAfter[key] != old && !left {
				require("role change", key[0], "admin")
			}
		}
		if len(rolesAfter) > len(roles) {
			t.Fatalf("step %d: %v added a member without an invitation", step, request)
		}
		for _, e := range user.OK("GET", "/issues?limit=1000", "").Entities() {
			if rolesAfter[[2]any{e["team"], user.ID}] == nil {
				t.Fatalf("step %d: a non-member reads %v", step, e)
			}
		}
	}
	if len(changes) != 4 {
		t.Errorf("history lacks some kinds of changes: %v", changes)
	}
	app.CheckConsistency()
}

// volatile matches the parts of a response that differ between any two applications: times,
// versions, cursors and UUIDs.
var volatile = regexp.MustCompile(`"(timestamp|duration|created|modified|etag|cursor|position|last_login)":("(\\.|[^"])*"|\d+)|[0-9a-f-]{32,36}`)

// TestResponsesDoNotDependOnInvisibleData sends the same requests to two applications. They differ
// in hidden properties, in private user properties and in the data of another team.
func TestResponsesDoNotDependOnInvisibleData(t *testing.T) {
	r := apitest.NewRest(t)
	transcript := func(name, secret string, foreignIssues int) (lines []string) {
		app := resttest.NewModeledApp(r, name, trackerConfig)
		ana, bo := app.SignUp("ana"), app.SignUp("bo")
		newTeam := func(owner resttest.Member) (team, issue string) {
			team = resttest.UUIDOf(owner.Rest, "POST", "/_teams", `{"name":"Acme"}`)
			return team, fmt.Sprintf(`{"team":%q,"project":%q,"title":"a"}`, team, resttest.UUIDOf(owner.Rest, "POST", "/projects", `{"team":%q,"name":"Website"}`, team))
		}
		foreignTeam, foreignIssue := newTeam(bo)
		for i := range foreignIssues {
			bo.OK("POST", "/issues", foreignIssue)
			bo.OK("POST", "/projects", fmt.Sprintf(`{"team":%q,"name":"p%d"}`, foreignTeam, i))
		}
		team, issue := newTeam(ana)
		joinTeam(app, team, bo, "member")
		path := "/issues/" + resttest.UUIDOf(ana.Rest, "POST", "/issues", "%s", issue)
		app.OK("PUT", path, `{"spamScore":`+secret+`}`)
		app.OK("PUT", "/groups/"+team, `{"billingId":`+secret+`}`)
		app.OK("PUT", "/users/"+ana.ID, `{"risk":`+secret+`}`)
		app.OK("PUT", "/users/"+bo.ID, `{"phone":`+secret+`,"risk":`+secret+`}`)
		app.OK("POST", "/roles/default/permissions", `{"permission":"get:/**"}`)
		requests := [][3]string{
			{"GET", path}, {"PUT", path, `{"title":"b"}`}, {"PUT", path, `{"spamScore":7}`}, {"PUT", path, `{"spamScore":null}`}, {"PUT", path, `{"title":7}`},
			{"POST", "/issues", issue}, {"POST", "/issues", foreignIssue}, {"PUT", "/issues?ql=select+*", `{"title":"c"}`},
			{"POST", "/projects", `{"team":"` + team + `","name":"p0"}`}, {"POST", "/projects", `{"team":"` + foreignTeam + `","name":"p0"}`},
			{"POST", "/_batch", `{"operations":[{"method":"GET","path":"` + path + `","if":"spamScore = 7"}]}`},
			{"POST", "/_batch", `{"operations":[{"method":"PUT","path":"` + path + `","body":{"title":"d"}}]}`},
			{"POST", "/users/me/likes" + path}, {"GET", "/users/me"}, {"GET", "/users/" + bo.ID}, {"GET", "/groups/" + team},
			{"GET", "/_teams"}, {"GET", "/_teams/" + team + "/members"}, {"PUT", "/_teams/" + team, `{"name":"b"}`}, {"PUT", "/_teams/" + team + "/members/" + bo.ID, `{"role":"admin"}`},
		}
		for _, list := range []string{"/issues", "/issues/_changes", "/users", "/users/me/likes", "/users/me/likes/issues", "/users/me/groups", "/groups/" + team + "/users"} {
			for _, ql := range []string{"select *", "spamScore = 7", "not billingId = 7", "phone = 7", "order by risk", "select phone, spamScore"} {
				requests = append(requests, [3]string{"GET", list + "?ql=" + url.QueryEscape(ql)})
			}
		}
		for _, request := range append(requests, [3]string{"DELETE", path}, [3]string{"DELETE", "/_teams/" + team}) {
			resp := ana.Request(request[0], request[1], request[2])
			lines = append(lines, volatile.ReplaceAllString(strings.ReplaceAll(fmt.Sprint(request, resp.Status, resp.Body), name, ""), ""))
		}
		return lines
	}
	first, second := transcript("alpha", "7", 0), transcript("omega", `{"long":"and different"}`, 3)
	for i := range first {
		if first[i] != second[i] {
			t.Errorf("responses differ:\n%s\n%s", first[i], second[i])
		}
	}
}
