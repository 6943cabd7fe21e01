package management

import (
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
)

// Routes returns the routes that manage organizations and applications.
func (h *Handlers) Routes() []route.Route {
	return slices.Concat(h.organizationRoutes(), h.applicationRoutes(), systemRoutes())
}

// organizationRoutes returns the routes for organizations.
func (h *Handlers) organizationRoutes() []route.Route {
	const someRates = `{"address": 20, "user": 10, "all": 2000}`
	return []route.Route{{
		Pattern: "POST /management/orgs", Handle: h.createOrganization, Allow: route.Public, Audit: "organization.create",
		Flags: route.Lenient,
		Doc: "Creates an organization with its first administrator and a sandbox application. No authentication is required unless the " +
			"operator has restricted registration.",
		Request: route.Form(organizationRequest{}), Response: route.Result[createdOrganization]{},
		Example: `{"organization": "acme", "username": "ann", "name": "Ann", "email": "ann@example.com", "password": "secret"}`,
	}, {
		Pattern: "GET /management/orgs", Handle: listOrganizations, Allow: route.Superuser, Audit: route.NotAudited,
		Doc:    "Lists all organizations. Requires the superuser.",
		Params: organizationsParams{}, Response: organizationList{},
	}, {
		Pattern: "GET " + route.Org, Handle: showOrganization,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited, Flags: route.OrgMayBeInactive,
		Doc: "Returns an organization with its applications and members.", Response: organizationResult{},
	}, {
		Pattern: "PUT " + route.Org, Handle: h.updateOrganization, Allow: route.Members, Audit: "organization.update",
		Flags: route.Lenient,
		Doc:   "Updates the properties of an organization.", Request: organizationUpdate{}, Response: paramsResult{},
		Example: `{"passwordHistorySize": 3}`,
	}, {
		Pattern: "DELETE " + route.Org, Handle: h.deleteOrganization,
		Allow: route.Members, Audit: "organization.delete", Flags: route.OrgMayBeInactive | route.Lenient,
		Doc:    "Deletes an organization with all its applications. It can be restored until its data is purged.",
		Params: deleteOrganizationParams{}, Response: route.Result[organizationReference]{},
	}, {
		Pattern: "POST " + route.Org + "/restore", Handle: h.restoreOrganization,
		Allow: route.Members, Audit: "organization.restore", Flags: route.OrgMayBeInactive | route.OrgMayBeDeleted,
		Doc:    "Restores a deleted organization with its applications, and generates a new client secret.",
		Params: restoreParams{}, Response: route.Result[organizationReference]{},
	}, {
		Pattern: "GET " + route.Org + "/feed", Handle: h.organizationFeed,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc:    "Lists the activities of an organization, newest first.",
		Params: route.PageParams{}, Response: activityList{},
	}, {
		Pattern: "GET " + route.Org + "/credentials", Handle: organizationCredentials,
		Allow: route.Members, Audit: "credentials.read",
		Doc: "Returns the client ID and secret of an organization.", Response: credentialsResult{},
	}, {
		Pattern: "POST " + route.Org + "/credentials", Handle: organizationCredentials, Flags: route.Lenient,
		Allow: route.Members, Audit: "credentials.rotate",
		Doc:      "Generates a new client secret for an organization, and revokes the old secret and its tokens.",
		Response: credentialsResult{},
	}, {
		Pattern: "GET " + route.Org + "/config", Handle: h.showSettings, Allow: route.Superuser, Audit: route.NotAudited,
		Doc:    "Returns the settings of an organization. Requires the superuser.",
		Params: showSettingsParams{}, Response: settingsResult{},
	}, {
		Pattern: "PUT " + route.Org + "/config", Handle: h.changeSettings, Allow: route.Superuser, Audit: "organization.settings",
		Flags:  route.Lenient,
		Doc:    "Updates the settings of an organization. Requires the superuser.",
		Params: changeSettingsParams{}, Request: map[string]string{}, Response: settingsResult{},
		Example: `{"usergrid.api.url.base": "https://api.example.com"}`,
	}, {
		Pattern: "GET " + route.Org + "/ratelimits", Handle: showRates, Needs: route.Registry,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc: "Returns the rate limits, in requests per second.", Response: route.Result[wire.Rates]{},
	}, {
		Pattern: "PUT " + route.Org + "/ratelimits", Handle: changeRates, Allow: route.Superuser, Audit: "ratelimits.update",
		Doc:     "Updates the rate limits. Omitted limits are unchanged, and 0 removes a limit. Only the superuser can change an organization's limits.",
		Request: ratesRequest{}, Response: route.Result[wire.Rates]{}, Example: someRates,
	}, {
		Pattern: "GET " + route.Org + "/tasks", Handle: organizationTasks,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc: "Lists the background tasks of an organization.", Response: route.List[taskResponse]{},
	}, {
		Pattern: "GET " + route.Member + "/feed", Aliases: []string{route.Admin + "/feed"}, Handle: h.adminFeed,
		Allow: route.Self, Audit: route.NotAudited,
		Doc:    "Lists the activities in an administrator's feed, newest first.",
		Params: route.PageParams{}, Response: activityList{},
	}, {
		Pattern: "POST " + route.Admin + "/orgs", Handle: h.createAdminOrganization, Allow: route.Self, Audit: "organization.create",
		Flags:   route.Lenient,
		Doc:     "Creates an organization whose first member is the administrator.",
		Request: route.Form(adminOrganizationRequest{}), Response: route.Result[directory.OrganizationObject]{},
		Example: `{"organization": "acme"}`,
	}}
}

// applicationRoutes returns the routes for applications.
func (h *Handlers) applicationRoutes() []route.Route {
	const someRates = `{"address": 20, "user": 10, "all": 2000}`
	return []route.Route{{
		Pattern: "GET /apps", Handle: listAllApplications, Allow: route.Superuser, Audit: route.NotAudited,
		Doc: "Lists all applications. Requires the superuser.", Params: deletedParams{}, Response: applicationList{},
	}, {
		Pattern: "GET " + route.Org + "/apps", Handle: listApplications,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc:    "Lists the applications of an organization.",
		Params: deletedParams{}, Response: route.Result[map[string]string]{},
	}, {
		Pattern: "POST " + route.Org + "/apps", Handle: h.createApplication, Flags: route.Lenient,
		Allow: route.Members | route.APIKeys, Audit: "application.create",
		Doc: "Creates an application.", Request: route.Form(applicationRequest{}), Response: createdApplication{},
		Example: `{"name": "shop", "access": "owner"}`,
	}, {
		Pattern: "GET " + route.App, Handle: showApplication, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc: "Returns an application.", Response: applicationResult{},
	}, {
		Pattern: "DELETE " + route.App, Handle: h.deleteApplication, Needs: route.Registry,
		Allow: route.Members | route.OrganizationKeys, Audit: "application.delete", Flags: route.MayPurge | route.Lenient,
		Doc:    "Deletes an application. It can be restored until its data is purged.",
		Params: deleteApplicationParams{}, Response: applicationResult{},
	}, {
		Pattern: "PUT " + route.Org + "/apps/{deleted}", Handle: h.restoreApplication, Flags: route.Lenient,
		Allow: route.Members | route.APIKeys, Audit: "application.restore",
		Doc:          "Restores a deleted application.",
		Placeholders: map[string]string{"deleted": "UUID of the deleted application"},
		Params:       restoreParams{}, Response: applicationResult{},
	}, {
		Pattern: "GET " + route.App + "/credentials", Handle: applicationCredentials, Needs: route.Registry,
		Allow: route.Members, Audit: "credentials.read",
		Doc: "Returns the client ID and secret of an application.", Response: credentialsResult{},
	}, {
		Pattern: "POST " + route.App + "/credentials", Handle: applicationCredentials, Flags: route.Lenient, Needs: route.Registry,
		Allow: route.Members, Audit: "credentials.rotate",
		Doc:      "Generates a new client secret for an application, and revokes the old secret and its tokens.",
		Response: credentialsResult{},
	}, {
		Pattern: "GET " + route.App + "/_size", Handle: h.applicationSize, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc: "Returns the total size of an application's entities, in bytes.", Response: sizeResult{},
	}, {
		Pattern: "GET " + route.App + "/collections/_size", Handle: h.collectionsSize, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc:      "Returns the total size of the entities in each collection, or in one collection, in bytes.",
		Response: sizeResult{},
	}, {
		Pattern: "GET " + route.App + "/{collection}/_size", Handle: h.collectionSize, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc:      "Returns the total size of the entities in each collection, or in one collection, in bytes.",
		Response: sizeResult{},
	}, {
		Pattern: "GET " + route.App + "/status", Handle: applicationStatus, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc:      "Reports whether an application is available, and whether guests or users have unrestricted access to it.",
		Response: statusResult{},
	}, {
		Pattern: "GET " + route.App + "/access", Handle: applicationAccess, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc:    "Returns an application's access mode, its individual grants and its collections without a read rule.",
		Params: route.CursorParams{}, Response: accessResult{},
	}, {
		Pattern: "PUT " + route.App + "/access", Handle: setAccess, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: "application.access",
		Doc:     "Sets the access mode of an application. With owner, the missing rules of existing collections are set, so that they deny users.",
		Request: route.Form(accessRequest{}), Response: accessResult{},
		Example: `{"access": "owner"}`,
	}, {
		Pattern: "GET " + route.App + "/ratelimits", Handle: showRates, Needs: route.Registry,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc: "Returns the rate limits, in requests per second.", Response: route.Result[wire.Rates]{},
	}, {
		Pattern: "PUT " + route.App + "/ratelimits", Handle: changeRates, Needs: route.Registry,
		Allow: route.Members | route.APIKeys, Audit: "ratelimits.update",
		Doc:     "Updates the rate limits. Omitted limits are unchanged, and 0 removes a limit. Only the superuser can change an organization's limits.",
		Request: ratesRequest{}, Response: route.Result[wire.Rates]{}, Example: someRates,
	}, {
		Pattern: "GET " + route.App + "/tasks", Handle: applicationTasks, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc: "Lists the background tasks of an application.", Response: route.List[taskResponse]{},
	}, {
		Pattern: "GET " + route.App + "/tasks/{task}", Handle: applicationTask, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc:      "Returns the progress of a task. Completed tasks are not retained.",
		Response: route.Result[taskResponse]{},
	}, {
		Pattern: "DELETE " + route.App + "/tasks/{task}", Handle: h.cancelTask, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: "task.cancel",
		Doc: "Cancels a task. Work that has already completed is not undone.", Response: route.Result[taskResponse]{},
	}, {
		Pattern: "GET " + route.InApp + "/credentials", Handle: applicationKeys, Allow: route.FullAccess, Audit: "credentials.read",
		Doc: "Returns the client ID and secret of the application.", Response: credentialsResult{},
	}, {
		Pattern: "POST " + route.InApp + "/credentials", Handle: applicationKeys, Flags: route.Lenient,
		Allow: route.FullAccess, Audit: "credentials.rotate",
		Doc: "Generates a new client secret for the application, and revokes the old secret and its tokens. A body with entity " +
			"properties is rejected.",
		Response: credentialsResult{},
	}}
}
