package accounts

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/identity"
	"github.com/trellisdb/trellis/internal/legacyhash"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// invalidGrant returns the error for both an unknown user and a wrong password.
func invalidGrant() error {
	return fault.New(fault.InvalidGrant, "invalid username or password")
}

// SignIn authenticates an account by name (username, email address or UUID) and secret. kind
// specifies whether secret is a password or a PIN. SignIn returns an InvalidGrant error if the
// credentials are wrong or the account is disabled, not activated or not confirmed.
func (s *Accounts) SignIn(ctx context.Context, app entity.AppID, who string, kind byte, secret string) (*directory.Account, error) {
	if kind == entity.CredentialPin && !s.Config.PinSignIn {
		return nil, invalidGrant()
	}
	a, ok, err := s.VerifySecret(ctx, app, who, kind, secret)
	if err != nil {
		return nil, err
	}
	AuditAttempt(ctx, app, "password", a)
	if !ok {
		wire.AuditOf(ctx).SignIn.Failure = fault.InvalidGrant // The sign-in page responds without an error.
		return nil, invalidGrant()
	}
	return a, s.CheckCanSignIn(a)
}

// CheckCanSignIn returns an error if an account is disabled or not activated. It also returns an
// error, with status 403, for an admin user who has not completed a required email confirmation. An
// admin user with a pending address change may still sign in, because the new address may contain a
// typo or may have been set by an attacker, and the user would otherwise be locked out.
func (s *Accounts) CheckCanSignIn(a *directory.Account) error {
	// A session clears Confirmed by requesting another address, even if it then cancels the request.
	confirmed := a.Confirmed || (a.Activated && a.Proven)
	switch {
	case s.Directory.CanAlwaysSignIn(a):
	case a.App == entity.Management && s.Config.Registration.ConfirmAdmins && !confirmed && (a.DeliveryEmail == "" || casefold.Equal(a.Email, a.DeliveryEmail)):
		return &wire.OAuthError{Status: 403, Code: fault.InvalidGrant, Description: "User must be confirmed to authenticate"}
	case a.Disabled:
		return fault.New(fault.InvalidGrant, "user disabled")
	case !a.Activated:
		return fault.New(fault.InvalidGrant, "user not activated")
	}
	return nil
}

// VerifySecret looks up an account and compares secret with its password or PIN, depending on kind.
// It returns a TooManyRequests error after too many failures for one account or from one IP
// address. If the account is unknown, it takes the same time and returns a nil account.
func (s *Accounts) VerifySecret(ctx context.Context, app entity.AppID, who string, kind byte, secret string) (*directory.Account, bool, error) {
	a, err := s.Directory.FindAccount(ctx, app, who)
	if err != nil {
		return nil, false, err
	}
	var found directory.Account // The zero Account matches no secret.
	who = identity.Canonical(who)
	if a != nil {
		found, who = *a, a.ID.String() // Throttle by UUID so that the username and email address share one limit.
	}
	if kind == entity.CredentialPin {
		ok, err := s.verifyPin(ctx, app, who, &found, secret)
		return a, ok, err
	}
	ok, err := s.Passwords.Check(ctx, app, who, found.Password.Value, secret)
	if !ok && secret != "" {
		AuditAttempt(ctx, app, "password", a)
	}
	if err != nil || !ok {
		return a, ok, err
	}
	if legacyhash.Is(string(found.Password.Value)) {
		if err := s.upgradeHash(ctx, a, secret); err != nil {
			return a, true, err
		}
	}
	s.Passwords.Trust(ctx, app, who, a.Password.Value) // verifyPin trusts the address until the password changes.
	return a, true, nil
}

// upgradeHash replaces an imported legacy hash with a native one. password must be correct.
func (s *Accounts) upgradeHash(ctx context.Context, a *directory.Account, password string) error {
	hash, err := s.Passwords.Hash(ctx, password)
	if err != nil {
		return err
	}
	set := SetSecret(a.App, a.ID, command.Credential{Kind: entity.CredentialPassword, Value: hash})
	set.Expect = a.Password.Value
	_, err = cluster.Run(ctx, s.Cluster, command.Unrestricted(), command.Command{App: a.App, Time: time.Now().UnixMilli(), Op: set})
	if err == nil {
		a.Password.Value = hash
		return nil
	}
	// A failed write must not prevent the sign-in. If the hash was replaced nevertheless, adopt it
	// for the same password, because the replacement would otherwise count as a password change.
	current, err := s.Directory.FindAccount(Latest(ctx), a.App, a.ID.String())
	if err != nil {
		return err
	}
	if current == nil {
		return nil
	}
	same, err := s.Passwords.Is(ctx, current.Password.Value, password)
	if same {
		a.Password.Value = current.Password.Value
	}
	return err
}

const (
	maxPinAddresses = 8  // maximum length of pinState.Addresses
	maxPinGuessers  = 32 // maximum length of pinState.Guessers
	firstPinGuesses = 2  // wrong PINs of one IP address that count in pinState.First; too few to lock it

	// pinDecay is the time without a failure or a lockout after which a pinCounter forgets one
	// failure. It equals the longest lockout, so waiting for it yields no more guesses than guessing.
	pinDecay = 2 * maxLockout
	// maxPinFailures is the count from which decay starts. Every counter has reached its longest
	// lockout at this count.
	maxPinFailures = 15
)

// pinState is the value of the sign-in record that limits guesses of a user's PIN.
type pinState struct {
	Set       int64      `json:"set"`       // time at which the PIN was set, in Unix milliseconds
	Addresses []string   `json:"addresses"` // hashes of the IP addresses that sent this PIN
	Guessers  []string   `json:"guessers"`  // hash of the site of each recent failure in First
	Known     pinCounter `json:"known"`     // attempts from addresses that have signed in before
	First     pinCounter `json:"first"`     // first attempts of any other address
	Others    pinCounter `json:"others"`
}

type pinCounter struct {
	Failures    int   `json:"failures"`
	LockedUntil int64 `json:"locked"` // in Unix milliseconds
	Last        int64 `json:"last"`   // time of the last failure, in Unix milliseconds
}

// fail applies the decay since the previous failure, and counts another one.
func (c *pinCounter) fail(lockout func(int) time.Duration, now time.Time) {
	if periods := int(now.Sub(time.UnixMilli(max(c.Last, c.LockedUntil))) / pinDecay); periods > 0 {
		c.Failures = max(0, min(c.Failures, maxPinFailures)-periods)
	}
	c.Last = now.UnixMilli()
	countFailure(&c.Failures, &c.LockedUntil, lockout, now)
}

// attempt counts a guess, and reports whether it is accepted. from and site are the hashes of the
// client's IP address and of its site. attempt does not modify the slices of p in place.
//
// First and Others divide the guesses that one counter would allow: First gets the odd ones, and
// Others the even ones. A single site can therefore lock only Others, and the total rate is that
// of one counter. A right PIN cancels only two failures, because each sign-in of the owner would
// otherwise allow another series of guesses.
func (p *pinState) attempt(from, site string, known, right bool, now time.Time) bool {
	counter, lockout := &p.Known, lockoutAfter
	otherGuessers := slices.DeleteFunc(slices.Clone(p.Guessers), func(hash string) bool { return hash == site })
	switch {
	case known:
	case len(p.Guessers)-len(otherGuessers) < firstPinGuesses:
		counter, lockout = &p.First, func(n int) time.Duration { return lockoutAfter(2*n-1) + lockoutAfter(2*n) }
	default:
		counter, lockout = &p.Others, func(n int) time.Duration { return lockoutAfter(2*n) + lockoutAfter(2*n+1) }
	}
	switch {
	case now.UnixMilli() < counter.LockedUntil:
		return false
	case right:
		counter.Failures = max(0, counter.Failures-2)
		p.Guessers = otherGuessers
		if !slices.Contains(p.Addresses, from) {
			p.Addresses = prepend(from, p.Addresses, maxPinAddresses)
		}
	default:
		counter.fail(lockout, now)
		if counter == &p.First {
			p.Guessers = prepend(site, p.Guessers, maxPinGuessers)
		}
	}
	return right
}

// prepend returns a new list of at most limit items that starts with item and continues with list.
func prepend(item string, list []string, limit int) []string {
	return append([]string{item}, list[:min(len(list), limit-1)]...)
}

// verifyPin reports whether pin is the PIN of a, which is zero for an unknown account. A lockout
// looks like a wrong PIN, and every attempt proposes the same kind of command, so that neither the
// response nor a rejected command reveals the account or the PIN.
func (s *Accounts) verifyPin(ctx context.Context, app entity.AppID, who string, a *directory.Account, pin string) (ok bool, err error) {
	ip := auth.AddressOf(ctx).Unmap()
	hashPrefix := func(bits int) string {
		return saltedHash(a.ID, netip.PrefixFrom(ip, min(ip.BitLen(), bits)).Masked().String())[:16]
	}
	from, site := hashPrefix(64), hashPrefix(48) // Stored forms of fairshare.Address and fairshare.Site.
	err = records.Retry(func() error {
		record, err := pinRecords.Get(records.Latest(ctx, s.Cluster), app, a.ID.String())
		stored, set, pinErr := s.Pin(Latest(ctx), app, a.ID)
		if err := cmp.Or(err, pinErr); err != nil {
			return err
		}
		state := record.Value
		if state.Set != set { // The known addresses may belong to a previous holder of the account.
			state = pinState{Set: set}
		}
		known := slices.Contains(state.Addresses, from) || s.Passwords.Trusts(ctx, app, who, a.Password.Value)
		key := fmt.Sprint(set, " ", strings.TrimSpace(who)) // The throttle also starts again with each PIN.
		if known {
			s.Passwords.PINs.Trust(ctx, app, key, nil)
		}
		ok, err = s.Passwords.PINs.Try(ctx, app, key, func() (bool, error) {
			right := state.attempt(from, site, known, stored != "" && auth.SecretsEqual(stored, pin), time.Now())
			change, err := PutOwned(record, a, state)
			if err == nil {
				change.CheckOnly = stored == "" || reflect.DeepEqual(state, record.Value)
				_, err = s.Do(ctx, app, records.Change(change))
			}
			return right, err
		})
		return err
	})
	return ok, err
}

// Pin returns a user's PIN, or "" if the user has none, and the time at which it was set.
func (s *Accounts) Pin(ctx context.Context, app entity.AppID, user entity.ID) (pin string, set int64, err error) {
	var sealed entity.Credential
	err = cluster.Read(ctx, s.Cluster, app, func(v *storage.View) (err error) {
		sealed, _, err = tables.Credentials.In(app).Of(user).Get(v, entity.CredentialPin)
		return err
	})
	if err != nil {
		return "", 0, err
	}
	if len(sealed.Value) == 0 {
		return "", 0, nil
	}
	plain, err := s.Directory.Open(user, entity.CredentialPin, sealed.Value)
	return string(plain), sealed.Changed, err
}

// ApplicationSignIn returns the current sign-in settings of the request's application.
func (c *Call) ApplicationSignIn() (directory.SignInSettings, error) {
	app, err := c.Directory.ApplicationByID(c.Req.Context(), c.Req.App.ID)
	if err != nil {
		return directory.SignInSettings{}, err
	}
	return app.SignIn, nil
}

// SignInSettings returns the settings of the request's application. Administrators can use both
// passkeys and emailed codes.
func (c *Call) SignInSettings() (directory.SignInSettings, error) {
	if c.Req.App == nil {
		return directory.SignInSettings{EmailCode: true, Passkeys: &directory.PasskeySettings{}}, nil
	}
	return c.ApplicationSignIn()
}
