package extensions_test

import (
	"bufio"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

// Each case fills the caches, revokes access in a different way, and reads again without waiting.
func TestTeamRuleRevokesImmediately(t *testing.T) {
	if testing.Short() {
		t.Skip("revokes access in every way, on one node and on three")
	}
	apitest.RunOnNodeAndCluster(t, func(t *testing.T, r *apitest.Rest) {
		app := resttest.NewModeledApp(r, "revocation", `{"version": 1, "access": "owner", "teams": {"roles": ["admin", "member", "viewer"]},
			"collections": {"notes": {"immutable": ["team"], "references": {"team": {"collection": "groups", "onDelete": "cascade"}},
				"rules": {"read": "team = ${groups:admin,member}"}}}}`)
		ana, bo := app.SignUp("ana"), app.SignUp("bo")
		for _, tc := range []struct {
			caller             *apitest.Rest
			method, path, body string
		}{
			{bo.Rest, "DELETE", "/_teams/%s/members/" + bo.ID, ""},
			{ana.Rest, "PUT", "/_teams/%s/members/" + bo.ID, `{"role":"viewer"}`},
			{app.Rest, "DELETE", "/groups/%s/users/bo", ""},
			{app.Rest, "DELETE", "/users/bo/groups/%s", ""},
			{ana.Rest, "DELETE", "/_teams/%s", ""},
			{app.Rest, "DELETE", "/groups/%s", ""},
			{app.Rest, "DELETE", "/users/bo%.0s", ""},
		} {
			team := resttest.UUIDOf(ana.Rest, "POST", "/_teams", `{"name":"Acme"}`)
			note := resttest.UUIDOf(app.Rest, "POST", "/notes", `{"team":%q}`, team)
			expect := func(want int) {
				for _, path := range slices.Repeat([]string{"/notes", "/notes/" + note}, 3) {
					if got := bo.Request("GET", path, ""); len(got.Entities()) != want || got.Status >= 500 {
						t.Fatalf("%s %s: GET %s returned %s, want %d entities", tc.method, tc.path, path, got.Body, want)
					}
				}
			}
			expect(0)
			joinTeam(app, team, bo, "member")
			expect(1)
			tc.caller.OK(tc.method, fmt.Sprintf(tc.path, team), tc.body)
			expect(0)
		}
	})
}

// BenchmarkTeamRule compares the median latencies of a member of one team and of an administrator.
// Half of the issues belong to the team. In the "same" cases, the administrator filters by team, so
// that both callers receive the same entities.
func BenchmarkTeamRule(b *testing.B) {
	s := apitest.Start(b)
	do := func(method, path, token, body string) apitest.Response {
		a, err := s.Do(method, path, token, body)
		if err != nil || a.Status != 200 {
			b.Fatal(err, a.Body)
		}
		return a
	}
	const app = "/acme/tracker"
	create := func(path, token, body string) string {
		return do("POST", app+path, token, body).Entity()["uuid"].(string)
	}
	do("POST", "/management/orgs/acme/apps", s.Admin, `{"name":"tracker","access":"owner"}`)
	config := strings.NewReplacer(`"project", "status"`, `"team"`, `"per": "project"`, `"per": "team"`, `"hidden": ["spamScore"],`, "")
	do("PUT", "/management/orgs/acme/apps/tracker/config", s.Admin, config.Replace(trackerConfig))
	var token, team, issue string
	var issues []string
	for _, name := range []string{"bo", "ana"} {
		credentials := `"username":"` + name + `","password":"s3same-pw"}`
		create("/users", s.Admin, `{`+credentials)
		token = do("POST", app+"/token", "", `{"grant_type":"password",`+credentials).Fields["access_token"].(string)
		team = create("/_teams", token, `{"name":"Team"}`)
		issues = append(issues, fmt.Sprintf(`{"team":%q,"title":"Login fails","priority":"low","description":%q}`, team, strings.Repeat("text ", 40)))
	}
	for range 20 {
		create("/issues", s.Admin, "["+strings.Join(slices.Repeat(issues, 50), ",")+"]")
	}
	issue = create("/issues", token, issues[1])
	const list, order = "?limit=20&ql=select+*", "+order+by+number+desc"
	inTeam := list + "+where+team='" + team + "'"
	for _, tc := range []struct{ name, admin, member string }{
		{"get", "/" + issue, "/" + issue},
		{"list", list, list},
		{"list-same", inTeam, inTeam},
		{"sorted", list + order, list + order},
		{"sorted-same", inTeam + order, inTeam + order},
		{"filtered-same", inTeam + "+and+status='open'" + order, inTeam + "+and+status='open'" + order},
	} {
		b.Run(tc.name, func(b *testing.B) {
			conn, err := s.Dial(b.Context(), nil)
			if err != nil {
				b.Fatal(err)
			}
			defer conn.Close()
			const format = "GET " + app + "/issues%s HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer %s\r\n\r\n"
			requests, r := []string{fmt.Sprintf(format, tc.admin, s.Admin), fmt.Sprintf(format, tc.member, token)}, bufio.NewReader(conn)
			var took [2][]time.Duration
			for b.Loop() {
				for i, request := range requests {
					start := time.Now()
					_, _ = io.WriteString(conn, request) // A failure shows up as a missing response.
					if err := resttest.SkipResponse(r); err != nil {
						b.Fatal(err)
					}
					took[i] = append(took[i], time.Since(start))
				}
			}
			median := func(i int) float64 { return float64(slices.Sorted(slices.Values(took[i]))[b.N/2]) }
			b.ReportMetric(median(1), "member-ns")
			b.ReportMetric(median(1)/median(0), "member/admin")
		})
	}
}
