package functions_test

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// newFilteredReceiver returns a receiver that handles only the requests that pass a filter.
func newFilteredReceiver(t *testing.T, pass func(w http.ResponseWriter, req *http.Request) bool) *resttest.Receiver {
	r := &resttest.Receiver{T: t, Rows: map[string]any{}}
	r.Server = httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if pass(w, req) {
			r.Handle(w, req)
		}
	}))
	t.Cleanup(r.Close)
	return r
}

// createOrders creates entities of about 500 bytes each in one request, and returns their names.
func createOrders(r *apitest.Rest, prefix string, n int) (names []string) {
	var bodies []string
	for i := range n {
		names = append(names, fmt.Sprint(prefix, i))
		bodies = append(bodies, fmt.Sprintf(`{"name":%q,"text":%q}`, names[i], strings.Repeat("x", 300)))
	}
	r.OK("POST", "/orders", "["+strings.Join(bodies, ",")+"]")
	return names
}

func TestMessagesShrinkToFitTheReceiver(t *testing.T) {
	t.Parallel()
	for name, reject := range map[string]func(http.ResponseWriter){
		"413":    func(w http.ResponseWriter) { w.WriteHeader(http.StatusRequestEntityTooLarge) },
		"500":    func(w http.ResponseWriter) { w.WriteHeader(http.StatusInternalServerError) },
		"closes": func(http.ResponseWriter) { panic(http.ErrAbortHandler) },
	} {
		t.Run(name, func(t *testing.T) {
			to := newFilteredReceiver(t, func(w http.ResponseWriter, req *http.Request) bool {
				if req.ContentLength > 10_000 {
					reject(w)
				}
				return req.ContentLength <= 10_000
			})
			r := resttest.StartForReceiver(t, to)
			h := to.Create(r, `"collection":"orders"`)
			names := createOrders(r, "listed", 40) // The collection is new, so the result is listed.
			to.WaitForNames(names...)
			changeWebhook(h, `{}`) // Reset the size.
			to.WaitForNames(append(names, createOrders(r, "changed", 220)...)...)
			changeWebhook(h, `{}`)
			r.As(r.Admin).OK("DELETE", "/orders?ql=select%20*&limit=1000", "")
			to.WaitForNames()
		})
	}
}

func TestOversizedEntityIsReportedAndSizeRecovers(t *testing.T) {
	var limit atomic.Int64
	limit.Store(20_000)
	to := newFilteredReceiver(t, func(w http.ResponseWriter, req *http.Request) bool {
		fits := req.ContentLength <= limit.Load()
		if !fits {
			w.WriteHeader(http.StatusRequestEntityTooLarge)
		}
		return fits
	})
	r := resttest.StartForReceiver(t, to)
	r.OK("POST", "/orders", `{"name":"old"}`)
	h := to.Create(r, `"collection":"orders"`)
	large := apitest.UUIDOf(t, r.OK("POST", "/orders", fmt.Sprintf(`{"name":"large","text":%q}`, strings.Repeat("x", 21_000))))
	r.OK("POST", "/orders", `{"name":"later"}`)
	waittest.Until(t, "the error names the entity", func() bool {
		return strings.Contains(fmt.Sprint(waitForWebhookState(h, "retrying")["lastError"]), large)
	})
	r.OK("PUT", "/orders/large", `{"text":null}`)
	to.WaitForNames("large", "later")

	limit.Store(2_000)
	names := append(createOrders(r, "a", 8), "large", "later")
	to.WaitForNames(names...)
	reduced := fmt.Sprint(waitForWebhookState(h, "active")["sizeLimit"])
	limit.Store(1 << 30)
	to.WaitForNames(append(names, createOrders(r, "b", 100)...)...)
	if grown := fmt.Sprint(waitForWebhookState(h, "active")["sizeLimit"]); reduced == "<nil>" || grown == reduced {
		t.Errorf("sizeLimit changed from %s to %s, want it to grow", reduced, grown)
	}
}

func TestMaxChanges(t *testing.T) {
	to := newFilteredReceiver(t, func(_ http.ResponseWriter, req *http.Request) bool {
		body, err := io.ReadAll(req.Body)
		if n := bytes.Count(body, []byte(`{"set":`)); n > 2 {
			t.Errorf("message has %d changes, want at most 2", n)
		}
		req.Body = io.NopCloser(bytes.NewReader(body))
		return err == nil
	})
	r := resttest.StartForReceiver(t, to)
	names := createOrders(r, "listed", 5)
	to.Create(r, `"collection":"orders","since":"all","maxChanges":2`)
	to.WaitForNames(names...)
	to.WaitForNames(append(names, createOrders(r, "changed", 5)...)...)
}

func TestCustomHeadersAreSentOnlyToTheirReceiver(t *testing.T) {
	var want atomic.Value
	want.Store("Bearer s3cret")
	to := newFilteredReceiver(t, func(_ http.ResponseWriter, req *http.Request) bool {
		if got := req.Header.Get("Authorization"); got != want.Load() {
			t.Errorf("Authorization is %q, want %q", got, want.Load())
		}
		return true
	})
	r := resttest.StartForReceiver(t, to)
	h := to.Create(r, `"name":"shop","collection":"orders","headers":{"authorization":"Bearer s3cret"}`)
	r.OK("POST", "/orders", `{"name":"a"}`)
	to.WaitForNames("a")

	expect := func(method, path, body string, status int, text string) {
		t.Helper()
		a, err := r.Do(method, path, r.Admin, body)
		if err != nil || a.Status != status || !strings.Contains(a.Body, text) || strings.Contains(a.Body, "s3cret") {
			t.Errorf("%s %s %.200s: %v, %d %s; want status %d with %q and without the secret", method, path, body, err, a.Status, a.Body, status, text)
		}
	}
	config := strings.TrimSuffix(resttest.WebhooksPath(r), "webhooks") + "config"
	document := func(url, more string) string {
		return fmt.Sprintf(`{"version":1,"access":"open","webhooks":{"shop":{"url":%q,"collection":"orders"%s}}}`, url, more)
	}
	expect("GET", resttest.WebhooksPath(r), "", 200, `"headerNames":["Authorization"]`)
	for _, url := range []string{"https://192.0.32.8/hook", "https://127.0.0.1:1/hook", to.URL + "/v2", to.URL + "?to=other"} {
		expect("PUT", h.Path, fmt.Sprintf(`{"url":%q}`, url), 400, "another URL")
		expect("PUT", config+"?dryRun=true", document(url, ""), 400, "another URL")
		expect("PUT", config, document(url, ""), 400, "another URL")
	}
	expect("PUT", h.Path, fmt.Sprintf(`{"url":%q,"headers":{"Authorization":"Bearer s3cret"}}`, to.URL+"/v2"), 200, `"headerNames":["Authorization"]`)
	expect("PUT", h.Path, fmt.Sprintf(`{"url":%q}`, to.URL+"/v2"), 200, `"headerNames":["Authorization"]`)
	expect("PUT", h.Path, fmt.Sprintf(`{"url":%q}`, to.URL+"/V2"), 400, "another URL")
	expect("PUT", config, document(to.URL, `,"maxChanges":0`), 400, "maxChanges")
	expect("PUT", config, document(to.URL, `,"headers":{"A":"s3cret"}`), 400, "headers")
	expect("PUT", config, document(to.URL+"/v2", `,"maxChanges":5`), 200, "webhooks.shop.maxChanges")
	expect("GET", config, "", 200, `"maxChanges":5`)
	expect("PUT", config, document(to.URL+"/v2", ""), 200, "webhooks.shop.maxChanges")
	expect("PUT", config, document(to.URL+"/v2", `,"maxChanges":256`), 200, `"changes":[]`)
	for _, body := range []string{
		`{"maxChanges":0}`, `{"maxChanges":257}`, `{"maxChanges":1.5}`, `{"maxChanges":"1"}`, `{"headers":[]}`, `{"headers":{"A":1}}`, `{"headers":{"A":""}}`,
		`{"headers":{"A":"s3cret\r\nB: c"}}`, `{"headers":{"A\r\nB":"c"}}`, `{"headers":{"host":"a"}}`, `{"headers":{"WEBHOOK-ID":"a"}}`, `{"headers":{"a":"b","A":"c"}}`,
		`{"headers":{"A":"` + strings.Repeat("x", 9000) + `"}}`,
	} {
		expect("PUT", h.Path, body, 400, "illegal_argument")
	}
	r.OK("POST", "/orders", `{"name":"b"}`)
	to.WaitForNames("a", "b")

	// Wait until the delivery is committed, so that it is not repeated with the old headers.
	position := ""
	to.WithLock(func() { position = to.Positions[len(to.Positions)-1] })
	waittest.Until(t, "the delivery is committed", func() bool { return waitForWebhookState(h, "active")["position"] == position })
	changeWebhook(h, `{"paused":true}`)
	r.OK("POST", "/orders", `{"name":"c"}`)
	want.Store("")
	changeWebhook(h, `{"paused":false,"headers":null}`)
	to.WaitForNames("a", "b", "c")
	a, err := r.Do("PUT", h.Path, r.Admin, `{"paused":true,"url":"https://192.0.32.8/hook"}`)
	if err != nil || a.Status != 200 || strings.Contains(a.Body, "headerNames") {
		t.Errorf("changing the URL after removing the headers: %v, %d %s", err, a.Status, a.Body)
	}
}

// TestCustomHeadersSurviveKeyRotation verifies that the headers and the secret of a paused webhook
// are encrypted with a new key, so that the old key can be removed.
func TestCustomHeadersSurviveKeyRotation(t *testing.T) {
	t.Parallel()
	to := newFilteredReceiver(t, func(_ http.ResponseWriter, req *http.Request) bool {
		if got := req.Header.Get("X-Key"); got != "s3cret" {
			t.Errorf("X-Key is %q, want s3cret", got)
		}
		return true
	})
	dir, path := t.TempDir(), ""
	withKeys := func(t *testing.T, simulated bool, use func(r *apitest.Rest), keys ...[]byte) {
		s, err := apitest.OpenWith(dir, apitest.Options{Direct: true, Simulated: simulated, Config: func(cfg *server.Config) {
			to.Configure(cfg)
			cfg.Directory.Keys = keys
		}})
		if err != nil {
			t.Fatal(err)
		}
		defer func() {
			if err := s.Close(); err != nil {
				t.Error(err)
			}
		}()
		use(&apitest.Rest{T: t, Server: s})
	}
	oldKey, newKey := bytes.Repeat([]byte("o"), 32), bytes.Repeat([]byte("n"), 32)
	apitest.Simulate(t, func(t *testing.T) {
		withKeys(t, true, func(r *apitest.Rest) {
			path = to.Create(r, `"collection":"orders","paused":true,"headers":{"X-Key":"s3cret"}`).Path
		}, oldKey)
		withKeys(t, true, func(r *apitest.Rest) {
			waittest.Until(t, "the secrets are resealed", func() bool { return r.Node.LastResealStatus().Resealed })
		}, newKey, oldKey)
	})
	withKeys(t, false, func(r *apitest.Rest) {
		r.OK("POST", "/orders", `{"name":"a"}`)
		resttest.AdminRequest(r, "PUT", path, `{"paused":false}`)
		to.WaitForNames("a")
	}, newKey)
}
