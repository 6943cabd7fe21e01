package email

import "slices"

// Key identifies a kind of email and its templates. The keys match the names of the
// usergrid.management.email.* configuration properties in Apache Usergrid.
type Key string

// Keys of the supported emails.
const (
	AdminPasswordReset Key = "admin-password-reset" // sent to the admin user
	AdminAddress       Key = "admin-address"        // sent to an admin user's unverified address
	AdminConfirmation  Key = "admin-confirmation"   // sent to the admin user
	AdminConfirmed     Key = "admin-confirmed"      // sent to an admin user who is awaiting approval
	AdminActivated     Key = "admin-activated"      // sent to the admin user
	// AdminInvited notifies an administrator who has been added to an organization.
	AdminInvited Key = "admin-invited"
	// AdminInvitation invites an administrator to join an organization.
	AdminInvitation                Key = "admin-invitation"
	SysadminAdminActivation        Key = "sysadmin-admin-activation"        // sent to the operator
	SysadminAdminActivated         Key = "sysadmin-admin-activated"         // sent to the operator
	SysadminOrganizationActivation Key = "sysadmin-organization-activation" // sent to the operator
	SysadminOrganizationActivated  Key = "sysadmin-organization-activated"  // sent to the operator
	OrganizationConfirmation       Key = "organization-confirmation"        // sent to all members of the organization
	// OrganizationConfirmed is sent to all members of an organization that is awaiting approval.
	OrganizationConfirmed Key = "organization-confirmed"
	OrganizationActivated Key = "organization-activated" // sent to all members of the organization
	AdminUserActivation   Key = "admin-user-activation"  // sent to the organization's administrators
	AdminUserActivated    Key = "admin-user-activated"   // sent to the organization's administrators
	UserPasswordReset     Key = "user-password-reset"    // sent to the application user
	// UserAddress is sent to an application user's unverified email address.
	UserAddress      Key = "user-address"
	UserConfirmation Key = "user-confirmation" // sent to the application user
	// UserConfirmed is sent to an application user who is awaiting approval.
	UserConfirmed       Key = "user-confirmed"
	UserActivated       Key = "user-activated"        // sent to the application user
	AdminMFAChanged     Key = "admin-mfa-changed"     // sent to the admin user
	UserMFAChanged      Key = "user-mfa-changed"      // sent to the application user
	AdminSignInCode     Key = "admin-sign-in-code"    // sent to the admin user
	UserSignInCode      Key = "user-sign-in-code"     // sent to the application user
	AdminPasskeyChanged Key = "admin-passkey-changed" // sent to the admin user
	UserPasskeyChanged  Key = "user-passkey-changed"  // sent to the application user
	AdminSignInChanged  Key = "admin-sign-in-changed" // sent to the admin user
	UserSignInChanged   Key = "user-sign-in-changed"  // sent to the application user
	// UserTeamInvitation invites the owner of an email address to join a team.
	UserTeamInvitation Key = "user-team-invitation"
	UserPin            Key = "user-pin" // sent to the application user
)

// Keys returns all keys in declaration order.
func Keys() []Key {
	keys := make([]Key, 0, len(kinds()))
	for _, k := range kinds() {
		keys = append(keys, k.key)
	}
	return keys
}

// Variables returns the names of the required and optional template variables for key. Both results
// are nil if the key is unknown.
func Variables(key Key) (required, optional []string) {
	k, ok := kindOf(key)
	if !ok {
		return nil, nil
	}
	required = slices.Clone(k.required)
	if k.link != "" {
		required = append(required, k.link)
	}
	return required, slices.Clone(k.optional)
}

// kind describes the template variables of one kind of email.
type kind struct {
	key      Key
	link     string   // name of the variable that holds the email's link; empty if the email has no link
	required []string // required variables other than link
	optional []string
}

// hasVariable reports whether name is a variable of this kind of email.
func (k *kind) hasVariable(name string) bool {
	return (name == k.link && name != "") || slices.Contains(k.required, name) || slices.Contains(k.optional, name)
}

func kindOf(key Key) (kind, bool) {
	all := kinds()
	i := slices.IndexFunc(all, func(k kind) bool { return k.key == key })
	if i < 0 {
		return kind{}, false
	}
	return all[i], true
}

// kinds returns the definitions of all supported emails.
func kinds() []kind {
	return []kind{
		{AdminPasswordReset, "reset_url", nil, []string{"reset_url_base", "user_uuid", "raw_token"}},
		{AdminAddress, "proof_url", nil, nil},
		{AdminConfirmation, "confirmation_url", []string{"confirm_email"}, []string{"reset_url"}},
		{AdminConfirmed, "", []string{"confirmed_email"}, nil},
		{AdminActivated, "", nil, nil},
		{AdminInvited, "", []string{"organization_name"}, nil},
		{AdminInvitation, "invitation_url", []string{"organization_name"}, nil},
		{SysadminAdminActivation, "activation_url", []string{"user_email"}, nil},
		{SysadminAdminActivated, "", []string{"user_email"}, nil},
		{SysadminOrganizationActivation, "activation_url", []string{"organization_name", "organization_owners"}, nil},
		{SysadminOrganizationActivated, "", []string{"organization_name", "organization_owners"}, nil},
		{OrganizationConfirmation, "confirmation_url", []string{"organization_name"}, nil},
		{OrganizationConfirmed, "", []string{"organization_name"}, nil},
		{OrganizationActivated, "", []string{"organization_name"}, nil},
		{AdminUserActivation, "activation_url", []string{"organization_name", "user_email"}, nil},
		{AdminUserActivated, "", []string{"organization_name", "user_email"}, nil},
		{UserPasswordReset, "reset_url", nil, []string{"reset_url_base", "user_uuid", "raw_token", "application_id"}},
		{UserAddress, "proof_url", nil, nil},
		{UserConfirmation, "confirmation_url", []string{"confirm_email"}, nil},
		{UserConfirmed, "", nil, nil},
		{UserActivated, "", nil, nil},
		{AdminMFAChanged, "", []string{"change"}, nil},
		{UserMFAChanged, "", []string{"change"}, nil},
		{AdminSignInCode, "", []string{"code"}, nil},
		{UserSignInCode, "", []string{"code"}, nil},
		{AdminPasskeyChanged, "", []string{"change"}, nil},
		{UserPasskeyChanged, "", []string{"change"}, nil},
		{AdminSignInChanged, "", []string{"change"}, nil},
		{UserSignInChanged, "", []string{"change"}, nil},
		{UserTeamInvitation, "invitation_url", []string{"team_name"}, nil},
		{UserPin, "", []string{"pin"}, nil},
	}
}
