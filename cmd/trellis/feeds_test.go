package main

import (
	"encoding/json"
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// TestFanOutSurvivesLeaderKills posts activities to many followers while the leader is killed
// repeatedly. Every node must eventually return each activity exactly once and in order in every
// feed.
func TestFanOutSurvivesLeaderKills(t *testing.T) {
	if testing.Short() {
		t.Skip("kills the leader of a cluster of processes")
	}
	t.Parallel()
	c := startTestCluster(t)
	client := newClient()
	ok := func(key, method, path, body string) string {
		t.Helper()
		status, respBody := c.send(client, len(key)%3, key, method, path, body)
		if status != 200 {
			t.Fatalf("%s %s: %d %s", method, path, status, respBody)
		}
		return respBody
	}
	ok("org", "POST", "/management/orgs", `{"organization":"acme","username":"dana","email":"dana@example.org","password":"s3same"}`)
	const fans, each = 300, 40
	posts := testscale.Pick(1, 6)
	users := []string{`{"username":"star"}`}
	for i := range fans {
		users = append(users, fmt.Sprintf(`{"username":"fan%d"}`, i))
	}
	ok("users", "POST", "/acme/sandbox/users", "["+strings.Join(users, ",")+"]")
	for i := range fans {
		ok(fmt.Sprintf("follow %d", i), "POST", fmt.Sprintf("/acme/sandbox/users/fan%d/following/users/star", i), "{}")
	}
	var want []string
	for n := range posts {
		var batch []string
		for i := range each {
			content := fmt.Sprintf("p%d.%d", n, i)
			batch = append(batch, fmt.Sprintf(`{"verb":"post","content":%q}`, content))
			want = append([]string{content}, want...)
		}
		ok(fmt.Sprintf("post %d", n), "POST", "/acme/sandbox/users/star/activities", "["+strings.Join(batch, ",")+"]")
		if n%2 == 0 { // Kill the leader while it is writing 12,000 feed entries.
			leader := c.leader(1)
			_ = c.running[leader].stop(syscall.SIGKILL)
			c.start(leader)
			c.waitReady(leader)
		}
	}
	feed := func(i int, user string) string {
		a := c.request(i, "GET", "/acme/sandbox/users/"+user+"/feed?limit=1000", "", "")
		var body struct{ Entities []struct{ Content string } }
		if err := json.Unmarshal([]byte(a.Body), &body); err != nil || a.Status != 200 {
			t.Fatalf("feed of %s: %d %s", user, a.Status, a.Body)
		}
		var got []string
		for _, e := range body.Entities {
			got = append(got, e.Content)
		}
		return strings.Join(got, " ")
	}
	if got := feed(0, "star"); got != strings.Join(want, " ") {
		t.Errorf("the publisher has %s", got)
	}
	for i := range fans {
		user, got := fmt.Sprintf("fan%d", i), ""
		waittest.Until(t, fmt.Sprintf("node %d shows %s all %d", i%3+1, user, len(want)), func() bool {
			got = feed(i%3, user)
			return got == strings.Join(want, " ")
		}, &got)
	}
}
