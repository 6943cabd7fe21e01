package management

import (
	"cmp"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/accounts"
	"github.com/trellisdb/trellis/api/internal/auth"
	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
)

// call holds the state of one request to a route. The embedded accounts.Call holds the organization
// and account named in the path.
type call struct {
	accounts.Call
	*Handlers

	route      *Route
	app        *directory.Application // application named by {app} in a management path
	appDeleted bool                   // whether app is already deleted; possible only for a purge
	notFound   error                  // lookup error for a name in the path that does not exist
}

// serve handles a request to route r. It resolves the names in the path, authorizes the caller and
// calls the route's handler.
func (h *Handlers) serve(r *Route, req *wire.Request) (_ *wire.Response, err error) {
	if req.App != nil && req.App.ID == entity.ManagementID {
		_, err := req.Principal.In(req.App.Application)
		return nil, err
	}
	if req.Head() && r.flags&actsOnGet != 0 {
		return nil, wire.NoRoute(true)
	}
	req.TreatNullAsEmpty()
	c := &call{Call: h.Accounts.NewCall(req), Handlers: h, route: r}
	defer func() { c.describeTarget(err == nil) }()
	// Resolve the path even for a rejected key, so that the organization's audit log gets the event.
	if err := cmp.Or(r.checkKey(req.Principal), c.resolve()); err != nil {
		return nil, err
	}
	if err := c.authorize(); err != nil {
		return nil, err
	}
	defer func() { c.CountSignIn(err) }()
	return r.handle(c)
}

// segment returns the path segment that matches the placeholder {name}, or "" if the route has no
// such placeholder.
func (c *call) segment(name string) string {
	if i := slices.Index(c.route.names, "{"+name+"}"); i >= 0 {
		return c.Req.Segments()[i]
	}
	return ""
}

// resolve looks up the organization, administrator and application named in the path. Any that do
// not exist are left nil, and authorize decides whether to reveal that to the caller.
func (c *call) resolve() (err error) {
	ctx := c.Req.Context()
	org, user := c.segment("org"), c.segment("user")
	c.Who = cmp.Or(c.segment("who"), user, org)
	purges := c.route.flags&mayPurge != 0 && c.requestsPurge()
	if org != "" {
		find := c.dir.Organization
		if purges || c.route.flags&orgMayBeDeleted != 0 {
			find = c.dir.AnyOrganization
		}
		c.Org, err = find(ctx, org)
		if err = c.recordNotFound(err); err != nil {
			return err
		}
	}
	if user != "" {
		c.Admin, err = c.resolveAdmin(user)
		if err = c.recordNotFound(err); err != nil {
			return err
		}
	}
	if c.route.flags&userInOrg != 0 && c.Org != nil && c.Admin != nil {
		member, err := c.dir.IsMember(ctx, c.Org.ID, c.Admin.ID)
		if err != nil {
			return err
		}
		if !member {
			c.notFound = fault.New(fault.Management, "Could not find user for username: %s in organization %s", user, c.Org.Name)
		}
	}
	if c.notFound != nil && c.route.flags&userInOrg != 0 {
		c.Admin = nil // Treat an administrator who is not a member of the organization as nonexistent.
	}
	if s := c.segment("app"); s != "" && c.Org != nil {
		if purges {
			return c.recordNotFound(c.resolvePurgeTarget(s))
		}
		c.app, err = c.dir.Application(ctx, c.Org.ID.String(), s)
		if fault.Is(err, fault.OrganizationApplicationNotFound) {
			err = fault.Wrap(err, fault.EntityNotFound, "Could not find application %s/%s", c.Org.Key(), s)
		}
	}
	return c.recordNotFound(err)
}

// recordNotFound returns err unchanged unless it is a not-found error. In that case, it saves err
// in c.notFound, if that field is not already set, and returns nil.
func (c *call) recordNotFound(err error) error {
	if !fault.Is(err, fault.Management) && !fault.Is(err, fault.EntityNotFound) {
		return err
	}
	if c.notFound == nil {
		c.notFound = err
	}
	return nil
}

// signInWithProvider signs in a user who was authenticated by an identity provider.
func (c *call) signInWithProvider() (*wire.Response, error) { return c.Social(c.segment("service")) }

// providerCallback handles the redirect from an identity provider after a user has signed in there.
func (c *call) providerCallback() (*wire.Response, error) { return c.Return(c.segment("provider")) }

// providerFormCallback handles a callback that an identity provider sends as a form.
func (c *call) providerFormCallback() (*wire.Response, error) {
	return c.RelayCallback(c.segment("provider"))
}

// resolveAdmin resolves the {user} path segment. The name "me" refers to the caller.
func (c *call) resolveAdmin(who string) (*directory.Account, error) {
	if strings.EqualFold(who, "me") {
		if !c.Req.Principal.IsAdmin() {
			return nil, fault.New(fault.Unauthorized, "No admin identity for access credentials provided")
		}
		who = c.Req.Principal.ID.String()
	}
	return c.dir.Account(c.Req.Context(), entity.Management, who)
}

// authorize checks that the caller may use the route. To keep callers from probing for names, it
// reports that a name in the path does not exist only after the caller is authorized. If
// authorization depends on a name that does not exist, access is denied. By default, public routes
// respond identically whether or not the account exists.
func (c *call) authorize() error {
	p := c.Req.Principal
	mayReveal := true
	switch c.route.Who {
	case Public, CheckedByHandler:
		mayReveal = p.Kind == auth.Superuser || c.Accounts.Config.RevealAccounts
	case Members:
		if p.Kind != auth.Superuser && (c.Org == nil || !p.Manages(c.Org.ID)) && !c.isOwnApplicationKey() {
			if c.Org != nil && slices.Contains(p.Restricted, c.Org.ID) {
				return p.CheckSecondFactor(c.Org.ID)
			}
			return accounts.NoOrganizationAccess()
		}
	case Invited:
		if mayReveal = p.Kind == auth.Superuser || c.Org != nil && p.Manages(c.Org.ID); !mayReveal && !c.IsSelf() {
			return accounts.NoOrganizationAccess()
		}
	case Self:
		if !c.IsSelf() {
			return accounts.NoAdminAccess()
		}
	case Superuser:
		if p.Kind != auth.Superuser {
			return wire.NoSystemAccess()
		}
	case Permitted:
		if err := c.Req.Access.Check(auth.OpOf(c.Req.Method()), c.Req.Segments()); err != nil {
			return err
		}
	case Administrators:
		if !c.Req.Access.Everything() {
			return fault.New(fault.Unauthorized, "Subject does not have permission to access this resource")
		}
	}
	if mayReveal && c.Org != nil && (c.route.Who == Members || c.route.Who == Invited) {
		if err := c.authorizeMember(); err != nil {
			return err
		}
	}
	if mayReveal && (c.route.flags&userMayBeUnknown == 0 || c.Org == nil) {
		return c.notFound
	}
	return nil
}

// authorizeMember performs additional checks after the caller has been found to manage the
// organization in the path. It rejects the request if the organization is awaiting activation,
// unless the route has the orgMayBeInactive flag. It also rejects the request if the path names a
// user whom the caller may not look up.
func (c *call) authorizeMember() error {
	if c.route.flags&orgMayBeInactive == 0 {
		if err := c.MayUseOrganization(c.Req.Context(), c.Req.Principal, c.Org.ID); err != nil {
			return err
		}
	}
	if user := c.segment("user"); user != "" {
		return c.MayLookUp(user)
	}
	return nil
}

// notImplemented handles routes that the Usergrid API defines but this version does not support.
func (c *call) notImplemented() (*wire.Response, error) {
	return nil, fault.New(fault.NotImplemented, "this operation is not supported")
}

func illegalArgument(format string, args ...any) error {
	return fault.New(fault.IllegalArgument, format, args...)
}
