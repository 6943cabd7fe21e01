package resttest_test

import (
	"net/url"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

func TestOnlyAdministratorEndsSuspension(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	off := object{"activated": false}
	for name, suspend := range map[string]call{
		"put":   {Method: "PUT", Path: shopUsers + "/put", Body: off},
		"blank": {Method: "PUT", Path: shopUsers + "/blank", Body: object{"activated": nil, "deactivated": nil}},
		"text":  {Method: "PUT", Path: shopUsers + "/text", Body: object{"ACTIVATED": "false"}},
		"query": {Method: "PUT", Path: shopUsers + "?ql=" + url.QueryEscape("username = 'query'"), Body: off},
		"batch": {Method: "POST", Path: "/acme/shop/_batch", Body: object{"operations": []object{{"method": "PUT", "path": "/users/batch", "body": off}}}},
	} {
		user, address := shopUsers+"/"+name, name+"@example.org"
		setShopProperties(w.world, object{"registration_requires_email_confirmation": true})
		registerUser(w.world, name)
		link := w.Emails.Take(t, "user-confirmation", address).Link
		activate := call{Method: "PUT", Path: user, Token: w.Acme.Owner, Body: object{"activated": true}}
		w.OK(activate)
		code := emailCodeGrant(w.world, address)
		suspend.Token = w.Acme.Owner
		w.OK(suspend)
		w.Rejected(arg, call{Path: pathOf(w.world, link)})
		w.Rejected(arg, followLink(strings.TrimPrefix(link, w.URL), object{"password": password}))
		w.Rejected(grant, code)
		resetPassword(w.world, address, password)
		w.Rejected("400 account_exists", w.provider(name, address)) // The reset has proven nothing.
		setShopProperties(w.world, object{"registration_requires_email_confirmation": false})
		w.OK(call{Path: user + "/reactivate"})
		w.Rejected(grant, signInUser(name))
		w.OK(activate)
		w.OK(signInUser(name))
	}
}

// TestSuspensionWithoutDeactivationTime covers the state that imports and earlier releases store.
func TestSuspensionWithoutDeactivationTime(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	suspend := func(name string) {
		for _, body := range []object{{"activated": false}, {"deactivated": nil}} {
			w.OK(call{Method: "PUT", Path: shopUsers + "/" + name, Token: w.Acme.Owner, Body: body})
		}
	}
	suspend("lee")
	w.OK(call{Path: shopUsers + "/lee/reactivate"})
	w.Rejected(grant, passwordGrant(shopToken, "lee", "pw4lee", ""))

	setShopProperties(w, object{"registration_requires_email_confirmation": true})
	registerUser(w, "kim")
	confirm := call{Path: pathOf(w, w.Emails.Take(t, "user-confirmation", "kim@example.org").Link)}
	w.OK(confirm)
	suspend("kim")
	w.Rejected(arg, confirm)
	w.Rejected(grant, signInUser("kim"))
}

func TestSuspensionOfPendingUser(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	setShopProperties(w, object{"registration_requires_email_confirmation": true})
	confirm := func(name string) call {
		return call{Path: pathOf(w, w.Emails.Take(t, "user-confirmation", name+"@example.org").Link)}
	}
	registerUser(w, "eve")
	w.OK(call{Method: "PUT", Path: shopUsers + "/eve", Token: w.Acme.Owner, Body: object{"activated": false}})
	w.Rejected(arg, confirm("eve"))

	// Neither sending back the stored entity nor creating a confirmed user is a suspension.
	w.OK(call{Method: "PUT", Path: shopUsers + "/kim", Token: w.Acme.Owner, Body: registerUser(w, "kim").Get("entities", 0)})
	w.OK(call{Method: "POST", Path: shopUsers, Token: w.Acme.Owner, Body: object{"username": "bo", "email": "bo@example.org", "password": password, "confirmed": true}})
	for _, name := range []string{"kim", "bo"} {
		w.OK(confirm(name))
		w.OK(signInUser(name))
	}
}

func TestUnsupportedSuspensionIsRejected(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	for _, path := range []string{"/management/users/acmeowner", "/management/orgs/acme/users/acmeowner", "/management/orgs/acme"} {
		w.Rejected(arg, call{Method: "PUT", Path: path, Token: w.Super, Body: object{"activated": false}})
		w.OK(call{Method: "PUT", Path: path, Token: w.Super, Body: object{"activated": true}})
	}
}
