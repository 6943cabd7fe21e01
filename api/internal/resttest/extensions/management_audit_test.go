package extensions_test

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/ext/audit"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/storage/entity"
)

const acmeAudit, otherAudit, systemAudit = "/management/orgs/acme/audit?", "/management/orgs/other/audit?", "/system/audit?"

// auditEvents returns all pages of events as the superuser sees them. The path ends with a query.
func auditEvents(w *apitest.World, path string) (all []audit.Event) {
	w.T.Helper()
	for cursor := ""; ; {
		var page struct {
			Data   []audit.Event
			Cursor string
		}
		if err := json.Unmarshal([]byte(w.OK(apitest.Call{Path: path + cursor, Token: w.Super}).Text), &page); err != nil {
			w.T.Fatal(err)
		}
		if all = append(all, page.Data...); page.Cursor == "" {
			return all
		}
		cursor = "&cursor=" + page.Cursor
	}
}

// behindProxy lets a test choose the client's address with X-Forwarded-For.
func behindProxy(c *server.Config) {
	c.API.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
}

// newAuditWorld starts a single node behind a proxy. Reading the log stores only the queued events
// of the node that serves the read, so these tests must not use a forwarding node.
func newAuditWorld(t *testing.T) *apitest.World {
	t.Helper()
	return apitest.NewWorldWith(t, apitest.Options{Direct: true, Config: behindProxy})
}

func fromAddress(address string, c apitest.Call) apitest.Call {
	c.Header = map[string]string{"X-Forwarded-For": address}
	return c
}

// TestAuditLogRecordsRequests sends each request from its own address, and compares the events of
// that address with "action result actor-type target detail".
func TestAuditLogRecordsRequests(t *testing.T) {
	t.Parallel()
	w := newAuditWorld(t)
	const shop, managed, secret = "/acme/shop", "/management/orgs/acme/apps/shop", "mistyped-s3cret"
	type (
		request = apitest.Call
		body    = map[string]any
	)
	owner := func(method, path string, b any) request {
		return request{Method: method, Path: path, Token: w.Acme.Owner, Body: b}
	}
	signIn := func(name, password string) request {
		return request{Method: "POST", Path: "/management/token", Body: body{"grant_type": "password", "username": name, "password": password}}
	}
	clientGrant := func(secret string) request {
		return request{Method: "POST", Path: shop + "/token", Body: body{"grant_type": "client_credentials", "client_id": apitest.ClientID(w.Acme.App), "client_secret": secret}}
	}
	w.OK(owner("POST", shop+"/items", `[{"name":"a"},{"name":"b"},{"name":"c"}]`))
	w.OK(owner("POST", shop+"/groups", body{"path": "staff"}))
	key := w.OK(owner("POST", managed+"/keys", body{"name": "ci", "fullAccess": true}))
	leaked := w.OK(owner("POST", managed+"/keys", body{"name": "leaked", "fullAccess": true})).Str("data", "key")
	cases := []struct {
		log     string
		request request
		want    string
	}{
		{acmeAudit, signIn("acmeowner", apitest.Password), "signin success admin acmeowner password"},
		{acmeAudit, signIn("ACMEowner", secret), "signin failure guest acmeowner password"},
		{systemAudit, signIn(secret, "acmeowner"), "signin failure guest password"},
		{systemAudit, signIn(apitest.SuperuserName, secret), "signin failure guest root password"},
		{systemAudit, request{Path: "/system/tasks", Basic: "root:" + secret}, "signin failure guest root basic"},
		{systemAudit, request{Path: "/status", Basic: secret + ":x"}, "signin failure guest basic"},
		{systemAudit, request{Path: "/system/tasks", Basic: "root:" + apitest.SuperuserPassword}, "signin success superuser root basic"},
		{systemAudit, request{Method: "POST", Path: "/management/token", Body: body{"grant_type": "authorization_code", "code": secret}}, "signin failure guest authorization_code"},
		{acmeAudit, request{Path: "/management/users/acmeowner", Basic: "root:" + apitest.SuperuserPassword}, "signin success superuser acmeowner token"},
		{acmeAudit, request{Path: shop + "/items", Basic: w.Acme.App}, "signin success application_client acme/shop client_credentials"},
		{acmeAudit, request{Path: shop + "/items?client_id=" + apitest.ClientID(w.Acme.Client) + "&client_secret=" + secret}, "signin failure guest acme client_credentials"},
		{acmeAudit, clientGrant(apitest.ClientSecret(w.Acme.App)), "signin success application_client acme/shop client_credentials"},
		{acmeAudit, clientGrant(secret), "signin failure guest acme/shop client_credentials"},

		{acmeAudit, owner("POST", shop+"/roles", body{"name": "editor"}), "role.create success admin /roles editor"},
		{acmeAudit, owner("POST", shop+"/roles/editor/permissions?access_token="+w.Acme.Owner, body{"permission": "delete:/**"}), "role.permissions success admin /roles/editor/permissions grant delete:/**"},
		{acmeAudit, owner("POST", shop+"/Role/editor/users/lee", nil), "user.roles success admin /Role/editor/users/lee"},
		{acmeAudit, owner("POST", shop+"/groups/staff/users/lee", nil), "group.members success admin /groups/staff/users/lee"},
		{acmeAudit, owner("PUT", shop, body{"accesstokenttl": 1000000}), "application.update success admin accesstokenttl"},
		{acmeAudit, owner("POST", shop+"/items/_settings", body{"fields": "all"}), "collection.settings success admin /items/_settings"},
		{acmeAudit, owner("POST", shop+"/_batch", `{"operations":[{"method":"DELETE","path":"/items/a"},{"method":"DELETE","path":"/items/b"}]}`), "entities.delete success admin /_batch"},
		{acmeAudit, owner("PUT", shop+"/items?ql=select+*", body{"text": secret}), "entities.update success admin /items"},
		{acmeAudit, owner("DELETE", shop+"/items;ql=name='"+secret+"'", nil), "entities.delete success admin /items"},
		{acmeAudit, owner("POST", shop+"/items/_clear", nil), "collection.clear success admin /items/_clear"},
		{acmeAudit, owner("PUT", managed+"/config", `{"version":1,"access":"open","autoCreateCollections":false}`), "application.apply success admin /management/orgs/acme/apps/shop/config auth.tokenTtl autoCreateCollections"},
		{acmeAudit, owner("PUT", managed+"/branding", body{"displayName": "Shop"}), "application.branding success admin /management/orgs/acme/apps/shop/branding"},
		{acmeAudit, owner("PUT", managed+"/functions/secrets/KEY", body{"value": secret}), "functions.secret.set success admin /management/orgs/acme/apps/shop/functions/secrets/KEY"},
		{acmeAudit, owner("GET", managed+"/credentials", nil), "credentials.read success admin /management/orgs/acme/apps/shop/credentials"},
		{acmeAudit, owner("GET", shop+"/export", nil), "export.create success admin /export without password hashes"},
		{acmeAudit, owner("GET", shop+"/export?credentials=true", nil), "export.create denied admin with password hashes"},
		{acmeAudit, request{Path: shop + "/export?credentials=true", Token: w.Super}, "export.create success superuser /export with password hashes"},
		{acmeAudit, owner("POST", "/management/orgs/acme/apps", body{"name": "shop"}), "application.create failure admin"},
		{systemAudit, request{Path: "/system/backup", Token: w.Super}, "backup.download success superuser /system/backup with password hashes"},
		{systemAudit, request{Method: "PUT", Path: "/system/cluster/nodes/" + secret + "/drain", Token: w.Super}, "cluster.drain failure superuser"},

		{acmeAudit, request{Method: "POST", Path: shop + "/resetroles", Token: key.Str("data", "key")}, "role.reset success api_key /resetroles\nsignin success api_key ci api_key"},
		{acmeAudit, owner("DELETE", managed+"/keys/"+key.Str("data", "id"), nil), "key.revoke success admin " + key.Str("data", "id") + " ci: full access"},
		{acmeAudit, owner("DELETE", "/management/users/me/sessions/others", nil), "admin.revoke success admin acmeowner"},

		{systemAudit, owner("GET", "/system/backup", nil), "backup.download denied admin"},
		{acmeAudit, request{Method: "POST", Path: managed + "/credentials", Token: w.Other.Owner}, "credentials.rotate denied admin"},
		{acmeAudit, request{Path: acmeAudit, Token: w.Other.Owner}, "access denied admin"},
		{acmeAudit, request{Path: shop + "/items", Token: w.Other.AppToken}, "access denied application_client"},
		{acmeAudit, request{Method: "POST", Path: shop + "/items/_clear", Token: w.Acme.User}, "collection.clear denied user /items"},

		{systemAudit, owner("POST", shop+"/devices", body{"name": "d"}), ""},
		{systemAudit, owner("DELETE", shop+"/devices/d", nil), ""},
		{systemAudit, owner("PUT", managed+"/config?dryRun=true", `{"version":1,"access":"open","autoCreateCollections":true}`), ""},
		{systemAudit, request{Method: "POST", Path: managed + "/credentials"}, ""},
		{systemAudit, request{Path: "/management/users/acmeowner/activate?token=" + secret}, ""},
		{systemAudit, request{Path: "/management/me", Token: secret}, ""},

		{acmeAudit, request{Path: managed + "/credentials", Token: leaked}, "credentials.read denied api_key\nsignin success api_key leaked api_key"},
		{acmeAudit, owner("PUT", shop+"/users/lee", body{"email": "a@example.org"}), "user.update success admin /users/lee email"},
		{acmeAudit, owner("PUT", shop+"/users/lee", body{"disabled": false}), "user.update success admin /users/lee disabled"},
		{acmeAudit, owner("POST", shop+"/_batch", `{"operations":[{"method":"PUT","path":"/users/lee","body":{"email":"b@example.org"}}]}`), "user.update success admin /_batch email"},
		{systemAudit, owner("PUT", shop+"/users/lee", body{"email": "b@example.org", "name": "Lee"}), ""},

		{acmeAudit, owner("PUT", shop+"/users/lee/password", body{"newpassword": secret}), "user.password success admin /users/lee/password"},
		{acmeAudit, request{Method: "PUT", Path: "/management/users/acmeowner/password", Body: body{"oldpassword": apitest.Password, "newpassword": secret}}, "admin.password success admin acmeowner"},
	}
	for i, c := range cases {
		address := fmt.Sprintf("192.0.2.%d", i+1)
		response := w.Request(fromAddress(address, c.request))
		var got []string
		for _, e := range auditEvents(w, c.log+"address="+address) {
			got = append(got, strings.Join(strings.Fields(fmt.Sprintln(e.Action, e.Result, e.Actor.Type, e.Target, e.Detail)), " "))
			if e.Count != 1 {
				t.Errorf("%s: recorded %d times", c.request.Path, e.Count)
			}
		}
		if strings.Join(got, "\n") != c.want {
			t.Errorf("%s %s: got events %q, want %q; response %d %.150q", c.request.Method, c.request.Path, got, c.want, response.Status, response.Text)
		}
	}
	everything := fmt.Sprint(auditEvents(w, systemAudit+"limit=1000"), w.Log.String())
	for _, s := range []string{secret, key.Str("data", "key"), apitest.Password, w.Acme.Owner, apitest.ClientSecret(w.Acme.App)} {
		if strings.Contains(everything, s) {
			t.Errorf("the audit log or the server's log contains %q", s)
		}
	}
	for _, e := range auditEvents(w, otherAudit+"limit=1000") {
		if e.Organization != w.Other.ID || strings.HasPrefix(e.Address, "192.0.2.") {
			t.Errorf("another organization can read %+v", e)
		}
	}

	all := auditEvents(w, acmeAudit+"limit=1000")
	if paged := auditEvents(w, acmeAudit+"limit=7"); !slices.Equal(paged, all) {
		t.Errorf("paging returned %d events, want the same %d as one page", len(paged), len(all))
	}
	for query, want := range map[string]int{
		"action=export": 3, "action=expo": 0, "action=export&result=denied": 1, "action=export&actor=ROOT": 1, "action=export&application=sandbox": 0, "action=export&application=shop": 3,
		"target=EDITOR": 2, "until=1": 0, "since=9000000000000": 0,
	} {
		if got := auditEvents(w, acmeAudit+query); len(got) != want {
			t.Errorf("%s: got %+v, want %d events", query, got, want)
		}
	}
	for _, query := range []string{"acton=signin", "limit=0", "cursor=x", "result=ok", "address=here", "since=today", "action=a&action=b"} {
		w.Rejected("400 illegal_argument", request{Path: acmeAudit + query, Token: w.Super})
	}
}

func TestFloodDoesNotDisplaceAuditEvents(t *testing.T) {
	t.Parallel()
	w := newAuditWorld(t)
	before := auditEvents(w, acmeAudit+"limit=1000")
	const attempts = 3 * entity.AuditEventsPerWindow
	for i := range attempts {
		guess := apitest.Call{Path: "/acme/shop/items", Basic: apitest.ClientID(w.Acme.App) + ":wrong"}
		w.Request(fromAddress("192.0.2.1", guess))
		w.Request(fromAddress(fmt.Sprintf("198.51.100.%d", i), guess))
		w.Request(apitest.Call{Method: "DELETE", Path: fmt.Sprintf("/acme/shop/c%ds?ql=select+*", i), Token: w.Acme.User})
	}
	after := auditEvents(w, acmeAudit+"limit=1000")
	if added := len(after) - len(before); added != 2*(entity.AuditEventsPerWindow+1) || !slices.Equal(after[added:], before) {
		t.Fatalf("%d events became %d: %+v", len(before), len(after), after)
	}
	var failures uint64
	for _, e := range auditEvents(w, acmeAudit+"action=signin&result=failure") {
		failures += e.Count
	}
	if failures != 2*attempts {
		t.Errorf("counted %d failed sign-ins, want %d", failures, 2*attempts)
	}
}

func TestForwardedRequestIsAuditedOnce(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorldWith(t, apitest.Options{Forward: true, Config: behindProxy})
	w.OK(fromAddress("192.0.2.7", apitest.Call{Method: "POST", Path: "/acme/shop/roles", Token: w.Acme.Owner, Body: `{"name":"editor"}`}))
	var got []audit.Event
	waittest.Until(t, "the event is stored", func() bool {
		got = auditEvents(w, acmeAudit+"action=role.create")
		return len(got) > 0
	})
	if len(got) != 1 || got[0].Address != "192.0.2.7" || got[0].Count != 1 {
		t.Errorf("got %+v, want one event with the client's address", got)
	}
}
