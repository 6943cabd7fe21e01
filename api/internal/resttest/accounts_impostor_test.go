package resttest_test

import (
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

// impostorToken creates a user with the given UUID in another tenant, and returns the user's token.
func impostorToken(w *world, id string) string {
	w.T.Helper()
	path := "/other/shop/users/" + id
	w.OK(call{Method: "PUT", Path: path, Token: w.Other.Owner, Body: object{"username": "impostor"}})
	return w.OK(call{Path: path + "/token", Token: w.Other.Owner}).Str("access_token")
}

func TestUserOfAnotherApplicationWithTheSameUUIDIsRejected(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	const me = "/acme/shop/users/me"
	token := impostorToken(w, w.OK(call{Path: me, Token: w.Acme.User}).Str("entities", 0, "uuid"))
	for _, suffix := range []string{"", "?expand=uuid@users", "/_sessions", "/_mfa", "/_passkeys", "/_providers"} {
		w.Rejected("401 unauthorized", call{Path: me + suffix, Token: token})
	}
	probe := object{"method": "GET", "path": "/users/me", "if": "username = 'lee'"}
	w.Rejected("401 unauthorized", call{Method: "POST", Path: "/acme/shop/_batch", Token: token, Body: object{"operations": []object{probe}}})
}

func TestUserWithTheUUIDOfAnAdministratorIsAuditedAsAnOutsider(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorldWith(t, apitest.Options{Direct: true}) // An audit log read includes only the queued events of its own node.
	const admin = "/management/users/acmeowner"
	token := impostorToken(w, w.OK(call{Path: admin, Token: w.Acme.Owner}).Str("data", "uuid"))
	w.Rejected("400 illegal_argument", call{Method: "PUT", Path: admin + "/password", Token: token, Body: object{}})
	if a := w.OK(call{Path: "/management/orgs/acme/audit?actor=impostor", Token: w.Acme.Owner}); a.Str("data", 0, "action") != "" {
		t.Errorf("the invalid request of an outsider was recorded: %s", a.Text)
	}
}
