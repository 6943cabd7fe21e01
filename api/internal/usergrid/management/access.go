package management

import (
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/collections"
	"github.com/trellisdb/trellis/internal/fault"
)

// Access modes of an application. The mode determines the permissions of guests and users, and the
// initial row-level rules of new custom collections.
const (
	AccessOpen  = "open"  // users have unrestricted access, as in Usergrid
	AccessOwner = "owner" // users can see only their own entities and entities that are shared with them
)

// parseAccessMode parses an access mode and reports whether it is AccessOwner.
func parseAccessMode(access string) (bool, error) {
	switch access {
	case AccessOpen, AccessOwner:
		return access == AccessOwner, nil
	}
	return false, illegalArgument("access must be %q or %q (got %.100q)", AccessOpen, AccessOwner, access)
}

// unrestrictedDefaultRoleWarning appears in an application's status while its users have
// unrestricted access.
const unrestrictedDefaultRoleWarning = "the default role grants unrestricted access (/**); every user of the application can read and modify all of its data, including roles"

// applicationStatus confirms that the application can be loaded, and returns warnings for its
// administrators.
func applicationStatus(c *route.Call) (*wire.Response, error) {
	if _, err := applicationEntity(c, c.App); err != nil {
		return nil, err
	}
	ownerOnly, err := c.Directory.Owned(c.Req.Context(), c.App.Application.Application, c.App.Number)
	if err != nil {
		return nil, err
	}
	open, err := c.Directory.UnrestrictedCallers(c.Req.Context(), c.App.Number)
	if err != nil {
		return nil, err
	}
	_, warnings, err := c.Directory.AuditRules(c.Req.Context(), c.App.Number)
	if err != nil {
		return nil, err
	}
	resp := wire.Management("get application status").Field("status", "ok").Field("application", c.App.ID.String()).Field("open", open)
	intentionallyOpen := c.App.Open && !ownerOnly // Sandboxes are open by design.
	if slices.Contains(open, "users") && !intentionallyOpen {
		warnings = slices.Insert(warnings, 0, unrestrictedDefaultRoleWarning)
	}
	if warnings != nil {
		resp.Field("warnings", warnings)
	}
	return resp, nil
}

// maxGrants is the maximum number of permissions and roles per page.
const maxGrants = 1000

// applicationAccess responds with the application's access mode. The response also lists the
// permission grants, role assignments and collections that allow broader access than the mode
// implies.
func applicationAccess(c *route.Call) (*wire.Response, error) {
	return describeAccess(c, "get application access", nil)
}

// describeAccess implements [applicationAccess]. closed lists the collections that the request has
// closed.
func describeAccess(c *route.Call, action string, closed []string) (*wire.Response, error) {
	ctx, app := c.Req.Context(), c.App.Number
	ownerOnly, err := c.Directory.Owned(ctx, c.App.Application.Application, app)
	if err != nil {
		return nil, err
	}
	open, err := c.Directory.UnrestrictedCallers(ctx, app)
	if err != nil {
		return nil, err
	}
	withoutReadRule, warnings, err := c.Directory.AuditRules(ctx, app)
	if err != nil {
		return nil, err
	}
	grants, cursor, err := c.Directory.Grants(ctx, app, c.Req.Query("cursor"), maxGrants)
	if err != nil {
		return nil, err
	}
	byDefault, err := c.Directory.IsOpenByDefault(ctx, &c.App.Application)
	if err != nil {
		return nil, err
	}
	access := AccessOpen
	if ownerOnly {
		access = AccessOwner
	}
	resp := wire.Management(action).Field("status", "ok").
		Field("data", accessReport{Access: access, Open: open, Grants: grants, Unruled: withoutReadRule, OpenByDefault: byDefault, Closed: closed})
	if warnings != nil {
		resp.Field("warnings", warnings)
	}
	if cursor != "" {
		resp.Field("cursor", cursor)
	}
	return resp, nil
}

// Values of the parameter "grants".
const (
	keepGrants   = "keep"
	revokeGrants = "revoke"
)

// setAccess changes an application's access mode.
func setAccess(c *route.Call) (*wire.Response, error) {
	a := wire.Args{Req: c.Req}
	access := a.Get("access")
	grants := a.Get("grants")
	if a.Err != nil {
		return nil, a.Err
	}
	owned, err := parseAccessMode(access)
	if err != nil {
		return nil, err
	}
	if grants != "" && grants != keepGrants && grants != revokeGrants {
		return nil, illegalArgument("grants must be %q or %q (got %.100q)", revokeGrants, keepGrants, grants)
	}
	if grants != "" && !owned {
		return nil, illegalArgument("grants requires the access mode %q", AccessOwner)
	}
	var closed []string
	if owned {
		closed, err = switchToOwner(c, grants)
	} else {
		err = storeAccessMode(c, false)
	}
	if err != nil {
		return nil, err
	}
	if err := c.Resolve(); err != nil { // Reload the record to get the choice.
		return nil, err
	}
	return describeAccess(c, "set application access", closed)
}

// storeAccessMode stores the access mode in the application, and the choice in the registry.
func storeAccessMode(c *route.Call, owned bool) error {
	app := c.App.Application.Application
	app.Owned = owned
	if err := c.Directory.SetAccess(c.Req.Context(), app, c.App.Number, c.Apply); err != nil {
		return err
	}
	chosen := !owned
	if c.App.OpenChosen == chosen {
		return nil
	}
	_, err := c.Propose(directory.RecordOpenChoice(app.ID, chosen))
	return err
}

// switchToOwner sets the access mode "owner", and returns the collections that it has closed.
func switchToOwner(c *route.Call, grants string) (closed []string, err error) {
	ctx := c.Req.Context()
	wasOwned, err := c.Directory.Owned(ctx, c.App.Application.Application, c.App.Number)
	if err != nil {
		return nil, err
	}
	if !wasOwned && grants == "" {
		found, err := c.Directory.DescribeGrants(ctx, c.App.Number)
		if err != nil {
			return nil, err
		}
		if found != "" {
			return nil, fault.New(fault.ConfirmationRequired, "users of an open application can grant themselves access, and %s; "+
				`review the grants with GET on this path, and repeat the request with "grants": %q or %q`, found, revokeGrants, keepGrants)
		}
		grants = revokeGrants // No grant existed before this request.
	}
	restrict := func() error {
		if grants == revokeGrants {
			if err := c.Directory.RevokeGrants(ctx, c.App.Number); err != nil {
				return err
			}
		}
		names, err := c.Directory.CloseCollections(ctx, c.App.Number, collections.CallerName(c.Req))
		closed = append(closed, names...)
		return err
	}
	// The switch admits the remote users of an application that is open by default, so restrict them
	// first. A deployment's lock must not prevent the switch, which restricts all other users.
	if err := restrict(); err != nil && !fault.Is(err, fault.Conflict) {
		return nil, err
	}
	if err := storeAccessMode(c, true); err != nil {
		return nil, err
	}
	err = restrict() // Until the switch, users could add grants and collections.
	if f := fault.ClientError(err); f != nil {
		return nil, fault.Wrap(err, f.Code, "the access mode is now owner, but some collections or grants are still open; repeat the request: %s", f.Message)
	}
	return closed, err
}
