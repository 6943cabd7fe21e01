package mfa

import (
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
)

const exampleCode = `{"mfa_code": "123456"}`

// routes returns the routes that require and manage second factors. A user who must enroll in order
// to sign in presents an mfa_token instead of credentials.
func routes(s *accounts.Accounts) []route.Route {
	const policy = `{"required": true}`
	return slices.Concat([]route.Route{{
		Pattern: "GET " + route.Org + "/_mfa", Handle: s.Handle(serveShowMFAPolicy), Allow: route.Members, Audit: route.NotAudited,
		Doc:      "Reports whether the organization requires two-factor authentication of its administrators.",
		Response: route.Result[mfaPolicy]{},
	}, {
		Pattern: "PUT " + route.Org + "/_mfa", Handle: s.Handle(serveSetMFAPolicy), Allow: route.Members, Audit: "organization.mfa",
		Doc: "Sets whether the organization requires two-factor authentication. The caller must be the superuser or an administrator " +
			"with a second factor.",
		Request: mfaPolicy{}, Response: route.Result[mfaPolicy]{}, Example: policy,
	}, {
		Pattern: "POST " + route.Admin + "/_mfa", Handle: s.Handle(serveStartMFA), Allow: route.Self, Audit: "admin.mfa.start",
		Doc:     "Starts to set up an authenticator app. Requires the caller's `password`, or the `mfa_token` of a sign-in that requires enrollment.",
		Request: route.Form(startMFARequest{}), Response: route.Result[mfaSetup]{}, Example: `{"password": "sunny-day-1"}`,
	}, {
		Pattern: "PUT " + route.Admin + "/_mfa", Handle: s.Handle(serveConfirmMFA), Allow: route.Self, Audit: "admin.mfa.enable",
		Doc:     "Enables the second factor with a first code, revokes all sessions, and returns a new token and the recovery codes.",
		Request: route.Form(confirmMFARequest{}), Response: accounts.AdminTokenResponse{}, Example: exampleCode,
	}, {
		Pattern: "POST " + route.User + "/_mfa", Handle: s.Handle(serveStartMFA),
		Allow: route.CheckedByHandler | route.AnonymousUsers | route.OtherTenants, Audit: route.NotAudited,
		Doc:     "Starts to set up an authenticator app. Requires the caller's `password`, or the `mfa_token` of a sign-in that requires enrollment.",
		Request: route.Form(startMFARequest{}), Response: route.Result[mfaSetup]{}, Example: `{"password": "sunny-day-1"}`,
	}, {
		Pattern: "PUT " + route.User + "/_mfa", Handle: s.Handle(serveConfirmMFA),
		Allow: route.CheckedByHandler | route.AnonymousUsers | route.OtherTenants, Audit: "user.mfa.enable",
		Doc:     "Enables the second factor with a first code, revokes all sessions, and returns a new token and the recovery codes.",
		Request: route.Form(confirmMFARequest{}), Response: accounts.UserTokenResponse{}, Example: exampleCode,
	}}, realmRoutes(s, route.Admin, "admin"), realmRoutes(s, route.User, "user"))
}

// realmRoutes returns the routes that administrators and application users have in common. account
// is the path of an account, and action is the first word of the audit actions.
func realmRoutes(s *accounts.Accounts, account, action string) []route.Route {
	return []route.Route{{
		Pattern: "GET " + account + "/_mfa", Handle: s.Handle(serveShowMFA),
		Allow: route.Self | route.AnonymousUsers, Audit: route.NotAudited,
		Doc: "Reports whether an account has a second factor.", Response: route.Result[mfaStatus]{},
	}, {
		Pattern: "DELETE " + account + "/_mfa", Handle: s.Handle(serveRemoveMFA),
		Allow: route.Self | route.AnonymousUsers, Audit: action + ".mfa.remove",
		Doc:    "Removes the second factor. The account's owner must send `mfa_code`. A reset by an administrator also revokes the account's sessions.",
		Params: codeParams{}, Request: codeParams{}, Response: route.Envelope{},
	}, {
		Pattern: "POST " + account + "/_recoverycodes", Handle: s.Handle(serveReplaceRecoveryCodes),
		Allow: route.Self | route.AnonymousUsers, Audit: action + ".mfa.codes",
		Doc:     "Replaces the caller's recovery codes.",
		Request: route.Form(codeRequest{}), Response: recoveryCodesResult{}, Example: exampleCode,
	}}
}
