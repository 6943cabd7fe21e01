package extensions_test

import (
	"fmt"
	"net/url"
	"os"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
)

const myAccount, needsCode, signInNotice = resttest.ShopUsers + "/me", "403 mfa_required", "user-sign-in-changed"

// join registers a user as a guest, and returns the user's UUID and a token.
func (w providerWorld) join(username, email string) (id, token string) {
	w.T.Helper()
	body := apitest.Object{"username": username, "password": apitest.Password}
	if email != "" {
		body["email"] = email
	}
	w.OK(apitest.Call{Method: "POST", Path: resttest.ShopUsers, Body: body})
	a := w.OK(resttest.SignInUser(username))
	return a.Str("user", "uuid"), a.Str("access_token")
}

func editAccount(token string, body apitest.Object) apitest.Call {
	return apitest.Call{Method: "PUT", Path: myAccount, Token: token, Body: body}
}

func chosenPassword(pw string) apitest.Object {
	return apitest.Object{"password1": pw, "password2": pw}
}

func TestStrangerCannotBlockAnAddress(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	for name, squat := range map[string]func(address string) (id, link string){
		"username": func(address string) (string, string) {
			id, _ := w.join(address, "")
			w.join("user-"+id, "")
			return id, reset(w.World, resttest.ShopUsers, address, "user-address", address)
		},
		"requested": func(address string) (string, string) {
			id, token := w.join("requester", "eve@example.org")
			w.OK(editAccount(token, apitest.Object{"email": address}))
			w.Emails.Take(t, "user-address", address)
			return id, reset(w.World, resttest.ShopUsers, address, "user-address", address)
		},
		"factor": func(address string) (string, string) {
			id, token := w.join("enroller", address)
			resttest.Enroll(w.World, resttest.MyFactor, token, apitest.Password)
			link := reset(w.World, resttest.ShopUsers, address, "user-password-reset", address)
			w.Rejected(needsCode, followLink(link, chosenPassword("pw4victim")))
			return id, link
		},
		"deactivated": func(address string) (string, string) {
			id, token := w.join("quitter", address)
			w.OK(apitest.Call{Method: "POST", Path: myAccount + "/deactivate", Token: token})
			resetPassword(w.World, address, "pw4victim")
			return id, reset(w.World, resttest.ShopUsers, address, "user-password-reset", address)
		},
		"moved": func(address string) (string, string) {
			_, token := w.join("mover", address)
			link := reset(w.World, resttest.ShopUsers, address, "user-password-reset", address)
			w.OK(apitest.Call{Method: "DELETE", Path: myAccount, Token: token})
			id, _ := w.join("mover", address)
			return id, link
		},
	} {
		address := name + "@example.org"
		squatter, link := squat(address)
		w.Rejected("400 account_exists", w.provider(name, address))
		if page := w.OK(apitest.Call{Path: link, Header: map[string]string{"Accept": "text/html"}}); !strings.Contains(page.Text, `name="stranger"`) {
			t.Errorf("%s: the page does not offer a new account: %s", name, page.Text)
		}
		w.OK(followLink(link, apitest.Object{"stranger": true, "newpassword": "pw4victim"}))
		own := w.OK(resttest.PasswordGrant(resttest.ShopToken, address, "pw4victim", "")).Str("user", "uuid")
		if joined := w.OK(w.provider(name, address)).Str("user", "uuid"); own == squatter || joined != own {
			t.Errorf("%s: signed in as %s and %s; the stranger is %s", name, own, joined, squatter)
		}
		w.OK(apitest.Call{Path: resttest.ShopUsers + "/" + squatter, Token: w.Acme.Owner})
	}

	const admins, address = "/management/users", "chief@example.org"
	w.OK(apitest.Call{Method: "POST", Path: admins, Body: apitest.Object{"email": address, "password": apitest.Password}})
	resttest.Enroll(w.World, admins+"/me/_mfa", w.Login(address, apitest.Password), apitest.Password)
	w.OK(followLink(reset(w.World, admins, address, "admin-password-reset", address), apitest.Object{"stranger": true, "newpassword": "pw4victim"}))
	w.Login(address, "pw4victim")
}

func TestProvenAndAssignedAddressesAreNotReleased(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	_, token := w.join("ana", "ana@example.org")
	_, enabled := resttest.Enroll(w.World, resttest.MyFactor, token, apitest.Password)
	form := chosenPassword("pw4victim")
	form["mfa_code"] = enabled.Str("recovery_codes", 0)
	w.OK(followLink(reset(w.World, resttest.ShopUsers, "ana", "user-password-reset", "ana@example.org"), form))
	w.OK(apitest.Call{Method: "POST", Path: resttest.ShopUsers, Token: w.Acme.Owner, Body: apitest.Object{"username": "bo", "email": "bo@example.org"}})
	for _, name := range []string{"ana", "bo"} {
		w.Rejected(resttest.IllegalArgument, followLink(reset(w.World, resttest.ShopUsers, name, "user-password-reset", name+"@example.org"), apitest.Object{"stranger": true}))
	}
}

func TestSessionAloneDoesNotChangeRecovery(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	for name, proven := range map[string]bool{"ana": true, "bo": false} {
		address := name + "@example.org"
		id, stolen := w.join(name, address)
		w.OK(apitest.Call{Method: "PUT", Path: resttest.ShopUsers + "/" + id, Token: w.Acme.Owner, Body: apitest.Object{"proven": proven}})
		w.OK(editAccount(stolen, apitest.Object{"email": "thief-" + address, "username": "hidden-" + name}))
		if proven {
			w.OK(resttest.SignInUser(address))
			w.Rejected("400 duplicate_unique_property_exists", apitest.Call{Method: "POST", Path: resttest.ShopUsers, Body: apitest.Object{"username": address}})
		}
		resetPassword(w.World, address, "pw4victim")
		if a := w.OK(resttest.PasswordGrant(resttest.ShopToken, address, "pw4victim", "")); a.Str("user", "uuid") != id || a.Str("user", "email") != address {
			t.Error(a.Text)
		}
	}
	_, stolen := w.join("cy", "")
	w.OK(editAccount(stolen, apitest.Object{"email": "thief@example.org"}))
	w.Rejected(resttest.IllegalArgument, followLink(resttest.PathOf(w.World, w.Emails.Take(t, "user-address", "thief@example.org").Link), chosenPassword("pw4thief")))
}

func TestReplacedMailboxCannotResetPassword(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	for name, path := range map[string]string{"ana": "/ana", "bo": "?ql=" + url.QueryEscape("username = 'bo'")} {
		address := name + "@example.org"
		w.OK(apitest.Call{Method: "POST", Path: resttest.ShopUsers, Token: w.Acme.Owner, Body: apitest.Object{"username": name, "email": address, "proven": name == "ana"}})
		link := reset(w.World, resttest.ShopUsers, name, "user-password-reset", address)
		if name == "ana" { // A query cannot carry the notice.
			w.Rejected("409 conflict", apitest.Call{Method: "PUT", Path: resttest.ShopUsers + "?ql=" + url.QueryEscape("username = 'ana'"), Token: w.Acme.Owner, Body: apitest.Object{"email": "x@example.org"}})
		}
		w.OK(apitest.Call{Method: "PUT", Path: resttest.ShopUsers + path, Token: w.Acme.Owner, Body: apitest.Object{"email": "new-" + address, "proven": false}})
		w.Rejected(resttest.IllegalArgument, followLink(link, chosenPassword("pw4thief")))
		reset(w.World, resttest.ShopUsers, name, "user-password-reset", "new-"+address)
	}
	w.Emails.Take(t, signInNotice, "ana@example.org")
}

func TestResetRemovesProviderOfPasswordThief(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	const address = "ana@example.org"
	id, _ := w.join("ana", address)
	resetPassword(w.World, address, apitest.Password)
	stolen := w.OK(resttest.SignInUser("ana")).Str("access_token")
	w.OK(w.link(stolen, "thief", apitest.Password))
	w.Emails.Take(t, signInNotice, address)
	form := chosenPassword(apitest.Password)
	form["keep_credentials"] = true
	w.OK(followLink(reset(w.World, resttest.ShopUsers, "ana", "user-password-reset", address), form))
	w.Rejected(resttest.AuthInvalid, apitest.Call{Path: myAccount, Token: stolen})
	if w.OK(w.provider("thief", "")).Str("user", "uuid") != id {
		t.Error("the provider was not kept")
	}
	resetPassword(w.World, address, "pw4victim")
	w.wantLockedOut(id, w.provider("thief", ""))
}

func TestSecondFactorProtectsNamesAndDeletion(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	_, token := w.join("ana", "ana@example.org")
	_, enabled := resttest.Enroll(w.World, resttest.MyFactor, token, apitest.Password)
	token = enabled.Str("access_token")
	ana, query, rename := resttest.ShopUsers+"/ana", resttest.ShopUsers+"?ql="+url.QueryEscape("username = 'ana'"), apitest.Object{"username": "renamed"}
	for _, c := range []apitest.Call{
		{Method: "PUT", Path: ana, Body: rename},
		{Method: "PUT", Path: ana, Body: apitest.Object{"EMAIL": nil}},
		{Method: "PUT", Path: query, Body: rename},
		{Method: "POST", Path: "/acme/shop/_batch", Body: apitest.Object{"operations": []apitest.Object{{"method": "PUT", "path": "/users/ana", "body": rename}}}},
		{Method: "POST", Path: ana + "/deactivate"},
		{Method: "DELETE", Path: ana},
		{Method: "DELETE", Path: query},
	} {
		for _, c.Token = range []string{token, w.Acme.User} {
			w.Rejected(needsCode, c)
		}
	}
	_, other := resttest.Enroll(w.World, resttest.MyFactor, w.Acme.User, "pw4lee")
	w.Rejected(needsCode, apitest.Call{Method: "DELETE", Path: ana + "?mfa_code=" + other.Str("recovery_codes", 0), Token: other.Str("access_token")})
	w.OK(editAccount(token, apitest.Object{"username": "ana", "email": "ana@example.org", "city": "Oslo"}))
	w.OK(apitest.Call{Method: "PUT", Path: myAccount + "?strict=true&mfa_code=" + enabled.Str("recovery_codes", 0), Token: token, Body: rename})
	w.OK(apitest.Call{Method: "DELETE", Path: myAccount + "?strict=true&mfa_code=" + enabled.Str("recovery_codes", 1), Token: token})

	_, enabled = resttest.Enroll(w.World, "/management/users/me/_mfa", w.Acme.Owner, apitest.Password)
	update := apitest.Call{Method: "PUT", Path: "/management/users/me", Token: enabled.Str("access_token"), Body: rename}
	w.Rejected(needsCode, update)
	update.Path += "?mfa_code=" + enabled.Str("recovery_codes", 0)
	w.OK(update)
}

func TestOtherEmailsDoNotSuppressSecurityNotice(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	_, token := w.join("eve", "eve@example.org")
	var last apitest.Result
	for i := range 12 {
		last = w.Request(editAccount(token, apitest.Object{"email": fmt.Sprintf("lee+%d@example.org", i)}))
	}
	if last.Status != 429 {
		t.Fatalf("the mailbox has not reached its limit: %s", last.Text)
	}
	resttest.Enroll(w.World, resttest.MyFactor, w.Acme.User, "pw4lee")
	w.Emails.Take(t, "user-mfa-changed", "lee@example.org")
}

func TestEverySignUpObeysCreateRule(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	anonymous := apitest.Call{Method: "POST", Path: resttest.ShopToken, Body: apitest.Object{"grant_type": "anonymous"}}
	token := w.OK(anonymous).Str("access_token")
	w.OK(apitest.Call{Method: "PUT", Path: resttest.ShopUsers + "/_settings", Token: w.Acme.Owner, Body: apitest.Object{"rules": apitest.Object{"create": "email = 'ana@example.org'"}}})
	w.Rejected(resttest.Unauthorized, w.provider("eve", "eve@example.org"))
	w.Rejected(resttest.Unauthorized, anonymous)
	w.Rejected(resttest.Forbidden, w.link(token, "eve", ""))
	w.OK(w.provider("ana", "ana@example.org"))
}

func TestDeviceLinkInFlightDoesNotSurviveClaim(t *testing.T) {
	t.Parallel()
	w := newInterruptedWorld(t)
	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/devices", Token: w.Acme.User, Body: apitest.Object{"name": "phone"}})
	for _, c := range []apitest.Call{{Method: "POST", Path: myAccount + "/devices/phone"}, {Method: "POST", Path: myAccount + "/devices", Body: apitest.Object{"name": "late"}}} {
		c.Token = w.UserToken("acme/shop", "lee", "pw4lee")
		w.overtakeWith(followLink(reset(w.World, resttest.ShopUsers, "lee", "user-password-reset", "lee@example.org"), chosenPassword("pw4lee")))
		w.Rejected("401 auth_invalid", c)
	}
}

func TestApprovalPagesNameTheAccount(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	resttest.SetShopProperties(w.World, apitest.Object{"registration_requires_admin_approval": true})
	resttest.RegisterUser(w.World, "kim")
	approver := w.OK(apitest.Call{Path: "/management/users/me", Token: w.Acme.Owner}).Str("data", "email")
	link := w.Emails.Take(t, "admin-user-activation", approver).Link
	for _, path := range []string{strings.TrimPrefix(link, w.URL), resttest.PathOf(w.World, link)} {
		if page := w.OK(apitest.Call{Path: path, Header: map[string]string{"Accept": "text/html"}}); !strings.Contains(page.Text, "kim (kim@example.org)") {
			t.Error(page.Text)
		}
	}
}

func TestOwnAccountBelowInactiveOrganization(t *testing.T) {
	t.Parallel()
	w := resttest.NewRegistrationWorld(t, func(r *accounts.Registration) { r.ApproveOrganizations = true })
	w.OK(apitest.Call{Method: "POST", Path: "/management/users", Body: apitest.Object{"username": "kim", "email": "kim@example.org", "password": apitest.Password}})
	token := w.Login("kim", apitest.Password)
	w.OK(apitest.Call{Method: "POST", Path: "/management/users/kim/orgs", Token: token, Body: apitest.Object{"organization": "kims"}})
	w.Rejected(resttest.Forbidden, apitest.Call{Method: "PUT", Path: "/management/orgs/kims/users/kim/revoketokens", Token: token})
	w.OK(apitest.Call{Method: "PUT", Path: "/management/users/kim/revoketokens", Token: token})
}

func TestOtherClientsDoNotSuppressResetLink(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	const address = "ana@example.org"
	w.OK(apitest.Call{Method: "POST", Path: "/acme/sandbox/users", Body: apitest.Object{"username": "a", "email": address}})
	for i := range 5 { // Use up the organization's limit for this address and template.
		w.OK(apitest.Call{Method: "DELETE", Path: "/acme/sandbox/users/" + address})
		w.OK(apitest.Call{Method: "POST", Path: "/acme/sandbox/users", Body: apitest.Object{"username": fmt.Sprint("a", i), "email": address}})
		reset(w.World, "/acme/sandbox/users", address, "user-password-reset", address)
	}
	w.join("ana", address)
	resetPassword(w.World, address, "pw4victim")
}

// TestAccountTraces replays traces of the search in package raftfsm/account, and compares the final
// state with that of the model.
func TestAccountTraces(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("../../../../raftfsm/account/testdata/traces.txt")
	if err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	for i := 0; i < len(lines); i += testscale.Pick(8, 1) {
		t.Run(fmt.Sprint("line ", i+1), func(t *testing.T) {
			trace, want, _ := strings.Cut(lines[i], " => ")
			r := traceReplay{providerWorld: newProviderWorld(t)}
			for step := range strings.SplitSeq(trace, "; ") {
				words := append(strings.Fields(step), "")
				r.run(words[0], words[1], words[2])
			}
			if got := r.state(); got != want {
				t.Errorf("%s:\n got %s\nwant %s", trace, got, want)
			}
		})
	}
}

// traceReplay translates the actions of the model to requests. All passwords have the same text.
type traceReplay struct {
	providerWorld
	id, stolen    string
	knowsPassword bool     // whether the attacker has the password
	codes         []string // unused recovery codes
}

func (r *traceReplay) code() (code string) {
	if len(r.codes) > 0 {
		code, r.codes = r.codes[0], r.codes[1:]
	}
	return code
}

func (r *traceReplay) session() string {
	return r.OK(apitest.Call{Path: resttest.ShopUsers + "/" + r.id + "/token", Token: r.Acme.Owner}).Str("access_token")
}

// emailedLink requests the link that the server sends to an address.
func (r *traceReplay) emailedLink(address string) string {
	if _, delivery, _ := r.addresses(); delivery == address {
		return reset(r.World, resttest.ShopUsers, r.id, "user-password-reset", address)
	}
	link := reset(r.World, resttest.ShopUsers, address, "user-address", address)
	if _, delivery, _ := r.addresses(); delivery != "" {
		r.Emails.Take(r.T, "user-password-reset", delivery)
	}
	return link
}

func (r *traceReplay) run(actor, action, address string) {
	user, token := resttest.ShopUsers+"/"+r.id, map[string]string{"admin": r.Acme.Owner, "attacker": r.stolen}[actor]
	switch action {
	case "registers", "registers-without-address":
		body := apitest.Object{"username": "first", "password": apitest.Password}
		if address != "" {
			body["email"] = address
		}
		r.id = r.OK(apitest.Call{Method: "POST", Path: resttest.ShopUsers, Token: token, Body: body}).Str("entities", 0, "uuid")
		r.knowsPassword = actor == "attacker"
	case "steals-password":
		r.knowsPassword = true
	case "steals-session":
		r.stolen = r.session()
	case "signs-in":
		r.stolen = r.OK(resttest.PasswordGrant(resttest.ShopToken, r.id, apitest.Password, r.code())).Str("access_token")
	case "sets-email", "sets-username":
		body := apitest.Object{strings.TrimPrefix(action, "sets-"): address}
		if actor == "admin" {
			body["proven"] = false
		}
		if r.knowsPassword {
			body["password"] = apitest.Password
		}
		r.OK(apitest.Call{Method: "PUT", Path: user + "?mfa_code=" + r.code(), Token: token, Body: body})
		if actor == "attacker" && action == "sets-email" {
			r.Emails.Take(r.T, "user-address", address)
		}
	case "writes-back":
		r.OK(apitest.Call{Method: "PUT", Path: user, Token: token, Body: apitest.Object{"email": "attacker@example.org"}})
	case "resets":
		r.OK(followLink(r.emailedLink(address), apitest.Object{"password1": apitest.Password, "password2": apitest.Password, "mfa_code": r.code()}))
		r.knowsPassword = actor == "attacker"
	case "proves":
		r.OK(followLink(r.emailedLink(address), apitest.Object{"password": apitest.Password, "mfa_code": r.code()}))
	case "releases":
		r.OK(followLink(r.emailedLink(address), apitest.Object{"stranger": true}))
	case "links-provider":
		link := r.link(token, "thief", apitest.Password)
		link.Path += "?mfa_code=" + r.code()
		r.OK(link)
	case "adds-factor":
		_, enabled := resttest.Enroll(r.World, resttest.MyFactor, r.session(), apitest.Password)
		for i := range 10 {
			r.codes = append(r.codes, enabled.Str("recovery_codes", i))
		}
	case "removes-factor":
		r.OK(apitest.Call{Method: "DELETE", Path: user + "/_mfa", Token: token})
		r.codes = nil
	case "changes-password":
		r.OK(apitest.Call{Method: "PUT", Path: user + "/password", Token: r.session(), Body: apitest.Object{"oldpassword": apitest.Password, "newpassword": apitest.Password}})
	default:
		r.T.Fatalf("unknown action %q", action)
	}
}

func (r *traceReplay) addresses() (email, delivery string, proven bool) {
	app, err := r.Directory.Application(r.T.Context(), "acme", "shop")
	if err != nil {
		r.T.Fatal(err)
	}
	a, err := r.Directory.Account(r.T.Context(), app.Number, r.id)
	if err != nil {
		r.T.Fatal(err)
	}
	return a.Email, a.DeliveryEmail, a.Proven
}

func (r *traceReplay) state() string {
	email, delivery, proven := r.addresses()
	get := func(suffix string) apitest.Result {
		return r.OK(apitest.Call{Path: resttest.ShopUsers + "/" + r.id + suffix, Token: r.Acme.Owner})
	}
	return fmt.Sprintf("email=%s address=%s proven=%t factor=%v session=%t link=%t", email, delivery, proven, get("/_mfa").Get("data", "enabled"),
		r.Request(apitest.Call{Path: myAccount, Token: r.stolen}).Status == 200, get("/_providers").Str("data", 0, "id") != "")
}

// TestInvitedOwnerOfSquattedAdminAddress verifies that an admin user who requests the address of
// another person neither receives that person's memberships nor keeps that person from registering.
func TestInvitedOwnerOfSquattedAdminAddress(t *testing.T) {
	t.Parallel()
	w := apitest.NewEmptyWorld(t, t.TempDir(), func(c *accounts.Config) { c.Exposed, c.PublicRegistration = true, false })
	super := w.Login(apitest.SuperuserName, apitest.SuperuserPassword)
	for _, name := range []string{"corp", "evil"} {
		w.OK(apitest.Call{Method: "POST", Path: "/management/orgs", Token: super, Body: apitest.Object{"organization": name, "username": name, "email": name + "@example.org", "password": apitest.Password}})
	}
	eve := w.Login("evil", apitest.Password)
	const requested, registered, named = "bob@example.org", "carol@example.org", "dan@example.org"
	w.OK(apitest.Call{Method: "PUT", Path: "/management/users/me", Token: eve, Body: apitest.Object{"email": requested}})
	w.OK(apitest.Call{Method: "POST", Path: "/management/orgs/evil/users", Token: eve, Body: apitest.Object{"username": "decoy", "email": registered, "password": apitest.Password}})
	w.OK(apitest.Call{Method: "POST", Path: "/management/orgs/evil/users", Token: eve, Body: apitest.Object{"username": named, "email": "d@evil.test", "password": apitest.Password}})
	w.Emails.Take(t, "admin-password-reset", registered)
	uninvited := resttest.PathOf(w, w.Emails.Take(t, "admin-address", requested).Link)
	w.Rejected(resttest.IllegalArgument, followLink(uninvited, apitest.Object{"stranger": true, "newpassword": "pw4victim"}))

	for address, squatter := range map[string]string{requested: eve, registered: w.Login("decoy", apitest.Password), named: w.Login(named, apitest.Password)} {
		w.Rejected(resttest.IllegalArgument, apitest.Call{Method: "POST", Path: "/management/orgs", Token: super, Body: apitest.Object{"organization": "own", "email": address}})
		w.Rejected(resttest.IllegalArgument, apitest.Call{Method: "POST", Path: "/management/users/" + address + "/orgs", Token: super, Body: apitest.Object{"organization": "own"}})
		w.Rejected(resttest.IllegalArgument, apitest.Call{Method: "PUT", Path: "/management/users/" + address, Token: super, Body: apitest.Object{"proven": true}})
		w.OK(apitest.Call{Method: "POST", Path: "/management/orgs/corp/users", Token: super, Body: apitest.Object{"email": address, "password": "pw4victim"}})
		w.OK(apitest.Call{Method: "PUT", Path: "/management/orgs/corp/users/" + address, Token: super})
		w.OK(apitest.Call{Method: "PUT", Path: "/management/users/" + address + "/orgs/corp", Token: super})
		w.Rejected("401 unauthorized", apitest.Call{Path: "/management/orgs/corp/credentials", Token: squatter})

		invitation := resttest.PathOf(w, w.Emails.Take(t, "admin-invitation", address).Link)
		if address == registered { // Any link to an invited address works.
			invitation = reset(w, "/management/users", address, "admin-password-reset", address)
		}
		w.OK(followLink(invitation, apitest.Object{"stranger": true, "newpassword": "pw4victim"}))
		owner := w.Login(address, "pw4victim")
		w.OK(apitest.Call{Method: "PUT", Path: "/management/users/me/orgs/corp", Token: owner})
		w.OK(apitest.Call{Path: "/management/orgs/corp/credentials", Token: owner})
	}
}

func TestSuperuserTokenDoesNotReplacePassword(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	const path = "/management/users/me/password"
	_, enabled := resttest.Enroll(w, "/management/users/me/_mfa", w.Super, apitest.SuperuserPassword)
	token := enabled.Str("access_token")
	w.Rejected(resttest.IllegalArgument, apitest.Call{Method: "PUT", Path: path, Token: token, Body: apitest.Object{"newpassword": "pw4thief"}})
	w.Rejected(needsCode, apitest.Call{Method: "PUT", Path: "/management/users/me", Token: token, Body: apitest.Object{"email": "thief@example.org", "proven": true}})
	w.OK(apitest.Call{Method: "PUT", Path: path, Token: token, Body: apitest.Object{"oldpassword": apitest.SuperuserPassword, "newpassword": "pw4owner"}})
}

func TestCanceledAddressChangeDoesNotBlockAdmin(t *testing.T) {
	t.Parallel()
	w := apitest.NewEmptyWorld(t, t.TempDir(), func(c *accounts.Config) { c.Registration.ConfirmAdmins = true })
	super := w.Login(apitest.SuperuserName, apitest.SuperuserPassword)
	w.OK(apitest.Call{Method: "POST", Path: "/management/users", Body: apitest.Object{"username": "ana", "email": resttest.AnasAddress, "password": apitest.Password}})
	w.OK(apitest.Call{Path: resttest.PathOf(w, w.Emails.Take(t, "admin-confirmation", resttest.AnasAddress).Link)})
	w.OK(apitest.Call{Method: "PUT", Path: "/management/users/ana", Token: super, Body: apitest.Object{"proven": true}})
	stolen := w.Login("ana", apitest.Password)
	for _, address := range []string{"thief@example.org", resttest.AnasAddress} {
		w.OK(apitest.Call{Method: "PUT", Path: "/management/users/me", Token: stolen, Body: apitest.Object{"email": address}})
		w.Login("ana", apitest.Password)
	}
}

func TestPendingOrganizationDoesNotBlockAddress(t *testing.T) {
	t.Parallel()
	w := resttest.NewRegistrationWorld(t, func(r *accounts.Registration) { r.ApproveOrganizations = true })
	w.OK(apitest.Call{Method: "POST", Path: "/management/orgs", Body: apitest.Object{"organization": "spam", "username": "squatter", "email": resttest.AnasAddress, "password": apitest.Password}})
	w.OK(followLink(reset(w, "/management/users", resttest.AnasAddress, "admin-password-reset", resttest.AnasAddress), chosenPassword("pw4victim")))
	token := w.Login(resttest.AnasAddress, "pw4victim")
	w.Rejected("403 forbidden_service_operation", apitest.Call{Path: "/management/orgs/spam/credentials", Token: token})
}
