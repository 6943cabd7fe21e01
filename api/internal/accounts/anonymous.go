package accounts

import (
	"cmp"
	"strconv"
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/auth"
	"github.com/trellisdb/trellis/api/internal/cluster"
	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/api/internal/records"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/jsontext"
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

// anonymousLifetime returns the lifetime of an anonymous user's token, given a valid ttl parameter
// and the lifetime that another user would get. By default, the token outlasts the account, because
// it is the only way to reach it.
func anonymousLifetime(ttl string, life int64) int64 {
	if requested, err := strconv.ParseInt(strings.TrimSpace(ttl), 10, 64); err == nil && requested > 0 {
		return life
	}
	return directory.AnonymousTokenMillis
}

func anonymousError(action string) error {
	return fault.New(fault.ForbiddenOperation, "an anonymous user cannot %s; use POST /users/me/_upgrade or link a provider first", action)
}

// anonymousGrant creates an anonymous user and signs it in.
func (c *Call) anonymousGrant(ttl string) (*wire.Response, error) {
	ctx := c.Req.Context()
	life, err := c.userTokenLifetime(ttl)
	if err != nil {
		return nil, err
	}
	settings, err := c.applicationSignIn()
	if err != nil {
		return nil, err
	}
	if !settings.Anonymous {
		return nil, oauth(fault.New(fault.UnauthorizedClient, "anonymous sign-in is not enabled; set anonymous in the application's sign_in_settings"))
	}
	if c.Req.Principal.IsLimitedKey() {
		return nil, oauth(fault.New(fault.UnauthorizedClient, "a limited API key cannot create anonymous users"))
	}
	var a *directory.Account
	// Serialize the creations on this node, because they all update the same counter.
	lock := c.accounts.anonymousLocks[int(c.app())%len(c.accounts.anonymousLocks)]
	select {
	case lock <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	err = func() error {
		defer func() { <-lock }()
		if err := c.accounts.anonymousLimit.Check(ctx); err != nil {
			return fault.Wrap(err, fault.TooManyRequests, "too many anonymous users were created from this address; retry later")
		}
		c.accounts.anonymousLimit.Count(ctx)
		return records.Retry(func() (err error) {
			a, err = c.createAnonymous(int64(cmp.Or(settings.MaxAnonymousUsers, defaultMaxAnonymousUsers)))
			return err
		})
	}()
	if err != nil {
		return nil, err
	}
	return c.completeSignIn(a, destination{life: anonymousLifetime(ttl, life)})
}

func (c *Call) createAnonymous(limit int64) (*directory.Account, error) {
	ctx, app := c.Req.Context(), c.app()
	count, err := c.accounts.readAnonymousCount(ctx, app)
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
	marked, err := putOwned(anonymousMarkers.Absent(id.String()), &directory.Account{ID: id}, anonymousMarker{c.Now()})
	if err != nil {
		return nil, err
	}
	ch := c.newSignUp(id, account.Event{Anonymous: true, Profile: account.Profile{Username: anonymousPrefix + id.String()}}, directory.Fields{})
	ch.Add(records.Change(counted, marked))
	return ch.create()
}

// checkGuestMay returns an error unless guests can use one of the operations on a path. An upgrade
// is a sign-up, so it must not be possible in an application that has closed its registration.
func (c *Call) checkGuestMay(path []string, ops ...auth.Op) error {
	access, err := c.Directory.Access(c.Req.Context(), auth.Guest(), &c.Req.App.Application, c.app())
	if err != nil {
		return err
	}
	for _, op := range ops {
		if access.May(op, path) {
			return nil
		}
	}
	return fault.New(fault.ForbiddenOperation, "application does not allow guests to sign up with this method")
}

// checkCreateRule returns an error unless the create rule and the property protection of the users
// collection would let a guest create the user that results from applying patch to a.
func (c *Call) checkCreateRule(a *directory.Account, patch []byte) error {
	var tree string
	err := cluster.Read(c.Req.Context(), c.Cluster, a.App, func(v *storage.View) error {
		settings, _, err := storage.SettingsByName(v, a.App, users.rules.Collection)
		tree = strings.Clone(settings.Rules[entity.RuleCreate].Tree)
		if err == nil {
			_, err = model.Compile(&settings).CheckCreate(nil, patch)
		}
		return err
	})
	if err != nil || tree == "" {
		return err
	}
	r, err := rule.Decode(tree)
	if err != nil {
		return err
	}
	check := func(_ *storage.View, user *entity.Entity) (err error) {
		if user.JSON, err = new(jsontext.Merger).Merge(user.JSON, patch, nil); err != nil {
			return err
		}
		allowed, err := r.Matches(&rule.Caller{}, user, rule.Written)
		if err == nil && !allowed {
			err = fault.New(fault.ForbiddenOperation, "create rule of the users collection does not allow this sign-up")
		}
		return err
	}
	if a.Seq == 0 {
		return check(nil, &entity.Entity{ID: a.ID, JSON: []byte("{}")})
	}
	return c.Directory.ReadProfile(c.Req.Context(), a, check)
}

// serveUpgrade turns the calling anonymous user into a full user with an email address and a
// password.
func serveUpgrade(c *Call) (*wire.Response, error) {
	a, err := c.credentialOwner(false)
	if err != nil {
		return nil, err
	}
	args := wire.Args{Req: c.Req}
	u := account.Profile{Email: args.Get("email"), Username: args.Get("username")}
	password := args.Exact("password")
	switch {
	case args.Err != nil:
		return nil, args.Err
	case !a.Anonymous:
		return nil, bad("user is not anonymous")
	case u.Email == "" || password == "":
		return nil, bad("email and password are required")
	}
	if err := CheckEmail(u.Email); err != nil {
		return nil, err
	}
	if u.Username != "" {
		if err := CheckUsername(u.Username); err != nil {
			return nil, err
		}
	}
	if err := c.checkGuestMay([]string{users.rules.Collection}, auth.Post); err != nil {
		return nil, err
	}
	if err := c.accounts.mayRename(c.Req, a.App, a, u.Username, u.Email); err != nil {
		return nil, err
	}
	hash, err := c.accounts.hash(c.Req.Context(), a.App, password)
	if err != nil {
		return nil, err
	}
	if a, err = c.upgrade(a, account.Event{Kind: account.SignUp, Profile: u}, setSecret(a.App, a.ID, hash)); err != nil {
		return nil, err
	}
	return wire.Management("upgrade user").Field("data", upgradedUser{UUID: a.ID.String(), Username: a.Username, Email: a.Email, Activated: a.Activated}), nil
}

// upgradeWithProvider turns an anonymous user into a full user and applies the changes of a link.
func (c *Call) upgradeWithProvider(a *directory.Account, link *entity.IdentityLink, changes []command.RecordChange) error {
	if err := c.checkGuestMay([]string{"auth", link.Provider}, auth.Get, auth.Post); err != nil {
		return err
	}
	_, err := c.upgrade(a, providerSignUp(link, "", link.Email), records.Change(changes...))
	if fault.Is(err, fault.Duplicate) {
		return accountExists()
	}
	return err
}

// upgrade atomically removes a user's anonymous marker and stores the new credentials, under the
// same registration settings as any other sign-up.
func (c *Call) upgrade(a *directory.Account, e account.Event, credential command.Op) (*directory.Account, error) {
	t, err := c.signUpRules()
	if err != nil {
		return nil, err
	}
	if t.confirm && e.Profile.Email == "" {
		return nil, bad("application requires an email address, and the provider has not verified one")
	}
	marker, err := anonymousMarkers.Get(c.signInRecords(), a.App, a.ID.String())
	if err != nil {
		return nil, err
	}
	if !marker.Exists() {
		return nil, bad("user is not anonymous")
	}
	life, err := c.userTokenLifetime("")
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
	if e.Profile.Username = cmp.Or(e.Profile.Username, a.Username); e.Profile.Username == anonymousPrefix+a.ID.String() {
		e.Profile.Username = "user-" + a.ID.String()
		if taken, err := c.Directory.FindAccount(c.Req.Context(), a.App, e.Profile.Username); err != nil {
			return nil, err
		} else if taken != nil {
			e.Profile.Username = "user-" + entity.NewID().String()
		}
	}
	upgraded := *a
	upgraded.Email, upgraded.DeliveryEmail = e.Profile.Email, e.Profile.Email
	ch := c.newChange(&upgraded, e)
	ch.keyed = true
	ch.entity = func(next *account.State) (command.Op, error) {
		patch := withProfile(directory.Fields{}, next).JSON()
		return command.UpdateEntity{Rules: users.rules, Target: command.Target{ID: a.ID}, Patch: patch}, c.checkCreateRule(a, patch)
	}
	ch.Add(credential)
	ch.Add(command.ChangeRecords{Changes: []command.RecordChange{marker.Remove(), fenced}, Invalidate: true})
	if err := ch.commit(); err != nil {
		return nil, err
	}
	return c.Directory.Account(latest(c.Req.Context()), a.App, a.ID.String())
}
