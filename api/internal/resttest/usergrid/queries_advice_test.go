package usergrid_test

import (
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

const (
	advicePath    = "/management/orgs/acme/apps/sandbox/advice"
	advisedIssues = "/acme/sandbox/issues"
)

// TestFollowingAdviceMakesQueriesCheap runs each query as the member of a team, applies only the
// advice for that query, and runs it again.
func TestFollowingAdviceMakesQueriesCheap(t *testing.T) {
	if testing.Short() {
		t.Skip("writes 4,000 entities and builds indexes for them")
	}
	t.Parallel()
	apitest.Simulate(t, func(t *testing.T) {
		w := apitest.NewWorldWith(t, apitest.Options{Simulated: true})
		admin := func(method, path string, body any) apitest.Result {
			t.Helper()
			return w.OK(apitest.Call{Method: method, Path: path, Token: w.Acme.Owner, Body: body})
		}
		configure := func(indexes, search any) {
			admin("PUT", advisedIssues+"/_settings", apitest.Object{"indexes": indexes, "search": search})
			waittest.Until(t, "the indexes are ready", func() bool { return !strings.Contains(admin("GET", advisedIssues+"/_settings", nil).Text, "building") })
		}
		admin("PUT", "/management/orgs/acme/apps/sandbox/access", apitest.Object{"access": "owner"})
		admin("POST", "/acme/sandbox/users", apitest.Object{"username": "ann", "password": "s3same-open"})
		team := admin("POST", "/acme/sandbox/groups", apitest.Object{"path": "red"}).Str("entities", 0, "uuid")
		admin("POST", "/acme/sandbox/groups/red/users/ann", nil)
		admin("PUT", advisedIssues+"/_settings", apitest.Object{"rules": apitest.Object{"read": "team = ${groups}"}})
		user := w.UserToken("/acme/sandbox", "ann", "s3same-open")
		const readable = 2000
		for batch := range 2 * readable / 200 {
			var issues []apitest.Object
			for i := batch * 200; len(issues) < 200; i++ {
				title := "bug"
				if i%51 == 0 { // A search loads all matches in its first property.
					title = "crash"
				}
				issue := apitest.Object{"team": team, "number": i, "due": 1, "day": batch, "priority": i % 3, "status": i % 5, "title": title, "text": "crash"}
				if i%2 == 1 { // These hidden issues make the indexes of single properties ineffective.
					issue["team"], issue["number"] = "other", i+2*readable
					delete(issue, "due")
				}
				issues = append(issues, issue)
			}
			waittest.Pass(time.Second)
			admin("POST", advisedIssues, issues)
		}
		for _, c := range []struct {
			ql, params, want string
			maxKeys          float64
		}{
			{"due is null", "", `["team", "due"]`, 50},
			{"select max(number)", "", `["team", "number desc"]`, 50},
			{"day >= 2 and day < 7", "&total=true", `["team", "day"]`, 2000},
			{"order by number desc", "&offset=900", `["team", "number desc"]`, 1100},
			{"order by priority, number desc", "", `["team", "priority", "number desc"]`, 100},
			{"select status, count(*) group by status", "", `["team", "status"]`, readable + 100},
			{"search('crash', title, text)", "", `"title", "text" to the collection setting search`, 1500},
			{"search('c', title, text)", "", `"title", "text" to the collection setting search`, 1500},
		} {
			path := advisedIssues + "?ql=" + url.QueryEscape(c.ql) + c.params
			run := func() (result string, keys float64) {
				const metric = "trellis_query_keys_examined_total"
				before := w.Metric(t, metric)
				a := w.OK(apitest.Call{Path: path, Token: user})
				return fmt.Sprint(a.Each("entities", "uuid"), a.Get("rows"), a.Get("total")), w.Metric(t, metric) - before
			}
			configure(nil, nil)
			waittest.Pass(time.Second)
			start := time.Now().UnixMilli()
			want, before := run()
			list, at := admin("GET", advicePath, nil), -1
			for i := range list.Each("data", "query") {
				if int64(list.Get("data", i, "lastRun").(float64)) >= start {
					at = i
				}
			}
			if at < 0 || !strings.Contains(list.Str("data", at, "advice", "message"), c.want) {
				t.Errorf("%s examined %v keys; want the advice %s, got %s", c.ql, before, c.want, list.Text)
				continue
			}
			if a := admin("GET", path+"&explain=true", nil); !strings.Contains(a.Str("plan", "userAdvice", "message"), c.want) {
				t.Errorf("%s: want the advice %s, got the plan %v", c.ql, c.want, a.Get("plan"))
			}
			configure(list.Get("data", at, "advice", "indexes"), list.Get("data", at, "advice", "search"))
			got, after := run()
			t.Logf("%s: %v keys before, %v after", c.ql, before, after)
			if got != want || after > c.maxKeys || before <= c.maxKeys {
				t.Errorf("%s: want at most %v keys only with the index; got the result %s, want %s", c.ql, c.maxKeys, got, want)
			}
			if remaining := fmt.Sprint(admin("GET", advicePath, nil).Get("data")); strings.Contains(remaining, c.want) {
				t.Errorf("%s: the advice names an existing index: %s", c.ql, remaining)
			}
		}
	})
}

func TestAdviceCoversAllNodes(t *testing.T) {
	t.Parallel()
	apitest.Simulate(t, func(t *testing.T) {
		c := apitest.StartSimulatedCluster(t, 4, func(c *server.Config) { c.Node.Secret = []byte("a secret that only the tests know") })
		first := c.Nodes[0]
		owner, other := first.NewOrg("acme").Owner, first.NewOrg("other").Owner
		for range 6 {
			first.OK(apitest.Call{Method: "POST", Path: advisedIssues, Token: owner, Body: "[" + strings.Repeat(`{"a":1,"b":2},`, 249) + "{}]"})
		}
		for i, w := range c.Nodes {
			a := w.OK(apitest.Call{Path: advisedIssues + "?explain=true&ql=" + url.QueryEscape(fmt.Sprintf("not c = 'secret%d' order by a, b", i))})
			if a.Get("plan") == nil || a.Get("plan", "advice") != nil {
				t.Errorf("a guest got the plan %v, want one without advice", a.Get("plan"))
			}
		}
		for _, w := range c.Nodes {
			a := w.OK(apitest.Call{Path: advicePath, Token: owner})
			if a.Get("data", 0, "runs") != 4.0 || !strings.Contains(a.Text, `"indexes":[["a","b"]]`) || strings.Contains(a.Text, "secret") {
				t.Errorf("got %s, want four runs, an index and no values", a.Text)
			}
		}
		if a := first.OK(apitest.Call{Path: "/management/orgs/other/apps/sandbox/advice", Token: other}); len(a.Each("data", "query")) > 0 {
			t.Errorf("another application lists %s", a.Text)
		}
	})
}
