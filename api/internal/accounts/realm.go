package accounts

import (
	"github.com/trellisdb/trellis/api/internal/password"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// realm holds the values that differ between admin users and application users.
type realm struct {
	principal entity.PrincipalKind // principal kind of the accounts' tokens
	rules     command.Rules        // constraints that the state machine enforces on the accounts
	pages     string               // prefix of the hosted page names

	// The remaining fields are email template keys.
	reset           string // email with a password reset link
	address         string // email with an address verification link
	confirmation    string // email with a confirmation link
	confirmed       string // notice that the address is confirmed and approval is pending
	approval        string // email to approvers with an activation link
	activated       string // activation notice to the user
	activatedNotice string // activation notice to the approvers
}

var (
	admins = realm{
		principal: entity.PrincipalAdmin, rules: command.Admins(), pages: "management.",
		reset: "admin-password-reset", address: "admin-address", confirmation: "admin-confirmation", confirmed: "admin-confirmed",
		approval: "sysadmin-admin-activation", activated: "admin-activated", activatedNotice: "sysadmin-admin-activated",
	}
	users = realm{
		principal: entity.PrincipalAppUser, rules: schema.User.Type().Rules(), pages: "applications.",
		reset: "user-password-reset", address: "user-address", confirmation: "user-confirmation", confirmed: "user-confirmed",
		approval: "admin-user-activation", activated: "user-activated", activatedNotice: "admin-user-activated",
	}
)

func realmOf(app entity.AppID) *realm {
	if app == entity.Management {
		return &admins
	}
	return &users
}

// policy returns the password policy for the accounts of app.
func (s *Accounts) policy(app entity.AppID) *password.Policy {
	if app == entity.Management {
		return (*password.Policy)(&s.Config.AdminPolicy)
	}
	return &s.Config.Policy
}
