package resttest_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/waittest"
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
	w.Rejected(arg, followLink(strings.TrimPrefix(link, w.URL), object{"password": "guessed"}))
	w.Rejected("400 account_exists", w.provider("victim", address))

	// If the attacker moves the account to another address, the victim gets a separate account.
	w.OK(call{Method: "PUT", Path: shopUsers + "/me", Token: w.OK(signInUser("ana")).Str("access_token"), Body: object{"email": "eve@example.org"}})
	w.OK(followLink(pathOf(w.world, w.Emails.Take(t, "user-address", "eve@example.org").Link), object{"password": password}))
	if w.OK(w.provider("victim", address)).Str("user", "uuid") == prepared {
		t.Error("the victim signed in to the attacker's account")
	}
}

func TestClaimUnlinksDevicesAndCancelsAddressChange(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	devices := func(user string) int {
		return len(w.OK(call{Path: shopUsers + "/" + user + "/devices", Token: w.Acme.Owner}).Each("entities", "uuid"))
	}
	w.OK(call{Method: "POST", Path: shopUsers + "/me/devices", Token: w.Acme.User, Body: object{"name": "unrelated"}})
	for how, claim := range map[string]func(address string){
		"reset": func(address string) { resetPassword(w.world, address, "pw4victim") },
		"code":  func(address string) { w.OK(emailCodeGrant(w.world, address)) },
		"verification": func(address string) {
			w.OK(followLink(pathOf(w.world, w.Emails.Take(t, "user-address", address).Link), object{"password1": "pw4victim", "password2": "pw4victim"}))
		},
	} {
		address := how + "@example.org"
		w.OK(call{Method: "POST", Path: shopUsers, Body: object{"username": address, "email": address, "password": password}})
		w.OK(call{Path: shopUsers + "/" + address + "/reactivate"})
		token := w.OK(signInUser(address)).Str("access_token")
		for i := range 70 { // The devices exceed the limits of one command on both their number and their size.
			w.OK(call{Method: "POST", Path: shopUsers + "/me/devices", Token: token, Body: object{"name": fmt.Sprint(how, i), "padding": strings.Repeat("x", 20_000)}})
		}
		w.OK(call{Method: "PUT", Path: shopUsers + "/me", Token: token, Body: object{"email": "eve-" + address}})
		pending := pathOf(w.world, w.Emails.Take(t, "user-address", "eve-"+address).Link)
		claim(address)
		if devices(address) != 0 {
			t.Errorf("%s: the attacker's devices are still linked", how)
		}
		if got := w.OK(call{Path: shopUsers + "/" + address, Token: w.Acme.Owner}).Str("entities", 0, "email"); got != address {
			t.Errorf("%s: email is %q, want %q", how, got, address)
		}
		w.Rejected(arg, followLink(pending, object{"stranger": true}))
	}
	w.OK(call{Method: "PUT", Path: shopUsers + "/lee", Token: w.Acme.Owner, Body: object{"proven": true}})
	w.OK(emailCodeGrant(w.world, "lee@example.org"))
	if devices("lee") != 1 {
		t.Error("a device was unlinked from an account that was not claimed")
	}
}

// TestResetUnlinksMoreDevicesThanOneCommand verifies that a task removes the remaining links.
func TestResetUnlinksMoreDevicesThanOneCommand(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	for i := range 12 {
		w.OK(call{Method: "POST", Path: shopUsers + "/me/devices", Token: w.Acme.User, Body: object{"name": fmt.Sprint("old", i), "padding": strings.Repeat("x", 900_000)}})
	}
	resetPassword(w.world, "lee@example.org", "pw4victim")
	w.OK(call{Method: "POST", Path: shopUsers + "/lee/devices", Token: w.Acme.Owner, Body: object{"name": "new"}})
	waittest.Until(t, "the task has finished", func() bool {
		return !strings.Contains(w.OK(call{Path: "/management/orgs/acme/apps/shop/tasks", Token: w.Acme.Owner}).Text, entity.TaskUnlinkDevices)
	})
	if a := w.OK(call{Path: shopUsers + "/lee/devices", Token: w.Acme.Owner}); fmt.Sprint(a.Each("entities", "name")) != "[new]" {
		t.Errorf("linked devices are %v, want only the new one", a.Each("entities", "name"))
	}
}
