package providers

import (
	"context"
	"log/slog"
	"net/netip"
	"testing"

	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestProviderCallsNeedSlot(t *testing.T) {
	all, err := new(Config).newClient(slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	for range maxProviderCalls / 2 {
		all.(*tenants).calls.Enter(t.Context(), fairshare.Client{})
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	p := &Provider{Issuer: "https://issuer.example", ClientIDs: []string{"client"}}
	_, check := all.Check(ctx, p, "token")
	_, address := all.Address(ctx, p, "", &pages.AuthRequest{})
	_, exchange := all.Exchange(ctx, p, "", &pages.AuthRequest{}, "code", "")
	for i, err := range []error{check, address, exchange} {
		if !fault.Is(err, fault.Overloaded) {
			t.Errorf("call %d: got %v, want an Overloaded error", i, err)
		}
	}
}

func TestSlowProviderLeavesSlotsForOthers(t *testing.T) {
	calls, organization := NewClient(nil, nil).(*tenants).calls, entity.NewID()
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // Fail instead of waiting.
	for i := range byte(maxProviderCalls) {
		calls.Enter(ctx, fairshare.Address(netip.AddrFrom4([4]byte{192, 0, 2, i})).For(organization))
		calls.Enter(ctx, fairshare.Address(netip.AddrFrom16([16]byte{0: 0x20, 7: i})).For(entity.NewID()))
	}
	if !calls.Enter(ctx, fairshare.Address(netip.MustParseAddr("198.51.100.1")).For(entity.NewID())) {
		t.Error("one organization and one site took all slots")
	}
}
