package extensions_test

import (
	"crypto/sha256"
	"io"
	"regexp"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/verify"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	orgKeys  = "/management/orgs/acme/keys"
	shopKeys = "/management/orgs/acme/apps/shop/keys"
)

func createKey(w *apitest.World, path string, definition apitest.Object) (key, id string) {
	w.T.Helper()
	definition["name"] = "test"
	a := w.OK(apitest.Call{Method: "POST", Path: path, Token: w.Acme.Owner, Body: definition})
	return a.Str("data", "key"), a.Str("data", "id")
}

// watchNotes opens a live query. The returned function creates a matching entity, and checks that
// the stream ends without delivering it.
func watchNotes(w *apitest.World, token string) (awaitEnd func()) {
	w.T.Helper()
	stream := resttest.OpenStream(w, token)
	return func() {
		w.T.Helper()
		text := entity.NewID().String()
		w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/notes", Token: w.Acme.Owner, Body: apitest.Object{"text": text}})
		if rest, err := io.ReadAll(stream); err != nil || strings.Contains(string(rest), text) {
			w.T.Errorf("stream after the revocation: %q, %v", rest, err)
		}
	}
}

// applyOp applies an operation directly, to create a state that the API cannot create.
func applyOp(w *apitest.World, app entity.AppID, op command.Op) command.Outcome {
	w.T.Helper()
	out, err := w.Node.Propose(w.T.Context(), app, command.Command{App: app, By: command.Unrestricted(), Op: op})
	if err != nil {
		w.T.Fatal(err)
	}
	return out
}

// checkStored fails the test if the partition of an application is inconsistent.
func checkStored(w *apitest.World, app entity.AppID) {
	w.T.Helper()
	v, err := w.Node.View(w.T.Context(), app)
	if err != nil {
		w.T.Fatal(err)
	}
	defer v.Close()
	if report, err := verify.Partition(w.T.Context(), v); err != nil || report.Found > 0 {
		w.T.Errorf("verify: %v %v", report.Problems, err)
	}
}

func TestAPIKeyLifecycle(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	for _, body := range []apitest.Object{
		{"name": "a"},
		{"fullAccess": true},
		{"name": "a", "permissions": []string{}},
		{"name": "a", "fullAccess": true, "permissions": []string{"get:/a"}},
		{"name": "a", "fullAccess": true, "expires": 1},
		{"name": "a", "fullAccess": true, "expiry": 4102444800000},
		{"name": "a", "roles": []string{"missing"}},
		{"name": "a", "permissions": []string{"fetch:/a"}},
		{"name": "a", "permissions": []string{"/orders"}},
		{"name": "a", "permissions": []string{" /a:b"}},
		{"name": "a", "permissions": []string{"orders"}},
		{"name": "a", "permissions": []string{":/orders"}},
		{"name": "a", "permissions": []string{"get:/users/${user}"}},
	} {
		w.Rejected(resttest.IllegalArgument, apitest.Call{Method: "POST", Path: shopKeys, Token: w.Acme.Owner, Body: body})
	}
	w.Rejected(resttest.IllegalArgument, apitest.Call{Method: "POST", Path: orgKeys, Token: w.Acme.Owner, Body: apitest.Object{"name": "a", "roles": []string{"admin"}}})

	key, id := createKey(w, shopKeys, apitest.Object{"fullAccess": true, "expires": 4102444800000})
	list := func() apitest.Result { return w.OK(apitest.Call{Path: shopKeys, Token: w.Acme.Owner}) }
	if a := list(); a.Str("data", 0, "id") != id || a.Get("data", 0, "lastUsed") != nil || strings.Contains(a.Text+w.Log.String(), key) {
		t.Errorf("list of an unused key: %s", a.Text)
	}
	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/things", Token: key, Body: apitest.Object{}})
	waittest.Until(t, "the use is recorded", func() bool { return list().Get("data", 0, "lastUsed") != nil })
	w.Usable(key, "/management/orgs/acme/apps/shop/config")
	for _, path := range []string{"/acme/sandbox/things", "/other/shop/things", "/management/orgs/acme", "/management/orgs/acme/apps/sandbox/config", "/system/tasks"} {
		w.Rejected(resttest.Unauthorized, apitest.Call{Path: path, Token: key})
	}
	w.Rejected(resttest.Unauthorized, apitest.Call{Method: "DELETE", Path: "/management/orgs/acme/apps/shop?confirm_application_identifier=shop", Token: key})
	w.Rejected(resttest.EntityNotFound, apitest.Call{Method: "DELETE", Path: "/management/orgs/other/keys/" + id, Token: w.Other.Owner})

	awaitEnd := watchNotes(w, key)
	w.OK(apitest.Call{Method: "DELETE", Path: shopKeys + "/" + id, Token: w.Acme.Owner})
	w.Rejected(resttest.AuthInvalid, apitest.Call{Path: "/acme/shop/things", Token: key})
	awaitEnd()

	retried := apitest.Call{Method: "POST", Path: shopKeys, Token: w.Acme.Owner, Body: apitest.Object{"name": "a", "fullAccess": true}, Header: map[string]string{"Idempotency-Key": "0123456789abcdef"}}
	key = w.OK(retried).Str("data", "key")
	w.Rejected("409 conflict", retried)

	// A restored application has no keys.
	w.OK(apitest.Call{Method: "DELETE", Path: "/management/orgs/acme/apps/shop?confirm_application_identifier=shop", Token: w.Acme.Owner})
	w.Rejected("401 auth_bad_access_token", apitest.Call{Path: "/acme/sandbox/things", Token: key})
	w.OK(apitest.Call{Method: "PUT", Path: "/management/orgs/acme/apps/" + w.Acme.AppID, Token: w.Acme.Owner})
	w.Rejected(resttest.AuthInvalid, apitest.Call{Path: "/acme/shop/things", Token: key})

	org, _ := entity.ParseID(w.Acme.ID)
	for i := range entity.MaxAPIKeys {
		key = auth.NewAPIKey(org, [auth.APIKeyEntropy]byte{byte(i)})
		applyOp(w, entity.Management, command.CreateAPIKey{Owner: org, Key: entity.APIKey{Hash: sha256.Sum256([]byte(key)), FullAccess: true, Expires: 1}})
	}
	w.Rejected("401 expired_token", apitest.Call{Path: "/acme/shop/things", Token: key})
	w.Rejected("409 conflict", apitest.Call{Method: "POST", Path: orgKeys, Token: w.Acme.Owner, Body: apitest.Object{"name": "a", "fullAccess": true}})
	checkStored(w, entity.Management)
}

// TestAPIKeysCannotObtainCredentials requests every management route with a full-access key and a
// limited key.
func TestAPIKeysCannotObtainCredentials(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	full, _ := createKey(w, orgKeys, apitest.Object{"fullAccess": true})
	limited, _ := createKey(w, orgKeys, apitest.Object{"bypassRules": true, "permissions": []string{"get,post,put,delete:/**"}})
	names := strings.NewReplacer("{org}", "acme", "{app}", "shop", "{user}", "acmeowner", "{who}", "lee", "{", "", "}", "")
	sensitive := regexp.MustCompile(`/(credentials|keys|token|me|password|resetpw|authorize|auth|sessions)(/|$)|^/management.*/users`)
	secret := regexp.MustCompile(`YWMt|YXA6|b3U6|trellis_`)
	for _, r := range w.Routes() {
		if r.IsDataOperation() || r.Allow.Has(route.Unauthenticated) || r.Flags.Has(route.AppTraffic|route.AllowStale) {
			continue
		}
		c := apitest.Call{Method: r.Method, Path: names.Replace(r.Path), Token: full}
		if r.Method == "POST" || r.Method == "PUT" {
			c.Body = apitest.Object{}
		}
		pattern := strings.TrimSuffix(r.Path, "/quota/users/{who}") // This route reveals only a size.
		if a := w.Request(c); secret.MatchString(a.Text) || sensitive.MatchString(pattern) && a.Error() != resttest.Forbidden {
			t.Errorf("%s %s with full access: %.300s", c.Method, c.Path, a.Text)
		}
		c.Token = limited
		if a := w.Request(c); a.Error() != resttest.Unauthorized && a.Error() != resttest.Forbidden && !strings.Contains(r.Path, "{who}/revoketoken") {
			t.Errorf("%s %s with limited access: %.300s", c.Method, c.Path, a.Text)
		}
	}
	if a := w.OK(apitest.Call{Method: "POST", Path: "/management/orgs/acme/apps", Token: full, Body: apitest.Object{"name": "new"}}); secret.MatchString(a.Text) {
		t.Errorf("new application: %s", a.Text)
	}
	w.Rejected(resttest.Unauthorized, apitest.Call{Path: "/management/orgs/other", Token: full})
	w.Rejected(resttest.Unauthorized, apitest.Call{Path: "/other/sandbox/things", Token: limited})

	w.Rejected(resttest.Forbidden, apitest.Call{Method: "POST", Path: "/acme/shop/users", Token: limited, Body: apitest.Object{"username": "eve", "password": "pw4eve"}})
	w.Rejected(resttest.Forbidden, apitest.Call{Method: "PUT", Path: "/acme/shop/users/eve", Token: limited, Body: apitest.Object{"password": "pw4eve"}})
	w.Rejected(resttest.Forbidden, apitest.Call{Method: "PUT", Path: "/acme/shop/users/lee", Token: limited, Body: apitest.Object{"email": "eve@example.org"}})
	w.Rejected(resttest.IllegalArgument, apitest.Call{Method: "PUT", Path: "/acme/shop/users/lee/password", Token: limited, Body: apitest.Object{"newpassword": "pw4eve"}})
	w.Rejected(resttest.Unauthorized, apitest.Call{Method: "POST", Path: "/acme/shop/roles/guest/permissions", Token: limited, Body: apitest.Object{"permission": "get:/things"}})
	w.Rejected(resttest.Unauthorized, apitest.Call{Method: "POST", Path: "/acme/shop/users/lee/roles/admin", Token: limited})
	w.Rejected(resttest.Unauthorized, apitest.Call{Path: "/acme/shop/_teams", Token: limited})
}

func TestLimitedAPIKey(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	admin := func(method, path string, body any) {
		t.Helper()
		w.OK(apitest.Call{Method: method, Path: "/acme/shop" + path, Token: w.Acme.Owner, Body: body})
	}
	admin("POST", "/roles", apitest.Object{"name": "clerk"})
	admin("POST", "/roles/clerk/permissions", apitest.Object{"permission": "post:/orders"})
	admin("POST", "/things/_settings", apitest.Object{"rules": apitest.Object{"read": "public = true"}})
	admin("POST", "/things", []apitest.Object{{"name": "shown", "public": true}, {"name": "private"}})
	key, id := createKey(w, shopKeys, apitest.Object{"bypassRules": false, "permissions": []string{"get:/things/**"}, "roles": []string{"clerk"}})

	if a := w.OK(apitest.Call{Path: "/acme/shop/things", Token: key}); strings.Join(a.Each("entities", "name"), ",") != "shown" {
		t.Errorf("the read rule was not applied: %s", a.Text)
	}
	order := apitest.Call{Method: "POST", Path: "/acme/shop/orders", Token: key, Body: apitest.Object{}}
	w.OK(order)
	for _, c := range []apitest.Call{
		{Method: "POST", Path: "/things", Body: apitest.Object{}},
		{Method: "POST", Path: "/devices", Body: apitest.Object{}}, // Guests may do this.
		{Method: "POST", Path: "/_batch", Body: apitest.Object{"operations": []apitest.Object{{"method": "DELETE", "path": "/things/shown"}}}},
		{Method: "POST", Path: "/_functions/missing", Body: apitest.Object{}},
		{Path: "/orders/_changes"},
		{Path: "/users"},
	} {
		c.Path, c.Token = "/acme/shop"+c.Path, key
		w.Rejected(resttest.Unauthorized, c)
	}

	// A user with the key's UUID shares no permissions with the key.
	admin("POST", "/users", apitest.Object{"uuid": id, "username": "twin", "password": "pw4twin"})
	w.Usable(w.UserToken("acme/shop", "twin", "pw4twin"), "/acme/shop/users")
	w.Rejected(resttest.Unauthorized, apitest.Call{Path: "/acme/shop/users", Token: key})

	admin("DELETE", "/roles/clerk", nil)
	w.Rejected(resttest.Unauthorized, order)
}
