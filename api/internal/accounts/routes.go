package accounts

import (
	"slices"

	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/api/internal/route"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/storage/fault"
)

const exampleCode = `{"mfa_code": "123456"}`

// Routes returns the routes for signing in and for managing accounts and their credentials.
func (s *Accounts) Routes() []route.Route {
	return slices.Concat(
		s.signInRoutes(), s.adminRoutes(), s.sessionRoutes(), s.emailLinkRoutes(), s.enrollmentRoutes(), s.settingsRoutes(),
		s.realmRoutes(route.Admin, "admin"), s.realmRoutes(route.User, "user"), userOperations(),
	)
}

// signInRoutes returns the routes that issue tokens and link identity providers.
func (s *Accounts) signInRoutes() []route.Route {
	signIn := `{"grant_type": "password", "username": "ann", "password": "secret", "ttl": 86400000}`
	placeholders := map[string]string{"provider": "name of the identity provider", "service": "name of the identity provider"}
	return []route.Route{{
		Pattern: "GET,POST /management/token", Handle: s.handle(serveManagementToken),
		Allow: route.Public, Audit: route.AuditedByHandler, Flags: route.ActsOnGet | route.OAuth,
		Doc:    "Signs in an administrator or a client. GET takes the parameters from the query string.",
		Params: tokenParams{}, Request: route.Form(tokenRequest{}), Response: adminTokenResponse{}, Example: signIn,
	}, {
		Pattern: "GET /management/me", Handle: s.handle(serveMe),
		Allow: route.CheckedByHandler | route.AnonymousUsers, Audit: route.AuditedByHandler, Flags: route.ActsOnGet,
		Doc:    "Returns the calling administrator and a new token. POST signs in.",
		Params: tokenParams{}, Response: adminTokenResponse{},
	}, {
		Pattern: "POST /management/me", Handle: s.handle(serveMe),
		Allow: route.Public, Audit: route.AuditedByHandler, Flags: route.OAuth,
		Doc:    "Returns the calling administrator and a new token. POST signs in.",
		Params: tokenParams{}, Request: route.Form(tokenRequest{}), Response: adminTokenResponse{}, Example: signIn,
	}, {
		Pattern: "GET /management/authorize", Handle: s.handle(serveAuthorizeForm),
		Allow: route.Public, Audit: route.AuditedByHandler,
		Doc: "Serves the OAuth sign-in page.", Params: authorizeParams{}, Response: route.Media("text/html"),
	}, {
		Pattern: "POST /management/authorize", Handle: s.handle(serveAuthorize),
		Allow: route.Public, Audit: route.AuditedByHandler, Flags: route.OAuth,
		Doc:    "Processes the sign-in form and redirects the browser with an authorization code.",
		Params: oauthParams{}, Request: route.Form(authorizeRequest{}), Response: route.Media("text/html"),
	}, {
		Pattern: "GET /management/tokendetails", Aliases: []string{"/management/externaltoken"}, Handle: notImplemented,
		Allow: route.Public, Audit: route.NotAudited,
		Doc:      "Not supported. Tokens are opaque, and external tokens are accepted only through identity providers.",
		Response: route.Envelope{},
	}, {
		Pattern: "GET,POST " + route.InApp + "/token", Handle: s.handle(serveApplicationToken),
		Allow: route.Public, Audit: route.AuditedByHandler, Flags: route.ActsOnGet | route.OAuth,
		Doc:    "Signs in an application user or a client. GET takes the parameters from the query string.",
		Params: tokenParams{}, Request: route.Form(tokenRequest{}), Response: userTokenResponse{}, Example: signIn,
	}, {
		Pattern: "GET " + route.InApp + "/authorize", Handle: s.handle(serveAuthorizeForm),
		Allow: route.Public, Audit: route.NotAudited,
		Doc: "Serves the OAuth sign-in page.", Params: authorizeParams{}, Response: route.Media("text/html"),
	}, {
		Pattern: "POST " + route.InApp + "/authorize", Handle: s.handle(serveAuthorize),
		Allow: route.Public, Audit: route.NotAudited, Flags: route.OAuth,
		Doc:    "Processes the sign-in form and redirects the browser with an authorization code.",
		Params: oauthParams{}, Request: route.Form(authorizeRequest{}), Response: route.Media("text/html"),
	}, {
		Pattern: "GET " + route.User + "/token", Handle: s.handle(serveUserToken),
		Allow: route.CheckedByHandler | route.AnonymousUsers, Audit: "user.impersonate", Flags: route.ActsOnGet | route.ReservePath,
		Doc: "Issues a new token for the calling user.", Params: ttlParams{}, Response: userTokenResponse{},
	}, {
		Pattern: "POST /management/_emailcode", Aliases: []string{route.InApp + "/_emailcode"},
		Handle: s.handle(serveRequestEmailCode), Allow: route.Public, Audit: route.NotAudited,
		Doc:     "Emails a sign-in code. Send `email_token` and `code` to the token endpoint with the grant type `email_code`.",
		Request: route.Form(emailRequest{}), Response: route.Result[emailChallenge]{},
		Example: `{"email": "lee@example.org"}`,
	}, {
		Pattern: "POST /management/_passkeys", Aliases: []string{route.InApp + "/_passkeys"},
		Handle: s.handle(servePasskeyChallenge), Allow: route.Public, Audit: route.NotAudited,
		Doc:      "Returns WebAuthn request options. Send the assertion as `credential` to the token endpoint with the grant type `passkey`.",
		Response: route.Result[passkeyOptions]{},
	}, {
		Pattern: "GET " + route.InApp + "/authorize/{provider}", Handle: s.handle(serveReturn),
		Allow: route.Public, Audit: route.NotAudited, Flags: route.ActsOnGet,
		Doc: "Handles the redirect from an identity provider.", Placeholders: placeholders,
		Params: callbackParams{}, Response: route.Media("text/html"),
	}, {
		Pattern: "POST " + route.InApp + "/authorize/{provider}", Handle: s.handle(serveRelayCallback),
		Allow: route.Public, Audit: route.NotAudited,
		Doc:          "Receives the form_post response of an identity provider, and redirects the browser to the GET route.",
		Placeholders: placeholders,
		Request:      route.Form(callbackRequest{}), Response: route.Media("text/html"),
	}, {
		Pattern: "GET,POST " + route.InApp + "/auth/{service}", Handle: s.handle(serveSocial),
		Allow: route.Permitted | route.AnonymousUsers, Audit: route.NotAudited, Flags: route.ActsOnGet,
		Doc:          "Signs in a user with a token from an identity provider, and creates the account if it does not exist.",
		Placeholders: placeholders,
		Params:       socialRequest{}, Request: route.Form(socialRequest{}), Response: userTokenResponse{},
		Example: `{"id_token": "eyJ…"}`,
	}, {
		Pattern: "GET " + route.User + "/_providers", Handle: s.handle(serveListLinks),
		Allow: route.Self | route.AnonymousUsers, Audit: route.NotAudited,
		Doc: "Lists the identity providers that are linked to a user.", Response: route.List[linkObject]{},
	}, {
		Pattern: "POST " + route.User + "/_providers", Handle: s.handle(serveLink),
		Allow: route.Self | route.AnonymousUsers, Audit: "user.provider.link",
		Doc: "Links a provider to the caller, given `provider` and `token`, or `link_code` and `code_verifier`. Requires `password` or " +
			"`mfa_code` if the account has one.",
		Request: route.Form(linkProviderRequest{}), Response: route.Result[linkObject]{},
		Example: `{"provider": "google", "token": "eyJ…", "password": "secret"}`,
	}, {
		Pattern: "DELETE " + route.User + "/_providers", Handle: s.handle(serveUnlink),
		Allow: route.Self | route.AnonymousUsers, Audit: "user.provider.unlink",
		Doc:    "Unlinks a provider, unless it is the last way to sign in. The owner must send `password` or `mfa_code` if the account has one.",
		Params: unlinkParams{}, Request: reauthRequest{}, Response: route.Envelope{},
	}, {
		Pattern: "POST " + route.User + "/_upgrade", Handle: s.handle(serveUpgrade),
		Allow: route.Self | route.AnonymousUsers, Audit: "user.upgrade",
		Doc:     "Turns the calling anonymous user into a full user with the same UUID.",
		Request: route.Form(upgradeRequest{}), Response: route.Result[upgradedUser]{},
		Example: `{"email": "ana@example.org", "password": "secret", "username": "ana"}`,
	}}
}

// adminRoutes returns the routes for administrators and their memberships in organizations.
func (s *Accounts) adminRoutes() []route.Route {
	const aMember = `{"username": "bo", "email": "bo@example.com", "name": "Bo", "password": "secret"}`
	return []route.Route{{
		Pattern: "POST /management/users", Handle: s.handle(serveCreateAdmin), Allow: route.Public, Audit: "admin.create",
		Doc:     "Creates an administrator. No authentication is required unless the operator has restricted registration.",
		Request: route.Form(AdminRequest{}), Response: route.Result[memberData]{}, Example: aMember,
	}, {
		Pattern: "GET " + route.Admin, Handle: s.handle(serveShowAdmin), Allow: route.Self, Audit: route.AuditedByHandler,
		Doc: "Returns an administrator.", Params: shallowParams{}, Response: route.Result[directory.AdminObject]{},
	}, {
		Pattern: "PUT " + route.Admin, Handle: s.handle(serveUpdateAdmin), Allow: route.Self, Audit: "admin.update",
		Doc: "Updates the account of an administrator.", Request: route.Form(adminUpdate{}), Response: route.Envelope{},
		Example: `{"name": "Ann", "email": "ann@example.com"}`,
	}, {
		Pattern: "PUT,POST " + route.Admin + "/password", Aliases: []string{route.Member + "/password"},
		Handle: s.handle(serveAdminPassword), Allow: route.Public, Audit: "admin.password",
		Doc: "Changes a password.", Request: route.Form(passwordRequest{}), Response: route.Envelope{},
		Example: `{"oldpassword": "secret", "newpassword": "a better one"}`,
	}, {
		Pattern: "GET " + route.Admin + "/orgs", Handle: s.handle(serveAdminOrganizations),
		Allow: route.Self, Audit: route.NotAudited,
		Doc:    "Lists the organizations of an administrator.",
		Params: organizationsParams{}, Response: route.Result[map[string]string]{},
	}, {
		Pattern: "PUT " + route.Admin + "/orgs/{org}", Handle: s.handle(serveJoinOrganization),
		Allow: route.Invited, Audit: "member.add", Flags: route.UserMayBeOutsider,
		Doc:      "Invites an administrator to an organization, or accepts the caller's own invitation.",
		Response: route.Result[directory.OrganizationObject]{},
	}, {
		Pattern: "DELETE " + route.Admin + "/orgs/{org}", Handle: s.handle(serveLeaveOrganization),
		Allow: route.Invited, Audit: "member.remove", Flags: route.UserMayBeOutsider | route.UserMayBeUnknown,
		Doc: "Removes a membership or an invitation.", Response: route.Result[directory.OrganizationObject]{},
	}, {
		Pattern: "GET " + route.Org + "/users", Handle: s.handle(serveListMembers), Allow: route.Members, Audit: route.NotAudited,
		Doc: "Lists the members of an organization.", Params: invitedParams{}, Response: route.List[memberObject]{},
	}, {
		Pattern: "POST " + route.Org + "/users", Handle: s.handle(serveInvite), Allow: route.Members, Audit: "member.add",
		Doc:     "Creates an administrator as a member of an organization, or sends an invitation if the account already exists.",
		Request: route.Form(inviteRequest{}), Response: route.Result[memberData]{}, Example: aMember,
	}, {
		Pattern: "GET " + route.Member, Handle: s.handle(serveShowMember), Allow: route.Members, Audit: route.NotAudited,
		Doc: "Returns an administrator.", Params: shallowParams{}, Response: route.Result[directory.AdminObject]{},
	}, {
		Pattern: "PUT " + route.Member, Handle: s.handle(servePutMember),
		Allow: route.Members, Audit: "member.update", Flags: route.UserMayBeOutsider,
		Doc:     "Invites an administrator to an organization, or accepts the caller's own invitation.",
		Request: adminUpdate{}, Response: memberUpdateResult{},
	}, {
		Pattern: "DELETE " + route.Member, Handle: s.handle(serveRemoveMember),
		Allow: route.Members, Audit: "member.remove", Flags: route.UserMayBeOutsider | route.UserMayBeUnknown,
		Doc: "Removes a membership or an invitation.", Response: route.Result[memberData]{},
	}}
}

// sessionRoutes returns the routes that list and revoke sessions and tokens. Possession of a token
// is sufficient to revoke it.
func (s *Accounts) sessionRoutes() []route.Route {
	return []route.Route{{
		Pattern: "PUT,POST " + route.Admin + "/revoketokens", Aliases: []string{route.Member + "/revoketokens"},
		Handle: s.handle(serveRevokeTokens), Allow: route.Self, Audit: "admin.revoke",
		Doc: "Revokes all tokens of an account.", Response: route.Envelope{},
	}, {
		Pattern: "PUT,POST " + route.Admin + "/revoketoken", Aliases: []string{route.Member + "/revoketoken"},
		Handle: s.handle(serveRevokeToken), Allow: route.CheckedByHandler | route.AnonymousUsers, Audit: "admin.revoke",
		Doc:    "Revokes one token.",
		Params: revokeParams{}, Request: route.Form(revokeParams{}), Response: route.Envelope{},
	}, {
		Pattern: "PUT,POST " + route.User + "/revoketokens", Handle: s.handle(serveRevokeTokens),
		Allow: route.CheckedByHandler | route.AllClients | route.OtherTenants, Audit: "user.revoke", Flags: route.ReservePath,
		Doc: "Revokes all tokens of an account.", Response: route.Envelope{},
	}, {
		Pattern: "PUT,POST " + route.User + "/revoketoken", Handle: s.handle(serveRevokeToken),
		Allow: route.CheckedByHandler | route.AllClients | route.OtherTenants, Audit: "user.revoke", Flags: route.ReservePath,
		Doc:    "Revokes one token.",
		Params: revokeParams{}, Request: route.Form(revokeParams{}), Response: route.Envelope{},
	}, {
		Pattern: "GET " + route.Admin + "/sessions", Handle: s.handle(serveListSessions), Allow: route.Self, Audit: route.NotAudited,
		Doc:    "Lists the sessions of an account. `lastUsed` is updated at most every five minutes.",
		Params: route.PageParams{}, Response: route.List[sessionObject]{},
	}, {
		Pattern: "DELETE " + route.Admin + "/sessions/{session}", Handle: s.handle(serveRevokeSession),
		Allow: route.Self, Audit: "admin.revoke",
		Doc:      "Revokes a session. The ID `others` revokes all sessions of the account except the one that makes the request.",
		Response: route.Envelope{},
	}, {
		Pattern: "GET " + route.User + "/_sessions", Handle: s.handle(serveListSessions),
		Allow: route.Self | route.APIKeys | route.AnonymousUsers, Audit: route.NotAudited,
		Doc:    "Lists the sessions of an account. `lastUsed` is updated at most every five minutes.",
		Params: route.PageParams{}, Response: route.List[sessionObject]{},
	}, {
		Pattern: "DELETE " + route.User + "/_sessions/{session}", Handle: s.handle(serveRevokeSession),
		Allow: route.Self | route.APIKeys | route.AnonymousUsers, Audit: "user.revoke",
		Doc:      "Revokes a session. The ID `others` revokes all sessions of the account except the one that makes the request.",
		Response: route.Envelope{},
	}}
}

// emailLinkRoutes returns the routes that send and redeem emailed links.
func (s *Accounts) emailLinkRoutes() []route.Route {
	return []route.Route{{
		Pattern: "GET " + route.Admin + "/activate", Aliases: []string{route.Member + "/activate"}, Handle: s.handle(serveActivate),
		Allow: route.Public, Audit: "admin.activate", Flags: route.ActsOnGet | route.EmailLink,
		Doc:    "Activates an account or an organization, given the token from the activation email.",
		Params: activateParams{}, Response: pageOrJSON,
	}, {
		Pattern: "GET " + route.Org + "/activate", Handle: s.handle(serveActivateOrganization),
		Allow: route.Public, Audit: "organization.activate", Flags: route.ActsOnGet | route.EmailLink,
		Doc:    "Activates an account or an organization, given the token from the activation email.",
		Params: activateParams{}, Response: pageOrJSON,
	}, {
		Pattern: "GET " + route.Org + "/_activate", Handle: s.handle(serveActivateOrganization),
		Allow: route.Public, Audit: route.NotAudited,
		Doc:    "Serves the form linked from an activation email, and changes nothing.",
		Params: activateParams{}, Response: pageOrJSON,
	}, {
		Pattern: "POST " + route.Org + "/_activate", Handle: s.handle(serveActivateOrganization),
		Allow: route.Public, Audit: "organization.activate",
		Doc:     "Submits the form that activates an account or an organization.",
		Request: route.Form(linkRequest{}), Response: pageOrJSON, Example: `{"token": "ZW0t…"}`,
	}, {
		Pattern: "GET " + route.User + "/activate", Handle: s.handle(serveActivate),
		Allow: route.Public | route.Actions, Audit: "user.activate", Flags: route.ActsOnGet | route.EmailLink,
		Doc:    "Activates an account or an organization, given the token from the activation email.",
		Params: activateParams{}, Response: pageOrJSON,
	}, {
		Pattern: "GET " + route.Admin + "/confirm", Aliases: []string{route.Member + "/confirm"}, Handle: s.handle(serveConfirm),
		Allow: route.Public, Audit: "admin.confirm", Flags: route.ActsOnGet | route.EmailLink,
		Doc:    "Confirms an email address, given the token from the confirmation email.",
		Params: activateParams{}, Response: pageOrJSON,
	}, {
		Pattern: "GET " + route.Org + "/confirm", Handle: s.handle(serveConfirmOrganization),
		Allow: route.Public, Audit: "organization.confirm", Flags: route.ActsOnGet | route.EmailLink,
		Doc:    "Confirms an email address, given the token from the confirmation email.",
		Params: activateParams{}, Response: pageOrJSON,
	}, {
		Pattern: "GET " + route.User + "/confirm", Handle: s.handle(serveConfirm),
		Allow: route.Public | route.Actions, Audit: "user.confirm", Flags: route.ActsOnGet | route.EmailLink,
		Doc:    "Confirms an email address, given the token from the confirmation email.",
		Params: activateParams{}, Response: pageOrJSON,
	}, {
		Pattern: "GET " + route.Admin + "/reactivate", Aliases: []string{route.Member + "/reactivate"},
		Handle: s.handle(serveReactivate), Allow: route.Public, Audit: "admin.reactivate", Flags: route.ActsOnGet,
		Doc: "Resends the activation or confirmation email.", Response: route.Envelope{},
	}, {
		Pattern: "GET " + route.Org + "/reactivate", Handle: s.handle(serveReactivateOrganization),
		Allow: route.Public, Audit: "organization.reactivate", Flags: route.ActsOnGet,
		Doc: "Resends the activation or confirmation email.", Response: route.Envelope{},
	}, {
		Pattern: "GET " + route.User + "/reactivate", Handle: s.handle(serveReactivate),
		Allow: route.Public | route.Actions, Audit: route.NotAudited, Flags: route.ActsOnGet,
		Doc: "Resends the activation or confirmation email.", Response: route.Envelope{},
	}, {
		Pattern: "GET /management/users/resetpw", Aliases: []string{route.Org + "/users/resetpw", route.InApp + "/users/resetpw"},
		Handle: s.handle(serveResetForm), Allow: route.Public | route.Actions, Audit: route.NotAudited,
		Doc: "Serves the page for requesting a password reset email.", Response: route.Media("text/html"),
	}, {
		Pattern: "POST /management/users/resetpw", Aliases: []string{route.Org + "/users/resetpw", route.InApp + "/users/resetpw"},
		Handle: s.handle(serveRequestReset), Allow: route.Public | route.Actions, Audit: route.NotAudited,
		Doc:     "Sends a password reset email. The response is the same whether or not the account exists.",
		Request: route.Form(resetEmailRequest{}), Response: pageOrJSON, Example: `{"email": "ann@example.com"}`,
	}, {
		Pattern: "GET " + route.Admin + "/resetpw", Aliases: []string{route.Member + "/resetpw", route.User + "/resetpw"},
		Handle: s.handle(serveAccountForm), Allow: route.Public | route.Actions, Audit: route.AuditedByHandler,
		Doc:    "Serves the page linked from a password reset email.",
		Params: linkParams{}, Response: route.Media("text/html"),
	}, {
		Pattern: "POST " + route.Admin + "/resetpw", Aliases: []string{route.Member + "/resetpw", route.User + "/resetpw"},
		Handle: s.handle(serveReset), Allow: route.Public | route.Actions, Audit: route.AuditedByHandler,
		Doc:     "Sets a new password, using the token from a password reset email.",
		Request: route.Form(resetRequest{}), Response: pageOrJSON,
		Example: `{"token": "ZW0t…", "password1": "a better one", "password2": "a better one"}`,
	}}
}

// enrollmentRoutes returns the routes that require and set up second factors. A user who must
// enroll in order to sign in presents an mfa_token instead of credentials.
func (s *Accounts) enrollmentRoutes() []route.Route {
	const policy = `{"required": true}`
	return []route.Route{{
		Pattern: "GET " + route.Org + "/_mfa", Handle: s.handle(serveShowMFAPolicy), Allow: route.Members, Audit: route.NotAudited,
		Doc:      "Reports whether the organization requires two-factor authentication of its administrators.",
		Response: route.Result[mfaPolicy]{},
	}, {
		Pattern: "PUT " + route.Org + "/_mfa", Handle: s.handle(serveSetMFAPolicy), Allow: route.Members, Audit: "organization.mfa",
		Doc: "Sets whether the organization requires two-factor authentication. The caller must be the superuser or an administrator " +
			"with a second factor.",
		Request: mfaPolicy{}, Response: route.Result[mfaPolicy]{}, Example: policy,
	}, {
		Pattern: "POST " + route.Admin + "/_mfa", Handle: s.handle(serveStartMFA), Allow: route.Self, Audit: "admin.mfa.start",
		Doc:     "Starts to set up an authenticator app. Requires the caller's `password`, or the `mfa_token` of a sign-in that requires enrollment.",
		Request: route.Form(startMFARequest{}), Response: route.Result[mfaSetup]{}, Example: `{"password": "secret"}`,
	}, {
		Pattern: "PUT " + route.Admin + "/_mfa", Handle: s.handle(serveConfirmMFA), Allow: route.Self, Audit: "admin.mfa.enable",
		Doc:     "Enables the second factor with a first code, revokes all sessions, and returns a new token and the recovery codes.",
		Request: route.Form(confirmMFARequest{}), Response: adminTokenResponse{}, Example: exampleCode,
	}, {
		Pattern: "POST " + route.User + "/_mfa", Handle: s.handle(serveStartMFA),
		Allow: route.CheckedByHandler | route.AnonymousUsers | route.OtherTenants, Audit: route.NotAudited,
		Doc:     "Starts to set up an authenticator app. Requires the caller's `password`, or the `mfa_token` of a sign-in that requires enrollment.",
		Request: route.Form(startMFARequest{}), Response: route.Result[mfaSetup]{}, Example: `{"password": "secret"}`,
	}, {
		Pattern: "PUT " + route.User + "/_mfa", Handle: s.handle(serveConfirmMFA),
		Allow: route.CheckedByHandler | route.AnonymousUsers | route.OtherTenants, Audit: "user.mfa.enable",
		Doc:     "Enables the second factor with a first code, revokes all sessions, and returns a new token and the recovery codes.",
		Request: route.Form(confirmMFARequest{}), Response: userTokenResponse{}, Example: exampleCode,
	}}
}

// realmRoutes returns the routes that administrators and application users have in common. account
// is the path of an account, and action is the first word of the audit actions.
func (s *Accounts) realmRoutes(account, action string) []route.Route {
	return []route.Route{{
		Pattern: "GET " + account + "/_mfa", Handle: s.handle(serveShowMFA),
		Allow: route.Self | route.AnonymousUsers, Audit: route.NotAudited,
		Doc: "Reports whether an account has a second factor.", Response: route.Result[mfaStatus]{},
	}, {
		Pattern: "DELETE " + account + "/_mfa", Handle: s.handle(serveRemoveMFA),
		Allow: route.Self | route.AnonymousUsers, Audit: action + ".mfa.remove",
		Doc:    "Removes the second factor. The account's owner must send `mfa_code`. A reset by an administrator also revokes the account's sessions.",
		Params: codeParams{}, Request: codeParams{}, Response: route.Envelope{},
	}, {
		Pattern: "POST " + account + "/_recoverycodes", Handle: s.handle(serveReplaceRecoveryCodes),
		Allow: route.Self | route.AnonymousUsers, Audit: action + ".mfa.codes",
		Doc:     "Replaces the caller's recovery codes.",
		Request: route.Form(codeRequest{}), Response: recoveryCodesResult{}, Example: exampleCode,
	}, {
		Pattern: "GET " + account + "/_passkeys", Handle: s.handle(serveListPasskeys),
		Allow: route.Self | route.AnonymousUsers, Audit: route.NotAudited,
		Doc: "Lists an account's passkeys.", Response: route.List[passkeyInfo]{},
	}, {
		Pattern: "POST " + account + "/_passkeys", Handle: s.handle(serveStartPasskey),
		Allow: route.Self | route.AnonymousUsers, Audit: route.NotAudited,
		Doc:     "Returns WebAuthn creation options. Requires the caller's `password` or `mfa_code`.",
		Request: route.Form(reauthRequest{}), Response: route.Result[passkeyOptions]{},
		Example: `{"password": "secret"}`,
	}, {
		Pattern: "PUT " + account + "/_passkeys", Handle: s.handle(serveAddPasskey),
		Allow: route.Self | route.AnonymousUsers, Audit: action + ".passkey.add",
		Doc: "Registers a passkey.", Request: addPasskeyRequest{}, Response: route.Result[passkeyInfo]{},
		Example: `{"name": "Laptop", "credential": {"type": "public-key"}}`,
	}, {
		Pattern: "PUT " + account + "/_passkeys/{passkey}", Handle: s.handle(serveRenamePasskey),
		Allow: route.Self | route.AnonymousUsers, Audit: action + ".passkey.rename",
		Doc: "Renames a passkey.", Request: route.Form(renamePasskeyRequest{}), Response: route.Result[passkeyInfo]{},
		Example: `{"name": "Laptop"}`,
	}, {
		Pattern: "DELETE " + account + "/_passkeys/{passkey}", Handle: s.handle(serveRemovePasskey),
		Allow: route.Self | route.AnonymousUsers, Audit: action + ".passkey.remove",
		Doc:     "Deletes a passkey. The account's owner must send `password` or `mfa_code` in the body.",
		Request: reauthRequest{}, Response: route.Envelope{},
	}, {
		Pattern: "GET " + account + "/_activate", Handle: s.handle(serveActivate),
		Allow: route.Public | route.Actions, Audit: route.NotAudited,
		Doc:    "Serves the form linked from an activation email, and changes nothing.",
		Params: activateParams{}, Response: pageOrJSON,
	}, {
		Pattern: "POST " + account + "/_activate", Handle: s.handle(serveActivate),
		Allow: route.Public | route.Actions, Audit: action + ".activate",
		Doc:     "Submits the form that activates an account or an organization.",
		Request: route.Form(linkRequest{}), Response: pageOrJSON, Example: `{"token": "ZW0t…"}`,
	}, {
		Pattern: "GET " + account + "/_confirm", Handle: s.handle(serveConfirm),
		Allow: route.Public | route.Actions, Audit: route.NotAudited,
		Doc:    "Serves the form linked from a confirmation email, and changes nothing.",
		Params: activateParams{}, Response: pageOrJSON,
	}, {
		Pattern: "POST " + account + "/_confirm", Handle: s.handle(serveConfirm),
		Allow: route.Public | route.Actions, Audit: action + ".confirm",
		Doc:     "Submits the form that confirms an email address. With the optional `password`, it also proves the address.",
		Request: route.Form(linkRequest{}), Response: pageOrJSON, Example: `{"token": "ZW0t…", "password": "secret"}`,
	}}
}

// settingsRoutes returns the routes for an application's identity providers and branding.
func (s *Accounts) settingsRoutes() []route.Route {
	const aBranding = `{"displayName": "Todo", "returnUrl": "https://todo.example/", "templates": {"user-pin": {"subject": "Your PIN", "text": "It is ${pin}.", "html": "<p>It is ${pin}.</p>"}}}`
	return []route.Route{{
		Pattern: "GET " + route.App + "/sia-provider", Handle: s.showProviders, Needs: route.Registry,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc:      "Lists the identity providers of an application, without their secrets.",
		Response: route.Result[map[string]Provider]{},
	}, {
		Pattern: "POST " + route.App + "/sia-provider", Handle: s.setProvider, Needs: route.Registry,
		Allow: route.Members | route.APIKeys, Audit: "provider.set",
		Doc:    "Configures an identity provider for an application.",
		Params: providerParams{}, Request: providerRequest{}, Response: route.Result[map[string]Provider]{},
		Example: `{"issuer": "https://accounts.google.com", "client_ids": ["1234.apps.googleusercontent.com"], "client_secret": "…"}`,
	}, {
		Pattern: "DELETE " + route.App + "/sia-provider", Handle: s.removeProvider, Needs: route.Registry,
		Allow: route.Members | route.APIKeys, Audit: "provider.remove",
		Doc: "Removes an identity provider.", Params: providerParams{}, Response: route.Envelope{},
	}, {
		Pattern: "GET " + route.App + "/branding", Handle: showBranding, Needs: route.Registry,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc:      "Returns the display name, return URL and email templates of an application.",
		Response: route.Result[Branding]{},
	}, {
		Pattern: "PUT " + route.App + "/branding", Handle: s.setBranding, Needs: route.Registry,
		Allow: route.Members | route.APIKeys, Audit: "application.branding",
		Doc:     "Replaces the display name, return URL and email templates of an application. Omitted settings are removed.",
		Request: Branding{}, Response: route.Result[Branding]{}, Example: aBranding,
	}}
}

// notImplemented handles the routes that the Usergrid API defines but this version does not
// support.
func notImplemented(*route.Call) (*wire.Response, error) {
	return nil, fault.New(fault.NotImplemented, "this operation is not supported")
}
