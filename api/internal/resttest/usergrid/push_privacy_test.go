package usergrid_test

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/storage/entity"
)

// inQuietWorld runs a test on a simulated server that has the noop notifier "quiet" and the user
// "ana".
func inQuietWorld(t *testing.T, configure func(*server.Config), test func(w *pushWorld)) {
	t.Parallel()
	apitest.Simulate(t, func(t *testing.T) {
		w := &pushWorld{T: t, dir: t.TempDir(), opts: apitest.Options{Simulated: true, Config: func(c *server.Config) {
			c.CheckPush = nil
			if configure != nil {
				configure(c)
			}
		}}}
		w.start()
		w.ok("POST", "/notifiers", `{"name":"quiet","provider":"noop"}`)
		w.ok("POST", "/users", `{"username":"ana","password":"sunny-day-1"}`)
		test(w)
	})
}

// as sends a request with a user's token, and fails the test unless it succeeds.
func (w *pushWorld) as(token, method, path, body string) apitest.Response {
	w.Helper()
	a, err := w.Do(method, w.App+path, token, body)
	if err != nil || a.Status != http.StatusOK {
		w.Fatalf("%s %s: %v %d %s", method, path, err, a.Status, a.Body)
	}
	return a
}

// signInOn starts a session of ana that links a device, whose name is also its token.
func (w *pushWorld) signInOn(device string) string {
	w.Helper()
	token := fmt.Sprint(w.as("", "POST", "/token", `{"grant_type":"password","username":"ana","password":"sunny-day-1"}`).Fields["access_token"])
	w.as(token, "PUT", "/users/me/devices/"+device, fmt.Sprintf(`{"quiet.notifier.id":%q}`, device))
	return token
}

func (w *pushWorld) refreshed(token string) string {
	w.Helper()
	return fmt.Sprint(w.as(token, "POST", "/token", `{}`).Fields["access_token"])
}

func (w *pushWorld) signOut(token string) {
	w.Helper()
	w.as(token, "POST", "/users/me/revoketoken?token="+token, "")
}

// reached sends a notification, and returns the sorted tokens that received it.
func (w *pushWorld) reached(target string) string {
	w.Helper()
	id := w.notify(target, `{"quiet":"x"}`, "")
	w.awaitFinished(id)
	var tokens []string
	for _, r := range w.receipts(id) {
		if r["sent"] != nil {
			tokens = append(tokens, fmt.Sprint(r["notifierId"]))
		}
	}
	slices.Sort(tokens)
	return strings.Join(tokens, " ")
}

func (w *pushWorld) wantReached(target, want string) {
	w.Helper()
	if got := w.reached(target); got != want {
		w.Errorf("%s reached %q, want %q", target, got, want)
	}
}

func (w *pushWorld) linkedDevices() string {
	w.Helper()
	var names []string
	for _, device := range w.ok("GET", "/users/ana/devices?limit=1000", "").Entities() {
		names = append(names, fmt.Sprint(device["name"]))
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

func TestLinkEndsWithItsSession(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		end  func(w *pushWorld, phone, tablet string)
		want string
	}{
		"sign-out":                        {func(w *pushWorld, phone, _ string) { w.signOut(phone) }, "kiosk tablet"},
		"sign-out with a refreshed token": {func(w *pushWorld, phone, _ string) { w.signOut(w.refreshed(phone)) }, "kiosk tablet"},
		"list of sessions": {func(w *pushWorld, phone, tablet string) {
			for _, s := range w.as(phone, "GET", "/users/me/_sessions", "").Fields["data"].([]any) {
				if session := s.(map[string]any); session["current"] == true {
					w.as(tablet, "DELETE", fmt.Sprint("/users/me/_sessions/", session["id"]), "")
				}
			}
		}, "kiosk tablet"},
		"other sessions": {func(w *pushWorld, _, tablet string) { w.as(tablet, "DELETE", "/users/me/_sessions/others", "") }, "kiosk tablet"},
		"all tokens":     {func(w *pushWorld, _, _ string) { w.ok("POST", "/users/ana/revoketokens", "") }, "kiosk"},
		"password of an administrator": {func(w *pushWorld, _, _ string) {
			w.ok("PUT", "/users/ana/password", `{"newpassword":"rainy-day-2"}`)
		}, "kiosk"},
		"own password": {func(w *pushWorld, _, tablet string) {
			w.as(w.refreshed(tablet), "PUT", "/users/me/password", `{"oldpassword":"sunny-day-1","newpassword":"rainy-day-2"}`)
		}, "kiosk tablet"},
		"sign-out after a new password": {func(w *pushWorld, _, tablet string) {
			tablet = w.refreshed(tablet)
			w.as(tablet, "PUT", "/users/me/password", `{"oldpassword":"sunny-day-1","newpassword":"rainy-day-2"}`)
			w.signOut(tablet)
		}, "kiosk"},
		"deactivation that has ended": {func(w *pushWorld, _, _ string) {
			w.ok("PUT", "/users/ana", `{"activated":false}`)
			w.wantReached("/users/ana", "")
			w.wantReached("/users/*", "")
			w.ok("PUT", "/users/ana", `{"activated":true}`)
		}, "kiosk"},
		"disabled for a while": {func(w *pushWorld, _, _ string) {
			w.ok("PUT", "/users/ana", `{"disabled":true}`)
			w.wantReached("/users/ana", "")
			w.ok("PUT", "/users/ana", `{"disabled":false}`)
		}, "kiosk"},
		"earlier session of the same phone": {func(w *pushWorld, phone, _ string) {
			w.signInOn("phone")
			w.signOut(phone)
		}, "kiosk phone tablet"},
		"phone that the tablet has edited": {func(w *pushWorld, phone, tablet string) {
			w.as(tablet, "PUT", "/users/me/devices/phone", `{"label":"old"}`)
			w.ok("PUT", "/users/ana/devices/phone", `{"label":"lost"}`)
			w.signOut(phone)
		}, "kiosk tablet"},
		"link from the device's side": {func(w *pushWorld, phone, _ string) {
			w.device("watch", "quiet", `"watch"`)
			w.as(phone, "POST", "/devices/watch/users/me", "")
			w.wantReached("/users/ana", "kiosk phone tablet watch")
			w.signOut(phone)
		}, "kiosk tablet"},
		"restart": {func(w *pushWorld, phone, _ string) {
			w.restart()
			w.signOut(phone)
		}, "kiosk tablet"},
	} {
		t.Run(name, func(t *testing.T) {
			inQuietWorld(t, nil, func(w *pushWorld) {
				phone, tablet := w.signInOn("phone"), w.signInOn("tablet")
				w.ok("PUT", "/users/ana/devices/kiosk", `{"quiet.notifier.id":"kiosk"}`)
				w.wantReached("/users/ana", "kiosk phone tablet")
				c.end(w, phone, tablet)
				w.wantReached("/users/ana", c.want)
				if got := w.linkedDevices(); got != c.want {
					t.Errorf("linked devices = %q, want %q", got, c.want)
				}
			})
		})
	}
}

// An app that is not opened for a while must still get notifications.
func TestLinkOutlivesExpiredSessionUntilRevocation(t *testing.T) {
	inQuietWorld(t, nil, func(w *pushWorld) {
		token := w.as("", "POST", "/token", `{"grant_type":"password","username":"ana","password":"sunny-day-1","ttl":1000}`).Fields["access_token"]
		w.as(fmt.Sprint(token), "PUT", "/users/me/devices/phone", `{"quiet.notifier.id":"phone"}`)
		time.Sleep(2 * time.Second)
		w.wantReached("/users/ana", "phone")
		w.as(w.signInOn("tablet"), "DELETE", "/users/me/_sessions/others", "")
		w.wantReached("/users/ana", "tablet")
	})
}

// A stolen session must not keep a link by burying it under more than one command removes.
func TestManyLinksEndWithTheirSession(t *testing.T) {
	inQuietWorld(t, nil, func(w *pushWorld) {
		w.signInOn("first")
		thief := w.signInOn("stolen")
		for i := range 300 {
			w.as(thief, "PUT", "/users/me/devices/"+entity.NewID().String(), fmt.Sprintf(`{"quiet.notifier.id":"t%d"}`, i))
		}
		w.signInOn("last")
		w.signOut(thief)
		w.wantReached("/users/ana", "first last")
		waittest.Until(w, "the links are removed", func() bool { return w.linkedDevices() == "first last" })
	})
}

func TestWaitingMessageDoesNotFollowTheDevice(t *testing.T) {
	t.Parallel()
	for name, leave := range map[string]func(w *pushWorld, token string){
		"sign-out":     func(w *pushWorld, token string) { w.signOut(token) },
		"deactivation": func(w *pushWorld, _ string) { w.ok("PUT", "/users/ana", `{"activated":false}`) },
		"next user": func(w *pushWorld, _ string) {
			w.ok("POST", "/users", `{"username":"bo"}`)
			w.ok("POST", "/users/bo/devices/phone", "")
		},
	} {
		t.Run(name, func(t *testing.T) {
			inQuietWorld(t, nil, func(w *pushWorld) {
				token := w.signInOn("phone")
				w.device("phone", "quiet", `"retry:4"`)
				id := w.notify("/users/ana", `{"quiet":"Your test result"}`, "")
				time.Sleep(2 * time.Second)
				leave(w, token)
				w.wantEnd(id, "FINISHED 0 1 1")
				if r := w.receipt(id); r["errorCode"] != "DeviceUnlinked" || r["payload"] != nil {
					t.Errorf("receipt = %v, want DeviceUnlinked without the payload", r)
				}
			})
		})
	}
}

// The next user of a device can read its receipts.
func TestReceiptOmitsMessageOfPreviousUser(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		token string
		end   func(w *pushWorld, id string)
	}{
		"unregistered": {"retry:9", func(w *pushWorld, _ string) { w.ok("PUT", "/devices/phone", `{"quiet.notifier.id":null}`) }},
		"expired": {"retry:9", func(w *pushWorld, id string) {
			w.ok("PUT", "/notifications/"+id, fmt.Sprintf(`{"expire":%d}`, time.Now().Add(time.Second).UnixMilli()))
		}},
		"in flight": {"slow:25000", func(*pushWorld, string) {}},
	} {
		t.Run(name, func(t *testing.T) {
			inQuietWorld(t, nil, func(w *pushWorld) {
				token := w.signInOn("phone")
				w.device("phone", "quiet", quoted(c.token))
				id := w.notify("/users/ana", `{"quiet":"Your code is 4711"}`, "")
				time.Sleep(20 * time.Second)
				w.signOut(token)
				c.end(w, id)
				w.awaitFinished(id)
				if r := w.receipt(id); r["payload"] != nil {
					t.Errorf("receipt = %v, want no payload", r)
				}
			})
		})
	}
}

func TestEditTakesOverLinkOfExpiredSession(t *testing.T) {
	inQuietWorld(t, nil, func(w *pushWorld) {
		token := w.as("", "POST", "/token", `{"grant_type":"password","username":"ana","password":"sunny-day-1","ttl":1000}`).Fields["access_token"]
		w.as(fmt.Sprint(token), "PUT", "/users/me/devices/phone", `{"quiet.notifier.id":"phone"}`)
		time.Sleep(2 * time.Second)
		next := w.signInOn("tablet")
		w.as(next, "PUT", "/users/me/devices/phone", `{"deviceModel":"x"}`)
		w.signOut(next)
		w.wantReached("/users/ana", "")
	})
}

func TestTokenBelongsToItsLastDevice(t *testing.T) {
	inQuietWorld(t, nil, func(w *pushWorld) {
		w.ok("POST", "/users", `[{"username":"seller"},{"username":"buyer"}]`)
		byID := entityUUID(w.ok("GET", "/notifiers/quiet", ""))
		for i, c := range []struct{ old, notifier, new string }{
			{"ab12cd34", "quiet", "ab12cd34"},
			{"AB12CD35", "quiet", "ab12cd35"},
			{"<ab12 cd36>", "quiet", "AB12CD36"},
			{"ab12cd37", "QUIET", "<ab12 cd37>"},
			{"Token-1", byID, "Token-1"},
			{"Token-2", "quiet", "Token-2\n"},
			{" Token-3", "quiet", "Token-3"},
			{"AB12CD38\n", "quiet", "ab12cd38"},
		} {
			old := entityUUID(w.ok("POST", "/users/seller/devices", fmt.Sprintf(`{"quiet.notifier.id":%q}`, c.old)))
			w.ok("POST", "/users/buyer/devices", fmt.Sprintf(`{"%s.notifier.id":%q}`, c.notifier, c.new))
			if w.isRegistered(old, "quiet") {
				t.Errorf("%+v: the old device keeps the token", c)
			}
			w.wantReached("/users/seller", "")
			w.wantEnd(w.notify("/devices/*", `{"quiet":"News"}`, ""), fmt.Sprintf("FINISHED %d 0 %[1]d", i+1))
		}
	})
}

func TestDevicesThatShareAToken(t *testing.T) {
	unique := false
	inQuietWorld(t, func(c *server.Config) { c.Notifications.UniqueTokens, c.Push.PageSize = unique, 1 }, func(w *pushWorld) {
		w.ok("POST", "/users", `[{"username":"seller"},{"username":"buyer"}]`)
		old := entityUUID(w.ok("POST", "/users/seller/devices", `{"quiet.notifier.id":"ab12cd34","holder":"seller"}`))
		time.Sleep(time.Second)
		w.ok("POST", "/users/buyer/devices", `{"quiet.notifier.id":"ab12cd34"}`)
		for _, target := range []string{"/users/seller", "/users/buyer", "/users/*", "/devices/*"} {
			w.wantReached(target, "ab12cd34")
		}

		unique = true
		w.restart()
		w.ok("PUT", "/devices/"+old, `{"edited":true}`)
		for _, target := range []string{"/users/seller", "/devices/" + old, "/devices;ql=holder='seller'"} {
			w.wantReached(target, "")
		}
		for _, target := range []string{"/users/buyer", "/users/*", "/devices/*"} {
			w.wantReached(target, "ab12cd34")
		}
	})
}
