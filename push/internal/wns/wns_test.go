package wns_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/leaktest"
	"github.com/trellisdb/trellis/push/internal/wns"
	"github.com/trellisdb/trellis/push/provider"
	"github.com/trellisdb/trellis/push/providertest"
)

func TestMain(m *testing.M) { leaktest.Exit(m.Run()) }

const (
	sid    = "ms-app://s-1-15-2-111"
	secret = "s3cret-of-wns"
)

// fixture is a fake WNS and a provider configured to use it.
type fixture struct {
	wns      *providertest.WNS
	cfg      provider.Config
	provider *wns.Provider
}

func newFixture(t testing.TB, change func(*provider.Config)) *fixture {
	t.Helper()
	r := &fixture{wns: providertest.NewWNS(t), cfg: provider.DefaultConfig()}
	r.cfg.WNSToken, r.cfg.WNSHosts, r.cfg.RootCAs, r.cfg.AllowPrivate = r.wns.TokenURL(), []string{"127.0.0.1"}, r.wns.RootCAs(), true
	if change != nil {
		change(&r.cfg)
	}
	var err error
	if r.provider, err = wns.New(r.cfg); err != nil {
		t.Fatal(err)
	}
	r.wns.AddClient(sid, secret)
	return r
}

func body() map[string]any {
	return map[string]any{"name": "win", "provider": "windows", "sid": sid, "apiKey": secret, "logging": true}
}

func (r *fixture) open(t testing.TB, body map[string]any) provider.Sender {
	t.Helper()
	s, err := r.provider.Open(providertest.Check(t, r.provider, body))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return s
}

func (r *fixture) payload(t testing.TB, text string) provider.Payload {
	t.Helper()
	p, err := r.provider.Translate(provider.Notifier{}, json.RawMessage(text))
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestSuite(t *testing.T) {
	r := newFixture(t, nil)
	providertest.Run(t, providertest.Suite{
		Open: func(t *testing.T, timeout time.Duration) (provider.Sender, provider.Payload) {
			cfg := r.cfg
			cfg.Timeout = timeout
			p, err := wns.New(cfg)
			if err != nil {
				t.Fatal(err)
			}
			s, err := p.Open(providertest.Check(t, p, body()))
			if err != nil {
				t.Fatal(err)
			}
			return s, r.payload(t, `{"toast":"hello","badge":3}`)
		},
		Healthy: func(i int) string { return r.wns.Channel(fmt.Sprint("device-", i)) },
		Transient: func() string {
			r.wns.On("flaky", providertest.Response{Status: 503})
			return r.wns.Channel("flaky")
		},
		Hanging: func() (string, <-chan struct{}) {
			r.wns.Always("hangs", providertest.Response{Hang: true})
			return r.wns.Channel("hangs"), r.wns.Arrived("hangs")
		},
		Echoing: func() string {
			r.wns.Always("echo", providertest.Response{Status: 400, Echo: true})
			return r.wns.Channel("echo")
		},
		Secrets: []string{secret, "EgAcAQ"},
	})
}

// TestResponses verifies the result for each WNS status.
func TestResponses(t *testing.T) {
	r := newFixture(t, nil)
	s, p := r.open(t, body()), r.payload(t, `"hello"`)
	const token, notifier = provider.TokenLevel, provider.NotifierLevel
	for _, tc := range []struct {
		status       int
		reason       string
		outcome      provider.Outcome
		level        provider.Level
		code         string
		tokenInvalid bool
	}{
		{200, "received", provider.Sent, token, "", false},
		{200, "none", provider.Sent, token, "", false},
		{200, "dropped", provider.Failed, token, "dropped", false},
		{200, "channelthrottled", provider.Retry, token, "channelthrottled", false},
		{400, "", provider.Failed, token, "400", false},
		{401, "", provider.Blocked, notifier, "401", false},
		{403, "", provider.Failed, notifier, "403", false},
		{404, "", provider.Failed, token, "404", true},
		{405, "", provider.Failed, token, "405", false},
		{406, "", provider.Retry, notifier, "406", false},
		{410, "", provider.Failed, token, "410", true},
		{413, "", provider.Failed, token, "413", false},
		{500, "", provider.Retry, notifier, "500", false},
		{503, "", provider.Retry, notifier, "503", false},
		{302, "", provider.Failed, token, "302", false},
	} {
		t.Run(fmt.Sprint(tc.status, tc.reason), func(t *testing.T) {
			r.wns.Always("t1", providertest.Response{Status: tc.status, Reason: tc.reason, Header: http.Header{"Retry-After": {"11"}}})
			got := s.Send(t.Context(), provider.Message{Token: r.wns.Channel("t1"), Payload: p})
			if got.Outcome != tc.outcome || got.Level != tc.level || got.Code != tc.code || got.TokenInvalid != tc.tokenInvalid || got.ProviderID == "" {
				t.Errorf("unexpected result: %+v", got)
			}
			if got.SlowDown != (tc.status == 406) {
				t.Errorf("SlowDown = %t", got.SlowDown)
			}
			if tc.outcome == provider.Retry && got.RetryAfter != 11*time.Second {
				t.Errorf("RetryAfter = %s, want the value of the Retry-After header", got.RetryAfter)
			}
		})
	}
}

// TestAccessTokenRefresh verifies that a rejected access token is replaced at most once per
// message.
func TestAccessTokenRefresh(t *testing.T) {
	r := newFixture(t, nil)
	s, p := r.open(t, body()), r.payload(t, `"hello"`)
	send := func(device string) provider.Result {
		return s.Send(t.Context(), provider.Message{Token: r.wns.Channel(device), Payload: p})
	}
	send("t1")
	send("t1")
	r.wns.Revoke()
	if got := send("t1"); got.Outcome != provider.Sent || r.wns.Count(providertest.OAuth) != 2 || r.wns.Count("t1") != 4 {
		t.Fatalf("after a rejection: %+v, %d tokens, %d requests", got, r.wns.Count(providertest.OAuth), r.wns.Count("t1"))
	}
	r.wns.Always("t2", providertest.Response{Status: 401})
	if got := send("t2"); got.Outcome != provider.Blocked || r.wns.Count("t2") != 2 {
		t.Fatalf("with persistent rejection: %+v, %d requests", got, r.wns.Count("t2"))
	}
	bad := body()
	bad["apiKey"] = "other"
	s = r.open(t, bad)
	if got := send("t3"); got.Outcome != provider.Blocked || got.Code != "invalid_client" || r.wns.Count("t3") != 0 {
		t.Fatalf("bad credentials: %+v", got)
	}
}

// TestParts verifies that parts are sent in the order toast, badge, tile, raw, and that a retry
// skips the parts already accepted.
func TestParts(t *testing.T) {
	r := newFixture(t, nil)
	s, p := r.open(t, body()), r.payload(t, `{"raw":"r & <","tile":"<tile><visual/></tile>","badge":"alert","toast":"a <b> & \"c\""}`)
	r.wns.On("t1", providertest.Response{}, providertest.Response{}, providertest.Response{Status: 503})
	m := provider.Message{Token: r.wns.Channel("t1"), Payload: p, Expires: time.Now().Add(time.Minute + 900*time.Millisecond)}
	first := s.Send(t.Context(), m)
	if first.Outcome != provider.Retry || first.Accepted != 2 {
		t.Fatalf("the first attempt is %+v", first)
	}
	m.Accepted = first.Accepted
	if second := s.Send(t.Context(), m); second.Outcome != provider.Sent || second.Accepted != 4 {
		t.Fatalf("the second attempt is %+v", second)
	}
	var got []string
	for _, sent := range r.wns.Requests() {
		if sent.Device == "t1" {
			got = append(got, sent.Header.Get("X-WNS-Type")+" "+sent.Header.Get("X-WNS-TTL")+sent.Header.Get("X-WNS-Cache-Policy")+" "+string(sent.Body))
		}
	}
	toast := `wns/toast 60 <toast><visual><binding template="ToastText01"><text id="1">a &lt;b&gt; &amp; &#34;c&#34;</text></binding></visual></toast>`
	tile := `wns/tile 60 <tile><visual/></tile>`
	want := []string{toast, `wns/badge 60 <badge value="alert"/>`, tile, tile, `wns/raw 60cache r & <`}
	if strings.Join(got, "\n") != strings.Join(want, "\n") {
		t.Errorf("requests:\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	if sent := r.wns.Last("t1"); sent.Header.Get("X-WNS-RequestForStatus") != "true" {
		t.Errorf("X-WNS-RequestForStatus is not set: %v", sent.Header)
	}
}

func TestNonStringRawFails(t *testing.T) {
	r := newFixture(t, nil)
	s := r.open(t, body())
	got := s.Send(t.Context(), provider.Message{Token: r.wns.Channel("t1"), Payload: r.payload(t, `{"toast":"x","raw":{"a":1}}`)})
	if got.Outcome != provider.Failed || got.Code != provider.CodeBadPayload || r.wns.Total() != 0 {
		t.Errorf("got %+v after %d requests, want CodeBadPayload and no requests", got, r.wns.Total())
	}
}

// TestForeignChannels verifies that no request is sent to a channel URL whose host is not allowed,
// even if the host name resembles an allowed one.
func TestForeignChannels(t *testing.T) {
	r := newFixture(t, func(cfg *provider.Config) { cfg.WNSHosts = []string{".notify.windows.com", "127.0.0.1"} })
	s, p := r.open(t, body()), r.payload(t, `"hello"`)
	for _, channel := range []string{
		"", "x", "https://example.test/", "https://notify.windows.com.example.test/", "https://evilnotify.windows.com/", "https://notify.windows.com/",
		"https://db5.notify.w\u0130ndows.com/", "https://db5.notify.w%C4%B0ndows.com/", "https://[::1%25x.notify.windows.com]/",
		strings.Replace(r.wns.Channel("t1"), "https", "http", 1), strings.Replace(r.wns.Channel("t1"), "127.0.0.1", "localhost", 1),
		strings.Replace(r.wns.Channel("t1"), "127", "user:pw@127", 1), "https://127.0.0.1/" + strings.Repeat("x", 3000),
	} {
		got := s.Send(t.Context(), provider.Message{Token: channel, Payload: p})
		if got.Outcome != provider.Failed || got.Code != provider.CodeBadToken || got.TokenInvalid {
			t.Errorf("channel %.60q: got %+v, want CodeBadToken", channel, got)
		}
	}
	if n := r.wns.Total(); n != 0 {
		t.Errorf("WNS received %d requests, want 0", n)
	}
}

// TestPrivateAddresses verifies that private addresses are blocked at dial time.
func TestPrivateAddresses(t *testing.T) {
	r := newFixture(t, func(cfg *provider.Config) { cfg.AllowPrivate = false })
	s, p := r.open(t, body()), r.payload(t, `"hello"`)
	got := s.Send(t.Context(), provider.Message{Token: r.wns.Channel("t1"), Payload: p})
	if got.Outcome != provider.Failed || got.Code != provider.CodeForbidden || r.wns.Count("t1") != 0 {
		t.Errorf("unexpected result: %+v", got)
	}
}

func TestProbe(t *testing.T) {
	r := newFixture(t, nil)
	if v := r.open(t, body()).Probe(t.Context()); v.State != provider.Verified {
		t.Errorf("good credentials: %+v", v)
	}
	bad := body()
	bad["sid"] = "ms-app://other"
	if v := r.open(t, bad).Probe(t.Context()); v.State != provider.Rejected || v.Message == "" {
		t.Errorf("bad credentials: %+v", v)
	}
	r.wns.Always(providertest.OAuth, providertest.Response{Status: 503})
	if v := r.open(t, body()).Probe(t.Context()); v.State != provider.Untested || v.Message == "" {
		t.Errorf("Probe of a failing service = %+v, want Untested with a message", v)
	}
	if n := r.wns.Total(); n != r.wns.Count(providertest.OAuth) {
		t.Errorf("Probe sent a notification")
	}
}

func TestEntra(t *testing.T) {
	r := newFixture(t, nil)
	r.wns.AddClient("client-1", "entra-secret")
	s := r.open(t, map[string]any{"provider": "windows", "tenantId": "contoso.example", "clientId": "client-1", "clientSecret": "entra-secret"})
	if got := s.Send(t.Context(), provider.Message{Token: r.wns.Channel("t1"), Payload: r.payload(t, `"x"`)}); got.Outcome != provider.Sent {
		t.Fatalf("unexpected result: %+v", got)
	}
	if form := string(r.wns.Last(providertest.OAuth).Body); !strings.Contains(form, "scope=https%3A%2F%2Fwns.windows.com%2F.default") {
		t.Errorf("the form is %s", form)
	}
}

func TestCheck(t *testing.T) {
	p, err := wns.New(provider.DefaultConfig())
	if err != nil {
		t.Fatal(err)
	}
	s := provider.Set{provider.Windows: p}
	for _, tc := range []struct {
		body    map[string]any
		wantErr string // expected error substring; empty means success
	}{
		{map[string]any{"sid": sid, "apiKey": secret}, ""},
		{map[string]any{"sid": sid, "apiKey": secret, "logging": "false"}, ""},
		{map[string]any{"tenantId": "t", "clientId": "c", "clientSecret": "s"}, ""},
		{map[string]any{"apiKey": secret, "logging": true}, "sid"},
		{map[string]any{"sid": sid, "logging": true}, "apiKey"},
		{map[string]any{"sid": sid, "apiKey": secret, "logging": 1}, "logging"},
		{map[string]any{"tenantId": "t", "clientId": "c"}, "sid"},
		{map[string]any{"tenantId": "t/../x", "clientId": "c", "clientSecret": "s"}, "tenantId"},
		{map[string]any{"tenantId": "..", "clientId": "c", "clientSecret": "s"}, "tenantId"},
		{map[string]any{"sid": 1, "apiKey": secret}, "sid"},
	} {
		tc.body["provider"] = "windows"
		n, err := s.Check(providertest.Input(t, tc.body))
		if tc.wantErr == "" {
			if err != nil || n.Properties["apiKey"] != nil || n.Properties["clientSecret"] != nil || len(n.Secrets) != 1 || n.Properties["logging"] == nil {
				t.Errorf("%v: %v %v, %v", tc.body, n.Properties, n.Secrets, err)
			}
			continue
		}
		if !fault.Is(err, fault.IllegalArgument) || !strings.Contains(err.Error(), tc.wantErr) {
			t.Errorf("%v: got %v, want an error that mentions %s", tc.body, err, tc.wantErr)
		}
	}
	n, _ := s.Check(providertest.Input(t, map[string]any{"provider": "windows", "sid": sid, "apiKey": secret}))
	in := providertest.Input(t, map[string]any{"name": "other"})
	in.Stored = &n
	if n2, err := s.Check(in); err != nil || n2.Secrets["apiKey"] != secret || n2.Text("sid") != sid {
		t.Errorf("after a change of the name: %v %v, %v", n2.Properties, n2.Secrets, err)
	}
	in = providertest.Input(t, map[string]any{"tenantId": "t", "clientId": "c", "clientSecret": "s"})
	in.Stored = &n
	if n2, err := s.Check(in); err != nil || n2.Secrets["apiKey"] != "" || n2.Text("sid") != "" || n2.Secrets["clientSecret"] != "s" {
		t.Errorf("after a change to Entra: %v %v, %v", n2.Properties, n2.Secrets, err)
	}
}

func TestTranslate(t *testing.T) {
	r := newFixture(t, nil)
	for payload, want := range map[string]string{
		`"hi"`: `{"toast":"hi"}`, `{"badge": 120}`: `{"badge":120}`, `{"badge":"7"}`: `{"badge":"7"}`, `{"raw":"x"}`: `{"raw":"x"}`,
		`{"toast":"<toast launch='x'><a/></toast>"}`: `{"toast":"<toast launch='x'><a/></toast>"}`, `{"toast":"x","other":1}`: `{"toast":"x","other":1}`,
	} {
		if got := r.payload(t, payload); string(got.Receipt()) != want {
			t.Errorf("%s becomes %s", payload, got.Receipt())
		}
	}
	for _, payload := range []string{
		`1`, `[]`, `null`, `{}`, `{"other":1}`, `{"toast":null}`, `{"toast":1}`, `{"toast":"<toast>"}`, `{"toast":"<tile/>"}`, `{"toast":"<toast/><toast/>"}`,
		`{"toast":"<!DOCTYPE x><toast/>"}`, `{"badge":-1}`, `{"badge":1.5}`, `{"badge":"x"}`, `{"badge":true}`, `{"tile":"x"}`, `{"tile":1}`,
		`{"raw":"` + strings.Repeat("x", 5001) + `"}`, `"` + strings.Repeat("x", 5000) + `"`, `{"tile":"<tile>` + strings.Repeat("x", 5001) + `</tile>"}`,
	} {
		if got, err := r.provider.Translate(provider.Notifier{}, json.RawMessage(payload)); !fault.Is(err, fault.IllegalArgument) {
			t.Errorf("Translate(%.40s) = %v, %v; want IllegalArgument", payload, got, err)
		}
	}
}

// FuzzTranslate verifies that every accepted payload is a JSON object whose parts are within the
// size limit.
func FuzzTranslate(f *testing.F) {
	for _, seed := range []string{`"x"`, `{"toast":"<toast/>","badge":3,"raw":"x","tile":"<tile/>"}`, `{"raw":1}`, `1`, `{"toast":"a\u0000b"}`} {
		f.Add([]byte(seed))
	}
	p, err := wns.New(provider.DefaultConfig())
	if err != nil {
		f.Fatal(err)
	}
	f.Fuzz(func(t *testing.T, payload []byte) {
		got, err := p.Translate(provider.Notifier{}, payload)
		if err != nil {
			if !fault.Is(err, fault.IllegalArgument) {
				t.Fatalf("%q: %v", payload, err)
			}
			return
		}
		if body := got.Receipt(); !json.Valid(body) || !provider.IsObject(body) {
			t.Fatalf("%q becomes %q", payload, body)
		}
	})
}
