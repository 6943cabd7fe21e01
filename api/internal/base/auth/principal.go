package auth

import (
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// Kind is the kind of a [Principal].
type Kind byte

// These are the kinds of principal. Anonymous is a guest, which is a caller without credentials.
const (
	Anonymous Kind = iota
	AppUser
	AppClient
	Admin
	OrgClient
	Superuser
	APIKey // API key of an organization or application; see [Principal.Key]
)

// String returns the name of the kind for use in logs and tests.
func (k Kind) String() string {
	switch k {
	case AppUser:
		return "app user"
	case AppClient:
		return "application client"
	case Admin:
		return "admin user"
	case OrgClient:
		return "organization client"
	case Superuser:
		return "superuser"
	case APIKey:
		return "API key"
	}
	return "anonymous"
}

// Principal is the identity on whose behalf a request is made. It must not be modified after
// creation, because the directory shares it between requests.
type Principal struct {
	Kind Kind

	// ID is the UUID of the application user, administrator, application, organization or API
	// key. It is zero for guests. It is not unique, so compare callers by [Principal.Identity].
	ID entity.ID

	// App is the application that an application user, client or API key belongs to.
	App entity.ID

	// Organizations lists the organizations that an administrator is a member of, or the single
	// organization that an organization's client or API key belongs to.
	Organizations []entity.ID

	// Restricted lists the organizations that require a second factor which this administrator does
	// not have. The administrator is a member of them, but they are omitted from Organizations.
	Restricted []entity.ID

	// Username, Email and Name are set for application users and administrators.
	Username, Email, Name string

	// AnonymousUser reports whether an application user has signed in without any credentials and
	// has not become a full user yet. Such a user is not a guest, and Kind is AppUser.
	AnonymousUser bool

	// Token is the access token that the caller presented, or "" if there was none. Expires is the
	// token's expiration time in milliseconds since the Unix epoch, or 0 if it never expires.
	Token   string
	Expires int64

	// Secret identifies the client secret with which the caller authenticated, either directly or
	// through a token obtained with that secret. It is set for clients. It is also set for an
	// application user whose token was issued at a client's request.
	Secret SecretRef

	// Key is set if and only if Kind is APIKey. Expires is then the key's expiration time, and Token
	// is empty.
	Key *KeyInfo

	// Session is the ID of the session that an account's access token belongs to, and zero for
	// other credentials. SessionUnrecorded reports whether the session may have no record yet.
	Session           entity.ID
	SessionUnrecorded bool
}

// Guest returns the principal for a request without credentials.
func Guest() *Principal { return &Principal{} }

// IsAdmin reports whether p is an administrator or the superuser.
func (p *Principal) IsAdmin() bool { return p.Kind == Admin || p.Kind == Superuser }

// Manages reports whether p has full access to an organization. This is true for the organization's
// administrators, its client, its full-access API keys and the superuser.
func (p *Principal) Manages(organization entity.ID) bool {
	switch p.Kind {
	case Superuser:
		return true
	case Admin, OrgClient:
		return slices.Contains(p.Organizations, organization)
	case APIKey:
		return p.Key.FullAccess && slices.Contains(p.Organizations, organization)
	}
	return false
}

// CheckSecondFactor returns an MFAEnrollmentRequired error if p cannot use an organization only
// because p has no second factor.
func (p *Principal) CheckSecondFactor(organization entity.ID) error {
	if slices.Contains(p.Restricted, organization) {
		return fault.New(fault.MFAEnrollmentRequired, "organization requires two-factor authentication; set it up with POST /management/users/me/_mfa")
	}
	return nil
}

// Application holds the attributes of an application that affect authorization.
type Application struct {
	ID           entity.ID
	Organization entity.ID
	Open         bool // whether guests have full access, as in the sandbox; ignored if Owned is set
	Owned        bool // whether the application was created with access "owner", so users see only their own data
}

// Access represents the permissions of a principal in one application.
type Access struct {
	AnonymousUser bool // whether the caller was authenticated as an anonymous user

	everything    bool
	cannotGrant   bool // set for limited API keys, whose grants would outlive them
	bypassesRules bool // see [KeyInfo.BypassRules]
	grants        []*Set
	caller        Caller
	denialMessage string // error message for denied operations; empty means the default message
}

// In returns the access that p has to app without consulting roles, which is either full access or
// none. Guests, application users and limited API keys get no access; use [Principal.Permissions]
// for them.
//
// In returns an Unauthorized error if p is a client or administrator of a different application or
// organization. If app is the management application, In returns a NotImplemented error for the
// superuser and an Unauthorized error for everyone else.
func (p *Principal) In(app Application) (Access, error) {
	if app.ID == entity.ManagementID {
		if p.Kind == Superuser {
			return Access{}, fault.New(fault.NotImplemented, "management application is not accessible at this path; use /management")
		}
		return Access{}, fault.New(fault.Unauthorized, "No application access authorized")
	}
	switch p.Kind {
	case Anonymous, AppUser:
		return Access{}, nil
	case AppClient:
		if p.App == app.ID {
			return Access{everything: true}, nil
		}
	case APIKey:
		if p.App == app.ID || slices.Contains(p.Organizations, app.Organization) {
			return Access{everything: p.Key.FullAccess}, nil
		}
	case Admin, OrgClient, Superuser:
		if p.Manages(app.Organization) {
			return Access{everything: true}, nil
		}
		if err := p.CheckSecondFactor(app.Organization); err != nil {
			return Access{}, err
		}
	}
	return Access{}, fault.New(fault.Unauthorized, "No application access authorized")
}

// Permissions returns the access that a guest or an application user has during one request. The
// sets argument holds the permissions of the caller and of the caller's roles and groups. Users may
// always read their own entity. All copies of the result share one matching budget (see
// [Access.Err]) and must not be used concurrently.
func (p *Principal) Permissions(sets []*Set) Access {
	// Use a single allocation for the matching budget and the list of permission sets. The array is
	// large enough for the sets of most users.
	state := new(struct {
		budget stepBudget
		sets   [7]*Set
	})
	a := Access{grants: sets, caller: Caller{budget: &state.budget}}
	switch p.Kind {
	case AppUser:
		a.caller.Username = p.Username
		a.caller.ID = p.ID
		a.AnonymousUser = p.AnonymousUser
		a.grants = append(append(state.sets[:0], sets...), builtin)
	case APIKey:
		a.cannotGrant = true
		a.bypassesRules = p.Key.BypassRules
		a.denialMessage = "API key does not have permission to access this resource"
		if p.Key.Permissions != nil {
			a.grants = append(append(state.sets[:0], sets...), p.Key.Permissions)
		}
	default:
		a.denialMessage = guestDenial
	}
	return a
}

// MentionAccessMode makes the denials of a user name the setting that has restricted the user.
func (a *Access) MentionAccessMode() {
	a.denialMessage = "Subject does not have permission to access this resource " +
		`(with the application's setting access "owner", users need a permission for anything but their own account and data)`
}

// NoGuests returns the access of a guest in an application whose guest role has been deleted. It
// denies every operation.
func NoGuests() Access { return Access{denialMessage: "No application guest access authorized"} }

// Everything reports whether the caller has full access without permission checks, as clients, the
// organization's administrators and the superuser do.
func (a *Access) Everything() bool { return a.everything }

// BypassesRules reports whether the caller is a limited API key to which row-level rules do not
// apply.
func (a *Access) BypassesRules() bool { return a.bypassesRules }

// May reports whether op is allowed on any of the equivalent spellings of a path. Each spelling
// consists of decoded segments and is relative to the application.
func (a *Access) May(op Op, spellings ...[]string) bool {
	if a.everything {
		return true
	}
	if op == 0 {
		return false
	}
	for _, path := range spellings {
		if !a.caller.budget.charge(stepsPerInflect + 4*len(a.grants)) {
			return false
		}
		p := newPathLookup(path)
		for _, set := range a.grants {
			if set.grants(op, &p, a.caller) {
				return true
			}
		}
	}
	return false
}

// Check is like [Access.May], but returns [Access.DenialError] if the operation is not allowed. A
// denial is always reported with status 401.
func (a *Access) Check(op Op, spellings ...[]string) error {
	if a.May(op, spellings...) {
		return nil
	}
	return a.DenialError()
}

// DenialError returns the error for a denied operation. This is an Unauthorized error, or the
// result of [Access.Err] if the request has exhausted its budget for matching permissions.
func (a *Access) DenialError() error {
	if err := a.Err(); err != nil {
		return err
	}
	if a.denialMessage != "" {
		return fault.New(fault.Unauthorized, "%s", a.denialMessage)
	}
	return fault.New(fault.Unauthorized, "Subject does not have permission to access this resource")
}

// These are the default permissions of a new application. Clients compare the strings exactly, so
// they must not change.
const (
	GuestUsers     = "post:/users"
	GuestDevices   = "post:/devices"
	GuestDevice    = "put:/devices/*"
	OpenEverything = "get,post,put,delete:/**"
	UserEverything = "get,put,post,delete:/**"
	UserOwn        = "get,put,post,delete:/users/${user}/**"
	UserData       = "get,put,post,delete:/${data}/**"
)

// Role describes one of the default roles of a new application.
type Role struct {
	Name, Title string
	Permissions []string
}

// DefaultRoles returns the roles of a new application.
func DefaultRoles(app Application) []Role {
	guest := []string{GuestUsers, GuestDevices, GuestDevice}
	user := []string{UserEverything}
	switch {
	case app.Owned:
		user = []string{UserOwn, UserData, GuestDevices, GuestDevice}
	case app.Open:
		guest = append(guest, OpenEverything)
	}
	return []Role{
		{Name: "guest", Title: "Guest", Permissions: guest},
		{Name: "default", Title: "Default", Permissions: user},
		{Name: "admin", Title: "Administrator"},
	}
}

// builtin holds the permissions that every application user has.
var builtin = mustSet("get:/users/${user}")

func mustSet(permissions ...string) *Set {
	ps := make([]*Permission, len(permissions))
	for i, text := range permissions {
		p, err := ParsePermission(text)
		if err != nil {
			panic(err)
		}
		ps[i] = p
	}
	return NewSet(ps)
}
