package resttest_test

import (
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	standard "github.com/standard-webhooks/standard-webhooks/libraries/go"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/storage/waittest"
)

// receiver is a webhook endpoint that maintains a map of entities using only the messages that it
// receives.
type receiver struct {
	*testing.T
	*httptest.Server

	received  atomic.Int32 // number of messages received, including messages still awaiting a response
	mu        sync.Mutex
	secrets   []string       // signing secrets; each message must be signed with at least one
	statuses  []int          // statuses for the next responses; 200 once they are used up
	rows      map[string]any // entity names by UUID
	complete  bool
	resets    int
	accepted  []string // IDs of the messages that received status 200
	rejected  []string // IDs of the messages that received any other status
	positions []string // position in the change feed of each accepted message
}

func newReceiver(t *testing.T) *receiver {
	r := &receiver{T: t, rows: map[string]any{}}
	r.Server = httptest.NewTLSServer(http.HandlerFunc(r.handle))
	t.Cleanup(r.Close)
	return r
}

func (r *receiver) handle(w http.ResponseWriter, req *http.Request) {
	body, err := io.ReadAll(req.Body)
	if err != nil {
		return // The sender has disconnected.
	}
	r.received.Add(1)
	r.mu.Lock()
	defer r.mu.Unlock()
	signed := false
	for _, secret := range r.secrets {
		check, err := standard.NewWebhook(secret)
		signed = signed || err == nil && check.Verify(body, req.Header) == nil
	}
	if !signed {
		r.Errorf("no valid signature for %s in %v", body, req.Header)
	}
	id := req.Header.Get("webhook-id")
	if len(r.statuses) > 0 {
		status := r.statuses[0]
		r.statuses, r.rejected = r.statuses[1:], append(r.rejected, id)
		w.Header().Set("Location", "https://example.com")
		w.WriteHeader(status)
		return
	}
	var m struct {
		Reset   bool
		Changes []struct {
			Set map[string]any
			Out string
		}
		More     bool
		Position string
	}
	if err := json.Unmarshal(body, &m); err != nil {
		r.Errorf("%s: %v", body, err)
	}
	if m.Reset {
		r.rows, r.resets = map[string]any{}, r.resets+1
	}
	for _, c := range m.Changes {
		if c.Set != nil {
			r.rows[fmt.Sprint(c.Set["uuid"])] = c.Set["name"]
		} else {
			delete(r.rows, c.Out)
		}
	}
	r.complete, r.accepted, r.positions = !m.More, append(r.accepted, id), append(r.positions, m.Position)
}

// withLock calls f while holding the receiver's lock.
func (r *receiver) withLock(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f()
}

// waitForNames waits until the receiver's map contains exactly these names.
func (r *receiver) waitForNames(names ...string) {
	r.Helper()
	want := map[string]int{}
	for _, name := range names {
		want[name]++
	}
	waittest.Until(r, "the receiver has "+strings.Join(names, " "), func() bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		got := map[string]int{}
		for _, name := range r.rows {
			got[fmt.Sprint(name)]++
		}
		return r.complete && maps.Equal(got, want)
	})
}

// configure changes cfg to allow the server to post to the receiver.
func (r *receiver) configure(cfg *server.Config) {
	cfg.Webhooks.RootCAs = x509.NewCertPool()
	cfg.Webhooks.RootCAs.AddCert(r.Certificate())
	cfg.Webhooks.AllowPrivate = true
}

// start starts a server that is allowed to post to the receiver.
func start(t *testing.T, r *receiver) *apitest.Rest {
	t.Parallel()
	s := apitest.StartWith(t, apitest.Options{Config: func(cfg *server.Config) {
		r.configure(cfg)
		cfg.Node.Tasks.Workers = 1
		// Use long timeouts so that a blocked receiver stalls delivery for the whole test.
		cfg.Webhooks.Timeout, cfg.Node.Tasks.StepTimeout = time.Hour, time.Hour
	}})
	return &apitest.Rest{T: t, Server: s}
}

// hook is a test handle for managing a webhook through the API.
type hook struct {
	r    *apitest.Rest
	path string
}

func hooksOf(r *apitest.Rest) string {
	org, app, _ := strings.Cut(r.App[1:], "/")
	return "/management/orgs/" + org + "/apps/" + app + "/webhooks"
}

func adminRequest(r *apitest.Rest, method, path, body string) map[string]any {
	r.Helper()
	a, err := r.Do(method, path, r.Admin, body)
	if err != nil || a.Status != 200 {
		r.Fatalf("%s %s %s: %v, %d %s", method, path, body, err, a.Status, a.Body)
	}
	data, _ := a.Fields["data"].(map[string]any)
	return data
}

// create creates a webhook that posts to the receiver.
func (r *receiver) create(rest *apitest.Rest, settings string) *hook {
	rest.Helper()
	var data map[string]any
	// Hold the lock so that the receiver does not check any signature before it has the webhook's
	// secret.
	r.withLock(func() {
		data = adminRequest(rest, "POST", hooksOf(rest), fmt.Sprintf(`{"url":%q,%s}`, r.URL+"/hook", settings))
		r.secrets = append(r.secrets, fmt.Sprint(data["secret"]))
	})
	return &hook{rest, hooksOf(rest) + "/" + fmt.Sprint(data["uuid"])}
}

func (h *hook) change(body string) map[string]any {
	h.r.Helper()
	return adminRequest(h.r, "PUT", h.path, body)
}

func (h *hook) waitForState(state string) map[string]any {
	h.r.Helper()
	var webhook map[string]any
	waittest.Until(h.r, "the webhook is "+state, func() bool {
		webhook = adminRequest(h.r, "GET", h.path, "")
		return webhook["state"] == state
	}, &webhook)
	return webhook
}

// TestDelivery verifies that changes are delivered, including changes made while the receiver was
// failing.
func TestDelivery(t *testing.T) {
	to := newReceiver(t)
	r := start(t, to)
	r.OK("POST", "/todos", `[{"name":"old","done":false}]`)
	h := to.create(r, `"collection":"todos","ql":"done = false"`)
	r.OK("POST", "/todos", `[{"name":"milk","done":false},{"name":"bread","done":true}]`)
	to.waitForNames("milk") // Entities that existed before the webhook are not posted.
	r.OK("PUT", "/todos/bread", `{"done":false}`)
	to.waitForNames("milk", "bread")
	r.OK("DELETE", "/todos/milk", "")
	to.waitForNames("bread")

	to.withLock(func() { to.statuses = []int{500, 302, 404} })
	r.OK("POST", "/todos", `{"name":"eggs","done":false}`)
	to.waitForNames("bread", "eggs")
	to.withLock(func() {
		last := to.accepted[len(to.accepted)-1]
		if len(to.rejected) != 3 || to.rejected[0] != last || to.rejected[2] != last {
			t.Errorf("attempts of message %s: %v", last, to.rejected)
		}
		if to.resets != 0 {
			t.Errorf("%d resets", to.resets)
		}
	})
	webhook := h.waitForState("active")
	if text := fmt.Sprint(webhook["lastError"]); text != "receiver returned status 404" {
		t.Errorf("last error %q", text)
	}

	// Replay the changes since an earlier feed position. Then use since="all" to resend every
	// entity that matches the webhook's query.
	position := ""
	to.withLock(func() { position, to.rows = to.positions[1], map[string]any{} })
	h.change(fmt.Sprintf(`{"since":%q}`, position))
	to.waitForNames("eggs") // "bread" is not sent again, because its last change precedes the requested position.
	h.change(`{"since":"all"}`)
	to.waitForNames("old", "bread", "eggs")
}

// TestSlowReceiver verifies that an unresponsive receiver does not block other tasks, even on a
// node with a single worker.
func TestSlowReceiver(t *testing.T) {
	to := newReceiver(t)
	r := start(t, to)
	to.create(r, `"collection":"todos"`)
	r.OK("POST", "/others", `{"name":"a"}`)
	r.OK("POST", "/todos", `{"name":"a"}`)
	to.waitForNames("a")
	to.withLock(func() {
		before := to.received.Load()
		r.OK("POST", "/todos", `{"name":"b"}`)
		waittest.Until(t, "a message is awaiting a response", func() bool { return to.received.Load() > before })
		admin := r.As(r.Admin)
		job := admin.Request("POST", "/others/_clear", "")
		admin.Await(fmt.Sprintf("/others/_clear/%s", job.Fields["jobId"]), "COMPLETE")
	})
	to.waitForNames("a", "b")
}

// TestSlowReceiversDoNotBlockOtherOrganizations verifies that an organization with unresponsive
// receivers occupies at most half of the delivery slots, and that its messages are eventually
// delivered.
func TestSlowReceiversDoNotBlockOtherOrganizations(t *testing.T) {
	const slots, apps, ofApp = 128, 7, 20
	other := newReceiver(t)
	r := start(t, other)
	var slow []*receiver // Use several receivers, because connections per host are limited.
	for range ofApp {
		slow = append(slow, newReceiver(t))
	}
	received := func() (n int) {
		for _, to := range slow {
			n += int(to.received.Load())
		}
		return n
	}
	in := func(app, admin string) *apitest.Rest {
		s := *r.Server
		s.App, s.Admin = app, admin
		return &apitest.Rest{T: t, Server: &s, Token: admin}
	}
	for _, to := range slow {
		to.mu.Lock() // Holding the lock makes the receiver unresponsive.
	}
	func() {
		defer func() {
			for _, to := range slow {
				to.mu.Unlock()
			}
		}()
		for i := range apps {
			adminRequest(r, "POST", "/management/orgs/acme/apps", fmt.Sprintf(`{"name":"many%d"}`, i))
			app := in(fmt.Sprint("/acme/many", i), r.Admin)
			for _, to := range slow {
				data := adminRequest(app, "POST", hooksOf(app), fmt.Sprintf(`{"url":%q,"collection":"todos"}`, to.URL))
				to.secrets = append(to.secrets, fmt.Sprint(data["secret"]))
			}
			app.OK("POST", "/todos", `{"name":"a"}`)
		}
		waittest.Until(t, "all places are taken", func() bool { return received() >= slots })
		adminRequest(r, "POST", "/management/orgs", `{"organization":"globex","username":"hank","name":"Hank","email":"hank@example.test","password":"hank-secret"}`)
		a, err := r.Do("POST", "/management/token", "", `{"grant_type":"password","username":"hank","password":"hank-secret"}`)
		if err != nil {
			t.Fatal(err)
		}
		globex := in("/globex/sandbox", fmt.Sprint(a.Fields["access_token"]))
		other.create(globex, `"collection":"todos"`)
		globex.OK("POST", "/todos", `{"name":"b"}`)
		other.waitForNames("b")
		if n := received(); n != slots {
			t.Errorf("%d messages are in flight for one organization, want %d", n, slots)
		}
	}()
	waittest.Until(t, "all messages have come", func() bool { return received() == apps*ofApp })
}

// TestPause verifies that a webhook resumes from its last position after it was paused or its
// receiver returned 410 Gone.
func TestPause(t *testing.T) {
	to := newReceiver(t)
	r := start(t, to)
	h := to.create(r, `"collection":"todos","since":"all"`)
	r.OK("POST", "/todos", `{"name":"a"}`)
	to.waitForNames("a")
	h.change(`{"paused":true}`)
	r.OK("POST", "/todos", `{"name":"b"}`)
	if webhook := h.waitForState("paused"); fmt.Sprint(webhook["secret"]) != "<nil>" {
		t.Errorf("secret was returned a second time: %v", webhook)
	}
	to.withLock(func() { to.statuses = []int{410} })
	h.change(`{"paused":false}`)
	h.waitForState("failed")
	r.OK("POST", "/todos", `{"name":"c"}`)
	to.withLock(func() {
		if len(to.rows) != 1 {
			t.Errorf("paused webhook delivered changes: %v", to.rows)
		}
	})
	h.change(`{"paused":false}`)
	to.waitForNames("a", "b", "c")

	// For a grace period after a rotation, messages are signed with both the old and the new
	// secret.
	var data map[string]any
	for range 2 { // A retried request does not generate another secret.
		var decoded struct{ Data map[string]any }
		_, _, text := r.Exchange("POST", h.path+"/secret", "", "Authorization", "Bearer "+r.Admin, "Idempotency-Key", "rotate")
		if err := json.Unmarshal([]byte(text), &decoded); err != nil || decoded.Data["secret"] == nil || data != nil && data["secret"] != decoded.Data["secret"] {
			t.Fatalf("a new secret: %s, %v; before: %v", text, err, data)
		}
		data = decoded.Data
	}
	r.OK("POST", "/todos", `{"name":"d"}`)
	to.waitForNames("a", "b", "c", "d")
	to.withLock(func() { to.secrets = []string{fmt.Sprint(data["secret"])} })
	r.OK("POST", "/todos", `{"name":"e"}`)
	to.waitForNames("a", "b", "c", "d", "e")

	adminRequest(r, "DELETE", h.path, "")
	a, err := r.Do("GET", h.path, r.Admin, "")
	if err != nil || a.Status != 404 {
		t.Errorf("%v %d %s", err, a.Status, a.Body)
	}
}

// TestInvalidWebhooksAreRejected verifies that invalid settings and blocked URLs are rejected.
func TestInvalidWebhooksAreRejected(t *testing.T) {
	r := apitest.NewRest(t)
	for _, tc := range []struct{ body, code string }{
		{`{"collection":"todos"}`, "required_property_not_found"},
		{`{"url":"","collection":"todos"}`, "required_property_not_found"},
		{`{"url":"https://192.0.32.8/x","collection":""}`, "required_property_not_found"},
		{`{"url":"https://127.0.0.1/x","collection":"todos"}`, "illegal_argument"},
		{`{"url":"https://10.0.0.1/x","collection":"todos"}`, "illegal_argument"},
		{`{"url":"https://[::1]/x","collection":"todos"}`, "illegal_argument"},
		{`{"url":"http://192.0.32.8/x","collection":"todos"}`, "illegal_argument"},
		{`{"url":"https://192.0.32.8/x","collection":"roles"}`, "illegal_argument"},
		{`{"url":"https://192.0.32.8/x","collection":"todos","ql":"a ="}`, "query_parse"},
		{`{"url":"https://192.0.32.8/x","collection":"todos","color":"red"}`, "illegal_argument"},
		{`{"url":7,"collection":"todos"}`, "illegal_argument"},
		{`{"url":"https://192.0.32.8/x","collection":"todos","paused":"yes"}`, "illegal_argument"},
		{`[]`, "json_mapping"},
	} {
		a, err := r.Do("POST", hooksOf(r), r.Admin, tc.body)
		if err != nil || a.Status != 400 || a.Code() != tc.code {
			t.Errorf("%s: %v, %d %s", tc.body, err, a.Status, a.Body)
		}
	}
	if a, err := r.Do("GET", hooksOf(r), "", ""); err != nil || a.Status != 401 {
		t.Errorf("guest request: got %v, %d %s; want 401", err, a.Status, a.Body)
	}
	for range 19 {
		adminRequest(r, "POST", hooksOf(r), `{"url":"https://192.0.32.8/x","collection":"todos","paused":true}`)
	}
	for attempt := range 2 { // A retry conflicts neither with its own name nor with the limit.
		const last = `{"name":"last","url":"https://192.0.32.8/x","collection":"todos","paused":true}`
		status, _, text := r.Exchange("POST", hooksOf(r), last, "Authorization", "Bearer "+r.Admin, "Idempotency-Key", "last")
		if status != 200 || !strings.Contains(text, "whsec_") {
			t.Errorf("attempt %d: got %d %s; want the secret", attempt, status, text)
		}
	}
	if a, err := r.Do("POST", hooksOf(r), r.Admin, `{"url":"https://192.0.32.8/x","collection":"todos"}`); err != nil || a.Status != 429 {
		t.Errorf("webhook over the limit: got %v, %d %s; want 429", err, a.Status, a.Body)
	}
}
