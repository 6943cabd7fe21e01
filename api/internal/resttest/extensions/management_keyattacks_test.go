package extensions_test

import (
	"io"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestIdleStreamsCloseOnRevocation(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorldWith(t, apitest.Options{Config: func(c *server.Config) { c.Changes.KeepAliveInterval = time.Hour }})
	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/notes", Token: w.Acme.Owner, Body: apitest.Object{"n": 1}})
	key, id := createKey(w, orgKeys, apitest.Object{"bypassRules": false, "permissions": []string{"get:/notes"}})
	survivor := resttest.OpenStream(w, w.Acme.AppToken)
	for token, path := range map[string]string{key: orgKeys + "/" + id, w.Acme.User: "/acme/shop/users/lee/_sessions/others"} {
		stream := resttest.OpenStream(w, token)
		w.OK(apitest.Call{Method: "DELETE", Path: path, Token: w.Acme.Owner})
		if _, err := io.ReadAll(stream); err != nil {
			t.Errorf("stream after DELETE %s: %v", path, err)
		}
	}
	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/notes", Token: w.Acme.Owner, Body: apitest.Object{"text": "delivered"}})
	for seen, b := "", make([]byte, 4096); !strings.Contains(seen, "delivered"); {
		n, err := survivor.Read(b)
		if seen += string(b[:n]); err != nil {
			t.Fatalf("stream with valid credentials: %q, %v", seen, err)
		}
	}
}

// TestLimitedKeyWithEveryPermission checks that path permissions give a key no administrative
// access.
func TestLimitedKeyWithEveryPermission(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	key, _ := createKey(w, shopKeys, apitest.Object{"permissions": []string{"get,post,put,delete:/**"}, "roles": []string{"admin", "default"}})
	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/groups", Token: w.Acme.Owner, Body: apitest.Object{"path": "staff"}})
	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/things/_settings", Token: w.Acme.Owner, Body: apitest.Object{"rules": apitest.Object{"read": "public = true"}}})
	batch := func(method, path string, body any) apitest.Call {
		op := apitest.Object{"method": method, "path": path}
		if body != nil {
			op["body"] = body
		}
		return apitest.Call{Method: "POST", Path: "/_batch", Body: apitest.Object{"operations": []apitest.Object{op}}}
	}
	for _, c := range []apitest.Call{
		{Method: "PUT", Body: apitest.Object{"registration_requires_admin_approval": false}},
		{Method: "PUT", Body: apitest.Object{"accesstokenttl": 0}},
		{Method: "POST", Path: "/things/_settings", Body: apitest.Object{"rules": nil}},
		{Method: "POST", Path: "/things/_clear"},
		{Method: "POST", Path: "/resetroles"},
		{Path: "/export"},
		{Path: "/users/lee/_sessions"},
		{Method: "POST", Path: "/_teams", Body: apitest.Object{"name": "mine"}},
		{Method: "POST", Path: "/groups/staff/users/lee"},
		{Method: "POST", Path: "/groups/staff/users", Body: apitest.Object{"username": "eve", "password": "pw4eve"}},
		{Method: "POST", Path: "/users/lee/likes/users", Body: apitest.Object{"username": "eve", "password": "pw4eve"}},
		{Method: "POST", Path: "/users/lee/permissions", Body: apitest.Object{"permission": "get:/things"}},
		{Method: "POST", Path: "/users/lee/setpin", Body: apitest.Object{"pin": "1234"}},
		{Method: "PUT", Path: "/users?ql=select+*", Body: apitest.Object{"email": "eve@example.org"}},
		{Method: "DELETE", Path: "/users/lee/_mfa"},
		batch("PUT", "/users/lee", apitest.Object{"email": "eve@example.org"}),
		batch("POST", "/users/lee/roles/roles/admin", nil),
		batch("POST", "/users/lee/groups/groups/staff", nil),
	} {
		c.Path, c.Token = "/acme/shop"+c.Path, key
		if a := w.Request(c); a.Status < 400 || a.Status >= 500 {
			t.Errorf("%s %s %v: %d %.200s", c.Method, c.Path, c.Body, a.Status, a.Text)
		}
	}
	w.Request(apitest.Call{Method: "POST", Path: "/acme/shop/roles", Token: key, Body: apitest.Object{"name": "mine", "permissions": []string{"get:/things"}}})
	if a := w.OK(apitest.Call{Path: "/acme/shop/roles/mine/permissions", Token: w.Acme.Owner}); a.Get("data", 0) != nil {
		t.Errorf("permissions of a role that the key created: %s", a.Text)
	}
	// The default role also has every path permission.
	w.Rejected(resttest.Unauthorized, apitest.Call{Method: "PUT", Path: "/acme/shop", Token: w.Acme.User, Body: apitest.Object{"Sign_In_Settings": nil}})
}

func TestLimitedKeyCannotReadProtectedData(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	const secret = "s3cret"
	admin := func(path string, body any) {
		t.Helper()
		w.OK(apitest.Call{Method: "POST", Path: "/acme/shop" + path, Token: w.Acme.Owner, Body: body})
	}
	admin("/things/_settings", apitest.Object{"rules": apitest.Object{"read": "public = true"}, "hidden": []string{"cost"}})
	admin("/things", []apitest.Object{{"name": "shown", "public": true, "cost": secret, "other": "private", "vault": "main"}, {"name": "private", "text": secret}})
	admin("/vaults", apitest.Object{"name": "main", "text": secret})
	binary := map[string]string{"Accept": "application/octet-stream"}
	for _, path := range []string{"/things/private", "/vaults/main"} {
		file := apitest.Call{Method: "PUT", Path: "/acme/shop" + path, Token: w.Acme.Owner, Body: secret, Header: map[string]string{"Content-Type": "application/octet-stream"}}
		w.OK(file)
		if a := w.OK(apitest.Call{Path: file.Path, Token: w.Acme.Owner, Header: binary}); a.Text != secret {
			t.Fatalf("file of %s: %s", path, a.Text)
		}
	}
	key, _ := createKey(w, shopKeys, apitest.Object{"bypassRules": false, "permissions": []string{"get:/things", "get:/things/*"}})
	for _, c := range []apitest.Call{
		{Path: "/things"},
		{Path: "/things/shown"},
		{Path: "/things/_changes"},
		{Path: "/things/shown?expand=other@things"},
		{Path: "/things/shown?expand=vault@vaults"},
	} {
		c.Path, c.Token = "/acme/shop"+c.Path, w.Acme.Owner
		if a := w.OK(c); !strings.Contains(a.Text, secret) {
			t.Errorf("%s as an administrator: %.500s", c.Path, a.Text)
		}
		c.Token = key
		if a := w.Request(c); strings.Contains(a.Text, secret) || a.Status != 200 && a.Error() != resttest.Unauthorized {
			t.Errorf("%s: %.500s", c.Path, a.Text)
		}
	}
	for _, path := range []string{"/things/private", "/vaults/main"} {
		if a := w.Request(apitest.Call{Path: "/acme/shop" + path, Token: key, Header: binary}); a.Status == 200 {
			t.Errorf("downloaded the file of %s", path)
		}
	}
}

// TestKeysCannotEvictAuditEventsOfAdministrators checks that the two kinds of callers share no
// pool. The state machine's tests show that an event evicts only events of its own pool.
func TestKeysCannotEvictAuditEventsOfAdministrators(t *testing.T) {
	t.Parallel()
	w := newAuditWorld(t)
	key, _ := createKey(w, orgKeys, apitest.Object{"fullAccess": true})
	for _, token := range []string{key, w.Acme.AppToken, w.Acme.Owner} {
		w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/resetroles", Token: token})
		w.OK(apitest.Call{Method: "DELETE", Path: "/acme/shop/things?ql=select+*", Token: token})
		w.Request(apitest.Call{Path: "/acme/shop/credentials", Token: token})
	}
	auditEvents(w, acmeAudit) // Reading the log stores the queued events.
	v, err := w.Node.View(t.Context(), entity.Management)
	if err != nil {
		t.Fatal(err)
	}
	defer v.Close()
	seqs, err := storage.AuditSeqs(v, nil, math.MaxUint64, math.MaxInt)
	if err != nil {
		t.Fatal(err)
	}
	pools := map[string]uint{} // set of pools, by actor type
	for _, seq := range seqs {
		e, err := storage.ReadAuditEvent(v, seq)
		if err != nil {
			t.Fatal(err)
		}
		pools[e.ActorType] |= 1 << e.Pool
	}
	if keys, clients := pools["api_key"], pools["application_client"]; keys == 0 || clients == 0 || (keys|clients)&pools["admin"] != 0 {
		t.Errorf("pools by actor type: %v", pools)
	}
	checkStored(w, entity.Management)
}

func TestApplyDoesNotMoveProviderSecrets(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	const app = "/management/orgs/acme/apps/shop"
	provider := func(issuer, client string) apitest.Object {
		return apitest.Object{"issuer": issuer, "client_ids": []string{client}}
	}
	apply := func(corporate, public apitest.Object) apitest.Call {
		providers := apitest.Object{"corporate": corporate, "public": public}
		return apitest.Call{Method: "PUT", Path: app + "/config", Token: w.Acme.Owner, Body: apitest.Object{"version": 1, "access": "open", "auth": apitest.Object{"providers": providers}}}
	}
	const first, second = "https://accounts.google.com", "https://login.example.com"
	stored := provider(first, "a")
	stored["client_secret"] = "hush-hush"
	w.OK(apitest.Call{Method: "POST", Path: app + "/sia-provider?provider_key=corporate", Token: w.Acme.Owner, Body: stored})
	w.OK(apply(provider(first, "b"), provider(first, "a")))
	w.OK(apply(provider(first, "b"), provider(second, "a")))
	if a := w.Rejected(resttest.IllegalArgument, apply(provider(second, "b"), provider(second, "a"))); !strings.Contains(a.Text, "stored secret") {
		t.Errorf("changed issuer: %s", a.Text)
	}
}
