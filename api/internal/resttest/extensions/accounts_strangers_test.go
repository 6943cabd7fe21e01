package extensions_test

import (
	"fmt"
	"net/netip"
	"regexp"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
)

const accountExists = "400 account_exists"

func trustLoopbackProxy(c *server.Config) {
	c.API.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
}

func fromClient(n int, c apitest.Call) apitest.Call {
	c.Header = map[string]string{"X-Forwarded-For": fmt.Sprint("192.0.2.", n)}
	return c
}

// reimportAs02 replaces users with copies that lack everything that release 0.2 did not store.
func (w providerWorld) reimportAs02(t *testing.T, users ...string) {
	t.Helper()
	env := &resttest.TransferEnv{Server: w.Server, T: t}
	lines := env.Export("shop", w.Super, "&credentials=true")
	lines = regexp.MustCompile(`,"account":\[[^\]]*\]`).ReplaceAllString(lines, "")
	lines = lines[:strings.LastIndexByte(strings.TrimSpace(lines), '\n')+1] // Drop the checksum.
	for _, user := range users {
		w.OK(apitest.Call{Method: "DELETE", Path: resttest.ShopUsers + "/" + user, Token: w.Acme.Owner})
	}
	if sum := env.Load("shop", w.Super, lines, "&credentials=true&allowWidening=true"); sum.Imported < len(users) {
		t.Fatal(sum)
	}
}

func TestAddressSquattedIn02IsReleased(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	w.join(resttest.AnasAddress, "")
	for _, name := range []string{"factor", "disabled", "closed"} {
		w.join(name, name+"@example.org")
	}
	w.trust("https://other.example")
	external := w.OK(w.provider("eve", "external@example.org")).Str("user", "uuid")
	w.reimportAs02(t, resttest.AnasAddress, "factor", "disabled", "closed", external)
	release := func(address, template string) apitest.Call {
		return followLink(reset(w.World, resttest.ShopUsers, address, template, address), apitest.Object{"stranger": true})
	}
	resttest.Enroll(w.World, resttest.MyFactor, w.OK(resttest.SignInUser("factor")).Str("access_token"), apitest.Password)
	w.OK(release(resttest.AnasAddress, "user-address"))
	w.OK(release("factor@example.org", resttest.ResetEmail))
	w.join(resttest.AnasAddress, "factor@example.org")

	w.OK(w.adminEdit("disabled", apitest.Object{"disabled": true}))
	w.Rejected(resttest.IllegalArgument, release("disabled@example.org", resttest.ResetEmail))
	w.OK(apitest.Call{Method: "DELETE", Path: "/acme/shop/roles/guest/permissions?permission=post:/users", Token: w.Acme.Owner})
	w.Rejected(resttest.IllegalArgument, release("closed@example.org", resttest.ResetEmail))
	w.OK(release("external@example.org", resttest.ResetEmail))
}

func TestProofFrom02StaysValid(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	w.join("ana", resttest.AnasAddress)
	w.OK(w.adminEdit("ana", apitest.Object{"proven": true}))
	w.OK(w.provider("ana", resttest.AnasAddress))
	w.reimportAs02(t, "ana")
	resttest.SetShopProperties(w.World, apitest.Object{"registration_requires_email_confirmation": true})
	w.OK(w.provider("ana", resttest.AnasAddress))
	w.OK(emailCodeGrant(w.World, resttest.AnasAddress))
	w.OK(resttest.SignInUser("ana"))
}

func TestAdminLinksIgnoreBaseURLOfOrganization(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	const org, tenant = "/management/orgs/acme", "https://tenant.example"
	w.OK(apitest.Call{Method: "POST", Path: "/management/users", Token: w.Super, Body: apitest.Object{"username": "victim", "email": resttest.AnasAddress, "password": apitest.Password}})
	w.OK(apitest.Call{Method: "PUT", Path: org + "/config", Token: w.Super, Body: apitest.Object{"usergrid.api.url.base": tenant}})
	reset(w.World, org+"/users", resttest.AnasAddress, "admin-password-reset", resttest.AnasAddress) // This checks the host.
	w.OK(apitest.Call{Method: "PUT", Path: org + "/users/victim", Token: w.Acme.Owner})
	resttest.PathOf(w.World, w.Emails.Take(t, "admin-invitation", resttest.AnasAddress).Link)

	w.OK(requestReset("lee", nil))
	if link := w.Emails.Take(t, resttest.ResetEmail, "lee@example.org").Link; !strings.HasPrefix(link, tenant+resttest.ShopUsers) {
		t.Errorf("link of an application user: %s", link)
	}
}

func TestReleaseLinkOutlivesItsAccount(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t, func(c *server.Config) { c.Accounts.RevealAccounts = true })
	id, token := w.join(resttest.AnasAddress, "")
	link := reset(w.World, resttest.ShopUsers, resttest.AnasAddress, "user-address", resttest.AnasAddress)
	w.OK(apitest.Call{Method: "DELETE", Path: resttest.ShopUsers + "/" + id, Token: token})
	w.join(resttest.AnasAddress, "")
	if page := w.Request(apitest.Call{Method: "GET", Path: link}); !strings.Contains(page.Text, "stranger") {
		t.Errorf("page does not offer a release: %d %.200s", page.Status, page.Text)
	}
	w.OK(followLink(link, apitest.Object{"stranger": true, "newpassword": "pw4victim"}))
	w.OK(resttest.PasswordGrant(resttest.ShopToken, resttest.AnasAddress, "pw4victim", ""))
}

func TestAssignedUserReleasesChosenName(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	w.OK(apitest.Call{Method: "POST", Path: resttest.ShopUsers, Token: w.Acme.Owner, Body: apitest.Object{"username": "eve", "password": apitest.Password}})
	w.OK(editAccount(w.OK(resttest.SignInUser("eve")).Str("access_token"), apitest.Object{"username": resttest.AnasAddress}))
	w.OK(followLink(reset(w.World, resttest.ShopUsers, resttest.AnasAddress, "user-address", resttest.AnasAddress), apitest.Object{"stranger": true}))
}

func TestOtherClientCannotRepeatRelease(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t, trustLoopbackProxy)
	w.trust("https://other.example")
	w.join(resttest.AnasAddress, "")
	w.OK(apitest.Call{Method: "DELETE", Path: "/acme/shop/roles/guest/permissions?permission=post:/users", Token: w.Acme.Owner})
	w.OK(fromClient(1, followLink(reset(w.World, resttest.ShopUsers, resttest.AnasAddress, "user-address", resttest.AnasAddress), apitest.Object{"stranger": true})))
	w.OK(fromClient(2, w.provider("early", resttest.AnasAddress)))
	w.OK(fromClient(1, w.provider("ana", resttest.AnasAddress)))
	w.Rejected(accountExists, fromClient(2, w.provider("late", resttest.AnasAddress)))
}

func TestStolenTokenDoesNotLockSignInCodes(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	secret, enabled := resttest.Enroll(w.World, resttest.MyFactor, w.Acme.User, "pw4lee")
	guess := apitest.Call{Method: "DELETE", Path: resttest.MyFactor + "?mfa_code=wrong", Token: enabled.Str("access_token")}
	if got := countStatuses(w.World, 4, guess); got[400] != 4 {
		t.Errorf("guesses: %v", got)
	}
	// The owner's sign-in allows no further guesses.
	owner := w.OK(resttest.PasswordGrant(resttest.ShopToken, "lee", "pw4lee", enabled.Str("recovery_codes", 0))).Str("access_token")
	if got := countStatuses(w.World, 4, guess); got[400] != 1 || got[401]+got[429] != 3 {
		t.Errorf("guesses at the limit: %v", got)
	}
	if got := w.Request(guess).Status; got != 401 {
		t.Errorf("session was not revoked: status %d", got)
	}
	w.OK(apitest.Call{Method: "GET", Path: resttest.ShopUsers + "/me", Token: owner})
	w.OK(resttest.PasswordGrant(resttest.ShopToken, "lee", "pw4lee", resttest.OneTimeCode(t, secret, 1)))
}

// TestUsersCannotHaveUniqueKeys pins a restriction without which a stranger could make a recovery
// fail as a duplicate.
func TestUsersCannotHaveUniqueKeys(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	w.Rejected(resttest.IllegalArgument, apitest.Call{Method: "PUT", Path: resttest.ShopUsers + "/_settings", Token: w.Acme.Owner, Body: apitest.Object{"unique": [][]string{{"city", "confirmed"}}}})
}

func TestEarlierDecoyDoesNotHideAccount(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	w.addDecoy("decoy", resttest.AnasAddress)
	_, token := w.join("ana", resttest.AnasAddress)
	w.Rejected("403 reauth_required", editAccount(token, apitest.Object{"email": "thief@example.org"}))
	w.Rejected("403 reauth_required", editAccount(token, apitest.Object{"email": nil}))
	w.OK(editAccount(token, apitest.Object{"email": "new@example.org", "password": apitest.Password}))
}

func TestRenameReleaseAndDeletionAreReported(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	const taken = "bo@example.org"
	id, token := w.join("ana", resttest.AnasAddress)
	w.OK(w.adminEdit(id, apitest.Object{"proven": true}))
	w.OK(editAccount(token, apitest.Object{"username": taken}))
	w.Emails.Take(t, signInNotice, resttest.AnasAddress)
	w.OK(followLink(reset(w.World, resttest.ShopUsers, taken, "user-address", taken), apitest.Object{"stranger": true}))
	w.Emails.Take(t, signInNotice, resttest.AnasAddress)
	w.OK(apitest.Call{Method: "DELETE", Path: resttest.ShopUsers + "/" + id, Token: w.Acme.User})
	w.Emails.Take(t, signInNotice, resttest.AnasAddress)

	// A query cannot carry the notice, but Usergrid clients may use it.
	id, token = w.join("cy", "cy@example.org")
	w.OK(w.adminEdit(id, apitest.Object{"proven": true}))
	w.OK(apitest.Call{Method: "PUT", Path: resttest.ShopUsers + "?ql=username%3D'cy'", Token: token, Body: apitest.Object{"username": "di", "email": "di@example.org"}})
	w.OK(apitest.Call{Method: "DELETE", Path: resttest.ShopUsers + "?ql=username%3D'di'", Token: token})
}

func TestRejectedDeletionsDoNotUseUpNotices(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	id, _ := w.join("ana", resttest.AnasAddress)
	w.OK(w.adminEdit(id, apitest.Object{"proven": true}))
	setRule := func(rule string) {
		w.OK(apitest.Call{Method: "PUT", Path: resttest.ShopUsers + "/_settings", Token: w.Acme.Owner, Body: apitest.Object{"rules": apitest.Object{"delete": rule}}})
	}
	remove := apitest.Call{Method: "DELETE", Path: resttest.ShopUsers + "/" + id, Token: w.Acme.User}
	setRule("username = 'bo'")
	for range 70 {
		w.Rejected("401 unauthorized", remove)
	}
	setRule("username = 'ana'")
	w.OK(remove)
	w.Emails.Take(t, signInNotice, resttest.AnasAddress)
}

func TestUsernameDoesNotMatchASelection(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	w.OK(apitest.Call{Method: "PUT", Path: "/management/orgs/acme/apps/shop/access", Token: w.Acme.Owner, Body: apitest.Object{"access": "owner"}})
	_, victim := w.join("ana", resttest.AnasAddress)
	_, attacker := w.join("eve", "eve@example.org")
	w.OK(editAccount(attacker, apitest.Object{"username": "\ufffd"}))
	for _, path := range []string{"/*/devices", ";limit=5/devices"} {
		w.Rejected("401 unauthorized", apitest.Call{Path: resttest.ShopUsers + path, Token: attacker})
	}
	for _, token := range []string{attacker, w.Acme.Owner} {
		w.Rejected(resttest.IllegalArgument, apitest.Call{Method: "POST", Path: resttest.ShopUsers + ";limit=1/ana/deactivate", Token: token})
	}
	w.OK(apitest.Call{Path: myAccount, Token: victim})
}

func TestEmailsToAMailboxDoNotBlockItsOwner(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t, trustLoopbackProxy)
	w.OK(apitest.Call{Method: "PUT", Path: "/acme/shop", Token: w.Acme.Owner, Body: apitest.Object{"registration_requires_email_confirmation": true}})
	signUp := func(client int, name string) apitest.Call {
		return fromClient(client, apitest.Call{Method: "POST", Path: resttest.ShopUsers, Body: apitest.Object{"username": name, "email": name + "@example.org", "password": apitest.Password}})
	}
	for i := range 10 {
		w.OK(signUp(2, fmt.Sprint("ana+", i)))
	}
	w.Rejected("429 too_many_requests", signUp(2, "ana+10"))
	w.OK(signUp(3, "ana+11"))
	w.Rejected("429 too_many_requests", signUp(3, "ana+12"))

	w.OK(signUp(1, "ana"))
	link := resttest.PathOf(w.World, w.Emails.Take(t, "user-confirmation", "ana@example.org").Link)
	w.OK(fromClient(1, apitest.Call{Path: strings.Replace(link, "/_confirm", "/confirm", 1)}))
	w.OK(resttest.PasswordGrant(resttest.ShopToken, "ana", apitest.Password, ""))
}

func TestApprovalRequestsDoNotBlockSignUps(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t, trustLoopbackProxy, func(c *server.Config) { c.Accounts.MailLimits.PerApplication = 2 })
	w.OK(apitest.Call{Method: "PUT", Path: "/acme/shop", Token: w.Acme.Owner, Body: apitest.Object{"registration_requires_admin_approval": true}})
	for client := range 5 {
		created := w.OK(fromClient(client+1, apitest.Call{Method: "POST", Path: resttest.ShopUsers, Body: apitest.Object{"username": fmt.Sprint("user", client)}}))
		if created.Get("entities", 0, "activated") != false {
			t.Errorf("user does not await approval: %s", created.Text)
		}
	}
}

func TestSessionAloneCannotSuspendAProvenAccount(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	id, token := w.join("ana", resttest.AnasAddress)
	w.OK(w.adminEdit(id, apitest.Object{"proven": true}))
	for _, body := range []apitest.Object{{}, {"password": "wrong"}} {
		if a := w.Request(apitest.Call{Method: "POST", Path: myAccount + "/deactivate", Token: token, Body: body}); !strings.Contains(a.Error(), "reauth") {
			t.Errorf("deactivation with %v: got %s", body, a.Error())
		}
	}
	w.OK(apitest.Call{Method: "POST", Path: myAccount + "/deactivate", Token: token, Body: apitest.Object{"password": apitest.Password}})
	w.Rejected("400 invalid_grant", resttest.PasswordGrant(resttest.ShopToken, "ana", apitest.Password, ""))
}

func TestPasswordAloneDoesNotAddAMemberWithASecondFactor(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	kim := apitest.Object{"username": "kim", "email": "kim@example.org", "password": apitest.Password}
	w.OK(apitest.Call{Method: "POST", Path: "/management/users", Body: kim})
	token := w.OK(resttest.PasswordGrant("/management/token", "kim", apitest.Password, "")).Str("access_token")
	resttest.Enroll(w.World, "/management/users/me/_mfa", token, apitest.Password)
	members := apitest.Call{Path: "/management/orgs/acme/users", Token: w.Acme.Owner}
	w.OK(apitest.Call{Method: "POST", Path: members.Path, Token: members.Token, Body: kim})
	if list := w.OK(members); strings.Contains(list.Text, "kim@") {
		t.Errorf("the administrator became a member: %s", list.Text)
	}
}

func TestWrongEmailCodesAreLimitedPerClient(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t, trustLoopbackProxy, func(c *server.Config) { c.Accounts.AddressAfter = 3 })
	guess := func(client, account int) apitest.Call {
		request := apitest.Call{Method: "POST", Path: "/management/_emailcode", Body: apitest.Object{"email": fmt.Sprint(account, "@example.org")}}
		body := apitest.Object{"grant_type": "email_code", "email_token": w.OK(request).Str("data", "email_token"), "code": "00000000"}
		return fromClient(client, apitest.Call{Method: "POST", Path: "/management/token", Body: body})
	}
	for account := range 3 {
		w.Rejected("400 invalid_grant", guess(1, account))
	}
	w.Rejected("429 too_many_requests", guess(1, 3))
	w.Rejected("400 invalid_grant", guess(2, 3))
}

func TestOwnerSignsInDuringFlood(t *testing.T) {
	t.Parallel()
	for _, reveal := range []bool{false, true} {
		w := newProviderWorld(t, trustLoopbackProxy, func(c *server.Config) {
			c.Accounts.RevealAccounts, c.Accounts.MailLimits.PerApplication = reveal, 2
		})
		w.join("ana", resttest.AnasAddress)
		client := 1
		flood := func() {
			for n, status := 0, 0; n < 4 || status != 429; n++ {
				if client++; n == 60 {
					t.Fatal("wrong passwords are not throttled")
				}
				w.Request(fromClient(client, requestReset("ana", nil)))
				status = w.Request(fromClient(client, resttest.PasswordGrant(resttest.ShopToken, "ana", "wrong", ""))).Status
			}
		}
		for range 2 { // Use up the application's limit.
			reset(w.World, resttest.ShopUsers, "lee", resttest.ResetEmail, "lee@example.org")
		}
		flood()
		link := resttest.PathOf(w.World, w.Emails.Take(t, resttest.ResetEmail, resttest.AnasAddress).Link)
		w.OK(fromClient(1, followLink(link, chosenPassword("pw4victim"))))
		flood()
		w.OK(fromClient(1, resttest.PasswordGrant(resttest.ShopToken, "ana", "pw4victim", "")))
	}
}
