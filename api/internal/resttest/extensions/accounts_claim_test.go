package extensions_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestConfirmationWithoutPasswordProvesNothing(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	resttest.SetShopProperties(w.World, apitest.Object{"registration_requires_email_confirmation": true})
	const address = "ana@example.org"
	prepared := resttest.RegisterUser(w.World, "ana").Str("entities", 0, "uuid")
	link := w.Emails.Take(t, "user-confirmation", address).Link
	w.OK(apitest.Call{Path: resttest.PathOf(w.World, link) + "&password=" + strings.ReplaceAll(apitest.Password, " ", "+")})
	w.Rejected("400 account_exists", w.provider("victim", address))
	w.OK(formOf(w.World, link, "password", ""))
	w.Rejected(resttest.IllegalArgument, followLink(strings.TrimPrefix(link, w.URL), apitest.Object{"password": "guessed"}))
	w.Rejected("400 account_exists", w.provider("victim", address))

	// If the attacker moves the account to another address, the victim gets a separate account.
	w.OK(apitest.Call{Method: "PUT", Path: resttest.ShopUsers + "/me", Token: w.OK(resttest.SignInUser("ana")).Str("access_token"), Body: apitest.Object{"email": "eve@example.org"}})
	w.OK(followLink(resttest.PathOf(w.World, w.Emails.Take(t, "user-address", "eve@example.org").Link), apitest.Object{"password": apitest.Password}))
	if w.OK(w.provider("victim", address)).Str("user", "uuid") == prepared {
		t.Error("the victim signed in to the attacker's account")
	}
}

func TestClaimUnlinksDevicesAndCancelsAddressChange(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	devices := func(user string) int {
		return len(w.OK(apitest.Call{Path: resttest.ShopUsers + "/" + user + "/devices", Token: w.Acme.Owner}).Each("entities", "uuid"))
	}
	w.OK(apitest.Call{Method: "POST", Path: resttest.ShopUsers + "/me/devices", Token: w.Acme.User, Body: apitest.Object{"name": "unrelated"}})
	for how, claim := range map[string]func(address string){
		"reset": func(address string) { resetPassword(w.World, address, "pw4victim") },
		"code":  func(address string) { w.OK(emailCodeGrant(w.World, address)) },
		"verification": func(address string) {
			w.OK(followLink(resttest.PathOf(w.World, w.Emails.Take(t, "user-address", address).Link), apitest.Object{"password1": "pw4victim", "password2": "pw4victim"}))
		},
	} {
		address := how + "@example.org"
		w.OK(apitest.Call{Method: "POST", Path: resttest.ShopUsers, Body: apitest.Object{"username": address, "email": address, "password": apitest.Password}})
		w.OK(apitest.Call{Path: resttest.ShopUsers + "/" + address + "/reactivate"})
		token := w.OK(resttest.SignInUser(address)).Str("access_token")
		for i := range 70 { // The devices exceed the limits of one command on both their number and their size.
			w.OK(apitest.Call{Method: "POST", Path: resttest.ShopUsers + "/me/devices", Token: token, Body: apitest.Object{"name": fmt.Sprint(how, i), "padding": strings.Repeat("x", 20_000)}})
		}
		w.OK(apitest.Call{Method: "PUT", Path: resttest.ShopUsers + "/me", Token: token, Body: apitest.Object{"email": "eve-" + address}})
		pending := resttest.PathOf(w.World, w.Emails.Take(t, "user-address", "eve-"+address).Link)
		claim(address)
		if devices(address) != 0 {
			t.Errorf("%s: the attacker's devices are still linked", how)
		}
		if got := w.OK(apitest.Call{Path: resttest.ShopUsers + "/" + address, Token: w.Acme.Owner}).Str("entities", 0, "email"); got != address {
			t.Errorf("%s: email is %q, want %q", how, got, address)
		}
		w.Rejected(resttest.IllegalArgument, followLink(pending, apitest.Object{"stranger": true}))
	}
	w.OK(apitest.Call{Method: "PUT", Path: resttest.ShopUsers + "/lee", Token: w.Acme.Owner, Body: apitest.Object{"proven": true}})
	w.OK(emailCodeGrant(w.World, "lee@example.org"))
	if devices("lee") != 1 {
		t.Error("a device was unlinked from an account that was not claimed")
	}
}

// TestResetUnlinksMoreDevicesThanOneCommand verifies that a task removes the remaining links.
func TestResetUnlinksMoreDevicesThanOneCommand(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	for i := range 12 {
		w.OK(apitest.Call{Method: "POST", Path: resttest.ShopUsers + "/me/devices", Token: w.Acme.User, Body: apitest.Object{"name": fmt.Sprint("old", i), "padding": strings.Repeat("x", 900_000)}})
	}
	resetPassword(w.World, "lee@example.org", "pw4victim")
	w.OK(apitest.Call{Method: "POST", Path: resttest.ShopUsers + "/lee/devices", Token: w.Acme.Owner, Body: apitest.Object{"name": "new"}})
	waittest.Until(t, "the task has finished", func() bool {
		return !strings.Contains(w.OK(apitest.Call{Path: "/management/orgs/acme/apps/shop/tasks", Token: w.Acme.Owner}).Text, entity.TaskUnlinkDevices)
	})
	if a := w.OK(apitest.Call{Path: resttest.ShopUsers + "/lee/devices", Token: w.Acme.Owner}); fmt.Sprint(a.Each("entities", "name")) != "[new]" {
		t.Errorf("linked devices are %v, want only the new one", a.Each("entities", "name"))
	}
}
