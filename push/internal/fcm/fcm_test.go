package fcm_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/testutil/leaktest"
	"github.com/trellisdb/trellis/push/internal/fcm"
	"github.com/trellisdb/trellis/push/provider"
	"github.com/trellisdb/trellis/push/providertest"
)

func TestMain(m *testing.M) { leaktest.Exit(m.Run()) }

const email = "p@shop-1.iam.gserviceaccount.com"

// fixture is a fake FCM and a provider configured to use it.
type fixture struct {
	fcm      *providertest.FCM
	cfg      provider.Config
	provider *fcm.Provider
	account  string
}

func newFixture(t testing.TB, change func(*provider.Config)) *fixture {
	t.Helper()
	r := &fixture{fcm: providertest.NewFCM(t), cfg: provider.DefaultConfig()}
	r.fcm.AllowSilent() // Usergrid's payloads are data messages.
	r.cfg.FCM, r.cfg.FCMToken, r.cfg.RootCAs = r.fcm.URL(), r.fcm.TokenURL(), r.fcm.RootCAs()
	if change != nil {
		change(&r.cfg)
	}
	var err error
	if r.provider, err = fcm.New(r.cfg); err != nil {
		t.Fatal(err)
	}
	account, public := providertest.ServiceAccount(t, "shop-1", email, "https://oauth2.googleapis.com/token")
	r.account = account
	r.fcm.AddAccount("shop-1", email, public)
	return r
}

func (r *fixture) body() map[string]any {
	return map[string]any{"name": "droid", "provider": "google", "serviceAccount": json.RawMessage(r.account)}
}

func (r *fixture) open(t testing.TB, body map[string]any) (provider.Sender, provider.Notifier) {
	t.Helper()
	n := providertest.Check(t, r.provider, body)
	s, err := r.provider.Open(n)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return s, n
}

func translate(t testing.TB, p provider.Provider, n provider.Notifier, text string) provider.Payload {
	t.Helper()
	out, err := p.Translate(n, json.RawMessage(text))
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func TestSuite(t *testing.T) {
	r := newFixture(t, nil)
	providertest.Run(t, providertest.Suite{
		Open: func(t *testing.T, timeout time.Duration) (provider.Sender, provider.Payload) {
			cfg := r.cfg
			cfg.Timeout = timeout
			p, err := fcm.New(cfg)
			if err != nil {
				t.Fatal(err)
			}
			n := providertest.Check(t, p, r.body())
			s, err := p.Open(n)
			if err != nil {
				t.Fatal(err)
			}
			return s, translate(t, p, n, `"hello"`)
		},
		Healthy:   func(i int) string { return fmt.Sprintf("device-%d", i) },
		Transient: func() string { r.fcm.On("flaky", providertest.Response{Status: 503}); return "flaky" },
		Hanging: func() (string, <-chan struct{}) {
			r.fcm.Always("hangs", providertest.Response{Hang: true})
			return "hangs", r.fcm.Arrived("hangs")
		},
		Echoing: func() string {
			r.fcm.Always("echo-device", providertest.Response{Status: 400, Echo: true})
			return "echo-device"
		},
		Secrets: []string{"ya29.", "PRIVATE"},
	})
}

// TestResponses verifies the result for each FCM error code.
func TestResponses(t *testing.T) {
	r := newFixture(t, nil)
	s, n := r.open(t, r.body())
	p := translate(t, r.provider, n, `"hello"`)
	const token, notifier = provider.TokenLevel, provider.NotifierLevel
	for _, tc := range []struct {
		status       int
		reason       string // FCM error code; if empty, the response has only a status
		body         string
		outcome      provider.Outcome
		level        provider.Level
		code         string
		tokenInvalid bool
		legacy       string
		backoff      time.Duration
	}{
		{400, "INVALID_ARGUMENT", "", provider.Failed, token, "INVALID_ARGUMENT", false, "", 0},
		{400, "", `{"error":{"status":"INVALID_ARGUMENT","message":"x","details":[{"@type":"type.googleapis.com/google.rpc.BadRequest","fieldViolations":[{"field":"message.token","description":"d"}]},{"@type":"type.googleapis.com/google.firebase.fcm.v1.FcmError","errorCode":"INVALID_ARGUMENT"}]}}`,
			provider.Failed, token, "INVALID_ARGUMENT", true, "(InvalidRegistration)", 0},
		{400, "", `{"error":{"status":"INVALID_ARGUMENT","message":"The registration token is not a valid FCM registration token"}}`,
			provider.Failed, token, "INVALID_ARGUMENT", true, "(InvalidRegistration)", 0},
		{400, "", `{"error":{"status":"INVALID_ARGUMENT","message":"Invalid value at message.data","details":[{"fieldViolations":[{"field":"message.data"}]}]}}`,
			provider.Failed, token, "INVALID_ARGUMENT", false, "", 0},
		{401, "THIRD_PARTY_AUTH_ERROR", "", provider.Failed, notifier, "THIRD_PARTY_AUTH_ERROR", false, "", 0},
		{403, "SENDER_ID_MISMATCH", "", provider.Failed, notifier, "SENDER_ID_MISMATCH", false, "(MismatchSenderId)", 0},
		{403, "", "", provider.Blocked, notifier, "PERMISSION_DENIED", false, "", 0},
		{404, "UNREGISTERED", "", provider.Failed, token, "UNREGISTERED", true, "(NotRegistered)", 0},
		{404, "", "", provider.Failed, notifier, "NOT_FOUND", false, "", 0},
		{429, "QUOTA_EXCEEDED", "", provider.Retry, notifier, "QUOTA_EXCEEDED", false, "(DeviceMessageRateExceeded)", time.Minute},
		{500, "INTERNAL", "", provider.Retry, notifier, "INTERNAL", false, "(InternalServerError)", 10 * time.Second},
		{502, "", "<html>bad gateway</html>", provider.Retry, notifier, "UNAVAILABLE", false, "", 10 * time.Second},
		{503, "UNAVAILABLE", "", provider.Retry, notifier, "UNAVAILABLE", false, "(Unavailable)", 10 * time.Second},
		{504, "", "", provider.Retry, notifier, "UNAVAILABLE", false, "(Unavailable)", 10 * time.Second},
		{400, "UNSPECIFIED_ERROR", "", provider.Failed, token, "UNSPECIFIED_ERROR", false, "", 0},
		{500, "UNSPECIFIED_ERROR", "", provider.Failed, token, "UNSPECIFIED_ERROR", false, "", 0},
		{302, "", "<html>", provider.Failed, token, provider.CodeBadResponse, false, "", 0},
		{200, "", "<html>", provider.Retry, notifier, provider.CodeBadResponse, false, "", 0},
	} {
		t.Run(fmt.Sprint(tc.status, tc.reason, tc.code, tc.tokenInvalid), func(t *testing.T) {
			r.fcm.On("t1", providertest.Response{Status: tc.status, Reason: tc.reason, Body: tc.body})
			got := s.Send(t.Context(), provider.Message{Token: "t1", Payload: p})
			if got.Outcome != tc.outcome || got.Level != tc.level || got.Code != tc.code || got.TokenInvalid != tc.tokenInvalid || got.Backoff != tc.backoff {
				t.Errorf("unexpected result: %+v", got)
			}
			if !strings.HasPrefix(got.Message, tc.legacy) || tc.legacy == "" && strings.HasPrefix(got.Message, "(") {
				t.Errorf("unexpected result message %q", got.Message)
			}
		})
	}
}

func TestRetryAfterIsReported(t *testing.T) {
	r := newFixture(t, nil)
	s, n := r.open(t, r.body())
	p := translate(t, r.provider, n, `"hello"`)
	at := time.Now().Add(90 * time.Second).UTC().Format(http.TimeFormat)
	for header, want := range map[string]time.Duration{"30": 30 * time.Second, at: 88 * time.Second, "soon": 0, "-5": 0, "99999999999999999999": 24 * time.Hour} {
		r.fcm.On("t1", providertest.Response{Status: 429, Reason: "QUOTA_EXCEEDED", Header: http.Header{"Retry-After": {header}}})
		got := s.Send(t.Context(), provider.Message{Token: "t1", Payload: p})
		if got.RetryAfter < want || got.RetryAfter > want+2*time.Second || !got.SlowDown {
			t.Errorf("%q: unexpected result %+v", header, got)
		}
	}
}

// TestAccessTokenRefresh verifies that an access token is fetched once, and is refreshed only when
// it is rejected or expires.
func TestAccessTokenRefresh(t *testing.T) {
	var mu sync.Mutex
	now := time.Now()
	r := newFixture(t, func(cfg *provider.Config) {
		cfg.Now = func() time.Time {
			mu.Lock()
			defer mu.Unlock()
			return now
		}
	})
	s, n := r.open(t, r.body())
	p := translate(t, r.provider, n, `"hello"`)
	send := func() provider.Result { return s.Send(t.Context(), provider.Message{Token: "t1", Payload: p}) }
	var all sync.WaitGroup
	for range 50 {
		all.Go(func() { send() })
	}
	all.Wait()
	if n := r.fcm.Count(providertest.OAuth); n != 1 {
		t.Fatalf("50 messages fetched %d tokens", n)
	}
	r.fcm.Revoke()
	if got := send(); got.Outcome != provider.Sent || r.fcm.Count(providertest.OAuth) != 2 {
		t.Fatalf("after a rejection: %+v, %d tokens", got, r.fcm.Count(providertest.OAuth))
	}
	mu.Lock()
	now = now.Add(58 * time.Minute)
	mu.Unlock()
	if got := send(); got.Outcome != provider.Sent || r.fcm.Count(providertest.OAuth) != 2 {
		t.Fatalf("after 58 minutes: %+v, %d tokens", got, r.fcm.Count(providertest.OAuth))
	}
	mu.Lock()
	now = now.Add(time.Minute + time.Second)
	mu.Unlock()
	if got := send(); got.Outcome != provider.Sent || r.fcm.Count(providertest.OAuth) != 3 {
		t.Fatalf("after an hour: %+v, %d tokens", got, r.fcm.Count(providertest.OAuth))
	}
	r.fcm.Always("t2", providertest.Response{Status: 401})
	got := s.Send(t.Context(), provider.Message{Token: "t2", Payload: p})
	if got.Outcome != provider.Blocked || got.Code != "UNAUTHENTICATED" || r.fcm.Count("t2") != 2 {
		t.Fatalf("with persistent rejection: %+v after %d requests", got, r.fcm.Count("t2"))
	}
}

// TestTokenEndpointErrors verifies that an OAuth failure is reported to every message that is
// waiting for a token.
func TestTokenEndpointErrors(t *testing.T) {
	for _, tc := range []struct {
		resp    providertest.Response
		outcome provider.Outcome
		code    string
	}{
		{providertest.Response{Status: 400, Reason: "invalid_grant", Echo: true}, provider.Blocked, "invalid_grant"},
		{providertest.Response{Status: 401, Reason: "invalid_client"}, provider.Blocked, "invalid_client"},
		{providertest.Response{Status: 403, Body: "<html>"}, provider.Blocked, "invalid_client"},
		{providertest.Response{Status: 500}, provider.Retry, provider.CodeUnreachable},
		{providertest.Response{Status: 429, Header: http.Header{"Retry-After": {"7"}}}, provider.Retry, provider.CodeUnreachable},
		{providertest.Response{Status: 302, Header: http.Header{"Location": {"https://example.test"}}}, provider.Retry, provider.CodeBadResponse},
		{providertest.Response{Status: 200, Body: `{"access_token":"a b"}`}, provider.Retry, provider.CodeBadResponse},
	} {
		r := newFixture(t, nil)
		s, n := r.open(t, r.body())
		p := translate(t, r.provider, n, `"hello"`)
		r.fcm.Always(providertest.OAuth, tc.resp)
		var all sync.WaitGroup
		for i := range 20 {
			all.Go(func() {
				got := s.Send(t.Context(), provider.Message{Token: fmt.Sprint(i), Payload: p})
				if got.Outcome != tc.outcome || got.Code != tc.code || got.Level != provider.NotifierLevel || strings.Contains(got.Message, "eyJ") {
					t.Errorf("response %+v: unexpected result %+v", tc.resp, got)
				}
			})
		}
		all.Wait()
		// All messages should share one request for an access token. Allow a second request,
		// because on a slow machine the test may run long enough for the failed request to be
		// retried.
		if n := r.fcm.Count(providertest.OAuth); n > 2 {
			t.Errorf("20 messages requested a token %d times", n)
		}
	}
}

// TestBodies verifies the request body for combinations of payload, notifier and message.
func TestBodies(t *testing.T) {
	now := time.Now()
	r := newFixture(t, func(c *provider.Config) { c.Now = func() time.Time { return now } })
	asNotification := r.body()
	asNotification["stringPayloadAs"] = "notification"
	in := now.Add(time.Hour)
	lifetime := func(seconds int64) string {
		return fmt.Sprintf(`"android":{"ttl":"%ds"},"webpush":{"headers":{"TTL":"%[1]d"}},"apns":{"headers":{"apns-expiration":"%d"}}`, seconds, now.Unix()+seconds)
	}
	for _, tc := range []struct {
		body    map[string]any
		payload string
		message provider.Message
		want    string
	}{
		{r.body(), `"hi"`, provider.Message{}, `{"message":{"data":{"data":"hi"},"token":"t1"}}`},
		{r.body(), `"hi"`, provider.Message{Priority: provider.PriorityHigh},
			`{"message":{"data":{"data":"hi"},"android":{"priority":"HIGH"},"webpush":{"headers":{"Urgency":"high"}},"token":"t1"}}`},
		{r.body(), `"hi"`, provider.Message{Expires: in}, `{"message":{"data":{"data":"hi"},` + lifetime(3600) + `,"token":"t1"}}`},
		{r.body(), `"hi"`, provider.Message{Expires: in.Add(-10 * time.Hour)}, `{"message":{"data":{"data":"hi"},` + lifetime(0) + `,"token":"t1"}}`},
		{r.body(), `"hi"`, provider.Message{Expires: in.Add(10000 * time.Hour)}, `{"message":{"data":{"data":"hi"},` + lifetime(2419200) + `,"token":"t1"}}`},
		{r.body(), `{"n":3,"s":"x","o":{"a":[1]},"b":true,"z":null,"googleMapsUrl":"u"}`, provider.Message{},
			`{"message":{"data":{"n":"3","s":"x","o":"{\"a\":[1]}","b":"true","z":"null","googleMapsUrl":"u"},"token":"t1"}}`},
		{r.body(), `{"a":"x","time_to_live":60}`, provider.Message{Expires: in}, `{"message":{"data":{"a":"x"},` + lifetime(60) + `,"token":"t1"}}`},
		{r.body(), `{"a":"x","priority":"High","collapse_key":"c"}`, provider.Message{Priority: provider.PriorityNormal},
			`{"message":{"data":{"a":"x"},"android":{"priority":"HIGH","collapse_key":"c"},"webpush":{"headers":{"Urgency":"high"}},"token":"t1"}}`},
		{r.body(), `{"message":{"notification":{"title":"x"},"token":"other","android":{"ttl":"1s"}}}`, provider.Message{},
			`{"message":{"notification":{"title":"x"},"android":{"ttl":"1s"},"token":"t1"}}`},
		{r.body(), `{"message":{"android":{"ttl":"1s"},"webpush":{"headers":{"ttl":"2"}}}}`, provider.Message{Expires: in, Priority: provider.PriorityNormal},
			`{"message":{"android":{"ttl":"1s","priority":"NORMAL"},"webpush":{"headers":{"ttl":"2","Urgency":"normal"}},` +
				fmt.Sprintf(`"apns":{"headers":{"apns-priority":"5","apns-expiration":"%d"}},"token":"t1"}}`, in.Unix())},
		{r.body(), `{"message":{},"b":1}`, provider.Message{}, `{"message":{"data":{"message":"{}","b":"1"},"token":"t1"}}`},
		{r.body(), `{"message":"x"}`, provider.Message{}, `{"message":{"data":{"message":"x"},"token":"t1"}}`},
		{asNotification, `"hi"`, provider.Message{}, `{"message":{"notification":{"body":"hi"},"token":"t1"}}`},
	} {
		t.Run(tc.payload, func(t *testing.T) {
			s, n := r.open(t, tc.body)
			m := tc.message
			m.Token, m.Payload = "t1", translate(t, r.provider, n, tc.payload)
			got := s.Send(t.Context(), m)
			if got.Outcome != provider.Sent || !strings.HasPrefix(got.ProviderID, "projects/shop-1/messages/") {
				t.Fatalf("unexpected result: %+v", got)
			}
			if sent := string(r.fcm.Last("t1").Body); sent != tc.want {
				t.Errorf("request body:\n%s\nwant\n%s", sent, tc.want)
			}
		})
	}
}

func TestProbe(t *testing.T) {
	r := newFixture(t, nil)
	s, _ := r.open(t, r.body())
	if v := s.Probe(t.Context()); v.State != provider.Verified {
		t.Errorf("good credentials: %+v", v)
	}
	if sent := string(r.fcm.Last("trellis-probe").Body); !strings.Contains(sent, `"validate_only":true`) {
		t.Errorf("the probe is %s", sent)
	}
	for _, tc := range []struct {
		device string
		resp   providertest.Response
		want   provider.State
	}{
		{"trellis-probe", providertest.Response{Status: 403}, provider.Rejected},
		{"trellis-probe", providertest.Response{Status: 401}, provider.Rejected},
		{"trellis-probe", providertest.Response{Status: 404, Reason: "UNREGISTERED"}, provider.Verified},
		{"trellis-probe", providertest.Response{Status: 503}, provider.Untested},
		{providertest.OAuth, providertest.Response{Status: 400, Reason: "invalid_grant"}, provider.Rejected},
		{providertest.OAuth, providertest.Response{Status: 500}, provider.Untested},
	} {
		r := newFixture(t, nil)
		s, _ := r.open(t, r.body())
		r.fcm.Always(tc.device, tc.resp)
		if v := s.Probe(t.Context()); v.State != tc.want || v.Code == "" && tc.want != provider.Verified {
			t.Errorf("%s %+v: %+v", tc.device, tc.resp, v)
		}
	}
	_, public := providertest.ServiceAccount(t, "shop-1", email, "")
	r.fcm.AddAccount("other-project", email, public)
	s, _ = r.open(t, r.body())
	if v := s.Probe(t.Context()); v.State != provider.Rejected || v.Code != "PERMISSION_DENIED" {
		t.Errorf("another project's account: %+v", v)
	}
}

// TestTokenEndpointIsGuarded verifies that a service account's token_uri is rejected if it is a
// local address or does not belong to Google. The check applies when the operator has not
// configured a token endpoint.
func TestTokenEndpointIsGuarded(t *testing.T) {
	r := newFixture(t, func(cfg *provider.Config) { cfg.FCMToken = "" })
	for uri, ok := range map[string]bool{
		"": true, "https://oauth2.googleapis.com/token": true, "https://accounts.google.com/o/oauth2/token": true,
		"http://oauth2.googleapis.com/token": false, r.fcm.TokenURL(): false, "https://googleapis.com.example.test/token": false,
		"https://evilgoogleapis.com/": false, "https://user@oauth2.googleapis.com/token": false, "https://169.254.169.254/token": false,
		"https://oauth2.googleap\u0130s.com/token": false, "https://[2001:db8::1%25x.googleapis.com]/token": false,
	} {
		account, _ := providertest.ServiceAccount(t, "shop-1", email, uri)
		_, err := provider.Set{provider.Google: r.provider}.Check(providertest.Input(t, map[string]any{"provider": "google", "serviceAccount": account}))
		if (err == nil) != ok {
			t.Errorf("token_uri %q: %v", uri, err)
		}
	}
}
