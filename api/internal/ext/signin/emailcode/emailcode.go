package emailcode

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/activation"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	// tokenParam is the parameter that carries the token returned by the request for a code.
	tokenParam = "email_token"

	// A code belongs to a time step, and is valid for emailCodeSteps steps including that one.
	emailCodeStep     = 5 * time.Minute
	emailCodeSteps    = 3
	emailCodeLifetime = (emailCodeSteps - 1) * emailCodeStep // minimum lifetime

	// Short codes are rejected while an account has had maxGuesses wrong codes within guessWindow.
	// From longCodeGuesses on, emails contain a code that is too long to guess and is exempt from
	// that limit, so that wrong guesses cannot lock the owner out.
	maxGuesses      = 10
	longCodeGuesses = 5
	guessWindow     = 24 * time.Hour
)

// emailCodeState is the value of the sign-in record that limits an account's emailed codes.
type emailCodeState struct {
	Generation string  `json:"generation,omitempty"` // changes when a code is used
	Failures   []int64 `json:"failures,omitempty"`   // times of the recent wrong codes, in Unix milliseconds
}

// emailCodes derives an account's short and long code for the time step that contains the given
// time. A request for a code therefore stores nothing, and cannot invalidate a code already sent.
func emailCodes(key auth.Key, a *directory.Account, generation string, at time.Time) (short, long string) {
	mac := hmac.New(sha256.New, key[:])
	mac.Write(fmt.Appendf(nil, "%d %s %q %s %q %d", a.App, a.ID.String(), a.DeliveryEmail, accounts.CredentialState(a), generation, at.UnixMilli()/emailCodeStep.Milliseconds()))
	sum := mac.Sum(nil)
	return fmt.Sprintf("%08d", binary.BigEndian.Uint64(sum)%100_000_000), fmt.Sprintf("%x", sum[8:18])
}

// matchesEmailCode reports whether a normalized code is valid at the given time.
func (s *service) matchesEmailCode(a *directory.Account, state *emailCodeState, code string, now time.Time) (right bool) {
	for _, key := range s.keys {
		for age := range time.Duration(emailCodeSteps) {
			short, long := emailCodes(key, a, state.Generation, now.Add(-age*emailCodeStep))
			right = right || auth.SecretsEqual(long, code) || (len(state.Failures) < maxGuesses && auth.SecretsEqual(short, code))
		}
	}
	return right
}

// checkEnabled returns an error unless the request may sign in with an emailed code.
func checkEnabled(c *accounts.Call) error {
	settings, err := c.SignInSettings()
	if err != nil {
		return err
	}
	if !settings.EmailCode {
		return fault.New(fault.ForbiddenOperation, "sign-in by emailed code is not enabled; set emailCode in the application's sign_in_settings")
	}
	return nil
}

// readAddressee returns the account that can sign in with a code sent to address, or nil, and its
// state. It makes the same reads in either case.
func readAddressee(c *accounts.Call, address string) (a *directory.Account, r records.Record[emailCodeState], err error) {
	if a, err = c.Directory.FindAccount(accounts.Latest(c.Req.Context()), c.AppNumber(), address); err != nil {
		return nil, r, err
	}
	if a != nil && !acceptsCodeAt(c, a, address) {
		a = nil
	}
	r, err = emailCodeRecords.Get(c.SignInRecords(), c.AppNumber(), activation.AccountID(a).String())
	r.Value.Failures = slices.DeleteFunc(r.Value.Failures, func(at int64) bool { return at < c.Now()-guessWindow.Milliseconds() })
	return a, r, err
}

// acceptsCodeAt reports whether a may sign in with a code that is sent to address.
func acceptsCodeAt(c *accounts.Call, a *directory.Account, address string) bool {
	return !a.Superuser() && casefold.Equal(a.DeliveryEmail, address) && c.Accounts.CheckCanSignIn(a) == nil
}

// serveRequestEmailCode emails a sign-in code. The response does not depend on whether the account
// exists.
func (s *service) serveRequestEmailCode(c *accounts.Call) (*wire.Response, error) {
	args := wire.Args{Req: c.Req}
	address := args.Get("email")
	if args.Err != nil {
		return nil, args.Err
	}
	token, err := s.send(c, address, accounts.Destination{})
	data := emailChallenge{EmailToken: token, ExpiresIn: int(emailCodeLifetime.Seconds())}
	return wire.Management("send sign-in code").Field("data", data).Header("Cache-Control", "no-store"), err
}

// send emails a code, unless the address is unknown or a limit is exceeded. In every case,
// it proposes one command and returns an email_token.
func (s *service) send(c *accounts.Call, address string, to accounts.Destination) (string, error) {
	if err := checkEnabled(c); err != nil {
		return "", err
	}
	if err := c.Directory.Respell(c.Req.Context(), c.AppNumber(), &address); err != nil {
		return "", err
	}
	if len(address) > 254 || !auth.IsPlausibleEmail(address) {
		return "", fault.New(fault.IllegalArgument, "email must be an email address").WithProperty("email")
	}
	a, record, err := readAddressee(c, address)
	state := record.Value
	if err != nil {
		return "", err
	}
	ctx, o := c.Req.Context(), c.Outbox()
	c.Recovery = true
	// The throttle's key includes the client, so that one client cannot throttle another. The mail
	// limits bound the total for the recipient.
	throttled := c.Accounts.MailThrottle.Count(ctx, c.AppNumber(), fmt.Sprint("code ", fairshare.Site(auth.AddressOf(ctx)), " ", accounts.MailboxOf(address)))
	if a != nil && throttled != nil {
		activation.LogUnsent(c, a.ID, throttled)
	} else if a != nil {
		code, long := emailCodes(s.keys[0], a, state.Generation, time.Now())
		if len(state.Failures) >= longCodeGuesses {
			code = long
		}
		o.Send(accounts.EmailKey(a, "sign-in-code"), []accounts.Recipient{accounts.OwnerAt(a, a.DeliveryEmail)}, map[string]string{"code": code})
	}
	if err := o.Flush(); fault.Is(err, fault.TooManyRequests) && c.HidesRejection() {
		activation.LogUnsent(c, activation.AccountID(a), err)
	} else if err != nil {
		return "", err
	}
	if err := c.PadRecovery(); err != nil {
		return "", err
	}
	return c.Accounts.SealChallenge(c.AppNumber(), "email code "+to.Purpose(), emailCodeLifetime, address)
}

func badEmailCode() error { return fault.New(fault.InvalidGrant, "invalid or expired code") }

// signIn signs in with the request's email_token and code.
func (s *service) signIn(c *accounts.Call, to accounts.Destination) (*wire.Response, error) {
	args := wire.Args{Req: c.Req}
	token := args.Get(tokenParam)
	code := args.Get("code")
	enabledErr := checkEnabled(c)
	if err := cmp.Or(args.Err, enabledErr); err != nil {
		return nil, err
	}
	if token == "" {
		return nil, accounts.OAuthError(fault.New(fault.InvalidGrant, "missing parameter %s, which the request for the code returns", tokenParam))
	}
	c.StartAttempt("email_code")
	var address string
	if _, ok := c.Accounts.UnsealChallenge(c.AppNumber(), "email code "+to.Purpose(), token, &address); !ok || code == "" {
		return nil, accounts.OAuthError(badEmailCode())
	}
	// The limit of each account does not stop a client that tries many accounts.
	if err := s.guesses.Check(c.Req.Context()); err != nil {
		return nil, err
	}
	var a *directory.Account
	err := records.Retry(func() (err error) {
		a, err = s.useEmailCode(c, address, accounts.NormalizeCode(code))
		return err
	})
	if fault.Is(err, fault.TooManyRequests) { // Conflicts would reveal that the account exists.
		err = badEmailCode()
	}
	if fault.Is(err, fault.InvalidGrant) {
		s.guesses.Count(c.Req.Context())
	}
	if err != nil {
		return nil, accounts.OAuthError(err)
	}
	to.NeedsFactor = !a.Proven // Only its second factor exempts such an account from the claim.
	return c.CompleteSignIn(a, to)
}

// useEmailCode verifies and uses up a code. Like useCode, it reports the result only after a
// compare-and-swap has recorded the attempt.
func (s *service) useEmailCode(c *accounts.Call, address, code string) (*directory.Account, error) {
	ctx, now := c.Req.Context(), time.Now()
	a, record, err := readAddressee(c, address)
	if err != nil {
		return nil, err
	}
	accounts.AuditAttempt(ctx, c.AppNumber(), "email_code", a)
	state := record.Value
	owner := cmp.Or(a, &directory.Account{})
	right := s.matchesEmailCode(owner, &state, code, now) && a != nil
	if right {
		state.Generation = entity.NewID().String()
	} else {
		state.Failures = append(state.Failures, now.UnixMilli())
	}
	record.Expires = now.Add(guessWindow).UnixMilli()
	change, putErr := accounts.PutOwned(record, owner, state)
	factor, err := accounts.FactorRecords.Get(c.SignInRecords(), c.AppNumber(), owner.ID.String())
	if err := cmp.Or(putErr, err); err != nil {
		return nil, err
	}
	// An account with a second factor is not claimed, because the code alone does not sign in to it.
	claims := right && !a.Proven && !factor.Exists()
	// Every attempt starts with the same kind of command, so that its rejection reveals nothing.
	attempt := change
	attempt.CheckOnly = claims || a == nil || len(state.Failures) > maxGuesses
	if _, err := c.Accounts.Do(ctx, c.AppNumber(), records.Change(attempt)); err != nil {
		return nil, err
	}
	if !right {
		return nil, badEmailCode()
	}
	if claims {
		return claim(c, a, records.Change(change, factor.Unchanged()))
	}
	return a, nil
}
