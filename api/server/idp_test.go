package server

import (
	"context"
	"log/slog"
	"testing"

	"github.com/trellisdb/trellis/api/internal/accounts"
	"github.com/trellisdb/trellis/api/internal/accounts/pages"
	"github.com/trellisdb/trellis/storage/fault"
)

func TestProviderCallsNeedSlot(t *testing.T) {
	all, err := new(IdentityConfig).tenantProviders(slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	all.(*tenants).calls.Enter(t.Context(), clientOf(t.Context(), 1), maxProviderCalls)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	p := &accounts.Provider{Issuer: "https://issuer.example", ClientIDs: []string{"client"}}
	_, check := all.Check(ctx, p, "token")
	_, address := all.Address(ctx, p, "", &pages.AuthRequest{})
	_, exchange := all.Exchange(ctx, p, "", &pages.AuthRequest{}, "code", "")
	for i, err := range []error{check, address, exchange} {
		if !fault.Is(err, fault.Overloaded) {
			t.Errorf("call %d: got %v, want an Overloaded error", i, err)
		}
	}
}
