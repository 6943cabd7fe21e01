package usergrid_test

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/push/providertest"
)

// verbatimCalls is a subtest that replays the exact requests sent by Usergrid's clients.
func verbatimCalls(t *testing.T, w *pushWorld) {
	names := w.createUsersAndDevices()
	uuid := func(path string) string { return entityUUID(w.ok("GET", path, "")) }

	t.Run("portal, send to all", func(*testing.T) {
		w.wantEnd(entityUUID(w.ok("POST", "/devices;ql=/notifications", `{"payloads":{"fake":"text"},"debug":true}`)), "FINISHED 7 0 7")
	})
	t.Run("portal, selected", func(t *testing.T) {
		for path, want := range map[string]string{"/devices/ana0": "ana0", "/users/bo": "bo0 bo1", "/groups/team/red": "ana0 ana1 bo0 bo1"} {
			collection := strings.Split(path, "/")[1]
			id := entityUUID(w.ok("POST", "/"+collection+"/"+uuid(path)+"/notifications", `{"payloads":{"fake":"text"},"debug":true}`))
			w.awaitFinished(id)
			if got := w.reachedDevices(id, names); got != want {
				t.Errorf("%s reached %s, want %s", path, got, want)
			}
		}
	})
	t.Run("portal, history", func(t *testing.T) {
		late := entityUUID(w.ok("POST", "/devices;ql=/notifications", `{"payloads":{"fake":"text"},"deliver":4000000000}`))
		w.ok("PUT", "/notifications/"+late, `{"canceled":true}`)
		w.awaitFinished(late)
		for state, count := range map[string]int{"CANCELED": 1, "FINISHED": 4, "STARTED": 0} {
			a := w.ok("GET", "/notifications?ql="+url.QueryEscape("select * where state = '"+state+"' order by created desc"), "")
			if len(a.Entities()) != count {
				t.Errorf("%s: %s", state, a.Body)
			}
			for _, n := range a.Entities() {
				statistics, _ := n["statistics"].(map[string]any)
				if n["state"] != state || n["created"] == nil || n["expectedCount"] == nil || statistics["sent"] == nil || statistics["errors"] == nil || state == "FINISHED" && n["started"] == nil {
					t.Errorf("%s: %v", state, n)
				}
			}
		}
	})
	t.Run("portal, receipts", func(t *testing.T) {
		w.device("odd", "fake", quoted("fail:Odd"))
		id := entityUUID(w.ok("POST", "/devices/odd/notifications", `{"payloads":{"fake":"text"},"debug":true}`))
		w.awaitFinished(id)
		for _, ql := range []string{"notificationUUID=" + id, "notificationUUID=" + id + " order by created desc"} {
			list := w.ok("GET", "/receipts?ql="+url.QueryEscape(ql), "").Entities()
			if len(list) != 1 || list[0]["created"] == nil || list[0]["payload"] == nil || list[0]["errorCode"] != "Odd" || list[0]["errorMessage"] == nil || list[0]["sent"] != nil {
				t.Errorf("%s: %v", ql, list)
			}
		}
	})
	t.Run("portal, notifiers", func(t *testing.T) {
		w.notifier(legacyNotifier("google"))
		w.notifier(w.services.WindowsBody("windows"))
		file, leaf := providertest.P12(t, providertest.Certificate{UserID: "test.example.shop"})
		w.services.APNs.AddCertificate(leaf)
		if a := w.form("POST", "/notifiers", "name=apple", "provider=apple", "environment=development", "certificatePassword=", "p12Certificate@push.p12="+string(file)); a.Status != http.StatusOK {
			t.Errorf("form: %d %s", a.Status, a.Body)
		}
		if a := w.form("POST", "/notifiers", "name=broken", "provider=apple", "environment=development", "certificatePassword=x", "p12Certificate@push.p12="+string(file)); a.Status != 400 || !strings.Contains(fmt.Sprint(a.Fields["error_description"]), "certificatePassword") {
			t.Errorf("form: %d %s", a.Status, a.Body)
		}
		if list := w.ok("GET", "/notifiers?limit=100&ql="+url.QueryEscape("select * order by created"), "").Entities(); len(list) != 4 {
			t.Errorf("notifiers %v", list)
		}
	})
	t.Run("iOS client", func(t *testing.T) {
		const id = "2f9c0a4e-8b0c-11ee-b9d1-0242ac120002"
		a := w.ok("PUT", "/device/"+id, `{"type":"device","uuid":"`+id+`","fake.notifier.id":"ab12"}`)
		if a.Entity()["uuid"] != id || a.Entity()["fake.notifier.id"] != "ab12" {
			t.Errorf("device %s", a.Body)
		}
		w.ok("POST", "/users/cy/devices/"+id, "")
		for _, path := range []string{"devices/" + id, "users/cy/devices/*"} {
			n := entityUUID(w.ok("POST", "/"+path+"/notifications", `{"type":"`+path+`/notifications","payloads":{"fake":"text"},"debug":true}`))
			if e := w.awaitFinished(n); e["type"] != "notification" || e["state"] != "FINISHED" {
				t.Errorf("%s: %v", path, e)
			}
		}
	})
	t.Run("integration suite", func(t *testing.T) {
		a := w.ok("PUT", "/notifiers/gcm", `{"name":"gcm","provider":"google","environment":"environment","apiKey":"legacy-server-key"}`)
		if a.Entity()["name"] != "gcm" || a.Entity()["environment"] != "environment" || a.Entity()["apiKey"] != nil {
			t.Errorf("notifier %s", a.Body)
		}
		w.ok("PUT", "/notifiers/gcm", marshal(t, w.services.GoogleBody(t, "gcm"))) // An API key cannot send.
		w.ok("PUT", "/devices/ana0", `{"gcm.notifier.id":"token-of-ana0"}`)
		for path, want := range map[string]string{
			"/users/ana/notifications": "ana0",
			"/users;ql=select%20*%20where%20username%20=%20'ana'/notifications": "ana0",
			"/users;ql=select+*+where+username+=+'ana'/notifications":           "ana0",
			"/groups/team/red/notifications":                                    "ana0",
		} {
			id := entityUUID(w.ok("POST", path, `{"payloads":{"gcm":"hello"},"debug":true,"priority":"high","queued":1,"started":2}`))
			w.wantEnd(id, finished)
			if got := w.reachedDevices(id, names); got != want {
				t.Errorf("%s reached %s, want %s", path, got, want)
			}
			if body := string(w.services.FCM.Last("token-of-ana0").Body); !strings.Contains(body, `"priority":"HIGH"`) || !strings.Contains(body, `"data":{"data":"hello"}`) {
				t.Errorf("sent %s", body)
			}
		}
	})
}

// stableStates creates one notification in each state that lasts long enough to be observed, and
// then queries the notifications by state. The operations allowed in each state are covered by
// TestNotificationRules in api/internal/usergrid/notifications.
func stableStates(t *testing.T, w *pushWorld) {
	w.createUsersAndDevices()
	w.ok("POST", "/notifiers", `{"name":"slow","provider":"noop"}`)
	w.device("slow", "slow", quoted("slow:60000"))
	w.device("blocked", "slow", quoted("fail:Odd"))
	w.notifier(w.services.WindowsBody("win"))
	w.device("win", "win", quoted(w.services.WNS.Channel("forbidden")))
	w.services.WNS.Always("forbidden", cannedResponse{Status: http.StatusForbidden})
	ids := map[string]string{
		"SCHEDULED": w.notify("/devices/*", `{"fake":"x"}`, `,"deliver":4000000000`),
		"STARTED":   w.notify("/devices/slow", `{"slow":"x"}`, ""),
		"FINISHED":  w.notify("/devices/blocked", `{"slow":"x"}`, ""),
		"FAILED":    w.notify("/devices/win", `{"win":"x"}`, ""),
		"CANCELED":  w.notify("/devices/*", `{"fake":"x"}`, `,"canceled":true`),
		"EXPIRED":   w.notify("/devices/*", `{"fake":"x"}`, `,"deliver":4000000000,"expire":1000000000`),
	}
	for state, id := range ids {
		waittest.Until(w, "a notification is "+state, func() bool { return w.ok("GET", "/notifications/"+id, "").Entity()["state"] == state })
		waittest.Until(w, "it is found by "+state, func() bool {
			list := w.ok("GET", "/notifications?ql="+url.QueryEscape("select * where state = '"+state+"'"), "").Entities()
			return len(list) == 1 && list[0]["uuid"] == id
		})
	}
	for state, want := range map[string]string{"FINISHED": failing, "FAILED": pushFailed, "CANCELED": "CANCELED 0 0 0"} {
		w.wantEnd(ids[state], want)
	}
	w.ok("PUT", "/notifications/"+ids["STARTED"], `{"canceled":true}`)
	for _, state := range []string{"SCHEDULED", "FINISHED", "FAILED", "CANCELED", "EXPIRED"} {
		w.ok("DELETE", "/notifications/"+ids[state], "")
	}
}
