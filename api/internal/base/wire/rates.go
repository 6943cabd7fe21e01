package wire

import (
	"net/netip"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/internal/fairshare"
)

// RatePolicy is a rate limit and the name under which the RateLimit response headers report it.
type RatePolicy struct {
	Name string
	fairshare.Limit
}

// RatePolicies returns the rate limits that apply to the caller of an application request. An
// application's limits apply to its users, guests and limited API keys. An organization's limits
// apply to every caller except the superuser.
func (a *Application) RatePolicies(caller *auth.Principal, address netip.Addr) (all []RatePolicy) {
	if caller == nil {
		caller = auth.Guest()
	}
	add := func(prefix string, owner fairshare.Client, rates Rates) {
		addressClient := fairshare.Address(address)
		if rates.Address > 0 && addressClient != (fairshare.Client{}) {
			all = append(all, RatePolicy{prefix + "address", fairshare.Limit{Owner: owner, Client: addressClient, Rate: rates.Address}})
		}
		if rates.User > 0 && caller.Kind != auth.Anonymous {
			all = append(all, RatePolicy{prefix + "user", fairshare.Limit{Owner: owner, Client: fairshare.ID(caller.Identity().Key()), Rate: rates.User}})
		}
		if rates.All > 0 {
			all = append(all, RatePolicy{prefix + "all", fairshare.Limit{Owner: owner, Rate: rates.All}})
		}
	}
	if caller.Kind == auth.Anonymous || caller.Kind == auth.AppUser || caller.IsLimitedKey() {
		add("", fairshare.ID(a.ID), a.Rates)
	}
	if caller.Kind != auth.Superuser {
		add("organization-", fairshare.ID(a.Organization), a.OrganizationRates)
	}
	return all
}
