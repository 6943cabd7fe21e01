package accounts

import (
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// Realm holds the values that differ between admin users and application users.
type Realm struct {
	principal entity.PrincipalKind // principal kind of the accounts' tokens
	Rules     command.Rules        // constraints that the state machine enforces on the accounts
	Pages     string               // prefix of the hosted page names

	// The remaining fields are email template keys.
	reset           string // email with a password reset link
	Address         string // email with an address verification link
	confirmation    string // email with a confirmation link
	confirmed       string // notice that the address is confirmed and approval is pending
	approval        string // email to approvers with an activation link
	activated       string // activation notice to the user
	activatedNotice string // activation notice to the approvers
}

// The realms of admin users and application users.
var (
	AdminRealm = Realm{
		principal: entity.PrincipalAdmin, Rules: command.Admins(), Pages: "management.",
		reset: "admin-password-reset", Address: "admin-address", confirmation: "admin-confirmation", confirmed: "admin-confirmed",
		approval: "sysadmin-admin-activation", activated: "admin-activated", activatedNotice: "sysadmin-admin-activated",
	}
	UserRealm = Realm{
		principal: entity.PrincipalAppUser, Rules: schema.User.Type().Rules(), Pages: "applications.",
		reset: "user-password-reset", Address: "user-address", confirmation: "user-confirmation", confirmed: "user-confirmed",
		approval: "admin-user-activation", activated: "user-activated", activatedNotice: "admin-user-activated",
	}
)

// RealmOf returns the realm of the accounts of app.
func RealmOf(app entity.AppID) *Realm {
	if app == entity.Management {
		return &AdminRealm
	}
	return &UserRealm
}
