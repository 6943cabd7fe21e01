package extensions_test

import (
	"encoding/base64"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

// retriedWrites lists write requests that succeed when sent in order. Each entry consists of a
// method, a caller, a path and an optional body. The caller is the superuser, the organization's
// owner, the user ana or a guest. In the path, {app} is replaced by the path of the sandbox
// application.
var retriedWrites = []string{
	`POST owner {app}/items {"name":"saw","n":1}`,
	`POST owner {app}/items [{"name":"nail","n":1},{"name":"screw","n":1},{"name":"bolt","n":1}]`,
	`PUT owner {app}/items/saw {"n":2}`,
	`PUT owner {app}/items/axe {"n":2}`,
	`POST owner {app}/users {"username":"ana","password":"ana-secret","email":"ana@example.test"}`,
	`POST owner {app}/users {"username":"bo","password":"bo-secret"}`,
	`POST owner {app}/users {"username":"cy","password":"cy-secret"}`,
	`POST owner {app}/groups {"path":"team"}`,
	`POST owner {app}/groups {"path":"club"}`,
	`POST owner {app}/roles {"name":"editor"}`,
	`POST owner {app}/devices {"name":"phone"}`,

	`POST owner {app}/groups/team/users/ana`,
	`PUT owner {app}/groups/team/users/bo`,
	`POST owner {app}/users/cy/groups/team`,
	`POST owner {app}/groups/team/users {"username":"di","password":"di-secret"}`,
	`PUT owner {app}/groups/team/users?ql=username='bo' {"n":1}`,
	`DELETE owner {app}/groups/team/users/ana`,
	`DELETE owner {app}/users/bo/groups/team`,
	`DELETE owner {app}/groups/team/users?ql=username='cy'`,
	`POST owner {app}/groups/club/users/ana`,
	`DELETE ana {app}/groups/club/users/ana`,

	`POST owner {app}/roles/editor/users/ana`,
	`DELETE owner {app}/roles/editor/users/ana`,
	`POST owner {app}/users/ana/roles/editor`,
	`DELETE owner {app}/users/ana/roles/editor`,
	`POST owner {app}/groups/team/roles/editor`,
	`DELETE owner {app}/groups/team/roles/editor`,
	`POST owner {app}/roles/editor/permissions {"permission":"get:/items"}`,
	`DELETE owner {app}/roles/editor/permissions?permission=get:/items`,
	`POST owner {app}/users/bo/permissions {"permission":"get:/items"}`,
	`DELETE owner {app}/users/bo/permissions?permission=get:/items`,
	`POST owner {app}/groups/team/permissions {"permission":"get:/items"}`,
	`DELETE owner {app}/groups/team/permissions?permission=get:/items`,
	`DELETE owner {app}/roles/editor`,

	`POST owner {app}/users/ana/devices/phone`,
	`DELETE owner {app}/users/ana/devices/phone`,
	`POST owner {app}/users/ana/devices {"name":"tablet"}`,
	`DELETE owner {app}/devices/tablet`,
	`DELETE owner {app}/devices/phone`,

	`POST owner {app}/users/ana/likes/items/saw`,
	`PUT owner {app}/users/ana/likes/items/axe {"n":3}`,
	`POST owner {app}/users/ana/likes/items {"name":"drill"}`,
	`DELETE owner {app}/users/ana/likes/items/saw`,
	`DELETE ana {app}/users/ana/likes/items/drill`,
	`DELETE owner {app}/users/ana/likes?ql=select%20*`,
	`POST owner {app}/users/ana/following/users/bo`,
	`DELETE owner {app}/users/ana/following/users/bo`,

	`POST owner {app}/users/ana/activities {"verb":"post","content":"hello","actor":{"displayName":"ana"}}`,
	`POST owner {app}/events {"timestamp":0,"counters":{"x":1}}`,
	`PUT owner {app}/items?ql=n=1 {"n":5}`,
	`DELETE owner {app}/items?ql=n=5`,
	`POST ana {app}/items {"name":"own"}`,
	`DELETE ana {app}/items/own`,
	`DELETE guest {app}/items/drill`,
	`DELETE owner {app}/items/saw`,
	`PUT owner {app}/items/_settings {"fields":["n"]}`,
	`DELETE owner {app}/items/_settings`,
	`POST owner {app}/items/_reindex`,
	`POST owner {app}/_batch {"operations":[{"method":"POST","path":"/items","body":{"name":"one"}},{"method":"DELETE","path":"/items/axe"}]}`,
	`POST owner {app}/notifiers {"name":"web","provider":"noop"}`,
	`POST owner {app}/users/bo/notifications {"payloads":{"web":"hello"}}`,
	`DELETE owner {app}/notifiers/web`,

	`PUT owner {app}/users/cy/password {"newpassword":"cy-secret-2"}`,
	`PUT ana {app}/users/ana/password {"oldpassword":"ana-secret","newpassword":"ana-secret-2"}`,
	`POST owner {app}/users/cy/deactivate`,
	`POST owner {app}/users/bo/revoketokens`,
	`DELETE owner {app}/users/cy`,
	`DELETE owner {app}/groups/club`,
	`POST owner {app}/credentials`,

	`POST owner /management/orgs/{org}/apps {"name":"shop"}`,
	`PUT owner /management/orgs/{org}/apps/shop/access {"access":"owner"}`,
	`PUT owner /management/orgs/{org}/apps/shop/ratelimits {"address":1000}`,
	`POST owner /management/orgs/{org}/apps/shop/credentials`,
	`POST owner /management/orgs/{org}/apps/shop/sia-provider?provider_key=google {"issuer":"https://accounts.example.test","client_ids":["a"]}`,
	`DELETE owner /management/orgs/{org}/apps/shop/sia-provider?provider_key=google`,
	`PUT owner /management/orgs/{org}/apps/shop/branding {"displayName":"Shop"}`,
	`DELETE owner /management/orgs/{org}/apps/shop?app_delete_confirm=shop&confirm_application_identifier=shop`,
	`PUT super /management/orgs/{org}/config {"usergrid.view.management.users.resetpw":"https://example.test"}`,
	`PUT owner /management/orgs/{org} {"properties":{"a":1}}`,
	`POST owner /management/orgs/{org}/credentials`,
	`POST owner /management/orgs/{org}/users {"username":"eve","email":"eve@example.test","password":"eve-secret"}`,
	`PUT owner /management/users/me {"name":"Dana B."}`,
	`DELETE owner /management/orgs/{org}/users/eve`,
	`POST guest /management/users {"username":"fay","email":"fay@example.test","password":"fay-secret"}`,
	`POST guest /management/orgs {"organization":"fays","username":"faye","email":"faye@example.test","password":"fay-secret"}`,
	`POST owner /management/users/me/orgs {"organization":"second"}`,
	`DELETE owner /management/orgs/second?confirm_organization_identifier=second`,
	`POST owner /management/orgs/second/restore`,
}

// TestRetriedWritesReturnOriginalStatus verifies that a write retried with the same Idempotency-Key
// returns the status of the first attempt, even if that attempt created or deleted the entity.
func TestRetriedWritesReturnOriginalStatus(t *testing.T) {
	r := apitest.NewRest(t)
	ana := ""
	for _, write := range retriedWrites {
		words := strings.SplitN(write, " ", 4)
		method, who, path, body := words[0], words[1], strings.ReplaceAll(strings.ReplaceAll(words[2], "{app}", r.App), "{org}", "acme"), ""
		if len(words) > 3 {
			body = words[3]
		}
		headers := []string{"Idempotency-Key", write}
		switch who {
		case "owner":
			headers = append(headers, "Authorization", "Bearer "+r.Admin)
		case "super":
			headers = append(headers, "Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(apitest.SuperuserName+":"+apitest.SuperuserPassword)))
		case "ana":
			if ana == "" {
				ana = r.Login(r.App, "ana", "ana-secret")
			}
			headers = append(headers, "Authorization", "Bearer "+ana)
		}
		if strings.HasPrefix(body, "{") || strings.HasPrefix(body, "[") {
			headers = append(headers, "Content-Type", "application/json")
		}
		first, _, text := r.Exchange(method, path, body, headers...)
		if first != 200 {
			t.Errorf("%s: %d %.300s", write, first, text)
			continue
		}
		again, _, other := r.Exchange(method, path, body, headers...)
		if again != first {
			t.Errorf("%s again: %d %.300s", write, again, other)
		}
		if method == "POST" && !slices.Equal(resttest.UUIDPattern.FindAllString(text, -1), resttest.UUIDPattern.FindAllString(other, -1)) {
			t.Errorf("%s: first %s\nthen %s", write, text, other)
		}
	}
}

// TestRetriedWriteByQueryAppliesOnce verifies that a request that removes group members by query
// takes effect only once if it is retried. The retry must report the members that the first attempt
// removed, although the query now selects different ones.
func TestRetriedWriteByQueryAppliesOnce(t *testing.T) {
	r := apitest.NewSharedRest(t)
	r.OK("POST", "/groups", `{"path":"team"}`)
	for i := range 7 {
		r.OK("POST", "/groups/team/users", fmt.Sprintf(`{"username":"u%d","password":"secret-of-u"}`, i))
	}
	for range 2 {
		status, _, text := r.Exchange("DELETE", r.App+"/groups/team/users?ql=select%20*&limit=3", "", "Authorization", "Bearer "+r.Admin, "Idempotency-Key", "k")
		if n := strings.Count(text, `"username"`); status != 200 || n != 3 {
			t.Errorf("removed %d users, want 3: %d %s", n, status, text)
		}
	}
	if n := len(r.OK("GET", "/groups/team/users", "").Entities()); n != 4 {
		t.Errorf("%d members are left", n)
	}
}

// TestDelayedAttemptHasNoEffect simulates a write whose first attempt is delayed, for example by a
// stalled node, until after a retry has completed and the client has made further changes. The
// delayed attempt must return the same response as the retry and must not change any data.
func TestDelayedAttemptHasNoEffect(t *testing.T) {
	apitest.RunOnNodeAndCluster(t, testDelayedAttempt)
}

func testDelayedAttempt(t *testing.T, r *apitest.Rest) {
	r.OK("POST", "/users", `[{"username":"ana","password":"ana-secret"},{"username":"bo"}]`)
	r.OK("POST", "/groups", `[{"path":"team"},{"path":"club"}]`)
	r.OK("POST", "/items", `[{"name":"saw"},{"name":"axe"}]`)
	tokens := map[string]string{"owner": r.Admin, "ana": r.Login(r.App, "ana", "ana-secret")}
	send := func(write, key string) (int, string) {
		words := append(strings.SplitN(write, " ", 4), "")
		var headers []string
		if key != "" {
			headers = append(headers, "Idempotency-Key", key)
		}
		if token := tokens[words[1]]; token != "" {
			headers = append(headers, "Authorization", "Bearer "+token)
		}
		path := strings.NewReplacer("{app}", r.App, "{org}", "/management/orgs/"+strings.Split(r.App, "/")[1]).Replace(words[2])
		status, _, text := r.Exchange(words[0], path, words[3], headers...)
		return status, text
	}
	do := func(write string) {
		if status, text := send(write, ""); status != 200 {
			t.Fatalf("%s: %d %.300s", write, status, text)
		}
	}
	do(`DELETE owner {app}/roles/default/permissions?permission=get,put,post,delete:/**`)
	do(`DELETE owner {app}/roles/guest/permissions?permission=get,put,post,delete:/**`)
	do(`POST owner {app}/roles/guest/permissions {"permission":"get,delete:/notes"}`)
	for _, c := range []struct {
		write  string
		status int
		enable string // request that changes the data so that repeating the write would have an effect
		probe  string // path to read in order to check whether the write took effect
	}{
		{`DELETE owner {app}/groups/team/users/ana`, 404, `POST owner {app}/groups/team/users/ana`, `{app}/groups/team/users`},
		{`DELETE owner {app}/groups/club/users?ql=username='bo'`, 200, `POST owner {app}/groups/club/users/bo`, `{app}/groups/club/users`},
		{`POST owner {app}/groups/team/users/cy`, 404, `POST owner {app}/users {"username":"cy"}`, `{app}/groups/team/users`},
		{`DELETE owner {app}/users/ana/likes/items/saw`, 200, `POST owner {app}/users/ana/likes/items/saw`, `{app}/users/ana/likes`},
		{`DELETE owner {app}/items?ql=n=1`, 200, `PUT owner {app}/items/saw {"n":1}`, `{app}/items`},
		{`DELETE guest {app}/notes?ql=n=1`, 200, `POST owner {app}/notes {"n":1}`, `{app}/notes`},
		{`DELETE owner {app}/groups/band`, 404, `POST owner {app}/groups {"path":"band"}`, `{app}/groups`},
		{`POST owner {app}/users/di/deactivate`, 404, `POST owner {app}/users {"username":"di"}`, `{app}/users/di`},
		{`PUT ana {app}/items/axe {"n":3}`, 401, `POST owner {app}/users/ana/permissions {"permission":"put:/items/*"}`, `{app}/items/axe`},
		{`POST ana {app}/books [{"n":1},{"n":2}]`, 401, `POST owner {app}/users/ana/permissions {"permission":"post:/books"}`, `{app}/books`},
		{`PUT ana {app} {"motto":"new"}`, 401, `POST owner {app}/users/ana/permissions {"permission":"put:/"}`, `{app}`},
		{`PUT owner {org}/apps/shop/ratelimits {"address":1000}`, 404, `POST owner {org}/apps {"name":"shop"}`, `{org}/apps/shop/ratelimits`},
		{`PUT owner {org}/apps/shop/access {"access":"open"}`, 200, `PUT owner {org}/apps/shop/access {"access":"owner"}`, `{org}/apps/shop/access`},
	} {
		probe := func() string {
			status, text := send("GET owner "+c.probe, "")
			return fmt.Sprint(status, timingFields.ReplaceAllString(text, ""))
		}
		if status, text := send(c.write, c.write); status != c.status {
			t.Errorf("%s: %d, want %d: %.300s", c.write, status, c.status, text)
		}
		do(c.enable)
		before := probe()
		if status, text := send(c.write, c.write); status != c.status || probe() != before {
			t.Errorf("%s, late: %d, want %d: %.300s\nbefore %s\nafter  %s", c.write, status, c.status, text, before, probe())
		}
		if status, text := send(c.write, "another "+c.write); status != 200 || probe() == before {
			t.Errorf("%s with a new idempotency key had no effect: %d %.300s", c.write, status, text)
		}
	}

	const signOut = `PUT owner {app}/users/ana/revoketokens`
	// Retrying the sign-out with the same idempotency key must not revoke a token that was issued
	// between the two attempts.
	for _, want := range []int{401, 200} {
		if status, text := send(signOut, "out"); status != 200 {
			t.Errorf("%s: %d %s", signOut, status, text)
		}
		if status, text := send(`PUT ana {app}/items/axe {"n":4}`, ""); status != want {
			t.Errorf("after %s: %d, want %d: %s", signOut, status, want, text)
		}
		tokens["ana"] = r.Login(r.App, "ana", "ana-secret")
	}
}

// TestUnauthenticatedRejectionsAreNotStored verifies that when the server rejects a request from an
// unauthenticated client, it does not store the error for retries with the same idempotency key.
// Such clients have no quota for stored responses.
func TestUnauthenticatedRejectionsAreNotStored(t *testing.T) {
	r := apitest.NewRest(t)
	for _, c := range []struct {
		method, permission string
		status             int
	}{{"DELETE", "get,put,post,delete:/**", 401}, {"POST", "post:/letters", 200}} {
		if status, _, text := r.Exchange(c.method, r.App+"/roles/guest/permissions", `{"permission":"`+c.permission+`"}`, "Authorization", "Bearer "+r.Admin); status != 200 {
			t.Fatalf("%s of a permission: %d %s", c.method, status, text)
		}
		if status, _, text := r.Exchange("POST", r.App+"/letters", `{"n":1}`, "Idempotency-Key", "knock"); status != c.status {
			t.Errorf("after %s of a permission: %d, want %d: %s", c.method, status, c.status, text)
		}
	}
}

// timingFields matches the fields that differ between otherwise identical responses.
var timingFields = regexp.MustCompile(`"(timestamp|duration)": ?\d+`)
