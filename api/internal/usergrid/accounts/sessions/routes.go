package sessions

import (
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
)

// Routes returns the routes that list and revoke sessions and tokens. Possession of a token is
// sufficient to revoke it.
func Routes(s *accounts.Accounts) []route.Route {
	return []route.Route{{
		Pattern: "PUT,POST " + route.Admin + "/revoketokens", Aliases: []string{route.Member + "/revoketokens"},
		Handle: s.Handle(serveRevokeTokens), Flags: route.Lenient, Allow: route.Self, Audit: "admin.revoke",
		Doc: "Revokes all tokens of an account.", Response: route.Envelope{},
	}, {
		Pattern: "PUT,POST " + route.Admin + "/revoketoken", Aliases: []string{route.Member + "/revoketoken"},
		Handle: s.Handle(serveRevokeToken), Allow: route.CheckedByHandler | route.AnonymousUsers, Audit: "admin.revoke",
		Flags:  route.Lenient,
		Doc:    "Revokes one token.",
		Params: revokeParams{}, Request: route.Form(revokeParams{}), Response: route.Envelope{},
	}, {
		Pattern: "PUT,POST " + route.User + "/revoketokens", Handle: s.Handle(serveRevokeTokens),
		Allow: route.CheckedByHandler | route.AllClients | route.OtherTenants, Audit: "user.revoke", Flags: route.ReservePath | route.Lenient,
		Doc: "Revokes all tokens of an account.", Response: route.Envelope{},
	}, {
		Pattern: "PUT,POST " + route.User + "/revoketoken", Handle: s.Handle(serveRevokeToken),
		Allow: route.CheckedByHandler | route.AllClients | route.OtherTenants, Audit: "user.revoke", Flags: route.ReservePath | route.Lenient,
		Doc:    "Revokes one token.",
		Params: revokeParams{}, Request: route.Form(revokeParams{}), Response: route.Envelope{},
	}, {
		Pattern: "GET " + route.Admin + "/sessions", Handle: s.Handle(serveListSessions), Allow: route.Self, Audit: route.NotAudited,
		Doc:    "Lists the sessions of an account. `lastUsed` is updated at most every five minutes.",
		Params: route.PageParams{}, Response: route.List[sessionObject]{},
	}, {
		Pattern: "DELETE " + route.Admin + "/sessions/{session}", Handle: s.Handle(serveRevokeSession),
		Allow: route.Self, Audit: "admin.revoke",
		Doc:      "Revokes a session. The ID `others` revokes all sessions of the account except the one that makes the request.",
		Response: route.Envelope{},
	}, {
		Pattern: "GET " + route.User + "/_sessions", Handle: s.Handle(serveListSessions),
		Allow: route.Self | route.APIKeys | route.AnonymousUsers, Audit: route.NotAudited,
		Doc:    "Lists the sessions of an account. `lastUsed` is updated at most every five minutes.",
		Params: route.PageParams{}, Response: route.List[sessionObject]{},
	}, {
		Pattern: "DELETE " + route.User + "/_sessions/{session}", Handle: s.Handle(serveRevokeSession),
		Allow: route.Self | route.APIKeys | route.AnonymousUsers, Audit: "user.revoke",
		Doc:      "Revokes a session. The ID `others` revokes all sessions of the account except the one that makes the request.",
		Response: route.Envelope{},
	}}
}
