package route

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// Resolve looks up the organization, administrator and application named in the path. Any that do
// not exist are left nil, and are reported only to an authorized caller. A handler needs to call
// Resolve only to reload an object that it has changed.
func (c *Call) Resolve() (err error) {
	ctx := c.Req.Context()
	org := c.Segment("org")
	user := c.Segment("user")
	mustBeMember := org != "" && !c.route.Flags.Has(UserMayBeOutsider)
	purges := c.route.Flags.Has(MayPurge) && c.requestsPurge()
	if org != "" {
		find := c.Directory.Organization
		if purges || c.route.Flags.Has(OrgMayBeDeleted) {
			find = c.Directory.AnyOrganization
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
	if mustBeMember && c.Org != nil && c.Admin != nil {
		member, err := c.Directory.IsMember(ctx, c.Org.ID, c.Admin.ID)
		if err != nil {
			return err
		}
		if !member {
			c.notFound = fault.New(fault.Management, "Could not find user for username: %s in organization %s", user, c.Org.Name)
		}
	}
	if c.notFound != nil && mustBeMember {
		c.Admin = nil // Treat an administrator who is not a member of the organization as nonexistent.
	}
	if s := c.Segment("app"); s != "" && c.Org != nil {
		if purges {
			return c.recordNotFound(c.resolvePurgeTarget(s))
		}
		c.App, err = c.Directory.Application(ctx, c.Org.ID.String(), s)
		if fault.Is(err, fault.OrganizationApplicationNotFound) {
			err = fault.Wrap(err, fault.EntityNotFound, "Could not find application %s/%s", c.Org.Key(), s)
		}
	}
	return c.recordNotFound(err)
}

// recordNotFound returns err unchanged unless it is a not-found error. In that case, it saves err
// in c.notFound, if that field is not already set, and returns nil.
func (c *Call) recordNotFound(err error) error {
	if !fault.Is(err, fault.Management) && !fault.Is(err, fault.EntityNotFound) {
		return err
	}
	if c.notFound == nil {
		c.notFound = err
	}
	return nil
}

// resolveAdmin resolves the {user} path segment. The name "me" refers to the caller.
func (c *Call) resolveAdmin(who string) (*directory.Account, error) {
	if strings.EqualFold(who, "me") {
		if !c.Req.Principal.IsAdmin() {
			return nil, fault.New(fault.Unauthorized, "No admin identity for access credentials provided")
		}
		who = c.Req.Principal.ID.String()
	}
	return c.Directory.Account(c.Req.Context(), entity.Management, who)
}

// requestsPurge reports whether the superuser sent the request with purge=true.
func (c *Call) requestsPurge() bool {
	purge, err := c.Req.BoolQuery("purge") // The handler reports an invalid value.
	return err == nil && purge && c.Req.Principal.Kind == auth.Superuser
}

// resolvePurgeTarget finds the live or deleted application of c.Org that has the given name or
// UUID, and sets c.AppDeleted and the identifying fields of c.App. It returns a Conflict error if
// both a live and a deleted application have the name.
func (c *Call) resolvePurgeTarget(segment string) error {
	id, isID := entity.ParseID(segment)
	shortName := func(a directory.AppName) string { return a.Name[strings.IndexByte(a.Name, '/')+1:] }
	matches := func(a directory.AppName) bool {
		if isID {
			return a.ID == id
		}
		return casefold.Equal(shortName(a), strings.TrimSpace(segment))
	}
	var target directory.AppName
	for _, deleted := range []bool{false, true} {
		list, err := c.Directory.Applications(c.Req.Context(), c.Org.ID, deleted)
		if err != nil {
			return err
		}
		i := slices.IndexFunc(list, matches)
		if i < 0 {
			continue
		}
		if !target.ID.IsZero() && target.ID != list[i].ID {
			return fault.New(fault.Conflict, "name %s is ambiguous; specify the UUID of the deleted application (%s) or of the live application (%s)", target.Name, list[i].ID, target.ID)
		}
		target, c.AppDeleted = list[i], deleted
	}
	if target.ID.IsZero() {
		return fault.New(fault.EntityNotFound, "Could not find application %s/%s", c.Org.Key(), segment)
	}
	c.App = new(directory.Application)
	c.App.ID = target.ID
	c.App.Name = shortName(target)
	c.App.Organization = c.Org.ID
	c.App.OrganizationName = c.Org.Name
	return nil
}

// describeTarget adds the objects that the request addressed or created to its audit event.
func (c *Call) describeTarget(succeeded bool) {
	a := &c.Req.Audit
	a.Account = c.Admin.Identity()
	if c.Org != nil {
		a.Organization, a.OrganizationName = c.Org.ID, c.Org.Name
	}
	if c.App != nil {
		a.Organization = c.App.Organization
		a.OrganizationName = c.App.OrganizationName
		a.Application = c.App.FullName()
	}
	if !succeeded {
		return
	}
	switch c.route.Allow.Callers() {
	case Self: // The request may have created the organization.
		a.Authorized = a.Authorized || !c.route.InApp
	case Invited: // The caller has become a member, unless it declined an invitation.
		a.Authorized = c.Req.Method() == "PUT"
	case Public: // Some public routes respond with status 200 to an invalid link or an unknown name.
		if !c.Req.MayHaveWritten() {
			a.Action = ""
		}
	}
}
