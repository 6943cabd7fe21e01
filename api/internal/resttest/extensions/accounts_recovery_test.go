package extensions_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
)

func (w providerWorld) adminEdit(user string, body any) apitest.Call {
	return apitest.Call{Method: "PUT", Path: resttest.ShopUsers + "/" + user, Token: w.Acme.Owner, Body: body}
}

// addDecoy registers a user that receives emails at an address without having it as a name.
func (w providerWorld) addDecoy(name, address string) (token string) {
	_, token = w.join(name, address)
	w.OK(editAccount(token, apitest.Object{"email": name + "@decoy.example", "password": apitest.Password}))
	return token
}

func requestReset(who string, header map[string]string) apitest.Call {
	return apitest.Call{Method: "POST", Path: resttest.ShopUsers + "/resetpw", Body: apitest.Object{"email": who}, Header: header}
}

func TestIdempotencyKeyDoesNotSuppressResetLink(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	key := map[string]string{"Idempotency-Key": "0123456789abcdefghijklmn"}
	w.OK(requestReset("nobody", key))
	w.OK(requestReset("nobody-else", key))
	for range 2 {
		w.OK(requestReset("lee", key))
		w.Emails.Take(t, resttest.ResetEmail, "lee@example.org")
	}
}

func TestClientsDoNotShareResetThrottle(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t, func(c *server.Config) {
		c.API.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
	})
	for _, client := range []string{"192.0.2.1", "192.0.2.1", "192.0.2.1", "192.0.2.2"} {
		w.OK(requestReset("lee", map[string]string{"X-Forwarded-For": client}))
		w.Emails.Take(t, resttest.ResetEmail, "lee@example.org")
	}
}

func TestDecoysDoNotBlockRecovery(t *testing.T) {
	t.Parallel()
	for _, proven := range []bool{true, false} {
		w := newProviderWorld(t)
		w.addDecoy("decoy0", resttest.AnasAddress)
		w.addDecoy("decoy1", resttest.AnasAddress)
		w.join("ana", resttest.AnasAddress)
		w.OK(w.adminEdit("ana", apitest.Object{"proven": proven}))
		var link string
		for i := range 6 {
			link = reset(w.World, resttest.ShopUsers, fmt.Sprint("decoy", i%2), resttest.ResetEmail, resttest.AnasAddress)
		}
		w.OK(followLink(link, apitest.Object{"stranger": true}))
		w.OK(followLink(reset(w.World, resttest.ShopUsers, "ana", resttest.ResetEmail, resttest.AnasAddress), chosenPassword("pw4victim")))
		w.OK(resttest.PasswordGrant(resttest.ShopToken, resttest.AnasAddress, "pw4victim", ""))
	}
}

func TestDecoysDoNotBlockRecoveryAfterAddressChange(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	_, token := w.join("ana", resttest.AnasAddress)
	w.OK(w.adminEdit("ana", apitest.Object{"proven": false}))
	w.OK(editAccount(token, apitest.Object{"email": "next@example.org"}))
	w.addDecoy("decoy0", resttest.AnasAddress)
	w.addDecoy("decoy1", resttest.AnasAddress)
	for i := range 6 {
		reset(w.World, resttest.ShopUsers, fmt.Sprint("decoy", i%2), resttest.ResetEmail, resttest.AnasAddress)
	}
	w.OK(followLink(reset(w.World, resttest.ShopUsers, "ana", resttest.ResetEmail, resttest.AnasAddress), chosenPassword("pw4victim")))
	w.OK(resttest.PasswordGrant(resttest.ShopToken, "ana", "pw4victim", ""))
}

func TestLaterDecoyDoesNotHideAccount(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	_, stolen := w.join("ana", resttest.AnasAddress)
	w.OK(editAccount(stolen, apitest.Object{"email": "thief@example.org"}))
	decoy := w.addDecoy("decoy", resttest.AnasAddress)
	w.OK(editAccount(stolen, apitest.Object{"email": resttest.AnasAddress}))
	w.OK(editAccount(decoy, apitest.Object{"username": "renamed"}))
	w.OK(editAccount(stolen, apitest.Object{"email": "thief@example.org", "username": "hidden"}))
	resetPassword(w.World, resttest.AnasAddress, "pw4victim")
	w.Rejected(resttest.AuthInvalid, apitest.Call{Path: myAccount, Token: stolen})
}

func TestStaleCopyDoesNotReplaceAddress(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	for name, proven := range map[string]bool{"ana": true, "bo": false} {
		address := name + "@example.org"
		_, stolen := w.join(name, address)
		w.OK(w.adminEdit(name, apitest.Object{"proven": proven}))
		stale := w.OK(editAccount(stolen, apitest.Object{"email": "thief@example.org"})).Get("entities", 0)
		current := w.OK(editAccount(stolen, apitest.Object{"email": address})).Get("entities", 0, "modified")
		w.Rejected("409 conflict", w.adminEdit(name, stale))
		reset(w.World, resttest.ShopUsers, name, resttest.ResetEmail, address)
		body := apitest.Object{"email": "new-" + address, "modified": current}
		if proven {
			link := reset(w.World, resttest.ShopUsers, name, resttest.ResetEmail, address)
			w.OK(w.adminEdit(name, body))
			w.Rejected(resttest.IllegalArgument, followLink(link, chosenPassword("pw4thief")))
			body = apitest.Object{"email": "new-" + address, "proven": false}
		}
		w.OK(w.adminEdit(name, body))
		reset(w.World, resttest.ShopUsers, name, resttest.ResetEmail, "new-"+address)
	}
}

func TestFunctionsDoNotAssignAddresses(t *testing.T) {
	s := resttest.NewShop(t, resttest.Actor)
	for request, status := range map[string]string{
		`'PUT', '/users/lee', {email: 'a@thief.example', proven: false}`:              "200",
		`'PUT', '/users/lee', {email: 'b@thief.example', proven: true}`:               "409",
		`'PUT', '/users?ql=select+*', {email: 'c@thief.example'}`:                     "400",
		`'POST', '/users', {username: 'eve', email: 'd@thief.example', proven: true}`: "409",

		`'POST', '/_batch', {operations: [{method: 'PUT', path: '/users/lee', body: {email: 'e@thief.example'}}]}`: "200",
	} {
		s.Returns(status, s.Eval("act", `return ctx.app.request(`+request+`).then(() => 200, e => e.status)`))
	}
	s.Fails("500 function_failed", "use an action", s.Eval("write", `await ctx.collection('users').update('lee', {email: 'f@thief.example'})`))
	reset(s.World, resttest.ShopUsers, "lee", resttest.ResetEmail, "lee@example.org")
}

func TestFullQuotaDoesNotBlockRecovery(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	_, stolen := w.join("ana", resttest.AnasAddress)
	w.OK(editAccount(stolen, apitest.Object{"email": "a@b.org"}))
	w.join("bo@example.org", "")
	w.OK(apitest.Call{Method: "PUT", Path: "/management/orgs/acme/apps/shop/quota", Token: w.Super, Body: apitest.Object{"bytes": 1}})
	w.Rejected("403 quota_exceeded", editAccount(stolen, apitest.Object{"city": "Oslo"}))
	resetPassword(w.World, resttest.AnasAddress, "pw4victim")
	w.OK(followLink(reset(w.World, resttest.ShopUsers, "bo@example.org", "user-address", "bo@example.org"), apitest.Object{"stranger": true}))
}

func TestRevocationDoesNotBlockReset(t *testing.T) {
	t.Parallel()
	w := newInterruptedWorld(t)
	link := reset(w.World, resttest.ShopUsers, "lee", resttest.ResetEmail, "lee@example.org")
	revoke := apitest.Call{Method: "PUT", Path: resttest.ShopUsers + "/lee/revoketokens", Token: w.Acme.Owner}
	w.OK(revoke)
	w.overtakeWith(revoke)
	w.OK(followLink(link, chosenPassword("pw4victim")))
	w.Rejected(resttest.IllegalArgument, followLink(link, chosenPassword("pw4thief")))
}

func TestPINChangesDoNotBlockPasswordChange(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	w.OK(w.adminEdit("lee", apitest.Object{"proven": true}))
	setPIN := apitest.Call{Method: "POST", Path: myAccount + "/setpin", Token: w.Acme.User, Body: apitest.Object{"pin": "1234", "password": "pw4lee"}}
	last := w.OK(setPIN)
	for i := 0; i < 100 && last.Status == 200; i++ {
		last = w.Request(setPIN)
	}
	if last.Status != 429 {
		t.Fatalf("the notices have not reached their limit: %s", last.Text)
	}
	w.OK(apitest.Call{Method: "PUT", Path: myAccount + "/password", Token: w.Acme.User, Body: apitest.Object{"oldpassword": "pw4lee", "newpassword": "pw4victim"}})
}

func TestClientLimitBoundsNoticesToUnprovenAddresses(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t, func(c *server.Config) { c.Accounts.MailLimits.PerClient = 4 })
	for i, want := range []int{200, 200, 200, 200, 429} {
		_, token := w.join(fmt.Sprint("u", i), fmt.Sprintf("u%d@example.org", i))
		if a := w.Request(apitest.Call{Method: "POST", Path: myAccount + "/setpin", Token: token, Body: apitest.Object{"pin": "1234", "password": apitest.Password}}); a.Status != want {
			t.Errorf("notice %d: %s", i, a.Text)
		}
	}
}

func TestRequestedAddressIsDeclinedOrAssigned(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	const old, requested = "lee@example.org", "new@example.org"
	w.OK(w.adminEdit("lee", apitest.Object{"proven": true}))
	w.OK(editAccount(w.Acme.User, apitest.Object{"email": requested}))
	w.OK(followLink(resttest.PathOf(w.World, w.Emails.Take(t, "user-address", requested).Link), apitest.Object{"stranger": true}))
	if a := w.OK(apitest.Call{Path: myAccount, Token: w.Acme.User}); a.Str("entities", 0, "email") != old || a.Get("entities", 0, "confirmed") != true {
		t.Errorf("the previous address was not restored: %s", a.Text)
	}
	w.OK(editAccount(w.Acme.User, apitest.Object{"email": requested}))
	w.OK(w.adminEdit("lee", apitest.Object{"email": requested}))
	link := reset(w.World, resttest.ShopUsers, "lee", resttest.ResetEmail, old)
	w.OK(w.adminEdit("lee", apitest.Object{"email": requested, "proven": false}))
	w.Emails.Take(t, signInNotice, old)
	w.Rejected(resttest.IllegalArgument, followLink(link, chosenPassword("pw4thief")))
	reset(w.World, resttest.ShopUsers, "lee", resttest.ResetEmail, requested)
}

func TestReleasePageReportsNoError(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	w.join(resttest.AnasAddress, "")
	link := reset(w.World, resttest.ShopUsers, resttest.AnasAddress, "user-address", resttest.AnasAddress)
	if page := w.OK(apitest.Call{Path: link, Header: map[string]string{"Accept": "text/html"}}); strings.Contains(page.Text, "invalid token") {
		t.Error(page.Text)
	}
}

func TestCodeInBodyIsNotStored(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	_, enabled := resttest.Enroll(w.World, resttest.MyFactor, w.Acme.User, "pw4lee")
	a := w.OK(editAccount(enabled.Str("access_token"), apitest.Object{"username": "renamed", "mfa_code": enabled.Str("recovery_codes", 0)}))
	if strings.Contains(a.Text, "mfa_code") {
		t.Error(a.Text)
	}
}

// TestExpensiveProfileBlocksNeitherReleaseNorSuspension uses a profile whose update needs more than
// the work budget of a command.
func TestExpensiveProfileBlocksNeitherReleaseNorSuspension(t *testing.T) {
	if testing.Short() {
		t.Skip("writes a profile with 80,000 values")
	}
	t.Parallel()
	w := newProviderWorld(t)
	squatter := w.OK(apitest.Call{Method: "POST", Path: resttest.ShopUsers, Body: apitest.Object{"username": resttest.AnasAddress, "password": apitest.Password}}).Str("entities", 0, "uuid")
	token := w.OK(resttest.SignInUser(resttest.AnasAddress)).Str("access_token")
	for part := range 2 {
		properties := apitest.Object{}
		for i := range 40_000 {
			properties[fmt.Sprintf("p%x", part*40_000+i)] = part*40_000 + i
		}
		w.OK(editAccount(token, properties))
	}
	w.OK(editAccount(token, apitest.Object{"a": make([]int, 450_000)}))

	w.OK(followLink(reset(w.World, resttest.ShopUsers, resttest.AnasAddress, "user-address", resttest.AnasAddress), apitest.Object{"stranger": true, "newpassword": "pw4victim"}))
	w.OK(resttest.PasswordGrant(resttest.ShopToken, resttest.AnasAddress, "pw4victim", ""))
	w.OK(w.adminEdit(squatter, apitest.Object{"disabled": true}))
	w.OK(apitest.Call{Method: "POST", Path: resttest.ShopUsers + "/" + squatter + "/deactivate", Token: w.Acme.Owner, Body: apitest.Object{}})
}
