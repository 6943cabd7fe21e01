package accounts

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/trellisdb/trellis/api/internal/auth"
	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/api/internal/password"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/account/stored"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
)

const maxPin = 128 // maximum PIN length, in bytes

func bad(format string, args ...any) error { return fault.New(fault.IllegalArgument, format, args...) }

// applicant holds the names and credentials of an account that is about to be created.
type applicant struct {
	app               entity.AppID
	username, email   string
	requireValidEmail bool // whether email must be a plausible email address
	password, pin     string
}

// prepareAccount validates an applicant and adds the applicant's credentials to the new entity.
func (s *Accounts) prepareAccount(ctx context.Context, item *command.NewEntity, who *applicant) error {
	if err := who.check(item.ID); err != nil {
		return err
	}
	if who.password != "" {
		c, err := s.hash(ctx, who.app, who.password)
		if err != nil {
			return err
		}
		item.Credentials = append(item.Credentials, c)
	}
	if who.pin != "" {
		c, err := s.sealPin(item.ID, who.pin)
		if err != nil {
			return err
		}
		item.Credentials = append(item.Credentials, c)
	}
	return nil
}

// mayClaim returns a TooManyRequests error if the client's IP address has tried too many names that
// are already in use. This limits account enumeration, because registration cannot hide that a name
// is taken. Callers that may list the accounts are exempt.
func (s *Accounts) mayClaim(req *wire.Request, app entity.AppID, names ...string) error {
	if req.Principal.Kind == auth.Superuser || req.Access.Everything() {
		return nil
	}
	ctx := req.Context()
	if err := s.nameProbes.Check(ctx); err != nil {
		return err
	}
	for _, name := range names {
		if name == "" {
			continue
		}
		if a, err := s.dir.FindAccount(ctx, app, name); err != nil {
			return err
		} else if a != nil {
			s.nameProbes.Count(ctx)
			return nil // A duplicate name is not an error here, because the state machine rejects it later.
		}
	}
	return nil
}

// check validates the applicant's username and email address. id is the UUID of the new account.
func (who *applicant) check(id entity.ID) error {
	switch {
	case id == entity.SuperuserID: // The superuser's name is not validated, because it comes from the configuration.
	case who.app == entity.Management:
		if err := CheckUsername(who.username); err != nil {
			return err
		}
		return CheckEmail(who.email)
	case who.requireValidEmail && !auth.IsPlausibleEmail(who.email):
		return invalidEmail(who.email)
	}
	return nil
}

// hash returns the credential to store for a password. It returns a PasswordPolicy error if the
// password violates the policy.
func (s *Accounts) hash(ctx context.Context, app entity.AppID, password string) (command.Credential, error) {
	if err := s.policy(app).Check(password); err != nil {
		return command.Credential{}, err
	}
	hash, err := s.passwords.Hash(ctx, password)
	return command.Credential{Kind: entity.CredentialPassword, Value: hash}, err
}

func (s *Accounts) sealPin(user entity.ID, pin string) (command.Credential, error) {
	if len(pin) > maxPin {
		return command.Credential{}, bad("PIN must be at most %d bytes long", maxPin)
	}
	sealed, err := s.dir.Seal(user, entity.CredentialPin, []byte(pin))
	return command.Credential{Kind: entity.CredentialPin, Value: sealed}, err
}

// store runs a command that creates or updates one account, and returns that account.
func (s *Accounts) store(ctx context.Context, app entity.AppID, op command.Op) (*directory.Account, error) {
	out, err := s.do(ctx, app, op)
	if err != nil {
		return nil, err
	}
	return accountOf(app, &out)
}

func accountOf(app entity.AppID, out *command.Outcome) (*directory.Account, error) {
	if len(out.Entities) != 1 {
		return nil, fmt.Errorf("accounts: command returned %d entities, want 1", len(out.Entities))
	}
	return directory.AccountOf(out.Entities[0], app)
}

// CheckUsername returns an error if an admin username is reserved by a route or cannot be used in a
// URL path.
func CheckUsername(username string) error {
	if strings.EqualFold(username, "me") || strings.EqualFold(username, "resetpw") {
		return bad("username %q is reserved", username)
	}
	return directory.CheckName("username", username)
}

// CheckEmail returns an error if email is clearly not an email address. Admin users need a valid
// address to confirm their account and to reset their password.
func CheckEmail(email string) error {
	if !auth.IsPlausibleEmail(email) {
		return invalidEmail(email)
	}
	return directory.CheckName("email", email)
}

func invalidEmail(email string) error {
	return bad("invalid email address %q", fault.Truncate(email, directory.MaxName))
}

// NewAdmin builds the entity for a new admin user and sets a.ID to its UUID. If secret is blank,
// the account gets a random password that is never revealed.
func (s *Accounts) NewAdmin(ctx context.Context, a *directory.Account, secret string, properties map[string]json.RawMessage) (*command.NewEntity, error) {
	if len(a.Name) > directory.MaxName {
		return nil, bad("name must be at most %d bytes long (got %d)", directory.MaxName, len(a.Name))
	}
	record := directory.Fields{}
	for key, value := range map[string]any{
		"username": a.Username, "name": a.Name, "email": a.Email, "activated": a.Activated, "confirmed": a.Confirmed, "disabled": false,
	} {
		record.Set(key, value)
	}
	if err := record.SetCustom(directory.WithoutEmpty(properties)); err != nil {
		return nil, err
	}
	item := record.Entity()
	if !a.ID.IsZero() {
		item.ID = a.ID
	}
	a.ID = item.ID
	if strings.TrimSpace(secret) == "" {
		var err error
		if secret, err = password.Random(); err != nil {
			return nil, err
		}
	}
	if email := strings.TrimSpace(a.Email); auth.IsPlausibleEmail(email) {
		item.Credentials = stored.Credentials(entity.Management, &account.State{}, &account.State{Address: email})
	}
	return &item, s.prepareAccount(ctx, &item, &applicant{app: entity.Management, username: a.Username, email: a.Email, password: secret})
}
