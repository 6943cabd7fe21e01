package route

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
)

// Policy specifies who may call a route. It combines exactly one class of callers with any of
// [APIKeys], [Actions] and [AnonymousUsers]. Those three are denied unless they are listed, even if
// the class includes them.
type Policy uint32

const (
	// Unauthenticated is the class of all callers, for static files and health checks. Credentials
	// are ignored, and [wire.Request.Principal] is nil.
	Unauthenticated Policy = 1 << iota
	// Operators is the class of the superuser and the clients of the metrics port. It needs no quorum.
	Operators
	// Public is the class of all callers. It implies [AnonymousUsers] and [OtherTenants], because
	// those could also call the route without credentials.
	Public
	// Superuser is the class of only the superuser. Every route below /system must have it.
	Superuser
	// Members is the class of the members and the client of {org}, and the superuser.
	Members
	// Invited is like [Members], but includes the administrator {user}. The handler must check that
	// this administrator has an invitation.
	Invited
	// Self is the class of the administrator {user} and the superuser. Below [InApp], it is the class
	// of the user {who} and the callers with [FullAccess]; path permissions do not apply.
	Self
	// FullAccess is the class of the callers with unrestricted access to the application in [InApp].
	FullAccess
	// Users is like [FullAccess], but includes all signed-in users of the application.
	Users
	// Permitted is the class of the callers whose permissions in the application cover the path.
	Permitted
	// CheckedByHandler is the class of all callers, which the handler must then authorize. Use it only
	// if access depends on the body or on the data that the request addresses.
	CheckedByHandler

	// OrganizationKeys is like [APIKeys], but does not count an application's key among [Members].
	OrganizationKeys
	applicationKeys
	// Actions admits the requests that functions make through ctx.app, which have full access. It has
	// no effect outside [InApp].
	Actions
	// AnonymousUsers admits application users who have signed in without any credentials.
	AnonymousUsers
	// OtherTenants admits callers whose credentials are not valid in the application, without any
	// permissions. It is for routes that are authorized by a token in their parameters.
	OtherTenants

	// APIKeys admits API keys. A route that issues, returns or changes a credential, or changes who
	// administers an organization, must not have it, because the result would outlive the key.
	APIKeys = OrganizationKeys | applicationKeys
	// AllClients admits API keys, actions and anonymous users.
	AllClients = APIKeys | Actions | AnonymousUsers
)

// Has reports whether p contains any of the given values.
func (p Policy) Has(values Policy) bool { return p&values != 0 }

// Callers returns the class of callers in p.
func (p Policy) Callers() Policy { return p &^ (AllClients | OtherTenants) }

// hasValidCallers reports whether the route has one class of callers, and whether its path has the
// names that are needed to check that class.
func (e *Entry) hasValidCallers() bool {
	if strings.HasPrefix(e.Path+"/", "/system/") {
		return e.Allow == Superuser
	}
	switch e.Allow.Callers() {
	case Unauthenticated, Operators:
		return !e.InApp && !strings.HasPrefix(e.Path, "/management")
	case Public, Superuser, CheckedByHandler:
		return true
	case Members, Invited:
		return e.has("org")
	case Self:
		return (e.InApp && e.has("who")) || (!e.InApp && e.has("user"))
	case FullAccess, Users, Permitted:
		return e.InApp
	}
	return false
}

// checkClient returns an error if the caller is an API key or an action, and the route is closed to
// such callers.
func (c *Call) checkClient() error {
	switch allow := c.route.Allow; {
	case c.Req.Principal.Kind == auth.APIKey && !allow.Has(APIKeys):
		return fault.New(fault.ForbiddenOperation, "API keys cannot use this endpoint: they cannot sign in, obtain tokens, or manage credentials, administrators or the organization")
	case !c.Req.ActionOf.IsZero() && !(allow.Has(Actions) && c.route.InApp):
		return fault.New(fault.ForbiddenOperation, "ctx.app cannot use this endpoint")
	}
	return nil
}

// checkClass returns an error unless the caller belongs to the route's class of callers. If that
// depends on a name that does not exist, access is denied.
func (c *Call) checkClass() error {
	req, p := c.Req, c.Req.Principal
	switch c.route.Allow.Callers() {
	case Public, CheckedByHandler:
	case Members:
		if !c.managesOrg() && !c.isOwnApplicationKey() {
			if c.Org != nil && slices.Contains(p.Restricted, c.Org.ID) {
				return p.CheckSecondFactor(c.Org.ID)
			}
			return NoOrganizationAccess()
		}
	case Invited:
		if !c.managesOrg() && !c.IsSelf() {
			return NoOrganizationAccess()
		}
	case Self:
		if c.route.InApp {
			return c.checkOwnUser()
		}
		if !c.IsSelf() {
			return NoAdminAccess()
		}
	case FullAccess:
		if !req.Access.Everything() {
			return fault.New(fault.Unauthorized, "Subject does not have permission to access this resource")
		}
	case Users:
		if !req.Access.Everything() && !c.isAppUser() {
			return fault.New(fault.Unauthorized, "this endpoint requires a signed-in user")
		}
	case Permitted:
		return req.Access.Check(auth.OpOf(req.Method()), req.Segments())
	default:
		if p.Kind != auth.Superuser {
			return wire.NoSystemAccess()
		}
	}
	return nil
}

// checkOwnUser returns an error unless the caller is the user {who} or has full access.
func (c *Call) checkOwnUser() error {
	who := c.Segment("who")
	if c.Req.Access.Everything() || (c.isAppUser() && strings.EqualFold(who, "me")) {
		return nil
	}
	if c.isAppUser() {
		user, err := c.Directory.FindAccount(c.Req.Context(), c.Req.App.Number, who)
		if err != nil {
			return err
		}
		if user != nil && c.Req.Principal.Identity() == auth.UserIdentity(c.Req.App.ID, user.ID) {
			return nil
		}
	}
	return NotAccountOwner()
}

func (c *Call) isAppUser() bool {
	user, ok := c.Req.User()
	return ok && !user.IsZero()
}

func (c *Call) managesOrg() bool {
	return c.Req.Principal.Kind == auth.Superuser || (c.Org != nil && c.Req.Principal.Manages(c.Org.ID))
}

// isOwnApplicationKey reports whether the caller is a full-access key of {app} that the route
// admits.
func (c *Call) isOwnApplicationKey() bool {
	p := c.Req.Principal
	return p.Kind == auth.APIKey && p.Key.FullAccess && c.App != nil && c.App.ID == p.App && c.route.Allow.Has(applicationKeys)
}

// IsSelf reports whether the caller is the superuser or the administrator {user}.
func (c *Call) IsSelf() bool {
	p := c.Req.Principal
	return p.Kind == auth.Superuser || (c.Admin != nil && p.Identity() == auth.AdminIdentity(c.Admin.ID))
}

// NoOrganizationAccess returns the error for an organization that does not exist or that the caller
// may not access.
func NoOrganizationAccess() error {
	return fault.New(fault.Unauthorized, "No organization access authorized")
}

// NoAdminAccess returns the error for a caller for which [Call.IsSelf] is false.
func NoAdminAccess() error { return fault.New(fault.Unauthorized, "No admin user access authorized") }

// NotAccountOwner returns the error for a caller that may not manage an account's credentials.
func NotAccountOwner() error {
	return fault.New(fault.Unauthorized, "only the owner of the account can make this request")
}
