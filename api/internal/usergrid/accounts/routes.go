package accounts

import (
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
)

// Routes returns the routes of the token endpoints.
func (s *Accounts) Routes() []route.Route {
	signIn := `{"grant_type": "password", "username": "ann", "password": "sunny-day-1", "ttl": 86400000}`
	return []route.Route{{
		Pattern: "GET,POST /management/token", Handle: s.Handle(serveManagementToken),
		Allow: route.Public, Audit: route.AuditedByHandler, Flags: route.ActsOnGet | route.OAuth | route.Lenient,
		Doc:    "Signs in an administrator or a client. GET takes the parameters from the query string.",
		Params: tokenParams{}, Request: route.Form(tokenRequest{}), Response: AdminTokenResponse{}, Example: signIn,
	}, {
		Pattern: "GET /management/me", Handle: s.Handle(serveMe),
		Allow: route.CheckedByHandler | route.AnonymousUsers, Audit: route.AuditedByHandler, Flags: route.ActsOnGet,
		Doc:    "Returns the calling administrator and a new token. POST signs in.",
		Params: tokenParams{}, Response: AdminTokenResponse{},
	}, {
		Pattern: "POST /management/me", Handle: s.Handle(serveMe),
		Allow: route.Public, Audit: route.AuditedByHandler, Flags: route.OAuth | route.Lenient,
		Doc:    "Returns the calling administrator and a new token. POST signs in.",
		Params: tokenParams{}, Request: route.Form(tokenRequest{}), Response: AdminTokenResponse{}, Example: signIn,
	}, {
		Pattern: "GET /management/tokendetails", Aliases: []string{"/management/externaltoken"}, Handle: notImplemented,
		Allow: route.Public, Audit: route.NotAudited,
		Doc:      "Not supported. Tokens are opaque, and external tokens are accepted only through identity providers.",
		Response: route.Envelope{},
	}, {
		Pattern: "GET,POST " + route.InApp + "/token", Handle: s.Handle(serveApplicationToken),
		Allow: route.Public, Audit: route.AuditedByHandler, Flags: route.ActsOnGet | route.OAuth | route.Lenient,
		Doc:    "Signs in an application user or a client. GET takes the parameters from the query string.",
		Params: tokenParams{}, Request: route.Form(tokenRequest{}), Response: UserTokenResponse{}, Example: signIn,
	}, {
		Pattern: "GET " + route.User + "/token", Handle: s.Handle(serveUserToken),
		Allow: route.CheckedByHandler | route.AnonymousUsers, Audit: "user.impersonate", Flags: route.ActsOnGet | route.ReservePath,
		Doc: "Issues a new token for the calling user.", Params: TTLParams{}, Response: UserTokenResponse{},
	}}
}

// notImplemented handles the routes that the Usergrid API defines but this version does not
// support.
func notImplemented(*route.Call) (*wire.Response, error) {
	return nil, fault.New(fault.NotImplemented, "this operation is not supported")
}
