package adminusers

import (
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
)

// Routes returns the routes for administrators and their memberships in organizations.
func Routes(s *accounts.Accounts) []route.Route {
	const aMember = `{"username": "bo", "email": "bo@example.com", "name": "Bo", "password": "sunny-day-1"}`
	return []route.Route{{
		Pattern: "POST /management/users", Handle: s.Handle(serveCreateAdmin), Allow: route.Public, Audit: "admin.create",
		Flags:   route.Lenient,
		Doc:     "Creates an administrator. No authentication is required unless the operator has restricted registration.",
		Request: route.Form(AdminRequest{}), Response: route.Result[memberData]{}, Example: aMember,
	}, {
		Pattern: "GET " + route.Admin, Handle: s.Handle(serveShowAdmin), Allow: route.Self, Audit: route.AuditedByHandler,
		Doc: "Returns an administrator.", Params: shallowParams{}, Response: route.Result[directory.AdminObject]{},
	}, {
		Pattern: "PUT " + route.Admin, Handle: s.Handle(serveUpdateAdmin), Flags: route.Lenient, Allow: route.Self, Audit: "admin.update",
		Doc: "Updates the account of an administrator.", Request: route.Form(adminUpdate{}), Response: route.Envelope{},
		Example: `{"name": "Ann", "email": "ann@example.com"}`,
	}, {
		Pattern: "PUT,POST " + route.Admin + "/password", Aliases: []string{route.Member + "/password"},
		Handle: s.Handle(serveAdminPassword), Flags: route.Lenient, Allow: route.Public, Audit: "admin.password",
		Doc: "Changes a password.", Request: route.Form(accounts.PasswordRequest{}), Response: route.Envelope{},
		Example: `{"oldpassword": "sunny-day-1", "newpassword": "a better one"}`,
	}, {
		Pattern: "GET " + route.Admin + "/orgs", Handle: s.Handle(serveAdminOrganizations),
		Allow: route.Self, Audit: route.NotAudited,
		Doc:    "Lists the organizations of an administrator.",
		Params: organizationsParams{}, Response: organizationsResponse{},
	}, {
		Pattern: "PUT " + route.Admin + "/orgs/{org}", Handle: s.Handle(serveJoinOrganization),
		Allow: route.Invited, Audit: "member.add", Flags: route.UserMayBeOutsider | route.Lenient,
		Doc:      "Invites an administrator to an organization, or accepts the caller's own invitation.",
		Response: route.Result[directory.OrganizationObject]{},
	}, {
		Pattern: "DELETE " + route.Admin + "/orgs/{org}", Handle: s.Handle(serveLeaveOrganization),
		Allow: route.Invited, Audit: "member.remove", Flags: route.UserMayBeOutsider | route.UserMayBeUnknown | route.Lenient,
		Doc: "Removes a membership or an invitation.", Response: route.Result[directory.OrganizationObject]{},
	}, {
		Pattern: "GET " + route.Org + "/users", Handle: s.Handle(serveListMembers), Allow: route.Members, Audit: route.NotAudited,
		Doc: "Lists the members of an organization.", Params: invitedParams{}, Response: route.List[memberObject]{},
	}, {
		Pattern: "POST " + route.Org + "/users", Handle: s.Handle(serveInvite), Allow: route.Members, Audit: "member.add",
		Flags:   route.Lenient,
		Doc:     "Creates an administrator as a member of an organization, or sends an invitation if the account already exists.",
		Request: route.Form(inviteRequest{}), Response: route.Result[memberData]{}, Example: aMember,
	}, {
		Pattern: "GET " + route.Member, Handle: s.Handle(serveShowMember), Allow: route.Members, Audit: route.NotAudited,
		Doc: "Returns an administrator.", Params: shallowParams{}, Response: route.Result[directory.AdminObject]{},
	}, {
		Pattern: "PUT " + route.Member, Handle: s.Handle(servePutMember),
		Allow: route.Members, Audit: "member.update", Flags: route.UserMayBeOutsider | route.Lenient,
		Doc:     "Invites an administrator to an organization, or accepts the caller's own invitation.",
		Request: adminUpdate{}, Response: memberUpdateResult{},
	}, {
		Pattern: "DELETE " + route.Member, Handle: s.Handle(serveRemoveMember),
		Allow: route.Members, Audit: "member.remove", Flags: route.UserMayBeOutsider | route.UserMayBeUnknown | route.Lenient,
		Doc: "Removes a membership or an invitation.", Response: route.Result[memberData]{},
	}}
}
