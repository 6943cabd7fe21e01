package management

import (
	"slices"

	"github.com/trellisdb/trellis/api/internal/wire"
)

// Who specifies which callers may use a route.
type Who byte

// Classes of callers that a route can allow.
const (
	Public         Who = iota + 1 // any caller
	Members                       // the organization's members, the organization's OAuth client, and the superuser
	Self                          // the superuser, and the administrator whom the path names
	Superuser                     // only the superuser
	Administrators                // callers with unrestricted access to the application
	Permitted                     // callers whose permissions cover the path
	// Invited allows the same callers as Members, plus the administrator named in the path. The
	// route's handler must check that this administrator has been invited to the organization.
	Invited
	CheckedByHandler // the route's handler performs its own authorization
)

// Route is an HTTP method and a path pattern. Literal segments are case-insensitive, and "orgs" and
// "apps" also match "organizations" and "applications". Three placeholders are resolved before the
// caller is authorized: {org} is an organization, {user} is an administrator and {app} is an
// application of {org}.
type Route struct {
	Method, Pattern string
	Who             Who

	flags  routeFlags
	handle func(*call) (*wire.Response, error)
	names  []string // path segments of Pattern, excluding any application prefix
}

// routeFlags is a set of options for a route.
type routeFlags uint16

const (
	userInOrg routeFlags = 1 << iota // {user} must be a member of {org}
	// userMayBeUnknown means that the {user} segment may name an administrator who does not exist.
	// The route's handler is then responsible for reporting the error to authorized callers.
	userMayBeUnknown
	largeBody        // the body contains bulk data and may exceed wire.MaxParameterBytes
	orgMayBeInactive // {org} need not be activated
	orgMayBeDeleted  // {org} may refer to a deleted organization
	conditional      // the handler evaluates If-Match
	upload           // the handler streams the body, which may be as large as a file upload
	mayPurge         // with purge=true from the superuser, {org} and {app} may be deleted
	actsOnGet        // a GET request can issue, send or use a token, so HEAD is rejected
)

// Routes returns this package's routes. The access control tests must cover every route in the
// list.
func Routes() []Route {
	return slices.Concat(
		apiKeyRoutes(), sessionRoutes(), tokenRoutes(), organizationRoutes(), memberRoutes(), applicationRoutes(), adminRoutes(), systemRoutes(),
		accountRoutes(), mfaRoutes(), passwordlessRoutes(), linkRoutes(), siteRoutes(), quotaRoutes(),
	)
}

func tokenRoutes() []Route {
	return []Route{
		{"GET", "/management/token", Public, actsOnGet, (*call).ManagementToken, nil},
		{"POST", "/management/token", Public, 0, (*call).ManagementToken, nil},
		{"GET", "/management/me", CheckedByHandler, actsOnGet, (*call).Me, nil},
		{"POST", "/management/me", Public, 0, (*call).Me, nil},
		{"GET", "/management/authorize", Public, 0, (*call).AuthorizeForm, nil},
		{"POST", "/management/authorize", Public, 0, (*call).Authorize, nil},
		{"GET", "/management/tokendetails", Public, 0, (*call).notImplemented, nil},
		{"GET", "/management/externaltoken", Public, 0, (*call).notImplemented, nil},
	}
}

func organizationRoutes() []Route {
	return []Route{
		{"POST", "/management/orgs", Public, 0, (*call).createOrganization, nil},
		{"GET", "/management/orgs", Superuser, 0, (*call).listOrganizations, nil},
		{"GET", "/management/orgs/{org}", Members, orgMayBeInactive, (*call).showOrganization, nil},
		{"PUT", "/management/orgs/{org}", Members, 0, (*call).updateOrganization, nil},
		{"DELETE", "/management/orgs/{org}", Members, orgMayBeInactive, (*call).deleteOrganization, nil},
		{"POST", "/management/orgs/{org}/restore", Members, orgMayBeInactive | orgMayBeDeleted, (*call).restoreOrganization, nil},
		{"GET", "/management/orgs/{org}/activate", Public, actsOnGet, (*call).ActivateOrganization, nil},
		{"GET", "/management/orgs/{org}/_activate", Public, 0, (*call).ActivateOrganization, nil},
		{"POST", "/management/orgs/{org}/_activate", Public, 0, (*call).ActivateOrganization, nil},
		{"GET", "/management/orgs/{org}/confirm", Public, actsOnGet, (*call).ConfirmOrganization, nil},
		{"GET", "/management/orgs/{org}/reactivate", Public, actsOnGet, (*call).ReactivateOrganization, nil},
		{"GET", "/management/orgs/{org}/audit", Members, orgMayBeDeleted, (*call).listAuditEvents, nil},
		{"GET", "/management/orgs/{org}/feed", Members, 0, (*call).organizationFeed, nil},
		{"GET", "/management/orgs/{org}/credentials", Members, 0, (*call).organizationCredentials, nil},
		{"POST", "/management/orgs/{org}/credentials", Members, 0, (*call).organizationCredentials, nil},
		{"GET", "/management/orgs/{org}/config", Superuser, 0, (*call).showSettings, nil},
		{"PUT", "/management/orgs/{org}/config", Superuser, 0, (*call).changeSettings, nil},
		{"GET", "/management/orgs/{org}/ratelimits", Members, 0, (*call).showRates, nil},
		{"PUT", "/management/orgs/{org}/ratelimits", Superuser, 0, (*call).changeRates, nil},
		{"POST", "/management/orgs/{org}/export", Members, 0, (*call).exportOrganization, nil},
		{"GET", "/management/orgs/{org}/export/{job}", Members, 0, (*call).showExport, nil},
		{"GET", "/management/orgs/{org}/export/{job}/files", Members, 0, (*call).exportFiles, nil},
		{"GET", "/management/orgs/{org}/tasks", Members, 0, (*call).organizationTasks, nil},
	}
}

// memberRoutes returns the routes under /management/orgs/{org}/users, which manage an
// organization's members. Most are aliases of routes under /management/users.
func memberRoutes() []Route {
	const users, user = "/management/orgs/{org}/users", "/management/orgs/{org}/users/{user}"
	return []Route{
		{"GET", users, Members, 0, (*call).ListMembers, nil},
		{"POST", users, Members, 0, (*call).Invite, nil},
		{"GET", users + "/resetpw", Public, 0, (*call).ResetForm, nil},
		{"POST", users + "/resetpw", Public, 0, (*call).RequestReset, nil},
		{"GET", user, Members, userInOrg, (*call).ShowMember, nil},
		{"PUT", user, Members, 0, (*call).PutMember, nil},
		{"DELETE", user, Members, userMayBeUnknown, (*call).RemoveMember, nil},
		{"PUT", user + "/password", Public, userInOrg, (*call).AdminPassword, nil},
		{"POST", user + "/password", Public, userInOrg, (*call).AdminPassword, nil},
		{"GET", user + "/resetpw", Public, userInOrg, (*call).AccountForm, nil},
		{"POST", user + "/resetpw", Public, userInOrg, (*call).Reset, nil},
		{"GET", user + "/activate", Public, userInOrg | actsOnGet, (*call).Activate, nil},
		{"GET", user + "/confirm", Public, userInOrg | actsOnGet, (*call).Confirm, nil},
		{"GET", user + "/reactivate", Public, userInOrg | actsOnGet, (*call).Reactivate, nil},
		{"GET", user + "/feed", Self, userInOrg, (*call).adminFeed, nil},
		{"PUT", user + "/revoketokens", Self, userInOrg, (*call).RevokeTokens, nil},
		{"POST", user + "/revoketokens", Self, userInOrg, (*call).RevokeTokens, nil},
		{"PUT", user + "/revoketoken", CheckedByHandler, userInOrg, (*call).RevokeToken, nil},
		{"POST", user + "/revoketoken", CheckedByHandler, userInOrg, (*call).RevokeToken, nil},
	}
}

func applicationRoutes() []Route {
	const apps, app = "/management/orgs/{org}/apps", "/management/orgs/{org}/apps/{app}"
	return []Route{
		{"GET", "/apps", Superuser, 0, (*call).listAllApplications, nil},
		{"GET", apps, Members, 0, (*call).listApplications, nil},
		{"POST", apps, Members, 0, (*call).createApplication, nil},
		{"GET", app, Members, 0, (*call).showApplication, nil},
		{"DELETE", app, Members, mayPurge, (*call).deleteApplication, nil},
		{"PUT", apps + "/{deleted}", Members, 0, (*call).restoreApplication, nil},
		{"GET", app + "/credentials", Members, 0, (*call).applicationCredentials, nil},
		{"POST", app + "/credentials", Members, 0, (*call).applicationCredentials, nil},
		{"GET", app + "/_size", Members, 0, (*call).applicationSize, nil},
		{"GET", app + "/collections/_size", Members, 0, (*call).collectionsSize, nil},
		{"GET", app + "/{collection}/_size", Members, 0, (*call).collectionSize, nil},
		{"GET", app + "/status", Members, 0, (*call).applicationStatus, nil},
		{"GET", app + "/access", Members, 0, (*call).applicationAccess, nil},
		{"PUT", app + "/access", Members, 0, (*call).setAccess, nil},
		{"GET", app + "/config", Members, 0, (*call).showConfig, nil},
		{"PUT", app + "/config", Members, largeBody | conditional, (*call).applyConfig, nil},
		{"DELETE", app + "/collections/{collection}", Members, 0, (*call).dropCollection, nil},
		{"GET", app + "/ratelimits", Members, 0, (*call).showRates, nil},
		{"PUT", app + "/ratelimits", Members, 0, (*call).changeRates, nil},
		{"GET", app + "/sia-provider", Members, 0, (*call).showProviders, nil},
		{"POST", app + "/sia-provider", Members, 0, (*call).setProvider, nil},
		{"DELETE", app + "/sia-provider", Members, 0, (*call).removeProvider, nil},
		{"GET", app + "/branding", Members, 0, (*call).showBranding, nil},
		{"PUT", app + "/branding", Members, 0, (*call).setBranding, nil},
		{"POST", app + "/import", Members, largeBody, (*call).importLines, nil},
		{"POST", app + "/export", Members, 0, (*call).exportToStore, nil},
		{"POST", app + "/collection/{collection}/export", Members, 0, (*call).exportToStore, nil},
		{"GET", app + "/imports", Members, 0, (*call).listImports, nil},
		{"POST", app + "/imports", Members, 0, (*call).startImport, nil},
		{"GET", app + "/imports/{job}", Members, 0, (*call).showImport, nil},
		{"GET", app + "/imports/{job}/files", Members, 0, (*call).importFiles, nil},
		{"GET", app + "/imports/{job}/files/{file}", Members, 0, (*call).importFile, nil},
		{"GET", app + "/imports/{job}/files/{file}/errors", Members, 0, (*call).importErrors, nil},
		{"PUT", app + "/imports/{job}/data", Members, largeBody, (*call).uploadImport, nil},
		{"GET", app + "/exports", Members, 0, (*call).listFileExports, nil},
		{"POST", app + "/exports", Members, 0, (*call).startFileExport, nil},
		{"GET", app + "/exports/{job}", Members, 0, (*call).showFileExport, nil},
		{"DELETE", app + "/exports/{job}", Members, 0, (*call).deleteExport, nil},
		{"GET", app + "/exports/{job}/data", Members, 0, (*call).downloadExport, nil},
		{"GET", app + "/tasks", Members, 0, (*call).applicationTasks, nil},
		{"GET", app + "/tasks/{task}", Members, 0, (*call).applicationTask, nil},
		{"DELETE", app + "/tasks/{task}", Members, 0, (*call).cancelTask, nil},
		{"GET", app + "/functions", Members, 0, (*call).showDeployment, nil},
		{"PUT", app + "/functions", Members, largeBody, (*call).deploy, nil},
		{"DELETE", app + "/functions", Members, 0, (*call).undeploy, nil},
		{"GET", app + "/functions/calls", Members, 0, (*call).listCalls, nil},
		{"POST", app + "/functions/calls/{call}/retry", Members, 0, (*call).retryCall, nil},
		{"DELETE", app + "/functions/calls/{call}", Members, 0, (*call).deleteCall, nil},
		{"GET", app + "/functions/secrets", Members, 0, (*call).listSecrets, nil},
		{"PUT", app + "/functions/secrets/{name}", Members, 0, (*call).setSecret, nil},
		{"DELETE", app + "/functions/secrets/{name}", Members, 0, (*call).deleteSecret, nil},
		{"GET", app + "/functions/logs", Members, 0, (*call).functionLogs, nil},
		{"GET", app + "/webhooks", Members, 0, (*call).listWebhooks, nil},
		{"POST", app + "/webhooks", Members, 0, (*call).createWebhook, nil},
		{"GET", app + "/webhooks/{webhook}", Members, 0, (*call).showWebhook, nil},
		{"PUT", app + "/webhooks/{webhook}", Members, 0, (*call).changeWebhook, nil},
		{"DELETE", app + "/webhooks/{webhook}", Members, 0, (*call).removeWebhook, nil},
		{"POST", app + "/webhooks/{webhook}/secret", Members, 0, (*call).rotateWebhook, nil},
	}
}

func adminRoutes() []Route {
	const users, user = "/management/users", "/management/users/{user}"
	return []Route{
		{"POST", users, Public, 0, (*call).CreateAdmin, nil},
		{"GET", users + "/resetpw", Public, 0, (*call).ResetForm, nil},
		{"POST", users + "/resetpw", Public, 0, (*call).RequestReset, nil},
		{"GET", user, Self, 0, (*call).ShowAdmin, nil},
		{"PUT", user, Self, 0, (*call).UpdateAdmin, nil},
		{"PUT", user + "/password", Public, 0, (*call).AdminPassword, nil},
		{"POST", user + "/password", Public, 0, (*call).AdminPassword, nil},
		{"GET", user + "/resetpw", Public, 0, (*call).AccountForm, nil},
		{"POST", user + "/resetpw", Public, 0, (*call).Reset, nil},
		{"GET", user + "/activate", Public, actsOnGet, (*call).Activate, nil},
		{"GET", user + "/_activate", Public, 0, (*call).Activate, nil},
		{"POST", user + "/_activate", Public, 0, (*call).Activate, nil},
		{"GET", user + "/confirm", Public, actsOnGet, (*call).Confirm, nil},
		{"GET", user + "/_confirm", Public, 0, (*call).Confirm, nil},
		{"POST", user + "/_confirm", Public, 0, (*call).Confirm, nil},
		{"GET", user + "/reactivate", Public, actsOnGet, (*call).Reactivate, nil},
		{"GET", user + "/feed", Self, 0, (*call).adminFeed, nil},
		{"GET", user + "/orgs", Self, 0, (*call).AdminOrganizations, nil},
		{"POST", user + "/orgs", Self, 0, (*call).createAdminOrganization, nil},
		{"PUT", user + "/orgs/{org}", Invited, 0, (*call).JoinOrganization, nil},
		{"DELETE", user + "/orgs/{org}", Invited, userMayBeUnknown, (*call).LeaveOrganization, nil},
		{"PUT", user + "/revoketokens", Self, 0, (*call).RevokeTokens, nil},
		{"POST", user + "/revoketokens", Self, 0, (*call).RevokeTokens, nil},
		{"PUT", user + "/revoketoken", CheckedByHandler, 0, (*call).RevokeToken, nil},
		{"POST", user + "/revoketoken", CheckedByHandler, 0, (*call).RevokeToken, nil},
	}
}

func systemRoutes() []Route {
	const rebuild = "/system/index/rebuild"
	return []Route{
		{"PUT", "/system/database/setup", Superuser, 0, (*call).setUp, nil},
		{"PUT", "/system/database/bootstrap", Superuser, 0, (*call).setUp, nil},
		{"GET", "/system/superuser/setup", Superuser, 0, (*call).setUpSuperuser, nil},
		{"PUT", "/system/superuser/setup", Superuser, 0, (*call).setUpSuperuser, nil},
		{"GET", "/system/migrate/status", Superuser, 0, (*call).migrations, nil},
		{"GET", "/system/migrate/count", Superuser, 0, (*call).migrations, nil},
		{"PUT", "/system/migrate/set", Superuser, 0, (*call).migrations, nil},
		{"PUT", "/system/migrate/run", Superuser, 0, (*call).migrations, nil},
		{"PUT", "/system/migrate/run/{plugin}", Superuser, 0, (*call).migrations, nil},
		{"GET", "/system/audit", Superuser, 0, (*call).listAuditEvents, nil},
		{"GET", "/system/queue/size", Superuser, 0, (*call).queueSize, nil},
		{"POST", rebuild, Superuser, 0, (*call).rebuildAll, nil},
		{"POST", rebuild + "/management", Superuser, 0, (*call).rebuildAll, nil},
		{"POST", rebuild + "/{application}", Superuser, 0, (*call).rebuild, nil},
		{"POST", rebuild + "/{application}/{collection}", Superuser, 0, (*call).rebuild, nil},
		{"GET", rebuild + "/{job}", Superuser, 0, (*call).rebuildJob, nil},
		{"DELETE", "/system/applications/{application}", Superuser, 0, (*call).clearApplication, nil},
		{"GET", "/system/applications/{application}/job/{job}", Superuser, 0, (*call).clearJob, nil},
		{"POST", "/system/connection/dedup/{application}", Superuser, 0, (*call).deduplicateConnections, nil},
	}
}

// accountRoutes returns an application's authentication and credential routes.
func accountRoutes() []Route {
	const app, users, user = wire.ApplicationPrefix, wire.ApplicationPrefix + "/users", wire.ApplicationPrefix + "/users/{who}"
	return []Route{
		{"GET", app + "/token", Public, actsOnGet, (*call).ApplicationToken, nil},
		{"POST", app + "/token", Public, 0, (*call).ApplicationToken, nil},
		{"GET", app + "/authorize", Public, 0, (*call).AuthorizeForm, nil},
		{"POST", app + "/authorize", Public, 0, (*call).Authorize, nil},
		{"GET", app + "/authorize/{provider}", Public, actsOnGet, (*call).providerCallback, nil},
		{"POST", app + "/authorize/{provider}", Public, 0, (*call).providerFormCallback, nil},
		{"GET", app + "/credentials", Administrators, 0, (*call).applicationKeys, nil},
		{"POST", app + "/credentials", Administrators, 0, (*call).applicationKeys, nil},
		{"GET", app + "/export", Administrators, 0, (*call).exportApplication, nil},
		{"GET", app + "/auth/{service}", Permitted, actsOnGet, (*call).signInWithProvider, nil},
		{"POST", app + "/auth/{service}", Permitted, 0, (*call).signInWithProvider, nil},
		{"GET", user + "/token", CheckedByHandler, actsOnGet, (*call).UserToken, nil},
		{"PUT", user + "/revoketokens", CheckedByHandler, 0, (*call).RevokeTokens, nil},
		{"POST", user + "/revoketokens", CheckedByHandler, 0, (*call).RevokeTokens, nil},
		{"PUT", user + "/revoketoken", CheckedByHandler, 0, (*call).RevokeToken, nil},
		{"POST", user + "/revoketoken", CheckedByHandler, 0, (*call).RevokeToken, nil},
		{"GET", users + "/resetpw", Public, 0, (*call).ResetForm, nil},
		{"POST", users + "/resetpw", Public, 0, (*call).RequestReset, nil},
		{"GET", user + "/resetpw", Public, 0, (*call).AccountForm, nil},
		{"POST", user + "/resetpw", Public, 0, (*call).Reset, nil},
		{"GET", user + "/activate", Public, actsOnGet, (*call).Activate, nil},
		{"GET", user + "/_activate", Public, 0, (*call).Activate, nil},
		{"POST", user + "/_activate", Public, 0, (*call).Activate, nil},
		{"GET", user + "/confirm", Public, actsOnGet, (*call).Confirm, nil},
		{"GET", user + "/_confirm", Public, 0, (*call).Confirm, nil},
		{"POST", user + "/_confirm", Public, 0, (*call).Confirm, nil},
		{"GET", user + "/reactivate", Public, actsOnGet, (*call).Reactivate, nil},
	}
}
