package resttest_test

import (
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/accounts"
)

func signInPin(name, pin string) call {
	return call{Method: "POST", Path: "/acme/shop/token", Body: object{"grant_type": "pin", "username": name, "pin": pin}}
}

// TestPasswordChangeRevokesTokens verifies that a password change revokes stolen tokens of both
// application users and admin users.
func TestPasswordChangeRevokesTokens(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	user := call{Path: "/acme/shop/users/me"}
	admin := call{Path: "/management/me"}
	with := func(c call, token string) call { c.Token = token; return c }
	const path, adminPath = "/acme/shop/users/lee/password", "/management/users/acmeowner/password"

	// Each password change revokes all of the user's tokens except the one that authorized it.
	own, next := w.UserToken("acme/shop", "lee", "pw4lee"), "pw4lee"
	for _, password := range []string{"second-one", "third-one"} {
		stolen := w.UserToken("acme/shop", "lee", next)
		w.OK(call{Method: "PUT", Path: path, Token: own, Body: object{"oldpassword": next, "newpassword": password}})
		w.Rejected(revoked, with(user, stolen))
		w.OK(with(user, own))
		next = password
		w.OK(with(user, w.UserToken("acme/shop", "lee", next)))
	}
	w.Rejected(revoked, with(user, w.Acme.User))
	// If the request that changes the password carries no access token, all of the user's tokens
	// are revoked.
	w.OK(call{Method: "PUT", Path: path, Body: object{"oldpassword": next, "newpassword": "fourth-one"}})
	w.Rejected(revoked, with(user, own))

	// Neither a failed change nor another user's change revokes any token.
	own = w.UserToken("acme/shop", "lee", "fourth-one")
	w.Rejected("400 auth_invalid_username_or_password", call{Method: "PUT", Path: path, Token: own, Body: object{"oldpassword": "x", "newpassword": "y-long-enough"}})
	w.OK(call{Method: "POST", Path: "/acme/shop/users", Token: w.Acme.Owner, Body: object{"username": "bo", "password": "pw4bo"}})
	w.OK(call{Method: "PUT", Path: "/acme/shop/users/bo/password", Token: own, Body: object{"oldpassword": "pw4bo", "newpassword": "pw4bo2"}})
	w.OK(with(user, own))

	// A change by an administrator revokes all tokens and clears the PIN.
	w.OK(call{Method: "POST", Path: "/acme/shop/users/lee/setpin", Token: w.Acme.Owner, Body: object{"pin": "1234"}})
	w.OK(signInPin("lee", "1234"))
	w.OK(call{Method: "PUT", Path: path, Token: w.Acme.Owner, Body: object{"newpassword": "fifth-one"}})
	w.Rejected(revoked, with(user, own))
	w.Rejected(grant, signInPin("lee", "1234"))
	w.Rejected(grant, signInPin("lee", ""))
	w.Rejected(missing, call{Method: "POST", Path: "/acme/shop/users/lee/sendpin", Token: w.Acme.Owner})
	w.OK(with(admin, w.Acme.Owner))

	stolen := w.Login("acmeowner", password)
	w.OK(call{Method: "PUT", Path: adminPath, Token: w.Acme.Owner, Body: object{"oldpassword": password, "newpassword": "second-one"}})
	w.Rejected(revoked, with(admin, stolen))
	w.OK(with(admin, w.Acme.Owner))
	w.OK(call{Method: "PUT", Path: "/management/users/acmeowner", Token: w.Acme.Owner, Body: object{"oldpassword": "second-one", "newpassword": "third-one"}})
	w.OK(with(admin, w.Acme.Owner))
	w.OK(call{Method: "PUT", Path: adminPath, Token: w.Super, Body: object{"newpassword": "fourth-one"}})
	w.Rejected(revoked, with(admin, w.Acme.Owner))
	w.OK(with(admin, w.Super))
}

// TestSettingPinRequiresPassword verifies that setting a PIN is protected like a password change,
// because a PIN is sufficient to sign in.
func TestSettingPinRequiresPassword(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	const wrong = "400 auth_invalid_username_or_password"
	w.OK(call{Method: "POST", Path: "/acme/shop/users", Token: w.Acme.Owner, Body: object{"username": "bo", "email": "bo@example.org", "password": "pw4bo", "pin": "4321"}})
	w.OK(signInPin("bo", "4321"))
	set := func(user string, body object) call {
		return call{Method: "POST", Path: "/acme/shop/users/" + user + "/setpin", Token: w.Acme.User, Body: body}
	}
	// Even a user with all permissions cannot set another user's PIN.
	w.Rejected(wrong, set("bo", object{"pin": "1234"}))
	w.Rejected(wrong, set("bo", object{"pin": "1234", "password": "pw4bo"}))
	w.Rejected(wrong, set("nobody", object{"pin": "1234", "password": "pw4bo"}))
	w.Rejected(wrong, set("lee", object{"pin": "1234"}))
	w.Rejected(wrong, set("me", object{"pin": "1234", "password": "pw4bo"}))
	w.OK(signInPin("bo", "4321"))
	w.Rejected(no, call{Method: "POST", Path: "/acme/shop/users/bo/sendpin", Token: w.Acme.User})
	w.Rejected(no, call{Method: "POST", Path: "/acme/shop/users/nobody/sendpin", Token: w.Acme.User})
	w.OK(set("me", object{"pin": "1234", "password": "pw4lee"}))
	w.OK(set("lee", object{"pin": "1235", "password": "pw4lee"}))
	w.OK(signInPin("lee", "1235"))
	w.OK(call{Method: "POST", Path: "/acme/shop/users/me/sendpin", Token: w.Acme.User})
	w.Emails.Take(t, "user-pin", "lee@example.org")
	for _, command := range []string{"setpin?pin=1&password=pw4lee", "sendpin"} {
		w.Rejected("405 unsupported_service_operation", call{Path: "/acme/shop/users/me/" + command, Token: w.Acme.User})
	}
}

// TestKeepTokens verifies that with KeepTokens, tokens survive a password change as in Usergrid,
// but a reset by email still revokes them.
func TestKeepTokens(t *testing.T) {
	t.Parallel()
	w := apitest.NewEmptyWorld(t, t.TempDir(), func(c *accounts.Config) { c.KeepTokens, c.PinSignIn = true, false })
	w.Acme = w.NewOrg("acme")
	own := w.Acme.User
	w.OK(call{Method: "PUT", Path: "/acme/shop/users/lee/password", Body: object{"oldpassword": "pw4lee", "newpassword": "second-one"}})
	w.OK(call{Method: "PUT", Path: "/acme/shop/users/lee/password", Token: w.Acme.Owner, Body: object{"newpassword": "third-one"}})
	w.OK(call{Path: "/acme/shop/users/me", Token: own})
	w.OK(call{Method: "POST", Path: "/acme/shop/users/resetpw", Body: object{"email": "lee"}})
	token := tokenIn(w.Emails.Take(t, "user-password-reset", "lee@example.org"))
	w.OK(call{Method: "POST", Path: "/acme/shop/users/lee/resetpw", Token: own, Body: object{"token": token, "password1": "fourth-one", "password2": "fourth-one"}})
	w.Rejected(revoked, call{Path: "/acme/shop/users/me", Token: own})

	w.OK(call{Method: "POST", Path: "/acme/shop/users/lee/setpin", Token: w.Acme.Owner, Body: object{"pin": "1234"}})
	w.Rejected(grant, signInPin("lee", "1234")) // PIN sign-in is disabled.
}
