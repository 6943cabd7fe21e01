package accounts

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pquerna/otp"
	"github.com/pquerna/otp/hotp"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	totpPeriod         = 30 // length of a time step, in seconds
	recoveryCodeCount  = 10
	recoveryCodeLength = 16 // in base32 characters, which gives 80 random bits

	// After freeAttempts consecutive wrong codes, one-time codes are rejected for firstLockout. The
	// time doubles with each further wrong code, up to maxLockout.
	freeAttempts = 5
	firstLockout = time.Minute
	maxLockout   = 12 * time.Hour
)

// FactorState is the value of the sign-in record of a second factor. The record's sealed field
// holds the TOTP secret.
type FactorState struct {
	LastStep    int64    `json:"step"`               // time step of the last accepted code
	Failures    int      `json:"failures,omitempty"` // number of consecutive wrong codes
	LockedUntil int64    `json:"locked,omitempty"`   // in Unix milliseconds
	Recovery    []string `json:"recovery"`           // hashes of the unused recovery codes

	// Wrong codes within sessions count separately, so that a stolen token cannot prevent a sign-in.
	// From freeAttempts on, each one also revokes its session. A sign-in does not reset the count.
	SessionFailures     int   `json:"sessionFailures,omitempty"`
	SessionsLockedUntil int64 `json:"sessionsLocked,omitempty"`
}

// ReadFactor returns the record of an account's second factor, which may not exist.
func (c *Call) ReadFactor(a *directory.Account) (records.Record[FactorState], error) {
	return FactorRecords.Get(c.SignInRecords(), a.App, a.ID.String())
}

// InvalidCode returns the error for a one-time code that is wrong or already used.
func InvalidCode() error { return fault.New(fault.MFAInvalidCode, "invalid or already used code") }

// NormalizeCode removes the separators from a code and converts it to lowercase.
func NormalizeCode(code string) string {
	return strings.ToLower(strings.NewReplacer(" ", "", "-", "").Replace(code))
}

// MatchStep returns the time step, later than after, for which code is valid. It allows a clock
// difference of one step (RFC 6238, section 5.2).
func MatchStep(secret, code string, now time.Time, after int64) (step int64, ok bool) {
	current := now.Unix() / totpPeriod
	for step = current + 1; step >= current-1 && step > after; step-- {
		// #nosec G115 -- the step is positive
		if ok, err := hotp.ValidateCustom(code, uint64(step), secret, hotp.ValidateOpts{Digits: otp.DigitsSix, Algorithm: otp.AlgorithmSHA1}); ok && err == nil {
			return step, true
		}
	}
	return 0, false
}

// NewRecoveryCodes returns a set of recovery codes and their hashes.
func NewRecoveryCodes(owner entity.ID) (codes, hashes []string) {
	for range recoveryCodeCount {
		code := strings.ToLower(rand.Text()[:recoveryCodeLength])
		codes = append(codes, fmt.Sprintf("%s-%s-%s-%s", code[:4], code[4:8], code[8:12], code[12:]))
		hashes = append(hashes, saltedHash(owner, code))
	}
	return codes, hashes
}

func saltedHash(owner entity.ID, code string) string {
	sum := sha256.Sum256(append(owner[:], code...))
	return base64.RawStdEncoding.EncodeToString(sum[:])
}

// attempt checks a normalized one-time code and updates the state. It returns an error, without
// checking the code, during a lockout.
func (f *FactorState) attempt(secret, code string, inSession bool, now time.Time) (bool, error) {
	failures := &f.Failures
	lockedUntil := &f.LockedUntil
	if inSession {
		failures = &f.SessionFailures
		lockedUntil = &f.SessionsLockedUntil
	}
	if wait := *lockedUntil - now.UnixMilli(); wait > 0 {
		return false, fault.New(fault.TooManyRequests, "too many wrong codes; retry in %d seconds or use a recovery code", wait/1000+1)
	}
	if step, ok := MatchStep(secret, code, now, f.LastStep); ok {
		f.LastStep = step
		*failures = 0
		*lockedUntil = 0
		return true, nil
	}
	countFailure(failures, lockedUntil, lockoutAfter, now)
	return false, nil
}

// lockoutAfter returns the lockout that follows a number of wrong codes or PINs.
func lockoutAfter(failures int) time.Duration {
	if failures < freeAttempts {
		return 0
	}
	return min(firstLockout<<min(failures-freeAttempts, 16), maxLockout)
}

// countFailure counts a wrong code or PIN, and starts the lockout for the new count, if any.
func countFailure(failures *int, lockedUntil *int64, lockout func(int) time.Duration, now time.Time) {
	*failures++
	if d := lockout(*failures); d > 0 {
		*lockedUntil = now.Add(d).UnixMilli()
	}
}

// useCode verifies and uses up a one-time code or a recovery code, atomically with the changes in
// onSuccess. The caller must have verified a first factor or a session, because wrong codes lock
// the factor. It must call useCode through records.Retry.
//
// The result is reported only after a compare-and-swap has recorded the attempt, so concurrent
// guesses on any nodes count one by one. Recovery codes are too long to guess. They are exempt from
// the lockout, so that an attacker who has the password cannot lock the owner out.
func (c *Call) useCode(a *directory.Account, code string, inSession bool, onSuccess ...command.RecordChange) (err error) {
	defer func() {
		c.auditCode(a, err)
		if err == nil {
			c.Evidence |= account.SecondFactor
		}
	}()
	record, err := c.ReadFactor(a)
	if err != nil {
		return err
	}
	if !record.Exists() {
		return InvalidCode()
	}
	state, right := record.Value, true
	code = NormalizeCode(code)
	if len(code) == recoveryCodeLength {
		i := slices.Index(state.Recovery, saltedHash(a.ID, code))
		if i < 0 {
			return InvalidCode()
		}
		state.Recovery = slices.Delete(state.Recovery, i, i+1)
		state.Failures = 0
		state.LockedUntil = 0
		if inSession {
			state.SessionFailures, state.SessionsLockedUntil = 0, 0
		}
	} else {
		secret, err := record.Open(c.Directory)
		if err != nil {
			return err
		}
		if right, err = state.attempt(string(secret), code, inSession, time.Now()); err != nil {
			return err
		}
	}
	change, err := PutOwned(record, a, state)
	if err != nil {
		return err
	}
	op := records.Change(change)
	if right {
		op.Changes = append(op.Changes, onSuccess...)
	}
	var revoke []command.Op
	if inSession { // Also read for a right code, so that a failed read reveals nothing.
		token, err := c.Accounts.ReadAccessToken(c.Req.Context(), c.Req.Principal.Token)
		if err != nil {
			return err
		}
		if state.SessionFailures >= freeAttempts {
			revoke = append(revoke, command.RevokeToken{Hash: token.Hash})
		}
	}
	// Ignore the request's idempotency key, because a replayed outcome would not count the attempt.
	if _, err := c.Accounts.Do(c.Req.Context(), a.App, FollowedBy(op, revoke)); err != nil {
		return err
	}
	if right {
		return nil
	}
	return InvalidCode()
}
