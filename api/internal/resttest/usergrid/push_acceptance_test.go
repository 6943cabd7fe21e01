package usergrid_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/push"
)

// createUsersAndDevices creates users with two devices each, a group that contains two of the
// users, and a device without an owner. All devices are registered with the noop notifier "fake".
// It returns the device names by UUID.
func (w *pushWorld) createUsersAndDevices() map[string]string {
	w.Helper()
	names := map[string]string{}
	w.ok("POST", "/notifiers", `{"name":"fake","provider":"noop"}`)
	w.ok("POST", "/groups", `{"path":"team/red"}`)
	for _, user := range []string{"ana", "bo", "cy"} {
		w.ok("POST", "/users", fmt.Sprintf(`{"username":%q,"email":"%s@example.test","city":"c-%s"}`, user, user, user))
		for i := range 2 {
			name := fmt.Sprintf("%s%d", user, i)
			a := w.ok("POST", "/users/"+user+"/devices", fmt.Sprintf(`{"name":%q,"n":%d,"fake.notifier.id":%[1]q}`, name, i))
			names[entityUUID(a)] = name
		}
	}
	a := w.ok("POST", "/devices", `{"name":"lone","location":{"latitude":37.5,"longitude":-122.2},"fake.notifier.id":"t"}`)
	names[entityUUID(a)] = "lone"
	w.ok("POST", "/groups/team/red/users/ana", "")
	w.ok("POST", "/groups/team/red/users/bo", "")
	return names
}

// reachedDevices returns the sorted, space-separated names of the devices that have a receipt for
// the notification.
func (w *pushWorld) reachedDevices(id string, names map[string]string) string {
	w.Helper()
	var list []string
	for _, r := range w.receipts(id) {
		list = append(list, names[fmt.Sprint(r["deviceId"])])
	}
	slices.Sort(list)
	return strings.Join(list, " ")
}

// targets is a subtest that sends a notification to each kind of target, such as a device, a user
// or a group. Alternative path syntaxes are covered by TestTargets in
// api/internal/usergrid/notifications.
func targets(t *testing.T, w *pushWorld) {
	names := w.createUsersAndDevices()
	const everyone, users, team = "ana0 ana1 bo0 bo1 cy0 cy1 lone", "ana0 ana1 bo0 bo1 cy0 cy1", "ana0 ana1 bo0 bo1"
	uuid := map[string]string{}
	for _, path := range []string{"/users/ana", "/groups/team/red", "/devices/ana0"} {
		uuid[path] = entityUUID(w.ok("GET", path, ""))
	}
	type sent struct{ path, id, want string }
	var all []sent
	for _, tc := range []struct{ path, want string }{
		{"/notifications", ""},
		{"/notifications?ql=n=1", ""},
		{"/devices/*/notifications", everyone},
		{"/devices/all/notifications", everyone},
		{"/devices/notifications", everyone},
		{"/devices;ql=/notifications", everyone},
		{"/devices/ana0/notifications", "ana0"},
		{"/devices/" + uuid["/devices/ana0"] + "/notifications", "ana0"},
		{"/devices;ql=location%20within%20500%20of%2037.5,-122.2/notifications", "lone"},
		{"/devices;ql=n=1;limit=1;cursor=x/notifications", "ana1 bo1 cy1"},
		{"/devices?ql=location+within+500+of+37.5,-122.2", "lone"},
		{"/users/ana/notifications", "ana0 ana1"},
		{"/users/" + uuid["/users/ana"] + "/notifications", "ana0 ana1"},
		{"/users/ana@example.test/notifications", "ana0 ana1"},
		{"/users/*/notifications", users},
		{"/users;ql=select%20*%20where%20username%20=%20'bo'/notifications", "bo0 bo1"},
		{"/users/ana/devices/ana1/notifications", "ana1"},
		{"/users/ana/devices/*/notifications", "ana0 ana1"},
		{"/users/ana/devices;ql=n=0/notifications", "ana0"},
		{"/groups/team/red/notifications", team},
		{"/groups/" + uuid["/groups/team/red"] + "/notifications", team},
		{"/groups/*/notifications", team},
		{"/groups;ql=path='team%2Fred'/notifications", team},
		{"/groups/team/red/users/ana/notifications", "ana0 ana1"},
		{"/groups/team/red/users/*/notifications", team},
		{"/groups/team/red/users;ql=username='bo'/notifications", "bo0 bo1"},
		{"/groups/team/red/users/bo/devices/bo1/notifications", "bo1"},
		{"/groups/*/users/*/devices/*/notifications", team},
	} {
		a := w.ok("POST", tc.path, `{"payloads":{"fake":"x"},"debug":true}`)
		all = append(all, sent{tc.path, entityUUID(a), tc.want})
	}
	for _, s := range all {
		t.Run(""+s.path, func(t *testing.T) {
			n := w.awaitFinished(s.id)
			count := len(strings.Fields(s.want))
			if got, want := summary(n), fmt.Sprintf("FINISHED %d 0 %d", count, count); got != want || fmt.Sprint(n["expectedCount"]) != fmt.Sprint(count) {
				t.Errorf("final state = %s, want %s; %v", got, want, n)
			}
			if got := w.reachedDevices(s.id, names); got != s.want {
				t.Errorf("reached %s, want %s", got, s.want)
			}
		})
	}
}

func noRecipients(t *testing.T, w *pushWorld) {
	w.createUsersAndDevices()
	const body = `{"payloads":{"fake":"x"}}`
	t.Run("nobody", func(*testing.T) {
		w.wantEnd(entityUUID(w.ok("POST", "/notifications", body)), "FINISHED 0 0 0")
		w.wantEnd(entityUUID(w.ok("POST", "/devices;ql=n=7/notifications", body)), "FINISHED 0 0 0")
	})
	t.Run("unknown", func(t *testing.T) {
		for _, path := range []string{"/devices/nothing", "/devices/2f9c0a4e-8b0c-11ee-b9d1-0242ac120002", "/users/nobody", "/groups/none", "/users/ana/devices/bo0"} {
			if a := w.do("POST", path+"/notifications", body); a.Status != 404 {
				t.Errorf("%s: %d %s", path, a.Status, a.Body)
			}
		}
	})
}

// TestSchedule verifies that a scheduled notification survives a server restart, and can be
// rescheduled, canceled and deleted.
func TestSchedule(t *testing.T) {
	t.Parallel()
	apitest.Simulate(t, func(t *testing.T) {
		w := newSimulatedPushWorld(t)
		w.createUsersAndDevices()
		deliver := time.Now().Add(2 * time.Second).UnixMilli()
		schedule := func(deliver int64) string {
			t.Helper()
			a := w.ok("POST", "/devices/*/notifications", fmt.Sprintf(`{"payloads":{"fake":"x"},"deliver":%d}`, deliver))
			if e := a.Entity(); e["state"] != "SCHEDULED" || e["scheduled"] != true || e["started"] != nil || fmt.Sprint(e["deliver"]) != fmt.Sprint(deliver) {
				t.Errorf("scheduled %v", e)
			}
			return entityUUID(a)
		}
		const later = 4_000_000_000_000
		soon, moved, canceled, deleted := schedule(deliver), schedule(later), schedule(later), schedule(later)

		w.restart()
		if n := w.ok("GET", "/notifications/"+moved, "").Entity(); n["state"] != "SCHEDULED" {
			t.Errorf("after the restart: %v", n)
		}
		n := w.wantEnd(soon, "FINISHED 7 0 7")
		if started := fmt.Sprint(n["started"]); started < fmt.Sprint(deliver) {
			t.Errorf("started at %s, to be delivered at %d", started, deliver)
		}

		w.ok("PUT", "/notifications/"+moved, `{"deliver":null}`)
		w.wantEnd(moved, "FINISHED 7 0 7")

		w.ok("PUT", "/notifications/"+canceled, `{"canceled":true}`)
		w.wantEnd(canceled, "CANCELED 0 0 0")

		w.ok("DELETE", "/notifications/"+deleted, "")
		w.fails("GET", "/notifications/"+deleted, "", 404, "entity_not_found", "")
	})
}

func unitsOfTime(t *testing.T, w *pushWorld) {
	w.createUsersAndDevices()
	t.Run("seconds and milliseconds", func(t *testing.T) {
		for _, unit := range []string{"", "000"} {
			e := w.ok("POST", "/devices/*/notifications", fmt.Sprintf(`{"payloads":{"fake":"x"},"deliver":4000000000%s,"expired":4100000000%s}`, unit, unit)).Entity()
			if fmt.Sprintf("%v %v %v", e["deliver"], e["expire"], e["state"]) != "4000000000000 4100000000000 SCHEDULED" {
				t.Errorf("stored %v", e)
			}
		}
	})
	t.Run("expired", func(*testing.T) {
		n := w.notify("/devices/*", `{"fake":"x"}`, `,"expire":1000000000`)
		waittest.Until(w, "it has expired", func() bool {
			e := w.ok("GET", "/notifications/"+n, "").Entity()
			return summary(e) == "EXPIRED 0 0 0" && len(w.receipts(n)) == 0
		})
	})
}

// receiptsAndQueues is a subtest that reads a notification's receipts and delivery queue through
// every supported URL path.
func receiptsAndQueues(t *testing.T, w *pushWorld) {
	names := w.createUsersAndDevices()
	device := w.device("bad", "fake", quoted("fail:Odd"))
	names[device] = "bad"
	w.device("mute", "other", quoted("t"))
	send := func(more string) string { return w.notify("/devices/*", `{"fake":"x"}`, more) }
	quiet := entityUUID(w.ok("POST", "/devices/*/notifications", `{"payloads":{"fake":"x"}}`))
	loud, none := send(""), send(`,"saveReceipts":false`)
	const everyone = "ana0 ana1 bad bo0 bo1 cy0 cy1 lone"
	for id, want := range map[string]string{quiet: "bad", loud: everyone, none: ""} {
		w.wantEnd(id, "FINISHED 7 1 8")
		if got := w.reachedDevices(id, names); got != want {
			t.Errorf("receipts of %s, want %s", got, want)
		}
	}
	r := w.ok("GET", "/receipts?ql=notificationUUID="+quiet, "").Entity()
	if r["errorCode"] != "Odd" || r["sent"] != nil || r["notifierId"] != "fail:Odd" || r["notificationUUID"] != quiet || r["deviceId"] != device || r["type"] != "receipt" {
		t.Errorf("receipt %v", r)
	}
	id := fmt.Sprint(r["uuid"])
	for path, want := range map[string]int{
		"/receipts": 9, "/receipt": 9, "/receipts/" + id: 1, "/receipt/" + id: 1,
		"/receipts?ql=notificationUUID=" + loud:          8,
		"/notifications/" + loud + "/receipts":           8,
		"/notification/" + loud + "/receipt":             8,
		"/notifications/*/receipts":                      9,
		"/notifications/all/receipts":                    9,
		"/notifications;ql=state='FINISHED'/receipts":    9,
		"/" + loud + "/*/receipts":                       8,
		"/" + loud + "/receipts":                         8,
		"/devices/bad/receipts":                          2,
		"/devices/" + device + "/receipts":               2,
		"/devices/*/receipts":                            9,
		"/" + device + "/*/receipts":                     2,
		"/" + device + "/receipts":                       2,
		"/users/ana/devices/ana0/receipts":               1,
		"/users/ana/devices/*/receipts":                  2,
		"/receipts/" + id + "/notifications":             1,
		"/receipts/" + id + "/notification":              1,
		"/receipts/*/notifications":                      2,
		"/receipts/*/notification":                       2,
		"/" + id + "/*/notifications":                    1,
		"/" + id + "/notifications":                      1,
		"/notifications/" + loud + "/queue":              0,
		"/notifications/*/queue":                         0,
		"/" + loud + "/*/queue":                          0,
		"/" + loud + "/queue":                            0,
		"/devices/bad/notifications":                     2,
		"/users/ana/notifications":                       0,
		"/notifications/" + loud + "/receipts?ql=sent>0": 7,
	} {
		if a := w.ok("GET", path+map[bool]string{true: "&", false: "?"}[strings.Contains(path, "?")]+"limit=100", ""); len(a.Entities()) != want {
			t.Errorf("%s: %d entities, want %d", path, len(a.Entities()), want)
		}
	}
	t.Run("queue before", func(t *testing.T) {
		late := entityUUID(w.ok("POST", "/devices/*/notifications", `{"payloads":{"fake":"x"},"deliver":4000000000}`))
		for _, path := range []string{"/notifications/" + late + "/queue", "/notifications/*/queue", "/" + late + "/*/queue", "/" + late + "/queue"} {
			var list []string
			for _, e := range w.ok("GET", path+"?limit=100", "").Entities() {
				list = append(list, fmt.Sprint(e["name"]))
			}
			slices.Sort(list)
			if got := strings.Join(list, " "); got != everyone {
				t.Errorf("%s: %s, want %s", path, got, everyone)
			}
		}
	})
	t.Run("receipts are deleted, not written", func(*testing.T) {
		w.fails("POST", "/receipts", `{"name":"x"}`, 405, "unsupported_service_operation", "")
		w.fails("PUT", "/receipts/"+id, `{"name":"x"}`, 405, "unsupported_service_operation", "")
		w.ok("DELETE", "/receipts/"+id, "")
		w.fails("GET", "/receipts/"+id, "", 404, "entity_not_found", "")
		w.ok("DELETE", "/notifications/"+loud, "")
		waittest.Until(w, "the receipts go with their notification", func() bool {
			return len(w.ok("GET", "/receipts?limit=100", "").Entities()) == 0
		})
	})
}

func oneMessagePerDevice(t *testing.T, w *pushWorld) {
	w.notifier(w.services.GoogleBody(t, "droid"))
	w.notifier(w.services.AppleBody(t, "ios"))
	t.Run("two notifiers, one device", func(t *testing.T) {
		w.ok("PUT", "/devices/both", `{"ios.notifier.id":"`+hexOf("both")+`","droid.notifier.id":"both"}`)
		for payloads, notifier := range map[string]string{`{"droid":"x","ios":"x"}`: "droid", `{"ios":"x","droid":"x"}`: "ios", `{"ios":null,"droid":"x"}`: "droid"} {
			id := w.notify("/devices/both", payloads, "")
			w.wantEnd(id, finished)
			if r := w.receipt(id); r["notifier"] != notifier {
				t.Errorf("%s: %v", payloads, r)
			}
		}
		if w.services.FCM.Count("both") != 2 || w.services.APNs.Count(hexOf("both")) != 1 {
			t.Errorf("sent %v, %v", w.services.FCM.Counts(), w.services.APNs.Counts())
		}
	})
	t.Run("two notifiers, two devices", func(*testing.T) {
		w.device("one", "ios", quoted(hexOf("one")))
		w.device("two", "droid", quoted("two"))
		w.wantEnd(w.notify("/devices;ql=name='one'%20or%20name='two'", `{"ios":"x","droid":"x"}`, ""), "FINISHED 2 0 2")
	})
}

func TestNotificationTermination(t *testing.T) {
	w := newPushWorld(t, pushOptions{engine: func(c *push.Config) { c.InFlight.Noop = 5 }})
	w.ok("POST", "/notifiers", `{"name":"fake","provider":"noop"}`)
	w.devices(300, "d", "fake", func(name string) string { return quoted("slow:50:" + name) })
	id := w.notify("/devices/*", `{"fake":"x"}`, "")
	waittest.Until(w, "some are sent", func() bool { return len(w.receipts(id)) > 3 })
	t.Run("while it is sent", func(*testing.T) {
		for _, body := range []string{`{"deliver":4000000000}`, `{"payloads":{"fake":"y"}}`, `{"canceled":false}`, `{"restart":"restart"}`, `{"expire":null}`} {
			w.fails("PUT", "/notifications/"+id, body, 403, "forbidden_service_operation", "")
		}
		w.fails("DELETE", "/notifications/"+id, "", 403, "forbidden_service_operation", "cancel")
	})
	if a := w.ok("PUT", "/notifications/"+id, `{"canceled":true}`).Entity(); a["state"] != "CANCELED" {
		t.Errorf("canceled %v", a)
	}
	n := w.awaitFinished(id)
	sent := len(w.receipts(id))
	t.Run("consistent", func(t *testing.T) {
		statistics, _ := n["statistics"].(map[string]any)
		if n["state"] != "CANCELED" || fmt.Sprint(statistics["sent"]) != fmt.Sprint(sent) || fmt.Sprint(statistics["errors"]) != "0" || sent == 0 || sent >= 300 {
			t.Errorf("unexpected final state %v with %d receipts", n, sent)
		}
		if got := len(w.ok("GET", "/notifications/"+id+"/queue?limit=1000", "").Entities()); got != 0 {
			t.Errorf("%d devices in the queue", got)
		}
		w.fails("PUT", "/notifications/"+id, `{"deliver":4000000000}`, 403, "forbidden_service_operation", "")
	})
	t.Run("restarted", func(*testing.T) {
		w.ok("PUT", "/notifications/"+id, `{"restart":"restart"}`)
		waittest.Until(w, "it goes again", func() bool { return len(w.receipts(id)) > sent })
		w.ok("PUT", "/notifications/"+id, `{"canceled":true}`)
		w.awaitFinished(id)
	})
	// Unfinished deliveries must fail when the notification expires or its notifier is deleted.
	for _, end := range []struct {
		code, words string
		how         func(id string)
	}{
		{"0", "expired", func(id string) {
			w.ok("PUT", "/notifications/"+id, fmt.Sprintf(`{"expire":%d}`, time.Now().UnixMilli()))
		}},
		{"NotifierDeleted", "deleted", func(string) { w.ok("DELETE", "/notifiers/fake", "") }},
	} {
		t.Run("fails with "+end.code, func(t *testing.T) {
			id := w.notify("/devices/*", `{"fake":"x"}`, "")
			waittest.Until(w, "some are sent", func() bool { return len(w.receipts(id)) > 3 })
			end.how(id)
			n := w.awaitFinished(id)
			codes := w.codes(id)
			if got, want := summary(n), fmt.Sprintf("FINISHED %d %d 300", codes[""], codes[end.code]); got != want || codes[end.code] == 0 || len(codes) != 2 {
				t.Errorf("final state = %s, want %s; %v", got, want, codes)
			}
			for _, r := range w.receipts(id) {
				if r["errorCode"] != nil && !strings.Contains(fmt.Sprint(r["errorMessage"]), end.words) {
					t.Errorf("receipt %v", r)
					break
				}
			}
		})
	}
}

// largeBroadcast verifies that the API responds without waiting for deliveries, and that the number
// of deliveries in memory is bounded. Throughput is measured by the benchmarks.
func largeBroadcast(t *testing.T, w *pushWorld) {
	w.ok("POST", "/notifiers", `{"name":"fake","provider":"noop"}`)
	// Devices are created in batches of 1,000. Create enough batches that the deliveries cannot all
	// fit within the engine's in-memory limit.
	batches := testscale.Pick(4, 10)
	for i := range batches {
		w.devices(1000, fmt.Sprintf("d%d-", i), "fake", quoted)
	}
	a := w.ok("POST", "/devices/*/notifications", `{"payloads":{"fake":"x"}}`)
	if n := a.Entity(); n["finished"] != nil || fmt.Sprint(n["deviceProcessedCount"]) != "0" {
		t.Errorf("response waited for deliveries: %v", n)
	}
	t.Logf("responded in %v ms", a.Fields["duration"])
	var busy int
	waittest.Until(w, "the notification has finished", func() bool {
		busy = max(busy, int(w.Metric(t, "trellis_push_busy")))
		return w.ok("GET", "/notifications/"+entityUUID(a), "").Entity()["finished"] != nil
	})
	w.wantEnd(entityUUID(a), fmt.Sprintf("FINISHED %[1]d 0 %[1]d", batches*1000))
	if busy > 3000 {
		t.Errorf("%d deliveries in memory", busy)
	}
}

func TestNotificationsPauseWhileDeleted(t *testing.T) {
	t.Parallel()
	apitest.Simulate(t, func(t *testing.T) {
		w := newSimulatedPushWorld(t)
		r := &apitest.Rest{T: t, Server: w.Server}
		w.createUsersAndDevices()
		app := fmt.Sprint("/orgs/acme/apps/", w.ok("GET", "/devices", "").Fields["application"])
		for _, c := range []struct{ deletion, method, restoration string }{
			{"/orgs/acme?confirm_organization_identifier=acme", "POST", "/orgs/acme/restore"},
			{"/orgs/acme/apps/sandbox?confirm_application_identifier=sandbox", "PUT", app},
		} {
			id := w.notify("/devices/*", `{"fake":"x"}`, fmt.Sprintf(`,"deliver":%d`, time.Now().Add(5*time.Second).UnixMilli()))
			resttest.Manage(r, 200, "DELETE", c.deletion, w.Admin, "", "")
			waittest.Pass(20 * time.Second)
			restored := time.Now().UnixMilli()
			resttest.Manage(r, 200, c.method, c.restoration, w.Admin, "", "")
			waittest.Pass(time.Minute)
			if started := apitest.Number(w.wantEnd(id, "FINISHED 7 0 7")["started"]); started < restored {
				t.Errorf("DELETE %s: sending started %d ms before the restoration", c.deletion, restored-started)
			}
		}
	})
}
