package accounts_test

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
