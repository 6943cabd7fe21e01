package accounts

import (
	"context"
	"time"

	"github.com/trellisdb/trellis/api/internal/auth"
	"github.com/trellisdb/trellis/api/internal/cluster"
	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/legacyhash"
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
	switch {
	case s.Directory.CanAlwaysSignIn(a):
	case a.App == entity.Management && s.Config.Registration.ConfirmAdmins && !a.Confirmed && (a.DeliveryEmail == "" || keys.SameFold(a.Email, a.DeliveryEmail)):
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
	if a != nil {
		found, who = *a, a.ID.String() // Throttle by UUID so that the username and email address share one limit.
	}
	if kind == entity.CredentialPin {
		ok, err := s.Passwords.Try(ctx, app, who, func() (bool, error) { return s.pinMatches(ctx, app, found.ID, secret) })
		return a, ok, err
	}
	ok, err := s.Passwords.Check(ctx, app, who, found.Password.Value, secret)
	if !ok && secret != "" {
		AuditAttempt(ctx, app, "password", a)
	}
	if ok && err == nil && legacyhash.Is(string(found.Password.Value)) {
		err = s.upgradeHash(ctx, a, secret)
	}
	return a, ok, err
}

// upgradeHash replaces an imported legacy hash with a native one after the password has been
// verified.
func (s *Accounts) upgradeHash(ctx context.Context, a *directory.Account, password string) error {
	hash, err := s.Passwords.Hash(ctx, password)
	if err != nil {
		return err
	}
	set := SetSecret(a.App, a.ID, command.Credential{Kind: entity.CredentialPassword, Value: hash})
	set.Expect = a.Password.Value
	_, err = cluster.Run(ctx, s.Cluster, command.Unrestricted(), command.Command{App: a.App, Time: time.Now().UnixMilli(), Op: set})
	if !fault.Is(err, fault.Conflict) {
		a.Password.Value = hash
		return err
	}
	// A concurrent request has replaced the hash. Adopt its hash if the password is the same, because
	// the replacement would otherwise count as a password change.
	current, err := s.Directory.FindAccount(Latest(ctx), a.App, a.ID.String())
	if err != nil || current == nil {
		return err
	}
	same, err := s.Passwords.Is(ctx, current.Password.Value, password)
	if same {
		a.Password.Value = current.Password.Value
	}
	return err
}

// pinMatches reports whether pin is the user's PIN.
func (s *Accounts) pinMatches(ctx context.Context, app entity.AppID, user entity.ID, pin string) (bool, error) {
	stored, err := s.Pin(ctx, app, user)
	return err == nil && pin != "" && stored != "" && auth.SecretsEqual(stored, pin), err
}

// Pin returns a user's PIN, or "" if the user has none.
func (s *Accounts) Pin(ctx context.Context, app entity.AppID, user entity.ID) (string, error) {
	var sealed entity.Credential
	err := cluster.Read(ctx, s.Cluster, app, func(v *storage.View) (err error) {
		sealed, _, err = tables.Credentials.In(app).Of(user).Get(v, entity.CredentialPin)
		return err
	})
	if err != nil || len(sealed.Value) == 0 {
		return "", err
	}
	plain, err := s.Directory.Open(user, entity.CredentialPin, sealed.Value)
	return string(plain), err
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
