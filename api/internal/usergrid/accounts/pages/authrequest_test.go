package pages

import (
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
)

const testCallbackURL = "https://api.example/x/acme/todo/authorize/google"

// startAuthRequest starts a sign-in at an identity provider. It returns the sign-in parameters and
// a copy of v that carries the new cookie.
func startAuthRequest(t testing.TB, s *Site, v Visit, payload string) (AuthRequest, Visit) {
	t.Helper()
	a, h, err := s.StartAuthRequest(v, testCallbackURL, []byte(payload))
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"__Host-trellis-signin=", "; Path=/;", "; HttpOnly; Secure; SameSite=Lax"} {
		if h.Name != "Set-Cookie" || !strings.Contains(h.Value, want) {
			t.Errorf("no %s in %s", want, h.Value)
		}
	}
	v.Cookie, _, _ = strings.Cut(h.Value, ";")
	return a, v
}

func TestAuthRequestRoundTrip(t *testing.T) {
	var c clock
	s := newSite(t, &c, nil)
	v := Visit{BaseURL: "https://api.example/x"}
	first, back := startAuthRequest(t, s, v, "milk")
	second, same := startAuthRequest(t, s, back, "milk") // Start a second sign-in in another tab.
	if same.Cookie != back.Cookie || first.State == second.State || first.Nonce == second.Nonce || first.Verifier == second.Verifier || first.Nonce == first.Verifier {
		t.Errorf("%v %v", first, second)
	}
	other := newSite(t, &c, nil) // Create a second Site to simulate a callback that arrives at another node.
	for _, a := range []AuthRequest{first, second} {
		payload, got, ok := other.FinishAuthRequest(back, testCallbackURL, a.State)
		if !ok || string(payload) != "milk" || got != a {
			t.Errorf("%q %v %v, want %v", payload, got, ok, a)
		}
	}
	if _, _, ok := s.FinishAuthRequest(v, testCallbackURL, first.State); ok {
		t.Error("state was accepted from another browser")
	}
	if _, _, ok := s.FinishAuthRequest(back, testCallbackURL+"2", first.State); ok {
		t.Error("state was accepted at another provider's callback URL")
	}
	c.ms.Add(stateLifetime.Milliseconds())
	if _, _, ok := s.FinishAuthRequest(back, testCallbackURL, first.State); ok {
		t.Errorf("state was accepted after %v", stateLifetime)
	}
	if _, _, err := s.StartAuthRequest(v, testCallbackURL, make([]byte, maxStatePayload+1)); !fault.Is(err, fault.IllegalArgument) {
		t.Errorf("oversized payload: %v", err)
	}
}

// FuzzReturn verifies that FinishAuthRequest accepts only OAuth state parameters that
// StartAuthRequest created.
func FuzzReturn(f *testing.F) {
	var c clock
	s := newSite(f, &c, nil)
	a, back := startAuthRequest(f, s, Visit{BaseURL: "https://api.example"}, "milk")
	c.ms.Add(int64(time.Minute / time.Millisecond))
	f.Add(a.State, back.Cookie)
	f.Add(a.State[:40], "")
	f.Add("", back.Cookie+"; "+back.Cookie)
	f.Fuzz(func(t *testing.T, state, cookie string) {
		if payload, got, ok := s.FinishAuthRequest(Visit{BaseURL: back.BaseURL, Cookie: cookie}, testCallbackURL, state); ok && (string(payload) != "milk" || got != a) {
			t.Errorf("unexpected payload %q or request %v for state %q", payload, got, state)
		}
	})
}

// A site on a related domain can set any cookie for the API's host, except one with the __Host-
// prefix. With the sign-in cookie, it could sign a visitor in to the attacker's account.
func TestCookieOfRelatedDomainIsIgnored(t *testing.T) {
	var c clock
	s, v := newSite(t, &c, nil), Visit{BaseURL: "https://api.example/x"}
	a, h, err := s.StartAuthRequest(v, testCallbackURL, nil)
	if err != nil || !strings.HasPrefix(h.Value, "__Host-trellis-signin=") || !strings.Contains(h.Value, "; Path=/;") {
		t.Fatalf("got %q, %v", h.Value, err)
	}
	own, _, _ := strings.Cut(h.Value, ";")
	for cookie, want := range map[string]bool{own: true, strings.Replace(own, "__Host-", "__Secure-", 1): false} {
		v.Cookie = cookie
		if _, _, ok := s.FinishAuthRequest(v, testCallbackURL, a.State); ok != want {
			t.Errorf("cookie %s: accepted is %v", cookie, ok)
		}
	}
}
