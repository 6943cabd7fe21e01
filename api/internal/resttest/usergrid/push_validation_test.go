package usergrid_test

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"mime/multipart"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/push"
	"github.com/trellisdb/trellis/push/providertest"
)

// with returns a copy of body with the given members changed. A nil value removes a member.
func with(body map[string]any, changes ...any) map[string]any {
	out := maps.Clone(body)
	for i := 0; i < len(changes); i += 2 {
		name, _ := changes[i].(string)
		if changes[i+1] == nil {
			delete(out, name)
		} else {
			out[name] = changes[i+1]
		}
	}
	return out
}

// form sends a multipart form. Each part is either "name=value" or, for a file,
// "name@file=content".
func (w *pushWorld) form(method, path string, parts ...string) apitest.Response {
	w.Helper()
	var b bytes.Buffer
	form := multipart.NewWriter(&b)
	for _, part := range parts {
		name, value, _ := strings.Cut(part, "=")
		to, err := form.CreateFormField(name)
		if field, file, ok := strings.Cut(name, "@"); ok {
			to, err = form.CreateFormFile(field, file)
		}
		if err == nil {
			_, err = to.Write([]byte(value))
		}
		if err != nil {
			w.Fatal(err)
		}
	}
	if err := form.Close(); err != nil {
		w.Fatal(err)
	}
	req, err := http.NewRequest(method, w.URL+w.App+path, &b)
	if err != nil {
		w.Fatal(err)
	}
	req.Header.Set("Content-Type", form.FormDataContentType())
	req.Header.Set("Authorization", "Bearer "+w.Admin)
	a, err := w.Send(req)
	if err != nil {
		w.Fatal(err)
	}
	return a
}

// certificate returns the request body for an Apple notifier with a certificate, and registers the
// certificate with the fake APNs.
func (w *pushWorld) certificate(name string, c providertest.Certificate) map[string]any {
	w.Helper()
	file, leaf := providertest.P12(w.T, c)
	w.services.APNs.AddCertificate(leaf)
	return map[string]any{
		"name": name, "provider": "apple", "environment": "development", "bundleId": "test.example.shop",
		"p12Certificate": base64.StdEncoding.EncodeToString(file), "certificatePassword": c.Password,
	}
}

// invalidNotifier is an invalid notifier body and the error that it should cause.
type invalidNotifier struct {
	what        string
	body        map[string]any
	code, words string
}

const (
	required        = "required_property_not_found"
	illegalArgument = "illegal_argument"
)

func (w *pushWorld) invalidNotifiers() []invalidNotifier {
	apple, certificate := w.services.AppleBody(w.T, "x"), w.certificate("x", providertest.Certificate{Password: "right"})
	expired := w.certificate("x", providertest.Certificate{NotAfter: time.Now().Add(-time.Hour)})
	google, windows, web := w.services.GoogleBody(w.T, "x"), w.services.WindowsBody("x"), w.services.WebPushBody("x")
	account := func(changes ...any) map[string]any {
		var members map[string]any
		if err := json.Unmarshal(google["serviceAccount"].(json.RawMessage), &members); err != nil {
			w.Fatal(err)
		}
		return with(google, "serviceAccount", with(members, changes...))
	}
	return []invalidNotifier{
		{"no provider", map[string]any{"name": "x"}, required, "provider"},
		{"unknown provider", map[string]any{"name": "x", "provider": "pigeon"}, illegalArgument, "apple, google, noop, webpush, windows"},
		{"duplicate name", map[string]any{"name": "TAKEN", "provider": "noop"}, "duplicate_unique_property_exists", "name"},
		{"certInfo", map[string]any{"name": "x", "provider": "noop", "certInfo": map[string]any{}}, illegalArgument, "certInfo"},
		{"apple: no environment", with(apple, "environment", nil), illegalArgument, "environment"},
		{"apple: another environment", with(apple, "environment", "testing"), illegalArgument, "environment"},
		{"apple: neither certificate nor key", with(apple, "authKey", nil), required, "p12Certificate"},
		{"apple: no base64", with(certificate, "p12Certificate", "!!!"), illegalArgument, "base64"},
		{"apple: no p12", with(certificate, "p12Certificate", "aGVsbG8="), illegalArgument, "p12Certificate"},
		{"apple: wrong password", with(certificate, "certificatePassword", "wrong"), illegalArgument, "certificatePassword"},
		{"apple: expired", expired, illegalArgument, "expired"},
		{"apple: no keyId", with(apple, "keyId", nil), required, "keyId"},
		{"apple: no teamId", with(apple, "teamId", nil), required, "teamId"},
		{"apple: no bundleId", with(apple, "bundleId", nil), required, "bundleId"},
		{"apple: no key", with(apple, "authKey", "hello"), illegalArgument, "authKey"},
		{"google: neither key nor account", map[string]any{"name": "x", "provider": "google"}, required, "apiKey"},
		{"google: no project", account("project_id", nil), illegalArgument, "project_id"},
		{"google: no address", account("client_email", nil), illegalArgument, "client_email"},
		{"google: no key", account("private_key", nil), illegalArgument, "private_key"},
		{"google: unreadable key", account("private_key", "hello"), illegalArgument, "private_key"},
		{"google: no account", with(google, "serviceAccount", "hello"), illegalArgument, "serviceAccount"},
		{"windows: no sid", with(windows, "sid", nil), illegalArgument, "sid"},
		{"windows: no key", with(windows, "apiKey", nil), illegalArgument, "apiKey"},
		{"windows: logging", with(windows, "logging", "maybe"), illegalArgument, "logging"},
		{"windows: half of Entra's", with(windows, "sid", nil, "apiKey", nil, "tenantId", "t", "clientId", "c"), illegalArgument, ""},
		{"webpush: no subject", with(web, "subject", nil), illegalArgument, "subject"},
		{"webpush: subject", with(web, "subject", "ops@example.test"), illegalArgument, "subject"},
		{"webpush: mismatched key pair", with(web, "vapidPublicKey", "BAAA", "vapidPrivateKey", "AAAA"), illegalArgument, "vapid"},
	}
}

// notificationValidation verifies that invalid notifiers and notifications are rejected on POST and
// PUT.
func notificationValidation(t *testing.T, w *pushWorld) {
	w.ok("POST", "/notifiers", `{"name":"taken","provider":"noop"}`)
	t.Run("notifiers", func(t *testing.T) {
		for _, tc := range w.invalidNotifiers() {
			t.Run(tc.what, func(t *testing.T) {
				for _, request := range []string{"POST /notifiers", "PUT /notifiers/x"} {
					method, path, _ := strings.Cut(request, " ")
					if tc.what == "duplicate name" && method == "PUT" {
						continue
					}
					a := w.do(method, path, marshal(t, tc.body))
					if a.Status != http.StatusBadRequest || a.Code() != tc.code || !strings.Contains(fmt.Sprint(a.Fields["error_description"]), tc.words) {
						t.Errorf("%s: %d %s, want %s with %q", request, a.Status, a.Body, tc.code, tc.words)
					}
				}
			})
		}
		for _, parts := range [][]string{
			{"name=x", "provider=apple", "environment=production"},
			{"name=x", "provider=apple", "environment=production", "certificatePassword=", "p12Certificate@push.p12=hello"},
			{"name=x", "provider=noop", "certInfo=x"},
			{"name=x", "provider=noop", "certInfo@f=x"},
		} {
			if a := w.form("POST", "/notifiers", parts...); a.Status != http.StatusBadRequest || a.Code() != illegalArgument {
				t.Errorf("%v: %d %s", parts, a.Status, a.Body)
			}
		}
		if got := w.ok("GET", "/notifiers", "").Entities(); len(got) != 1 {
			t.Errorf("notifiers after rejected requests = %v, want 1", got)
		}
	})
	t.Run("accepted inputs", func(t *testing.T) {
		for what, body := range map[string]map[string]any{
			"logging is true by default":    with(w.services.WindowsBody("w1"), "logging", nil),
			"certificates of noop":          {"name": "n1", "provider": "NOOP", "p12Certificate": "ignored", "certificatePassword": "x"},
			"environment of google":         {"name": "g1", "provider": "google", "environment": "environment", "apiKey": "k"},
			"keys of webpush are made":      {"name": "v1", "provider": "webpush", "subject": "mailto:ops@example.test"},
			"mock needs no APNs":            with(w.services.AppleBody(t, "a1"), "environment", "mock"),
			"a service account as a string": with(w.services.GoogleBody(t, "g2"), "serviceAccount", string(w.services.GoogleBody(t, "g2")["serviceAccount"].(json.RawMessage))),
		} {
			n := w.notifier(body)
			switch n["name"] {
			case "w1":
				if n["logging"] != true {
					t.Errorf("%s: %v", what, n)
				}
			case "v1":
				if key, err := base64.RawURLEncoding.DecodeString(fmt.Sprint(n["vapidPublicKey"])); err != nil || len(key) != 65 {
					t.Errorf("%s: %v", what, n)
				}
			}
		}
	})
	t.Run("notifications", func(t *testing.T) { w.invalidNotifications() })
}

// invalidNotifications posts notifications that are malformed or have payloads that cannot be sent.
func (w *pushWorld) invalidNotifications() {
	w.Helper()
	for _, body := range []map[string]any{w.services.AppleBody(w.T, "ios"), w.services.GoogleBody(w.T, "droid"), w.services.WindowsBody("win"), w.services.WebPushBody("web"), legacyNotifier("old")} {
		w.notifier(body)
	}
	past := time.Now().Add(-time.Second).UnixMilli()
	long := strings.Repeat("x", 5001)
	for _, tc := range []struct{ path, body, code, words string }{
		{"/devices/*", `{"note":1}`, required, "payloads"},
		{"/devices/*", `{"payloads":"x"}`, illegalArgument, "payloads"},
		{"/devices/*", `{"payloads":[1]}`, illegalArgument, "payloads"},
		{"/devices/*", `{"payloads":{"nobody":"x"}}`, illegalArgument, "nobody"},
		{"/devices/*", `{"payloads":{"taken":"x"},"deliver":"1900000000"}`, illegalArgument, "Property 'deliver' must be a number"},
		{"/devices/*", `{"payloads":{"taken":"x"},"deliver":{}}`, illegalArgument, "Property 'deliver' must be a number"},
		{"/devices/*", fmt.Sprintf(`{"payloads":{"taken":"x"},"deliver":%d}`, past), illegalArgument, "Property 'deliver' cannot have a value in the past"},
		{"/devices;ql=a=1", `{"payloads":{"taken":"x"},"useGraph":true}`, illegalArgument, "useGraph"},
		{"/devices/*", `[{"payloads":{"taken":"x"}},{"payloads":{"ios":7}}]`, illegalArgument, "apple payload"},
		{"/devices/*", `{"payloads":{"taken":"x","ios":7}}`, illegalArgument, "apple payload"},
		{"/devices/*", `{"payloads":{"ios":"{broken"}}`, illegalArgument, "apple payload"},
		{"/devices/*", `{"payloads":{"ios":"` + long + `"}}`, illegalArgument, "4096"},
		{"/devices/*", `{"payloads":{"ios":{"aps":{},"_apns":{"priority":3}}}}`, illegalArgument, "_apns.priority"},
		{"/devices/*", `{"payloads":{"droid":true}}`, illegalArgument, "google payload"},
		{"/devices/*", `{"payloads":{"droid":"` + long + `"}}`, illegalArgument, "4096"},
		{"/devices/*", `{"payloads":{"droid":{"from":"x"}}}`, illegalArgument, "from"},
		{"/devices/*", `{"payloads":{"droid":{"google.x":"x"}}}`, illegalArgument, "google.x"},
		{"/devices/*", `{"payloads":{"droid":{"message":{"topic":"all"}}}}`, illegalArgument, "topic"},
		{"/devices/*", `{"payloads":{"win":{"other":1}}}`, illegalArgument, "toast, badge, tile or raw"},
		{"/devices/*", `{"payloads":{"win":[1]}}`, illegalArgument, "windows payload"},
		{"/devices/*", `{"payloads":{"win":"` + long + `"}}`, illegalArgument, "5000"},
		{"/devices/*", `{"payloads":{"win":{"badge":"nothing"}}}`, illegalArgument, "badge"},
		{"/devices/*", `{"payloads":{"web":1}}`, illegalArgument, "webpush payload"},
		{"/devices/*", `{"payloads":{"web":"` + long[:3994] + `"}}`, illegalArgument, "3993"},
	} {
		w.fails("POST", tc.path+"/notifications", tc.body, http.StatusBadRequest, tc.code, tc.words)
	}
	if n := len(w.ok("GET", "/notifications", "").Entities()); n != 0 {
		w.Errorf("rejected requests stored %d notifications", n)
	}
	// The API accepts a notification that has no payloads, has already expired, has an unknown
	// priority, or contains properties that the server normally sets.
	for body, want := range map[string]string{
		`{"payloads":{}}`:                                   "FINISHED 0 0 0",
		`{"payloads":{"taken":null}}`:                       "FINISHED 0 0 0",
		`{"payloads":{"taken":"x"},"priority":"urgent"}`:    "FINISHED 0 0 0",
		`{"payloads":{"taken":"x"},"queued":1,"started":2}`: "FINISHED 0 0 0",
	} {
		id := entityUUID(w.ok("POST", "/devices/*/notifications", body))
		if n := w.wantEnd(id, want); n["priority"] != "normal" {
			w.Errorf("%s: %v", body, n)
		}
	}
	// A delivery time up to 500 ms in the past is accepted and treated as the current time.
	late := w.ok("POST", "/devices/*/notifications", fmt.Sprintf(`{"payloads":{"taken":"x"},"deliver":%d}`, time.Now().UnixMilli()))
	w.wantEnd(entityUUID(late), "FINISHED 0 0 0")
}

// TestVerification verifies how each verification policy handles credentials that the push service
// rejects.
func TestVerification(t *testing.T) {
	t.Parallel()
	unknown, _ := providertest.AuthKey(t)
	for _, verify := range []push.Verify{push.VerifyStrict, push.VerifyWarn, push.VerifyOff} {
		t.Run(string(verify), func(t *testing.T) {
			w := newPushWorld(t, pushOptions{engine: func(c *push.Config) { c.Verify = verify }})
			bodies := []map[string]any{
				with(w.services.AppleBody(t, "ios"), "authKey", unknown),
				with(w.services.WindowsBody("win"), "apiKey", "wrong"),
			}
			unknownCredentials, _ := providertest.ServiceAccount(t, "shop-1", "stranger@shop-1.iam.gserviceaccount.com", w.services.FCM.TokenURL())
			bodies = append(bodies, map[string]any{"name": "droid", "provider": "google", "serviceAccount": json.RawMessage(unknownCredentials)})
			for _, body := range bodies {
				if verify == push.VerifyStrict {
					w.fails("POST", "/notifiers", marshal(t, body), http.StatusBadRequest, "connection", "rejected the credentials")
					w.fails("GET", fmt.Sprint("/notifiers/", body["name"]), "", http.StatusNotFound, "entity_not_found", "")
					continue
				}
				n := w.notifier(body)
				if rejected := n["verified"] == false && n["verifyMessage"] != nil; rejected != (verify == push.VerifyWarn) {
					t.Errorf("notifier %v", n)
				}
			}
			if verify == push.VerifyOff {
				return
			}
			for _, body := range []map[string]any{w.services.AppleBody(t, "ios2"), w.services.GoogleBody(t, "droid2"), w.services.WindowsBody("win2")} {
				if n := w.notifier(body); n["verified"] != true || n["verifyMessage"] != nil {
					t.Errorf("notifier %v", n)
				}
			}
			w.services.FCM.Crash() // An unreachable service does not count as a rejection.
			if n := w.notifier(w.services.GoogleBody(t, "droid3")); n["verified"] != nil {
				t.Errorf("notifier %v", n)
			}
		})
	}
}
