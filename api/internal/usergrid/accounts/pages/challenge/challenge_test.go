package challenge

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/leaktest"
)

func TestMain(m *testing.M) { leaktest.Exit(m.Run()) }

func wantRejected(t *testing.T, what string, err error) {
	t.Helper()
	var f *fault.Error
	if !errors.As(err, &f) || f.Code != fault.IllegalArgument || !strings.HasPrefix(f.Message, "Incorrect Captcha") {
		t.Errorf("%s: %v", what, err)
	}
}

func TestSolutionOf(t *testing.T) {
	for _, tc := range []struct {
		form map[string]string
		want string
	}{
		{map[string]string{}, ""},
		{map[string]string{"recaptcha_challenge_field": "c", "recaptcha_response_field": "r"}, "r"},
		{map[string]string{"recaptcha_challenge": "c", "recaptcha_response": "r"}, "r"},
		{map[string]string{"g-recaptcha-response": "r"}, "r"},
		{map[string]string{"recaptcha_response_field": "", "g-recaptcha-response": "r"}, "r"},
	} {
		got, err := SolutionOf(func(name string) (string, error) { return tc.form[name], nil })
		if err != nil || got != tc.want {
			t.Errorf("%v: %+v, %v", tc.form, got, err)
		}
	}
	broken := errors.New("no body")
	if _, err := SolutionOf(func(string) (string, error) { return "", broken }); !errors.Is(err, broken) {
		t.Errorf("unreadable: %v", err)
	}
}

// verifier returns a Service that is backed by a local fake server.
func verifier(t *testing.T, respond http.HandlerFunc) *Service {
	t.Helper()
	server := httptest.NewServer(respond)
	t.Cleanup(server.Close)
	cfg := DefaultServiceConfig("public", "s3cr3t")
	cfg.VerifyURL = server.URL + "/siteverify"
	cfg.Timeout = time.Minute
	s, err := NewService(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestService(t *testing.T) {
	var requestCount atomic.Int32
	s := verifier(t, func(w http.ResponseWriter, r *http.Request) {
		requestCount.Add(1)
		if r.Method != http.MethodPost || r.URL.Path != "/siteverify" || r.URL.RawQuery != "" || r.PostFormValue("secret") != "s3cr3t" {
			t.Errorf("%s %s %v", r.Method, r.URL, r.PostForm)
		}
		switch r.PostFormValue("response") {
		case "good & well":
			fmt.Fprint(w, `{"success": true, "challenge_ts": "2026-01-01T00:00:00Z", "hostname": "localhost"}`)
		default:
			fmt.Fprint(w, `{"success": false, "error-codes": ["invalid-input-response"]}`)
		}
	})
	ctx := context.Background()
	if err := s.Check(ctx, "good & well"); err != nil {
		t.Error(err)
	}
	wantRejected(t, "bad", s.Check(ctx, "bad"))
	before := requestCount.Load()
	wantRejected(t, "blank", s.Check(ctx, "  "))
	wantRejected(t, "huge", s.Check(ctx, strings.Repeat("x", maxResponse+1)))
	if requestCount.Load() != before {
		t.Error("service was called for a malformed solution")
	}
	if w := s.Widget(); w == nil || w.SiteKey != "public" {
		t.Errorf("widget %+v", w)
	}
}

// TestServiceUnavailable verifies that a service failure rejects the request without reporting the
// solution as wrong.
func TestServiceUnavailable(t *testing.T) {
	for name, respond := range map[string]http.HandlerFunc{
		"status": func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(500) },
		"text":   func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "true") },
		"huge": func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprint(w, `{"x":"`+strings.Repeat("x", maxVerdict)+`","success":true}`)
		},
		"key": func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprint(w, `{"success":false,"error-codes":["invalid-input-secret"]}`)
		},
		"redirect": func(w http.ResponseWriter, r *http.Request) {
			http.Redirect(w, r, "/other", http.StatusTemporaryRedirect)
		},
	} {
		err := verifier(t, respond).Check(context.Background(), "r")
		if !fault.Is(err, fault.Overloaded) {
			t.Errorf("%s: %v", name, err)
		}
		if strings.Contains(fmt.Sprint(err), "s3cr3t") {
			t.Errorf("%s: the key is in %v", name, err)
		}
	}
	hung := make(chan struct{})
	s := verifier(t, func(http.ResponseWriter, *http.Request) { <-hung })
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	if err := s.Check(ctx, "r"); !fault.Is(err, fault.Overloaded) {
		t.Errorf("canceled: %v", err)
	}
	close(hung)
}

func TestInvalidServiceConfig(t *testing.T) {
	for name, spoil := range map[string]func(*ServiceConfig){
		"public key":  func(cfg *ServiceConfig) { cfg.PublicKey = "" },
		"private key": func(cfg *ServiceConfig) { cfg.PrivateKey = "" },
		"verify URL":  func(cfg *ServiceConfig) { cfg.VerifyURL = "siteverify" },
		"script URL":  func(cfg *ServiceConfig) { cfg.ScriptURL = "javascript:alert(1)" },
		"source":      func(cfg *ServiceConfig) { cfg.Sources = []string{"https://a.example/; script-src *"} },
		"class":       func(cfg *ServiceConfig) { cfg.Class = "" },
		"timeout":     func(cfg *ServiceConfig) { cfg.Timeout = 0 },
	} {
		cfg := DefaultServiceConfig("public", "private")
		spoil(&cfg)
		if _, err := NewService(cfg); err == nil {
			t.Errorf("NewService accepted an invalid config: %s", name)
		}
	}
}
