package management

import (
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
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
	access := AccessOpen
	if ownerOnly {
		access = AccessOwner
	}
	resp := wire.Management("get application access").Field("status", "ok").
		Field("data", accessReport{Access: access, Open: open, Grants: grants, Unruled: withoutReadRule})
	if warnings != nil {
		resp.Field("warnings", warnings)
	}
	if cursor != "" {
		resp.Field("cursor", cursor)
	}
	return resp, nil
}

// setAccess changes an application's access mode. It does not modify existing permission grants or
// collections; the response lists those that allow broader access than the new mode implies.
func setAccess(c *route.Call) (*wire.Response, error) {
	a := wire.Args{Req: c.Req}
	access := a.Get("access")
	if a.Err != nil {
		return nil, a.Err
	}
	app := c.App.Application.Application
	var err error
	if app.Owned, err = parseAccessMode(access); err != nil {
		return nil, err
	}
	if err := c.Directory.SetAccess(c.Req.Context(), app, c.App.Number, c.Apply); err != nil {
		return nil, err
	}
	return applicationAccess(c)
}
