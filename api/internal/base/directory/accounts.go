package directory

import (
	"context"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/identity"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/account/stored"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Account holds the identity and status of an administrator or an application user. It omits the
// profile, which can have megabytes, because unauthenticated requests hold an Account while they
// wait for a password comparison or a commit. See [Directory.ReadProfile].
type Account struct {
	ID      entity.ID
	Seq     entity.Seq   // distinguishes the account from a deleted one with the same UUID
	Created int64        // in Unix milliseconds
	ETag    entity.ETag  // version of the entity that was read
	App     entity.AppID // the user's application, or entity.Management for an administrator

	Username, Name, Email          string // truncated if they are much longer than [MaxIdentifier]
	Language                       string // the user's property "language"; not validated, and truncated like Name
	Activated, Confirmed, Disabled bool
	Deactivated                    bool              // whether an administrator has deactivated the account
	Password                       entity.Credential // set only by FindAccount; zero if the account has no password
	Anonymous                      bool              // whether the account is an anonymous user; set only by FindAccount and AccountBy

	// DeliveryEmail is the address to which the account's emails are sent; if it is empty, none are
	// sent. It is the verified address if there is one, and otherwise the address that was given at
	// creation or last set by an administrator. It can differ from Email, because a change to Email
	// by a non-administrator does not affect it.
	//
	// Proven reports whether that address is verified.
	//
	// Both fields are set only by [Directory.FindAccount] and [Directory.Members].
	DeliveryEmail string
	Proven        bool

	// properties holds an administrator's custom properties as a JSON object. It is nil unless
	// loadProperties has reserved memory for them.
	properties []byte
}

// Superuser reports whether this is the superuser's account.
func (a *Account) Superuser() bool { return a.App == entity.Management && a.ID == entity.SuperuserID }

// Proves implements [account.State.Proves] for an account whose addresses have been loaded.
func (a *Account) Proves(address string) bool {
	return account.State{Address: a.DeliveryEmail, Proven: a.Proven}.Proves(address)
}

// Revision returns the revision at which the account was read.
func (a *Account) Revision() account.Revision { return stored.Revision(a.Seq, &a.Password) }

// loadProperties sets a.properties from the account's entity, if the response has memory for them.
func (a *Account) loadProperties(ctx context.Context, e *entity.Entity) {
	if reserveRecord(ctx, len(e.JSON)) {
		a.properties = customPropertiesJSON(&record{json: e.JSON})
	}
}

// ReadProfile calls f with the current entity of an account. f must neither block nor call the
// directory, and must reserve memory for any part of the entity that it keeps. ReadProfile returns
// a ServiceResourceNotFound error if the account has been deleted.
func (d *Directory) ReadProfile(ctx context.Context, a *Account, f func(*storage.View, *entity.Entity) error) error {
	// The request may have created or changed the account.
	ctx = wire.Latest(ctx)
	return d.withView(ctx, a.App, func(v *storage.View) error {
		e, ok, err := find(v, a.App, AccountsCollection(a.App), a.ID)
		if err != nil {
			return err
		}
		if !ok || e.Seq != a.Seq {
			return fault.New(fault.ServiceResourceNotFound, "account %s no longer exists", a.ID)
		}
		return f(v, &e)
	})
}

// DescribeAdmin is like [NewAdminObject], but first loads the administrator's custom properties.
func (d *Directory) DescribeAdmin(ctx context.Context, a *Account) (AdminObject, error) {
	err := d.ReadProfile(ctx, a, func(_ *storage.View, e *entity.Entity) error {
		a.loadProperties(ctx, e)
		return nil
	})
	return NewAdminObject(a), err
}

// AccountOf decodes the record of an application user or an administrator. It returns a Corrupt
// error if the record is malformed.
func AccountOf(e entity.Entity, app entity.AppID) (*Account, error) {
	v, err := parseRecord(&e)
	if err != nil {
		return nil, err
	}
	return &Account{
		ID: e.ID, Seq: e.Seq, Created: e.Created, ETag: e.ETag(), App: app,
		Username: bounded(text(v, "username")), Name: bounded(text(v, "name")), Email: bounded(text(v, "email")),
		Activated: flag(v, "activated", false), Confirmed: flag(v, "confirmed", app == entity.Management), Disabled: flag(v, "disabled", false),
		Deactivated: lookup(v, "deactivated") != nil, Language: bounded(text(v, "language")),
	}, nil
}

// MaxIdentifier is the maximum length of a user's new username or email address, in bytes.
const MaxIdentifier = 1024

// bounded limits the memory of a string in an [Account]. A truncated string is still longer than
// [MaxIdentifier], so it cannot equal a valid identifier.
func bounded(text string) string {
	if len(text) <= 2*MaxIdentifier {
		return text
	}
	return strings.Clone(fault.Truncate(text, 2*MaxIdentifier))
}

// AccountsCollection returns the name of the collection that stores the accounts of app. For the
// management application, those accounts are the administrators.
func AccountsCollection(app entity.AppID) string {
	if app == entity.Management {
		return adminsName
	}
	return schema.User.Type().Collection
}

// FindAccount returns the account with the given UUID, email address or username, or nil if no such
// account exists.
func (d *Directory) FindAccount(ctx context.Context, app entity.AppID, identifier string) (a *Account, err error) {
	err = d.withView(ctx, app, func(v *storage.View) error {
		a, err = findAccount(v, app, identifier)
		return err
	})
	return a, err
}

func findAccount(r storage.Reader, app entity.AppID, identifier string) (*Account, error) {
	if id, ok := entity.ParseID(identifier); ok {
		return accountLoader(r, app)(find(r, app, AccountsCollection(app), id))
	}
	a, _, err := findNamed(r, app, identifier)
	return a, err
}

// findNamed returns the account that has a username or an address in any spelling, and that
// spelling. If there is none, it returns nil and the canonical form.
func findNamed(r storage.Reader, app entity.AppID, name string) (*Account, string, error) {
	collection := AccountsCollection(app)
	for _, spelling := range identity.Spellings(name) {
		for _, alias := range exactNames(spelling) {
			a, err := accountLoader(r, app)(findBy(r, app, collection, alias.Property, alias.Value))
			if err != nil {
				return nil, "", err
			}
			if a != nil {
				return a, spelling, nil
			}
		}
		// A proven address keeps identifying its account until its successor is proven.
		id, proven, err := stored.Addressee(r, app, spelling)
		if err != nil {
			return nil, "", err
		}
		if proven {
			a, err := accountLoader(r, app)(find(r, app, collection, id))
			return a, spelling, err
		}
	}
	return nil, identity.Canonical(name), nil
}

// Respell replaces a username or address with the spelling that an account has, or else with its
// canonical form. The state machine compares names only by case, so a handler must call Respell
// before it stores a name or compares it with that of an account.
func (d *Directory) Respell(ctx context.Context, app entity.AppID, name *string) error {
	sent := *name
	if len(identity.Spellings(sent)) == 1 {
		return nil
	}
	return d.withView(ctx, app, func(v *storage.View) (err error) {
		_, *name, err = findNamed(v, app, sent)
		return err
	})
}

// Names returns the aliases to try when looking up an account by name, in order of precedence.
func Names(name string) (aliases []command.Alias) {
	for _, spelling := range identity.Spellings(name) {
		aliases = append(aliases, exactNames(spelling)...)
	}
	return aliases
}

// exactNames is like [Names] for one spelling. The email address comes first, if name looks like
// one, followed by the username.
func exactNames(name string) []command.Alias {
	username := command.Alias{Property: "username", Value: name}
	if auth.IsPlausibleEmail(name) {
		return []command.Alias{{Property: "email", Value: name}, username}
	}
	return []command.Alias{username}
}

// accountLoader returns a function that converts the result of an entity lookup into an Account,
// including its password.
func accountLoader(r storage.Reader, app entity.AppID) func(entity.Entity, bool, error) (*Account, error) {
	return func(e entity.Entity, ok bool, err error) (*Account, error) {
		if err != nil {
			return nil, err
		}
		if !ok {
			return nil, nil
		}
		a, err := AccountOf(e, app)
		if err != nil {
			return nil, err
		}
		if a.Password, err = secretOf(r, app, e.ID, entity.CredentialPassword); err != nil {
			return nil, err
		}
		if app != entity.Management {
			if a.Anonymous, err = storage.IsAnonymous(r, app, a.ID); err != nil {
				return nil, err
			}
		}
		return a, a.readEmailAddresses(r)
	}
}

// readEmailAddresses loads the account's delivery address.
func (a *Account) readEmailAddresses(r storage.Reader) (err error) {
	a.DeliveryEmail, a.Proven, err = stored.Address(r, a.App, a.ID)
	return err
}

// Addressee returns the account that still receives its emails at an address after a change of its
// email property, or nil.
func (d *Directory) Addressee(ctx context.Context, app entity.AppID, address string) (a *Account, err error) {
	err = d.withView(ctx, app, func(v *storage.View) error {
		id, _, err := stored.Addressee(v, app, address)
		if err != nil {
			return err
		}
		if id.IsZero() {
			return nil
		}
		a, err = findAccount(v, app, id.String())
		return err
	})
	return a, err
}

// Account is like [Directory.FindAccount] but returns an error if the account does not exist. The
// error code is Management for an administrator and ServiceResourceNotFound for an application
// user.
func (d *Directory) Account(ctx context.Context, app entity.AppID, identifier string) (*Account, error) {
	a, err := d.FindAccount(ctx, app, identifier)
	switch {
	case a != nil || err != nil:
	case app == entity.Management:
		err = fault.New(fault.Management, "Could not find user for username: %s", clip(identifier))
	default:
		err = fault.New(fault.ServiceResourceNotFound, "Service resource not found")
	}
	return a, err
}

// AccountBy returns the account whose unique property has the given value, or nil if no such
// account exists.
func (d *Directory) AccountBy(ctx context.Context, app entity.AppID, property, value string) (a *Account, err error) {
	err = d.withView(ctx, app, func(v *storage.View) error {
		a, err = accountLoader(v, app)(findBy(v, app, AccountsCollection(app), property, value))
		return err
	})
	return a, err
}

// CanAlwaysSignIn reports whether an administrator may sign in without confirmation or approval.
// This is true only for the superuser and the test account.
func (d *Directory) CanAlwaysSignIn(a *Account) bool {
	return a.Superuser() || (d.cfg.TestUsername != "" && a.App == entity.Management && casefold.Equal(a.Username, d.cfg.TestUsername))
}
