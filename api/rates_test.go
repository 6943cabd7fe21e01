package api

import (
	"net/netip"
	"testing"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestCallersWithTheSameUUIDHaveSeparateRateLimits(t *testing.T) {
	t.Parallel()
	app := &wire.Application{Rates: wire.Rates{User: 1}, OrganizationRates: wire.Rates{User: 1}}
	app.ID, app.Organization = entity.NewID(), entity.NewID()
	seen := map[fairshare.Limit]bool{}
	for i, caller := range []*auth.Principal{
		{Kind: auth.AppClient, ID: app.ID, App: app.ID},
		{Kind: auth.AppUser, ID: app.ID, App: app.ID},
		{Kind: auth.AppUser, ID: app.ID, App: entity.NewID()},
	} {
		for _, p := range app.RatePolicies(caller, netip.Addr{}) {
			if seen[p.Limit] {
				t.Errorf("caller %d shares the limit %q with another caller", i, p.Name)
			}
			seen[p.Limit] = true
		}
	}
}
