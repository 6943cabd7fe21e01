package accounts_test

import (
	"strings"
	"testing"
)

func TestConfirmationWithoutPasswordProvesNothing(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	setShopProperties(w.world, object{"registration_requires_email_confirmation": true})
	const address = "ana@example.org"
	prepared := registerUser(w.world, "ana").Str("entities", 0, "uuid")
	link := w.Emails.Take(t, "user-confirmation", address).Link
	w.OK(call{Path: pathOf(w.world, link) + "&password=" + strings.ReplaceAll(password, " ", "+")})
	w.Rejected("400 account_exists", w.provider("victim", address))
	w.OK(formOf(w.world, link, "password", ""))
	w.Rejected(arg, follow(strings.TrimPrefix(link, w.URL), object{"password": "guessed"}))
	w.Rejected("400 account_exists", w.provider("victim", address))

	// If the attacker moves the account to another address, the victim gets a separate account.
	w.OK(call{Method: "PUT", Path: shopUsers + "/me", Token: w.OK(signInUser("ana")).Str("access_token"), Body: object{"email": "eve@example.org"}})
	w.OK(follow(pathOf(w.world, w.Emails.Take(t, "user-address", "eve@example.org").Link), object{"password": password}))
	if w.OK(w.provider("victim", address)).Str("user", "uuid") == prepared {
		t.Error("the victim signed in to the attacker's account")
	}
}
