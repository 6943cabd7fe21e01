package usergrid_test

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/storage/entity"
)

// TestFeedPagination pages through a feed while new activities are added to it.
func TestFeedPagination(t *testing.T) { runActivityTest(t, testFeedPagination) }

func testFeedPagination(t *testing.T, r *activityClient) {
	r.user("ana")
	var want []string
	for i := range 25 {
		content := fmt.Sprintf("a%d", i)
		r.OK("POST", "/users/ana/activities", fmt.Sprintf(`{"verb":"post","content":%q,"published":%d}`, content, 1000+i/3))
		want = append([]string{content}, want...)
	}
	for _, path := range []string{"/users/ana/activities", "/users/ana/feed", "/activities"} {
		var got []string
		cursor, pages := "", 0
		for {
			a := r.OK("GET", path+"?limit=4&cursor="+cursor, "")
			got = append(got, strings.Fields(contents(a))...)
			pages++
			if cursor = a.Cursor(); cursor == "" {
				break
			}
			r.OK("POST", "/users/ana/activities", fmt.Sprintf(`{"verb":"post","content":"top","published":%d}`, 5000+pages))
			if pages == 3 {
				// Delete the activity that the cursor points to.
				r.OK("DELETE", "/activities/"+fmt.Sprint(a.Entities()[3]["uuid"]), "")
				want = slices.DeleteFunc(want, func(s string) bool { return s == a.Entities()[3]["content"] })
				got = got[:len(got)-1]
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: %v, want %v", path, got, want)
		}
		tops := r.OK("GET", path+"?limit=1000&ql="+url.QueryEscape("content = 'top'"), "")
		for _, e := range tops.Entities() {
			r.OK("DELETE", "/activities/"+fmt.Sprint(e["uuid"]), "")
		}
	}
	// Pagination can resume from the cursor of any entry.
	a := r.OK("GET", "/users/ana/feed?limit=5", "")
	cursor := a.Entities()[1]["metadata"].(map[string]any)["cursor"]
	b := r.OK("GET", fmt.Sprintf("/users/ana/feed?limit=3&cursor=%v", cursor), "")
	if contents(b) != strings.Join(strings.Fields(contents(a))[2:], " ") {
		t.Errorf("page after the second entry of %s = %s", contents(a), contents(b))
	}
	r.Fails("GET", fmt.Sprintf("/users/ana/activities?cursor=%v", cursor), "", 400, "illegal_argument")
	r.Fails("GET", "/users/ana/feed?cursor=x", "", 400, "illegal_argument")
	// Activities can be listed oldest first, and a listing can start at a given activity.
	oldest := strings.Fields(contents(r.OK("GET", "/users/ana/feed?reversed=false&limit=1000", "")))
	slices.Reverse(oldest)
	if !slices.Equal(oldest, want) {
		t.Errorf("oldest first: %v", oldest)
	}
	all := r.OK("GET", "/activities?reversed=false&limit=1000", "")
	oldest = strings.Fields(contents(all))
	slices.Reverse(oldest)
	if !slices.Equal(oldest, want) {
		t.Errorf("all, oldest first: %v", oldest)
	}
	start := r.OK("GET", fmt.Sprintf("/users/ana/feed?start=%v&limit=2", a.Entities()[2]["uuid"]), "")
	if contents(start) != strings.Join(strings.Fields(contents(a))[2:4], " ") {
		t.Errorf("page starting at the third entry of %s = %s", contents(a), contents(start))
	}
	if n := len(r.OK("GET", "/users/ana/feed", "").Entities()); n != 10 {
		t.Errorf("default page has %d entities, want 10", n)
	}
	walk := strings.Fields("")
	for cursor := ""; ; {
		a := r.OK("GET", "/users/ana/feed?reversed=false&limit=7&cursor="+cursor, "")
		walk = append(walk, strings.Fields(contents(a))...)
		if cursor = a.Cursor(); cursor == "" {
			break
		}
	}
	slices.Reverse(walk)
	if !slices.Equal(walk, want) {
		t.Errorf("pages from the oldest: %v", walk)
	}
}

func TestFeedQueries(t *testing.T) { runActivityTest(t, testFeedQueries) }

func testFeedQueries(t *testing.T, r *activityClient) {
	r.user("ana")
	r.user("bo")
	for i, line := range []string{"checkin farm rain", "post farm sun", "checkin town rain", "post town snow"} {
		words := strings.Fields(line)
		who := []string{"ana", "bo"}[i%2]
		r.OK("POST", "/users/"+who+"/activities", fmt.Sprintf(`{"verb":%q,"category":%q,"content":%q,"n":%d}`, words[0], words[1], words[2], 9-i))
		now := time.Now().UnixMilli()
		waittest.Until(t, "the next has a time of its own", func() bool { return time.Now().UnixMilli() > now })
	}
	r.OK("POST", "/users/bo/following/users/ana", "")
	for _, path := range []string{"/users/bo/feed", "/activities"} {
		for ql, want := range map[string]string{
			"select * where verb = 'checkin'":       "rain rain",
			"content contains 'rain'":               "rain rain",
			"actor.username = 'bo'":                 "snow sun",
			"category = 'farm' order by created":    "rain sun",
			"order by n":                            "snow rain sun rain",
			"order by category desc, n desc":        "rain snow rain sun",
			"order by published":                    "rain sun rain snow",
			"not verb = 'checkin'":                  "snow sun",
			"verb = 'checkin' and category = 'sky'": "",
		} {
			r.wantList(path+"?ql="+url.QueryEscape(ql), want)
			// A page size of 1 yields the same results.
			var got []string
			for cursor := ""; ; {
				a := r.OK("GET", path+"?limit=1&ql="+url.QueryEscape(ql)+"&cursor="+cursor, "")
				got = append(got, strings.Fields(contents(a))...)
				if cursor = a.Cursor(); cursor == "" {
					break
				}
			}
			if strings.Join(got, " ") != want {
				t.Errorf("%s %s: pages %v", path, ql, got)
			}
		}
	}
	only := r.OK("GET", "/users/bo/feed?ql="+url.QueryEscape("select verb, category where content = 'snow'"), "")
	if got := fmt.Sprint(only.Fields["list"]); got != "[[post town]]" {
		t.Errorf("projection %s", only.Body)
	}
	ids := ""
	for _, e := range r.OK("GET", "/activities", "").Entities() {
		ids += ", " + fmt.Sprint(e["uuid"])
	}
	r.wantList("/users/ana/activities?ql="+url.QueryEscape("select * where direct "+ids[2:]), "rain rain")
	r.wantList("/users/all/activities?ql="+url.QueryEscape("verb = 'post'"), "snow sun")
	r.wantList("/users;ql=username='bo'/feed;limit=1", "snow")
	if plan := r.OK("GET", "/users/bo/feed?explain=true&ql="+url.QueryEscape("verb = 'post'"), "").Fields["plan"]; !strings.Contains(fmt.Sprint(plan), "list") {
		t.Errorf("plan %v", plan)
	}
	names := fmt.Sprint(r.OK("GET", "/users/bo/feed/indexes", "").Fields["data"])
	if !strings.Contains(names, "verb") {
		t.Errorf("indexes %s", names)
	}
	// Activities are still listed when indexing is disabled for their collection.
	r.as(r.Admin).OK("POST", "/activities/_settings", `{"fields":"none"}`)
	if n := len(r.OK("GET", "/activities", "").Entities()); n != 4 {
		t.Errorf("%d activities without indexes", n)
	}
	r.wantList("/users/bo/feed", "snow rain sun rain")
}

// TestListPermissions verifies that permission to read a list of activities is checked against the
// request path exactly as the client sent it, and that a feed cannot be read indirectly through
// another path.
func TestListPermissions(t *testing.T) { runActivityTest(t, testListPermissions) }

func testListPermissions(t *testing.T, r *activityClient) {
	admin := r.as(r.Admin)
	ana, bo := r.user("ana"), r.user("bo")
	r.OK("POST", "/groups", `{"path":"g"}`)
	group := fmt.Sprint(r.OK("GET", "/groups/g", "").Entity()["uuid"])
	r.OK("POST", "/groups/g/users/ana", "")
	r.OK("POST", "/users/ana/following/users/bo", "")
	r.postActivity("/users/bo/activities", "private")
	admin.OK("DELETE", "/roles/default/permissions?permission="+url.QueryEscape("get,put,post,delete:/**"), "")
	admin.OK("DELETE", "/roles/guest/permissions?permission="+url.QueryEscape("get,post,put,delete:/**"), "")
	for _, permission := range []string{"get,post:/users/${user}/**", "get,post:/groups/" + group + "/users/*/activities"} {
		admin.OK("POST", "/roles/default/permissions", fmt.Sprintf(`{"permission":%q}`, permission))
	}
	user := r.as(r.Login(r.App, "ana", "sunny-day-9"))
	user.wantList("/users/me/feed", "private")
	user.wantList("/users/"+ana+"/feed", "private")
	user.wantList("/user/ana/feed", "private")
	user.OK("POST", "/users/me/activities", `{"verb":"post","content":"mine"}`)
	user.wantList("/users/me/activities", "mine")
	user.Fails("GET", "/users/bo/feed", "", 401, "unauthorized")
	behind := func(status int, code string) {
		t.Helper()
		user.Fails("GET", "/users/me/following/users/bo/feed", "", status, code)
		user.Fails("GET", "/users/me/following/"+bo+"/activities", "", status, code)
		user.Fails("POST", "/users/me/following/users/bo/activities", `{"verb":"post"}`, status, code)
	}
	behind(404, "service_resource_not_found")
	admin.OK("POST", "/roles/default/permissions", `{"permission":"get:/users/*"}`)
	behind(401, "unauthorized") // Permission to read a user does not grant access to the user's feed.
	user.Fails("GET", "/groups/"+group+"/activities", "", 401, "unauthorized")
	user.Fails("POST", "/users/bo/activities", `{"verb":"post"}`, 401, "unauthorized")
	user.Fails("GET", "/activities", "", 401, "unauthorized")
	// Permissions are checked against the path as the client sent it.
	user.OK("POST", "/groups/g/users/ana/activities", `{"verb":"post","content":"inside"}`)
	user.wantList("/groups/g/users/ana/activities", "inside mine")
	admin.OK("POST", "/roles", `{"name":"reader"}`)
	admin.OK("POST", "/roles/reader/permissions", `{"permission":"get:/groups/`+group+`/activities"}`)
	admin.OK("POST", "/roles/reader/users/ana", "")
	user.wantList("/groups/"+group+"/activities", "")
	user.Fails("GET", "/groups/"+group+"/feed", "", 401, "unauthorized")
	user.OK("GET", "/groups/"+group+"/activity", "")
}

// TestLargeAudiences verifies that the poster sees a new activity immediately, and that a large
// audience sees it after the delivery task has run.
func TestLargeAudiences(t *testing.T) {
	r := newActivityClient(t)
	r.user("star")
	r.OK("POST", "/groups", `{"path":"fans"}`)
	// This exceeds 256 feeds, the threshold above which a background task delivers the activity.
	fans := testscale.Pick(270, 700)
	var batch []string
	for i := range fans {
		batch = append(batch, fmt.Sprintf(`{"username":"fan%d"}`, i))
	}
	if n := len(r.OK("POST", "/users", "["+strings.Join(batch, ",")+"]").Entities()); n != fans {
		t.Fatalf("%d users", n)
	}
	for i := range fans {
		r.OK("POST", fmt.Sprintf("/users/fan%d/following/users/star", i), "")
		if i%2 == 0 {
			r.OK("POST", fmt.Sprintf("/groups/fans/users/fan%d", i), "")
		}
	}
	r.OK("POST", "/groups/fans/users/star", "")
	r.OK("POST", "/users/star/activities?sync=true", `{"verb":"post","content":"one"}`)
	r.OK("POST", "/groups/fans/activities?sync=true", `{"verb":"post","actor":{"displayName":"all"},"content":"two"}`)
	r.OK("POST", "/groups/fans/users/star/activities?sync=true", `[{"verb":"post","content":"three"},{"verb":"post","content":"four"}]`)
	r.wantList("/users/star/feed", "four three two one")
	for _, i := range []int{0, 1, 2, fans/2 - 1, fans / 2, fans - 2, fans - 1} {
		want := "one"
		if i%2 == 0 {
			want = "four three two one"
		}
		r.wantList(fmt.Sprintf("/users/fan%d/feed", i), want)
	}
	// When a user follows someone who has posted many activities, a background task copies them to
	// the follower's feed.
	posts := testscale.Pick(310, 999)
	batch = batch[:0]
	for i := range posts {
		batch = append(batch, fmt.Sprintf(`{"verb":"post","content":"b%d"}`, i))
	}
	r.user("poet")
	r.user("reader")
	r.OK("POST", "/users/poet/activities", "["+strings.Join(batch, ",")+"]")
	r.OK("POST", "/users/reader/following/users/poet", "")
	r.waitForFeedTasks()
	n := 0
	for cursor := ""; ; {
		a := r.OK("GET", "/users/reader/feed?limit=300&cursor="+cursor, "")
		for _, e := range a.Entities() {
			if want := fmt.Sprintf("b%d", posts-1-n); e["content"] != want {
				t.Fatalf("at %d: %v, want %s", n, e["content"], want)
			}
			n++
		}
		if cursor = a.Cursor(); cursor == "" {
			break
		}
	}
	if n != posts {
		t.Errorf("%d in the feed", n)
	}
}

func (r *activityClient) waitForFeedTasks() {
	r.Helper()
	var left []node.PartitionTask
	waittest.Until(r, "no task is left", func() bool {
		list, err := r.Node.Tasks(r.Context())
		if err != nil {
			r.Fatal(err)
		}
		left = slices.DeleteFunc(slices.Clone(list.Tasks), func(p node.PartitionTask) bool {
			t := p.Task
			return t.Kind != entity.TaskFanOut && t.Kind != entity.TaskFollow && t.Kind != entity.TaskDropEdges
		})
		return len(left) == 0
	}, &left)
}
