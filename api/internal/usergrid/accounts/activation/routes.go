package activation

import (
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/emailaddress"
)

// Routes returns the routes that send and redeem activation and confirmation links, and that report
// the result.
func Routes(s *accounts.Accounts) []route.Route {
	return slices.Concat(emailaddress.Routes(s), []route.Route{{
		Pattern: "GET " + route.Admin + "/activate", Aliases: []string{route.Member + "/activate"}, Handle: s.Handle(serveActivate),
		Allow: route.Public, Audit: "admin.activate", Flags: route.ActsOnGet | route.EmailLink,
		Doc:    "Activates an account or an organization, given the token from the activation email.",
		Params: activateParams{}, Response: PageOrJSON,
	}, {
		Pattern: "GET " + route.Org + "/activate", Handle: s.Handle(serveActivateOrganization),
		Allow: route.Public, Audit: "organization.activate", Flags: route.ActsOnGet | route.EmailLink,
		Doc:    "Activates an account or an organization, given the token from the activation email.",
		Params: activateParams{}, Response: PageOrJSON,
	}, {
		Pattern: "GET " + route.Org + "/_activate", Handle: s.Handle(serveActivateOrganization),
		Allow: route.Public, Audit: route.NotAudited,
		Doc:    "Serves the form linked from an activation email, and changes nothing.",
		Params: activateParams{}, Response: PageOrJSON,
	}, {
		Pattern: "POST " + route.Org + "/_activate", Handle: s.Handle(serveActivateOrganization), Flags: route.Lenient,
		Allow: route.Public, Audit: "organization.activate",
		Doc:     "Submits the form that activates an account or an organization.",
		Request: route.Form(linkRequest{}), Response: PageOrJSON, Example: `{"token": "ZW0t…"}`,
	}, {
		Pattern: "GET " + route.User + "/activate", Handle: s.Handle(serveActivate),
		Allow: route.Public | route.Actions, Audit: "user.activate", Flags: route.ActsOnGet | route.EmailLink,
		Doc:    "Activates an account or an organization, given the token from the activation email.",
		Params: activateParams{}, Response: PageOrJSON,
	}, {
		Pattern: "GET " + route.Admin + "/confirm", Aliases: []string{route.Member + "/confirm"}, Handle: s.Handle(serveConfirm),
		Allow: route.Public, Audit: "admin.confirm", Flags: route.ActsOnGet | route.EmailLink,
		Doc:    "Confirms an email address, given the token from the confirmation email.",
		Params: activateParams{}, Response: PageOrJSON,
	}, {
		Pattern: "GET " + route.Org + "/confirm", Handle: s.Handle(serveConfirmOrganization),
		Allow: route.Public, Audit: "organization.confirm", Flags: route.ActsOnGet | route.EmailLink,
		Doc:    "Confirms an email address, given the token from the confirmation email.",
		Params: activateParams{}, Response: PageOrJSON,
	}, {
		Pattern: "GET " + route.User + "/confirm", Handle: s.Handle(serveConfirm),
		Allow: route.Public | route.Actions, Audit: "user.confirm", Flags: route.ActsOnGet | route.EmailLink,
		Doc:    "Confirms an email address, given the token from the confirmation email.",
		Params: activateParams{}, Response: PageOrJSON,
	}, {
		Pattern: "GET " + route.Admin + "/reactivate", Aliases: []string{route.Member + "/reactivate"},
		Handle: s.Handle(serveReactivate), Allow: route.Public, Audit: "admin.reactivate", Flags: route.ActsOnGet,
		Doc: "Resends the activation or confirmation email.", Response: route.Envelope{},
	}, {
		Pattern: "GET " + route.Org + "/reactivate", Handle: s.Handle(serveReactivateOrganization),
		Allow: route.Public, Audit: "organization.reactivate", Flags: route.ActsOnGet,
		Doc: "Resends the activation or confirmation email.", Response: route.Envelope{},
	}, {
		Pattern: "GET " + route.User + "/reactivate", Handle: s.Handle(serveReactivate),
		Allow: route.Public | route.Actions, Audit: route.NotAudited, Flags: route.ActsOnGet,
		Doc: "Resends the activation or confirmation email.", Response: route.Envelope{},
	}}, realmRoutes(s, route.Admin, "admin"), realmRoutes(s, route.User, "user"))
}

// realmRoutes returns the routes that administrators and application users have in common. account
// is the path of an account, and action is the first word of the audit actions.
func realmRoutes(s *accounts.Accounts, account, action string) []route.Route {
	return []route.Route{{
		Pattern: "GET " + account + "/_activate", Handle: s.Handle(serveActivate),
		Allow: route.Public | route.Actions, Audit: route.NotAudited,
		Doc:    "Serves the form linked from an activation email, and changes nothing.",
		Params: activateParams{}, Response: PageOrJSON,
	}, {
		Pattern: "POST " + account + "/_activate", Handle: s.Handle(serveActivate), Flags: route.Lenient,
		Allow: route.Public | route.Actions, Audit: action + ".activate",
		Doc:     "Submits the form that activates an account or an organization.",
		Request: route.Form(linkRequest{}), Response: PageOrJSON, Example: `{"token": "ZW0t…"}`,
	}, {
		Pattern: "GET " + account + "/_confirm", Handle: s.Handle(serveConfirm),
		Allow: route.Public | route.Actions, Audit: route.NotAudited,
		Doc:    "Serves the form linked from a confirmation email, and changes nothing.",
		Params: activateParams{}, Response: PageOrJSON,
	}, {
		Pattern: "POST " + account + "/_confirm", Handle: s.Handle(serveConfirm), Flags: route.Lenient,
		Allow: route.Public | route.Actions, Audit: action + ".confirm",
		Doc:     "Submits the form that confirms an email address. With the optional `password`, it also proves the address.",
		Request: route.Form(linkRequest{}), Response: PageOrJSON, Example: `{"token": "ZW0t…", "password": "sunny-day-1"}`,
	}}
}
