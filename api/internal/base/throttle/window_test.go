package throttle

import (
	"context"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/internal/fault"
)

func TestWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWindow(3, time.Minute, 2)
		from := func(text string) context.Context {
			return context.WithValue(context.Background(), auth.AddressKey{}, netip.MustParseAddr(text))
		}
		waits := func(text string, want bool) {
			t.Helper()
			if err := w.Check(from(text)); fault.Is(err, fault.TooManyRequests) != want {
				t.Errorf("%s: %v", text, err)
			}
		}
		for range 3 {
			waits("192.0.2.1", false)
			w.Count(from("192.0.2.1"))
			time.Sleep(19 * time.Second)
		}
		waits("192.0.2.1", true)
		waits("192.0.2.2", false)
		time.Sleep(40 * time.Second) // The address remains blocked for one more second after this sleep.
		waits("192.0.2.1", true)
		time.Sleep(time.Second)
		waits("192.0.2.1", false)
		for range 10 { // Events that are 31 seconds apart must never cause the address to be blocked.
			w.Count(from("2001:db8::1"))
			time.Sleep(31 * time.Second)
			waits("2001:db8::2", false)
		}
		for range 9 {
			w.Count(context.Background()) // Internal requests are not counted.
		}
		if err := w.Check(context.Background()); err != nil {
			t.Error(err)
		}
		for _, text := range []string{"192.0.2.7", "192.0.2.8", "192.0.2.9"} {
			w.Count(from(text))
		}
		if n := len(w.mu.counts); n != 2 {
			t.Errorf("window tracks %d addresses, want 2", n)
		}
	})
}

func TestWindowCountsASiteAsOneAddress(t *testing.T) {
	from := func(i int) context.Context {
		return context.WithValue(t.Context(), auth.AddressKey{}, netip.MustParseAddr(subnet(i)))
	}
	w := NewWindow(1, time.Hour, 10)
	w.Count(from(1))
	if w.Check(from(2)) == nil {
		t.Error("another /64 of the site was not blocked")
	}
}
