package validation

import (
	"context"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/internal/fairshare"
)

func TestOneSiteCannotTakeAllMemory(t *testing.T) {
	v := NewValidator(DefaultConfig(), nil)
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // Fail instead of waiting.
	enter := func(from netip.Addr) bool {
		s := v.Start(context.WithValue(ctx, auth.AddressKey{}, from))
		return v.long.Enter(ctx, s.client, shortMemory/memoryUnit)
	}
	for i := range byte(255) {
		enter(netip.AddrFrom16([16]byte{0: 0x20, 7: i}))
	}
	if !enter(netip.MustParseAddr("198.51.100.1")) {
		t.Error("another client has to wait")
	}
}

func TestTwoSitesCannotCloseAQueue(t *testing.T) {
	for _, size := range []int{shortMemory, 200 << 20} {
		synctest.Test(t, func(t *testing.T) {
			v := NewValidator(Config{WorkingBytes: 64 << 20, CacheBytes: 1}, nil)
			v.cpu = fairshare.NewQueue(100, 100)
			reserve := func(host byte, n int) error {
				from := netip.AddrFrom4([4]byte{192, 0, 2, host})
				ctx, cancel := context.WithTimeout(context.WithValue(t.Context(), auth.AddressKey{}, from), time.Minute)
				defer cancel()
				return v.Start(ctx).reserve(n)
			}
			for _, n := range []int{size / 2, size, size} { // An error means that the site has its share.
				_, _ = reserve(1, n), reserve(2, n)
			}
			if err := reserve(3, size); err != nil {
				t.Errorf("sessions of %d bytes: %v", size, err)
			}
		})
	}
}

func TestEntityLargerThanTheShareIsValidated(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	s := NewValidator(Config{WorkingBytes: 1 << 20, CacheBytes: 1 << 20}, nil).Start(ctx)
	defer s.Close()
	entity := `{"s":"` + strings.Repeat("x", 1<<20) + `"}`
	if reason, err := s.Validate(`{"properties":{"e":{"format":"email"}}}`, []byte(entity)); reason != "" || err != nil {
		t.Errorf("got %q, %v", reason, err)
	}
}
