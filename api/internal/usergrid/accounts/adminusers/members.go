package adminusers

import (
	"strconv"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// serveListMembers responds with the members of an organization, or with its pending invitations if
// invited=true.
func serveListMembers(c *accounts.Call) (*wire.Response, error) {
	if c.Req.Query("invited") == "true" {
		return listInvitations(c)
	}
	members, err := c.Directory.Members(c.Req.Context(), c.Org.ID)
	if err != nil {
		return nil, err
	}
	list := make([]directory.AdminObject, 0, len(members))
	for _, m := range members {
		list = append(list, directory.NewAdminObject(m))
	}
	return wire.Management("get organization users").Field("data", list), nil
}

// serveShowMember responds with one member of an organization. If the caller is that member or the
// superuser, the response is the same as that of [serveShowAdmin]. For other callers, the response
// omits the access token and the member's other organizations.
func serveShowMember(c *accounts.Call) (*wire.Response, error) {
	if c.IsSelf() {
		return serveShowAdmin(c)
	}
	m, err := c.Directory.Describe(c.Req.Context(), c.Org.ID, directory.WithMembers)
	if err != nil {
		return nil, err
	}
	object, err := c.Directory.DescribeAdmin(c.Req.Context(), c.Admin)
	if err != nil {
		return nil, err
	}
	object.Organizations = directory.OrganizationObjectsByName([]directory.Membership{*m}, c.Req.Query("shallow") == "true")
	return wire.Management("get admin user").Field("status", "ok").Field("data", object), nil
}

// serveInvite creates an admin user as a member of the organization, or invites the existing admin
// user who has the given email address.
func serveInvite(c *accounts.Call) (*wire.Response, error) {
	a := wire.Args{Req: c.Req}
	email := c.Name(&a, "email")
	password := a.Exact("password")
	existing := true
	if text := a.Get("invite"); text != "" {
		yes, err := strconv.ParseBool(text)
		if err != nil {
			return nil, accounts.BadRequest(`parameter "invite" must be true or false (got %.100q)`, text)
		}
		existing = yes
	}
	if a.Err != nil {
		return nil, a.Err
	}
	if email == "" {
		return nil, accounts.BadRequest("email is required")
	}
	if existing && auth.IsPlausibleEmail(email) {
		if err := c.Accounts.MayLookUp(c.Call, email); err != nil {
			return nil, err
		}
		admin, err := c.Directory.FindAccount(c.Req.Context(), entity.Management, email)
		if err != nil {
			return nil, err
		}
		if admin != nil {
			return inviteAdmin(c, admin, email, password)
		}
	}
	return registerAdmin(c, email, password, func(o *accounts.Outbox, p *accounts.MailSubject) {
		o.ResetMail(p)
		invitation(o, c.Org, p)
		o.Add(command.SetMembership{Organization: c.Org.ID, Admin: p.ID, Member: true, Invitations: []entity.ID{directory.AddressID(email)}})
	})
}

// inviteAdmin invites an existing admin user. If the caller supplies that user's password, the user
// becomes a member immediately, unless the account has a second factor.
func inviteAdmin(c *accounts.Call, admin *directory.Account, email, password string) (*wire.Response, error) {
	const action = "create user"
	c.Admin = admin
	member, err := c.Directory.IsMember(c.Req.Context(), c.Org.ID, admin.ID)
	if err != nil {
		return nil, err
	}
	hasConsent := false
	if !member && password != "" {
		_, hasConsent, err = c.Accounts.VerifySecret(c.Req.Context(), entity.Management, admin.ID.String(), entity.CredentialPassword, password)
		if err != nil {
			return nil, err
		}
	}
	if hasConsent {
		step, err := c.NextStep(admin)
		if err != nil {
			return nil, err
		}
		hasConsent = step == accounts.StepNone
	}
	invited, err := addOrInvite(c, email, hasConsent)
	if invited {
		return nonMemberResponse(action, email, true), err
	}
	if err != nil {
		return nil, err
	}
	return adminResponse(c, action, admin)
}

func invitation(o *accounts.Outbox, org *directory.Organization, p *accounts.MailSubject) {
	o.Inform("admin-invited", p.Recipient(), map[string]string{"organization_name": org.Name})
}

// leave removes the admin user c.Admin from the organization c.Org, and deletes any invitation
// with which the user could join it again.
func leave(c *accounts.Call) error {
	_, err := c.Propose(command.SetMembership{Organization: c.Org.ID, Admin: c.Admin.ID, Invitations: directory.InviteeIDs(c.Admin)})
	return mapNotFound(err)
}

// mapNotFound converts the error for a concurrently deleted user or organization to the management
// API's error.
func mapNotFound(err error) error {
	if fault.Is(err, fault.ServiceResourceNotFound) {
		return fault.Wrap(err, fault.Management, "Could not find user or organization")
	}
	return err
}

// servePutMember invites an admin user to an organization. If the user is already a member and the
// request has a body, it updates the account instead.
func servePutMember(c *accounts.Call) (*wire.Response, error) {
	member, err := c.Directory.IsMember(c.Req.Context(), c.Org.ID, c.Admin.ID)
	if err != nil {
		return nil, err
	}
	if member {
		hasFields, err := bodyHasFields(c)
		if err != nil {
			return nil, err
		}
		if hasFields && !c.IsSelf() {
			return nil, route.NoAdminAccess()
		}
		if hasFields {
			return serveUpdateAdmin(c)
		}
	}
	const action = "add user to organization"
	invited, err := addOrInvite(c, c.Who, false)
	if invited {
		return nonMemberResponse(action, c.Who, true), err
	}
	if err != nil {
		return nil, err
	}
	return adminResponse(c, action, c.Admin)
}

// bodyHasFields reports whether the request body is a form or a non-empty JSON object.
func bodyHasFields(c *accounts.Call) (bool, error) {
	kind, err := c.Req.Kind()
	if err != nil {
		return kind == wire.FormBody, err
	}
	if kind != wire.JSONBody {
		return kind == wire.FormBody, nil
	}
	text, err := c.Req.ObjectText()
	if err != nil {
		return false, err
	}
	fields, err := directory.Members(text, "access_token")
	return len(fields) > 0, err
}
