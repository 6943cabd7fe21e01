package extensions_test

import (
	"fmt"
	"slices"
	"strings"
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

func TestImportedLinksStayRevocable(t *testing.T) {
	w := newRestoreEnv(t)
	w.run("shop", `POST /users {"username":"ana","password":"s3same-pw"}`)
	w.run("shop", `POST /users {"username":"bo","password":"s3same-pw"}`)
	w.run("shop", `PUT /users/ana/devices/kiosk {}`)
	signIn := func(app, user string) string {
		grant := `{"grant_type":"password","username":"` + user + `","password":"s3same-pw"}`
		return fmt.Sprint(w.Must("POST", "/acme/"+app+"/token", "", grant).Fields["access_token"])
	}
	signOut := func(app, token string) { w.Must("POST", "/acme/"+app+"/users/me/revoketoken?token="+token, token, "") }
	want := func(app, user, devices string) {
		t.Helper()
		var names []string
		for _, device := range w.send(app, "GET /users/"+user+"/devices").Entities() {
			names = append(names, fmt.Sprint(device["name"]))
		}
		slices.Sort(names)
		if got := strings.Join(names, " "); got != devices {
			t.Errorf("devices of %s in %s = %q, want %q", user, app, got, devices)
		}
	}
	phone := signIn("shop", "ana")
	w.Must("PUT", "/acme/shop/users/me/devices/phone", phone, `{"quiet.notifier.id":"phone"}`)
	file := w.snapshot("shop")

	w.NewApp("copy")
	w.restore("copy", file, "")
	want("copy", "ana", "kiosk phone")
	signOut("copy", signIn("copy", "ana"))
	want("copy", "ana", "kiosk")

	w.restore("shop", file, "&replace=true")
	signOut("shop", signIn("shop", "ana"))
	want("shop", "ana", "kiosk phone")
	signOut("shop", phone)
	want("shop", "ana", "kiosk")

	w.Must("POST", "/acme/shop/users/me/devices/phone", signIn("shop", "bo"), "")
	if sum := w.Load("shop", w.SuperToken, file, "&credentials=true&replace=true"); sum.Failed != 1 {
		t.Errorf("restore: %s, want one rejected link", sum)
	}
	want("shop", "ana", "kiosk")
	want("shop", "bo", "phone")
}
