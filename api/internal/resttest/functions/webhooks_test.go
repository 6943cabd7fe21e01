package functions_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

func changeWebhook(h *resttest.Webhook, body string) map[string]any {
	h.Client.Helper()
	return resttest.AdminRequest(h.Client, "PUT", h.Path, body)
}

func waitForWebhookState(h *resttest.Webhook, state string) map[string]any {
	h.Client.Helper()
	var webhook map[string]any
	waittest.Until(h.Client, "the webhook is "+state, func() bool {
		webhook = resttest.AdminRequest(h.Client, "GET", h.Path, "")
		return webhook["state"] == state
	}, &webhook)
	return webhook
}

// TestDelivery verifies that changes are delivered, including changes made while the receiver was
// failing.
func TestDelivery(t *testing.T) {
	to := resttest.NewReceiver(t)
	r := resttest.StartForReceiver(t, to)
	r.OK("POST", "/todos", `[{"name":"old","done":false}]`)
	h := to.Create(r, `"collection":"todos","ql":"done = false"`)
	r.OK("POST", "/todos", `[{"name":"milk","done":false},{"name":"bread","done":true}]`)
	to.WaitForNames("milk") // Entities that existed before the webhook are not posted.
	r.OK("PUT", "/todos/bread", `{"done":false}`)
	to.WaitForNames("milk", "bread")
	r.OK("DELETE", "/todos/milk", "")
	to.WaitForNames("bread")

	to.WithLock(func() { to.Statuses = []int{500, 302, 404} })
	r.OK("POST", "/todos", `{"name":"eggs","done":false}`)
	to.WaitForNames("bread", "eggs")
	to.WithLock(func() {
		last := to.Accepted[len(to.Accepted)-1]
		if len(to.Rejected) != 3 || to.Rejected[0] != last || to.Rejected[2] != last {
			t.Errorf("attempts of message %s: %v", last, to.Rejected)
		}
		if to.Resets != 0 {
			t.Errorf("%d resets", to.Resets)
		}
	})
	webhook := waitForWebhookState(h, "active")
	if text := fmt.Sprint(webhook["lastError"]); text != "receiver returned status 404" {
		t.Errorf("last error %q", text)
	}

	// Replay the changes since an earlier feed position. Then use since="all" to resend every
	// entity that matches the webhook's query.
	position := ""
	to.WithLock(func() { position, to.Rows = to.Positions[1], map[string]any{} })
	changeWebhook(h, fmt.Sprintf(`{"since":%q}`, position))
	to.WaitForNames("eggs") // "bread" is not sent again, because its last change precedes the requested position.
	changeWebhook(h, `{"since":"all"}`)
	to.WaitForNames("old", "bread", "eggs")
}

// TestSlowReceiver verifies that an unresponsive receiver does not block other tasks, even on a
// node with a single worker.
func TestSlowReceiver(t *testing.T) {
	to := resttest.NewReceiver(t)
	r := resttest.StartForReceiver(t, to)
	to.Create(r, `"collection":"todos"`)
	r.OK("POST", "/others", `{"name":"a"}`)
	r.OK("POST", "/todos", `{"name":"a"}`)
	to.WaitForNames("a")
	to.WithLock(func() {
		before := to.Received.Load()
		r.OK("POST", "/todos", `{"name":"b"}`)
		waittest.Until(t, "a message is awaiting a response", func() bool { return to.Received.Load() > before })
		admin := r.As(r.Admin)
		job := admin.Request("POST", "/others/_clear", "")
		admin.Await(fmt.Sprintf("/others/_clear/%s", job.Fields["jobId"]), "COMPLETE")
	})
	to.WaitForNames("a", "b")
}

// TestSlowReceiversDoNotBlockOtherOrganizations verifies that an organization with unresponsive
// receivers occupies at most half of the memory, and that its messages are eventually delivered.
func TestSlowReceiversDoNotBlockOtherOrganizations(t *testing.T) {
	if testing.Short() {
		t.Skip("creates 140 webhooks")
	}
	const slots, apps, ofApp = 100, 7, 20
	other := resttest.NewReceiver(t)
	r := resttest.StartForReceiver(t, other)
	// Leave enough memory for twice as many deliveries, each of which is charged at least 248 KiB.
	r.Resources.NewBudget(fairshare.Client{}).Overdraw(int(r.Resources.Memory.Size()) - 2*slots*248<<10)
	var slow []*resttest.Receiver
	for range ofApp {
		slow = append(slow, resttest.NewReceiver(t))
	}
	received := func() (n int) {
		for _, to := range slow {
			n += int(to.Received.Load())
		}
		return n
	}
	in := func(app, admin string) *apitest.Rest {
		s := *r.Server
		s.App, s.Admin = app, admin
		return &apitest.Rest{T: t, Server: &s, Token: admin}
	}
	for _, to := range slow {
		to.Mu.Lock() // Holding the lock makes the receiver unresponsive.
	}
	func() {
		defer func() {
			for _, to := range slow {
				to.Mu.Unlock()
			}
		}()
		for i := range apps {
			resttest.AdminRequest(r, "POST", "/management/orgs/acme/apps", fmt.Sprintf(`{"name":"many%d"}`, i))
			app := in(fmt.Sprint("/acme/many", i), r.Admin)
			for _, to := range slow {
				data := resttest.AdminRequest(app, "POST", resttest.WebhooksPath(app), fmt.Sprintf(`{"url":%q,"collection":"todos"}`, to.URL))
				to.Secrets = append(to.Secrets, fmt.Sprint(data["secret"]))
			}
			app.OK("POST", "/todos", `{"name":"a"}`)
		}
		waittest.Until(t, "the share is used up", func() bool { return received() >= slots*9/10 })
		resttest.AdminRequest(r, "POST", "/management/orgs", `{"organization":"globex","username":"hank","name":"Hank","email":"hank@example.test","password":"hank-secret"}`)
		a, err := r.Do("POST", "/management/token", "", `{"grant_type":"password","username":"hank","password":"hank-secret"}`)
		if err != nil {
			t.Fatal(err)
		}
		globex := in("/globex/sandbox", fmt.Sprint(a.Fields["access_token"]))
		other.Create(globex, `"collection":"todos"`)
		globex.OK("POST", "/todos", `{"name":"b"}`)
		other.WaitForNames("b")
		if n := received(); n > slots {
			t.Errorf("%d messages are in flight for one organization, want at most %d", n, slots)
		}
	}()
	waittest.Until(t, "all messages have come", func() bool { return received() == apps*ofApp })
}

// TestPause verifies that a webhook resumes from its last position after it was paused or its
// receiver returned 410 Gone.
func TestPause(t *testing.T) {
	to := resttest.NewReceiver(t)
	r := resttest.StartForReceiver(t, to)
	h := to.Create(r, `"collection":"todos","since":"all"`)
	r.OK("POST", "/todos", `{"name":"a"}`)
	to.WaitForNames("a")
	changeWebhook(h, `{"paused":true}`)
	r.OK("POST", "/todos", `{"name":"b"}`)
	if webhook := waitForWebhookState(h, "paused"); fmt.Sprint(webhook["secret"]) != "<nil>" {
		t.Errorf("secret was returned a second time: %v", webhook)
	}
	to.WithLock(func() { to.Statuses = []int{410} })
	changeWebhook(h, `{"paused":false}`)
	waitForWebhookState(h, "failed")
	r.OK("POST", "/todos", `{"name":"c"}`)
	to.WithLock(func() {
		if len(to.Rows) != 1 {
			t.Errorf("paused webhook delivered changes: %v", to.Rows)
		}
	})
	changeWebhook(h, `{"paused":false}`)
	to.WaitForNames("a", "b", "c")

	// For a grace period after a rotation, messages are signed with both the old and the new
	// secret.
	var data map[string]any
	for range 2 { // A retried request does not generate another secret.
		var decoded struct{ Data map[string]any }
		_, _, text := r.Exchange("POST", h.Path+"/secret", "", "Authorization", "Bearer "+r.Admin, "Idempotency-Key", "rotate")
		if err := json.Unmarshal([]byte(text), &decoded); err != nil || decoded.Data["secret"] == nil || data != nil && data["secret"] != decoded.Data["secret"] {
			t.Fatalf("a new secret: %s, %v; before: %v", text, err, data)
		}
		data = decoded.Data
	}
	r.OK("POST", "/todos", `{"name":"d"}`)
	to.WaitForNames("a", "b", "c", "d")
	to.WithLock(func() { to.Secrets = []string{fmt.Sprint(data["secret"])} })
	r.OK("POST", "/todos", `{"name":"e"}`)
	to.WaitForNames("a", "b", "c", "d", "e")

	resttest.AdminRequest(r, "DELETE", h.Path, "")
	a, err := r.Do("GET", h.Path, r.Admin, "")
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
		a, err := r.Do("POST", resttest.WebhooksPath(r), r.Admin, tc.body)
		if err != nil || a.Status != 400 || a.Code() != tc.code {
			t.Errorf("%s: %v, %d %s", tc.body, err, a.Status, a.Body)
		}
	}
	if a, err := r.Do("GET", resttest.WebhooksPath(r), "", ""); err != nil || a.Status != 401 {
		t.Errorf("guest request: got %v, %d %s; want 401", err, a.Status, a.Body)
	}
	for range 19 {
		resttest.AdminRequest(r, "POST", resttest.WebhooksPath(r), `{"url":"https://192.0.32.8/x","collection":"todos","paused":true}`)
	}
	for attempt := range 2 { // A retry conflicts neither with its own name nor with the limit.
		const last = `{"name":"last","url":"https://192.0.32.8/x","collection":"todos","paused":true}`
		status, _, text := r.Exchange("POST", resttest.WebhooksPath(r), last, "Authorization", "Bearer "+r.Admin, "Idempotency-Key", "last")
		if status != 200 || !strings.Contains(text, "whsec_") {
			t.Errorf("attempt %d: got %d %s; want the secret", attempt, status, text)
		}
	}
	if a, err := r.Do("POST", resttest.WebhooksPath(r), r.Admin, `{"url":"https://192.0.32.8/x","collection":"todos"}`); err != nil || a.Status != 429 {
		t.Errorf("webhook over the limit: got %v, %d %s; want 429", err, a.Status, a.Body)
	}
}

func TestIndexSettingsDoNotResetWebhook(t *testing.T) {
	to := resttest.NewReceiver(t)
	r := resttest.StartForReceiver(t, to)
	r.OK("POST", "/orders", "["+strings.Repeat(`{"total":1},`, 49)+`{"total":1}]`)
	to.Create(r, `"collection":"orders","ql":"total > 0"`)
	var names []string
	for i, settings := range []string{`{"indexes":[["state","total"]]}`, `{"fields":["state"],"indexes":null}`, `{"fields":"none"}`, `{"fields":"all"}`} {
		r.As(r.Admin).OK("PUT", "/orders/_settings", settings)
		names = append(names, fmt.Sprint("new", i))
		r.OK("POST", "/orders", fmt.Sprintf(`{"name":%q,"total":2}`, names[i]))
		to.WaitForNames(names...)
	}
	to.WithLock(func() {
		if to.Resets != 0 {
			t.Errorf("got %d resets, want none", to.Resets)
		}
	})
}
