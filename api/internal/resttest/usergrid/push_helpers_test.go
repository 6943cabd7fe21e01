package usergrid_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/push"
	"github.com/trellisdb/trellis/push/provider"
	"github.com/trellisdb/trellis/push/providertest"
)

// pushWorld is a test server whose push engine sends to fake push services.
type pushWorld struct {
	*testing.T
	*apitest.Server
	App      string // URL path of the application
	services *providertest.Services
	dir      string
	opts     apitest.Options
}

// pushOptions customizes the test server that newPushWorld starts.
type pushOptions struct {
	services func(*providertest.Services, *provider.Config)
	engine   func(*push.Config)
	silent   bool      // whether the test sends payloads that no device shows, such as data messages
	shared   bool      // whether several devices can hold one token
	log      io.Writer // log destination; if nil, errors are written to standard error
}

// newPushWorld starts the fake push services and a server with shortened timeouts. The real
// timeouts are covered by unit tests.
func newPushWorld(t *testing.T, o pushOptions) *pushWorld {
	t.Helper()
	t.Parallel()
	w := &pushWorld{T: t, services: providertest.Start(t)}
	if o.silent {
		w.services.AllowSilent()
	}
	pc := w.services.Config()
	pc.Timeout = time.Minute
	if o.services != nil {
		o.services(w.services, &pc)
	}
	set, err := push.NewProviders(pc)
	if err != nil {
		t.Fatal(err)
	}
	w.dir, w.opts = t.TempDir(), apitest.Options{Log: o.log, Config: func(sc *server.Config) {
		sc.CheckPush = nil
		sc.Notifications.UniqueTokens = !o.shared
		c := &sc.Push
		c.Providers, c.BatchDelay, c.LeadershipPollInterval, c.RetryCap, c.BreakerPause = set, 5*time.Millisecond, 20*time.Millisecond, 20*time.Millisecond, 20*time.Millisecond
		c.CloseTimeout = 100 * time.Millisecond
		if o.engine != nil {
			o.engine(c)
		}
	}}
	return w.start()
}

// newSimulatedPushWorld starts a server for [apitest.Simulate], with the push settings of
// production. Only the provider "noop" works.
func newSimulatedPushWorld(t *testing.T) *pushWorld {
	w := &pushWorld{T: t, dir: t.TempDir(), opts: apitest.Options{Simulated: true, Config: func(c *server.Config) { c.CheckPush = nil }}}
	return w.start()
}

func (w *pushWorld) start() *pushWorld {
	w.Helper()
	var err error
	if w.Server, err = apitest.OpenWith(w.dir, w.opts); err != nil {
		w.Fatal(err)
	}
	w.App = w.Server.App
	apitest.Cleanup(w, func() {
		if err := w.Close(); err != nil {
			w.Errorf("close server: %v", err)
		}
	})
	return w
}

// application returns a test environment for a subtest. It uses the same server as w, but has its
// own application.
func (w *pushWorld) application(t *testing.T, name string) *pushWorld {
	t.Helper()
	own := *w
	own.T, own.App = t, "/acme/"+name
	if a, err := w.Do("POST", "/management/orgs/acme/apps", w.Admin, fmt.Sprintf(`{"name":%q}`, name)); err != nil || a.Status != http.StatusOK {
		t.Fatalf("create an application: %v %s", err, a.Body)
	}
	return &own
}

// TestPush runs a group of subtests against one server and one set of fake push services. The
// subtests do not interfere because they use distinct device names. The other push tests each
// need their own server.
func TestPush(t *testing.T) {
	if testing.Short() {
		t.Skip("checks every response code of the push services and broadcasts to 4,000 devices")
	}
	w := newPushWorld(t, pushOptions{silent: true})
	for _, c := range []struct {
		name  string
		check func(*testing.T, *pushWorld)
	}{
		{"targets", targets},
		{"nobody", noRecipients},
		{"validation", notificationValidation},
		{"units of time", unitsOfTime},
		{"receipts and queues", receiptsAndQueues},
		{"one message a device", oneMessagePerDevice},
		{"payloads of apple", payloadsOfApple},
		{"codes of APNs", codesOfAPNs},
		{"codes of FCM", codesOfFCM},
		{"windows", windows},
		{"codes of WNS", codesOfWNS},
		{"web push", webPush},
		{"codes of web push", codesOfWebPush},
		{"a large broadcast", largeBroadcast},
		{"Retry-After", retryAfterIsHonored},
		{"verbatim calls", verbatimCalls},
		{"states", stableStates},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			c.check(t, w.application(t, strings.ReplaceAll(strings.ReplaceAll(c.name, " ", "-"), ".", "-")))
		})
	}
}

// restart restarts the server with the same data directory.
func (w *pushWorld) restart() {
	w.Helper()
	if err := w.Close(); err != nil {
		w.Fatal(err)
	}
	var err error
	if w.Server, err = apitest.OpenWith(w.dir, w.opts); err != nil {
		w.Fatal(err)
	}
}

// do sends a request to the test application as its owner, and returns the response without
// checking it.
func (w *pushWorld) do(method, path, body string) apitest.Response {
	w.Helper()
	a, err := w.Do(method, w.App+path, w.Admin, body)
	if err != nil {
		w.Fatal(err)
	}
	return a
}

// ok sends a request and fails the test unless it succeeds.
func (w *pushWorld) ok(method, path, body string) apitest.Response {
	w.Helper()
	a := w.do(method, path, body)
	if a.Status != http.StatusOK || a.Code() != "" {
		w.Fatalf("%s %s %.300s: %d %s", method, path, body, a.Status, a.Body)
	}
	return a
}

// fails sends a request and expects an error with the given status, code and message substring.
func (w *pushWorld) fails(method, path, body string, status int, code, words string) {
	w.Helper()
	a := w.do(method, path, body)
	if a.Status != status || a.Code() != code || !strings.Contains(fmt.Sprint(a.Fields["error_description"]), words) {
		w.Errorf("%s %s %.300s: %d %s, want %d %s with %q", method, path, body, a.Status, a.Body, status, code, words)
	}
}

func marshal(t *testing.T, v any) string {
	t.Helper()
	text, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// notifier creates a notifier and returns the entity from the response.
func (w *pushWorld) notifier(body map[string]any) map[string]any {
	w.Helper()
	return w.ok("POST", "/notifiers", marshal(w.T, body)).Entity()
}

// device registers a named device with a notifier. The token must be JSON-encoded.
func (w *pushWorld) device(name, notifier, token string) string {
	w.Helper()
	return entityUUID(w.ok("PUT", "/devices/"+name, fmt.Sprintf(`{%q:%s}`, notifier+".notifier.id", token)))
}

// quoted encodes a token as a JSON string.
func quoted(token string) string { return fmt.Sprintf("%q", token) }

func entityUUID(a apitest.Response) string { return fmt.Sprint(a.Entity()["uuid"]) }

// notify sends a notification to a target and requests receipts for all deliveries.
func (w *pushWorld) notify(target, payloads, more string) string {
	w.Helper()
	return entityUUID(w.ok("POST", target+"/notifications", `{"payloads":`+payloads+`,"debug":true`+more+`}`))
}

// awaitFinished waits for a notification to finish and returns it.
func (w *pushWorld) awaitFinished(id string) (n map[string]any) {
	w.Helper()
	waittest.Until(w, "notification "+id+" has finished", func() bool {
		n = w.ok("GET", "/notifications/"+id, "").Entity()
		return n["finished"] != nil
	})
	return n
}

// summary formats a notification's state and its sent, error and device counts.
func summary(n map[string]any) string {
	s, _ := n["statistics"].(map[string]any)
	return fmt.Sprint(n["state"], " ", s["sent"], " ", s["errors"], " ", n["deviceProcessedCount"])
}

// wantEnd waits for a notification to finish, and fails the test unless its summary equals want.
func (w *pushWorld) wantEnd(id, want string) map[string]any {
	w.Helper()
	n := w.awaitFinished(id)
	if got := summary(n); got != want {
		w.Errorf("final notification state = %s, want %s; %v", got, want, n["errorMessage"])
	}
	return n
}

// receipts returns the receipts of a notification.
func (w *pushWorld) receipts(id string) []map[string]any {
	w.Helper()
	return w.ok("GET", "/notifications/"+id+"/receipts?limit=1000", "").Entities()
}

// receipt returns the receipt of a notification that must have exactly one.
func (w *pushWorld) receipt(id string) map[string]any {
	w.Helper()
	list := w.receipts(id)
	if len(list) != 1 {
		w.Fatalf("%d receipts of notification %s, want 1: %v", len(list), id, list)
	}
	return list[0]
}

// isRegistered reports whether a device has a token for the notifier.
func (w *pushWorld) isRegistered(device, notifier string) bool {
	w.Helper()
	return w.ok("GET", "/devices/"+device, "").Entity()[notifier+".notifier.id"] != nil
}
