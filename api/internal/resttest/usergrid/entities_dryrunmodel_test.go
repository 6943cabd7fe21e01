package usergrid_test

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/url"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
)

// TestTryRulesMatchesRealRequests calls _rules/try for random requests under random rules, and
// compares each prediction with the result of the real request.
func TestTryRulesMatchesRealRequests(t *testing.T) {
	s := newRestrictedApp(t)
	s.admin.OK("POST", "/groups", `{"path":"staff"}`)
	s.admin.OK("POST", "/groups/staff/users/bo", "")
	s.admin.OK("POST", "/roles/tested/users/bo", "")
	seed := rand.Uint64()
	r := rand.New(rand.NewPCG(seed, 0)) // #nosec G404
	pick := func(list ...string) string { return list[r.IntN(len(list))] }
	callers := map[string]interface {
		Request(method, path, body string) apitest.Response
	}{"ana": s.ana, "bo": s.bo, "": s.guest}
	body := func() string {
		return fmt.Sprintf(`{%s"price":%d}`, pick("", `"owner":"`+s.anaID+`",`, `"owner":"`+s.boID+`",`, `"shared":true,`, `"shared":false,`, `"approved":true,`), r.IntN(6))
	}
	decided := map[bool]int{}
	for i := range testscale.Pick(200, 1000) {
		if i%testscale.Pick(10, 50) == 0 {
			s.grant(pick("/notes/**", "get,put,post,delete:/${data}/**", "get,post:/notes/*", "get,put,delete:/notes/n1,/notes"))
			rules, err := json.Marshal(map[string]string{
				"read":   pick("owner = ${user}", "owner = ${user} or shared = true", "shared = true or ${groups} = 'staff'", "owner = ${user} and not price = 2"),
				"create": pick("price < 4", "owner = ${user}", "not shared = true", "${groups} = 'staff' or price = 1"),
				"update": pick("owner = ${user}", "price > 1", "owner = ${user} or not shared = true", "${groups} = 'staff'"),
				"delete": pick("owner = ${user}", "shared = true", "price = 3 or ${groups} = 'staff'"),
			})
			if err != nil {
				t.Fatal(err)
			}
			s.admin.OK("PUT", "/notes/_settings", fmt.Sprintf(`{"rules":%s,"stamp":%s}`, rules, pick("null", `{"owner":"${user}"}`, `{"approved":false}`)))
		}
		if i%10 == 0 { // Restore the entities that were deleted or transferred to another owner.
			for n := range 6 {
				s.admin.OK("PUT", fmt.Sprintf("/notes/n%d", n), fmt.Sprintf(`{"owner":%q,"shared":%t,"price":%d}`, pick(s.anaID, s.boID, "nobody"), r.IntN(2) == 0, r.IntN(6)))
			}
		}
		who, method, name := pick("ana", "ana", "bo", ""), pick("GET", "POST", "PUT", "DELETE"), fmt.Sprint("n", r.IntN(8))
		if method == "POST" || method == "GET" && r.IntN(2) == 0 {
			name = ""
		}
		send, path, sent := map[string]any{"method": method, "entity": name}, "/notes", ""
		if who != "" {
			send["as"] = who
		}
		if name != "" {
			path += "/" + name
		}
		if method == "POST" || method == "PUT" {
			sent = body()
			send["body"] = json.RawMessage(sent)
		}
		tryBody, err := json.Marshal(send)
		if err != nil {
			t.Fatal(err)
		}
		tried := s.admin.Request("POST", "/notes/_rules/try", string(tryBody))
		var predicted struct {
			Data struct {
				Allowed bool
				Query   string
			}
		}
		if err := json.Unmarshal([]byte(tried.Body), &predicted); err != nil {
			t.Fatal(err)
		}
		list := method == "GET" && name == ""
		expected := ""
		if list && predicted.Data.Allowed {
			expected = "/notes?limit=1000"
			if predicted.Data.Query != "true" {
				expected += "&ql=" + url.QueryEscape(predicted.Data.Query)
			}
			expected = s.admin.OK("GET", expected, "").Body
			path += "?limit=1000"
		}
		happened := callers[who].Request(method, path, sent)
		decided[happened.Status == 200]++
		if allowed := tried.Status == 200 && predicted.Data.Allowed; allowed != (happened.Status == 200) {
			t.Errorf("seed %d, request %d: %s by %q with %s: %d %.300s\nbut the dry run returned %s", seed, i, method+" "+path, who, sent, happened.Status, happened.Body, tried.Body)
		} else if expected != "" && idsIn(t, happened.Body) != idsIn(t, expected) {
			t.Errorf("seed %d, request %d: the list of %q has %s, and %s finds %s", seed, i, who, idsIn(t, happened.Body), predicted.Data.Query, idsIn(t, expected))
		}
	}
	if least := testscale.Pick(10, 100); decided[true] < least || decided[false] < least {
		t.Errorf("%d requests were allowed and %d were not", decided[true], decided[false])
	}
}

// idsIn returns the UUIDs of the entities in a response.
func idsIn(t *testing.T, body string) (list string) {
	t.Helper()
	var a struct{ Entities []struct{ UUID string } }
	if err := json.Unmarshal([]byte(body), &a); err != nil {
		t.Fatal(err)
	}
	for _, e := range a.Entities {
		list += e.UUID + " "
	}
	return list
}
