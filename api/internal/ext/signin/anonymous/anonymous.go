package anonymous

import (
	"cmp"
	"context"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/api/internal/base/throttle"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// Limits on anonymous users.
const (
	anonymousPerHour           = 60 // creations per IP address and node
	defaultMaxAnonymousUsers   = 100_000
	defaultAnonymousExpiryDays = 30
)

const (
	day             = 24 * time.Hour
	anonymousPrefix = "anonymous-" // followed by the UUID in the generated username
)

// anonymousCount is an upper bound on the number of anonymous users. Creations increment both
// fields, and the hourly sweep corrects Live.
type anonymousCount struct {
	Live    int64 `json:"live"`
	Created int64 `json:"created"`
}

// anonymousMarker is the value of an [entity.AnonymousRecord].
type anonymousMarker struct {
	Used int64 `json:"used,omitempty"` // last known use, in Unix milliseconds; 0 after an import
}

// creator limits and serializes the creation of anonymous users.
type creator struct {
	limit *throttle.Window // counts the users created per IP address
	locks fairshare.Locks[entity.AppID]
}

func newCreator(maxTracked int) *creator {
	return &creator{limit: throttle.NewWindow(anonymousPerHour, time.Hour, maxTracked)}
}

// serialize calls f while no other creation of the application runs on this node, because they all
// update the same counter. Applications must not share a lock, because f waits for a write, which
// its application can delay.
func (cr *creator) serialize(ctx context.Context, app entity.AppID, f func() error) error {
	ticket := cr.locks.Acquire(ctx, fairshare.Site(auth.AddressOf(ctx)), []entity.AppID{app})
	if ticket == nil {
		return fault.Wrap(ctx.Err(), fault.Overloaded, "too many concurrent anonymous sign-ins; retry later")
	}
	defer ticket.Release()
	return f()
}

// anonymousGrant creates an anonymous user and signs it in.
func (cr *creator) anonymousGrant(c *accounts.Call, to accounts.Destination) (*wire.Response, error) {
	ctx := c.Req.Context()
	args := wire.Args{Req: c.Req}
	settings, err := c.ApplicationSignIn()
	if err != nil {
		return nil, err
	}
	if !settings.Anonymous {
		return nil, accounts.OAuthError(fault.New(fault.UnauthorizedClient, "anonymous sign-in is not enabled; set anonymous in the application's sign_in_settings"))
	}
	if c.Req.Principal.IsLimitedKey() {
		return nil, accounts.OAuthError(fault.New(fault.UnauthorizedClient, "a limited API key cannot create anonymous users"))
	}
	var a *directory.Account
	err = cr.serialize(ctx, c.AppNumber(), func() error {
		if err := cr.limit.Check(ctx); err != nil {
			return fault.Wrap(err, fault.TooManyRequests, "too many anonymous users were created from this address; retry later")
		}
		cr.limit.Count(ctx)
		return records.Retry(func() (err error) {
			a, err = cr.createAnonymous(c, int64(cmp.Or(settings.MaxAnonymousUsers, defaultMaxAnonymousUsers)))
			return err
		})
	})
	if err != nil {
		return nil, err
	}
	return c.CompleteSignIn(a, accounts.Destination{Life: accounts.AnonymousLifetime(args.Get("ttl"), to.Life)})
}

func (cr *creator) createAnonymous(c *accounts.Call, limit int64) (*directory.Account, error) {
	ctx, app := c.Req.Context(), c.AppNumber()
	count, err := readAnonymousCount(ctx, c.Accounts, app)
	if err != nil {
		return nil, err
	}
	if count.Value.Live >= limit {
		return nil, fault.New(fault.TooManyRequests, "application has reached its limit of %d anonymous users", limit)
	}
	count.Value.Live++
	count.Value.Created++
	counted, err := count.Put()
	if err != nil {
		return nil, err
	}
	id := entity.NewID()
	marked, err := accounts.PutOwned(anonymousMarkers.Absent(id.String()), &directory.Account{ID: id}, anonymousMarker{c.Now()})
	if err != nil {
		return nil, err
	}
	ch := c.NewSignUp(id, account.Event{Anonymous: true, Profile: account.Profile{Username: anonymousPrefix + id.String()}}, directory.Fields{})
	ch.Add(records.Change(counted, marked))
	return ch.Create(nil)
}

// serveUpgrade turns the calling anonymous user into a full user with an email address, a password
// and an optional profile.
func serveUpgrade(c *accounts.Call) (*wire.Response, error) {
	a, err := c.CredentialOwner(false)
	if err != nil {
		return nil, err
	}
	args := wire.Args{Req: c.Req}
	u := account.Profile{Email: c.Name(&args, "email"), Username: c.Name(&args, "username")}
	password := args.Exact("password")
	switch {
	case args.Err != nil:
		return nil, args.Err
	case !a.Anonymous:
		return nil, accounts.BadRequest("user is not anonymous")
	case u.Email == "" || password == "":
		return nil, accounts.BadRequest("email and password are required")
	}
	if err := accounts.CheckEmail(u.Email); err != nil {
		return nil, err
	}
	if u.Username != "" {
		if err := directory.CheckName("username", u.Username); err != nil {
			return nil, err
		}
	}
	if err := c.CheckGuestMay([]string{accounts.UserRealm.Rules.Collection}, auth.Post); err != nil {
		return nil, err
	}
	if err := c.Accounts.MayRename(c.Req, a.App, a, u.Username, u.Email); err != nil {
		return nil, err
	}
	profile, username, err := upgradeProfile(c)
	if err != nil {
		return nil, err
	}
	u.Username = cmp.Or(u.Username, username)
	if username != "" && username != u.Username {
		return nil, accounts.BadRequest("username and profile.username must not differ")
	}
	hash, err := c.Accounts.Hash(c.Req.Context(), a.App, password)
	if err != nil {
		return nil, err
	}
	if a, err = upgrade(c, a, account.Event{Kind: account.SignUp, Profile: u}, profile, accounts.SetSecret(a.App, a.ID, hash)); err != nil {
		return nil, err
	}
	return wire.Management("upgrade user").Field("data", upgradedUser{UUID: a.ID.String(), Username: a.Username, Email: a.Email, Activated: a.Activated}), nil
}

// upgradeProfile returns the properties and the username in the optional profile of an upgrade.
func upgradeProfile(c *accounts.Call) (directory.Fields, string, error) {
	if kind, err := c.Req.Kind(); err != nil {
		return nil, "", err
	} else if kind == wire.JSONBody {
		body, err := c.Req.Object()
		if err != nil {
			return nil, "", err
		}
		if profile := body.Get("profile"); profile != nil {
			return c.ParseProfile(profile)
		}
	}
	text, err := c.Req.Param("profile")
	if err != nil {
		return directory.Fields{}, "", err
	}
	if text != "" {
		return directory.Fields{}, "", accounts.BadRequest("profile must be an object in a JSON body")
	}
	return directory.Fields{}, "", nil
}

// UpgradeWithProvider turns an anonymous user into a full user and applies the changes of a link.
func UpgradeWithProvider(c *accounts.Call, a *directory.Account, link *entity.IdentityLink, changes []command.RecordChange) error {
	if err := c.CheckGuestMay([]string{"auth", link.Provider}, auth.Get, auth.Post); err != nil {
		return err
	}
	_, err := upgrade(c, a, ProviderSignUp(link, "", link.Email), directory.Fields{}, records.Change(changes...))
	if fault.Is(err, fault.Duplicate) {
		return accounts.AccountExists()
	}
	return err
}

// upgrade atomically removes a user's anonymous marker and stores the new properties and
// credentials, under the same registration settings as any other sign-up.
func upgrade(c *accounts.Call, a *directory.Account, e account.Event, properties directory.Fields, credential command.Op) (*directory.Account, error) {
	t, err := c.SignUpRules()
	if err != nil {
		return nil, err
	}
	if t.Confirm && e.Profile.Email == "" {
		return nil, accounts.BadRequest("application requires an email address, and the provider has not verified one")
	}
	marker, err := anonymousMarkers.Get(c.SignInRecords(), a.App, a.ID.String())
	if err != nil {
		return nil, err
	}
	if !marker.Exists() {
		return nil, accounts.BadRequest("user is not anonymous")
	}
	life, err := c.UserTokenLifetime("")
	if err != nil {
		return nil, err
	}
	fence := directory.Upgrades.Absent(a.ID.String())
	fence.Value.TokensExpire = c.Now() + cmp.Or(life, directory.AnonymousTokenMillis)
	fence.Expires = max(c.Now()+day.Milliseconds(), fence.Value.TokensExpire)
	fenced, err := fence.Put()
	if err != nil {
		return nil, err
	}
	e.Profile.Username = cmp.Or(e.Profile.Username, a.Username)
	if e.Profile.Username == anonymousPrefix+a.ID.String() {
		e.Profile.Username = "user-" + a.ID.String()
		if taken, err := c.Directory.FindAccount(c.Req.Context(), a.App, e.Profile.Username); err != nil {
			return nil, err
		} else if taken != nil {
			e.Profile.Username = "user-" + entity.NewID().String()
		}
	}
	upgraded := *a
	upgraded.Email, upgraded.DeliveryEmail = e.Profile.Email, e.Profile.Email
	ch := c.NewChange(&upgraded, e)
	ch.Keyed = true
	ch.Entity = func(next *account.State) (command.Op, error) {
		patch := accounts.WithProfile(properties, next).JSON()
		return command.UpdateEntity{Rules: accounts.UserRealm.Rules, Target: command.Target{ID: a.ID}, Patch: patch}, checkCreateRule(c, a, patch)
	}
	ch.Add(credential)
	ch.Add(command.ChangeRecords{Changes: []command.RecordChange{marker.Remove(), fenced}, Invalidate: true})
	if err := ch.Commit(); err != nil {
		return nil, err
	}
	return c.Directory.Account(accounts.Latest(c.Req.Context()), a.App, a.ID.String())
}

// ProviderSignUp returns the event of a sign-up with an identity. email is the address that the
// provider has verified, or empty.
func ProviderSignUp(link *entity.IdentityLink, username, email string) account.Event {
	e := account.Event{Kind: account.SignUp, Evidence: account.Issuer, Profile: account.Profile{Username: username, Email: email}}
	if link.Trusted && auth.IsPlausibleEmail(email) {
		e.Evidence = account.Issuer | account.Mailbox
		e.Address = email
	}
	return e
}
