package usergrid_test

import (
	"bytes"
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/push"
	"github.com/trellisdb/trellis/push/provider"
	"github.com/trellisdb/trellis/push/providertest"
	"github.com/trellisdb/trellis/storage/entity"
)

// payloadsOfApple is a subtest that sends each supported kind of Apple payload and checks the
// requests that APNs receives.
func payloadsOfApple(t *testing.T, w *pushWorld) {
	w.notifier(w.services.AppleBody(t, "ios"))
	device := w.device("d", "ios", quoted("<"+strings.ToUpper(hexOf("d"))+">"))
	const id = "0c1a3d5e-7b9f-5a1c-8e3d-5f7a9b1c3d5e"
	expire := time.Now().Add(time.Hour).Unix()
	for _, tc := range []struct {
		payload, more, body string
		header              map[string]string
	}{
		{`"hi"`, "", `{"aps":{"alert":"hi"}}`, map[string]string{"topic": "test.example.shop", "push-type": "alert", "expiration": "", "priority": ""}},
		{`"a \"quoted\" word"`, "", `{"aps":{"alert":"a \"quoted\" word"}}`, nil},
		{`"escaped \\\"before\\\""`, "", `{"aps":{"alert":"escaped \"before\""}}`, nil},
		{`"{\"aps\":{\"badge\":3}}"`, "", `{"aps":{"badge":3}}`, nil},
		{`{"aps":{"alert":{"title":"x"}},"k":[1,2]}`, "", `{"aps":{"alert":{"title":"x"}},"k":[1,2]}`, nil},
		{`"hi"`, `,"priority":"HIGH"`, "", map[string]string{"priority": "10"}},
		{`"hi"`, `,"priority":"normal"`, "", map[string]string{"priority": "5"}},
		{`"hi"`, `,"priority":null`, "", map[string]string{"priority": ""}},
		{`"hi"`, `,"priority":"urgent"`, "", map[string]string{"priority": ""}},
		{`"hi"`, fmt.Sprintf(`,"expire":%d`, expire), "", map[string]string{"expiration": fmt.Sprint(expire)}},
		{`{"aps":{"content-available":1}}`, `,"priority":"high"`, "", map[string]string{"push-type": "background", "priority": "5"}},
		{`{"aps":{},"_apns":{"push-type":"voip","priority":1,"collapse-id":"c","id":"` + id + `"}}`, "", `{"aps":{}}`,
			map[string]string{"push-type": "voip", "topic": "test.example.shop.voip", "priority": "1", "collapse-id": "c", "id": id}},
	} {
		t.Run(""+tc.payload+tc.more, func(t *testing.T) {
			n := w.notify("/devices/d", `{"ios":`+tc.payload+`}`, tc.more)
			w.wantEnd(n, finished)
			got := w.services.APNs.Last(hexOf("d"))
			if tc.body != "" && string(got.Body) != tc.body {
				t.Errorf("sent %s, want %s", got.Body, tc.body)
			}
			for name, want := range tc.header {
				if v := got.Header.Get("apns-" + name); v != want {
					t.Errorf("apns-%s is %q, want %q", name, v, want)
				}
			}
			r := w.receipt(n)
			if tc.header["id"] == "" {
				of, _ := entity.ParseID(n)
				to, _ := entity.ParseID(device)
				if want := push.MessageID(of, to).String(); got.Header.Get("apns-id") != want || r["providerId"] != want {
					t.Errorf("apns-id %q, receipt %v, want %s", got.Header.Get("apns-id"), r["providerId"], want)
				}
			}
			if returned, err := json.Marshal(r["payload"]); err != nil || !sameJSON(string(returned), string(got.Body)) || !sameJSON(marshal(t, r["payloads"]), string(got.Body)) {
				t.Errorf("receipt %v", r)
			}
		})
	}
	// The receipt contains the token as the device registered it, not the normalized token that was
	// sent to APNs.
	if r := w.ok("GET", "/receipts?limit=1", "").Entity(); r["notifierId"] != "<"+strings.ToUpper(hexOf("d"))+">" {
		t.Errorf("receipt %v", r)
	}
	// If a notification's priority is set and then cleared, APNs receives no priority header.
	late := w.ok("POST", "/devices/d/notifications", `{"payloads":{"ios":"x"},"priority":"normal","deliver":4000000000}`).Entity()
	w.ok("PUT", fmt.Sprint("/notifications/", late["uuid"]), `{"priority":null,"deliver":null}`)
	w.wantEnd(fmt.Sprint(late["uuid"]), "FINISHED 1 0 1")
	if v := w.services.APNs.Last(hexOf("d")).Header.Get("apns-priority"); v != "" {
		t.Errorf("priority %q", v)
	}
}

func sameJSON(a, b string) bool {
	var x, y any
	return json.Unmarshal([]byte(a), &x) == nil && json.Unmarshal([]byte(b), &y) == nil && fmt.Sprint(x) == fmt.Sprint(y)
}

// TestAppleCredentials verifies that one signed token is reused for many messages, and that
// certificate authentication works. Expired certificates are covered by the validation test.
func TestAppleCredentials(t *testing.T) {
	w := newPushWorld(t, pushOptions{})
	w.notifier(w.services.AppleBody(t, "ios"))
	w.devices(100, "d", "ios", func(name string) string { return quoted(hexOf(name)) })
	t.Run("one token", func(t *testing.T) {
		w.wantEnd(w.notify("/devices/*", `{"ios":"x"}`, ""), "FINISHED 100 0 100")
		if n := w.services.APNs.Tokens(); n != 1 {
			t.Errorf("%d tokens were signed", n)
		}
	})
	t.Run("a certificate", func(t *testing.T) {
		// Generate a PKCS#12 file that is encrypted with AES and has an empty password.
		file, leaf := providertest.P12(t, providertest.Certificate{UserID: "test.example.shop"})
		w.services.APNs.AddCertificate(leaf)
		a := w.form("POST", "/notifiers", "name=cert", "provider=apple", "environment=production", "certificatePassword=", "p12Certificate@push.p12="+string(file))
		info, _ := a.Entity()["certInfo"].(map[string]any)
		if a.Status != http.StatusOK || a.Entity()["verified"] != true || info["filename"] != "push.p12" || a.Entity()["bundleId"] != "test.example.shop" || a.Entity()["p12Certificate"] != nil {
			t.Fatalf("notifier %d %s", a.Status, a.Body)
		}
		w.device("c", "cert", quoted(hexOf("c")))
		w.wantEnd(w.notify("/devices/c", `{"cert":"x"}`, ""), finished)
		if r := w.services.APNs.Last(hexOf("c")); r.Header.Get("apns-topic") != "test.example.shop" || r.Header.Get("Authorization") != "" {
			t.Errorf("sent with %v", r.Header)
		}
		// Replace the certificate by submitting a multipart form, as the admin portal does. The
		// notifier's environment property must not change.
		other, leaf := providertest.P12(t, providertest.Certificate{UserID: "test.example.shop", Password: "other"})
		w.services.APNs.AddCertificate(leaf)
		a = w.form("PUT", "/notifiers/cert", "certificatePassword=other", "p12Certificate@new.p12="+string(other))
		if a.Status != http.StatusOK || a.Entity()["environment"] != "production" || a.Entity()["verified"] != true {
			t.Fatalf("notifier %d %s", a.Status, a.Body)
		}
		w.wantEnd(w.notify("/devices/c", `{"cert":"x"}`, ""), finished)
	})
}

// TestDeadSharedTokens verifies that a token that APNs reports as invalid is removed from every
// device, except a device that has since registered the token again. Other error codes are covered
// by codesOfAPNs.
func TestDeadSharedTokens(t *testing.T) {
	w := newPushWorld(t, pushOptions{shared: true})
	ios := w.notifier(w.services.AppleBody(t, "ios"))
	uuid := fmt.Sprint(ios["uuid"])
	token := quoted(hexOf("same"))
	for _, name := range []string{"first", "second", "again"} {
		w.device(name, "ios", token)
	}
	w.device("byid", uuid, token)
	w.device("other", "other", token)
	dead := time.Now().Add(time.Millisecond)
	// Wait until the token's invalidation time has passed, so that the registration below has a
	// later timestamp.
	for !time.Now().After(dead.Add(time.Millisecond)) {
	}
	w.ok("PUT", "/devices/second", `{"place":"elsewhere"}`) // Modify the device without registering the token again.
	w.device("again", "ios", token)
	w.services.APNs.On(hexOf("same"), cannedResponse{Status: http.StatusGone, Reason: "Unregistered", Timestamp: dead.UnixMilli()})
	n := w.notify("/devices/first", `{"ios":"x"}`, "")
	w.wantEnd(n, failing)
	if r := w.receipt(n); r["errorCode"] != "Unregistered" {
		t.Errorf("receipt %v", r)
	}
	for name, held := range map[string]bool{"first": false, "second": false, "again": true, "byid": false, "other": true} {
		notifier := map[string]string{"byid": uuid, "other": "other"}[name]
		if notifier == "" {
			notifier = "ios"
		}
		if w.isRegistered(name, notifier) != held {
			t.Errorf("%s is registered: %v", name, !held)
		}
	}
	if got := w.ok("GET", "/devices/first", "").Entity(); got["ios.notifier.registration"] != nil || got["name"] != "first" {
		t.Errorf("the device: %v", got)
	}
	w.wantEnd(w.notify("/devices/again", `{"ios":"x"}`, ""), finished)
	w.wantEnd(w.notify("/devices/first", `{"ios":"x"}`, ""), "FINISHED 0 0 0")
}

// TestFCM checks the requests that FCM receives. Error codes are covered by codesOfFCM, and
// Retry-After by retryAfterIsHonored.
func TestFCM(t *testing.T) {
	w := newPushWorld(t, pushOptions{silent: true})
	both := w.services.GoogleBody(t, "droid")
	both["apiKey"] = "legacy-server-key" // The service account takes precedence over the API key.
	w.notifier(both)
	w.notifier(with(w.services.GoogleBody(t, "shows"), "stringPayloadAs", "notification"))
	w.device("d", "droid", quoted("d"))
	w.device("s", "shows", quoted("s"))
	for _, tc := range []struct{ device, payloads, more, want string }{
		{"d", `{"droid":{"n":3,"s":"x","o":{"a":[1]},"b":true}}`, "", `{"message":{"data":{"n":"3","s":"x","o":"{\"a\":[1]}","b":"true"},"token":"d"}}`},
		{"d", `{"droid":"text"}`, `,"priority":"high"`, `{"message":{"data":{"data":"text"},"android":{"priority":"HIGH"},"webpush":{"headers":{"Urgency":"high"}},"token":"d"}}`},
		{"d", `{"droid":{"a":"x","collapse_key":"c"}}`, "", `{"message":{"data":{"a":"x"},"android":{"collapse_key":"c"},"token":"d"}}`},
		{"d", `{"droid":{"message":{"notification":{"title":"x"},"apns":{"headers":{}}}}}`, "", `{"message":{"notification":{"title":"x"},"apns":{"headers":{}},"token":"d"}}`},
		{"s", `{"shows":"text"}`, "", `{"message":{"notification":{"body":"text"},"token":"s"}}`},
	} {
		t.Run(""+tc.payloads, func(t *testing.T) {
			id := w.notify("/devices/"+tc.device, tc.payloads, tc.more)
			w.wantEnd(id, finished)
			if got := string(w.services.FCM.Last(tc.device).Body); got != tc.want {
				t.Errorf("sent\n%s, want\n%s", got, tc.want)
			}
			if r := w.receipt(id); !strings.HasPrefix(fmt.Sprint(r["providerId"]), "projects/shop-1/messages/") {
				t.Errorf("receipt %v", r)
			}
		})
	}
	t.Run("access token is fetched once", func(t *testing.T) {
		before := w.services.FCM.Count(providertest.OAuth)
		w.devices(50, "m", "droid", quoted)
		w.wantEnd(w.notify(groupTarget("m"), `{"droid":"x"}`, ""), "FINISHED 50 0 50")
		if got := w.services.FCM.Count(providertest.OAuth); got != before {
			t.Errorf("got %d additional OAuth requests, want 0", got-before)
		}
		w.services.FCM.Revoke()
		w.wantEnd(w.notify(groupTarget("m"), `{"droid":"x"}`, ""), "FINISHED 50 0 50")
	})
}

// legacyNotifier returns the body of a Google notifier that has only an API key.
func legacyNotifier(name string) map[string]any {
	return map[string]any{"name": name, "provider": "google", "apiKey": "legacy-server-key"}
}

// TestLegacyNotifierFails verifies that even strict verification stores a notifier with only an API
// key, that the server starts with it, and that its messages fail until it has a service account.
func TestLegacyNotifierFails(t *testing.T) {
	w := newPushWorld(t, pushOptions{silent: true, engine: func(c *push.Config) { c.Verify = push.VerifyStrict }})
	if n := w.notifier(legacyNotifier("old")); n["verified"] != false || !strings.Contains(fmt.Sprint(n["verifyMessage"]), "serviceAccount") {
		t.Errorf("notifier %v", n)
	}
	w.devices(3, "d", "old", quoted)
	w.restart()
	id := w.notify(groupTarget("d"), `{"old":"x"}`, "")
	w.wantEnd(id, "FAILED 0 3 3")
	if codes := w.codes(id); codes["LegacyCredentialsUnsupported"] != 3 {
		t.Errorf("error codes = %v, want LegacyCredentialsUnsupported for each device", codes)
	}
	w.ok("PUT", "/notifiers/old", marshal(t, w.services.GoogleBody(t, "old")))
	w.wantEnd(w.notify(groupTarget("d"), `{"old":"x"}`, ""), "FINISHED 3 0 3")
}

// windows checks the requests that WNS receives. Error codes are covered by codesOfWNS.
func windows(t *testing.T, w *pushWorld) {
	w.notifier(w.services.WindowsBody("win"))
	w.device("d", "win", quoted(w.services.WNS.Channel("d")))
	// WNS accepts the first part (the toast) and fails the second (the badge). The retry must not
	// send the toast again.
	w.services.WNS.On("d", cannedResponse{}, cannedResponse{Status: http.StatusServiceUnavailable})
	id := w.notify("/devices/d", `{"win":{"raw":"r & <","badge":7,"toast":"a <b>"}}`, fmt.Sprintf(`,"expire":%d`, time.Now().Add(time.Hour).Unix()))
	w.wantEnd(id, finished)
	var got []string
	for _, r := range w.services.WNS.Requests() {
		if r.Device == "d" {
			got = append(got, r.Header.Get("X-WNS-Type")+" "+string(r.Body))
			if r.Header.Get("X-WNS-TTL") == "" {
				t.Errorf("no time to live: %v", r.Header)
			}
		}
	}
	toast := `wns/toast <toast><visual><binding template="ToastText01"><text id="1">a &lt;b&gt;</text></binding></visual></toast>`
	if want := []string{toast, `wns/badge <badge value="7"/>`, `wns/badge <badge value="7"/>`, `wns/raw r & <`}; !slices.Equal(got, want) {
		t.Errorf("sent %q, want %q", got, want)
	}
	if r := w.receipt(id); r["providerId"] == nil || fmt.Sprint(r["attempts"]) != "2" {
		t.Errorf("receipt %v", r)
	}
	t.Run("foreign hosts", func(t *testing.T) {
		for i, channel := range []string{"https://notify.windows.com.example.test/x", "http://127.0.0.1/x", "https://user@127.0.0.1/x", "https://169.254.169.254/latest"} {
			name := fmt.Sprintf("foreign%d", i)
			w.device(name, "win", quoted(channel))
			id := w.notify("/devices/"+name, `{"win":"x"}`, "")
			w.wantEnd(id, failing)
			if r := w.receipt(id); r["errorCode"] != "InvalidToken" {
				t.Errorf("%s: %v", channel, r)
			}
		}
	})
}

// webPush verifies that a browser can decrypt the messages. The fake service reports any other
// protocol violation, such as a wrong audience. Error codes are covered by codesOfWebPush.
func webPush(t *testing.T, w *pushWorld) {
	key := fmt.Sprint(w.notifier(with(w.services.WebPushBody("web"), "defaultTtl", 77))["vapidPublicKey"])
	if returned := w.ok("GET", "/notifiers/web", "").Entity(); returned["vapidPublicKey"] != key || returned["vapidPrivateKey"] != nil {
		t.Errorf("notifier %v", returned)
	}
	w.device("d", "web", w.services.WebPush.Subscribe("d", key))
	for _, tc := range []struct {
		payload, more, body string
		header              map[string]string
	}{
		{`"plain text"`, "", "plain text", map[string]string{"TTL": "77", "Urgency": "normal", "Topic": "", "Content-Encoding": "aes128gcm"}},
		{`{"title":"x","n":[1]}`, `,"priority":"high"`, `{"title":"x","n":[1]}`, map[string]string{"Urgency": "high"}},
		{`{"a":1,"_webpush":{"topic":"t","urgency":"very-low","ttl":5}}`, "", `{"a":1}`, map[string]string{"TTL": "5", "Urgency": "very-low", "Topic": "47mKTaMaEn1L3m5DAz9muidMqw636xxw"}},
		{`"` + strings.Repeat("x", 3993) + `"`, "", strings.Repeat("x", 3993), nil},
	} {
		id := w.notify("/devices/d", `{"web":`+tc.payload+`}`, tc.more)
		w.wantEnd(id, finished)
		got := w.services.WebPush.Last("d")
		if string(got.Body) != tc.body {
			t.Errorf("decrypted %q, want %q", got.Body, tc.body)
		}
		for name, want := range tc.header {
			if v := got.Header.Get(name); v != want {
				t.Errorf("%s is %q, want %q", name, v, want)
			}
		}
		if r := w.receipt(id); r["notifierId"] != w.services.WebPush.Endpoint("d") || r["providerId"] == nil {
			t.Errorf("receipt %v", r)
		}
	}
	t.Run("incomplete subscriptions", func(*testing.T) {
		for _, value := range []string{`"text"`, `{}`, `{"endpoint":"https://push.example.test/1"}`, `{"endpoint":"http://push.example.test/1","keys":{"p256dh":"x","auth":"y"}}`, `"{\"endpoint\":1}"`, `7`} {
			w.fails("PUT", "/devices/half", `{"web.notifier.id":`+value+`}`, http.StatusBadRequest, illegalArgument, "subscription")
		}
	})
	t.Run("other keys", func(*testing.T) {
		pair, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		if err != nil {
			w.Fatal(err)
		}
		scalar, err := pair.Bytes()
		if err != nil {
			w.Fatal(err)
		}
		body := fmt.Sprintf(`{"vapidPublicKey":null,"vapidPrivateKey":%q}`, base64.RawURLEncoding.EncodeToString(scalar))
		w.fails("PUT", "/notifiers/web", body, http.StatusBadRequest, illegalArgument, "force=true")
		if n := w.ok("PUT", "/notifiers/web?force=true", body).Entity(); n["vapidPublicKey"] == key || n["vapidPublicKey"] == nil || n["vapidPrivateKey"] != nil {
			w.Errorf("notifier %v", n)
		}
	})
}

// TestPrivateSubscriptions verifies that no request is sent to a Web Push subscription or a WNS
// channel whose host is a private address or resolves to one.
func TestPrivateSubscriptions(t *testing.T) {
	w := newPushWorld(t, pushOptions{services: func(_ *providertest.Services, c *provider.Config) { c.AllowPrivate = false }})
	w.notifier(w.services.WebPushBody("web"))
	w.notifier(w.services.WindowsBody("win"))
	subscription := w.services.WebPush.Subscribe("d", "")
	w.device("d", "web", subscription)
	w.device("named", "web", strings.ReplaceAll(subscription, "127.0.0.1", "localhost"))
	w.device("win", "win", quoted(w.services.WNS.Channel("win")))
	for _, device := range []string{"d", "named", "win"} {
		id := w.notify("/devices/"+device, `{"web":"x","win":"x"}`, "")
		w.wantEnd(id, failing)
		if r := w.receipt(id); r["errorCode"] != "ForbiddenAddress" {
			t.Errorf("%s: %v", device, r)
		}
	}
	if n := w.services.WebPush.Total() + w.services.WNS.Count("win"); n != 0 {
		t.Errorf("%d requests reached a private address", n)
	}
}

// logBuffer captures log output for inspection by tests.
type logBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (j *logBuffer) Write(p []byte) (int, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.b.Write(p)
}

func (j *logBuffer) String() string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.b.String()
}

// TestNotifierSecretsStaySecret verifies that secrets never appear in responses, exports, logs or
// data files, and that an update that omits them preserves them. It also verifies that device
// tokens and payloads are never logged.
func TestNotifierSecretsStaySecret(t *testing.T) {
	log := &logBuffer{}
	w := newPushWorld(t, pushOptions{log: log})
	apple, google := w.services.AppleBody(t, "ios"), w.services.GoogleBody(t, "droid")
	bodies := []map[string]any{apple, google, legacyNotifier("old"), w.services.WindowsBody("win"), w.certificate("cert", providertest.Certificate{Password: "password-of-p12"})}
	var account struct {
		Key string `json:"private_key"`
	}
	if err := json.Unmarshal(google["serviceAccount"].(json.RawMessage), &account); err != nil {
		t.Fatal(err)
	}
	// Extract a line of key material from the PEM block.
	line := func(pem any) string { return strings.Split(fmt.Sprint(pem), "\n")[1] }
	secrets := []string{line(apple["authKey"]), line(account.Key), "legacy-server-key", "s3cret-of-wns", "password-of-p12", fmt.Sprint(bodies[4]["p12Certificate"])[:60]}
	clean := func(what, text string, words ...string) {
		t.Helper()
		for i, word := range words {
			if strings.Contains(text, word) {
				t.Errorf("%s contains sensitive value %d (%.10s…)", what, i, word)
			}
		}
	}
	tokens := map[string]string{"ios": hexOf("d-of-ios"), "droid": "token-of-droid", "old": "token-of-old", "win": w.services.WNS.Channel("channel-of-win"), "cert": hexOf("d-of-cert")}
	for _, body := range bodies {
		name := fmt.Sprint(body["name"])
		clean("the POST response", w.ok("POST", "/notifiers", marshal(t, body)).Body, secrets...)
		clean("the PUT response", w.ok("PUT", "/notifiers/"+name, `{"note":"changed"}`).Body, secrets...)
		clean("the GET response", w.ok("GET", "/notifiers/"+name, "").Body, secrets...)
		w.device("d-"+name, name, quoted(tokens[name]))
		if name == "droid" { // Force a failure, because failures are the most likely events to be logged.
			w.services.FCM.On(tokens[name], cannedResponse{Status: 503, Echo: true}, cannedResponse{Status: 404, Reason: "UNREGISTERED", Echo: true})
		}
		id := w.notify("/devices/d-"+name, fmt.Sprintf(`{%q:"words-of-payload"}`, name), "")
		n := w.awaitFinished(id)
		// The push service requires valid credentials, so this check also verifies that the earlier
		// update of the notifier preserved its secrets.
		if want := cmp.Or(map[string]string{"droid": failing, "old": pushFailed}[name], finished); summary(n) != want {
			t.Errorf("%s: unexpected final state %s: %v", name, summary(n), n)
		}
	}
	for _, path := range []string{"/notifiers", "/notifiers?limit=100&ql=select%20*", "/receipts?limit=100", "/notifications?limit=100", "?apiKey=legacy-server-key"} {
		clean(path, w.ok("GET", path, "").Body, secrets...)
	}
	if n := len(w.ok("GET", "/notifiers?ql=apiKey='legacy-server-key'%20or%20apiKey%20contains%20'legacy'", "").Entities()); n != 0 {
		t.Errorf("query by secret returned %d notifiers, want 0", n)
	}
	if !apitest.WithoutExtensions() {
		a, err := w.Do("GET", w.App+"/export?format=ndjson", w.Admin, "")
		if err != nil || a.Status != http.StatusOK || !strings.Contains(a.Body, `"droid"`) {
			t.Fatalf("export: %v %d %.300s", err, a.Status, a.Body)
		}
		clean("the export", a.Body, secrets...)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	private := append(slices.Clone(secrets), "words-of-payload")
	for _, token := range tokens {
		private = append(private, token)
	}
	clean("the log", log.String(), private...)
	if !strings.Contains(log.String(), "part=push") && !strings.Contains(log.String(), "level=") {
		t.Error("there is no log")
	}
	// Search the data files for secrets. To prove that the search works, also look for a value that
	// is known to be stored in them.
	found := false
	err := filepath.WalkDir(w.dir, func(path string, d os.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		text, err := os.ReadFile(path)
		found = found || bytes.Contains(text, []byte("words-of-payload"))
		clean(filepath.Base(path), string(text), secrets...)
		return err
	})
	if err != nil || !found {
		t.Errorf("payloads found in the data files = %v, want true (error: %v)", found, err)
	}
}
