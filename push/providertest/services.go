package providertest

import (
	"encoding/json"
	"net"
	"sync"
	"testing"

	"github.com/trellisdb/trellis/push/provider"
)

// Services contains one fake of each push service.
type Services struct {
	APNs    *APNs
	FCM     *FCM
	WNS     *WNS
	WebPush *WebPush

	apple struct {
		sync.Once
		key string // signing key shared by all notifiers that AppleBody describes
	}
}

// Start starts all fake services. They are stopped when the test finishes.
func Start(t testing.TB) *Services {
	t.Helper()
	return &Services{APNs: NewAPNs(t), FCM: NewFCM(t), WNS: NewWNS(t), WebPush: NewWebPush(t)}
}

// StartOn is like [Start], but each service accepts the connections of a new listener.
func StartOn(t testing.TB, listen func() net.Listener) *Services {
	t.Helper()
	return &Services{
		APNs: NewAPNs(t, Listening(listen())), FCM: NewFCM(t, Listening(listen())),
		WNS: NewWNS(t, Listening(listen())), WebPush: NewWebPush(t, Listening(listen())),
	}
}

// AllowSilent lets all services accept messages that a device would not show.
func (s *Services) AllowSilent() {
	s.APNs.AllowSilent()
	s.FCM.AllowSilent()
	s.WNS.AllowSilent()
	s.WebPush.AllowSilent()
}

// Config returns a provider configuration that uses the fake services.
func (s *Services) Config() provider.Config {
	cfg := provider.DefaultConfig()
	cfg.APNSProduction, cfg.APNSDevelopment = s.APNs.URL(), s.APNs.URL()
	cfg.FCM, cfg.FCMToken = s.FCM.URL(), s.FCM.TokenURL()
	cfg.WNSToken = s.WNS.TokenURL()
	cfg.WNSHosts = []string{"127.0.0.1"}
	cfg.AllowPrivate = true
	cfg.RootCAs = s.APNs.RootCAs()
	return cfg
}

// AppleBody returns the request body for an Apple notifier, and registers its signing key with the
// fake APNs.
func (s *Services) AppleBody(t testing.TB, name string) map[string]any {
	t.Helper()
	s.apple.Do(func() {
		text, public := AuthKey(t)
		s.APNs.AddKey("TEAM123456", "ABC123DEFG", public)
		s.apple.key = text
	})
	return map[string]any{
		"name": name, "provider": provider.Apple, "environment": "development", "authKey": s.apple.key,
		"keyId": "ABC123DEFG", "teamId": "TEAM123456", "bundleId": "test.example.shop",
	}
}

// GoogleBody returns the request body for a Google notifier, and registers its service account with
// the fake FCM.
func (s *Services) GoogleBody(t testing.TB, name string) map[string]any {
	t.Helper()
	email := name + "@shop-1.iam.gserviceaccount.com"
	text, public := ServiceAccount(t, "shop-1", email, s.FCM.TokenURL())
	s.FCM.AddAccount("shop-1", email, public)
	return map[string]any{"name": name, "provider": provider.Google, "serviceAccount": json.RawMessage(text)}
}

// WindowsBody returns the request body for a Windows notifier, and registers its credentials with
// the fake WNS.
func (s *Services) WindowsBody(name string) map[string]any {
	s.WNS.AddClient("ms-app://s-1-15-2-111", "s3cret-of-wns")
	return map[string]any{"name": name, "provider": provider.Windows, "sid": "ms-app://s-1-15-2-111", "apiKey": "s3cret-of-wns", "logging": true}
}

// WebPushBody returns the request body for a Web Push notifier.
func (s *Services) WebPushBody(name string) map[string]any {
	return map[string]any{"name": name, "provider": provider.WebPush, "subject": "mailto:ops@example.test"}
}

// Input converts a JSON request body to a provider.Input.
func Input(t testing.TB, body map[string]any) provider.Input {
	t.Helper()
	in := provider.Input{Members: map[string]json.RawMessage{}}
	for name, value := range body {
		raw, err := json.Marshal(value)
		if err != nil {
			t.Fatal(err)
		}
		in.Members[name] = raw
	}
	return in
}

// Check validates body with provider p and returns the notifier. It fails the test if the body is
// invalid.
func Check(t testing.TB, p provider.Provider, body map[string]any) provider.Notifier {
	t.Helper()
	name, _ := body["provider"].(string)
	n, err := provider.Set{name: p}.Check(Input(t, body))
	if err != nil {
		t.Fatalf("check %v: %v", name, err)
	}
	return n
}
