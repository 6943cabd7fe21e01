package accounts

import (
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/storage/entity"
)

// recentSignIn is the time after a sign-in during which an account that has neither a password nor
// a second factor can make sensitive changes.
const recentSignIn = 10 * time.Minute

// IsOwner reports whether the request is authenticated as account a.
func (c *Call) IsOwner(a *directory.Account) bool {
	switch caller := c.Req.Principal.Identity(); {
	case a == nil:
		return false
	case a.App == entity.Management:
		return caller == auth.AdminIdentity(a.ID)
	default:
		return a.App == c.AppNumber() && caller == auth.UserIdentity(c.Req.App.ID, a.ID)
	}
}

// PathUser returns the name of the user in the path. It replaces "me" with the caller's UUID if the
// caller is a user of the application.
func (c *Call) PathUser() string {
	if user, ok := c.Req.User(); ok && strings.EqualFold(c.Who, "me") {
		return user.String()
	}
	return c.Who
}

// CredentialOwner returns the account named in the path of a route that manages credentials. The
// caller must be that account. If allowAdmin is set, the caller can also be the superuser or, for
// an application user, have full access to the application. Path permissions never grant access.
func (c *Call) CredentialOwner(allowAdmin bool) (a *directory.Account, err error) {
	a, admin := c.Admin, c.Req.Principal.Kind == auth.Superuser
	if c.Req.App != nil {
		admin = c.Req.Access.Everything()
		if a, err = c.Directory.FindAccount(c.Req.Context(), c.AppNumber(), c.PathUser()); err != nil {
			return nil, err
		}
	}
	switch {
	case c.IsOwner(a):
	case !admin || !allowAdmin:
		return nil, route.NotAccountOwner()
	case a == nil:
		return nil, fault.New(fault.ServiceResourceNotFound, "Service resource not found")
	}
	return a, nil
}

// RequireRecentAuth returns an error unless the caller is account a and proves it again, so that a
// stolen access token is not enough for a sensitive change. The proof is the mfa_code parameter if
// the account has a second factor, otherwise the password parameter if it has a password, and
// otherwise a session that started within recentSignIn. Refreshing a token does not restart its
// session. If the verification replaces a legacy password hash, a receives the new hash.
func (c *Call) RequireRecentAuth(a *directory.Account) error {
	if !c.IsOwner(a) {
		return route.NotAccountOwner()
	}
	if a.Anonymous {
		return anonymousError("add credentials")
	}
	enrolled, err := c.requireCode(a)
	if err != nil {
		return err
	}
	if enrolled {
		c.Evidence |= account.Credential // Within a session, the code takes the place of the password.
		return nil
	}
	if len(a.Password.Value) == 0 {
		recent, err := c.CheckRecentSignIn(a)
		if err != nil {
			return err
		}
		if !recent {
			return fault.New(fault.ReauthRequired, "this change requires a recent sign-in; sign in again")
		}
		return nil
	}
	password, err := c.Req.Param("password")
	if err != nil {
		return err
	}
	if password == "" {
		return fault.New(fault.ReauthRequired, "this change requires the password parameter")
	}
	right, err := c.CheckPassword(a, password)
	if err != nil {
		return err
	}
	if !right {
		return WrongPassword()
	}
	return nil
}

// requireCode reports whether an account has a second factor. If so, it verifies and uses up the
// request's mfa_code parameter.
func (c *Call) requireCode(a *directory.Account) (enrolled bool, err error) {
	factor, err := c.ReadFactor(a)
	if err != nil {
		return false, err
	}
	if !factor.Exists() {
		return false, nil
	}
	args := wire.Args{Req: c.Req}
	code := args.Get(MFACodeParam)
	switch {
	case args.Err != nil:
		return true, args.Err
	case code == "":
		return true, fault.New(fault.MFARequired, "account has a second factor, so this change requires the mfa_code parameter")
	}
	return true, records.Retry(func() error { return c.useCode(a, code, c.IsOwner(a)) })
}

// CheckPasswordChange requires the second factor for a password change that is authorized by the
// old password, unless the request belongs to one of the account's sessions.
func (c *Call) CheckPasswordChange(a *directory.Account) error {
	if c.IsOwner(a) {
		return nil
	}
	_, err := c.requireCode(a)
	return err
}

// RecheckBasicAuth verifies the request's Basic credentials again. A handler that issues a token
// for them must call it after reading the account, which may already have a new password.
func (c *Call) RecheckBasicAuth() error {
	_, err := c.Directory.Authenticate(Latest(c.Req.Context()), directory.Credentials{Authorization: c.Req.Header("Authorization")})
	return err
}

// Reauthenticated is the evidence of a challenge that was issued, at the same revision, to a caller
// who had passed all factors.
const Reauthenticated = account.Credential | account.SecondFactor

// CheckPassword reports whether password is the password of account a, and records the evidence.
func (c *Call) CheckPassword(a *directory.Account, password string) (bool, error) {
	verified, right, err := c.Accounts.VerifySecret(c.Req.Context(), a.App, a.ID.String(), entity.CredentialPassword, password)
	if err != nil {
		return false, err
	}
	if !right {
		return false, nil
	}
	a.Password.Value = verified.Password.Value // The verification may have replaced a legacy hash.
	c.Evidence |= account.Credential
	return true, nil
}

// CheckRecentSignIn reports whether the request's session belongs to account a and started within
// recentSignIn, and records the evidence. Only the superuser may have a password.
func (c *Call) CheckRecentSignIn(a *directory.Account) (bool, error) {
	token, err := c.Accounts.ReadAccessToken(c.Req.Context(), c.Req.Principal.Token)
	if err != nil {
		return false, err
	}
	if !token.BelongsTo(a) || token.Created <= a.Password.RevokedBefore {
		return false, nil
	}
	if age := c.Now() - token.Created; age > recentSignIn.Milliseconds() {
		return false, nil
	}
	c.Evidence |= account.Credential
	return true, nil
}

// CheckOptionalCode verifies a code of the account's second factor, unless the code is empty.
func (c *Call) CheckOptionalCode(a *directory.Account, code string) error {
	if code == "" {
		return nil
	}
	return records.Retry(func() error { return c.useCode(a, code, c.IsOwner(a)) })
}

func anonymousError(action string) error {
	return fault.New(fault.ForbiddenOperation, "an anonymous user cannot %s; use POST /users/me/_upgrade or link a provider first", action)
}
