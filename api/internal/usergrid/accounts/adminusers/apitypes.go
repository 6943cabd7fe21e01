package adminusers

import (
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/route"
)

// AdminRequest describes the fields of a new administrator. Other fields are custom properties.
type AdminRequest struct {
	route.Open
	Email    string `json:"email"`
	Password string `json:"password,omitempty"`
	Username string `json:"username,omitempty" doc:"defaults to the email address"`
	Name     string `json:"name,omitempty" doc:"display name; defaults to the email address"`
}

type inviteRequest struct {
	AdminRequest
	Invite bool `json:"invite,omitempty" doc:"if false, do not invite an existing account"`
}

type adminUpdate struct {
	route.Open
	Username    string `json:"username,omitempty"`
	Name        string `json:"name,omitempty" doc:"display name"`
	Email       string `json:"email,omitempty"`
	Proven      bool   `json:"proven,omitempty" doc:"mark the address as proven; superuser only"`
	MFACode     string `json:"mfa_code,omitempty" doc:"required for a new username or email if the account has a second factor"`
	Password    string `json:"password,omitempty" doc:"current password"`
	OldPassword string `json:"oldpassword,omitempty" doc:"current password, for setting newpassword"`
	NewPassword string `json:"newpassword,omitempty"`
}

type shallowParams struct {
	Shallow bool `json:"shallow,omitempty" doc:"omit the applications and members of organizations"`
}

type invitedParams struct {
	Invited bool `json:"invited,omitempty" doc:"list pending invitations instead"`
}

type organizationsParams struct {
	invitedParams
	Deleted bool `json:"deleted,omitempty" doc:"list deleted organizations instead"`
}

type organizationsResponse struct {
	route.Result[map[string]string]
	OrganizationsTruncated bool `json:"organizationsTruncated,omitempty" doc:"whether further organizations were omitted"`
}

// memberObject describes a member. For a non-member, it has only the identifier in the request.
type memberObject struct {
	*directory.AdminObject
	Invited bool `json:"invited,omitempty" doc:"whether an invitation is pending"`
}

type memberData struct {
	User memberObject `json:"user"`
}

type memberUpdateResult struct {
	route.Envelope
	Data memberData `json:"data,omitzero" doc:"absent if the body updated the account"`
}
