package validation

import (
	"context"
	"net/netip"
	"testing"

	"github.com/trellisdb/trellis/api/internal/auth"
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
