package accounts

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/password"
	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/account/stored"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

const maxPin = 128 // maximum PIN length, in bytes

// BadRequest returns an IllegalArgument error with a formatted message.
func BadRequest(format string, args ...any) error {
	return fault.New(fault.IllegalArgument, format, args...)
}

// Applicant holds the names and credentials of an account that is about to be created.
type Applicant struct {
	App               entity.AppID
	username, Email   string
	RequireValidEmail bool // whether email must be a plausible email address
	Password, Pin     string
}

// PrepareAccount validates an applicant and adds the applicant's credentials to the new entity.
func (s *Accounts) PrepareAccount(ctx context.Context, item *command.NewEntity, who *Applicant) error {
	if err := who.check(item.ID); err != nil {
		return err
	}
	if who.Password != "" {
		c, err := s.Hash(ctx, who.App, who.Password)
		if err != nil {
			return err
		}
		item.Credentials = append(item.Credentials, c)
	}
	if who.Pin != "" {
		c, err := s.SealPin(item.ID, who.Pin)
		if err != nil {
			return err
		}
		item.Credentials = append(item.Credentials, c)
	}
	return nil
}

// MayClaim returns a TooManyRequests error if the client's IP address has tried too many names that
// are already in use. This limits account enumeration, because registration cannot hide that a name
// is taken. Callers that may list the accounts are exempt.
func (s *Accounts) MayClaim(req *wire.Request, app entity.AppID, names ...string) error {
	if req.Principal.Kind == auth.Superuser || req.Access.Everything() {
		return nil
	}
	ctx := req.Context()
	if err := s.NameProbes.Check(ctx); err != nil {
		return err
	}
	for _, name := range names {
		if name == "" {
			continue
		}
		if a, err := s.Directory.FindAccount(ctx, app, name); err != nil {
			return err
		} else if a != nil {
			s.NameProbes.Count(ctx)
			return nil // A duplicate name is not an error here, because the state machine rejects it later.
		}
	}
	return nil
}

// check validates the applicant's username and email address. id is the UUID of the new account.
func (who *Applicant) check(id entity.ID) error {
	switch {
	case id == entity.SuperuserID: // The superuser's name is not validated, because it comes from the configuration.
	case who.App == entity.Management:
		if err := CheckAdminUsername(who.username); err != nil {
			return err
		}
		return CheckEmail(who.Email)
	case who.RequireValidEmail && !auth.IsPlausibleEmail(who.Email):
		return InvalidEmail(who.Email)
	}
	return nil
}

// Hash returns the credential to store for a password. It returns a PasswordPolicy error if the
// password violates the policy.
func (s *Accounts) Hash(ctx context.Context, app entity.AppID, password string) (command.Credential, error) {
	if err := s.CheckNewPassword(ctx, app, password); err != nil {
		return command.Credential{}, err
	}
	hash, err := s.Passwords.Hash(ctx, password)
	return command.Credential{Kind: entity.CredentialPassword, Value: hash}, err
}

// SealPin returns the credential that stores a user's PIN in encrypted form.
func (s *Accounts) SealPin(user entity.ID, pin string) (command.Credential, error) {
	if len(pin) > maxPin {
		return command.Credential{}, fault.New(fault.IllegalArgument, "PIN must be at most %d bytes long", maxPin).WithProperty("pin")
	}
	sealed, err := s.Directory.Seal(user, entity.CredentialPin, []byte(pin))
	return command.Credential{Kind: entity.CredentialPin, Value: sealed}, err
}

// AccountOf returns the account that a command wrote.
func AccountOf(app entity.AppID, out *command.Outcome) (*directory.Account, error) {
	if len(out.Entities) != 1 {
		return nil, fmt.Errorf("accounts: command returned %d entities, want 1", len(out.Entities))
	}
	return directory.AccountOf(out.Entities[0], app)
}

// CheckAdminUsername returns an error if an admin username is reserved by a management route or
// cannot be used in a URL path. [Change.Prepare] checks the usernames of application users.
func CheckAdminUsername(username string) error {
	if casefold.Contains([]string{"me", "resetpw", ".", ".."}, username) {
		return fault.New(fault.IllegalArgument, "username %q is reserved", username).WithProperty("username")
	}
	return directory.CheckName("username", username)
}

// CheckEmail returns an error if email is clearly not an email address. Admin users need a valid
// address to confirm their account and to reset their password.
func CheckEmail(email string) error {
	if !auth.IsPlausibleEmail(email) {
		return InvalidEmail(email)
	}
	return directory.CheckName("email", email)
}

// InvalidEmail returns the error for a malformed email address.
func InvalidEmail(email string) error {
	return fault.New(fault.IllegalArgument, "invalid email address %q", fault.Truncate(email, directory.MaxName)).WithProperty("email")
}

// NewAdmin builds the entity for a new admin user and sets the UUID and the status of a. The user
// is activated only if both a.Activated and the rules allow it. If secret is blank, the account
// gets a random password that is never revealed.
func (s *Accounts) NewAdmin(ctx context.Context, a *directory.Account, t SignUpRules, secret string, properties map[string]json.RawMessage) (*command.NewEntity, error) {
	if len(a.Name) > directory.MaxName {
		return nil, fault.New(fault.IllegalArgument, "name must be at most %d bytes long (got %d)", directory.MaxName, len(a.Name)).WithProperty("name")
	}
	e := account.Event{Kind: account.SignUp, Profile: account.Profile{Username: a.Username, Email: a.Email}}
	if a.Proven {
		e.Evidence, e.Address = account.Mailbox, a.Email
	}
	next, _, err := account.Step(account.State{}, account.Policy{Admins: true, Confirm: t.Confirm, Approve: t.Approve}, e)
	if err != nil {
		return nil, err
	}
	a.Activated = a.Activated && next.Activated
	a.Confirmed = next.Confirmed || !t.Confirm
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
		if secret, err = password.Random(); err != nil {
			return nil, err
		}
	}
	item.Credentials = stored.Credentials(entity.Management, &account.State{}, &next)
	return &item, s.PrepareAccount(ctx, &item, &Applicant{App: entity.Management, username: a.Username, Email: a.Email, Password: secret})
}

// MayRegister returns an error if public registration is disabled and the caller is not the
// superuser. It does not apply to accounts that the members of an organization create for other
// people.
func (c *Call) MayRegister() error {
	if c.Accounts.Config.PublicRegistration || c.Req.Principal.Kind == auth.Superuser {
		return nil
	}
	return BadRequest("public registration is disabled; only the superuser can register organizations and administrators")
}

// IsOwnerOf reports whether access that is meant for the given username, UUID or email address may
// be granted to admin user a, whom that name identifies. Any account can take an unused address as
// a name, so an address must be proven. As in Usergrid, a server that is not exposed also accepts
// the unproven address at which the account receives its emails.
func (s *Accounts) IsOwnerOf(a *directory.Account, name string) bool {
	name = strings.TrimSpace(name)
	return !auth.IsPlausibleEmail(name) || a.Proves(name) || (!s.Config.Exposed && account.Same(a.DeliveryEmail, name))
}

// RequireOwnerOf returns an IllegalArgument error unless [Accounts.IsOwnerOf] is true.
func (s *Accounts) RequireOwnerOf(a *directory.Account, name string) error {
	if s.IsOwnerOf(a, name) {
		return nil
	}
	return BadRequest("admin user %q has not proven the address %q; if that is the intended account, identify it by its UUID %s", a.Username, name, a.ID)
}

// MayUseOrganization returns an error if an organization still awaits approval or confirmation,
// unless the caller is the superuser. This check is needed in addition to the one at sign-in,
// because an admin user who can already sign in may create another organization.
func (s *Accounts) MayUseOrganization(ctx context.Context, p *auth.Principal, id entity.ID) error {
	if s.Config.Registration.OrganizationsOpen() || p.Kind == auth.Superuser || id.IsZero() {
		return nil
	}
	org, err := s.Directory.Organization(ctx, id.String())
	if err != nil {
		return err
	}
	if !org.Activated {
		return fault.New(fault.ForbiddenOperation, "organization %q must be activated before it can be used", org.Name)
	}
	return nil
}

// MayAddAdmin returns a QuotaExceeded error if the caller may not create another admin user. So
// that no tenant can block the others, Config.MaxAdmins is divided:
//   - Self-registration leaves a fifth of it free.
//   - An organization can create at most a tenth of it.
//   - An organization can always create a thousandth of it, even if the cluster is full.
func (c *Call) MayAddAdmin() error {
	admins := command.Admins().Collection
	limit := c.Accounts.Config.MaxAdmins
	if c.Org == nil || c.Req.Principal.Kind == auth.Superuser {
		return c.MayAddRecord(admins, limit-limit/5)
	}
	prefix := c.Org.ID.String() + "/"
	share := max(1, limit/10)
	list, err := createdAdmins.List(c.SignInRecords(), entity.Management, records.Page{After: prefix, Limit: share})
	if err != nil {
		return err
	}
	list = slices.DeleteFunc(list, func(r records.Record[records.Empty]) bool { return !strings.HasPrefix(r.Key, prefix) })
	switch {
	case len(list) >= share:
		return fault.New(fault.QuotaExceeded, "organization has created its limit of %d admins; ask the operator to raise max-admins", share)
	case len(list) < limit/1000:
		return nil
	}
	return c.MayAddRecord(admins, limit)
}

// CountAdmin charges a new admin user to the request's organization, if it has one.
func (o *Outbox) CountAdmin(admin entity.ID) error {
	if o.Call.Org == nil {
		return nil
	}
	r := createdAdmins.Absent(o.Call.Org.ID.String() + "/" + admin.String())
	r.Owner = admin
	put, err := r.Put()
	o.Add(records.Change(put))
	return err
}

// MayAddRecord returns a QuotaExceeded error if a collection of the management application has
// reached a limit, unless the caller is the superuser. Concurrent requests can exceed the limit.
func (c *Call) MayAddRecord(collection string, limit int) error {
	if c.Req.Principal.Kind == auth.Superuser {
		return nil
	}
	n, err := c.Directory.Count(c.Req.Context(), collection)
	if err != nil {
		return err
	}
	if n >= uint64(max(0, limit)) {
		return fault.New(fault.QuotaExceeded, "server has reached its limit of %d %s; ask the operator to raise max-%[2]s", limit, collection)
	}
	return nil
}
