package passkeys

import (
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
)

// routes returns the routes that manage passkeys and start a sign-in with one.
func routes(s *accounts.Accounts) []route.Route {
	return slices.Concat([]route.Route{{
		Pattern: "POST /management/_passkeys", Aliases: []string{route.InApp + "/_passkeys"},
		Handle: s.Handle(servePasskeyChallenge), Allow: route.Public, Audit: route.NotAudited,
		Doc:      "Returns WebAuthn request options. Send the assertion as `credential` to the token endpoint with the grant type `passkey`.",
		Response: route.Result[passkeyOptions]{},
	}}, realmRoutes(s, route.Admin, "admin"), realmRoutes(s, route.User, "user"))
}

// realmRoutes returns the routes that administrators and application users have in common. account
// is the path of an account, and action is the first word of the audit actions.
func realmRoutes(s *accounts.Accounts, account, action string) []route.Route {
	return []route.Route{{
		Pattern: "GET " + account + "/_passkeys", Handle: s.Handle(serveListPasskeys),
		Allow: route.Self | route.AnonymousUsers, Audit: route.NotAudited,
		Doc: "Lists an account's passkeys.", Response: route.List[passkeyInfo]{},
	}, {
		Pattern: "POST " + account + "/_passkeys", Handle: s.Handle(serveStartPasskey),
		Allow: route.Self | route.AnonymousUsers, Audit: route.NotAudited,
		Doc:     "Returns WebAuthn creation options. Requires the caller's `password` or `mfa_code`.",
		Request: route.Form(accounts.ReauthRequest{}), Response: route.Result[passkeyOptions]{},
		Example: `{"password": "sunny-day-1"}`,
	}, {
		Pattern: "PUT " + account + "/_passkeys", Handle: s.Handle(serveAddPasskey),
		Allow: route.Self | route.AnonymousUsers, Audit: action + ".passkey.add",
		Doc: "Registers a passkey.", Request: addPasskeyRequest{}, Response: route.Result[passkeyInfo]{},
		Example: `{"name": "Laptop", "credential": {"type": "public-key"}}`,
	}, {
		Pattern: "PUT " + account + "/_passkeys/{passkey}", Handle: s.Handle(serveRenamePasskey),
		Allow: route.Self | route.AnonymousUsers, Audit: action + ".passkey.rename",
		Doc: "Renames a passkey.", Request: route.Form(renamePasskeyRequest{}), Response: route.Result[passkeyInfo]{},
		Example: `{"name": "Laptop"}`,
	}, {
		Pattern: "DELETE " + account + "/_passkeys/{passkey}", Handle: s.Handle(serveRemovePasskey),
		Allow: route.Self | route.AnonymousUsers, Audit: action + ".passkey.remove",
		Doc:     "Deletes a passkey. The account's owner must send `password` or `mfa_code` in the body.",
		Request: accounts.ReauthRequest{}, Response: route.Envelope{},
	}}
}
