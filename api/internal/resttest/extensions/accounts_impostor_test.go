package extensions_test

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

// impostorToken creates a user with the given UUID in another tenant, and returns the user's token.
func impostorToken(w *apitest.World, id string) string {
	w.T.Helper()
	path := "/other/shop/users/" + id
	w.OK(apitest.Call{Method: "PUT", Path: path, Token: w.Other.Owner, Body: apitest.Object{"username": "impostor"}})
	return w.OK(apitest.Call{Path: path + "/token", Token: w.Other.Owner}).Str("access_token")
}

func TestUserOfAnotherApplicationWithTheSameUUIDIsRejected(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	const me = "/acme/shop/users/me"
	token := impostorToken(w, w.OK(apitest.Call{Path: me, Token: w.Acme.User}).Str("entities", 0, "uuid"))
	for _, suffix := range []string{"", "?expand=uuid@users", "/_sessions", "/_mfa", "/_passkeys", "/_providers"} {
		w.Rejected("401 unauthorized", apitest.Call{Path: me + suffix, Token: token})
	}
	probe := apitest.Object{"method": "GET", "path": "/users/me", "if": "username = 'lee'"}
	w.Rejected("401 unauthorized", apitest.Call{Method: "POST", Path: "/acme/shop/_batch", Token: token, Body: apitest.Object{"operations": []apitest.Object{probe}}})
}

func TestUserWithTheUUIDOfAnAdministratorIsAuditedAsAnOutsider(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorldWith(t, apitest.Options{Direct: true}) // An audit log read includes only the queued events of its own node.
	const admin = "/management/users/acmeowner"
	token := impostorToken(w, w.OK(apitest.Call{Path: admin, Token: w.Acme.Owner}).Str("data", "uuid"))
	w.Rejected("400 illegal_argument", apitest.Call{Method: "PUT", Path: admin + "/password", Token: token, Body: apitest.Object{}})
	if a := w.OK(apitest.Call{Path: "/management/orgs/acme/audit?actor=impostor", Token: w.Acme.Owner}); a.Str("data", 0, "action") != "" {
		t.Errorf("the invalid request of an outsider was recorded: %s", a.Text)
	}
}

func TestUserOfAnotherApplicationDoesNotShareIdempotencyKeys(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	order := apitest.Call{Method: "POST", Path: "/acme/shop/orders", Token: w.Acme.User, Body: apitest.Object{"item": "milk"}, Header: map[string]string{"Idempotency-Key": "order-0123456789abcdef"}}
	w.OK(order)
	order.Token = impostorToken(w, w.Acme.UserID)
	w.Rejected("401 unauthorized", order)
}

// TestUUIDOfAnotherCallerGrantsNothing gives a user the UUID of each kind of caller in turn.
func TestUUIDOfAnotherCallerGrantsNothing(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	for _, id := range []string{w.Acme.UserID, w.Acme.OwnerID, w.Acme.ID, w.Acme.AppID} {
		token := impostorToken(w, id)
		for _, request := range []string{
			"GET /management/users/acmeowner", "GET /management/users/acmeowner/sessions", "GET /management/users/acmeowner/_mfa",
			"PUT /management/users/acmeowner/revoketokens", "GET /management/orgs/acme", "GET /management/orgs/acme/apps/shop/credentials",
			"GET /acme/shop/users/lee", "GET /acme/shop/users/lee/_sessions", "GET /acme/shop/users/lee/_mfa", "PUT /acme/shop/users/lee/revoketokens",
			"GET /acme/shop/users/_changes", "GET /acme/shop/_teams",
		} {
			method, path, _ := strings.Cut(request, " ")
			w.Rejected("401 unauthorized", apitest.Call{Method: method, Path: path, Token: token})
		}
		w.OK(apitest.Call{Method: "DELETE", Path: "/other/shop/users/" + id, Token: w.Other.Owner})
	}
}

func TestAdministratorsAndClientsAreNotTheUserWithTheirUUID(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	for id, token := range map[string]string{w.Acme.OwnerID: w.Acme.Owner, w.Acme.ID: w.Acme.ClientToken, w.Acme.AppID: w.Acme.AppToken} {
		w.OK(apitest.Call{Method: "PUT", Path: "/acme/shop/users/" + id, Token: token, Body: apitest.Object{"username": "twin-" + id}})
		w.Rejected("404 service_resource_not_found", apitest.Call{Path: "/acme/shop/users/me", Token: token})
		w.Rejected("401 unauthorized", apitest.Call{Method: "POST", Path: "/acme/shop/users/" + id + "/_mfa", Token: token, Body: apitest.Object{}})
	}
}
