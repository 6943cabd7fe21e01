package resttest_test

import (
	"errors"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/waittest"
)

// TestAuthenticationDuringAnUpgrade runs a cluster at the protocol of Trellis 0.1.
func TestAuthenticationDuringAnUpgrade(t *testing.T) {
	t.Parallel()
	const protocol = command.SessionsProtocol - 1
	w := apitest.NewEmptyWorldWith(t, t.TempDir(), apitest.Options{Config: func(c *server.Config) { c.Node.MaxProtocol = protocol }})
	waittest.Until(t, "the cluster uses the protocol", func() bool { return w.Node.Protocol() == protocol })
	w.Super = w.Login(apitest.SuperuserName, apitest.SuperuserPassword)
	w.Acme = w.NewOrg("acme")

	const app, id = "/management/orgs/acme/apps/shop", "/01a2b3c4-5e11-41e7-8000-0242ac110002"
	for _, c := range []call{
		{Path: orgKeys},
		{Method: "POST", Path: shopKeys, Body: object{"name": "a", "fullAccess": true}},
		{Method: "DELETE", Path: shopKeys + id},
		{Path: "/management/users/me/sessions"},
		{Method: "DELETE", Path: "/management/users/me/sessions/others"},
		{Path: "/acme/shop/users/lee/_sessions"},
		{Method: "DELETE", Path: "/acme/shop/users/lee/_sessions" + id},
		{Path: "/management/orgs/acme/audit"},
		{Method: "PUT", Path: app + "/branding", Body: object{"displayName": "Shop"}},
		{Method: "POST", Path: app + "/sia-provider?provider_key=github", Body: object{"type": "github", "client_ids": "a", "client_secret": "b"}},
		{Method: "POST", Path: "/management/users/me/_mfa", Body: object{"password": apitest.Password}},
	} {
		c.Token = w.Acme.Owner
		if a := w.Request(c); a.Status != 501 {
			t.Errorf("%s %s: %d %.200s", c.Method, c.Path, a.Status, a.Text)
		}
	}

	for _, account := range []struct{ token, refresh, path string }{
		{signInWith(w, "phone"), "/acme/shop/token", "/acme/shop/users/lee"},
		{w.Login("acmeowner", apitest.Password), "/management/token", "/management/users/acmeowner"},
	} {
		refreshed := w.OK(call{Path: account.refresh, Token: account.token}).Str("access_token")
		w.Usable(refreshed, account.path)
		w.OK(call{Method: "PUT", Path: account.path + "/revoketoken?token=" + refreshed, Token: refreshed})
		w.Rejected(revoked, call{Path: account.path, Token: refreshed})
		w.Rejected(revoked, call{Path: account.path, Token: account.token})
	}
	w.OK(call{Method: "PUT", Path: "/acme/shop/users/lee/password", Token: w.Acme.User, Body: object{"oldpassword": "pw4lee", "newpassword": "pw4lee2"}})
	w.OK(call{Method: "DELETE", Path: "/acme/shop/users/lee", Token: w.Acme.Owner})

	// The replicas of the older release would lack any key of a new kind.
	shop, err := w.Directory.Application(t.Context(), "acme", "shop")
	if err != nil {
		t.Fatal(err)
	}
	for _, number := range []entity.AppID{entity.Management, shop.Number} {
		v, err := w.Node.View(t.Context(), number)
		if err != nil {
			t.Fatal(err)
		}
		lower, upper := keys.AppRange(v.Partition(), number)
		err = v.Each(lower, upper, func(k, _ []byte) error {
			switch keys.KindOf(k) {
			case keys.KindUsage, keys.KindAPIKey, keys.KindSession, keys.KindSessionEpoch, keys.KindAuthRecord, keys.KindAuthOwner, keys.KindAuditEvent, keys.KindAuditIndex, keys.KindAuditState:
				t.Errorf("stored the key %q", k)
			}
			return nil
		})
		if err := errors.Join(err, v.Close()); err != nil {
			t.Fatal(err)
		}
	}
}
