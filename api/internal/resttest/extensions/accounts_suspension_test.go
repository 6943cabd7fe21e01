package extensions_test

import (
	"net/url"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

func TestOnlyAdministratorEndsSuspension(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	off := apitest.Object{"activated": false}
	for name, suspend := range map[string]apitest.Call{
		"put":   {Method: "PUT", Path: resttest.ShopUsers + "/put", Body: off},
		"blank": {Method: "PUT", Path: resttest.ShopUsers + "/blank", Body: apitest.Object{"activated": nil, "deactivated": nil}},
		"text":  {Method: "PUT", Path: resttest.ShopUsers + "/text", Body: apitest.Object{"ACTIVATED": "false"}},
		"query": {Method: "PUT", Path: resttest.ShopUsers + "?ql=" + url.QueryEscape("username = 'query'"), Body: off},
		"batch": {Method: "POST", Path: "/acme/shop/_batch", Body: apitest.Object{"operations": []apitest.Object{{"method": "PUT", "path": "/users/batch", "body": off}}}},
	} {
		user, address := resttest.ShopUsers+"/"+name, name+"@example.org"
		resttest.SetShopProperties(w.World, apitest.Object{"registration_requires_email_confirmation": true})
		resttest.RegisterUser(w.World, name)
		link := w.Emails.Take(t, "user-confirmation", address).Link
		activate := apitest.Call{Method: "PUT", Path: user, Token: w.Acme.Owner, Body: apitest.Object{"activated": true}}
		w.OK(activate)
		code := emailCodeGrant(w.World, address)
		suspend.Token = w.Acme.Owner
		w.OK(suspend)
		w.Rejected(resttest.IllegalArgument, apitest.Call{Path: resttest.PathOf(w.World, link)})
		w.Rejected(resttest.IllegalArgument, followLink(strings.TrimPrefix(link, w.URL), apitest.Object{"password": apitest.Password}))
		w.Rejected(resttest.InvalidGrant, code)
		resetPassword(w.World, address, apitest.Password)
		w.Rejected("400 account_exists", w.provider(name, address)) // The reset has proven nothing.
		resttest.SetShopProperties(w.World, apitest.Object{"registration_requires_email_confirmation": false})
		w.OK(apitest.Call{Path: user + "/reactivate"})
		w.Rejected(resttest.InvalidGrant, resttest.SignInUser(name))
		w.OK(activate)
		w.OK(resttest.SignInUser(name))
	}
}

// TestSuspensionWithoutDeactivationTime covers the state that imports and earlier releases store.
func TestSuspensionWithoutDeactivationTime(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	suspend := func(name string) {
		for _, body := range []apitest.Object{{"activated": false}, {"deactivated": nil}} {
			w.OK(apitest.Call{Method: "PUT", Path: resttest.ShopUsers + "/" + name, Token: w.Acme.Owner, Body: body})
		}
	}
	suspend("lee")
	w.OK(apitest.Call{Path: resttest.ShopUsers + "/lee/reactivate"})
	w.Rejected(resttest.InvalidGrant, resttest.PasswordGrant(resttest.ShopToken, "lee", "pw4lee", ""))

	resttest.SetShopProperties(w, apitest.Object{"registration_requires_email_confirmation": true})
	resttest.RegisterUser(w, "kim")
	confirm := apitest.Call{Path: resttest.PathOf(w, w.Emails.Take(t, "user-confirmation", "kim@example.org").Link)}
	w.OK(confirm)
	suspend("kim")
	w.Rejected(resttest.IllegalArgument, confirm)
	w.Rejected(resttest.InvalidGrant, resttest.SignInUser("kim"))
}

func TestSuspensionOfPendingUser(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	resttest.SetShopProperties(w, apitest.Object{"registration_requires_email_confirmation": true})
	confirm := func(name string) apitest.Call {
		return apitest.Call{Path: resttest.PathOf(w, w.Emails.Take(t, "user-confirmation", name+"@example.org").Link)}
	}
	resttest.RegisterUser(w, "eve")
	w.OK(apitest.Call{Method: "PUT", Path: resttest.ShopUsers + "/eve", Token: w.Acme.Owner, Body: apitest.Object{"activated": false}})
	w.Rejected(resttest.IllegalArgument, confirm("eve"))

	// Neither sending back the stored entity nor creating a confirmed user is a suspension.
	w.OK(apitest.Call{Method: "PUT", Path: resttest.ShopUsers + "/kim", Token: w.Acme.Owner, Body: resttest.RegisterUser(w, "kim").Get("entities", 0)})
	w.OK(apitest.Call{Method: "POST", Path: resttest.ShopUsers, Token: w.Acme.Owner, Body: apitest.Object{"username": "bo", "email": "bo@example.org", "password": apitest.Password, "confirmed": true}})
	for _, name := range []string{"kim", "bo"} {
		w.OK(confirm(name))
		w.OK(resttest.SignInUser(name))
	}
}

func TestUnsupportedSuspensionIsRejected(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	for _, path := range []string{"/management/users/acmeowner", "/management/orgs/acme/users/acmeowner", "/management/orgs/acme"} {
		w.Rejected(resttest.IllegalArgument, apitest.Call{Method: "PUT", Path: path, Token: w.Super, Body: apitest.Object{"activated": false}})
		w.OK(apitest.Call{Method: "PUT", Path: path, Token: w.Super, Body: apitest.Object{"activated": true}})
	}
}

func TestResetConfirmsAccountThatStrangerRegistered(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	const password = "the-owners-password"
	for name, tc := range map[string]struct{ needsApproval, suspended bool }{"ana": {}, "bo": {needsApproval: true}, "cy": {suspended: true}} {
		resttest.SetShopProperties(w, apitest.Object{"registration_requires_email_confirmation": true, "registration_requires_admin_approval": tc.needsApproval})
		resttest.RegisterUser(w, name)
		if tc.suspended {
			w.OK(apitest.Call{Method: "POST", Path: resttest.ShopUsers + "/" + name + "/deactivate", Token: w.Acme.Owner})
		}
		resetPassword(w, name+"@example.org", password)
		owner := resttest.PasswordGrant(resttest.ShopToken, name, password, "")
		if tc.needsApproval || tc.suspended {
			w.Rejected(resttest.InvalidGrant, owner)
		}
		if tc.needsApproval {
			w.OK(apitest.Call{Path: resttest.PathOf(w, w.Emails.Take(t, "admin-user-activation", "acme@example.org").Link)})
		}
		if !tc.suspended {
			w.OK(owner)
		}
		w.Rejected(resttest.InvalidGrant, resttest.SignInUser(name))
	}
}
