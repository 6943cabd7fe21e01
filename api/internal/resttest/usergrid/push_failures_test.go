package usergrid_test

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/push"
	"github.com/trellisdb/trellis/push/provider"
	"github.com/trellisdb/trellis/push/providertest"
)

// hang is a scripted response that makes the fake service block instead of responding.
var hang = cannedResponse{Hang: true}

// devices registers n devices, each named by prefix and a number, and returns their names.
func (w *pushWorld) devices(n int, prefix, notifier string, token func(name string) string) (list []string) {
	w.Helper()
	var bodies []string
	for i := range n {
		name := fmt.Sprintf("%s%03d", prefix, i)
		list = append(list, name)
		bodies = append(bodies, fmt.Sprintf(`{"name":%q,"group":%q,%q:%s}`, name, prefix, notifier+".notifier.id", token(name)))
	}
	w.ok("POST", "/devices", "["+strings.Join(bodies, ",")+"]")
	return list
}

// groupTarget returns a target path that selects all devices created with the given prefix.
func groupTarget(prefix string) string { return "/devices;ql=group='" + prefix + "'" }

// codes counts a notification's receipts by errorCode.
func (w *pushWorld) codes(id string) map[string]int {
	w.Helper()
	n := map[string]int{}
	for _, r := range w.receipts(id) {
		code := ""
		if r["errorCode"] != nil {
			code = fmt.Sprint(r["errorCode"])
		}
		n[code]++
	}
	return n
}

// TestUnresponsiveServiceIsIsolated verifies that a hanging notifier delays neither API requests
// nor other notifiers, even those that use the same push service.
func TestUnresponsiveServiceIsIsolated(t *testing.T) {
	w := newPushWorld(t, pushOptions{
		silent:   true,
		services: func(_ *providertest.Services, c *provider.Config) { c.Timeout = time.Minute },
		engine: func(c *push.Config) {
			c.InFlight.Apple, c.NodeInFlight = 8, 4
			c.Verify = push.VerifyOff
		},
	})
	body := w.services.AppleBody(t, "stuck")
	w.notifier(body)
	body["name"] = "ios"
	w.notifier(body)
	w.notifier(w.services.GoogleBody(t, "droid"))
	stuck := w.devices(20, "stuck", "stuck", func(name string) string { return quoted(hexOf(name)) })
	for _, name := range stuck {
		w.services.APNs.Always(hexOf(name), hang)
	}
	w.devices(20, "ios", "ios", func(name string) string { return quoted(hexOf(name)) })
	w.devices(20, "droid", "droid", quoted)
	hanging := w.notify(groupTarget("stuck"), `{"stuck":"x"}`, "")
	waittest.Until(w, "the service hangs", func() bool { return w.services.APNs.Total() > 2 })
	ios, droid := w.notify(groupTarget("ios"), `{"ios":"x"}`, ""), w.notify(groupTarget("droid"), `{"droid":"x"}`, "")
	w.wantEnd(ios, "FINISHED 20 0 20")
	w.wantEnd(droid, "FINISHED 20 0 20")
	if n := w.ok("GET", "/notifications/"+hanging, "").Entity(); n["state"] != "STARTED" {
		t.Errorf("stalled notification = %v, want STARTED", n)
	}
	if got := len(w.ok("GET", "/notifications/"+hanging+"/queue?limit=100", "").Entities()); got != 20 {
		t.Errorf("%d devices in the queue", got)
	}
	// The number of in-flight requests per notifier is limited. Because the service never responds,
	// the notifier must have stopped sending at that limit.
	if got := w.services.APNs.Counts(); func() bool {
		n := 0
		for _, name := range stuck {
			n += got[hexOf(name)]
		}
		return n > 8
	}() {
		t.Errorf("more in flight than allowed: %v", got)
	}
}

// TestUnresponsiveServiceTimesOut verifies that requests to a hanging service time out, and that
// the message is retried until the service responds.
func TestUnresponsiveServiceTimesOut(t *testing.T) {
	w := newPushWorld(t, pushOptions{services: func(_ *providertest.Services, c *provider.Config) { c.Timeout = 50 * time.Millisecond }})
	w.notifier(w.services.WebPushBody("web"))
	w.device("d", "web", w.services.WebPush.Subscribe("d", ""))
	const hangs = 6
	w.services.WebPush.On("d", repeatResponse(hangs, hang)...)
	n := w.wantEnd(w.notify("/devices/d", `{"web":"x"}`, ""), finished)
	r := w.receipt(fmt.Sprint(n["uuid"]))
	if attempts, _ := strconv.Atoi(fmt.Sprint(r["attempts"])); attempts <= hangs {
		t.Errorf("got %v, want more than %d attempts", r, hangs)
	}
}

// TestServiceOutageDuringBroadcast verifies that an outage loses no message, and that each delivery
// is counted once.
func TestServiceOutageDuringBroadcast(t *testing.T) {
	const inFlight = 4
	w := newPushWorld(t, pushOptions{
		silent:   true,
		services: func(_ *providertest.Services, c *provider.Config) { c.Timeout = time.Minute },
		engine:   func(c *push.Config) { c.InFlight.Google = inFlight },
	})
	w.notifier(w.services.GoogleBody(t, "droid"))
	list := w.devices(60, "d", "droid", quoted)
	var held []string // devices for which the service withholds its response
	for i := 0; i < len(list); i += 5 {
		held = append(held, list[i])
		w.services.FCM.Always(list[i], hang)
	}
	id := w.notify(groupTarget("d"), `{"droid":"x"}`, "")
	waittest.Until(w, "nothing else is in flight", func() bool {
		n, counts := 0, w.services.FCM.Counts()
		for _, name := range held {
			n += counts[name]
		}
		return n == inFlight
	})
	w.services.FCM.Crash()
	for _, name := range held {
		w.services.FCM.Always(name, cannedResponse{})
	}
	before := w.services.FCM.Connections()
	waittest.Until(w, "the remaining messages have failed repeatedly", func() bool {
		return w.services.FCM.Connections() > before+6*len(list)
	})
	w.services.FCM.Recover()
	w.wantEnd(id, "FINISHED 60 0 60")
	for _, name := range list {
		if !w.isRegistered(name, "droid") {
			t.Errorf("%s has lost its token", name)
		}
	}
}

// retryAfterIsHonored verifies that no retry is sent before the time given in Retry-After.
func retryAfterIsHonored(t *testing.T, w *pushWorld) {
	later := cannedResponse{Header: map[string][]string{"Retry-After": {"1"}}}
	with := func(status int, reason string) cannedResponse {
		a := later
		a.Status, a.Reason = status, reason
		return a
	}
	w.notifier(w.services.GoogleBody(t, "droid"))
	w.notifier(w.services.WindowsBody("win"))
	w.notifier(w.services.WebPushBody("web"))
	w.notifier(w.services.AppleBody(t, "ios"))
	type one struct {
		device, notifier, token, scripted string
		on                                func(string, ...cannedResponse)
		requests                          func() []providertest.Request
		respond                           cannedResponse
	}
	s := w.services
	all := []one{
		{"droid", "droid", quoted("droid"), "droid", s.FCM.On, s.FCM.Requests, with(429, "QUOTA_EXCEEDED")},
		{"droid2", "droid", quoted("droid2"), "droid2", s.FCM.On, s.FCM.Requests, with(503, "UNAVAILABLE")},
		{"win", "win", quoted(s.WNS.Channel("win")), "win", s.WNS.On, s.WNS.Requests, with(406, "")},
		{"web", "web", s.WebPush.Subscribe("web", ""), "web", s.WebPush.On, s.WebPush.Requests, with(429, "")},
		{"ios", "ios", quoted(hexOf("ios")), hexOf("ios"), s.APNs.On, s.APNs.Requests, with(503, "ServiceUnavailable")},
	}
	ids := make([]string, len(all))
	for i, o := range all {
		o.on(o.scripted, o.respond)
		w.device(o.device, o.notifier, o.token)
		ids[i] = w.notify("/devices/"+o.device, fmt.Sprintf(`{%q:"x"}`, o.notifier), "")
	}
	for i, o := range all {
		w.wantEnd(ids[i], finished)
		var at []time.Time
		for _, r := range o.requests() {
			if r.Device == o.scripted {
				at = append(at, r.At)
			}
		}
		if len(at) != 2 || at[1].Sub(at[0]) < time.Second {
			t.Errorf("%s: requests at %v", o.device, at)
		}
		if r := w.receipt(ids[i]); fmt.Sprint(r["attempts"]) != "2" {
			t.Errorf("%s: %v", o.device, r)
		}
	}
}

// TestSlowDown verifies that a notifier stops sending for a while after the push service rate
// limits it.
func TestSlowDown(t *testing.T) {
	w := newPushWorld(t, pushOptions{silent: true, engine: func(c *push.Config) { c.InFlight.Google = 1 }})
	w.notifier(w.services.GoogleBody(t, "droid"))
	for _, name := range w.devices(10, "d", "droid", quoted) {
		if name == "d004" {
			w.services.FCM.On(name, once(429, "QUOTA_EXCEEDED")...)
		}
	}
	w.wantEnd(w.notify(groupTarget("d"), `{"droid":"x"}`, ""), "FINISHED 10 0 10")
	var last time.Time
	requests := w.services.FCM.Requests()
	for i, r := range requests {
		if r.Device == "d004" {
			last = r.At
			if i+1 < len(requests) && requests[i+1].At.Sub(r.At) < time.Second {
				t.Errorf("the next request after %s", requests[i+1].At.Sub(r.At))
			}
			break
		}
	}
	if last.IsZero() || w.services.FCM.Count("d004") != 2 {
		t.Errorf("%d requests for the device", w.services.FCM.Count("d004"))
	}
}

// TestRejectedCredentials verifies that rejected credentials pause a notifier until it is updated.
func TestRejectedCredentials(t *testing.T) {
	w := newPushWorld(t, pushOptions{engine: func(c *push.Config) { c.BreakerPause = time.Hour }})
	good := w.services.AppleBody(t, "ios")
	bad := map[string]any{}
	for k, v := range good {
		bad[k] = v
	}
	bad["authKey"], _ = providertest.AuthKey(t) // This key is not registered with the fake APNs.
	if n := w.notifier(bad); n["verified"] != false || !strings.Contains(fmt.Sprint(n["verifyMessage"]), "InvalidProviderToken") {
		t.Errorf("notifier %v", n)
	}
	w.devices(30, "d", "ios", func(name string) string { return quoted(hexOf(name)) })
	id := w.notify(groupTarget("d"), `{"ios":"x"}`, "")
	waittest.Until(w, "APNs has rejected the key", func() bool { return w.services.APNs.Total() > 2 })
	if n := w.ok("GET", "/notifications/"+id, "").Entity(); n["state"] != "STARTED" {
		t.Errorf("notification %v", n)
	}
	if n := w.ok("PUT", "/notifiers/ios", marshal(t, map[string]any{"authKey": good["authKey"]})).Entity(); n["verified"] != true || n["verifyMessage"] != nil {
		t.Errorf("notifier %v", n)
	}
	w.wantEnd(id, "FINISHED 30 0 30")
}

// TestDeadSharedSubscriptions verifies that an expired subscription is removed from every device
// that has it, not only from the message's recipient.
func TestDeadSharedSubscriptions(t *testing.T) {
	w := newPushWorld(t, pushOptions{shared: true})
	web := w.notifier(w.services.WebPushBody("web"))
	text := w.services.WebPush.Subscribe("browser", fmt.Sprint(web["vapidPublicKey"]))
	spellings := map[string]string{
		"object": text,
		"text":   quoted(text),
		"spaced": quoted(strings.ReplaceAll(text, ",", " ,\n ")),
		"slash":  quoted(strings.ReplaceAll(text, "/", `\/`)),
	}
	names := []string{}
	for name, value := range spellings {
		w.device(name, "web", value)
		names = append(names, name)
	}
	w.device("byid", fmt.Sprint(web["uuid"]), quoted(text))
	w.device("alive", "web", quoted(w.services.WebPush.Subscribe("alive", "")))
	for _, name := range names { // Check that each device can be reached before the subscription expires.
		w.wantEnd(w.notify("/devices/"+name, `{"web":"x"}`, ""), finished)
	}
	w.services.WebPush.On("browser", once(410, "")...)
	w.wantEnd(w.notify("/devices/object", `{"web":"x"}`, ""), failing)
	for _, name := range append(names, "alive", "byid") {
		notifier := "web"
		if name == "byid" {
			notifier = fmt.Sprint(web["uuid"])
		}
		if w.isRegistered(name, notifier) != (name == "alive") {
			t.Errorf("%s is registered: %v", name, w.isRegistered(name, notifier))
		}
	}
}
