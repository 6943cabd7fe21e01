package usergrid_test

import (
	"encoding/base64"
	"net/http"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
)

const portal = "https://portal.example"

func superuserBasicAuth() string {
	return "Basic " + base64.StdEncoding.EncodeToString([]byte(apitest.SuperuserName+":"+apitest.SuperuserPassword))
}

// TestCachedBasicAuthIsIgnoredCrossOrigin verifies that a page from another origin cannot use the
// Basic credentials that a browser sends automatically.
func TestCachedBasicAuthIsIgnoredCrossOrigin(t *testing.T) {
	t.Parallel()
	s, err := apitest.OpenWith(t.TempDir(), apitest.Options{Config: func(c *server.Config) {
		c.API.BaseURL, c.API.Origins = "https://api.example/v1", []string{portal}
	}})
	apitest.Cleanup(t, func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	checkCachedCredentials(t, s, true)
}

func TestCachedBasicAuthIsIgnoredCrossOriginInCluster(t *testing.T) {
	if testing.Short() {
		t.Skip("starts its own cluster of three nodes")
	}
	t.Parallel()
	s := resttest.NewClusterOrganization(t)
	for range 3 { // Requests go to the three nodes in turn, so repeat them to reach every node.
		checkCachedCredentials(t, s, false)
	}
}

func checkCachedCredentials(t *testing.T, s *apitest.Server, listed bool) {
	t.Helper()
	send := func(method, target, body, headers string) apitest.Response {
		t.Helper()
		req, err := http.NewRequest(method, s.URL+target, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		for _, line := range strings.Split(headers, "\n") {
			name, value, _ := strings.Cut(line, ": ")
			req.Header.Set(name, value)
		}
		a, err := s.Send(req)
		if err != nil {
			t.Fatal(err)
		}
		return a
	}
	items := s.App + "/things"
	basic := "Authorization: " + superuserBasicAuth()
	things := func() int {
		return len(send("GET", items+"?limit=1000&access_token="+s.Admin, "", "Accept: */*").Entities())
	}
	written := things()
	type row struct {
		headers string
		want    int
		allowed string // expected value of Access-Control-Allow-Credentials
	}
	rows := []row{
		{"Accept: */*", 200, ""}, // not a browser
		{"Origin: " + s.URL + "\nSec-Fetch-Site: same-origin", 200, ""},
		{"Sec-Fetch-Site: none", 200, ""}, // URL entered by the user
		{"Origin: https://evil.example", 403, ""},
		{"Origin: https://evil.example\nSec-Fetch-Site: cross-site", 403, ""},
		{"Origin: https://evil.example\nSec-Fetch-Site: same-origin", 403, ""},
		{"Origin: null", 403, ""},
		{"Origin: " + strings.NewReplacer("http:", "https:", "https:", "http:").Replace(s.URL), 403, ""},
		{"Sec-Fetch-Site: cross-site", 403, ""},
		{"Sec-Fetch-Site: same-origin\nSec-Fetch-Dest: image", 403, ""}, // the logo of a hosted page
		{"Sec-Fetch-Site: same-site", 403, ""},
		{"Sec-Fetch-Site: cross-site\nX-Trellis-Consistency: stale", 403, ""},
		{"Referer: https://evil.example/page\nSec-Fetch-Site: cross-site", 403, ""},
	}
	if listed {
		rows = append(rows, row{"Origin: https://api.example", 200, ""}, row{"Origin: https://api.example.evil", 403, ""},
			row{"Origin: " + portal, 200, "true"}, row{"Origin: " + portal + "\nSec-Fetch-Site: cross-site", 200, "true"})
	} else {
		rows = append(rows, row{"Origin: " + portal, 403, ""})
	}
	for _, c := range rows {
		for _, one := range [][3]string{{"POST", items, `{"a":1}`}, {"GET", items, ""}, {"GET", "/management/orgs", ""}, {"GET", "/system/cluster", ""}} {
			a := send(one[0], one[1], one[2], basic+"\n"+c.headers)
			if a.Status != c.want || a.Header.Get("Access-Control-Allow-Credentials") != c.allowed || c.want == 403 && a.Code() != "forbidden_service_operation" {
				t.Errorf("%s %s with %q: %d %v %s", one[0], one[1], c.headers, a.Status, a.Header, a.Body)
			}
			if a.Status == 200 && one[0] == "POST" {
				written++
			}
		}
		// Requests from any origin are accepted if they carry an explicit token, in a header, a
		// query parameter or a form.
		for _, way := range [][3]string{
			{"", "", "Authorization: Bearer " + s.Admin}, {"access_token=" + s.Admin, "", basic}, {"", "access_token=" + s.Admin, basic + "\nContent-Type: application/x-www-form-urlencoded"},
		} {
			method := "GET"
			if way[1] != "" {
				method = "POST"
			}
			a := send(method, strings.TrimSuffix("/management/orgs"+s.App, "/sandbox")+"?"+way[0], way[1], way[2]+"\n"+c.headers)
			if a.Status == 403 || a.Code() == "unauthorized" || strings.Contains(c.headers, "https://") && a.Header.Get("Access-Control-Allow-Credentials") != "true" {
				t.Errorf("token passed as %q with headers %q: %d %v %s", way, c.headers, a.Status, a.Header, a.Body)
			}
		}
	}
	for _, c := range [][2]string{{"?callback=f", ""}, {"?callback=f", "\nX-Trellis-Consistency: stale"}, {"", "\nAccept: application/javascript"}} {
		if a := send("GET", items+c[0], "", basic+c[1]); a.Status != 403 || a.Code() != "forbidden_service_operation" || a.Header.Get("Content-Type") != "application/json" {
			t.Errorf("callback with Basic: %d %v %s", a.Status, a.Header, a.Body)
		}
	}
	if n := things(); n != written {
		t.Errorf("got %d entities, want %d", n, written)
	}
}
