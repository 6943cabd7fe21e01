package extensions_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/ext/signin/providers"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// commandFilter rejects the commands for which check returns an error.
type commandFilter struct {
	cluster.Proposer
	check func(*command.Command) error
}

func (p commandFilter) Propose(ctx context.Context, app entity.AppID, cmd command.Command) (command.Outcome, error) {
	if err := p.check(&cmd); err != nil {
		return command.Outcome{}, err
	}
	return p.Proposer.Propose(ctx, app, cmd)
}

func filterAccountCommands(check func(*command.Command) error) func(*server.Config) {
	return func(c *server.Config) {
		c.AccountProposer = func(p cluster.Proposer) cluster.Proposer { return commandFilter{p, check} }
	}
}

func TestWrongPINsLockOutOnlyStrangers(t *testing.T) {
	t.Parallel()
	var full atomic.Bool
	w := newProviderWorld(t, trustLoopbackProxy, filterAccountCommands(func(cmd *command.Command) error {
		if full.Load() && cmd.Tier() <= command.TierSignIn {
			return fault.New(fault.DiskFull, "disk is full")
		}
		return nil
	}))
	try := func(client int, who, pin string) apitest.Call {
		return fromClient(client, apitest.Call{Method: "POST", Path: resttest.ShopToken, Body: apitest.Object{"grant_type": "pin", "username": who, "pin": pin}})
	}
	set := apitest.Call{Method: "POST", Path: resttest.ShopUsers + "/lee/setpin", Token: w.Acme.Owner, Body: apitest.Object{"pin": "1234"}}
	w.OK(set)
	w.OK(try(1, "lee", "1234"))
	for i := range 5 {
		w.Rejected(resttest.InvalidGrant, try(10+i, "lee", "0000"))
	}
	if locked, unknown := w.Rejected(resttest.InvalidGrant, try(2, "lee", "1234")), w.Rejected(resttest.InvalidGrant, try(2, "nobody", "1234")); locked.Text != unknown.Text {
		t.Errorf("locked account: %s; unknown account: %s", locked.Text, unknown.Text)
	}
	w.OK(try(1, "lee", "1234"))
	w.OK(fromClient(3, resttest.PasswordGrant(resttest.ShopToken, "lee", "pw4lee", "")))
	w.OK(try(3, "lee", "1234"))
	w.Rejected(resttest.InvalidGrant, try(2, "lee", "1234"))
	w.OK(set)
	w.OK(try(2, "lee", "1234"))

	full.Store(true)
	for _, c := range []apitest.Call{try(1, "lee", "1234"), try(1, "lee", "0000"), try(1, "nobody", "0000")} {
		w.Rejected("503 disk_full", c)
	}
	full.Store(false)
	for range 20 {
		w.Request(try(4, "lee", "0000"))
	}
	w.OK(fromClient(5, resttest.PasswordGrant(resttest.ShopToken, "lee", "pw4lee", "")))
	w.OK(try(1, "lee", "1234"))
}

func TestRejectedProfileDoesNotPreventSignIn(t *testing.T) {
	t.Parallel()
	var rejected atomic.Bool
	w := newProviderWorld(t, func(c *server.Config) {
		c.Identity.Services = []providers.Service{{Name: "facebook", Parameter: "fb_access_token", Prefix: "fb_", Check: facebook}}
	}, filterAccountCommands(func(cmd *command.Command) error {
		if op, ok := cmd.Op.(command.UpdateEntity); ok && op.Rules.Collection == "users" {
			rejected.Store(true)
			return fault.New(fault.EntityTooLarge, "entity is too large")
		}
		return nil
	}))
	for range 2 {
		w.OK(apitest.Call{Path: "/acme/sandbox/auth/facebook?fb_access_token=of-ann"})
	}
	if !rejected.Load() {
		t.Error("no sign-in tried to store the profile")
	}
}

func TestRemovingFactorDuringEmailCodeDoesNotSkipClaim(t *testing.T) {
	t.Parallel()
	var race atomic.Pointer[func()]
	w := newProviderWorld(t, filterAccountCommands(func(cmd *command.Command) error {
		if _, ok := cmd.Op.(command.ChangeRecords); ok {
			if f := race.Swap(nil); f != nil {
				(*f)()
			}
		}
		return nil
	}))
	resttest.SetSignIn(w.World, apitest.Object{"emailCode": true})
	const lee, factor = "lee@example.org", resttest.ShopUsers + "/me/_mfa"
	_, squatter := resttest.Enroll(w.World, factor, w.Acme.User, "pw4lee")
	signIn := func() apitest.Call {
		token := w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/_emailcode", Body: apitest.Object{"email": lee}}).Str("data", "email_token")
		return apitest.Call{Method: "POST", Path: resttest.ShopToken, Body: apitest.Object{"grant_type": "email_code", "email_token": token, "code": takeCode(w.World, "user-sign-in-code", lee)}}
	}
	removeFactor := func() {
		a, err := w.Try(apitest.Call{Method: "DELETE", Path: factor, Token: squatter.Str("access_token"), Body: apitest.Object{"mfa_code": squatter.Str("recovery_codes", 0)}})
		if err != nil || a.Status != 200 {
			t.Errorf("remove factor: %v, %v", a, err)
		}
	}
	racing := signIn()
	race.Store(&removeFactor)
	w.Rejected(resttest.InvalidGrant, racing)
	w.OK(signIn())
	w.Rejected(resttest.InvalidGrant, resttest.PasswordGrant(resttest.ShopToken, "lee", "pw4lee", ""))
}

func TestOneClientCannotLockPIN(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t, trustLoopbackProxy)
	try := func(client int, pin string) apitest.Call {
		return fromClient(client, apitest.Call{Method: "POST", Path: resttest.ShopToken, Body: apitest.Object{"grant_type": "pin", "username": "lee", "pin": pin}})
	}
	w.OK(apitest.Call{Method: "POST", Path: resttest.ShopUsers + "/lee/setpin", Token: w.Acme.Owner, Body: apitest.Object{"pin": "1234"}})
	for range 8 {
		w.Rejected(resttest.InvalidGrant, try(1, "0000"))
	}
	w.Rejected(resttest.InvalidGrant, try(1, "1234"))
	w.OK(try(2, "1234"))
}

// fromSubnet sends c from the n-th /64 of one IPv6 site.
func fromSubnet(n int, c apitest.Call) apitest.Call {
	c.Header = map[string]string{"X-Forwarded-For": fmt.Sprintf("2001:db8:0:%x::1", n)}
	return c
}

func TestOneSiteCannotLockPIN(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t, trustLoopbackProxy)
	w.OK(apitest.Call{Method: "POST", Path: resttest.ShopUsers + "/lee/setpin", Token: w.Acme.Owner, Body: apitest.Object{"pin": "1234"}})
	w.OK(fromSubnet(0, signInPin("lee", "1234")))
	for i := range 8 {
		w.Rejected(resttest.InvalidGrant, fromSubnet(1+i, signInPin("lee", "0000")))
	}
	w.Rejected(resttest.InvalidGrant, fromSubnet(100, signInPin("lee", "1234")))
	w.OK(fromSubnet(0, signInPin("lee", "1234")))
	w.OK(fromClient(1, signInPin("lee", "1234")))
}

func TestMailLimitCountsASiteAsOneClient(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t, trustLoopbackProxy, func(c *server.Config) { c.Accounts.MailLimits.PerClient = 4 })
	resttest.SetShopProperties(w.World, apitest.Object{"registration_requires_email_confirmation": true})
	signUp := func(name string) apitest.Call {
		return apitest.Call{Method: "POST", Path: resttest.ShopUsers, Body: apitest.Object{"username": name, "email": name + "@example.org"}}
	}
	w.OK(fromSubnet(1, signUp("ann")))
	w.Rejected("429 too_many_requests", fromSubnet(2, signUp("bob")))
	w.OK(fromClient(1, signUp("bob")))
}

func TestRecoveryEndsTrustForPINs(t *testing.T) {
	t.Parallel()
	for name, signIn := range map[string]apitest.Call{"PIN": signInPin("lee", "1234"), "password": resttest.PasswordGrant(resttest.ShopToken, "lee", "pw4lee", "")} {
		t.Run(name, func(t *testing.T) {
			w := newProviderWorld(t, trustLoopbackProxy)
			setPIN := func(pin string) {
				w.OK(apitest.Call{Method: "POST", Path: resttest.ShopUsers + "/lee/setpin", Token: w.Acme.Owner, Body: apitest.Object{"pin": pin}})
			}
			setPIN("1234")
			w.OK(fromClient(1, signIn))
			w.OK(followLink(reset(w.World, resttest.ShopUsers, "lee", resttest.ResetEmail, "lee@example.org"), chosenPassword("pw4owner")))
			setPIN("5678")
			w.OK(fromClient(2, signInPin("lee", "5678")))
			for range 6 {
				w.Rejected(resttest.InvalidGrant, fromClient(1, signInPin("lee", "0000")))
			}
			w.OK(fromClient(2, signInPin("lee", "5678")))
		})
	}
}
