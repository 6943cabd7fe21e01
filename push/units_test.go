package push

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/metrics/metricstest"
	"github.com/trellisdb/trellis/push/internal/noop"
	"github.com/trellisdb/trellis/push/provider"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestNextAttempt(t *testing.T) {
	now := time.UnixMilli(1_000_000_000)
	second := func(s float64) time.Duration { return time.Duration(s * float64(time.Second)) }
	for _, tc := range []struct {
		name    string
		result  provider.Result
		attempt int
		age     time.Duration
		expires time.Duration // relative to now; 0 means never
		jitter  float64
		want    time.Duration // expected delay; 0 means no retry
	}{
		{"first", provider.Result{}, 1, 0, 0, 0.5, second(1)},
		{"doubles", provider.Result{}, 4, 0, 0, 0.5, second(8)},
		{"a fifth less", provider.Result{}, 1, 0, 0, 0, second(0.8)},
		{"a fifth more", provider.Result{}, 1, 0, 0, 1, second(1.2)},
		{"many attempts", provider.Result{}, 500, 0, 0, 0.5, second(300)},
		{"base of the service", provider.Result{Backoff: second(60)}, 2, 0, 0, 0.5, second(120)},
		{"cap", provider.Result{Backoff: second(60)}, 4, 0, 0, 0.5, second(300)},
		{"Retry-After", provider.Result{RetryAfter: second(30)}, 1, 0, 0, 0.5, second(30)},
		{"never earlier than Retry-After", provider.Result{RetryAfter: second(30)}, 1, 0, 0, 0, second(30)},
		{"never a part of a millisecond early", provider.Result{RetryAfter: second(30) + 1}, 1, 0, 0, 0, second(30.001)},
		{"Retry-After exceeds the cap", provider.Result{RetryAfter: second(1200)}, 1, 0, 0, 0.5, second(1200)},
		{"within an hour", provider.Result{}, 1, time.Hour - second(2), 0, 0.5, second(1)},
		{"after an hour", provider.Result{}, 1, time.Hour - second(0.5), 0, 0.5, 0},
		{"half of the time that is left", provider.Result{}, 9, 0, second(100), 0.5, second(49.5)},
		{"just before it expires", provider.Result{}, 9, 0, second(2), 0.5, second(1)},
		{"expires after more than an hour", provider.Result{}, 9, 2 * time.Hour, time.Hour, 0.5, second(256)},
		{"Retry-After is too late", provider.Result{RetryAfter: second(100)}, 1, 0, second(100), 0.5, 0},
		{"after it expires", provider.Result{}, 1, 0, second(1), 0.5, 0},
	} {
		t.Run(tc.name, func(t *testing.T) {
			var expires time.Time
			if tc.expires != 0 {
				expires = now.Add(tc.expires)
			}
			at, again := nextAttempt(tc.result, tc.attempt, DefaultConfig().RetryCap, now, now.Add(-tc.age), expires, tc.jitter)
			if again != (tc.want != 0) || again && at.Sub(now) != tc.want {
				t.Errorf("retry = %t after %s, want %s", again, at.Sub(now), tc.want)
			}
		})
	}
}

func TestBreaker(t *testing.T) {
	pause := DefaultConfig().BreakerPause
	var b breaker
	now := time.UnixMilli(1_000_000_000)
	why := provider.Block("x", "y")
	if b.paused(now) || b.halfOpen() {
		t.Error("new breaker is not closed")
	}
	for i := range maxPauses {
		for range 2 {
			if b.recordRejection(now, pause, why) {
				t.Errorf("breaker gave up before pause %d", i+1)
			}
		}
		if !b.paused(now.Add(pause-1)) || b.paused(now.Add(pause)) || !b.halfOpen() {
			t.Errorf("pause %d: %+v", i+1, b)
		}
		now = now.Add(pause)
	}
	for range 2 {
		if !b.recordRejection(now, pause, why) {
			t.Error("breaker did not give up after the last pause")
		}
	}
	if b.reset(); b.halfOpen() || b.recordRejection(now, pause, why) {
		t.Error("breaker was not reset")
	}
}

func TestProgressRoundTrip(t *testing.T) {
	id := entity.NewID()
	fresh, err := decodeProgress(id[:])
	if err != nil || !reflect.DeepEqual(fresh, progress{notification: id}) {
		t.Errorf("%+v, %v", fresh, err)
	}
	p := progress{notification: id, phase: phaseResolve, number: 300, waits: 7, cursor: 1 << 40, rest: []byte("where")}
	raw := p.append(nil)
	if want := append(bytes.Clone(id[:]), "\x01\x01\xac\x02\x07\x80\x80\x80\x80\x80\x20where"...); !bytes.Equal(raw, want) {
		t.Errorf("% x, want % x", raw, want)
	}
	if got, err := decodeProgress(raw); err != nil || !reflect.DeepEqual(got, p) {
		t.Errorf("%+v, %v", got, err)
	}
	for _, bad := range [][]byte{nil, id[:15], raw[:17], raw[:19], append(bytes.Clone(id[:]), 2, 0, 0, 0, 0), append(bytes.Clone(id[:]), 1, 9, 0, 0, 0)} {
		if _, err := decodeProgress(bad); !fault.Is(err, fault.Corrupt) {
			t.Errorf("%x: %v", bad, err)
		}
	}
}

func TestErrorCodeLabelsAreBounded(t *testing.T) {
	c := newCounts(nil)
	for i := range 1000 {
		c.fail("p", fmt.Sprint(i))
	}
	if got := c.of("p").failed; len(got) != maxCodes+1 || metricstest.Count(got["other"]) != 1000-maxCodes {
		t.Errorf("got %d code labels, with %d failures counted as other", len(got), metricstest.Count(got["other"]))
	}
}

func TestMessagesKeepTheirID(t *testing.T) {
	a, b := entity.NewID(), entity.NewID()
	first := MessageID(a, b)
	if first != MessageID(a, b) || first == MessageID(b, a) || first == MessageID(a, a) {
		t.Error("different messages have the same ID")
	}
}

// probeProvider is a provider whose Probe returns a fixed verdict.
type probeProvider struct {
	noop.Provider
	verdict provider.Verdict
}

type probeSender struct {
	provider.Sender
	verdict provider.Verdict
}

func (p probeProvider) Open(n provider.Notifier) (provider.Sender, error) {
	s, err := p.Provider.Open(n)
	return probeSender{s, p.verdict}, err
}

func (s probeSender) Probe(context.Context) provider.Verdict { return s.verdict }

func TestNotifierCredentialsAreVerified(t *testing.T) {
	w := newWorld(t)
	defer w.Close()
	for _, tc := range []struct {
		verify Verify
		state  provider.State
		want   string // expected JSON of the notifier, or the expected error code
	}{
		{VerifyWarn, provider.Untested, `{"name":"n","provider":"fake"}`},
		{VerifyWarn, provider.Verified, `{"name":"n","provider":"fake","verified":true}`},
		{VerifyWarn, provider.Rejected, `{"name":"n","provider":"fake","verified":false,"verifyMessage":"no"}`},
		{VerifyWarn, provider.Unsupported, `{"name":"n","provider":"fake","verified":false,"verifyMessage":"no"}`},
		{VerifyStrict, provider.Verified, `{"name":"n","provider":"fake","verified":true}`},
		{VerifyStrict, provider.Unsupported, `{"name":"n","provider":"fake","verified":false,"verifyMessage":"no"}`},
		{VerifyStrict, provider.Rejected, `connection`},
		{VerifyOff, provider.Rejected, `{"name":"n","provider":"fake"}`},
	} {
		n := w.start(provider.Set{"fake": probeProvider{verdict: provider.Verdict{State: tc.state, Message: "no"}}}, func(c *Config) { c.Verify = tc.verify })
		properties, _, err := n.engine.CheckNotifier(t.Context(), provider.Input{Members: map[string]json.RawMessage{"name": []byte(`"n"`), "provider": []byte(`"FAKE"`)}})
		got := string(properties)
		if err != nil {
			got = string(fault.CodeOf(err))
		}
		if got != tc.want {
			t.Errorf("%s, %d: %s, want %s", tc.verify, tc.state, got, tc.want)
		}
		n.stop()
	}
}

func TestConfigurationIsChecked(t *testing.T) {
	for _, change := range []func(*Config){
		func(c *Config) { c.Providers = nil },
		func(c *Config) { c.Verify = "perhaps" },
		func(c *Config) { c.NodeInFlight = 0 },
		func(c *Config) { c.PageSize = maxPageSize + 1 },
		func(c *Config) { c.BatchDelay = 0 },
		func(c *Config) { c.InFlight.Apple = -1 },
	} {
		cfg := DefaultConfig()
		cfg.Providers = provider.Set{provider.Noop: noop.Provider{}}
		change(&cfg)
		if e, err := Start(cfg, nil, nil, nil, slog.New(slog.DiscardHandler)); err == nil || !strings.HasPrefix(err.Error(), "push: ") {
			t.Errorf("accepted: %+v, %v", cfg, err)
			e.Close()
		}
	}
}

// TestStoredSecretsStaySecret verifies that formatting a notifier prints the names of its secrets
// but not their values.
func TestStoredSecretsStaySecret(t *testing.T) {
	n, err := ParseNotifier([]byte(`{"provider":"google"}`), []byte(`{"apiKey":"hush"}`))
	if err != nil || n.Secrets["apiKey"] != "hush" || strings.Contains(fmt.Sprintf("%+v", *n), "hush") {
		t.Errorf("%+v, %v", n, err)
	}
	for _, bad := range [][2]string{{`[`, ``}, {`{}`, `{"a":1}`}} {
		if _, err := ParseNotifier([]byte(bad[0]), []byte(bad[1])); err == nil || strings.Contains(err.Error(), "1") {
			t.Errorf("%s: %v", bad, err)
		}
	}
}

func TestChooseRouteStopsAtTheDeadline(t *testing.T) {
	ctx, cancel := context.WithDeadline(t.Context(), time.Unix(0, 0))
	defer cancel()
	r := resolver{stepper: &stepper{ctx: ctx, notif: &storedNotification{}}, routes: []*route{{name: "a"}}}
	_, err := r.appendDeliveries(nil, &entity.Recipient{})
	if s := (&stepper{}); !errors.Is(err, context.DeadlineExceeded) || !s.isTransient(err) {
		t.Errorf("got %v, want a transient deadline error", err)
	}
}

func TestPayloadKeysMatchLikeStoredNames(t *testing.T) {
	r := route{name: "s"}
	for key, want := range map[string]bool{"s": true, "S": true, "\u017f": false} {
		if got := r.matchesKey(key); got != want {
			t.Errorf("key %+q: got %t, want %t", key, got, want)
		}
	}
}
