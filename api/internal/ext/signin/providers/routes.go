package providers

import (
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
)

// routes returns the routes that configure, link and sign in with identity providers.
func (h *handlers) routes() []route.Route {
	s := h.Accounts
	placeholders := map[string]string{"provider": "name of the identity provider", "service": "name of the identity provider"}
	return []route.Route{{
		Pattern: "GET " + route.InApp + "/authorize/{provider}", Handle: s.Handle(h.serveReturn),
		Allow: route.Public, Audit: route.NotAudited, Flags: route.ActsOnGet,
		Doc: "Handles the redirect from an identity provider.", Placeholders: placeholders,
		Params: callbackParams{}, Response: route.Media("text/html"),
	}, {
		Pattern: "POST " + route.InApp + "/authorize/{provider}", Handle: s.Handle(serveRelayCallback), Flags: route.Lenient,
		Allow: route.Public, Audit: route.NotAudited,
		Doc:          "Receives the form_post response of an identity provider, and redirects the browser to the GET route.",
		Placeholders: placeholders,
		Request:      route.Form(callbackRequest{}), Response: route.Media("text/html"),
	}, {
		Pattern: "GET,POST " + route.InApp + "/auth/{service}", Handle: s.Handle(h.serveSocial),
		Allow: route.Permitted | route.AnonymousUsers, Audit: route.NotAudited, Flags: route.ActsOnGet | route.Lenient,
		Doc:          "Signs in a user with a token from an identity provider, and creates the account if it does not exist.",
		Placeholders: placeholders,
		Params:       socialRequest{}, Request: route.Form(socialRequest{}), Response: accounts.UserTokenResponse{},
		Example: `{"id_token": "eyJ…"}`,
	}, {
		Pattern: "GET " + route.User + "/_providers", Handle: s.Handle(serveListLinks),
		Allow: route.Self | route.AnonymousUsers, Audit: route.NotAudited,
		Doc: "Lists the identity providers that are linked to a user.", Response: route.List[linkObject]{},
	}, {
		Pattern: "POST " + route.User + "/_providers", Handle: s.Handle(h.serveLink),
		Allow: route.Self | route.AnonymousUsers, Audit: "user.provider.link",
		Doc: "Links a provider to the caller, given `provider` and `token`, or `link_code` and `code_verifier`. Requires `password` or " +
			"`mfa_code` if the account has one.",
		Request: route.Form(linkProviderRequest{}), Response: route.Result[linkObject]{},
		Example: `{"provider": "google", "token": "eyJ…", "password": "sunny-day-1"}`,
	}, {
		Pattern: "DELETE " + route.User + "/_providers", Handle: s.Handle(serveUnlink),
		Allow: route.Self | route.AnonymousUsers, Audit: "user.provider.unlink",
		Doc:    "Unlinks a provider, unless it is the last way to sign in. The owner must send `password` or `mfa_code` if the account has one.",
		Params: unlinkParams{}, Request: accounts.ReauthRequest{}, Response: route.Envelope{},
	}, {
		Pattern: "GET " + route.App + "/sia-provider", Handle: h.showProviders, Needs: route.Registry,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc:      "Lists the identity providers of an application, without their secrets.",
		Response: route.Result[map[string]Provider]{},
	}, {
		Pattern: "POST " + route.App + "/sia-provider", Handle: h.setProvider, Flags: route.Lenient, Needs: route.Registry,
		Allow: route.Members | route.APIKeys, Audit: "provider.set",
		Doc:    "Configures an identity provider for an application.",
		Params: providerParams{}, Request: providerRequest{}, Response: route.Result[map[string]Provider]{},
		Example: `{"issuer": "https://accounts.google.com", "client_ids": ["1234.apps.googleusercontent.com"], "client_secret": "…"}`,
	}, {
		Pattern: "DELETE " + route.App + "/sia-provider", Handle: h.removeProvider, Flags: route.Lenient, Needs: route.Registry,
		Allow: route.Members | route.APIKeys, Audit: "provider.remove",
		Doc: "Removes an identity provider.", Params: providerParams{}, Response: route.Envelope{},
	}}
}
