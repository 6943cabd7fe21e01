package extensions_test

import (
	"context"
	"net/url"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/visible"
	"github.com/trellisdb/trellis/api/internal/resttest"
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
func (w interruptedWorld) overtakeWith(c apitest.Call) <-chan apitest.Result {
	done := make(chan apitest.Result, 1)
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
	w.OK(apitest.Call{Method: "POST", Path: resttest.ShopUsers, Body: apitest.Object{"username": name, "email": name + "@example.org", "password": apitest.Password}})
}

func (w interruptedWorld) passwordChange(user string) apitest.Call {
	return apitest.Call{Method: "PUT", Path: resttest.ShopUsers + "/" + user + "/password", Token: w.Acme.Owner, Body: apitest.Object{"newpassword": "pw4victim"}}
}

// TestOldPasswordInFlightYieldsNoCredential changes a password after a request has verified it.
func TestOldPasswordInFlightYieldsNoCredential(t *testing.T) {
	t.Parallel()
	w := newInterruptedWorld(t)
	for _, test := range []struct {
		user, want string
		prepare    func(token string) apitest.Call
	}{
		{"token", resttest.InvalidGrant, func(string) apitest.Call { return resttest.SignInUser("user-token") }},
		{"pin", "409 conflict", func(token string) apitest.Call {
			return apitest.Call{Method: "POST", Path: resttest.ShopUsers + "/me/setpin", Token: token, Body: apitest.Object{"pin": "1234", "password": apitest.Password}}
		}},
		{"passkey", "400 illegal_argument", func(token string) apitest.Call {
			return passkeyRegistration(resttest.NewAuthenticator("localhost", resttest.LocalOrigin), w.World, resttest.MyPasskeys, token, apitest.Password)
		}},
		{"factor", "403 reauth_required", func(token string) apitest.Call {
			secret := w.OK(apitest.Call{Method: "POST", Path: resttest.MyFactor, Token: token, Body: apitest.Object{"password": apitest.Password}}).Str("data", "secret")
			return apitest.Call{Method: "PUT", Path: resttest.MyFactor, Token: token, Body: apitest.Object{"mfa_code": resttest.OneTimeCode(t, secret, 0)}}
		}},
		{"link", "409 conflict", func(token string) apitest.Call { return w.link(token, "thief", apitest.Password) }},
		{"address", "409 conflict", func(token string) apitest.Call {
			w.OK(apitest.Call{Method: "PUT", Path: resttest.ShopUsers + "/me", Token: token, Body: apitest.Object{"email": "thief@example.org"}})
			return followLink(resttest.PathOf(w.World, w.Emails.Take(t, "user-address", "thief@example.org").Link), apitest.Object{"password": apitest.Password})
		}},
	} {
		user := "user-" + test.user
		w.addUser(user)
		request := test.prepare(w.OK(resttest.SignInUser(user)).Str("access_token"))
		w.overtakeWith(w.passwordChange(user))
		w.Rejected(test.want, request)
	}
	w.Rejected(resttest.InvalidGrant, apitest.Call{Method: "POST", Path: resttest.ShopToken, Body: apitest.Object{"grant_type": "pin", "username": "user-pin", "pin": "1234"}})

	w.OK(apitest.Call{Method: "POST", Path: "/management/users", Body: apitest.Object{"username": "root2", "email": "root2@example.org", "password": apitest.Password}})
	w.overtakeWith(apitest.Call{Method: "PUT", Path: "/management/users/root2/password", Body: apitest.Object{"oldpassword": apitest.Password, "newpassword": "pw4victim"}})
	w.Rejected(resttest.InvalidGrant, resttest.PasswordGrant("/management/token", "root2", apitest.Password, ""))

	w.OK(apitest.Call{Method: "PUT", Path: "/acme/shop", Token: w.Acme.Owner, Body: apitest.Object{"redirect_uris": []string{resttest.CallbackURL}}})
	w.addUser("user-code")
	w.overtakeWith(w.passwordChange("user-code"))
	id := apitest.ClientID(w.Acme.App)
	form := apitest.Form("response_type", "code", "client_id", id, "redirect_uri", resttest.CallbackURL, "username", "user-code", "password", apitest.Password)
	to, err := url.Parse(w.Request(apitest.Call{Method: "POST", Path: "/acme/shop/authorize", Type: resttest.FormType, Body: form}).Header.Get("Location"))
	if err != nil || !to.Query().Has("code") {
		t.Fatalf("redirect %v has no code: %v", to, err)
	}
	w.Rejected(resttest.InvalidGrant, apitest.Call{Method: "POST", Path: resttest.ShopToken, Body: apitest.Object{
		"grant_type": "authorization_code", "code": to.Query().Get("code"), "redirect_uri": resttest.CallbackURL, "client_id": id, "client_secret": apitest.ClientSecret(w.Acme.App),
	}})

	old := apitest.SuperuserPassword
	for _, path := range []string{"/management/me", "/management/users/me"} {
		w.overtakeWith(apitest.Call{Method: "PUT", Path: "/management/users/" + apitest.SuperuserName + "/password", Body: apitest.Object{"oldpassword": old, "newpassword": old + "2"}})
		w.Rejected(resttest.InvalidGrant, apitest.Call{Path: path, Basic: apitest.SuperuserName + ":" + old})
		old += "2"
	}
}

// TestRevocationInFlightCoversNewerToken signs in after a revocation has received its timestamp.
func TestRevocationInFlightCoversNewerToken(t *testing.T) {
	t.Parallel()
	w := newInterruptedWorld(t)
	w.addUser("ana")
	own := w.OK(resttest.SignInUser("ana")).Str("access_token")
	for _, revocation := range []apitest.Call{{Method: "POST", Path: resttest.ShopUsers + "/me/revoketokens", Token: own}, w.passwordChange("ana")} {
		signedIn := w.overtakeWith(resttest.SignInUser("ana"))
		if w.OK(revocation); len(signedIn) == 0 {
			t.Fatal("the revocation was not interrupted")
		}
		w.Rejected(resttest.AuthInvalid, apitest.Call{Path: resttest.ShopUsers + "/me", Token: (<-signedIn).Str("access_token")})
	}
}

// TestResetInFlightFailsAfterAddressIsReplaced proves a new address just before a reset through the
// previous one commits. The result must be the same as without the race.
func TestResetInFlightFailsAfterAddressIsReplaced(t *testing.T) {
	t.Parallel()
	w := newInterruptedWorld(t)
	w.addUser("ana")
	w.OK(apitest.Call{Method: "PUT", Path: resttest.ShopUsers + "/me", Token: w.OK(resttest.SignInUser("ana")).Str("access_token"), Body: apitest.Object{"email": "thief@example.org"}})
	verify := followLink(resttest.PathOf(w.World, w.Emails.Take(t, "user-address", "thief@example.org").Link), apitest.Object{"password": apitest.Password})
	link := reset(w.World, resttest.ShopUsers, "ana", "user-password-reset", "ana@example.org")
	w.overtakeWith(verify)
	w.Rejected(resttest.IllegalArgument, followLink(link, chosenPassword("pw4victim")))
	w.Emails.Take(t, signInNotice, "ana@example.org")
}

// TestHashUpgradeIsNotAPasswordChange adds credentials with the first use of an imported password.
func TestHashUpgradeIsNotAPasswordChange(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	importHash := func() (token string) {
		const md5 = "YWYyMDRmZDlmY2MxZDk0MTViNGNlZjJiNzJmYzlkNmI" // hash of the password "pw4lee"
		w.OK(apitest.Call{Method: "PUT", Path: resttest.ShopUsers + "/lee/credentials", Token: w.Super, Body: apitest.Object{"credentials": apitest.Object{"secret": md5, "cryptoChain": []string{"md5"}}}})
		return w.OK(apitest.Call{Path: resttest.ShopUsers + "/lee/token", Token: w.Acme.Owner}).Str("access_token")
	}
	w.OK(w.link(importHash(), "lee", "pw4lee"))
	w.OK(passkeyRegistration(resttest.NewAuthenticator("localhost", resttest.LocalOrigin), w.World, resttest.MyPasskeys, importHash(), "pw4lee"))
	resttest.Enroll(w.World, resttest.MyFactor, importHash(), "pw4lee")
}

func TestMemberRemovalCoversInvitationInFlight(t *testing.T) {
	t.Parallel()
	w := newInterruptedWorld(t)
	w.OK(apitest.Call{Method: "POST", Path: "/management/users", Body: apitest.Object{"username": "eve", "email": "eve@example.org", "password": apitest.Password}})
	const member = "/management/orgs/acme/users/eve"
	invite, remove := apitest.Call{Method: "PUT", Path: member, Token: w.Acme.Owner}, apitest.Call{Method: "DELETE", Path: member, Token: w.Acme.Owner}
	accept := apitest.Call{Method: "PUT", Path: "/management/users/eve/orgs/acme", Token: w.Login("eve", apitest.Password)}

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
	w.Rejected("401 unauthorized", apitest.Call{Path: "/management/orgs/acme", Token: accept.Token})
}

func TestConfirmationInFlightDoesNotEndSuspension(t *testing.T) {
	t.Parallel()
	w := newInterruptedWorld(t)
	resttest.SetShopProperties(w.World, apitest.Object{"registration_requires_email_confirmation": true})
	for name, test := range map[string]struct {
		update          apitest.Object
		confirm, signIn string
	}{"eve": {apitest.Object{"activated": false}, resttest.IllegalArgument, resttest.InvalidGrant}, "kim": {apitest.Object{"city": "Oslo"}, resttest.OK, resttest.OK}} {
		w.addUser(name)
		link := resttest.PathOf(w.World, w.Emails.Take(t, "user-confirmation", name+"@example.org").Link)
		w.overtakeWith(apitest.Call{Method: "PUT", Path: resttest.ShopUsers + "/" + name, Token: w.Acme.Owner, Body: test.update})
		if confirm, signIn := w.Request(apitest.Call{Path: link}).Error(), w.Request(resttest.SignInUser(name)).Error(); confirm != test.confirm || signIn != test.signIn {
			t.Errorf("%s: got %s and %s, want %s and %s", name, confirm, signIn, test.confirm, test.signIn)
		}
	}
}

func TestDeviceLinkedDuringClaimIsUnlinked(t *testing.T) {
	t.Parallel()
	w := newInterruptedWorld(t)
	link := reset(w.World, resttest.ShopUsers, "lee", "user-password-reset", "lee@example.org")
	w.overtakeWith(apitest.Call{Method: "POST", Path: resttest.ShopUsers + "/me/devices", Token: w.Acme.User, Body: apitest.Object{"name": "late"}})
	w.OK(followLink(link, apitest.Object{"password1": apitest.Password, "password2": apitest.Password}))
	w.OK(apitest.Call{Path: "/acme/shop/devices/late", Token: w.Acme.Owner})
	if a := w.OK(apitest.Call{Path: resttest.ShopUsers + "/lee/devices", Token: w.Acme.Owner}); len(a.Each("entities", "uuid")) != 0 {
		t.Errorf("device is still linked: %s", a.Text)
	}
}

// TestRequestInFlightStaysAnonymous upgrades a user to a pending account after the user's other
// requests have been authenticated.
func TestRequestInFlightStaysAnonymous(t *testing.T) {
	t.Parallel()
	w := newInterruptedWorld(t)
	resttest.SetSignIn(w.World, apitest.Object{"anonymous": true})
	resttest.SetShopProperties(w.World, apitest.Object{"registration_requires_email_confirmation": true})
	admin := func(method, path string, body apitest.Object) {
		w.OK(apitest.Call{Method: method, Path: "/acme/shop" + path, Token: w.Acme.Owner, Body: body})
	}
	admin("POST", "/roles", apitest.Object{"name": "anonymous"})
	admin("POST", "/roles/anonymous/permissions", apitest.Object{"permission": "post:/notes"})
	admin("POST", "/roles/default/permissions", apitest.Object{"permission": "get:/notes"})
	admin("POST", "/notes", apitest.Object{"name": "n"})
	admin("PUT", "/notes/_settings", apitest.Object{"rules": apitest.Object{"read": "${groups} = '$registered'"}})
	token := w.OK(apitest.Call{Method: "POST", Path: resttest.ShopToken, Body: apitest.Object{"grant_type": "anonymous"}}).Str("access_token")
	principal, err := w.Directory.AuthenticateToken(t.Context(), token)
	if err != nil {
		t.Fatal(err)
	}

	w.overtakeWith(apitest.Call{Method: "POST", Path: resttest.ShopUsers + "/me/_upgrade", Token: token, Body: apitest.Object{"email": resttest.AnasAddress, "password": apitest.Password}})
	w.Rejected(resttest.AuthInvalid, apitest.Call{Method: "POST", Path: "/acme/shop/notes", Token: token, Body: apitest.Object{}})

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

	w.OK(apitest.Call{Path: resttest.PathOf(w.World, w.Emails.Take(t, "user-confirmation", resttest.AnasAddress).Link)})
	w.OK(resttest.PasswordGrant(resttest.ShopToken, resttest.AnasAddress, apitest.Password, ""))
}
