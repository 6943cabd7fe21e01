package resttest_test

import (
	"context"
	"net/url"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/auth"
	"github.com/trellisdb/trellis/api/internal/cluster"
	"github.com/trellisdb/trellis/api/internal/visible"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// interrupter calls a function once, before the next command that changes a token, a credential or
// an invitation, that creates or connects, or that is conditional. It keeps its earlier timestamp.
type interrupter struct {
	cluster.Proposer
	before *atomic.Pointer[func()]
}

func (p *interrupter) Propose(ctx context.Context, app entity.AppID, cmd command.Command) (command.Outcome, error) {
	op := cmd.Op
	if together, ok := op.(command.Together); ok {
		op = together.First
	}
	switch op.(type) {
	case command.ChangeAccount, command.PutToken, command.SetCredential, command.ChangeRecords, command.SetInvitation, command.When,
		command.Connect, command.CreateEntities:
		if before := p.before.Swap(nil); before != nil {
			if cmd.Time == 0 {
				cmd.Time = time.Now().UnixMilli()
			}
			(*before)()
		}
	}
	return p.Proposer.Propose(ctx, app, cmd)
}

// interruptedWorld is a world in which one request can overtake another.
type interruptedWorld struct {
	providerWorld
	before *atomic.Pointer[func()]
}

func newInterruptedWorld(t *testing.T) interruptedWorld {
	t.Helper()
	before := new(atomic.Pointer[func()])
	return interruptedWorld{newProviderWorld(t, func(c *server.Config) {
		c.Proposer = func(p cluster.Proposer) cluster.Proposer { return &interrupter{p, before} }
		c.AccountProposer = c.Proposer
	}), before}
}

// overtakeWith completes c just before the next command that [interrupter] waits for.
func (w interruptedWorld) overtakeWith(c call) <-chan response {
	done := make(chan response, 1)
	send := func() {
		a, err := w.Try(c)
		if err != nil || a.Status != 200 {
			w.T.Errorf("%s %s: %v %s", c.Method, c.Path, err, a.Text)
		}
		done <- a
	}
	w.before.Store(&send)
	return done
}

func (w interruptedWorld) addUser(name string) {
	w.OK(call{Method: "POST", Path: shopUsers, Body: object{"username": name, "email": name + "@example.org", "password": password}})
}

func (w interruptedWorld) passwordChange(user string) call {
	return call{Method: "PUT", Path: shopUsers + "/" + user + "/password", Token: w.Acme.Owner, Body: object{"newpassword": "pw4victim"}}
}

// TestOldPasswordInFlightYieldsNoCredential changes a password after a request has verified it.
func TestOldPasswordInFlightYieldsNoCredential(t *testing.T) {
	t.Parallel()
	w := newInterruptedWorld(t)
	for _, test := range []struct {
		user, want string
		prepare    func(token string) call
	}{
		{"token", grant, func(string) call { return signInUser("user-token") }},
		{"pin", "409 conflict", func(token string) call {
			return call{Method: "POST", Path: shopUsers + "/me/setpin", Token: token, Body: object{"pin": "1234", "password": password}}
		}},
		{"passkey", "400 illegal_argument", func(token string) call {
			return newAuthenticator("localhost", localOrigin).registration(w.world, myPasskeys, token, password)
		}},
		{"factor", "403 reauth_required", func(token string) call {
			secret := w.OK(call{Method: "POST", Path: myFactor, Token: token, Body: object{"password": password}}).Str("data", "secret")
			return call{Method: "PUT", Path: myFactor, Token: token, Body: object{"mfa_code": oneTimeCode(t, secret, 0)}}
		}},
		{"link", "409 conflict", func(token string) call { return w.link(token, "thief", password) }},
		{"address", "409 conflict", func(token string) call {
			w.OK(call{Method: "PUT", Path: shopUsers + "/me", Token: token, Body: object{"email": "thief@example.org"}})
			return followLink(pathOf(w.world, w.Emails.Take(t, "user-address", "thief@example.org").Link), object{"password": password})
		}},
	} {
		user := "user-" + test.user
		w.addUser(user)
		request := test.prepare(w.OK(signInUser(user)).Str("access_token"))
		w.overtakeWith(w.passwordChange(user))
		w.Rejected(test.want, request)
	}
	w.Rejected(grant, call{Method: "POST", Path: shopToken, Body: object{"grant_type": "pin", "username": "user-pin", "pin": "1234"}})

	w.OK(call{Method: "POST", Path: "/management/users", Body: object{"username": "root2", "email": "root2@example.org", "password": password}})
	w.overtakeWith(call{Method: "PUT", Path: "/management/users/root2/password", Body: object{"oldpassword": password, "newpassword": "pw4victim"}})
	w.Rejected(grant, passwordGrant("/management/token", "root2", password, ""))

	w.OK(call{Method: "PUT", Path: "/acme/shop", Token: w.Acme.Owner, Body: object{"redirect_uris": []string{callback}}})
	w.addUser("user-code")
	w.overtakeWith(w.passwordChange("user-code"))
	id := apitest.ClientID(w.Acme.App)
	form := apitest.Form("response_type", "code", "client_id", id, "redirect_uri", callback, "username", "user-code", "password", password)
	to, err := url.Parse(w.Request(call{Method: "POST", Path: "/acme/shop/authorize", Type: formType, Body: form}).Header.Get("Location"))
	if err != nil || !to.Query().Has("code") {
		t.Fatalf("redirect %v has no code: %v", to, err)
	}
	w.Rejected(grant, call{Method: "POST", Path: shopToken, Body: object{
		"grant_type": "authorization_code", "code": to.Query().Get("code"), "redirect_uri": callback, "client_id": id, "client_secret": apitest.ClientSecret(w.Acme.App),
	}})

	old := apitest.SuperuserPassword
	for _, path := range []string{"/management/me", "/management/users/me"} {
		w.overtakeWith(call{Method: "PUT", Path: "/management/users/" + apitest.SuperuserName + "/password", Body: object{"oldpassword": old, "newpassword": old + "2"}})
		w.Rejected(grant, call{Path: path, Basic: apitest.SuperuserName + ":" + old})
		old += "2"
	}
}

// TestRevocationInFlightCoversNewerToken signs in after a revocation has received its timestamp.
func TestRevocationInFlightCoversNewerToken(t *testing.T) {
	t.Parallel()
	w := newInterruptedWorld(t)
	w.addUser("ana")
	own := w.OK(signInUser("ana")).Str("access_token")
	for _, revocation := range []call{{Method: "POST", Path: shopUsers + "/me/revoketokens", Token: own}, w.passwordChange("ana")} {
		signedIn := w.overtakeWith(signInUser("ana"))
		if w.OK(revocation); len(signedIn) == 0 {
			t.Fatal("the revocation was not interrupted")
		}
		w.Rejected(revoked, call{Path: shopUsers + "/me", Token: (<-signedIn).Str("access_token")})
	}
}

// TestResetInFlightFailsAfterAddressIsReplaced proves a new address just before a reset through the
// previous one commits. The result must be the same as without the race.
func TestResetInFlightFailsAfterAddressIsReplaced(t *testing.T) {
	t.Parallel()
	w := newInterruptedWorld(t)
	w.addUser("ana")
	w.OK(call{Method: "PUT", Path: shopUsers + "/me", Token: w.OK(signInUser("ana")).Str("access_token"), Body: object{"email": "thief@example.org"}})
	verify := followLink(pathOf(w.world, w.Emails.Take(t, "user-address", "thief@example.org").Link), object{"password": password})
	link := reset(w.world, shopUsers, "ana", "user-password-reset", "ana@example.org")
	w.overtakeWith(verify)
	w.Rejected(arg, followLink(link, chosenPassword("pw4victim")))
	w.Emails.Take(t, signInNotice, "ana@example.org")
}

// TestHashUpgradeIsNotAPasswordChange adds credentials with the first use of an imported password.
func TestHashUpgradeIsNotAPasswordChange(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	importHash := func() (token string) {
		const md5 = "YWYyMDRmZDlmY2MxZDk0MTViNGNlZjJiNzJmYzlkNmI" // hash of the password "pw4lee"
		w.OK(call{Method: "PUT", Path: shopUsers + "/lee/credentials", Token: w.Super, Body: object{"credentials": object{"secret": md5, "cryptoChain": []string{"md5"}}}})
		return w.OK(call{Path: shopUsers + "/lee/token", Token: w.Acme.Owner}).Str("access_token")
	}
	w.OK(w.link(importHash(), "lee", "pw4lee"))
	w.OK(newAuthenticator("localhost", localOrigin).registration(w.world, myPasskeys, importHash(), "pw4lee"))
	enroll(w.world, myFactor, importHash(), "pw4lee")
}

func TestMemberRemovalCoversInvitationInFlight(t *testing.T) {
	t.Parallel()
	w := newInterruptedWorld(t)
	w.OK(call{Method: "POST", Path: "/management/users", Body: object{"username": "eve", "email": "eve@example.org", "password": password}})
	const member = "/management/orgs/acme/users/eve"
	invite, remove := call{Method: "PUT", Path: member, Token: w.Acme.Owner}, call{Method: "DELETE", Path: member, Token: w.Acme.Owner}
	accept := call{Method: "PUT", Path: "/management/users/eve/orgs/acme", Token: w.Login("eve", password)}

	// The acceptance overtakes a repeated invitation, which therefore stays open.
	w.OK(invite)
	w.overtakeWith(accept)
	w.OK(invite)
	w.OK(remove)
	w.Rejected("401 unauthorized", accept)

	// The acceptance overtakes the removal.
	w.OK(remove)
	w.OK(invite)
	w.overtakeWith(accept)
	w.OK(remove)
	w.Rejected("401 unauthorized", call{Path: "/management/orgs/acme", Token: accept.Token})
}

func TestConfirmationInFlightDoesNotEndSuspension(t *testing.T) {
	t.Parallel()
	w := newInterruptedWorld(t)
	setShopProperties(w.world, object{"registration_requires_email_confirmation": true})
	for name, test := range map[string]struct {
		update          object
		confirm, signIn string
	}{"eve": {object{"activated": false}, arg, grant}, "kim": {object{"city": "Oslo"}, yes, yes}} {
		w.addUser(name)
		link := pathOf(w.world, w.Emails.Take(t, "user-confirmation", name+"@example.org").Link)
		w.overtakeWith(call{Method: "PUT", Path: shopUsers + "/" + name, Token: w.Acme.Owner, Body: test.update})
		if confirm, signIn := w.Request(call{Path: link}).Error(), w.Request(signInUser(name)).Error(); confirm != test.confirm || signIn != test.signIn {
			t.Errorf("%s: got %s and %s, want %s and %s", name, confirm, signIn, test.confirm, test.signIn)
		}
	}
}

func TestDeviceLinkedDuringClaimIsUnlinked(t *testing.T) {
	t.Parallel()
	w := newInterruptedWorld(t)
	link := reset(w.world, shopUsers, "lee", "user-password-reset", "lee@example.org")
	w.overtakeWith(call{Method: "POST", Path: shopUsers + "/me/devices", Token: w.Acme.User, Body: object{"name": "late"}})
	w.OK(followLink(link, object{"password1": password, "password2": password}))
	w.OK(call{Path: "/acme/shop/devices/late", Token: w.Acme.Owner})
	if a := w.OK(call{Path: shopUsers + "/lee/devices", Token: w.Acme.Owner}); len(a.Each("entities", "uuid")) != 0 {
		t.Errorf("device is still linked: %s", a.Text)
	}
}

// TestRequestInFlightStaysAnonymous upgrades a user to a pending account after the user's other
// requests have been authenticated.
func TestRequestInFlightStaysAnonymous(t *testing.T) {
	t.Parallel()
	w := newInterruptedWorld(t)
	setSignIn(w.world, object{"anonymous": true})
	setShopProperties(w.world, object{"registration_requires_email_confirmation": true})
	admin := func(method, path string, body object) {
		w.OK(call{Method: method, Path: "/acme/shop" + path, Token: w.Acme.Owner, Body: body})
	}
	admin("POST", "/roles", object{"name": "anonymous"})
	admin("POST", "/roles/anonymous/permissions", object{"permission": "post:/notes"})
	admin("POST", "/roles/default/permissions", object{"permission": "get:/notes"})
	admin("POST", "/notes", object{"name": "n"})
	admin("PUT", "/notes/_settings", object{"rules": object{"read": "${groups} = '$registered'"}})
	token := w.OK(call{Method: "POST", Path: shopToken, Body: object{"grant_type": "anonymous"}}).Str("access_token")
	principal, err := w.Directory.AuthenticateToken(t.Context(), token)
	if err != nil {
		t.Fatal(err)
	}

	w.overtakeWith(call{Method: "POST", Path: shopUsers + "/me/_upgrade", Token: token, Body: object{"email": anasAddress, "password": password}})
	w.Rejected(revoked, call{Method: "POST", Path: "/acme/shop/notes", Token: token, Body: object{}})

	app, err := w.Directory.Application(t.Context(), "acme", "shop")
	if err != nil {
		t.Fatal(err)
	}
	access, err := w.Directory.Access(t.Context(), principal, &app.Application.Application, app.Number)
	if err != nil || access.May(auth.Get, []string{"notes"}) {
		t.Errorf("pending user has the default role; error: %v", err)
	}
	err = cluster.Read(t.Context(), w.Node, app.Number, func(v *storage.View) error {
		notes, _, err := storage.ReadCollectionID(v, app.Number, "notes")
		row := query.Row{Collection: notes}
		if err == nil {
			row.Entity, _, err = storage.ReadEntityByAlias(v, app.Number, notes, "name", "n")
		}
		if err != nil {
			return err
		}
		sees, err := visible.ViewerOf(principal.ID, &access).Admit(v, app.Number, &row)
		if sees {
			t.Error("pending user counts as registered")
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}

	w.OK(call{Path: pathOf(w.world, w.Emails.Take(t, "user-confirmation", anasAddress).Link)})
	w.OK(passwordGrant(shopToken, anasAddress, password, ""))
}
