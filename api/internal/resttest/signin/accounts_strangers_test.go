package resttest_test

import (
	"fmt"
	"net/netip"
	"regexp"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/server"
)

const accountExists = "400 account_exists"

func trustLoopbackProxy(c *server.Config) {
	c.API.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
}

func fromClient(n int, c call) call {
	c.Header = map[string]string{"X-Forwarded-For": fmt.Sprint("192.0.2.", n)}
	return c
}

// reimportAs02 replaces users with copies that lack everything that release 0.2 did not store.
func (w providerWorld) reimportAs02(t *testing.T, users ...string) {
	t.Helper()
	env := &testEnv{Server: w.Server, T: t}
	lines := env.export("shop", w.Super, "&credentials=true")
	lines = regexp.MustCompile(`,"account":\[[^\]]*\]`).ReplaceAllString(lines, "")
	lines = lines[:strings.LastIndexByte(strings.TrimSpace(lines), '\n')+1] // Drop the checksum.
	for _, user := range users {
		w.OK(call{Method: "DELETE", Path: shopUsers + "/" + user, Token: w.Acme.Owner})
	}
	if sum := env.load("shop", w.Super, lines, "&credentials=true"); sum.Imported < len(users) {
		t.Fatal(sum)
	}
}

func TestAddressSquattedIn02IsReleased(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	w.join(anasAddress, "")
	for _, name := range []string{"factor", "disabled", "closed"} {
		w.join(name, name+"@example.org")
	}
	w.trust("https://other.example")
	external := w.OK(w.provider("eve", "external@example.org")).Str("user", "uuid")
	w.reimportAs02(t, anasAddress, "factor", "disabled", "closed", external)
	release := func(address, template string) call {
		return followLink(reset(w.world, shopUsers, address, template, address), object{"stranger": true})
	}
	enroll(w.world, myFactor, w.OK(signInUser("factor")).Str("access_token"), password)
	w.OK(release(anasAddress, "user-address"))
	w.OK(release("factor@example.org", resetEmail))
	w.join(anasAddress, "factor@example.org")

	w.OK(w.adminEdit("disabled", object{"disabled": true}))
	w.Rejected(arg, release("disabled@example.org", resetEmail))
	w.OK(call{Method: "DELETE", Path: "/acme/shop/roles/guest/permissions?permission=post:/users", Token: w.Acme.Owner})
	w.Rejected(arg, release("closed@example.org", resetEmail))
	w.OK(release("external@example.org", resetEmail))
}

func TestProofFrom02StaysValid(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	w.join("ana", anasAddress)
	w.OK(w.adminEdit("ana", object{"proven": true}))
	w.OK(w.provider("ana", anasAddress))
	w.reimportAs02(t, "ana")
	setShopProperties(w.world, object{"registration_requires_email_confirmation": true})
	w.OK(w.provider("ana", anasAddress))
	w.OK(emailCodeGrant(w.world, anasAddress))
	w.OK(signInUser("ana"))
}

func TestAdminLinksIgnoreBaseURLOfOrganization(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	const org, tenant = "/management/orgs/acme", "https://tenant.example"
	w.OK(call{Method: "POST", Path: "/management/users", Token: w.Super, Body: object{"username": "victim", "email": anasAddress, "password": password}})
	w.OK(call{Method: "PUT", Path: org + "/config", Token: w.Super, Body: object{"usergrid.api.url.base": tenant}})
	reset(w.world, org+"/users", anasAddress, "admin-password-reset", anasAddress) // This checks the host.
	w.OK(call{Method: "PUT", Path: org + "/users/victim", Token: w.Acme.Owner})
	pathOf(w.world, w.Emails.Take(t, "admin-invitation", anasAddress).Link)

	w.OK(requestReset("lee", nil))
	if link := w.Emails.Take(t, resetEmail, "lee@example.org").Link; !strings.HasPrefix(link, tenant+shopUsers) {
		t.Errorf("link of an application user: %s", link)
	}
}

func TestReleaseLinkOutlivesItsAccount(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t, func(c *server.Config) { c.Accounts.RevealAccounts = true })
	id, token := w.join(anasAddress, "")
	link := reset(w.world, shopUsers, anasAddress, "user-address", anasAddress)
	w.OK(call{Method: "DELETE", Path: shopUsers + "/" + id, Token: token})
	w.join(anasAddress, "")
	if page := w.Request(call{Method: "GET", Path: link}); !strings.Contains(page.Text, "stranger") {
		t.Errorf("page does not offer a release: %d %.200s", page.Status, page.Text)
	}
	w.OK(followLink(link, object{"stranger": true, "newpassword": "pw4victim"}))
	w.OK(passwordGrant(shopToken, anasAddress, "pw4victim", ""))
}

func TestAssignedUserReleasesChosenName(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t, func(c *server.Config) { c.Node.MaxProtocol = 11 })
	w.OK(call{Method: "POST", Path: shopUsers, Token: w.Acme.Owner, Body: object{"username": "eve", "password": password}})
	w.OK(editAccount(w.OK(signInUser("eve")).Str("access_token"), object{"username": anasAddress}))
	w.OK(followLink(reset(w.world, shopUsers, anasAddress, "user-address", anasAddress), object{"stranger": true}))
}

func TestOtherClientCannotRepeatRelease(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t, trustLoopbackProxy)
	w.trust("https://other.example")
	w.join(anasAddress, "")
	w.OK(call{Method: "DELETE", Path: "/acme/shop/roles/guest/permissions?permission=post:/users", Token: w.Acme.Owner})
	w.OK(fromClient(1, followLink(reset(w.world, shopUsers, anasAddress, "user-address", anasAddress), object{"stranger": true})))
	w.OK(fromClient(2, w.provider("early", anasAddress)))
	w.OK(fromClient(1, w.provider("ana", anasAddress)))
	w.Rejected(accountExists, fromClient(2, w.provider("late", anasAddress)))
}

func TestStolenTokenDoesNotLockSignInCodes(t *testing.T) {
	t.Parallel()
	for _, protocol := range []uint32{11, 12} {
		w := newProviderWorld(t, func(c *server.Config) { c.Node.MaxProtocol = protocol })
		secret, enabled := enroll(w.world, myFactor, w.Acme.User, "pw4lee")
		guess := call{Method: "DELETE", Path: myFactor + "?mfa_code=wrong", Token: enabled.Str("access_token")}
		if got := countStatuses(w.world, 4, guess); got[400] != 4 {
			t.Errorf("guesses: %v", got)
		}
		// The owner's sign-in allows no further guesses.
		owner := w.OK(passwordGrant(shopToken, "lee", "pw4lee", enabled.Str("recovery_codes", 0))).Str("access_token")
		if got := countStatuses(w.world, 4, guess); got[400] != 1 || got[401]+got[429] != 3 {
			t.Errorf("guesses at the limit: %v", got)
		}
		if got := w.Request(guess).Status; got != 401 {
			t.Errorf("session was not revoked: status %d", got)
		}
		w.OK(call{Method: "GET", Path: shopUsers + "/me", Token: owner})
		w.OK(passwordGrant(shopToken, "lee", "pw4lee", oneTimeCode(t, secret, 1)))
	}
}

// TestUsersCannotHaveUniqueKeys pins a restriction without which a stranger could make a recovery
// fail as a duplicate.
func TestUsersCannotHaveUniqueKeys(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	w.Rejected(arg, call{Method: "PUT", Path: shopUsers + "/_settings", Token: w.Acme.Owner, Body: object{"unique": [][]string{{"city", "confirmed"}}}})
}

func TestEarlierDecoyDoesNotHideAccount(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	w.addDecoy("decoy", anasAddress)
	_, token := w.join("ana", anasAddress)
	w.Rejected("403 reauth_required", editAccount(token, object{"email": "thief@example.org"}))
	w.Rejected("403 reauth_required", editAccount(token, object{"email": nil}))
	w.OK(editAccount(token, object{"email": "new@example.org", "password": password}))
}

func TestRenameReleaseAndDeletionAreReported(t *testing.T) {
	t.Parallel()
	for protocol, notice := range map[uint32]string{11: "user-mfa-changed", 12: signInNotice} {
		w := newProviderWorld(t, func(c *server.Config) { c.Node.MaxProtocol = protocol })
		const taken = "bo@example.org"
		id, token := w.join("ana", anasAddress)
		w.OK(w.adminEdit(id, object{"proven": true}))
		w.OK(editAccount(token, object{"username": taken}))
		w.Emails.Take(t, notice, anasAddress)
		w.OK(followLink(reset(w.world, shopUsers, taken, "user-address", taken), object{"stranger": true}))
		w.Emails.Take(t, notice, anasAddress)
		w.OK(call{Method: "DELETE", Path: shopUsers + "/" + id, Token: w.Acme.User})
		w.Emails.Take(t, notice, anasAddress)

		// A query cannot carry the notice, but Usergrid clients may use it.
		id, token = w.join("cy", "cy@example.org")
		w.OK(w.adminEdit(id, object{"proven": true}))
		w.OK(call{Method: "PUT", Path: shopUsers + "?ql=username%3D'cy'", Token: token, Body: object{"username": "di", "email": "di@example.org"}})
		w.OK(call{Method: "DELETE", Path: shopUsers + "?ql=username%3D'di'", Token: token})
	}
}

func TestRejectedDeletionsDoNotUseUpNotices(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	id, _ := w.join("ana", anasAddress)
	w.OK(w.adminEdit(id, object{"proven": true}))
	setRule := func(rule string) {
		w.OK(call{Method: "PUT", Path: shopUsers + "/_settings", Token: w.Acme.Owner, Body: object{"rules": object{"delete": rule}}})
	}
	remove := call{Method: "DELETE", Path: shopUsers + "/" + id, Token: w.Acme.User}
	setRule("username = 'bo'")
	for range 70 {
		w.Rejected("401 unauthorized", remove)
	}
	setRule("username = 'ana'")
	w.OK(remove)
	w.Emails.Take(t, signInNotice, anasAddress)
}

func TestUsernameDoesNotMatchASelection(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	w.OK(call{Method: "PUT", Path: "/management/orgs/acme/apps/shop/access", Token: w.Acme.Owner, Body: object{"access": "owner"}})
	_, victim := w.join("ana", anasAddress)
	_, attacker := w.join("eve", "eve@example.org")
	w.OK(editAccount(attacker, object{"username": "\ufffd"}))
	for _, path := range []string{"/*/devices", ";limit=5/devices"} {
		w.Rejected("401 unauthorized", call{Path: shopUsers + path, Token: attacker})
	}
	for _, token := range []string{attacker, w.Acme.Owner} {
		w.Rejected(arg, call{Method: "POST", Path: shopUsers + ";limit=1/ana/deactivate", Token: token})
	}
	w.OK(call{Path: myAccount, Token: victim})
}

func TestEmailsToAMailboxDoNotBlockItsOwner(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t, trustLoopbackProxy)
	w.OK(call{Method: "PUT", Path: "/acme/shop", Token: w.Acme.Owner, Body: object{"registration_requires_email_confirmation": true}})
	signUp := func(client int, name string) call {
		return fromClient(client, call{Method: "POST", Path: shopUsers, Body: object{"username": name, "email": name + "@example.org", "password": password}})
	}
	for i := range 10 {
		w.OK(signUp(2, fmt.Sprint("ana+", i)))
	}
	w.Rejected("429 too_many_requests", signUp(2, "ana+10"))
	w.OK(signUp(3, "ana+11"))
	w.Rejected("429 too_many_requests", signUp(3, "ana+12"))

	w.OK(signUp(1, "ana"))
	link := pathOf(w.world, w.Emails.Take(t, "user-confirmation", "ana@example.org").Link)
	w.OK(fromClient(1, call{Path: strings.Replace(link, "/_confirm", "/confirm", 1)}))
	w.OK(passwordGrant(shopToken, "ana", password, ""))
}

func TestApprovalRequestsDoNotBlockSignUps(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t, trustLoopbackProxy, func(c *server.Config) { c.Accounts.MailLimits.PerApplication = 2 })
	w.OK(call{Method: "PUT", Path: "/acme/shop", Token: w.Acme.Owner, Body: object{"registration_requires_admin_approval": true}})
	for client := range 5 {
		created := w.OK(fromClient(client+1, call{Method: "POST", Path: shopUsers, Body: object{"username": fmt.Sprint("user", client)}}))
		if created.Get("entities", 0, "activated") != false {
			t.Errorf("user does not await approval: %s", created.Text)
		}
	}
}

func TestSessionAloneCannotSuspendAProvenAccount(t *testing.T) {
	t.Parallel()
	for _, protocol := range []uint32{11, 12} {
		w := newProviderWorld(t, func(c *server.Config) { c.Node.MaxProtocol = protocol })
		id, token := w.join("ana", anasAddress)
		w.OK(w.adminEdit(id, object{"proven": true}))
		for _, body := range []object{{}, {"password": "wrong"}} {
			if a := w.Request(call{Method: "POST", Path: myAccount + "/deactivate", Token: token, Body: body}); !strings.Contains(a.Error(), "reauth") {
				t.Errorf("deactivation with %v: got %s", body, a.Error())
			}
		}
		w.OK(call{Method: "POST", Path: myAccount + "/deactivate", Token: token, Body: object{"password": password}})
		w.Rejected("400 invalid_grant", passwordGrant(shopToken, "ana", password, ""))
	}
}

func TestPasswordAloneDoesNotAddAMemberWithASecondFactor(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	kim := object{"username": "kim", "email": "kim@example.org", "password": password}
	w.OK(call{Method: "POST", Path: "/management/users", Body: kim})
	token := w.OK(passwordGrant("/management/token", "kim", password, "")).Str("access_token")
	enroll(w.world, "/management/users/me/_mfa", token, password)
	members := call{Path: "/management/orgs/acme/users", Token: w.Acme.Owner}
	w.OK(call{Method: "POST", Path: members.Path, Token: members.Token, Body: kim})
	if list := w.OK(members); strings.Contains(list.Text, "kim@") {
		t.Errorf("the administrator became a member: %s", list.Text)
	}
}

func TestWrongEmailCodesAreLimitedPerClient(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t, trustLoopbackProxy, func(c *server.Config) { c.Accounts.AddressAfter = 3 })
	guess := func(client, account int) call {
		request := call{Method: "POST", Path: "/management/_emailcode", Body: object{"email": fmt.Sprint(account, "@example.org")}}
		body := object{"grant_type": "email_code", "email_token": w.OK(request).Str("data", "email_token"), "code": "00000000"}
		return fromClient(client, call{Method: "POST", Path: "/management/token", Body: body})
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
		w.join("ana", anasAddress)
		client := 1
		flood := func() {
			for n, status := 0, 0; n < 4 || status != 429; n++ {
				if client++; n == 60 {
					t.Fatal("wrong passwords are not throttled")
				}
				w.Request(fromClient(client, requestReset("ana", nil)))
				status = w.Request(fromClient(client, passwordGrant(shopToken, "ana", "wrong", ""))).Status
			}
		}
		for range 2 { // Use up the application's limit.
			reset(w.world, shopUsers, "lee", resetEmail, "lee@example.org")
		}
		flood()
		link := pathOf(w.world, w.Emails.Take(t, resetEmail, anasAddress).Link)
		w.OK(fromClient(1, followLink(link, chosenPassword("pw4victim"))))
		flood()
		w.OK(fromClient(1, passwordGrant(shopToken, "ana", "pw4victim", "")))
	}
}
