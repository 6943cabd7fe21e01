package usergrid_test

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// newWorldWithSuperuser starts a server whose superuser has the given name.
func newWorldWithSuperuser(t *testing.T, dir, name string) *apitest.World {
	t.Helper()
	return apitest.NewEmptyWorld(t, dir, func(c *accounts.Config) { c.SuperuserName = name })
}

// TestSuperuserNamedLikeEmailAddress configures a superuser whose name is an email address. It
// verifies that another user cannot gain the superuser's privileges by registering with that
// address.
func TestSuperuserNamedLikeEmailAddress(t *testing.T) {
	t.Parallel()
	const name = "ops@example.com"
	dir := t.TempDir()
	w := newWorldWithSuperuser(t, dir, name)
	register := func(username, email string) apitest.Call {
		return apitest.Call{Method: "POST", Path: "/management/users", Body: apitest.Object{"username": username, "email": email, "password": apitest.Password}}
	}
	w.Rejected("400 duplicate_unique_property_exists", register("eve", name))
	w.Rejected("400 duplicate_unique_property_exists", register("OPS@example.com", "eve@example.com"))
	w.OK(register("eve", "eve@example.com"))
	eve := w.Login("eve", apitest.Password)
	w.Rejected("400 duplicate_unique_property_exists", apitest.Call{Method: "PUT", Path: "/management/users/eve", Token: eve, Body: apitest.Object{"email": name}})

	all := func(basic string) apitest.Call { return apitest.Call{Path: "/management/orgs", Basic: basic} }
	w.OK(all(name + ":" + apitest.SuperuserPassword))
	w.Rejected("401 unauthorized", all(name+":"+apitest.Password))
	w.Rejected("401 auth_invalid_credentials", all("eve:"+apitest.Password))
	w.OK(apitest.Call{Path: "/management/orgs", Token: w.Login(name, apitest.SuperuserPassword)})
	w.Rejected("401 unauthorized", apitest.Call{Path: "/management/orgs", Token: eve})

	// The superuser's password cannot be reset by email.
	w.OK(apitest.Call{Method: "POST", Path: "/management/users/resetpw", Body: apitest.Object{"email": name}})
	w.OK(apitest.Call{Method: "POST", Path: "/management/users/resetpw", Body: apitest.Object{"email": "eve@example.com"}})
	w.Emails.Take(t, "admin-password-reset", "eve@example.com")
	for _, m := range w.Emails.All() {
		if m.To == name {
			t.Errorf("email of kind %s was sent to the superuser", m.Key)
		}
	}
}

// TestRenamedSuperuser verifies that changing the configured name renames the existing account.
func TestRenamedSuperuser(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	w := newWorldWithSuperuser(t, dir, "chief")
	w.OK(apitest.Call{Method: "POST", Path: "/management/users", Body: apitest.Object{"username": "eve", "email": "eve@example.com", "password": apitest.Password}})
	token := w.Login("chief", apitest.SuperuserPassword)
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}

	w = newWorldWithSuperuser(t, dir, "captain")
	w.OK(apitest.Call{Path: "/management/orgs", Token: token})
	w.OK(apitest.Call{Path: "/management/orgs", Basic: "captain:" + apitest.SuperuserPassword})
	w.Rejected("401 auth_invalid_credentials", apitest.Call{Path: "/management/orgs", Basic: "chief:" + apitest.SuperuserPassword})
	// The previous name becomes available and grants no privileges.
	w.OK(apitest.Call{Method: "POST", Path: "/management/users", Body: apitest.Object{"username": "chief", "email": "chief@example.com", "password": apitest.Password}})
	w.Rejected("401 unauthorized", apitest.Call{Path: "/management/orgs", Token: w.Login("chief", apitest.Password)})
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}

	for _, taken := range []string{"eve", "EVE@example.com"} {
		s, err := apitest.OpenWith(dir, apitest.Options{Empty: true, Config: func(c *server.Config) { c.Accounts.SuperuserName = taken }})
		if err == nil {
			t.Errorf("server started although the superuser name %s is already in use", taken)
			if err := s.Close(); err != nil {
				t.Error(err)
			}
		} else if want := `superuser-name "` + taken + `" is already used by another account`; !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %s", err, want)
		}
	}
}

// TestNoPublicRegistration verifies that every registration route is closed if public registration
// is disabled.
func TestNoPublicRegistration(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	w := apitest.NewWorldAt(t, dir, apitest.Options{})
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	closed := apitest.NewEmptyWorldWith(t, dir, apitest.Options{Config: func(c *server.Config) { c.Accounts.PublicRegistration = false }})
	w.Server = closed.Server
	eve := apitest.Object{"username": "eve", "email": "eve@example.com", "password": apitest.Password, "organization": "evil"}
	for _, by := range []string{"", w.Acme.Owner, w.Acme.ClientToken, w.Acme.User} {
		w.Rejected(resttest.IllegalArgument, apitest.Call{Method: "POST", Path: "/management/orgs", Token: by, Body: eve})
		w.Rejected(resttest.IllegalArgument, apitest.Call{Method: "POST", Path: "/management/users", Token: by, Body: eve})
	}
	w.Rejected(resttest.IllegalArgument, apitest.Call{Method: "POST", Path: "/management/users/acmeowner/orgs", Token: w.Acme.Owner, Body: apitest.Object{"organization": "evil"}})
	// With public registration disabled, an organization's members can still add admin users to it,
	// and the superuser can still create organizations.
	w.OK(apitest.Call{Method: "POST", Path: "/management/orgs/acme/users", Token: w.Acme.Owner, Body: eve})
	w.OK(apitest.Call{Method: "POST", Path: "/management/users/acmeowner/orgs", Token: w.Super, Body: apitest.Object{"organization": "more"}})
}

func TestSuperuserPasswordSettingAppliesOnlyWhenChanged(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	var w *apitest.World
	restart := func(setting, wantPassword, wantLog string) {
		t.Helper()
		if w != nil {
			if err := w.Close(); err != nil {
				t.Fatal(err)
			}
		}
		w = apitest.NewEmptyWorldWith(t, dir, apitest.Options{Config: func(c *server.Config) { c.SuperuserPassword = setting }})
		w.OK(apitest.Call{Method: "PUT", Path: "/system/superuser/setup", Basic: apitest.SuperuserName + ":" + wantPassword})
		w.Login(apitest.SuperuserName, wantPassword)
		if !strings.Contains(w.Log.String(), wantLog) {
			t.Errorf("setting %q: the log lacks %q", setting, wantLog)
		}
	}
	restart("leaked", "leaked", "")
	w.OK(apitest.Call{Method: "PUT", Path: "/management/users/root/password", Body: apitest.Object{"oldpassword": "leaked", "newpassword": "by-api"}})
	restart("leaked", "by-api", "setting not applied")

	token := w.Login(apitest.SuperuserName, "by-api")
	restart("rotated", "rotated", "setting changed")
	w.Rejected(resttest.AuthInvalid, apitest.Call{Path: "/management/orgs", Token: token})
	restart("leaked", "rotated", "setting not applied") // Simulate a node with an outdated configuration.

	// Simulate data written by release 0.1.0, which did not record previous values of the
	// superuser-password setting. To do so, overwrite the recorded values with bytes that decode to
	// an empty list.
	out, err := w.Node.Propose(t.Context(), entity.Management, command.Command{Op: command.SetCredential{
		Collection: command.Admins().Collection, Owner: entity.SuperuserID,
		Credential: command.Credential{Kind: entity.CredentialIdentity, Value: []byte{0xff}},
	}})
	if err != nil || out.Fault != nil {
		t.Fatal(err, out.Fault)
	}
	restart("leaked", "rotated", "time of the upgrade")
	restart("leaked", "rotated", "setting not applied")
	restart("forgotten", "forgotten", "setting changed")
}
