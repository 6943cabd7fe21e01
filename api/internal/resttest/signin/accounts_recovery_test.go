package resttest_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/server"
)

const resetEmail, anasAddress = "user-password-reset", "ana@example.org"

func (w providerWorld) adminEdit(user string, body any) call {
	return call{Method: "PUT", Path: shopUsers + "/" + user, Token: w.Acme.Owner, Body: body}
}

// addDecoy registers a user that receives emails at an address without having it as a name.
func (w providerWorld) addDecoy(name, address string) (token string) {
	_, token = w.join(name, address)
	w.OK(editAccount(token, object{"email": name + "@decoy.example", "password": password}))
	return token
}

func requestReset(who string, header map[string]string) call {
	return call{Method: "POST", Path: shopUsers + "/resetpw", Body: object{"email": who}, Header: header}
}

func TestIdempotencyKeyDoesNotSuppressResetLink(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	key := map[string]string{"Idempotency-Key": "0123456789abcdefghijklmn"}
	w.OK(requestReset("nobody", key))
	w.OK(requestReset("nobody-else", key))
	for range 2 {
		w.OK(requestReset("lee", key))
		w.Emails.Take(t, resetEmail, "lee@example.org")
	}
}

func TestClientsDoNotShareResetThrottle(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t, func(c *server.Config) {
		c.API.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
	})
	for _, client := range []string{"192.0.2.1", "192.0.2.1", "192.0.2.1", "192.0.2.2"} {
		w.OK(requestReset("lee", map[string]string{"X-Forwarded-For": client}))
		w.Emails.Take(t, resetEmail, "lee@example.org")
	}
}

func TestDecoysDoNotBlockRecovery(t *testing.T) {
	t.Parallel()
	for _, proven := range []bool{true, false} {
		w := newProviderWorld(t)
		w.addDecoy("decoy0", anasAddress)
		w.addDecoy("decoy1", anasAddress)
		w.join("ana", anasAddress)
		w.OK(w.adminEdit("ana", object{"proven": proven}))
		var link string
		for i := range 6 {
			link = reset(w.world, shopUsers, fmt.Sprint("decoy", i%2), resetEmail, anasAddress)
		}
		w.OK(followLink(link, object{"stranger": true}))
		w.OK(followLink(reset(w.world, shopUsers, "ana", resetEmail, anasAddress), chosenPassword("pw4victim")))
		w.OK(passwordGrant(shopToken, anasAddress, "pw4victim", ""))
	}
}

func TestDecoysDoNotBlockRecoveryAfterAddressChange(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	_, token := w.join("ana", anasAddress)
	w.OK(w.adminEdit("ana", object{"proven": false}))
	w.OK(editAccount(token, object{"email": "next@example.org"}))
	w.addDecoy("decoy0", anasAddress)
	w.addDecoy("decoy1", anasAddress)
	for i := range 6 {
		reset(w.world, shopUsers, fmt.Sprint("decoy", i%2), resetEmail, anasAddress)
	}
	w.OK(followLink(reset(w.world, shopUsers, "ana", resetEmail, anasAddress), chosenPassword("pw4victim")))
	w.OK(passwordGrant(shopToken, "ana", "pw4victim", ""))
}

func TestLaterDecoyDoesNotHideAccount(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	_, stolen := w.join("ana", anasAddress)
	w.OK(editAccount(stolen, object{"email": "thief@example.org"}))
	decoy := w.addDecoy("decoy", anasAddress)
	w.OK(editAccount(stolen, object{"email": anasAddress}))
	w.OK(editAccount(decoy, object{"username": "renamed"}))
	w.OK(editAccount(stolen, object{"email": "thief@example.org", "username": "hidden"}))
	resetPassword(w.world, anasAddress, "pw4victim")
	w.Rejected(revoked, call{Path: myAccount, Token: stolen})
}

func TestStaleCopyDoesNotReplaceAddress(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	for name, proven := range map[string]bool{"ana": true, "bo": false} {
		address := name + "@example.org"
		_, stolen := w.join(name, address)
		w.OK(w.adminEdit(name, object{"proven": proven}))
		stale := w.OK(editAccount(stolen, object{"email": "thief@example.org"})).Get("entities", 0)
		current := w.OK(editAccount(stolen, object{"email": address})).Get("entities", 0, "modified")
		w.Rejected("409 conflict", w.adminEdit(name, stale))
		reset(w.world, shopUsers, name, resetEmail, address)
		body := object{"email": "new-" + address, "modified": current}
		if proven {
			link := reset(w.world, shopUsers, name, resetEmail, address)
			w.OK(w.adminEdit(name, body))
			w.Rejected(arg, followLink(link, chosenPassword("pw4thief")))
			body = object{"email": "new-" + address, "proven": false}
		}
		w.OK(w.adminEdit(name, body))
		reset(w.world, shopUsers, name, resetEmail, "new-"+address)
	}
}

func TestFunctionsDoNotAssignAddresses(t *testing.T) {
	s := newShop(t, actor)
	for request, status := range map[string]string{
		`'PUT', '/users/lee', {email: 'a@thief.example', proven: false}`:              "200",
		`'PUT', '/users/lee', {email: 'b@thief.example', proven: true}`:               "409",
		`'PUT', '/users?ql=select+*', {email: 'c@thief.example'}`:                     "400",
		`'POST', '/users', {username: 'eve', email: 'd@thief.example', proven: true}`: "409",

		`'POST', '/_batch', {operations: [{method: 'PUT', path: '/users/lee', body: {email: 'e@thief.example'}}]}`: "200",
	} {
		s.returns(status, s.eval("act", `return ctx.app.request(`+request+`).then(() => 200, e => e.status)`))
	}
	s.fails("500 function_failed", "use an action", s.eval("write", `await ctx.collection('users').update('lee', {email: 'f@thief.example'})`))
	reset(s.World, shopUsers, "lee", resetEmail, "lee@example.org")
}

func TestFullQuotaDoesNotBlockRecovery(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	_, stolen := w.join("ana", anasAddress)
	w.OK(editAccount(stolen, object{"email": "a@b.org"}))
	w.join("bo@example.org", "")
	w.OK(call{Method: "PUT", Path: "/management/orgs/acme/apps/shop/quota", Token: w.Super, Body: object{"bytes": 1}})
	w.Rejected("403 quota_exceeded", editAccount(stolen, object{"city": "Oslo"}))
	resetPassword(w.world, anasAddress, "pw4victim")
	w.OK(followLink(reset(w.world, shopUsers, "bo@example.org", "user-address", "bo@example.org"), object{"stranger": true}))
}

func TestRevocationDoesNotBlockReset(t *testing.T) {
	t.Parallel()
	w := newInterruptedWorld(t)
	link := reset(w.world, shopUsers, "lee", resetEmail, "lee@example.org")
	revoke := call{Method: "PUT", Path: shopUsers + "/lee/revoketokens", Token: w.Acme.Owner}
	w.OK(revoke)
	w.overtakeWith(revoke)
	w.OK(followLink(link, chosenPassword("pw4victim")))
	w.Rejected(arg, followLink(link, chosenPassword("pw4thief")))
}

func TestPINChangesDoNotBlockPasswordChange(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	w.OK(w.adminEdit("lee", object{"proven": true}))
	setPIN := call{Method: "POST", Path: myAccount + "/setpin", Token: w.Acme.User, Body: object{"pin": "1234", "password": "pw4lee"}}
	last := w.OK(setPIN)
	for i := 0; i < 100 && last.Status == 200; i++ {
		last = w.Request(setPIN)
	}
	if last.Status != 429 {
		t.Fatalf("the notices have not reached their limit: %s", last.Text)
	}
	w.OK(call{Method: "PUT", Path: myAccount + "/password", Token: w.Acme.User, Body: object{"oldpassword": "pw4lee", "newpassword": "pw4victim"}})
}

func TestClientLimitBoundsNoticesToUnprovenAddresses(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t, func(c *server.Config) { c.Accounts.MailLimits.PerClient = 4 })
	for i, want := range []int{200, 200, 200, 200, 429} {
		_, token := w.join(fmt.Sprint("u", i), fmt.Sprintf("u%d@example.org", i))
		if a := w.Request(call{Method: "POST", Path: myAccount + "/setpin", Token: token, Body: object{"pin": "1234", "password": password}}); a.Status != want {
			t.Errorf("notice %d: %s", i, a.Text)
		}
	}
}

func TestRequestedAddressIsDeclinedOrAssigned(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	const old, requested = "lee@example.org", "new@example.org"
	w.OK(w.adminEdit("lee", object{"proven": true}))
	w.OK(editAccount(w.Acme.User, object{"email": requested}))
	w.OK(followLink(pathOf(w.world, w.Emails.Take(t, "user-address", requested).Link), object{"stranger": true}))
	if a := w.OK(call{Path: myAccount, Token: w.Acme.User}); a.Str("entities", 0, "email") != old || a.Get("entities", 0, "confirmed") != true {
		t.Errorf("the previous address was not restored: %s", a.Text)
	}
	w.OK(editAccount(w.Acme.User, object{"email": requested}))
	w.OK(w.adminEdit("lee", object{"email": requested}))
	link := reset(w.world, shopUsers, "lee", resetEmail, old)
	w.OK(w.adminEdit("lee", object{"email": requested, "proven": false}))
	w.Emails.Take(t, signInNotice, old)
	w.Rejected(arg, followLink(link, chosenPassword("pw4thief")))
	reset(w.world, shopUsers, "lee", resetEmail, requested)
}

func TestReleasePageReportsNoError(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	w.join(anasAddress, "")
	link := reset(w.world, shopUsers, anasAddress, "user-address", anasAddress)
	if page := w.OK(call{Path: link, Header: map[string]string{"Accept": "text/html"}}); strings.Contains(page.Text, "invalid token") {
		t.Error(page.Text)
	}
}

func TestCodeInBodyIsNotStored(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	_, enabled := enroll(w.world, myFactor, w.Acme.User, "pw4lee")
	a := w.OK(editAccount(enabled.Str("access_token"), object{"username": "renamed", "mfa_code": enabled.Str("recovery_codes", 0)}))
	if strings.Contains(a.Text, "mfa_code") {
		t.Error(a.Text)
	}
}

// TestExpensiveProfileBlocksNeitherReleaseNorSuspension uses a profile whose update needs more than
// the work budget of a command.
func TestExpensiveProfileBlocksNeitherReleaseNorSuspension(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	squatter := w.OK(call{Method: "POST", Path: shopUsers, Body: object{"username": anasAddress, "password": password}}).Str("entities", 0, "uuid")
	token := w.OK(signInUser(anasAddress)).Str("access_token")
	for part := range 2 {
		properties := object{}
		for i := range 40_000 {
			properties[fmt.Sprintf("p%x", part*40_000+i)] = part*40_000 + i
		}
		w.OK(editAccount(token, properties))
	}
	w.OK(editAccount(token, object{"a": make([]int, 450_000)}))

	w.OK(followLink(reset(w.world, shopUsers, anasAddress, "user-address", anasAddress), object{"stranger": true, "newpassword": "pw4victim"}))
	w.OK(passwordGrant(shopToken, anasAddress, "pw4victim", ""))
	w.OK(w.adminEdit(squatter, object{"disabled": true}))
	w.OK(call{Method: "POST", Path: shopUsers + "/" + squatter + "/deactivate", Token: w.Acme.Owner, Body: object{}})
}
