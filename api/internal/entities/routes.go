package collections

import (
	"slices"

	"github.com/trellisdb/trellis/api/internal/entities"
	"github.com/trellisdb/trellis/api/internal/inflect"
	"github.com/trellisdb/trellis/api/internal/wire"
)

const (
	appPath                 = wire.ApplicationPrefix
	collectionPath          = appPath + "/{collection}"
	entityPath              = collectionPath + "/{entity}"
	connectionPath          = entityPath + "/{verb}/{other}/{target}"
	listResponseExample     = `{"total": 1234} {"rows": [{}], "more": true}`
	exampleEntity           = `{"name": "milk", "price": 2.5}`
	settingsRequestExample  = `{"fields": "all", "indexes": [["category", "price desc"]], "rules": {"read": "owner = ${user}"}, "stamp": {"owner": "${user}"}, "schema": {"type": "object", "required": ["price"]}} {"fields": ["category", "price"]}`
	settingsResponseExample = `{"data": {"fields": "all", "indexes": [{"properties": ["category", "price desc"], "state": "ready", "entries": 300}], "rules": {"read": "owner = ${user}"}, "stamp": {"owner": "${user}"}, "schema": {"type": "object", "required": ["price"]}}}
		{"data": {"fields": ["category", "price"]}}`
)

// Query parameters for listing entities and for updating or deleting entities by query.
var (
	qlParam    = wire.Parameter{"ql", "select * where price < 3 order by price", "query that selects and sorts the entities"}
	pageParams = []wire.Parameter{
		qlParam,
		{"limit", "10", "maximum number of entities per page, up to 1000"},
		{"cursor", "LTc3…", "pagination cursor from the previous page"},
	}
	strictParam = wire.Parameter{"strict", "true", "if true, reject unknown parameters, invalid limits and text after the query"}
	expandParam = wire.Parameter{"expand", "author,comments:issue(limit 5)", "related entities to add under `metadata.expand`"}
	listParams  = append(slices.Clip(pageParams), strictParam, expandParam,
		wire.Parameter{"offset", "40", "number of entities to skip, up to 100000; ignored with a cursor"},
		wire.Parameter{"total", "true", "if true, return the number of matching entities in `total`"},
		wire.Parameter{"filter", "price < 3", "further condition; repeatable"},
		wire.Parameter{"reversed", "false", "if false, list the oldest entities first"},
		wire.Parameter{"start", "01a2b3c4-5e11-41e7-8000-0242ac110002", "UUID of the first entity to list"},
		wire.Parameter{"connections", "none", "connections to list in the metadata: all, in, out or none"},
		wire.Parameter{"explain", "false", "if true, return the query plan"},
	)
)

// Descriptions returns the API description of the paths below an application. These paths are not
// in the route table, because they consist of the names of collections, entities and connections.
func Descriptions(kinds []*entities.Kind) []wire.Description {
	all := []wire.Description{
		{Routes: []string{"GET " + appPath}, Doc: "Returns the application and its collections.", Data: true},
		{Routes: []string{"POST " + appPath}, Doc: "Returns the application without modifying it.", Data: true},
		{Routes: []string{"PUT " + appPath}, Doc: "Updates the application's properties.", Body: `{"title": "Our shop"}`, Data: true},
		{Routes: []string{"GET " + appPath + "/rolenames"}, Doc: "Lists the names and titles of the roles.", Response: `{"data": {"guest": {"name": "guest", "title": "Guest"}}}`, Data: true},
		{Routes: []string{"PUT " + appPath + "/resetroles", "POST " + appPath + "/resetroles"}, Doc: "Restores any missing default roles.", Data: true},

		{Routes: []string{"GET " + collectionPath}, Doc: "Lists entities, newest first. An aggregate query returns `rows` instead.", Query: listParams, Response: listResponseExample, Data: true},
		{Routes: []string{"POST " + collectionPath}, Doc: "Creates an entity, or up to 1000 entities if the body is an array. Rejected array elements are reported in `errors`. " +
			"A multipart form also stores its part `file`; with `strict=true`, its part `properties` holds the entity as JSON.", Body: exampleEntity, Data: true},
		{Routes: []string{"PUT " + collectionPath}, Doc: "Merges the body into each entity that matches the query when it is written, up to 1000 entities. Also requires the get permission.", Query: []wire.Parameter{qlParam, strictParam},
			Body: `{"price": 3}`, BodyRequired: true, Data: true},
		{Routes: []string{"DELETE " + collectionPath}, Doc: "Deletes one page of the entities that match the query. If `more` is true, repeat it with the last `cursor`, if any. Also requires the get permission.",
			Query: []wire.Parameter{qlParam, pageParams[1], pageParams[2], strictParam}, Response: `{"more": true}`, Data: true},

		{Routes: []string{"GET " + entityPath}, Doc: "Returns an entity by UUID or name. `me` refers to the authenticated user. Send a header such as `Accept: image/*` to download the entity's file.",
			Query: []wire.Parameter{expandParam, strictParam}, Data: true},
		{Routes: []string{"PUT " + entityPath}, Doc: "Merges the body into an entity, creating the entity if it does not exist. `null` removes a property. Without the get permission, the response omits stored properties.", Body: `{"price": 3}`, BodyRequired: true, Data: true},
		{Routes: []string{"POST " + entityPath}, Doc: "Returns an entity without modifying it.", Data: true},
		{Routes: []string{"DELETE " + entityPath}, Doc: "Deletes an entity and its connections.", Data: true},
		{Routes: []string{"DELETE " + entityPath + "/" + entities.DataWord}, Doc: "Deletes an entity's file but keeps the entity.", Data: true},

		{Routes: []string{"GET " + entityPath + "/{verb}"}, Doc: "Lists the targets of an entity's connections with the given verb. Prefix the verb with `connecting/` to list incoming connections.", Query: listParams, Response: listResponseExample, Data: true},
		{Routes: []string{"POST " + connectionPath}, Doc: "Connects two entities with the given verb.", Data: true},
		{Routes: []string{"DELETE " + connectionPath}, Doc: "Deletes a connection.", Data: true},

		{Routes: []string{"GET " + collectionPath + "/_settings"}, Doc: "Returns a collection's settings. Requires administrator access.", Response: settingsResponseExample, Data: true},
		{Routes: []string{"POST " + collectionPath + "/_settings", "PUT " + collectionPath + "/_settings"}, Doc: "Replaces the settings included in the body; `null` removes a setting. In an `owner` application, a missing rule defaults to `false`, and a missing `create` rule is copied from `update`. Requires administrator access.",
			Query: []wire.Parameter{{"replace_all", "false", "if true, also reset the index settings that the body omits"}}, Body: settingsRequestExample, BodyRequired: true,
			Response: settingsResponseExample + ` {"warnings": ["the rule create is missing and was copied from the rule update"]}`, Data: true},
		{Routes: []string{"DELETE " + collectionPath + "/_settings"}, Doc: "Removes a collection's index settings. The rules and schema are kept.", Data: true},
		{Routes: []string{"POST " + collectionPath + "/_rules/try"}, Doc: "Reports whether permissions and row-level rules would allow a given caller to make a request, without executing the request. If `settings` is given, its rules, stamp, defaults and protection are tested instead of the stored ones. Requires administrator access.", Body: `{"as": "ann", "method": "GET", "entity": "milk", "settings": {"rules": {"read": "owner = ${user}"}}}`, BodyRequired: true},
		{Routes: []string{"GET " + collectionPath + "/indexes"}, Doc: "Lists the indexed properties.", Query: pageParams[2:], Response: `{"data": ["name", "price"]}`, Data: true},
		{Routes: []string{"POST " + collectionPath + "/_reindex", "PUT " + collectionPath + "/_reindex", "GET " + collectionPath + "/_reindex"}, Doc: "Starts reindexing a collection, or returns the progress of the reindex job. Requires administrator access.",
			Response: `{"status": "STARTED", "collection": "items", "numberQueued": 0}`},
		{Routes: []string{"POST " + collectionPath + "/_clear"}, Doc: "Starts a background job that deletes all entities in a collection. Requires administrator access.", Response: `{"jobId": "01a2b3c4-5e11-41e7-8000-0242ac110002", "status": "STARTED"}`},
		{Routes: []string{"GET " + collectionPath + "/_clear/{job}"}, Doc: "Returns the progress of a job that clears a collection.", Response: `{"jobId": "01a2b3c4-5e11-41e7-8000-0242ac110002", "status": "COMPLETE"}`},
	}
	for _, k := range kinds {
		all = append(all, describeKind(k)...)
	}
	return all
}

// describeKind describes the additional routes that a built-in collection defines under the path of
// each of its entities.
func describeKind(k *entities.Kind) (all []wire.Description) {
	typeName := inflect.Type(k.Collection)
	owner := appPath + "/" + k.Collection + "/{entity}/"
	if k.ServesData {
		all = append(all, wire.Description{Routes: []string{"GET " + owner + entities.DataWord}, Doc: "Downloads the entity's file.", Content: "*/*"})
	}
	for _, m := range k.Members {
		path := owner + m.Word
		all = append(all, wire.Description{Routes: []string{"GET " + path}, Doc: "Lists the " + m.Word + " of a " + typeName + ".", Query: pageParams, Data: true},
			wire.Description{Routes: []string{"POST " + path}, Doc: "Creates an entity and adds it to the " + m.Word + " of a " + typeName + ".", Body: exampleEntity, Data: true},
			wire.Description{Routes: []string{"POST " + path + "/{target}"}, Doc: "Adds an existing entity to the " + m.Word + " of a " + typeName + ".", Data: true},
			wire.Description{Routes: []string{"DELETE " + path + "/{target}"}, Doc: "Removes an entity from the " + m.Word + " of a " + typeName + ".", Data: true})
	}
	for _, l := range k.Lists {
		all = append(all, wire.Description{Routes: []string{"GET " + owner + l.Word}, Doc: "Lists the " + l.Word + " of a " + typeName + ", newest first.", Query: pageParams, Data: true},
			wire.Description{Routes: []string{"POST " + owner + l.Word}, Doc: "Adds an activity to the " + l.Word + " of a " + typeName + ".", Body: `{"verb": "post", "content": "Hello"}`, Data: true})
	}
	for _, word := range slices.Sorted(slices.Values(k.Listings)) {
		all = append(all, wire.Description{Routes: []string{"GET " + owner + word}, Doc: "Lists the " + word + " of a " + typeName + ".", Query: pageParams[1:], Data: true})
	}
	for _, set := range k.Sets {
		if set.Segment == "permissions" {
			all = append(all, wire.Description{Routes: []string{"GET " + owner + set.Segment, "DELETE " + owner + set.Segment}, Doc: "Lists the permissions of a " + typeName + ", or removes a permission.",
				Query: []wire.Parameter{{"permission", "get,put:/items/*", "permission to remove"}}, Response: `{"data": ["get,put:/items/*"]}`, Data: true},
				wire.Description{Routes: []string{"POST " + owner + set.Segment}, Doc: "Adds a permission to a " + typeName + ".", Body: `{"permission": "get,put:/items/*"}`, BodyRequired: true, Data: true})
		}
	}
	return all
}
