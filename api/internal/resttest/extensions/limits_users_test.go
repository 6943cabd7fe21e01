package extensions_test

import (
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage/entity"
)

// createCopies creates n entities with the same properties.
func createCopies(r *apitest.Rest, collection string, n int, object string) {
	r.Helper()
	for ; n > 0; n -= 500 {
		count := min(n, 500)
		created := r.OK("POST", collection, "["+strings.Repeat(object+",", count-1)+object+"]").Entities()
		if len(created) != count {
			r.Fatalf("created %d entities in %s, want %d", len(created), collection, count)
		}
	}
}

func TestLargeProfileDoesNotFailSortingThroughReference(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewSharedRest(t), "profiles", "")
	app.OK("PUT", "/posts/_settings", `{"stamp":{"owner":"${user}"},"rules":{"read":"true","create":"true"}}`)
	app.OK("PUT", "/users/_settings", `{"public":["name","score"],"writable":["diary","score"]}`)
	ana, eve := app.SignUp("ana"), app.SignUp("eve")
	eve.OK("PUT", "/users/me", `{"diary":"`+strings.Repeat("x", 250_000)+`"}`)
	posts := testscale.Pick(4200, 9000)
	createCopies(eve.Rest, "/posts", posts, `{}`)
	ana.OK("POST", "/posts", `{"name":"first"}`)

	if got := ana.Query("/posts", "order by owner.name").Entities()[0]["name"]; got != "first" {
		t.Errorf("the first post is %v, want that of ana", got)
	}
	groups := ana.Query("/posts", "select owner.name, count(*) group by owner.name").Body
	if !strings.Contains(groups, fmt.Sprintf(`"eve","count":%d`, posts)) {
		t.Errorf("got the groups %s, want %d posts of eve", groups, posts)
	}
	eve.OK("PUT", "/users/me", `{"diary":null,"score":2,"name":"`+strings.Repeat("x", 17_000)+`"}`)
	totals := ana.Query("/posts", "select sum(owner.score) as total, max(owner.name)").Body
	if !strings.Contains(totals, fmt.Sprintf(`"total":%d`, 2*posts)) {
		t.Errorf("got %.300s, want a total that the large name does not affect", totals)
	}
}

func TestProbeAtItsLimitDeniesOnlyItsEntities(t *testing.T) {
	if testing.Short() {
		t.Skip("the test creates 11,000 entities")
	}
	app := resttest.NewModeledApp(apitest.NewSharedRest(t), "blocks", "")
	const stamped = `{"stamp":{"owner":"${user}"},`
	app.OK("PUT", "/blocks/_settings", stamped+`"rules":{"read":"false","create":"true"}}`)
	const unblocked = `"rules":{"read":"owner not in (select owner from blocks where blocked = ${user}) or pinned = true","update":"true","delete":"true"}`
	app.OK("PUT", "/posts/_settings", stamped+unblocked+`}`)
	app.OK("PUT", "/replies/_settings", stamped+unblocked+`}`)
	app.OK("PUT", "/comments/_settings", `{"references":{"post":{"collection":"posts"}},"rules":{"read":"true","create":"true"}}`)
	ana, bob, eve := app.SignUp("ana"), app.SignUp("bob"), app.SignUp("eve")

	// More than the key limit of a request is needed if each entity repeats the probe.
	const denied = 200
	createCopies(eve.Rest, "/posts", denied, `{}`)
	pinned := resttest.UUIDOf(eve.Rest, "POST", "/posts", `{"name":"pinned","pinned":true}`)
	other := resttest.UUIDOf(bob.Rest, "POST", "/posts", `{"name":"other"}`)
	var comments, replies []string
	for _, post := range app.OK("GET", "/posts?limit=1000", "").Entities() {
		comments = append(comments, fmt.Sprintf(`{"post":%q}`, post["uuid"]))
	}
	for _, comment := range app.OK("POST", "/comments", "["+strings.Join(comments, ",")+"]").Entities() {
		replies = append(replies, fmt.Sprintf(`{"comment":%q}`, comment["uuid"]))
	}
	eve.OK("POST", "/replies", "["+strings.Join(replies, ",")+"]")
	hidden := resttest.UUIDOf(eve.Rest, "POST", "/posts", `{"name":"hidden"}`)
	if status, _, text := eve.Exchange("PUT", app.App+"/posts/"+hidden, "file", "Content-Type", "image/png", "Authorization", "Bearer "+eve.Token); status != 200 {
		t.Fatal(status, text)
	}
	// A long list makes a block a candidate for every caller.
	createCopies(eve.Rest, "/blocks", rule.MaxCandidates+1000, `{"blocked":[`+strings.Repeat("1,", 100)+`1]}`)

	for _, method := range []string{"GET", "DELETE"} {
		got := ana.Request(method, "/posts/"+hidden, "")
		missing := ana.Request(method, "/posts/"+entity.NewID().String(), "")
		if got.Status != 404 || got.Fields["error"] != missing.Fields["error"] {
			t.Errorf("%s: got %d %s, want the response for a missing entity: %s", method, got.Status, got.Body, missing.Body)
		}
	}
	if status, _, text := ana.Exchange("GET", app.App+"/posts/"+hidden, "", "Accept", "image/png", "Authorization", "Bearer "+ana.Token); status != 404 {
		t.Errorf("file: got %d %s, want 404", status, text)
	}
	ana.Fails("POST", "/comments", fmt.Sprintf(`{"post":%q}`, hidden), 400, "invalid_reference")
	ana.OK("GET", "/posts/"+pinned, "")
	ana.OK("PUT", "/posts/"+other, `{"n":1}`)

	for text, want := range map[string]string{"order by name": "other pinned", "owner = " + eve.ID: "pinned"} {
		if got := apitest.Names(ana.Query("/posts", text)); got != want {
			t.Errorf("%s: got %q, want %q", text, got, want)
		}
	}
	if body := ana.Query("/posts", "select count(*)").Body; !strings.Contains(body, `"count":2}`) {
		t.Errorf("got %s, want a count of 2", body)
	}
	expanded := ana.OK("GET", "/comments?limit=1000&expand="+url.QueryEscape("post,replies:comment"), "").Body
	if got := strings.Count(expanded, `"post":null`); got != denied || strings.Contains(expanded, `"type":"reply"`) {
		t.Errorf("%d posts are denied, want %d and no replies: %.500s", got, denied, expanded)
	}

	live := resttest.Follow(ana.Rest, "posts", "select *")
	live.CatchUp()
	eve.OK("POST", "/posts", `{"n":1}`)
	last := resttest.UUIDOf(bob.Rest, "POST", "/posts", `{"n":1}`)
	waittest.Until(t, "the last post arrives", func() bool {
		live.Poll(1)
		return strings.Contains(fmt.Sprint(live.Rows), last)
	})
	if len(live.Rows) != 3 {
		t.Errorf("live query has the posts %v, want 3", live.Rows)
	}
}

func TestConnectionsAndAccountsCountAgainstTheirUser(t *testing.T) {
	c := openQuotaClient(t, nil)
	quota := testscale.Pick(4<<10, 256<<10)
	manageSite(c.SiteClient, "PUT", sandboxQuota, "", fmt.Sprintf(`{"bytes":%d,"userBytes":%d}`, 2<<20, quota), 200)
	c.OK("POST", "/users", `[{"username":"ann","password":"s3same-open"},{"username":"bob","password":"s3same-open"}]`)
	ann, bob := c.As(c.Login(c.App, "ann", "s3same-open")), c.As(c.Login(c.App, "bob", "s3same-open"))
	used := func() int { return int(apitest.Number(c.get("/users/ann", "used"))) }
	account := used()
	c.upload(ann.Token, "/users/me", quota, 403)

	const perVerb = 50
	for i := range perVerb {
		c.OK("POST", "/items", fmt.Sprintf(`{"name":"i%d"}`, i))
	}
	path := func(i int) string { return fmt.Sprintf("/users/ann/verb%d/items/i%d", i/perVerb, i%perVerb) }
	fit := (quota - account) / 128
	for i := range fit {
		ann.OK("POST", path(i), "")
	}
	ann.Fails("POST", path(fit), "", 403, "quota_exceeded")
	ann.OK("POST", path(0), "") // The connection exists.
	bob.OK("POST", "/notes", `{}`)
	c.check()

	c.OK("DELETE", path(0), "")
	ann.OK("POST", path(fit), "")
	c.OK("DELETE", "/items?limit=1000&ql=select+*", "")
	// A background task removes the connections that exceed the cleanup quota of one command.
	waittest.Until(t, "ann is no longer charged for connections", func() bool { return used() == account })

	large := `{"note":"` + strings.Repeat("x", quota) + `"}`
	c.OK("PUT", "/users/ann", large) // A user cannot block an administrator's change.
	ann.Fails("PUT", "/users/me", `{"more":1}`, 403, "quota_exceeded")
	bob.OK("PUT", "/users/ann", `{"banned":true}`)
	c.Login(c.App, "ann", "s3same-open")
	c.check()
}
