package provider

import (
	"bytes"
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf8"

	"github.com/trellisdb/trellis/internal/egress"
	"github.com/trellisdb/trellis/internal/testutil/leaktest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

func TestMain(m *testing.M) { leaktest.Exit(m.Run()) }

// TestTokenSourceFetchesOnce verifies that concurrent callers share a single request for an access
// token, and that a failed request is not retried immediately.
func TestTokenSourceFetchesOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fetched := 0
		response := func() (Grant, Result) { return Grant{}, Transient(NotifierLevel, "x", "not now") }
		b := NewTokenSource(time.Now, func(context.Context) (Grant, Result) {
			fetched++
			time.Sleep(time.Second)
			return response()
		})
		var all sync.WaitGroup
		for range 10 {
			all.Go(func() {
				if token, r := b.Get(t.Context()); token != "" || r.Code != "x" {
					t.Errorf("Get = %q, %+v; want no token and code x", token, r)
				}
			})
		}
		all.Wait()
		if fetched != 1 {
			t.Errorf("10 callers fetched %d times", fetched)
		}
		response = func() (Grant, Result) { return Grant{Token: "t", Expires: time.Now().Add(time.Minute)}, Result{} }
		waittest.Pass(fetchRetryDelay)
		if token, _ := b.Get(t.Context()); token != "t" || fetched != 2 {
			t.Errorf("after the retry delay: %q, fetched %d times", token, fetched)
		}
		b.Invalidate("another")
		b.Get(t.Context())
		b.Invalidate("t")
		b.Get(t.Context())
		waittest.Pass(time.Minute)
		b.Get(t.Context())
		if fetched != 4 {
			t.Errorf("after an invalidation and one minute: fetched %d times, want 4", fetched)
		}
	})
}

func TestTokenSourceDoesNotCacheCancellation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := NewTokenSource(time.Now, func(ctx context.Context) (Grant, Result) {
			select {
			case <-ctx.Done():
				return Grant{}, NetResult(ctx, ctx.Err())
			case <-time.After(time.Second):
				return Grant{Token: "t", Expires: time.Now().Add(time.Hour)}, Result{}
			}
		})
		ctx, cancel := context.WithCancel(t.Context())
		left := make(chan Result)
		go func() { _, r := b.Get(ctx); left <- r }()
		synctest.Wait()
		waits := make(chan string)
		go func() { token, _ := b.Get(t.Context()); waits <- token }()
		synctest.Wait()
		cancel()
		if r := <-left; r.Code != CodeCanceled {
			t.Errorf("canceled caller got %+v", r)
		}
		if token := <-waits; token != "t" {
			t.Errorf("remaining caller got %q", token)
		}
	})
}

func TestExpiry(t *testing.T) {
	now := time.Now()
	for in, want := range map[any]time.Duration{
		3600.0: 59 * time.Minute, 100.0: 50 * time.Second, "3600": 59 * time.Minute, "x": 4 * time.Minute, nil: 4 * time.Minute, -5.0: 4 * time.Minute, 1e300: 7*24*time.Hour - time.Minute,
	} {
		if got := expiry(now, in).Sub(now); got != want {
			t.Errorf("token lifetime for %v = %s, want %s", in, got, want)
		}
	}
}

func TestLifecycle(t *testing.T) {
	l := NewLifecycle()
	ctx, done := l.Track(t.Context())
	closed := make(chan struct{})
	go func() { l.Close(); close(closed) }()
	<-ctx.Done()
	select {
	case <-closed:
		t.Error("Close did not wait for the running operation")
	default:
	}
	if got := NetResult(ctx, ctx.Err()); got.Code != CodeClosed {
		t.Errorf("operation interrupted by Close: got %+v, want CodeClosed", got)
	}
	done()
	<-closed
	ctx, done = l.Track(t.Context())
	defer done()
	if ctx.Err() == nil {
		t.Error("Track returned a live context after Close")
	}
	l.Close()
}

func TestClip(t *testing.T) {
	for in, want := range map[string]string{
		"": "", "a\nb\x00c\x7f": "a b c", "\xff\xfe x": "x", strings.Repeat("x", 5000): strings.Repeat("x", 1024), strings.Repeat("ü", 1000): strings.Repeat("ü", 512),
		"x" + strings.Repeat("ü", 1000): "x" + strings.Repeat("ü", 511),
	} {
		if got := Clip(in); got != want {
			t.Errorf("%.20q becomes %.20q (%d bytes)", in, got, len(got))
		}
	}
}

func FuzzClip(f *testing.F) {
	f.Add("x\xff\n" + strings.Repeat("ü", 600))
	f.Fuzz(func(t *testing.T, in string) {
		got := Clip(in)
		if len(got) > MaxMessageBytes || !utf8.ValidString(got) || strings.ContainsAny(got, "\n\r\x00") || Clip(got) != got {
			t.Fatalf("%q becomes %q", in, got)
		}
	})
}

func TestSecretsAreNotPrinted(t *testing.T) {
	n := Notifier{Properties: map[string]json.RawMessage{}, Secrets: Secrets{"apiKey": "the-secret"}}
	var log bytes.Buffer
	slog.New(slog.NewJSONHandler(&log, nil)).Info("x", "n", n, "s", n.Secrets)
	slog.New(slog.NewTextHandler(&log, nil)).Info("x", "n", n, "s", n.Secrets)
	raw, err := json.Marshal(n)
	text := fmt.Sprintf("%v %+v %#v %s %q %x", n, n, n, n.Secrets, n.Secrets, n.Secrets) + log.String() + string(raw)
	if strings.Contains(text, "the-secret") || strings.Contains(text, fmt.Sprintf("%x", "the-secret")) || !strings.Contains(text, "apiKey") {
		t.Errorf("formatted notifier is not redacted correctly: %s", text)
	}
	if err == nil {
		t.Error("secrets are written as JSON")
	}
}

// TestLongTokens verifies that oversized device tokens are truncated.
func TestLongTokens(t *testing.T) {
	raw := Marshal(strings.Repeat("x", 4095) + "\u00e9" + strings.Repeat("y", 1<<20))
	if token, ok := TextToken(raw); !ok || len(token.Text) > MaxTokenBytes || token.Display != token.Text || !utf8.ValidString(token.Text) {
		t.Errorf("%d bytes, %v", len(token.Text), ok)
	}
	if token, ok := TextToken([]byte(`"short"`)); !ok || token.Text != "short" {
		t.Errorf("%+v, %v", token, ok)
	}
}

func TestDecodeBase64(t *testing.T) {
	for in, want := range map[string]string{"aGk=": "hi", "aGk": "hi", " a G\nk=": "hi", "-_8": "\xfb\xff", "+/8=": "\xfb\xff", "": ""} {
		if got, err := DecodeBase64(in); err != nil || string(got) != want {
			t.Errorf("%q is %q, %v", in, got, err)
		}
	}
	if _, err := DecodeBase64("a!"); err == nil {
		t.Error("invalid base64 was decoded without error")
	}
}

// FuzzMembers verifies that parsing and reencoding an object preserves its JSON value.
func FuzzMembers(f *testing.F) {
	for _, seed := range []string{`{"a":1,"b":{"a":[1,2]},"a":"<&>"}`, ` {} `, `{"a":1}x`, `[]`, `{"a":9223372036854775807}`, `{"\u0061":1,"a":2}`} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, raw []byte) {
		members, err := Members(raw)
		var want map[string]any
		if (json.Unmarshal(raw, &want) == nil && want != nil) != (err == nil) {
			t.Fatalf("%q: %v", raw, err)
		}
		if err != nil {
			return
		}
		var got map[string]any
		if err := json.Unmarshal(Object(members), &got); err != nil {
			t.Fatalf("%q becomes %q: %v", raw, Object(members), err)
		}
		if fmt.Sprint(got) != fmt.Sprint(want) {
			t.Fatalf("%q becomes %q", raw, Object(members))
		}
	})
}

func TestSignJWTRejectsUnsupportedKeys(t *testing.T) {
	if _, err := SignJWT(nil, nil, nil); err == nil {
		t.Error("a token is signed without a key")
	}
}

func TestNetResult(t *testing.T) {
	for _, tc := range []struct {
		err     error
		code    string
		retried bool
	}{
		{errors.New("POST https://example.test/the-token: connection reset"), CodeUnreachable, true},
		{x509.UnknownAuthorityError{}, CodeUnreachable, true},
		{context.DeadlineExceeded, CodeTimeout, true},
		{egress.ErrForbidden, CodeForbidden, false},
	} {
		got := NetResult(t.Context(), tc.err)
		if got.Code != tc.code || (got.Outcome == Retry) != tc.retried || strings.Contains(fmt.Sprintf("%+v", got), "the-token") {
			t.Errorf("NetResult(%v) = %+v", tc.err, got)
		}
	}
}
