package push

import (
	"bufio"
	"crypto/tls"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/push/provider"
	"github.com/trellisdb/trellis/push/providertest"
)

// TestTruncatedRequestsAreNotViolations verifies that a request interrupted by a client disconnect
// or a service crash does not fail the test.
func TestTruncatedRequestsAreNotViolations(t *testing.T) {
	s := providertest.Start(t)
	for name, url := range map[string]string{
		"APNs": s.APNs.URL() + "/3/device/ab12", "FCM": s.FCM.URL() + "/v1/projects/p/messages:send", "WNS": s.WNS.TokenURL(),
	} {
		to, err := http.NewRequest(http.MethodPost, url, nil)
		if err != nil {
			t.Fatal(err)
		}
		conn, err := tls.Dial("tcp", to.URL.Host, &tls.Config{RootCAs: s.APNs.RootCAs()})
		if err != nil {
			t.Fatal(err)
		}
		_, err = io.WriteString(conn, "POST "+to.URL.RequestURI()+" HTTP/1.1\r\nHost: "+to.URL.Host+"\r\nContent-Length: 100\r\nExpect: 100-continue\r\n\r\n")
		if err != nil {
			t.Fatal(err)
		}
		if line, err := bufio.NewReader(conn).ReadString('\n'); err != nil || !strings.Contains(line, "100") {
			t.Errorf("%s: got %q, %v; want 100 Continue", name, line, err)
		}
		if err := conn.Close(); err != nil {
			t.Error(err)
		}
	}
}

// TestServicesRejectInvalidRequests verifies that the fake services detect invalid requests.
func TestServicesRejectInvalidRequests(t *testing.T) {
	s := providertest.Start(t)
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: s.APNs.RootCAs()}, ForceAttemptHTTP2: true}
	defer transport.CloseIdleConnections()
	old := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: s.APNs.RootCAs()}, TLSNextProto: map[string]func(string, *tls.Conn) http.RoundTripper{}}
	defer old.CloseIdleConnections()
	s.WebPush.Subscribe("b1", "")
	for _, tc := range []struct {
		name       string
		by         *http.Transport
		url        string
		header     string // header in the form "name: value"
		body       string
		status     int
		wantBody   string
		violations func() []string // returns the recorded violations; nil if no violations are expected
	}{
		{"APNs without a token", transport, s.APNs.URL() + "/3/device/ab12", "", "{}", 403, "MissingProviderToken", nil},
		{"APNs with a forged token", transport, s.APNs.URL() + "/3/device/ab12", "Authorization: bearer a.b.c", "{}", 403, "InvalidProviderToken", nil},
		{"APNs by HTTP/1.1", old, s.APNs.URL() + "/3/device/ab12", "", "{}", 403, "", s.APNs.TakeViolations},
		{"FCM without a token", transport, s.FCM.URL() + "/v1/projects/p/messages:send", "", `{"message":{"token":"x"}}`, 401, "UNAUTHENTICATED", nil},
		{"FCM elsewhere", transport, s.FCM.URL() + "/batch", "", "", 404, "", s.FCM.TakeViolations},
		{"a token by another grant", transport, s.FCM.TokenURL(), "", "grant_type=password&assertion=a.b.c", 400, "invalid_grant", s.FCM.TakeViolations},
		{"WNS without a token", transport, s.WNS.Channel("c1"), "X-WNS-Type: wns/toast", "<toast/>", 401, "", nil},
		{"WNS with another secret", transport, s.WNS.TokenURL(), "Content-Type: application/x-www-form-urlencoded", "grant_type=client_credentials&scope=notify.windows.com&client_id=x&client_secret=y", 400, "invalid_client", nil},
		{"WNS with another scope", transport, s.WNS.TokenURL(), "", "grant_type=x", 400, "invalid_client", s.WNS.TakeViolations},
		{"unencrypted web push", transport, s.WebPush.Endpoint("b1"), "TTL: 1", "hello, this is no record of any kind", 401, "", s.WebPush.TakeViolations},
		{"web push to an unknown subscription", transport, s.WebPush.Endpoint("b2"), "TTL: 1", "x", 404, "", nil},
	} {
		t.Run(tc.name, func(t *testing.T) {
			req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, tc.url, strings.NewReader(tc.body))
			if err != nil {
				t.Fatal(err)
			}
			if name, value, ok := strings.Cut(tc.header, ": "); ok {
				req.Header.Set(name, value)
			}
			resp, err := tc.by.RoundTrip(req)
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()
			body, err := io.ReadAll(resp.Body)
			if err != nil || resp.StatusCode != tc.status || !strings.Contains(string(body), tc.wantBody) {
				t.Errorf("got %d %s, %v; want %d %s", resp.StatusCode, body, err, tc.status, tc.wantBody)
			}
			if tc.violations != nil && len(tc.violations()) == 0 {
				t.Error("no protocol violation was recorded")
			}
		})
	}
}

func TestMessageThatIsNeverShownIsViolation(t *testing.T) {
	s := providertest.Start(t)
	set, err := NewProviders(s.Config())
	if err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct {
		notifier       map[string]any
		token, payload string
		violations     func() []string
	}{
		{s.AppleBody(t, "ios"), "ab12", `{"alert":"outside of aps"}`, s.APNs.TakeViolations},
		{s.GoogleBody(t, "droid"), "t1", `{"notification":{"title":"becomes data"}}`, s.FCM.TakeViolations},
		{s.WindowsBody("win"), s.WNS.Channel("c1"), `"<toast><text>without a binding</text></toast>"`, s.WNS.TakeViolations},
		{s.WebPushBody("web"), s.WebPush.Subscribe("b1", ""), `{"text":"unknown to the worker"}`, s.WebPush.TakeViolations},
	} {
		p := set[tc.notifier["provider"].(string)]
		n := providertest.Check(t, p, tc.notifier)
		payload, err := p.Translate(n, []byte(tc.payload))
		if err != nil {
			t.Fatal(err)
		}
		sender, err := p.Open(n)
		if err != nil {
			t.Fatal(err)
		}
		result := sender.Send(t.Context(), provider.Message{Token: tc.token, Payload: payload})
		sender.Close()
		if got := tc.violations(); result.Outcome != provider.Sent || len(got) != 1 || !strings.Contains(got[0], "never shown") {
			t.Errorf("%s: got %+v and the violations %q", tc.payload, result, got)
		}
	}
}
