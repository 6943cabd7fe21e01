package extensions_test

import (
	"fmt"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

func TestActionSendsNotification(t *testing.T) {
	t.Parallel()
	s := resttest.ShopIn(apitest.NewWorldWith(t, apitest.Options{Config: func(c *server.Config) { c.CheckPush = nil }}))
	s.Deploy(resttest.Actor)
	s.AsAdmin("POST", "/notifiers", apitest.Object{"name": "quiet", "provider": "noop"})
	s.AsAdmin("PUT", "/users/lee/devices/phone", apitest.Object{"quiet.notifier.id": "phone"})
	const send = `return ctx.app.notify({ user: 'lee' }, { title: 'Shipped', body: 'Order 7' }).then(n => n.title)`
	s.Returns(`"Shipped"`, s.Eval("act", send))
	waittest.Until(t, "the notification is sent", func() bool {
		return fmt.Sprint(s.AsAdmin("GET", "/notifications", nil).Get("entities", 0, "statistics", "sent")) == "1"
	})
}

// Enrollment replaces the session, and ends all others.
func TestSecondFactorKeepsTheDeviceOfItsSession(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	link := func(token, device string) {
		w.OK(apitest.Call{Method: "PUT", Path: "/acme/shop/users/me/devices/" + device, Token: token, Body: apitest.Object{"quiet.notifier.id": device}})
	}
	linked := func() string {
		page := w.OK(apitest.Call{Path: "/acme/shop/users/lee/devices", Token: w.Acme.Owner})
		return page.Str("entities", 0, "name") + "," + page.Str("entities", 1, "name")
	}
	link(w.Acme.User, "phone")
	link(w.OK(resttest.PasswordGrant(resttest.ShopToken, "lee", "pw4lee", "")).Str("access_token"), "tablet")

	_, enabled := resttest.Enroll(w, resttest.MyFactor, w.Acme.User, "pw4lee")
	if got := linked(); got != "phone," {
		t.Errorf("devices after the enrollment = %q, want only the phone", got)
	}
	session := enabled.Str("access_token")
	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/users/me/revoketoken?token=" + session, Token: session})
	if got := linked(); got != "," {
		t.Errorf("devices after the sign-out = %q, want none", got)
	}
}
