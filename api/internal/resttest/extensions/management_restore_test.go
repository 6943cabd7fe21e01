package extensions_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// TestRestore verifies that a deleted application can be restored.
func TestRestore(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	apps := "/management/orgs/acme/apps/"
	remove := func(named string, more string) apitest.Call {
		return apitest.Call{Method: "DELETE", Path: apps + named + "?confirm_application_identifier=" + named + more, Token: w.Acme.Owner}
	}
	restore := func(id, more string) apitest.Call {
		return apitest.Call{Method: "PUT", Path: apps + id + more, Token: w.Acme.Owner}
	}
	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/books", Token: w.Acme.Owner, Body: apitest.Object{"name": "dune"}})
	w.OK(remove("shop", ""))
	w.Rejected(resttest.EntityNotFound, restore("shop", ""))
	again := w.OK(apitest.Call{Method: "POST", Path: apps, Token: w.Acme.Owner, Body: apitest.Object{"name": "shop"}}).Str("data", "acme/shop")
	w.Rejected("409 conflict", restore(w.Acme.AppID, ""))
	w.Rejected("409 conflict", remove("shop", ""))
	w.OK(apitest.Call{Method: "POST", Path: apps, Token: w.Acme.Owner, Body: apitest.Object{"name": "two"}})
	two := w.OK(apitest.Call{Path: apps + "two", Token: w.Acme.Owner}).Str("application")
	secretOfTwo := w.OK(apitest.Call{Path: apps + "two/credentials", Token: w.Acme.Owner}).Str("credentials", "client_secret")
	w.OK(apitest.Call{Method: "POST", Path: "/acme/two/books", Token: w.Acme.Owner, Body: apitest.Object{"name": "emma"}})
	w.OK(remove("two", ""))
	w.Rejected(resttest.EntityNotFound, apitest.Call{Method: "PUT", Path: "/management/orgs/other/apps/" + two, Token: w.Other.Owner})
	a := w.OK(restore(two, ""))
	if a.Str("action") != "restore" || a.Str("application") != two || a.Str("applicationName") != "two" || a.Str("organization") != "acme" || a.Get("params") == nil {
		t.Error(a.Text)
	}
	w.Rejected(resttest.EntityNotFound, restore(two, ""))
	if b := w.OK(apitest.Call{Path: "/acme/two/books/emma", Token: w.Acme.Owner}); b.Str("entities", 0, "name") != "emma" {
		t.Error(b.Text)
	}
	if now := w.OK(apitest.Call{Path: apps + "two/credentials", Token: w.Acme.Owner}).Str("credentials", "client_secret"); now == secretOfTwo || now == "" {
		t.Error("restored application did not get a new client secret")
	}
	feed := w.OK(apitest.Call{Path: "/management/orgs/acme/feed?limit=1", Token: w.Acme.Owner})
	if feed.Str("entities", 0, "verb") != "restore" || !strings.HasSuffix(feed.Str("entities", 0, "title"), "restored an application named acme/two") {
		t.Error(feed.Text)
	}
	if again == w.Acme.AppID {
		t.Error("recreated application did not get a new UUID")
	}

	// The superuser deletes the application and sets a password that is required to restore it.
	lock := apitest.Call{Method: "DELETE", Path: apps + "two?confirm_application_identifier=two&restore_password=opensesame", Token: w.Super}
	if a := w.OK(lock); strings.Contains(a.Text, "opensesame") {
		t.Error(a.Text)
	}
	w.Rejected(resttest.IllegalArgument, restore(two, ""))
	w.Rejected(resttest.IllegalArgument, restore(two, "?restore_password=wrong"))
	if a := w.OK(restore(two, "?restore_password=opensesame")); strings.Contains(a.Text, "opensesame") {
		t.Error(a.Text)
	}
	if a := w.OK(apitest.Call{Path: apps + "two", Token: w.Acme.Owner}); strings.Contains(a.Text, "restore") || strings.Contains(a.Text, "$2") {
		t.Error(a.Text)
	}
	// A member cannot set a restore password. When a member deletes the application, any earlier
	// password is cleared.
	w.OK(remove("two", "&restore_password=mine"))
	w.OK(restore(two, ""))
}

func TestSizes(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorldWith(t, apitest.Options{Config: func(c *server.Config) { c.Management.MaxMeasured = 10 }})
	size := func(path, of string) float64 {
		n, _ := w.OK(apitest.Call{Path: "/management/organizations/acme/applications/sandbox" + path, Token: w.Acme.ClientToken}).Get("metadata", "aggregation", "size", of).(float64)
		return n
	}
	w.OK(apitest.Call{Path: "/acme/sandbox/books"}) // The first request creates the application's roles.
	before := size("/_size", "application")
	made := w.OK(apitest.Call{Method: "POST", Path: "/acme/sandbox/books", Body: apitest.Object{"name": "dune"}})
	delete(made.Get("entities", 0).(apitest.Object), "metadata")
	want := float64(len(fmt.Sprintf(`{"uuid":%q,"type":"book","created":%.0f,"modified":%.0f,"name":"dune"}`, made.Str("entities", 0, "uuid"), made.Get("entities", 0, "created"), made.Get("entities", 0, "modified"))))
	if got := size("/book/_size", "books"); got != want {
		t.Errorf("a collection of %f bytes, want %f", got, want)
	}
	if got := size("/collections/_size", "books"); got != want {
		t.Errorf("total size is %f bytes, want %f", got, want)
	}
	if got := size("/_size", "application"); got != before+want {
		t.Errorf("the application grew from %f to %f", before, got)
	}
	if a := w.OK(apitest.Call{Path: "/management/orgs/acme/apps/shop/nothings/_size", Token: w.Acme.Owner}); a.Get("metadata", "aggregation", "size", "nothings") != 0.0 || a.Str("action") != "get collection size for all entities" {
		t.Error(a.Text)
	}
	w.Rejected(resttest.IllegalArgument, apitest.Call{Path: "/management/orgs/acme/apps/shop/entities/_size", Token: w.Acme.Owner})
	var more []apitest.Object
	for i := range 10 {
		more = append(more, apitest.Object{"name": fmt.Sprint("n", i)})
	}
	// The collection now has 11 entities, which exceeds MaxMeasured.
	w.OK(apitest.Call{Method: "POST", Path: "/acme/sandbox/books", Body: more})
	for path, want := range map[string]string{"/book/_size": "400 query_too_costly", "/_size": "400 query_too_costly", "/collections/_size": "400 query_too_costly", "/roles/_size": "200"} {
		w.Rejected(want, apitest.Call{Path: "/management/orgs/acme/apps/sandbox" + path, Token: w.Acme.Owner})
	}
}

// TestSystem tests the superuser's routes under /system.
func TestSystem(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	basic := apitest.SuperuserName + ":" + apitest.SuperuserPassword
	if a := w.OK(apitest.Call{Method: "PUT", Path: "/system/database/setup", Basic: basic}); a.Str("action") != "cassandra setup" || a.Str("status") != "ok" {
		t.Error(a.Text)
	}
	if a := w.OK(apitest.Call{Path: "/system/superuser/setup", Basic: basic}); a.Str("action") != "superuser setup" {
		t.Error(a.Text)
	}
	if a := w.OK(apitest.Call{Path: "/system/queue/size", Token: w.Super}); a.Get("data", "queueDepth") != 0.0 {
		t.Error(a.Text)
	}
	for i := range 30 {
		w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/books", Token: w.Acme.Owner, Body: apitest.Object{"name": fmt.Sprint("b", i)}})
	}
	wait := func(path string, status ...any) apitest.Result {
		t.Helper()
		var a apitest.Result
		waittest.Until(t, path+" is complete", func() bool {
			a = w.OK(apitest.Call{Path: path, Token: w.Super})
			return a.Str(status...) == "COMPLETE"
		}, &a)
		return a
	}
	a := w.OK(apitest.Call{Method: "POST", Path: "/system/index/rebuild/" + w.Acme.AppID + "/book", Token: w.Super})
	if a.Str("action") != "rebuild indexes" || a.Str("status") != "STARTED" || a.Get("lastUpdateTime") == nil {
		t.Error(a.Text)
	}
	wait("/system/index/rebuild/"+a.Str("jobId"), "status")
	w.Rejected(resttest.ResourceNotFound, apitest.Call{Method: "POST", Path: "/system/index/rebuild/" + w.Acme.AppID + "/nothings", Token: w.Super})
	w.Rejected(resttest.EntityNotFound, apitest.Call{Path: "/system/index/rebuild/x", Token: w.Super})

	clear := "/system/applications/" + w.Acme.AppID
	w.Rejected(resttest.IllegalArgument, apitest.Call{Method: "DELETE", Path: clear + "?confirmApplicationName=sandbox", Token: w.Super})
	a = w.OK(apitest.Call{Method: "DELETE", Path: clear + "?confirmApplicationName=Shop", Token: w.Super})
	if a.Str("action") != "clear application" || a.Str("data", "status") != "STARTED" || a.Str("data", "jobId") == "" {
		t.Error(a.Text)
	}
	// The job reports 34 deleted entities: 30 books, one user and three roles.
	if done := wait(clear+"/job/"+a.Str("data", "jobId"), "data", "status"); done.Get("data", "metadata", "count") != 34.0 {
		t.Error(done.Text)
	}
	for _, collection := range []string{"books", "users"} {
		if left := w.OK(apitest.Call{Path: "/acme/shop/" + collection, Token: w.Acme.Owner}); len(left.Each("entities", "uuid")) != 0 {
			t.Error(left.Text)
		}
	}
	w.OK(apitest.Call{Path: "/acme/sandbox/books"}) // Other applications are unaffected.
	w.Rejected(resttest.EntityNotFound, apitest.Call{Path: clear + "/job/x", Token: w.Super})
	w.Rejected(resttest.EntityNotFound, apitest.Call{Method: "DELETE", Path: "/system/applications/00000000-0000-0000-0000-000000000001?confirmApplicationName=management", Token: w.Super})

	// Provider settings are stored, but their secrets are never returned.
	provider := "/management/orgs/acme/apps/shop/sia-provider?provider_key="
	a = w.OK(apitest.Call{Method: "POST", Path: provider + "facebook", Token: w.Acme.Owner, Body: apitest.Object{"api_url": "https://x.example", "secret": "hush-hush"}})
	if a.Str("action") != "post signin provider configuration" {
		t.Error(a.Text)
	}
	w.OK(apitest.Call{Method: "POST", Path: provider + "pingident", Token: w.Acme.Owner, Body: apitest.Object{"client\U000e0067\"": "\u0001"}})
	w.Rejected(resttest.IllegalArgument, apitest.Call{Method: "POST", Path: provider + "other", Token: w.Acme.Owner, Body: apitest.Object{}})
	w.Rejected(resttest.IllegalArgument, apitest.Call{Method: "POST", Path: provider + "facebook", Token: w.Acme.Owner, Body: apitest.Object{"a": apitest.Object{}}})
	w.Rejected("413 entity_too_large", apitest.Call{Method: "POST", Path: provider + "facebook", Token: w.Acme.Owner, Body: apitest.Object{"a": strings.Repeat("x", 20000)}})
	google := apitest.Object{"issuer": "https://accounts.google.com", "client_ids": []string{"a", "b"}, "client_secret": "hush-hush"}
	w.OK(apitest.Call{Method: "POST", Path: provider + "Google", Token: w.Acme.Owner, Body: google})
	w.OK(apitest.Call{Method: "POST", Path: provider + "facebook", Token: w.Acme.Owner, Body: apitest.Object{"app_id": 4711, "app_secret": "hush-hush"}})
	for name, wrong := range map[string]apitest.Object{
		"google": {"issuer": "https://accounts.google.com"}, "apple": {"client_ids": "a"}, "a/b": google, "": google,
		"http": {"issuer": "http://accounts.google.com", "client_ids": "a"}, "facebook": {"app_id": "4711"},
		"both": {"issuer": "https://accounts.google.com", "client_ids": "a", "app_id": "1", "app_secret": "2"},
		"slip": {"issuer": "https://accounts.google.com", "client_ids": "a", "client_secrets": "b"},
		"many": {"issuer": "https://accounts.google.com", "client_ids": []any{"a", apitest.Object{}}},
	} {
		w.Rejected(resttest.IllegalArgument, apitest.Call{Method: "POST", Path: provider + name, Token: w.Acme.Owner, Body: wrong})
	}
	a = w.OK(apitest.Call{Path: strings.TrimSuffix(provider, "?provider_key="), Token: w.Acme.Owner})
	if got, _ := json.Marshal(a.Get("data")); string(got) != `{"facebook":{"active":true,"app_id":"4711"},`+
		`"google":{"active":true,"client_ids":["a","b"],"issuer":"https://accounts.google.com","redirect_uri":"`+w.URL+`/acme/shop/authorize/google"},"pingident":{"active":false}}` {
		t.Errorf("%s", got)
	}
	w.OK(apitest.Call{Method: "DELETE", Path: provider + "google", Token: w.Acme.Owner})
	w.Rejected(resttest.EntityNotFound, apitest.Call{Method: "DELETE", Path: provider + "google", Token: w.Acme.Owner})
	for _, path := range []string{"/acme/shop", "/management/orgs/acme/apps/shop"} {
		if a := w.OK(apitest.Call{Path: path, Token: w.Super}); strings.Contains(a.Text, "hush-hush") {
			t.Error(a.Text)
		}
	}
	w.OK(apitest.Call{Method: "PUT", Path: "/acme/shop", Token: w.Acme.Owner, Body: apitest.Object{"s:signin:facebook": "x", "s:restore": "y"}})
}
