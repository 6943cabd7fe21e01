package accounts

import (
	"cmp"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/trellisdb/trellis/api/internal/auth"
	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/api/internal/records"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
)

const (
	emailTokenParam = "email_token"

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
	mac.Write(fmt.Appendf(nil, "%d %s %q %s %q %d", a.App, a.ID.String(), a.DeliveryEmail, credentialState(a), generation, at.UnixMilli()/emailCodeStep.Milliseconds()))
	sum := mac.Sum(nil)
	return fmt.Sprintf("%08d", binary.BigEndian.Uint64(sum)%100_000_000), fmt.Sprintf("%x", sum[8:18])
}

// matchesEmailCode reports whether a normalized code is valid at the given time.
func (s *Accounts) matchesEmailCode(a *directory.Account, state *emailCodeState, code string, now time.Time) (right bool) {
	for _, key := range s.codeKeys {
		for age := range time.Duration(emailCodeSteps) {
			short, long := emailCodes(key, a, state.Generation, now.Add(-age*emailCodeStep))
			right = right || auth.SecretsEqual(long, code) || len(state.Failures) < maxGuesses && auth.SecretsEqual(short, code)
		}
	}
	return right
}

func (c *Call) checkEmailCodeEnabled() error {
	settings, err := c.signInSettings()
	if err == nil && !settings.EmailCode {
		err = fault.New(fault.ForbiddenOperation, "sign-in by emailed code is not enabled; set emailCode in the application's sign_in_settings")
	}
	return err
}

// readAddressee returns the account that can sign in with a code sent to address, or nil, and its
// state. It makes the same reads in either case.
func (c *Call) readAddressee(address string) (a *directory.Account, r records.Record[emailCodeState], err error) {
	if a, err = c.Directory.FindAccount(latest(c.Req.Context()), c.app(), address); err != nil {
		return nil, r, err
	}
	if a != nil && (a.Superuser() || !keys.SameFold(a.DeliveryEmail, address) || c.accounts.checkCanSignIn(a) != nil) {
		a = nil
	}
	r, err = emailCodeRecords.Get(c.signInRecords(), c.app(), accountID(a).String())
	r.Value.Failures = slices.DeleteFunc(r.Value.Failures, func(at int64) bool { return at < c.Now()-guessWindow.Milliseconds() })
	return a, r, err
}

// serveRequestEmailCode emails a sign-in code. The response does not depend on whether the account
// exists.
func serveRequestEmailCode(c *Call) (*wire.Response, error) {
	args := wire.Args{Req: c.Req}
	address := args.Get("email")
	if args.Err != nil {
		return nil, args.Err
	}
	token, err := c.sendEmailCode(address, destination{})
	data := emailChallenge{EmailToken: token, ExpiresIn: int(emailCodeLifetime.Seconds())}
	return wire.Management("send sign-in code").Field("data", data).Header("Cache-Control", "no-store"), err
}

// sendEmailCode emails a code, unless the address is unknown or a limit is exceeded. In every case,
// it proposes one command and returns an email_token.
func (c *Call) sendEmailCode(address string, to destination) (string, error) {
	if err := c.checkEmailCodeEnabled(); err != nil {
		return "", err
	}
	if len(address) > 254 || !auth.IsPlausibleEmail(address) {
		return "", bad("email must be an email address")
	}
	a, record, err := c.readAddressee(address)
	state := record.Value
	if err != nil {
		return "", err
	}
	ctx, o := c.Req.Context(), c.Outbox()
	c.recovery = true
	// The throttle's key includes the client, so that one client cannot throttle another. The mail
	// limits bound the total for the recipient.
	if c.accounts.mailThrottle.Count(ctx, c.app(), fmt.Sprint("code ", auth.AddressOf(ctx), " ", mailboxOf(address))) == nil && a != nil {
		code, long := emailCodes(c.accounts.codeKeys[0], a, state.Generation, time.Now())
		if len(state.Failures) >= longCodeGuesses {
			code = long
		}
		o.send(emailKey(a, "sign-in-code"), []Recipient{{Address: a.DeliveryEmail}}, map[string]string{"code": code})
	}
	if o.err != nil && (!fault.Is(o.err, fault.TooManyRequests) || !c.hidesRejection()) {
		return "", o.err
	} else if o.err != nil {
		c.logUnsent(accountID(a), o.err)
	}
	if _, err := c.accounts.do(ctx, c.app(), followedBy(command.RevokeToken{}, o.ops)); err != nil {
		return "", err
	}
	return c.accounts.sealChallenge(c.app(), "email code "+to.purpose(), emailCodeLifetime, address)
}

// followedBy returns the command that runs first atomically with any other commands.
func followedBy(first command.Op, then []command.Op) command.Op {
	if len(then) == 0 {
		return first
	}
	return command.Together{First: first, Then: then}
}

func badEmailCode() error { return fault.New(fault.InvalidGrant, "invalid or expired code") }

// emailCodeSignIn signs in with the request's email_token and code.
func (c *Call) emailCodeSignIn(to destination) (*wire.Response, error) {
	args := wire.Args{Req: c.Req}
	token, code := args.Get(emailTokenParam), args.Get("code")
	if err := cmp.Or(args.Err, c.checkEmailCodeEnabled()); err != nil {
		return nil, err
	}
	if token == "" {
		return nil, oauth(fault.New(fault.InvalidGrant, "missing parameter %s, which the request for the code returns", emailTokenParam))
	}
	c.startAttempt("email_code")
	var address string
	if _, ok := c.accounts.unsealChallenge(c.app(), "email code "+to.purpose(), token, &address); !ok || code == "" {
		return nil, oauth(badEmailCode())
	}
	var a *directory.Account
	err := records.Retry(func() (err error) {
		a, err = c.useEmailCode(address, normalizeCode(code))
		return err
	})
	if fault.Is(err, fault.TooManyRequests) { // Conflicts would reveal that the account exists.
		err = badEmailCode()
	}
	if err != nil {
		return nil, oauth(err)
	}
	return c.completeSignIn(a, to)
}

// useEmailCode verifies and uses up a code. Like useCode, it reports the result only after a
// compare-and-swap has recorded the attempt.
func (c *Call) useEmailCode(address, code string) (*directory.Account, error) {
	ctx, now := c.Req.Context(), time.Now()
	a, record, err := c.readAddressee(address)
	if err != nil {
		return nil, err
	}
	auditAttempt(ctx, c.app(), "email_code", a)
	state := record.Value
	right := c.accounts.matchesEmailCode(cmp.Or(a, &directory.Account{}), &state, code, now) && a != nil
	switch {
	case right:
		state.Generation = entity.NewID().String()
	case a == nil || len(state.Failures) >= maxGuesses:
		_, err := c.accounts.do(ctx, c.app(), command.RevokeToken{}) // This no-op takes as long as recording an attempt.
		return nil, cmp.Or(err, badEmailCode())
	default:
		state.Failures = append(state.Failures, now.UnixMilli())
	}
	record.Expires = now.Add(guessWindow).UnixMilli()
	change, err := putOwned(record, a, state)
	if err != nil {
		return nil, err
	}
	if right && !a.Proven {
		// An account with a second factor is not claimed, because the code alone does not sign in to it.
		if factor, err := c.readFactor(a); err != nil {
			return nil, err
		} else if !factor.Exists() {
			return c.claim(a, records.Change(change))
		}
	}
	if _, err := c.accounts.do(ctx, a.App, records.Change(change)); err != nil || !right {
		return nil, cmp.Or(err, badEmailCode())
	}
	return a, nil
}

// claim gives an account to the recipient of a code, which the command use marks as used. It
// returns the updated account.
func (c *Call) claim(a *directory.Account, use command.Op) (*directory.Account, error) {
	ctx, ops := c.Req.Context(), []command.Op{use}
	// Store a random password, because a recent session could otherwise take the password's place.
	if len(a.Password.Value) > 0 {
		hash, err := c.accounts.passwords.Hash(ctx, rand.Text())
		if err != nil {
			return nil, err
		}
		ops = append(ops, setSecret(a.App, a.ID, command.Credential{Kind: entity.CredentialPassword, Value: hash}))
	}
	ch := c.newChange(a, account.Event{Kind: account.Recover, Evidence: account.Mailbox, Address: a.DeliveryEmail})
	ch.ops = ops
	if err := ch.commit(); err != nil {
		return nil, err
	}
	claimed, err := c.Directory.FindAccount(latest(ctx), a.App, a.ID.String())
	if err != nil || claimed == nil || claimed.Seq != a.Seq || !claimed.Proves(a.DeliveryEmail) {
		return nil, cmp.Or(err, badEmailCode())
	}
	return claimed, nil
}
