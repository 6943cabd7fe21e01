package challenge

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/leaktest"
)

func TestMain(m *testing.M) { leaktest.Exit(m.Run()) }

// clock is a fake clock.
type clock struct{ ms atomic.Int64 }

func (c *clock) now() time.Time { return time.UnixMilli(c.ms.Load()) }

func testConfig(c *clock) Config {
	c.ms.Store(1_700_000_000_000)
	cfg := DefaultConfig(auth.SigningKeys{auth.DeriveKey([32]byte{1}, "pages")})
	cfg.Now = c.now
	return cfg
}

func newArithmetic(t testing.TB, cfg Config) *Arithmetic {
	t.Helper()
	a, err := NewArithmetic(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return a
}

// solve returns the solution to the arithmetic problem in a CAPTCHA prompt.
func solve(t testing.TB, prompt string) string {
	t.Helper()
	var x, y int
	var op string
	if _, err := fmt.Sscanf(prompt, "What is %d %s %d?", &x, &op, &y); err != nil {
		t.Fatalf("%q: %v", prompt, err)
	}
	switch op {
	case "plus":
		return strconv.Itoa(x + y)
	case "minus":
		return strconv.Itoa(x - y)
	case "times":
		return strconv.Itoa(x * y)
	}
	t.Fatalf("%q", prompt)
	return ""
}

func wantRejected(t *testing.T, what string, err error) {
	t.Helper()
	var f *fault.Error
	if !errors.As(err, &f) || f.Code != fault.IllegalArgument || !strings.HasPrefix(f.Message, "Incorrect Captcha") {
		t.Errorf("%s: %v", what, err)
	}
}

func TestArithmetic(t *testing.T) {
	ctx := context.Background()
	var c clock
	a := newArithmetic(t, testConfig(&c))
	seen := make(map[string]bool)
	for range 200 {
		q := a.Issue("reset")
		seen[strings.Fields(q.Prompt)[3]] = true
		right := Solution{q.Seal, " " + solve(t, q.Prompt) + " "}
		if err := a.Check(ctx, "reset", right); err != nil {
			t.Fatalf("%s %+v: %v", q.Prompt, right, err)
		}
		wantRejected(t, "again", a.Check(ctx, "reset", right))
	}
	if len(seen) != 3 {
		t.Errorf("only these operations were generated: %v", seen)
	}
}

// TestArithmeticAllowsOneAttempt verifies that a wrong solution invalidates the problem. Otherwise
// a script would find the result in about 50 attempts.
func TestArithmeticAllowsOneAttempt(t *testing.T) {
	ctx := context.Background()
	var c clock
	a := newArithmetic(t, testConfig(&c))
	q := a.Issue("reset")
	wantRejected(t, "wrong", a.Check(ctx, "reset", Solution{q.Seal, "x"}))
	wantRejected(t, "right, too late", a.Check(ctx, "reset", Solution{q.Seal, solve(t, q.Prompt)}))
}

func TestSealLimitsValidity(t *testing.T) {
	ctx := context.Background()
	var c clock
	cfg := testConfig(&c)
	a := newArithmetic(t, cfg)
	issue := func() (Question, Solution) {
		q := a.Issue("reset")
		return q, Solution{q.Seal, solve(t, q.Prompt)}
	}

	_, right := issue()
	wantRejected(t, "another purpose", a.Check(ctx, "other", right))
	if err := a.Check(ctx, "reset", right); err != nil {
		t.Errorf("attempt for another purpose invalidated the seal: %v", err)
	}

	_, right = issue()
	c.ms.Add(cfg.Lifetime.Milliseconds() - 1)
	if err := a.Check(ctx, "reset", right); err != nil {
		t.Errorf("rejected just before expiration: %v", err)
	}
	_, right = issue()
	c.ms.Add(cfg.Lifetime.Milliseconds())
	wantRejected(t, "too late", a.Check(ctx, "reset", right))

	_, right = issue()
	sameCluster := newArithmetic(t, cfg)
	if err := sameCluster.Check(ctx, "reset", right); err != nil {
		t.Errorf("at another node: %v", err)
	}
	cfg.Keys = cfg.Keys.Derive("other")
	wantRejected(t, "another cluster", newArithmetic(t, cfg).Check(ctx, "reset", right))
	wantRejected(t, "nothing", a.Check(ctx, "reset", Solution{}))
}

func TestConcurrentSolutionsSucceedOnce(t *testing.T) {
	var c clock
	a := newArithmetic(t, testConfig(&c))
	q := a.Issue("reset")
	right := Solution{q.Seal, solve(t, q.Prompt)}
	var taken atomic.Int32
	var wg sync.WaitGroup
	for range 32 {
		wg.Go(func() {
			if a.Check(context.Background(), "reset", right) == nil {
				taken.Add(1)
			}
		})
	}
	wg.Wait()
	if taken.Load() != 1 {
		t.Errorf("%d solutions to one problem were accepted", taken.Load())
	}
}

func TestReplayCacheIsBounded(t *testing.T) {
	m := newReplayCache(3)
	id := func(n byte) [16]byte { return [16]byte{n} }
	for n := range byte(3) {
		if !m.add(id(n), 100, 0) || m.add(id(n), 100, 0) {
			t.Fatalf("ID %d was not accepted exactly once", n)
		}
	}
	if !m.add(id(3), 100, 0) || m.add(id(3), 100, 0) || m.add(id(2), 100, 0) {
		t.Error("full cache evicted a recent entry")
	}
	if len(m.mu.expires) != 3 {
		t.Errorf("cache has %d entries, want 3", len(m.mu.expires))
	}
	if !m.add(id(0), 100, 0) {
		t.Error("oldest entry was not evicted")
	}
	if !m.add(id(9), 200, 100) || len(m.mu.expires) != 1 || m.mu.count != 1 {
		t.Errorf("expired entries were not evicted: %d remain", len(m.mu.expires))
	}
}

func TestInvalidConfig(t *testing.T) {
	var c clock
	for name, spoil := range map[string]func(*Config){
		"clock":    func(cfg *Config) { cfg.Now = nil },
		"life":     func(cfg *Config) { cfg.Lifetime = 0 },
		"remember": func(cfg *Config) { cfg.ReplayCacheSize = 0 },
	} {
		cfg := testConfig(&c)
		spoil(&cfg)
		if _, err := NewArithmetic(cfg); err == nil {
			t.Errorf("NewArithmetic accepted an invalid config: %s", name)
		}
	}
}

func TestSolutionOf(t *testing.T) {
	for _, tc := range []struct {
		form map[string]string
		want Solution
	}{
		{map[string]string{}, Solution{}},
		{map[string]string{"recaptcha_challenge_field": "c", "recaptcha_response_field": "r"}, Solution{"c", "r"}},
		{map[string]string{"recaptcha_challenge": "c", "recaptcha_response": "r"}, Solution{"c", "r"}},
		{map[string]string{"g-recaptcha-response": "r"}, Solution{"", "r"}},
		{map[string]string{"recaptcha_response_field": "", "g-recaptcha-response": "r"}, Solution{"", "r"}},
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

func TestNoneAcceptsEverything(t *testing.T) {
	if q := (None{}).Issue("reset"); q != (Question{}) {
		t.Errorf("%+v", q)
	}
	if err := (None{}).Check(context.Background(), "reset", Solution{}); err != nil {
		t.Error(err)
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
	if err := s.Check(ctx, "reset", Solution{"", "good & well"}); err != nil {
		t.Error(err)
	}
	wantRejected(t, "bad", s.Check(ctx, "reset", Solution{"", "bad"}))
	before := requestCount.Load()
	wantRejected(t, "blank", s.Check(ctx, "reset", Solution{"", "  "}))
	wantRejected(t, "huge", s.Check(ctx, "reset", Solution{"", strings.Repeat("x", maxResponse+1)}))
	if requestCount.Load() != before {
		t.Error("service was called for a malformed solution")
	}
	if w := s.Issue("reset").Widget; w == nil || w.SiteKey != "public" {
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
		err := verifier(t, respond).Check(context.Background(), "reset", Solution{"", "r"})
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
	if err := s.Check(ctx, "reset", Solution{"", "r"}); !fault.Is(err, fault.Overloaded) {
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

func FuzzSeal(f *testing.F) {
	var c clock
	cfg := testConfig(&c)
	a := newArithmetic(f, cfg)
	q := a.Issue("reset")
	f.Add(q.Seal, solve(f, q.Prompt), "reset", uint8(0))
	f.Add(q.Seal, "1", "reset", uint8(1))
	f.Add("", "", "", uint8(2))
	// Changing any byte of a valid CAPTCHA token must make it invalid.
	f.Fuzz(func(t *testing.T, text, response, purpose string, flip uint8) {
		err := a.Check(context.Background(), purpose, Solution{text, response})
		if err != nil && !fault.Is(err, fault.IllegalArgument) {
			t.Fatal(err)
		}
		good := a.Issue(purpose).Seal
		if _, err := a.sealer.open(purpose, good); err != nil {
			t.Fatalf("valid seal was rejected: %v", err)
		}
		changed := []byte(good)
		changed[int(flip)%len(changed)] ^= flip | 1
		if _, err := a.sealer.open(purpose, string(changed)); err == nil {
			t.Fatalf("modified seal %q was accepted; original is %q", changed, good)
		}
		if text != good {
			if _, err := a.sealer.open(purpose+"x", good); err == nil {
				t.Fatal("seal was accepted for another purpose")
			}
		}
	})
}
