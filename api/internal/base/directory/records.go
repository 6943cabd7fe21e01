package directory

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/locale"
	"github.com/trellisdb/trellis/api/internal/base/redirect"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Organization is the record of an organization.
type Organization struct {
	ID         entity.ID
	Name       string // name as given at creation; compared case-insensitively
	Activated  bool
	Properties []byte            // custom properties, as a JSON object
	Settings   map[string]string // overrides of the server's settings; must not be modified
	Rates      wire.Rates        // rate limits shared by all of the organization's applications
	Truncated  bool              // whether Properties was omitted from a listing to stay within the memory budget
	Deleted    bool              // whether the organization is in its deletion grace period or is being purged
	Lock       string            // value of [RestoreLock]; set only if Deleted is true
}

// These organization settings affect the behavior of all applications in the organization.
const (
	SettingBaseURL = "usergrid.api.url.base"
	// SettingOperator is the email address of the person who approves new administrators.
	SettingOperator    = "usergrid.admin.sysadmin.email"
	SettingConnections = "usergrid.rest.default-connection-param"
)

// Key returns the organization's name in lowercase. It is used as a map key and as the prefix of
// the full names of the organization's applications.
func (o *Organization) Key() string { return casefold.String(o.Name) }

// size returns the size in bytes of the organization's properties and settings.
func (o *Organization) size() int {
	n := cap(o.Properties)
	for name, value := range o.Settings {
		n += len(name) + len(value)
	}
	return n
}

// Application is the decoded record of an application, together with the partition that stores the
// application's data.
type Application struct {
	wire.Application
	// Detached is a copy of the embedded Application for callers that may hold it for long. A pointer
	// to the embedded value would keep Record in memory.
	Detached *wire.Application

	Partition entity.Partition
	TokenTTL  int64 // the accesstokenttl setting, in milliseconds; 0 means that tokens never expire
	HasTTL    bool  // whether the application has an accesstokenttl setting

	// These fields control what happens when a user registers. If ConfirmUsers is true, the user
	// must confirm their email address. If ApproveUsers is true, an administrator must approve the
	// user. If NotifyOfUsers is true, the organization's members are notified by email.
	ConfirmUsers, ApproveUsers, NotifyOfUsers bool

	SignIn SignInSettings

	HasEmails bool // whether the record has the property [Emails]

	// Catalog returns the application's languages and messages. Only the first call decodes them.
	Catalog func() (*locale.Catalog, error)

	Record entity.Entity // stored record; its JSON must not be modified or returned to clients

	properties *record // index of Record.JSON; nil for the management application
	redirects  func() (redirect.Allow, error)
}

// size estimates the memory that a uses after all of its properties have been decoded, in bytes. It
// is 0 if a is nil.
func (a *Application) size() int {
	if a == nil {
		return 0
	}
	const expansion = 8 // A map of short strings is much larger than its JSON.
	decoded := len(lookup(a.properties, Messages)) + len(lookup(a.properties, RedirectURIs)) + len(lookup(a.properties, SignInProperty))
	return len(a.Record.JSON) + len(a.BaseURL) + expansion*decoded
}

// FullName returns "org/app", in lowercase.
func (a *Application) FullName() string { return a.OrganizationName + "/" + a.Name }

// record is a stored JSON object. It is never fully decoded, because clients control most of its
// content and can make it several megabytes long.
type record struct {
	json    []byte
	indexed []indexedField
}

// indexedField holds the name and JSON value of a record's property that is listed in indexedNames.
type indexedField struct {
	name  string
	value []byte
}

// indexedNames lists the properties whose values parseRecord extracts in advance. Most requests
// read several of them, so finding them all in one scan of the record is cheaper than scanning for
// each.
var indexedNames = map[string]bool{
	"name": true, "username": true, "email": true, "activated": true, "confirmed": true, "disabled": true, "deactivated": true,
	"organization": true, "open": true, "owned": true, "number": true, "accesstokenttl": true, "inactivity": true,
	"registration_requires_email_confirmation": true, "registration_requires_admin_approval": true, "notify_admin_of_new_users": true,
	RateOfAddress: true, RateOfUser: true, RateOfAll: true, command.DeletedAt: true, DisplayName: true, ReturnURL: true,
	LogoURL: true, Color: true, RedirectURIs: true, Emails: true, "language": true,
	EmailTemplates: true, Language: true, Messages: true, SignInProperty: true,
}

func parseRecord(e *entity.Entity) (*record, error) {
	if e.Truncated { // Without its properties, an account would seem to have no restrictions.
		return nil, fault.New(fault.Conflict, "the request was applied, but its result has since been changed and is no longer available")
	}
	v := &record{json: e.JSON, indexed: make([]indexedField, 0, 8)}
	o := jsontext.NewObject(e.JSON)
	for m, ok := o.Next(); ok; m, ok = o.Next() {
		if name := m.Folded(); indexedNames[name] {
			v.indexed = append(v.indexed, indexedField{name, m.Value})
		}
	}
	if err := o.Err(); err != nil {
		return nil, fault.Wrap(err, fault.Corrupt, "record %s is not valid JSON", e.ID)
	}
	return v, nil
}

// lookup returns the JSON value of a top-level property, ignoring the case of its name. It returns
// nil if there is no such property.
func lookup(v *record, name string) []byte {
	if !indexedNames[name] {
		m, _ := jsontext.Find(v.json, name)
		return m.Value
	}
	for _, f := range slices.Backward(v.indexed) {
		if f.name == name {
			return f.value
		}
	}
	return nil
}

// text returns a string property, or "" if it is missing or has another type.
func text(v *record, name string) string {
	s, _ := jsontext.Member{Value: lookup(v, name)}.Text()
	return s
}

// integer returns a numeric property and reports whether the property exists and is a number. The
// result is 0 if the number is not an integer.
func integer(v *record, name string) (int64, bool) {
	value := lookup(v, name)
	if first := jsontext.First(value); first != '-' && (first < '0' || first > '9') {
		return 0, false
	}
	n, err := strconv.ParseInt(string(value), 10, 64)
	if err != nil {
		return 0, true
	}
	return n, true
}

// flag reports whether a property is true. If the property is absent, it returns the given default.
func flag(v *record, name string, missing bool) bool {
	if value := lookup(v, name); value != nil {
		return string(value) == "true"
	}
	return missing
}

// recordName returns the name stored in the record of an organization or application. The name is
// stored before the custom properties, so recordName does not need to scan them.
func recordName(e *entity.Entity) (string, error) {
	o := jsontext.NewObject(e.JSON)
	for m, ok := o.Next(); ok; m, ok = o.Next() {
		if m.Is("name") {
			name, _ := m.Text()
			return name, nil
		}
	}
	if err := o.Err(); err != nil {
		return "", fault.Wrap(err, fault.Corrupt, "record %s is not valid JSON", e.ID)
	}
	return "", nil
}

func organizationOf(e entity.Entity) (*Organization, error) {
	v, err := parseRecord(&e)
	if err != nil {
		return nil, err
	}
	o := &Organization{
		ID: e.ID, Name: text(v, "name"), Activated: flag(v, "activated", true), Properties: customPropertiesJSON(v), Settings: settings(v), Rates: ratesOf(v),
	}
	o.Deleted = lookup(v, command.DeletedAt) != nil
	if o.Deleted {
		o.Lock = text(v, RestoreLock)
	}
	return o, nil
}

// applicationOf decodes the record of an application. [loader.refresh] sets the fields that depend
// on other records.
func applicationOf(e entity.Entity) (*Application, error) {
	e.JSON = bytes.Clone(e.JSON)
	v, err := parseRecord(&e)
	if err != nil {
		return nil, err
	}
	org, ok := entity.ParseID(text(v, "organization"))
	if !ok {
		return nil, fault.New(fault.Corrupt, "application record %s has no organization", e.ID)
	}
	number, _ := integer(v, "number")
	a := &Application{
		Application: wire.Application{
			Application: auth.Application{ID: e.ID, Organization: org, Open: flag(v, "open", false), Owned: flag(v, "owned", false)},
			Number:      entity.AppID(number),
			OpenChosen:  flag(v, OpenChosen, false),
			Rates:       ratesOf(v),
		},
		Record:       e,
		ConfirmUsers: flag(v, "registration_requires_email_confirmation", false), ApproveUsers: flag(v, "registration_requires_admin_approval", false),
		NotifyOfUsers: flag(v, "notify_admin_of_new_users", false),
	}
	a.properties = v
	a.OrganizationName, a.Name, _ = strings.Cut(casefold.String(text(v, "name")), "/")
	a.SignIn = signInSettingsOf(v)
	a.TokenTTL, a.HasTTL = integer(v, "accesstokenttl")
	a.Branding = brandingOf(v)
	a.HasEmails = lookup(v, Emails) != nil
	a.Catalog = lazyCatalog(a)
	a.redirects = lazyRedirects(v)
	return a, nil
}

// These properties store the rate limits ([wire.Rates]) of an application or organization.
const (
	RateOfAddress = serverPrefix + "rate.address"
	RateOfUser    = serverPrefix + "rate.user"
	RateOfAll     = serverPrefix + "rate.all"
)

func ratesOf(v *record) wire.Rates {
	address, _ := integer(v, RateOfAddress)
	user, _ := integer(v, RateOfUser)
	all, _ := integer(v, RateOfAll)
	return wire.Rates{Address: int(address), User: int(user), All: int(all)}
}

// find looks up an entity in a collection by UUID.
func find(r storage.Reader, app entity.AppID, collection string, id entity.ID) (entity.Entity, bool, error) {
	c, ok, err := storage.ReadCollection(r, app, collection)
	if err != nil {
		return entity.Entity{}, false, wrapRead("read collection "+collection, err)
	}
	if !ok {
		return entity.Entity{}, false, nil
	}
	e, ok, err := storage.ReadEntityByID(r, app, c.ID, id)
	return e, ok, wrapRead("read "+collection+" "+id.String(), err)
}

// findBy looks up an entity in a collection by the value of a unique property.
func findBy(r storage.Reader, app entity.AppID, collection, property, value string) (entity.Entity, bool, error) {
	if strings.TrimSpace(value) == "" {
		return entity.Entity{}, false, nil
	}
	c, ok, err := storage.ReadCollection(r, app, collection)
	if err != nil {
		return entity.Entity{}, false, wrapRead("read collection "+collection, err)
	}
	if !ok {
		return entity.Entity{}, false, nil
	}
	e, ok, err := storage.ReadEntityByAlias(r, app, c.ID, property, value)
	return e, ok, wrapRead("read "+collection+" by "+property, err)
}

// secretOf returns a copy of the credential of the given kind that is stored for owner, or the zero
// value if there is no such credential.
func secretOf(r storage.Reader, app entity.AppID, owner entity.ID, kind byte) (entity.Credential, error) {
	c, _, err := tables.Credentials.In(app).Of(owner).Get(r, kind)
	if err != nil {
		return entity.Credential{}, fmt.Errorf("directory: read credential of %s: %w", owner, err)
	}
	c.Value = bytes.Clone(c.Value)
	return c, nil
}

// These are the names of the collections in the management application.
var (
	adminsName        = command.Admins().Collection
	organizationsName = command.Organizations().Collection
	applicationsName  = command.Applications().Collection
	deletedName       = command.DeletedApplications().Collection
)

// organizationIDs returns the IDs of the organizations that an administrator belongs to.
func organizationIDs(v *storage.View, admin entity.ID) ([]entity.ID, error) {
	ids, err := tables.Keys(v, tables.AdminOrgs.Of(admin))
	return ids, wrapRead("read memberships of "+admin.String(), err)
}

// DecodeCreatedOrganization returns the organization and its owner from the outcome of a
// CreateOrganization command.
func DecodeCreatedOrganization(out command.Outcome) (*Organization, *Account, error) {
	if len(out.Entities) < 2 {
		return nil, nil, fmt.Errorf("directory: creating an organization returned %d entities, want at least 2", len(out.Entities))
	}
	org, err := organizationOf(out.Entities[0])
	if err != nil {
		return nil, nil, err
	}
	owner, err := AccountOf(out.Entities[1], entity.Management)
	return org, owner, err
}
