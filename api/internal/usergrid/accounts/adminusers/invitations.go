package adminusers

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// describeByName returns a user object that contains only the identifier from the request, so that
// inviting a user reveals nothing else about the account.
func describeByName(who string, invited bool) map[string]any {
	member := "username"
	if _, isID := entity.ParseID(who); isID {
		member = "uuid"
	} else if auth.IsPlausibleEmail(who) {
		member = "email"
	}
	object := map[string]any{member: who}
	if invited {
		object["invited"] = true
	}
	return object
}

// nonMemberResponse returns a response that describes a user who is not a member of the
// organization.
func nonMemberResponse(action, who string, invited bool) *wire.Response {
	return wire.Management(action).Field("status", "ok").Field("data", map[string]any{"user": describeByName(who, invited)})
}

// addOrInvite adds the admin user c.Admin to the organization, or invites that user. It adds the
// user directly if the user has consented, or if the caller is the superuser and the user owns the
// given name. Otherwise it sends an invitation to that username or email address. An invitation to
// an email address can be accepted by whichever account verifies that address. addOrInvite does
// nothing if the user is already a member.
func addOrInvite(c *accounts.Call, who string, hasConsent bool) (invited bool, err error) {
	member, err := c.Directory.IsMember(c.Req.Context(), c.Org.ID, c.Admin.ID)
	if err != nil {
		return false, err
	}
	if member {
		return false, nil
	}
	if hasConsent || (c.Req.Principal.Kind == auth.Superuser && c.Accounts.IsOwnerOf(c.Admin, who)) {
		return false, join(c, false)
	}
	who = strings.TrimSpace(who)
	if err := c.Directory.Respell(c.Req.Context(), entity.Management, &who); err != nil {
		return false, err
	}
	invitee, to := c.Admin.ID, c.Admin.DeliveryEmail
	if auth.IsPlausibleEmail(who) {
		invitee, to = directory.AddressID(who), who
	}
	open, err := c.Directory.Invitations(c.Req.Context(), c.Org.ID)
	if err != nil {
		return false, err
	}
	o := c.Outbox()
	if to != "" && !slices.ContainsFunc(open, func(i directory.Invitation) bool { return i.Invitee == invitee }) {
		o.Send("admin-invitation", []accounts.Recipient{{Address: to}}, map[string]string{
			"organization_name": c.Org.Name, "invitation_url": o.LinkTo(c.MailSubject(c.Admin, c.Org.ID), entity.TokenVerifyEmail, "resetpw", to),
		})
	}
	_, err = o.ProposeIn(entity.Management, command.SetInvitation{Organization: c.Org.ID, Invitee: invitee, Open: true, Label: who})
	return true, err
}

// join adds the admin user c.Admin to the organization c.Org, and deletes the user's invitations to
// that organization. If invited is true, join fails unless the user has an invitation.
func join(c *accounts.Call, invited bool) error {
	o := c.Outbox()
	invitation(o, c.Org, c.MailSubject(c.Admin, c.Org.ID))
	_, err := o.ProposeIn(entity.Management, command.SetMembership{
		Organization: c.Org.ID, Admin: c.Admin.ID, Member: true, Invitations: directory.InviteeIDs(c.Admin), Invited: invited,
	})
	return mapNotFound(err)
}

// withdraw deletes the organization's invitations for which match returns true, and reports whether
// it deleted any.
func withdraw(c *accounts.Call, match func(directory.Invitation) bool) (withdrawn bool, err error) {
	open, err := c.Directory.Invitations(c.Req.Context(), c.Org.ID)
	if err != nil {
		return false, err
	}
	for _, i := range open {
		if !match(i) {
			continue
		}
		if _, err := c.Propose(command.SetInvitation{Organization: c.Org.ID, Invitee: i.Invitee}); err != nil {
			return false, err
		}
		withdrawn = true
	}
	return withdrawn, nil
}

// listInvitations responds with the organization's pending invitations. Each invitee is identified
// only by the username, email address or UUID that the inviter specified.
func listInvitations(c *accounts.Call) (*wire.Response, error) {
	open, err := c.Directory.Invitations(c.Req.Context(), c.Org.ID)
	if err != nil {
		return nil, err
	}
	list := make([]map[string]any, 0, len(open))
	for _, i := range open {
		list = append(list, describeByName(i.InvitedAs, true))
	}
	return wire.Management("get organization users").Field("data", list), nil
}

// requireInvitation returns an error unless the admin user c.Admin has an invitation to the
// organization c.Org. The error does not reveal whether the organization exists.
func requireInvitation(c *accounts.Call) error {
	if c.Org == nil || c.Admin == nil {
		return route.NoOrganizationAccess()
	}
	invited, err := c.Directory.IsInvited(c.Req.Context(), c.Org.ID, c.Admin)
	if err != nil {
		return err
	}
	if !invited {
		return route.NoOrganizationAccess()
	}
	return nil
}

// manages reports whether the caller may manage the members of the organization in the path.
func manages(c *accounts.Call) bool { return c.Org != nil && c.Req.Principal.Manages(c.Org.ID) }

// serveJoinOrganization is like [servePutMember], but serves the route under the admin user's URL
// instead of the organization's. An invited user sends this request to accept the invitation.
func serveJoinOrganization(c *accounts.Call) (*wire.Response, error) {
	const action = "add user to organization"
	if !manages(c) {
		if err := requireInvitation(c); err != nil {
			return nil, err
		}
		return wire.Management(action).Field("data", directory.NewOrganizationObject(c.Org, true)), join(c, true)
	}
	object := directory.NewOrganizationObject(c.Org, true)
	var err error
	object.Invited, err = addOrInvite(c, c.Who, false)
	return wire.Management(action).Field("data", object), err
}

// serveLeaveOrganization is like [serveRemoveMember], but serves the route under the admin user's
// URL instead of the organization's. An invited user sends this request to decline the invitation.
// A member can leave even without a second factor that the organization requires, because members
// can be added without their consent.
func serveLeaveOrganization(c *accounts.Call) (*wire.Response, error) {
	const action = "remove user from organization"
	if manages(c) {
		_, err := serveRemoveMember(c)
		return wire.Management(action).Field("data", directory.NewOrganizationObject(c.Org, true)), err
	}
	var err error
	if c.Org != nil && c.IsSelf() && slices.Contains(c.Req.Principal.Restricted, c.Org.ID) {
		err = leave(c)
	} else if err = requireInvitation(c); err == nil {
		as := directory.InviteeIDs(c.Admin)
		_, err = withdraw(c, func(i directory.Invitation) bool { return slices.Contains(as, i.Invitee) })
	}
	if err != nil {
		return nil, err
	}
	// Omit the organization's properties, which only members may see.
	object := directory.OrganizationObject{ID: c.Org.ID.String(), Name: c.Org.Name, Properties: json.RawMessage("{}")}
	return wire.Management(action).Field("data", object), nil
}

// serveRemoveMember removes an admin user from an organization, or withdraws an invitation. An
// invitation can be withdrawn even if the invited account has since been renamed or deleted.
func serveRemoveMember(c *accounts.Call) (*wire.Response, error) {
	const action = "remove user from organization"
	removed, err := removeIfMember(c)
	if err != nil {
		return nil, err
	}
	if removed {
		return adminResponse(c, action, c.Admin)
	}
	withdrawn, err := withdraw(c, func(i directory.Invitation) bool { return casefold.Equal(i.InvitedAs, c.Who) })
	resp := nonMemberResponse(action, c.Who, false)
	if err != nil {
		return resp, err
	}
	if !withdrawn && c.Admin == nil {
		if _, err := c.Directory.Account(c.Req.Context(), entity.Management, c.Who); err != nil {
			return resp, err
		}
	}
	// The user may have accepted the invitation before it was withdrawn.
	_, err = removeIfMember(c)
	return resp, err
}

// removeIfMember removes c.Admin, which may be nil, from the organization c.Org. It reports whether
// the user was a member.
func removeIfMember(c *accounts.Call) (bool, error) {
	if c.Admin == nil {
		return false, nil
	}
	member, err := c.Directory.IsMember(accounts.Latest(c.Req.Context()), c.Org.ID, c.Admin.ID)
	if err != nil {
		return false, err
	}
	if !member {
		return false, nil
	}
	return true, leave(c)
}
