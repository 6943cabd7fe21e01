package management

import (
	"slices"

	"github.com/trellisdb/trellis/api/internal/accounts"
	"github.com/trellisdb/trellis/api/internal/route"
)

const exampleCredentials = `{"credentials": {"client_id": "b3U6…", "client_secret": "b3U6…"}}`

// Routes returns the routes that manage organizations and applications.
func (h *Handlers) Routes() []route.Route {
	return slices.Concat(h.organizationRoutes(), h.applicationRoutes(), systemRoutes())
}

// organizationRoutes returns the routes for organizations.
func (h *Handlers) organizationRoutes() []route.Route {
	const aTask = `{"uuid": ` + route.ExampleID + `, "kind": "reindex", "state": "ready", "created": 1797634290000, "steps": 4, "done": 4000, "total": 9000, "cancellable": true}`
	const someRates = `{"address": 20, "user": 10, "all": 2000}`
	cursor := route.Parameter{"cursor", "a1", "cursor returned with the previous page"}
	return []route.Route{{
		Pattern: "POST /management/orgs", Handle: h.createOrganization, Allow: route.Public, Audit: "organization.create",
		Doc: "Creates an organization with its first administrator and a sandbox application. No authentication is required unless the " +
			"operator has restricted registration.",
		Example: `{"organization": "acme", "username": "ann", "name": "Ann", "email": "ann@example.com", "password": "secret"}`, BodyRequired: true,
		Response: `{"status": "ok", "data": {"owner": ` + accounts.ExampleAdmin + `, "organization": ` + accounts.ExampleOrganization + `}}`,
	}, {
		Pattern: "GET /management/orgs", Handle: listOrganizations, Allow: route.Superuser, Audit: route.NotAudited,
		Doc: "Lists all organizations. Requires the superuser.",
		Query: []route.Parameter{
			{"limit", "10", "maximum number of organizations per page, up to 1000"},
			cursor,
			{"deleted", "true", "list deleted organizations instead"},
		},
		Response: `{"organizations": [` + accounts.ExampleOrganization + `], "count": 1}`,
	}, {
		Pattern: "GET " + route.Org, Handle: showOrganization,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited, Flags: route.OrgMayBeInactive,
		Doc: "Returns an organization with its applications and members.", Response: `{"organization": ` + accounts.ExampleOrganization + `}`,
	}, {
		Pattern: "PUT " + route.Org, Handle: h.updateOrganization, Allow: route.Members, Audit: "organization.update",
		Doc: "Updates the properties of an organization.", Example: `{"passwordHistorySize": 3}`,
	}, {
		Pattern: "DELETE " + route.Org, Handle: h.deleteOrganization,
		Allow: route.Members, Audit: "organization.delete", Flags: route.OrgMayBeInactive,
		Doc: "Deletes an organization with all its applications. It can be restored until its data is purged.",
		Query: []route.Parameter{
			{"confirm_organization_identifier", "acme", "name or UUID of the organization, as confirmation"},
			{"purge", "false", "true to purge the data immediately, so that it cannot be restored; superuser only"},
		},
		Response: `{"status": "ok", "data": {"uuid": ` + route.ExampleID + `, "name": "acme"}}`,
	}, {
		Pattern: "POST " + route.Org + "/restore", Handle: h.restoreOrganization,
		Allow: route.Members, Audit: "organization.restore", Flags: route.OrgMayBeInactive | route.OrgMayBeDeleted,
		Doc:      "Restores a deleted organization with its applications, and generates a new client secret.",
		Response: `{"status": "ok", "data": {"uuid": ` + route.ExampleID + `, "name": "acme"}}`,
	}, {
		Pattern: "GET " + route.Org + "/feed", Handle: h.organizationFeed,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc: "Lists the activities of an organization, newest first.", Query: []route.Parameter{cursor},
		Response: `{"status": "ok", "entities": [{"verb": "create"}]}`,
	}, {
		Pattern: "GET " + route.Org + "/credentials", Handle: organizationCredentials,
		Allow: route.Members, Audit: "credentials.read",
		Doc: "Returns the client ID and secret of an organization.", Response: exampleCredentials,
	}, {
		Pattern: "POST " + route.Org + "/credentials", Handle: organizationCredentials,
		Allow: route.Members, Audit: "credentials.rotate",
		Doc: "Generates a new client secret for an organization, and revokes the old secret and its tokens.", Response: exampleCredentials,
	}, {
		Pattern: "GET " + route.Org + "/config", Handle: h.showSettings, Allow: route.Superuser, Audit: route.NotAudited,
		Doc: "Returns the settings of an organization. Requires the superuser.",
	}, {
		Pattern: "PUT " + route.Org + "/config", Handle: h.changeSettings, Allow: route.Superuser, Audit: "organization.settings",
		Doc:     "Updates the settings of an organization. Requires the superuser.",
		Example: `{"usergrid.api.url.base": "https://api.example.com"}`, BodyRequired: true,
	}, {
		Pattern: "GET " + route.Org + "/ratelimits", Handle: showRates, Needs: route.Registry,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc: "Returns the rate limits, in requests per second.", Response: `{"data": ` + someRates + `}`,
	}, {
		Pattern: "PUT " + route.Org + "/ratelimits", Handle: changeRates, Allow: route.Superuser, Audit: "ratelimits.update",
		Doc:     "Updates the rate limits. Omitted limits are unchanged, and 0 removes a limit. Only the superuser can change an organization's limits.",
		Example: someRates, BodyRequired: true, Response: `{"data": ` + someRates + `}`,
	}, {
		Pattern: "GET " + route.Org + "/tasks", Handle: organizationTasks,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc: "Lists the background tasks of an organization.", Response: `{"data": [` + aTask + `], "count": 1}`,
	}, {
		Pattern: "GET " + route.Member + "/feed", Aliases: []string{route.Admin + "/feed"}, Handle: h.adminFeed,
		Allow: route.Self, Audit: route.NotAudited,
		Doc:      "Lists the activities in an administrator's feed, newest first.",
		Response: `{"status": "ok", "entities": [{"verb": "create"}]}`,
	}, {
		Pattern: "POST " + route.Admin + "/orgs", Handle: h.createAdminOrganization, Allow: route.Self, Audit: "organization.create",
		Doc:     "Creates an organization whose first member is the administrator.",
		Example: `{"organization": "acme"}`, BodyRequired: true, Response: `{"data": ` + accounts.ExampleOrganization + `}`,
	}}
}

// applicationRoutes returns the routes for applications.
func (h *Handlers) applicationRoutes() []route.Route {
	const someNames = `{"data": {"acme/shop": ` + route.ExampleID + `}}`
	const aTask = `{"uuid": ` + route.ExampleID + `, "kind": "reindex", "state": "ready", "created": 1797634290000, "steps": 4, "done": 4000, "total": 9000, "cancellable": true}`
	const someRates = `{"address": 20, "user": 10, "all": 2000}`
	cursor := route.Parameter{"cursor", "a1", "cursor returned with the previous page"}
	return []route.Route{{
		Pattern: "GET /apps", Handle: listAllApplications, Allow: route.Superuser, Audit: route.NotAudited,
		Doc: "Lists all applications. Requires the superuser.", Response: `{"applications": {"acme/shop": ` + route.ExampleID + `}}`,
	}, {
		Pattern: "GET " + route.Org + "/apps", Handle: listApplications,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc:   "Lists the applications of an organization.",
		Query: []route.Parameter{{"deleted", "true", "list deleted applications that can be restored"}}, Response: someNames,
	}, {
		Pattern: "POST " + route.Org + "/apps", Handle: h.createApplication,
		Allow: route.Members | route.APIKeys, Audit: "application.create",
		Doc: "Creates an application.", Example: `{"name": "shop", "access": "owner"}`, BodyRequired: true, Response: someNames,
	}, {
		Pattern: "GET " + route.App, Handle: showApplication, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc: "Returns an application.", Response: `{"application": ` + route.ExampleID + `, "organization": "acme", "applicationName": "shop"}`,
	}, {
		Pattern: "DELETE " + route.App, Handle: h.deleteApplication, Needs: route.Registry,
		Allow: route.Members | route.OrganizationKeys, Audit: "application.delete", Flags: route.MayPurge,
		Doc: "Deletes an application. It can be restored until its data is purged.",
		Query: []route.Parameter{
			{"confirm_application_identifier", "shop", "name or UUID of the application, as confirmation"},
			{"purge", "false", "true to purge the data immediately, even if the application is already deleted, so that it cannot be restored; superuser only"},
		},
	}, {
		Pattern: "PUT " + route.Org + "/apps/{deleted}", Handle: h.restoreApplication,
		Allow: route.Members | route.APIKeys, Audit: "application.restore",
		Doc:          "Restores a deleted application.",
		Placeholders: map[string]string{"deleted": "UUID of the deleted application"},
	}, {
		Pattern: "GET " + route.App + "/credentials", Handle: applicationCredentials, Needs: route.Registry,
		Allow: route.Members, Audit: "credentials.read",
		Doc: "Returns the client ID and secret of an application.", Response: exampleCredentials,
	}, {
		Pattern: "POST " + route.App + "/credentials", Handle: applicationCredentials, Needs: route.Registry,
		Allow: route.Members, Audit: "credentials.rotate",
		Doc: "Generates a new client secret for an application, and revokes the old secret and its tokens.", Response: exampleCredentials,
	}, {
		Pattern: "GET " + route.App + "/_size", Handle: h.applicationSize, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc:      "Returns the total size of an application's entities, in bytes.",
		Response: `{"metadata": {"aggregation": {"size": {"application": 52100}}}}`,
	}, {
		Pattern: "GET " + route.App + "/collections/_size", Handle: h.collectionsSize, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc:      "Returns the total size of the entities in each collection, or in one collection, in bytes.",
		Response: `{"metadata": {"aggregation": {"size": {"items": 52100}}}}`,
	}, {
		Pattern: "GET " + route.App + "/{collection}/_size", Handle: h.collectionSize, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc:      "Returns the total size of the entities in each collection, or in one collection, in bytes.",
		Response: `{"metadata": {"aggregation": {"size": {"items": 52100}}}}`,
	}, {
		Pattern: "GET " + route.App + "/status", Handle: applicationStatus, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc:      "Reports whether an application is available, and whether guests or users have unrestricted access to it.",
		Response: `{"status": "ok", "application": ` + route.ExampleID + `, "open": ["users"], "warnings": ["…"]}`,
	}, {
		Pattern: "GET " + route.App + "/access", Handle: applicationAccess, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc:      "Returns an application's access mode, its individual grants and its collections without a read rule.",
		Query:    []route.Parameter{cursor},
		Response: `{"status": "ok", "data": {"access": "owner", "open": ["users"], "unruled": ["items"]}, "warnings": ["…"]}`,
	}, {
		Pattern: "PUT " + route.App + "/access", Handle: setAccess, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: "application.access",
		Doc: "Sets the access mode of an application.", Example: `{"access": "owner"}`, BodyRequired: true,
		Response: `{"status": "ok", "data": {"access": "owner"}}`,
	}, {
		Pattern: "GET " + route.App + "/ratelimits", Handle: showRates, Needs: route.Registry,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc: "Returns the rate limits, in requests per second.", Response: `{"data": ` + someRates + `}`,
	}, {
		Pattern: "PUT " + route.App + "/ratelimits", Handle: changeRates, Needs: route.Registry,
		Allow: route.Members | route.APIKeys, Audit: "ratelimits.update",
		Doc:     "Updates the rate limits. Omitted limits are unchanged, and 0 removes a limit. Only the superuser can change an organization's limits.",
		Example: someRates, BodyRequired: true, Response: `{"data": ` + someRates + `}`,
	}, {
		Pattern: "GET " + route.App + "/tasks", Handle: applicationTasks, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc: "Lists the background tasks of an application.", Response: `{"data": [` + aTask + `], "count": 1, "more": false}`,
	}, {
		Pattern: "GET " + route.App + "/tasks/{task}", Handle: applicationTask, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc: "Returns the progress of a task. Completed tasks are not retained.", Response: `{"data": ` + aTask + `}`,
	}, {
		Pattern: "DELETE " + route.App + "/tasks/{task}", Handle: h.cancelTask, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: "task.cancel",
		Doc: "Cancels a task. Work that has already completed is not undone.", Response: `{"data": ` + aTask + `}`,
	}, {
		Pattern: "GET " + route.InApp + "/credentials", Handle: applicationKeys, Allow: route.FullAccess, Audit: "credentials.read",
		Doc: "Returns the client ID and secret of the application.", Response: exampleCredentials,
	}, {
		Pattern: "POST " + route.InApp + "/credentials", Handle: applicationKeys,
		Allow: route.FullAccess, Audit: "credentials.rotate",
		Doc: "Generates a new client secret for the application, and revokes the old secret and its tokens. A body with entity " +
			"properties is rejected.",
		Response: exampleCredentials,
	}}
}
