package management

import (
	"slices"

	"github.com/trellisdb/trellis/api/internal/wire"
)

// Example JSON fragments and path patterns that several route descriptions share.
const (
	anID        = `"01a2b3c4-5e11-41e7-8000-0242ac110002"`
	aToken      = `{"access_token": "YWMt…", "expires_in": 604800, "user": ` + anAdmin + `}`
	anAdmin     = `{"uuid": ` + anID + `, "username": "ann", "name": "Ann", "email": "ann@example.com", "activated": true, "organizations": {"acme": ` + anOrg + `}}`
	anOrg       = `{"uuid": ` + anID + `, "name": "acme", "applications": {"acme/shop": ` + anID + `}}`
	someNames   = `{"data": {"acme/shop": ` + anID + `}}`
	credentials = `{"credentials": {"client_id": "b3U6…", "client_secret": "b3U6…"}}`
	aTask       = `{"uuid": ` + anID + `, "kind": "reindex", "state": "ready", "created": 1797634290000, "steps": 4, "done": 4000, "total": 9000, "cancellable": true}`
	someRates   = `{"address": 20, "user": 10, "all": 2000}`
	newPassword = `{"oldpassword": "secret", "newpassword": "a better one"}`
	aMember     = `{"username": "bo", "email": "bo@example.com", "name": "Bo", "password": "secret"}`
	anImport    = `{"uuid": ` + anID + `, "type": "import", "state": "STARTED", "created": 1797634290000, "files": 2}`
	anExport    = `{"uuid": ` + anID + `, "type": "export", "state": "STARTED", "created": 1797634290000, "target": "items.csv", "done": 4000, "total": 9000}`
	aFile       = `{"fileName": "items.ndjson", "state": "FINISHED", "size": 52100, "lines": 300, "importedEntityCount": 300, "failedLineCount": 0, "warnings": ["…"]}`
	storeBody   = `{"properties": {"storage_provider": "s3", "storage_info": {"bucket_location": "backups", "s3_access_id": "…", "s3_key": "…"}}}`
	aDeployment = `"number": 1, "deployed": 1700000000000, "functions": [{"name": "order", "kind": "mutation", "allow": "users", "args": {}, "cron": "0 3 * * *"}, ` +
		`{"name": "report", "kind": "query", "allow": ["staff"]}, {"name": "check", "kind": "before", "collection": "orders"}]`
	newWebhook = `{"url": "https://example.com/hook", "collection": "todos", "ql": "done = false", "maxChanges": 100, "headers": {"Authorization": "Bearer …"}}`
	aWebhook   = `{"uuid": ` + anID + `, "url": "https://example.com/hook", "collection": "todos", "ql": "done = false", "maxChanges": 100, "headerNames": ["Authorization"], "sizeLimit": 65536, ` +
		`"state": "active", "position": "AwEy…", "deliveries": 12, "failures": 0}`
	done          = `{"status": "ok"}`
	aBranding     = `{"displayName": "Todo", "returnUrl": "https://todo.example/", "templates": {"user-pin": {"subject": "Your PIN", "text": "It is ${pin}.", "html": "<p>It is ${pin}.</p>"}}}`
	page          = "text/html"
	ofUser        = "/management/users/{user}"
	ofMember      = "/management/orgs/{org}/users/{user}"
	ofAccount     = wire.ApplicationPrefix + "/users/{who}"
	apps, anApp   = "/management/orgs/{org}/apps", "/management/orgs/{org}/apps/{app}"
	system        = "/system"
	aRebuild      = system + "/index/rebuild"
	rebuildStatus = `{"jobId": ` + anID + `, "status": "COMPLETE", "numberProcessed": 300}`
)

// on returns every combination of the given methods and patterns, formatted as "METHOD pattern".
func on(methods []string, patterns ...string) (routes []string) {
	for _, pattern := range patterns {
		for _, method := range methods {
			routes = append(routes, method+" "+pattern)
		}
	}
	return routes
}

var get, post, put, remove, getOrPost, write = []string{"GET"}, []string{"POST"}, []string{"PUT"}, []string{"DELETE"}, []string{"GET", "POST"}, []string{"PUT", "POST"}

// Descriptions returns the API documentation for every route in this package.
func Descriptions() []wire.Description {
	linkToken := []wire.Parameter{{"token", "ZW0t…", "token from the link in the email"}}
	cursor := wire.Parameter{"cursor", "a1", "cursor returned with the previous page"}
	features := slices.Concat(accountDescriptions(linkToken), apiKeyDescriptions(), sessionDescriptions(), mfaDescriptions(),
		passwordlessDescriptions(), linkDescriptions(), siteDescriptions(), quotaDescriptions())
	return append(features, []wire.Description{
		{Routes: on(post, "/management/orgs"), Doc: "Creates an organization with its first administrator and a sandbox application. No authentication is required unless the operator has restricted registration.",
			Body: `{"organization": "acme", "username": "ann", "name": "Ann", "email": "ann@example.com", "password": "secret"}`, BodyRequired: true,
			Response: `{"status": "ok", "data": {"owner": ` + anAdmin + `, "organization": ` + anOrg + `}}`},
		{Routes: on(get, "/management/orgs"), Doc: "Lists all organizations. Requires the superuser.",
			Query: []wire.Parameter{{"limit", "10", "maximum number of organizations per page, up to 1000"}, cursor, {"deleted", "true", "list deleted organizations instead"}}, Response: `{"organizations": [` + anOrg + `], "count": 1}`},
		{Routes: on(get, "/management/orgs/{org}"), Doc: "Returns an organization with its applications and members.", Response: `{"organization": ` + anOrg + `}`},
		{Routes: on(put, "/management/orgs/{org}"), Doc: "Updates the properties of an organization.", Body: `{"passwordHistorySize": 3}`},
		{Routes: on(remove, "/management/orgs/{org}"), Doc: "Deletes an organization with all its applications. It can be restored until its data is purged.",
			Query: []wire.Parameter{{"confirm_organization_identifier", "acme", "name or UUID of the organization, as confirmation"}, {"purge", "false", "true to purge the data immediately, so that it cannot be restored; superuser only"}}, Response: `{"status": "ok", "data": {"uuid": ` + anID + `, "name": "acme"}}`},
		{Routes: on(post, "/management/orgs/{org}/restore"), Doc: "Restores a deleted organization with its applications, and generates a new client secret.",
			Response: `{"status": "ok", "data": {"uuid": ` + anID + `, "name": "acme"}}`},
		{Routes: on(get, "/management/orgs/{org}/feed"), Doc: "Lists the activities of an organization, newest first.", Query: []wire.Parameter{cursor}, Response: `{"status": "ok", "entities": [{"verb": "create"}]}`},
		{Routes: on(get, "/management/orgs/{org}/credentials"), Doc: "Returns the client ID and secret of an organization.", Response: credentials},
		{Routes: on(post, "/management/orgs/{org}/credentials"), Doc: "Generates a new client secret for an organization, and revokes the old secret and its tokens.", Response: credentials},
		{Routes: on(get, "/management/orgs/{org}/config"), Doc: "Returns the settings of an organization. Requires the superuser."},
		{Routes: on(put, "/management/orgs/{org}/config"), Doc: "Updates the settings of an organization. Requires the superuser.", Body: `{"usergrid.api.url.base": "https://api.example.com"}`, BodyRequired: true},
		{Routes: on(get, anApp+"/config"), Doc: "Returns the declarative configuration of an application, without defaults and secrets.", Response: `{"data": {"version": 1, "access": "owner"}, "etag": "1.mxtl1jdc"}`},
		{Routes: on(put, anApp+"/config"), Doc: "Makes an application match a configuration. Each change also has `from` and `to`, of any JSON type. Supports `If-Match`.",
			Body: `{"version": 1, "access": "owner", "collections": {"lists": {"rules": {"read": "true"}}}}`, BodyRequired: true,
			Query: []wire.Parameter{
				{"dryRun", "false", "if true, only validate the configuration and report the changes"},
				{"prune", "false", "if true, drop the collections, roles, providers and webhooks that the configuration omits"},
				{"allowDestructive", "false", "if true, allow changes that delete or expose data"},
			},
			Response: `{"data": {"changes": [{"path": "access", "destructive": false}], "unmanaged": ["roles.editor"], "warnings": []}}`},
		{Routes: on(remove, anApp+"/collections/{collection}"), Doc: "Drops a data collection with its entities, files and settings, in the background.", Query: []wire.Parameter{{"confirm", "lists", "name of the collection"}}},
		{Routes: on(get, "/management/orgs/{org}/ratelimits", anApp+"/ratelimits"), Doc: "Returns the rate limits, in requests per second.", Response: `{"data": ` + someRates + `}`},
		{Routes: on(put, "/management/orgs/{org}/ratelimits", anApp+"/ratelimits"), Doc: "Updates the rate limits. Omitted limits are unchanged, and 0 removes a limit. Only the superuser can change an organization's limits.",
			Body: someRates, BodyRequired: true, Response: `{"data": ` + someRates + `}`},
		{Routes: on(post, "/management/orgs/{org}/export"), Doc: "Exports all applications of an organization to an object store, in the background.", Body: storeBody, BodyRequired: true, Status: 202, Response: `{"Export Entity": ` + anID + `}`},
		{Routes: on(get, "/management/orgs/{org}/export/{job}"), Doc: "Returns the progress of an export.", Response: `{"uuid": ` + anID + `, "state": "FINISHED"}`},
		{Routes: on(get, "/management/orgs/{org}/export/{job}/files"), Doc: "Lists the files of an export.", Response: `{"entities": [` + aFile + `], "count": 1}`},
		{Routes: on(get, "/management/orgs/{org}/audit"), Doc: "Lists the audit events of an organization, newest first.", Query: auditParameters, Response: auditEvents},
		{Routes: on(get, system+"/audit"), Doc: "Lists the audit events of all organizations and of the cluster, newest first.", Query: auditParameters, Response: auditEvents},
		{Routes: on(get, "/management/orgs/{org}/tasks"), Doc: "Lists the background tasks of an organization.", Response: `{"data": [` + aTask + `], "count": 1}`},

		{Routes: on(get, "/apps"), Doc: "Lists all applications. Requires the superuser.", Response: `{"applications": {"acme/shop": ` + anID + `}}`},
		{Routes: on(get, apps), Doc: "Lists the applications of an organization.", Query: []wire.Parameter{{"deleted", "true", "list deleted applications that can be restored"}}, Response: someNames},
		{Routes: on(post, apps), Doc: "Creates an application.", Body: `{"name": "shop", "access": "owner"}`, BodyRequired: true, Response: someNames},
		{Routes: on(get, anApp), Doc: "Returns an application.", Response: `{"application": ` + anID + `, "organization": "acme", "applicationName": "shop"}`},
		{Routes: on(remove, anApp), Doc: "Deletes an application. It can be restored until its data is purged.",
			Query: []wire.Parameter{{"confirm_application_identifier", "shop", "name or UUID of the application, as confirmation"}, {"purge", "false", "true to purge the data immediately, even if the application is already deleted, so that it cannot be restored; superuser only"}}},
		{Routes: on(put, apps+"/{deleted}"), Doc: "Restores a deleted application."},
		{Routes: on(get, anApp+"/credentials"), Doc: "Returns the client ID and secret of an application.", Response: credentials},
		{Routes: on(post, anApp+"/credentials"), Doc: "Generates a new client secret for an application, and revokes the old secret and its tokens.", Response: credentials},
		{Routes: on(get, anApp+"/_size"), Doc: "Returns the total size of an application's entities, in bytes.", Response: `{"metadata": {"aggregation": {"size": {"application": 52100}}}}`},
		{Routes: on(get, anApp+"/collections/_size", anApp+"/{collection}/_size"), Doc: "Returns the total size of the entities in each collection, or in one collection, in bytes.", Response: `{"metadata": {"aggregation": {"size": {"items": 52100}}}}`},
		{Routes: on(get, anApp+"/status"), Doc: "Reports whether an application is available, and whether guests or users have unrestricted access to it.", Response: `{"status": "ok", "application": ` + anID + `, "open": ["users"], "warnings": ["…"]}`},
		{Routes: on(get, anApp+"/access"), Doc: "Returns an application's access mode, its individual grants and its collections without a read rule.", Query: []wire.Parameter{cursor}, Response: `{"status": "ok", "data": {"access": "owner", "open": ["users"], "unruled": ["items"]}, "warnings": ["…"]}`},
		{Routes: on(put, anApp+"/access"), Doc: "Sets the access mode of an application.", Body: `{"access": "owner"}`, BodyRequired: true, Response: `{"status": "ok", "data": {"access": "owner"}}`},
		{Routes: on(get, anApp+"/sia-provider"), Doc: "Lists the identity providers of an application, without their secrets.", Response: `{"data": {"google": {"active": true}}}`},
		{Routes: on(post, anApp+"/sia-provider"), Doc: "Configures an identity provider for an application.", Query: []wire.Parameter{{"provider_key", "google", "name of the provider"}},
			Body: `{"issuer": "https://accounts.google.com", "client_ids": ["1234.apps.googleusercontent.com"], "client_secret": "…"}`, BodyRequired: true, Response: `{"status": "ok", "data": {"google": {"active": true}}}`},
		{Routes: on(remove, anApp+"/sia-provider"), Doc: "Removes an identity provider.", Query: []wire.Parameter{{"provider_key", "google", "name of the provider"}}, Response: done},
		{Routes: on(get, anApp+"/branding"), Doc: "Returns the display name, return URL and email templates of an application.", Response: `{"data": ` + aBranding + `}`},
		{Routes: on(put, anApp+"/branding"), Doc: "Replaces the display name, return URL and email templates of an application. Omitted settings are removed.",
			Body: aBranding, BodyRequired: true, Response: `{"data": ` + aBranding + `}`},
		{Routes: on(post, anApp+"/import"), Doc: "Imports up to 10000 lines of newline-delimited JSON. Use `trellis import` for files of any length.",
			Query:    []wire.Parameter{{"part", "entities", "`entities` or `edges`; lines of other kinds are skipped"}, {"replace", "true", "replace existing entities"}},
			Body:     `{"uuid": ` + anID + `, "type": "item", "name": "milk"}`,
			Response: `{"status": "ok", "data": {"imported": 300, "existing": 0, "linked": 0, "failed": 1, "errors": [{"line": 17, "error": "json_parse", "error_description": "…"}]}}`},
		{Routes: on(post, anApp+"/export", anApp+"/collection/{collection}/export"), Doc: "Exports an application, or one collection, to an object store, in the background.", Body: storeBody, BodyRequired: true, Status: 202, Response: `{"Export Entity": ` + anID + `}`},
		{Routes: on(get, anApp+"/imports"), Doc: "Lists the imports of an application.", Response: `{"entities": [` + anImport + `], "count": 1}`},
		{Routes: on(post, anApp+"/imports"), Doc: "Imports files from an object store, in the background. If the body has `collection`, `format` (csv or json) and `size` instead of `properties`, the import waits for a file upload. " +
			"For CSV, `encoding`, `separator` and `decimal` override the detected format, and `\"typed\": false` disables type inference.", Body: storeBody, BodyRequired: true, Response: `{"entities": [` + anImport + `]}`},
		{Routes: on(put, anApp+"/imports/{job}/data"), Doc: "Uploads the file of an import, or a chunk of that file. The import starts when the last byte is received.",
			Query: []wire.Parameter{{"offset", "0", "byte offset of the chunk within the file"}}, Body: `{"name": "milk"}`, Response: `{"entities": [` + anImport + `]}`},
		{Routes: on(post, anApp+"/exports"), Doc: "Exports the results of a query to a CSV or JSON Lines file, in the background. If `decimal` is a comma, a CSV file has semicolons and decimal commas.",
			Body: `{"collection": "items", "format": "csv", "ql": "price < 4"}`, BodyRequired: true, Response: `{"entities": [` + anExport + `]}`},
		{Routes: on(get, anApp+"/exports", anApp+"/exports/{job}"), Doc: "Returns the progress of collection exports.", Response: `{"entities": [` + anExport + `], "count": 1}`},
		{Routes: on(get, anApp+"/exports/{job}/data"), Doc: "Downloads the file of an export. The file is available for one day after the export finishes.", Content: "text/csv"},
		{Routes: on(remove, anApp+"/exports/{job}"), Doc: "Deletes an export and its file.", Response: done},
		{Routes: on(get, anApp+"/imports/{job}"), Doc: "Returns the progress of an import.", Response: `{"entities": [` + anImport + `]}`},
		{Routes: on(get, anApp+"/imports/{job}/files", anApp+"/imports/{job}/files/{file}"), Doc: "Returns the files of an import and their results.", Response: `{"entities": [` + aFile + `], "count": 1}`},
		{Routes: on(get, anApp+"/imports/{job}/files/{file}/errors"), Doc: "Lists the lines of a file that were not imported.", Response: `{"count": 1}`},
		{Routes: on(get, anApp+"/tasks"), Doc: "Lists the background tasks of an application.", Response: `{"data": [` + aTask + `], "count": 1, "more": false}`},
		{Routes: on(get, anApp+"/tasks/{task}"), Doc: "Returns the progress of a task. Completed tasks are not retained.", Response: `{"data": ` + aTask + `}`},
		{Routes: on(remove, anApp+"/tasks/{task}"), Doc: "Cancels a task. Work that has already completed is not undone.", Response: `{"data": ` + aTask + `}`},

		{Routes: on(get, anApp+"/functions"), Doc: "Returns the deployed functions of an application, with their code.", Response: `{"data": {` + aDeployment + `, "code": "…", "sourceMap": "…"}}`},
		{Routes: on(put, anApp+"/functions"), Doc: "Deploys functions. The code is one ES module that imports only `trellis`. It atomically replaces the previous deployment.",
			Body: `{"code": "import { query } from 'trellis'; export const hello = query(() => 'Hello')", "sourceMap": ""}`, BodyRequired: true, Response: `{"data": {` + aDeployment + `}}`},
		{Routes: on(remove, anApp+"/functions"), Doc: "Deletes the deployed functions of an application.", Response: `{"data": {"number": 2}}`},
		{Routes: on(get, anApp+"/functions/calls"), Doc: "Lists the queued and failed function calls. The function of an email is `_email`.",
			Query: []wire.Parameter{
				{"state", "failed", "return only the calls in this state: waiting, retrying or failed"},
				{"limit", "100", "maximum number of calls, from 1 to 1000"},
				{"cursor", "", "cursor of the previous page"},
			},
			Response: `{"data": [{"id": ` + anID + `, "function": "sendReceipt", "state": "retrying", "due": 1700000000000, "attempts": 1, "lastError": "…"}], "cursor": "…"}`},
		{Routes: on(post, anApp+"/functions/calls/{call}/retry"), Doc: "Runs a retrying or failed call now. A failed call gets all of its attempts again.", Response: `{"data": {"id": ` + anID + `}}`},
		{Routes: on(remove, anApp+"/functions/calls/{call}"), Doc: "Deletes a call. Deleting the queued call of a cron schedule skips that time.", Response: `{"data": {"id": ` + anID + `}}`},
		{Routes: on(get, anApp+"/functions/secrets"), Doc: "Lists the names of the secrets of an application's functions.", Response: `{"data": ["STRIPE"]}`},
		{Routes: on(put, anApp+"/functions/secrets/{name}"), Doc: "Sets a secret for actions and endpoints. Its value is never returned.", Body: `{"value": "whsec_…"}`, BodyRequired: true},
		{Routes: on(remove, anApp+"/functions/secrets/{name}"), Doc: "Deletes a function secret."},
		{Routes: on(get, anApp+"/functions/logs"), Doc: "Lists recent function runs on all nodes, oldest first. `unreachable` lists the nodes that did not respond.",
			Query: []wire.Parameter{
				{"function", "order", "return only the runs of this function"},
				{"since", "1700000000000", "return the oldest runs that ended at or after this time, instead of the newest runs"},
				{"limit", "100", "maximum number of runs, from 1 to 1000"},
			},
			Response: `{"data": [{"id": ` + anID + `, "time": 1700000000000, "node": "node-1", "function": "order", "kind": "mutation", "caller": "user:ana", "outcome": "failed", "durationMs": 1.5, ` +
				`"attempts": 1, "error": "Error: …", "stack": "at order (index.ts:3:9)", "console": [{"level": "log", "text": "…"}]}], "unreachable": ["node-2"]}`},
		{Routes: on(get, anApp+"/webhooks"), Doc: "Lists the webhooks of an application. A webhook posts the changes in a collection to a URL.", Response: `{"data": [` + aWebhook + `], "count": 1}`},
		{Routes: on(post, anApp+"/webhooks"), Doc: "Creates a webhook. The response contains the signing secret, which cannot be retrieved later. The values of `headers` are never returned.", Body: newWebhook, BodyRequired: true,
			Response: `{"data": {"uuid": ` + anID + `, "url": "https://example.com/hook", "collection": "todos", "ql": "done = false", "state": "active", "secret": "whsec_…"}}`},
		{Routes: on(get, anApp+"/webhooks/{webhook}"), Doc: "Returns the settings and delivery status of a webhook.", Response: `{"data": ` + aWebhook + `}`},
		{Routes: on(put, anApp+"/webhooks/{webhook}"), Doc: "Updates, pauses or resumes a webhook, or sets the position after which delivery continues. A failed webhook is retried. " +
			"If the webhook has custom headers, a request that changes `url` must also set `headers`.",
			Body: `{"paused": false, "since": "AwEy…", "url": "https://example.com/hook", "maxChanges": 100, "headers": {"Authorization": "Bearer …"}} {"headers": null}`, BodyRequired: true, Response: `{"data": ` + aWebhook + `}`},
		{Routes: on(remove, anApp+"/webhooks/{webhook}"), Doc: "Deletes a webhook.", Response: `{"data": ` + aWebhook + `}`},
		{Routes: on(post, anApp+"/webhooks/{webhook}/secret"), Doc: "Generates a new signing secret for a webhook. For one day, messages are also signed with the previous secret.", Response: `{"data": {"uuid": ` + anID + `, "secret": "whsec_…"}}`},

		{Routes: on(put, system+"/database/setup", system+"/database/bootstrap"), Doc: "Has no effect, because the database is set up when a cluster first starts. Provided for Usergrid installers.", Response: done},
		{Routes: on([]string{"GET", "PUT"}, system+"/superuser/setup"), Doc: "Has no effect, because a node sets up the superuser when it starts. Provided for Usergrid installers.", Response: done},
		{Routes: append(on(get, system+"/migrate/status", system+"/migrate/count"), on(put, system+"/migrate/set", system+"/migrate/run", system+"/migrate/run/{plugin}")...),
			Doc: "Reports that no migration is needed.", Response: done},
		{Routes: on(get, system+"/queue/size"), Doc: "Always returns 0, because indexes are updated atomically with the data.", Response: `{"data": {"queueDepth": 0}}`},
		{Routes: on(post, aRebuild, aRebuild+"/management", aRebuild+"/{application}", aRebuild+"/{application}/{collection}"),
			Doc: "Reindexes entities that were indexed under earlier settings, in the background.", Response: rebuildStatus},
		{Routes: on(get, aRebuild+"/{job}"), Doc: "Returns the progress of an index rebuild.", Response: rebuildStatus},
		{Routes: on(remove, system+"/applications/{application}"), Doc: "Deletes the entities of all collections of an application, in the background.",
			Query: []wire.Parameter{{"confirmApplicationName", "shop", "name of the application, as confirmation"}}, Response: `{"data": {"jobId": ` + anID + `, "status": "STARTED"}}`},
		{Routes: on(get, system+"/applications/{application}/job/{job}"), Doc: "Returns the progress of deleting an application's entities.", Response: `{"data": {"jobId": ` + anID + `, "status": "COMPLETE"}}`},
		{Routes: on(post, system+"/connection/dedup/{application}"), Doc: "Reports that there are no duplicate connections."},
	}...)
}

// accountDescriptions returns the API documentation for the account and credential routes.
func accountDescriptions(linkToken []wire.Parameter) []wire.Description {
	grant := []wire.Parameter{{"grant_type", "password", "`password`, `mfa`, `client_credentials` or `authorization_code`; application users can also use `pin`"},
		{"username", "ann", "username or email address"}, {"password", "secret", "password; prefer sending it in the request body"}, {"ttl", "86400000", "token lifetime, in milliseconds"}}
	signIn := `{"grant_type": "password", "username": "ann", "password": "secret", "ttl": 86400000}`
	authorize := []wire.Parameter{{"response_type", "code", "`code`"}, {"client_id", "b3U6…", "client ID of the application"}, {"redirect_uri", "https://app.example.com/back", "URL to which the browser is redirected"},
		{"state", "x7", "opaque value that is returned unchanged"}}
	return []wire.Description{
		{Routes: on(getOrPost, "/management/token"), Doc: "Signs in an administrator or a client. GET takes the parameters from the query string.", Query: grant, Body: signIn, Response: aToken},
		{Routes: on(getOrPost, "/management/me"), Doc: "Returns the calling administrator and a new token. POST signs in.", Query: grant[:2], Body: signIn, Response: aToken},
		{Routes: on(getOrPost, wire.ApplicationPrefix+"/token"), Doc: "Signs in an application user or a client. GET takes the parameters from the query string.", Query: grant, Body: signIn,
			Response: `{"access_token": "YWMt…", "expires_in": 604800, "user": {"uuid": ` + anID + `, "type": "user", "username": "ann"}}`},
		{Routes: on(get, ofAccount+"/token"), Doc: "Issues a new token for the calling user.", Query: []wire.Parameter{grant[3]},
			Response: `{"access_token": "YWMt…", "expires_in": 604800, "user": {"uuid": ` + anID + `}}`},
		{Routes: on(get, "/management/authorize", wire.ApplicationPrefix+"/authorize"), Doc: "Serves the OAuth sign-in page.", Query: authorize, Content: page},
		{Routes: on(post, "/management/authorize", wire.ApplicationPrefix+"/authorize"), Doc: "Processes the sign-in form and redirects the browser with an authorization code.", Query: authorize, Content: page},
		{Routes: on(get, wire.ApplicationPrefix+"/authorize/{provider}"), Doc: "Handles the redirect from an identity provider.", Query: []wire.Parameter{{"code", "4/0A…", "authorization code issued by the provider"}, authorize[3]}, Content: page},
		{Routes: on(post, wire.ApplicationPrefix+"/authorize/{provider}"), Doc: "Receives the form_post response of an identity provider, and redirects the browser to the GET route.", Content: page},
		{Routes: on(get, "/management/tokendetails", "/management/externaltoken"), Doc: "Not supported. Tokens are opaque, and external tokens are accepted only through identity providers."},
		{Routes: on(get, wire.ApplicationPrefix+"/credentials"), Doc: "Returns the client ID and secret of the application.", Response: credentials},
		{Routes: on(post, wire.ApplicationPrefix+"/credentials"), Doc: "Generates a new client secret for the application, and revokes the old secret and its tokens. A body with entity properties is rejected.", Response: credentials},
		{Routes: on(get, wire.ApplicationPrefix+"/export"), Doc: "Downloads all data of the application as newline-delimited JSON, or only the entities of one collection.",
			Query: []wire.Parameter{
				{"collection", "items", "export only this collection"}, {"format", "csv", "ndjson for an export that can be imported; json or csv for only the entities of the collection"},
				{"connections", "true", "with collection and the format ndjson or zip, also export the connections and memberships from and to the collection"},
				{"ql", "price < 4", "query that selects the entities to export"}, {"decimal", ".", "decimal mark of a CSV file; a comma also selects semicolons as separators"},
			}, Content: "application/x-ndjson"},
		{Routes: on(getOrPost, wire.ApplicationPrefix+"/auth/{service}"), Doc: "Signs in a user with a token from an identity provider, and creates the account if it does not exist.", Query: []wire.Parameter{{"access_token", "ya29…", "token issued by the provider"}},
			Body: `{"id_token": "eyJ…"}`, Response: `{"access_token": "YWMt…", "expires_in": 604800, "user": {"uuid": ` + anID + `}}`},

		{Routes: on(post, "/management/users"), Doc: "Creates an administrator. No authentication is required unless the operator has restricted registration.", Body: aMember, BodyRequired: true, Response: `{"status": "ok", "data": {"user": ` + anAdmin + `}}`},
		{Routes: on(get, ofUser, ofMember), Doc: "Returns an administrator.", Response: `{"status": "ok", "data": ` + anAdmin + `}`},
		{Routes: on(put, ofUser), Doc: "Updates the account of an administrator.", Body: `{"name": "Ann", "email": "ann@example.com"}`, BodyRequired: true},
		{Routes: on(get, "/management/orgs/{org}/users"), Doc: "Lists the members of an organization.", Query: []wire.Parameter{{"invited", "true", "list pending invitations instead"}}, Response: `{"data": [` + anAdmin + `]}`},
		{Routes: on(post, "/management/orgs/{org}/users"), Doc: "Creates an administrator as a member of an organization, or sends an invitation if the account already exists.", Body: aMember, BodyRequired: true,
			Response: `{"status": "ok", "data": {"user": {"email": "bo@example.com", "invited": true}}}`},
		{Routes: on(put, ofMember, ofUser+"/orgs/{org}"), Doc: "Invites an administrator to an organization, or accepts the caller's own invitation."},
		{Routes: on(remove, ofMember, ofUser+"/orgs/{org}"), Doc: "Removes a membership or an invitation."},
		{Routes: on(get, ofUser+"/orgs"), Doc: "Lists the organizations of an administrator.", Query: []wire.Parameter{{"invited", "true", "list the organizations that have invited the administrator"}, {"deleted", "true", "list deleted organizations instead"}}, Response: `{"data": {"acme": ` + anID + `}}`},
		{Routes: on(post, ofUser+"/orgs"), Doc: "Creates an organization whose first member is the administrator.", Body: `{"organization": "acme"}`, BodyRequired: true, Response: `{"data": ` + anOrg + `}`},
		{Routes: on(get, ofUser+"/feed", ofMember+"/feed"), Doc: "Lists the activities in an administrator's feed, newest first.", Response: `{"status": "ok", "entities": [{"verb": "create"}]}`},
		{Routes: on(write, ofUser+"/password", ofMember+"/password"), Doc: "Changes a password.", Body: newPassword, BodyRequired: true},
		{Routes: on(write, ofUser+"/revoketokens", ofMember+"/revoketokens", ofAccount+"/revoketokens"), Doc: "Revokes all tokens of an account."},
		{Routes: on(write, ofUser+"/revoketoken", ofMember+"/revoketoken", ofAccount+"/revoketoken"), Doc: "Revokes one token.", Query: []wire.Parameter{{"token", "YWMt…", "token to revoke"}}},
		{Routes: on(put, ofAccount+"/password"), Doc: "Changes the password of a user.", Body: newPassword, BodyRequired: true},
		{Routes: on(post, ofAccount+"/setpin"), Doc: "Sets the PIN of a user.", Body: `{"pin": "1234", "password": "secret"}`},
		{Routes: on(post, ofAccount+"/sendpin"), Doc: "Sends a user's PIN to that user by email."},
		{Routes: on(post, ofAccount+"/deactivate"), Doc: "Deactivates a user and revokes the user's tokens."},
		{Routes: on([]string{"GET", "PUT"}, ofAccount+"/credentials"), Doc: "Exports or imports a user's password hash. Requires the superuser.", Response: `{"credentials": {}}`},
		{Routes: on(get, "/management/users/resetpw", "/management/orgs/{org}/users/resetpw", wire.ApplicationPrefix+"/users/resetpw"), Doc: "Serves the page for requesting a password reset email.", Content: page},
		{Routes: on(post, "/management/users/resetpw", "/management/orgs/{org}/users/resetpw", wire.ApplicationPrefix+"/users/resetpw"), Doc: "Sends a password reset email. The response is the same whether or not the account exists.", Body: `{"email": "ann@example.com"}`},
		{Routes: on(get, ofUser+"/resetpw", ofMember+"/resetpw", ofAccount+"/resetpw"), Doc: "Serves the page linked from a password reset email.", Query: linkToken, Content: page},
		{Routes: on(post, ofUser+"/resetpw", ofMember+"/resetpw", ofAccount+"/resetpw"), Doc: "Sets a new password, using the token from a password reset email.", Body: `{"token": "ZW0t…", "password1": "a better one", "password2": "a better one"}`},
		{Routes: on(get, ofUser+"/activate", ofMember+"/activate", ofAccount+"/activate", "/management/orgs/{org}/activate"), Doc: "Activates an account or an organization, given the token from the activation email.", Query: linkToken, Content: page},
		{Routes: on(get, ofUser+"/confirm", ofMember+"/confirm", ofAccount+"/confirm", "/management/orgs/{org}/confirm"), Doc: "Confirms an email address, given the token from the confirmation email.", Query: linkToken, Content: page},
		{Routes: on(get, ofUser+"/_activate", ofAccount+"/_activate", "/management/orgs/{org}/_activate"), Doc: "Serves the form linked from an activation email, and changes nothing.", Query: linkToken, Content: page},
		{Routes: on(post, ofUser+"/_activate", ofAccount+"/_activate", "/management/orgs/{org}/_activate"), Doc: "Submits the form that activates an account or an organization.", Body: `{"token": "ZW0t…"}`},
		{Routes: on(get, ofUser+"/_confirm", ofAccount+"/_confirm"), Doc: "Serves the form linked from a confirmation email, and changes nothing.", Query: linkToken, Content: page},
		{Routes: on(post, ofUser+"/_confirm", ofAccount+"/_confirm"), Doc: "Submits the form that confirms an email address. With the optional `password`, it also proves the address.", Body: `{"token": "ZW0t…", "password": "secret"}`},
		{Routes: on(get, ofUser+"/reactivate", ofMember+"/reactivate", ofAccount+"/reactivate", "/management/orgs/{org}/reactivate"), Doc: "Resends the activation or confirmation email."},
	}
}
