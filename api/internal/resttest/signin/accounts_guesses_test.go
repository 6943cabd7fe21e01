package resttest_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/trellisdb/trellis/api/internal/accounts"
	"github.com/trellisdb/trellis/api/internal/cluster"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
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
	try := func(client int, who, pin string) call {
		return fromClient(client, call{Method: "POST", Path: shopToken, Body: object{"grant_type": "pin", "username": who, "pin": pin}})
	}
	set := call{Method: "POST", Path: shopUsers + "/lee/setpin", Token: w.Acme.Owner, Body: object{"pin": "1234"}}
	w.OK(set)
	w.OK(try(1, "lee", "1234"))
	for i := range 5 {
		w.Rejected(grant, try(10+i, "lee", "0000"))
	}
	if locked, unknown := w.Rejected(grant, try(2, "lee", "1234")), w.Rejected(grant, try(2, "nobody", "1234")); locked.Text != unknown.Text {
		t.Errorf("locked account: %s; unknown account: %s", locked.Text, unknown.Text)
	}
	w.OK(try(1, "lee", "1234"))
	w.OK(fromClient(3, passwordGrant(shopToken, "lee", "pw4lee", "")))
	w.OK(try(3, "lee", "1234"))
	w.Rejected(grant, try(2, "lee", "1234"))
	w.OK(set)
	w.OK(try(2, "lee", "1234"))

	full.Store(true)
	for _, c := range []call{try(1, "lee", "1234"), try(1, "lee", "0000"), try(1, "nobody", "0000")} {
		w.Rejected("503 disk_full", c)
	}
	full.Store(false)
	for range 20 {
		w.Request(try(4, "lee", "0000"))
	}
	w.OK(fromClient(5, passwordGrant(shopToken, "lee", "pw4lee", "")))
	w.OK(try(1, "lee", "1234"))
}

func TestRejectedProfileDoesNotPreventSignIn(t *testing.T) {
	t.Parallel()
	var rejected atomic.Bool
	w := newProviderWorld(t, func(c *server.Config) {
		c.Services = []accounts.Service{{Name: "facebook", Parameter: "fb_access_token", Prefix: "fb_", Check: facebook}}
	}, filterAccountCommands(func(cmd *command.Command) error {
		if op, ok := cmd.Op.(command.UpdateEntity); ok && op.Rules.Collection == "users" {
			rejected.Store(true)
			return fault.New(fault.EntityTooLarge, "entity is too large")
		}
		return nil
	}))
	for range 2 {
		w.OK(call{Path: "/acme/sandbox/auth/facebook?fb_access_token=of-ann"})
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
	setSignIn(w.world, object{"emailCode": true})
	const lee, factor = "lee@example.org", shopUsers + "/me/_mfa"
	_, squatter := enroll(w.world, factor, w.Acme.User, "pw4lee")
	signIn := func() call {
		token := w.OK(call{Method: "POST", Path: "/acme/shop/_emailcode", Body: object{"email": lee}}).Str("data", "email_token")
		return call{Method: "POST", Path: shopToken, Body: object{"grant_type": "email_code", "email_token": token, "code": takeCode(w.world, "user-sign-in-code", lee)}}
	}
	removeFactor := func() {
		a, err := w.Try(call{Method: "DELETE", Path: factor, Token: squatter.Str("access_token"), Body: object{"mfa_code": squatter.Str("recovery_codes", 0)}})
		if err != nil || a.Status != 200 {
			t.Errorf("remove factor: %v, %v", a, err)
		}
	}
	racing := signIn()
	race.Store(&removeFactor)
	w.Rejected(grant, racing)
	w.OK(signIn())
	w.Rejected(grant, passwordGrant(shopToken, "lee", "pw4lee", ""))
}

func TestOneClientCannotLockPIN(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t, trustLoopbackProxy)
	try := func(client int, pin string) call {
		return fromClient(client, call{Method: "POST", Path: shopToken, Body: object{"grant_type": "pin", "username": "lee", "pin": pin}})
	}
	w.OK(call{Method: "POST", Path: shopUsers + "/lee/setpin", Token: w.Acme.Owner, Body: object{"pin": "1234"}})
	for range 8 {
		w.Rejected(grant, try(1, "0000"))
	}
	w.Rejected(grant, try(1, "1234"))
	w.OK(try(2, "1234"))
}

// fromSubnet sends c from the n-th /64 of one IPv6 site.
func fromSubnet(n int, c call) call {
	c.Header = map[string]string{"X-Forwarded-For": fmt.Sprintf("2001:db8:0:%x::1", n)}
	return c
}

func TestOneSiteCannotLockPIN(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t, trustLoopbackProxy)
	w.OK(call{Method: "POST", Path: shopUsers + "/lee/setpin", Token: w.Acme.Owner, Body: object{"pin": "1234"}})
	w.OK(fromSubnet(0, signInPin("lee", "1234")))
	for i := range 8 {
		w.Rejected(grant, fromSubnet(1+i, signInPin("lee", "0000")))
	}
	w.Rejected(grant, fromSubnet(100, signInPin("lee", "1234")))
	w.OK(fromSubnet(0, signInPin("lee", "1234")))
	w.OK(fromClient(1, signInPin("lee", "1234")))
}

func TestMailLimitCountsASiteAsOneClient(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t, trustLoopbackProxy, func(c *server.Config) { c.Accounts.MailLimits.PerClient = 4 })
	setShopProperties(w.world, object{"registration_requires_email_confirmation": true})
	signUp := func(name string) call {
		return call{Method: "POST", Path: shopUsers, Body: object{"username": name, "email": name + "@example.org"}}
	}
	w.OK(fromSubnet(1, signUp("ann")))
	w.Rejected("429 too_many_requests", fromSubnet(2, signUp("bob")))
	w.OK(fromClient(1, signUp("bob")))
}

func TestRecoveryEndsTrustForPINs(t *testing.T) {
	t.Parallel()
	for name, signIn := range map[string]call{"PIN": signInPin("lee", "1234"), "password": passwordGrant(shopToken, "lee", "pw4lee", "")} {
		t.Run(name, func(t *testing.T) {
			w := newProviderWorld(t, trustLoopbackProxy)
			setPIN := func(pin string) {
				w.OK(call{Method: "POST", Path: shopUsers + "/lee/setpin", Token: w.Acme.Owner, Body: object{"pin": pin}})
			}
			setPIN("1234")
			w.OK(fromClient(1, signIn))
			w.OK(followLink(reset(w.world, shopUsers, "lee", resetEmail, "lee@example.org"), chosenPassword("pw4owner")))
			setPIN("5678")
			w.OK(fromClient(2, signInPin("lee", "5678")))
			for range 6 {
				w.Rejected(grant, fromClient(1, signInPin("lee", "0000")))
			}
			w.OK(fromClient(2, signInPin("lee", "5678")))
		})
	}
}
