package extensions_test

import (
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
)

func signInPin(name, pin string) apitest.Call {
	return apitest.Call{Method: "POST", Path: "/acme/shop/token", Body: apitest.Object{"grant_type": "pin", "username": name, "pin": pin}}
}

// TestPasswordChangeRevokesTokens verifies that a password change revokes stolen tokens of both
// application users and admin users.
func TestPasswordChangeRevokesTokens(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	user := apitest.Call{Path: "/acme/shop/users/me"}
	admin := apitest.Call{Path: "/management/me"}
	with := func(c apitest.Call, token string) apitest.Call { c.Token = token; return c }
	const path, adminPath = "/acme/shop/users/lee/password", "/management/users/acmeowner/password"

	// Each password change revokes all of the user's tokens except the one that authorized it.
	own, next := w.UserToken("acme/shop", "lee", "pw4lee"), "pw4lee"
	for _, password := range []string{"second-one", "third-one"} {
		stolen := w.UserToken("acme/shop", "lee", next)
		w.OK(apitest.Call{Method: "PUT", Path: path, Token: own, Body: apitest.Object{"oldpassword": next, "newpassword": password}})
		w.Rejected(resttest.AuthInvalid, with(user, stolen))
		w.OK(with(user, own))
		next = password
		w.OK(with(user, w.UserToken("acme/shop", "lee", next)))
	}
	w.Rejected(resttest.AuthInvalid, with(user, w.Acme.User))
	// If the request that changes the password carries no access token, all of the user's tokens
	// are revoked.
	w.OK(apitest.Call{Method: "PUT", Path: path, Body: apitest.Object{"oldpassword": next, "newpassword": "fourth-one"}})
	w.Rejected(resttest.AuthInvalid, with(user, own))

	// Neither a failed change nor another user's change revokes any token.
	own = w.UserToken("acme/shop", "lee", "fourth-one")
	w.Rejected("400 auth_invalid_username_or_password", apitest.Call{Method: "PUT", Path: path, Token: own, Body: apitest.Object{"oldpassword": "x", "newpassword": "y-long-enough"}})
	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/users", Token: w.Acme.Owner, Body: apitest.Object{"username": "bo", "password": "pw4bo"}})
	w.OK(apitest.Call{Method: "PUT", Path: "/acme/shop/users/bo/password", Token: own, Body: apitest.Object{"oldpassword": "pw4bo", "newpassword": "pw4bo2"}})
	w.OK(with(user, own))

	// A change by an administrator revokes all tokens and clears the PIN.
	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/users/lee/setpin", Token: w.Acme.Owner, Body: apitest.Object{"pin": "1234"}})
	w.OK(signInPin("lee", "1234"))
	w.OK(apitest.Call{Method: "PUT", Path: path, Token: w.Acme.Owner, Body: apitest.Object{"newpassword": "fifth-one"}})
	w.Rejected(resttest.AuthInvalid, with(user, own))
	w.Rejected(resttest.InvalidGrant, signInPin("lee", "1234"))
	w.Rejected(resttest.InvalidGrant, signInPin("lee", ""))
	w.Rejected(resttest.ResourceNotFound, apitest.Call{Method: "POST", Path: "/acme/shop/users/lee/sendpin", Token: w.Acme.Owner})
	w.OK(with(admin, w.Acme.Owner))

	stolen := w.Login("acmeowner", apitest.Password)
	w.OK(apitest.Call{Method: "PUT", Path: adminPath, Token: w.Acme.Owner, Body: apitest.Object{"oldpassword": apitest.Password, "newpassword": "second-one"}})
	w.Rejected(resttest.AuthInvalid, with(admin, stolen))
	w.OK(with(admin, w.Acme.Owner))
	w.OK(apitest.Call{Method: "PUT", Path: "/management/users/acmeowner", Token: w.Acme.Owner, Body: apitest.Object{"oldpassword": "second-one", "newpassword": "third-one"}})
	w.OK(with(admin, w.Acme.Owner))
	w.OK(apitest.Call{Method: "PUT", Path: adminPath, Token: w.Super, Body: apitest.Object{"newpassword": "fourth-one"}})
	w.Rejected(resttest.AuthInvalid, with(admin, w.Acme.Owner))
	w.OK(with(admin, w.Super))
}

// TestSettingPinRequiresPassword verifies that setting a PIN is protected like a password change,
// because a PIN is sufficient to sign in.
func TestSettingPinRequiresPassword(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	const wrong = "400 auth_invalid_username_or_password"
	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/users", Token: w.Acme.Owner, Body: apitest.Object{"username": "bo", "email": "bo@example.org", "password": "pw4bo", "pin": "4321"}})
	w.OK(signInPin("bo", "4321"))
	set := func(user string, body apitest.Object) apitest.Call {
		return apitest.Call{Method: "POST", Path: "/acme/shop/users/" + user + "/setpin", Token: w.Acme.User, Body: body}
	}
	// Even a user with all permissions cannot set another user's PIN.
	w.Rejected(wrong, set("bo", apitest.Object{"pin": "1234"}))
	w.Rejected(wrong, set("bo", apitest.Object{"pin": "1234", "password": "pw4bo"}))
	w.Rejected(wrong, set("nobody", apitest.Object{"pin": "1234", "password": "pw4bo"}))
	w.Rejected(wrong, set("lee", apitest.Object{"pin": "1234"}))
	w.Rejected(wrong, set("me", apitest.Object{"pin": "1234", "password": "pw4bo"}))
	w.OK(signInPin("bo", "4321"))
	w.Rejected(resttest.Unauthorized, apitest.Call{Method: "POST", Path: "/acme/shop/users/bo/sendpin", Token: w.Acme.User})
	w.Rejected(resttest.Unauthorized, apitest.Call{Method: "POST", Path: "/acme/shop/users/nobody/sendpin", Token: w.Acme.User})
	w.OK(set("me", apitest.Object{"pin": "1234", "password": "pw4lee"}))
	w.OK(set("lee", apitest.Object{"pin": "1235", "password": "pw4lee"}))
	w.OK(signInPin("lee", "1235"))
	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/users/me/sendpin", Token: w.Acme.User})
	w.Emails.Take(t, "user-pin", "lee@example.org")
	for _, command := range []string{"setpin?pin=1&password=pw4lee", "sendpin"} {
		w.Rejected("405 unsupported_service_operation", apitest.Call{Path: "/acme/shop/users/me/" + command, Token: w.Acme.User})
	}
}

// TestKeepTokens verifies that with KeepTokens, tokens survive a password change as in Usergrid,
// but a reset by email still revokes them.
func TestKeepTokens(t *testing.T) {
	t.Parallel()
	w := apitest.NewEmptyWorld(t, t.TempDir(), func(c *accounts.Config) { c.KeepTokens, c.PinSignIn = true, false })
	w.Acme = w.NewOrg("acme")
	own := w.Acme.User
	w.OK(apitest.Call{Method: "PUT", Path: "/acme/shop/users/lee/password", Body: apitest.Object{"oldpassword": "pw4lee", "newpassword": "second-one"}})
	w.OK(apitest.Call{Method: "PUT", Path: "/acme/shop/users/lee/password", Token: w.Acme.Owner, Body: apitest.Object{"newpassword": "third-one"}})
	w.OK(apitest.Call{Path: "/acme/shop/users/me", Token: own})
	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/users/resetpw", Body: apitest.Object{"email": "lee"}})
	token := resttest.TokenIn(w.Emails.Take(t, "user-password-reset", "lee@example.org"))
	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/users/lee/resetpw", Token: own, Body: apitest.Object{"token": token, "password1": "fourth-one", "password2": "fourth-one"}})
	w.Rejected(resttest.AuthInvalid, apitest.Call{Path: "/acme/shop/users/me", Token: own})

	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/users/lee/setpin", Token: w.Acme.Owner, Body: apitest.Object{"pin": "1234"}})
	w.Rejected(resttest.InvalidGrant, signInPin("lee", "1234")) // PIN sign-in is disabled.
}
