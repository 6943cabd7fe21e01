package entities

import (
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
)

// CollectionPath and EntityPath start the paths of the data route's operations.
const (
	CollectionPath = route.InApp + "/{collection}"
	EntityPath     = CollectionPath + "/{entity}"
)

const rawUploadNote = " The response to an upload is empty unless the body is a multipart form."

// Routes returns the data route, and documents its operations on collections and entities. The
// handler checks permissions, because they depend on the entities that a path names.
func (h *Handlers) Routes() []route.Route {
	read := route.Route{
		Pattern: "GET,DELETE " + route.Data, Handle: func(c *route.Call) (*wire.Response, error) { return h.Handle(c.Req) },
		Allow: route.CheckedByHandler | route.AllClients, Audit: route.AuditedByHandler,
		Flags: route.AppTraffic | route.AllowStale | route.Cacheable | route.Conditional,
		Doc:   "Serves the collections, entities and connections of an application.", Response: route.Entities{},
	}
	write := read
	write.Pattern = "POST,PUT " + route.Data
	write.BodyBytes = route.LargeBody
	operations := entityOperations()
	for _, k := range h.order {
		if k.ServesData {
			operations = append(operations, route.Route{
				Pattern: "GET " + k.EntityPath() + "/" + DataWord, Flags: route.Download | route.Upload,
				Doc: "Downloads the entity's file.", Params: route.DownloadParams{}, Response: route.Media("*/*"),
			}, route.Route{
				Pattern: "POST " + k.EntityPath() + "/" + DataWord,
				Doc:     "Uploads the entity's file." + rawUploadNote,
				Params:  uploadParams{}, Request: uploadBody, Response: route.Entities{},
			})
		}
	}
	return append(route.DataOperations(operations), read, write)
}

// EntityPath returns the pattern of the path of one entity in the kind's collection.
func (k *Kind) EntityPath() string { return route.InApp + "/" + k.Collection + "/{entity}" }

// entityOperations documents the operations that every collection has.
func entityOperations() []route.Route {
	return []route.Route{{
		Pattern: "GET " + route.InApp + "/hello",
		Doc:     "Returns a greeting.", Response: route.AppResult[map[string]string]{},
	}, {
		Pattern: "GET " + CollectionPath,
		Doc:     "Lists entities, newest first. An aggregate query returns `rows` instead.",
		Params:  ListParams{}, Response: PageResponse{},
	}, {
		Pattern: "POST " + CollectionPath,
		Doc: "Creates an entity, or up to 1000 entities if the body is an array. Rejected array elements are reported in `errors`. " +
			"A multipart form also stores its part `file`; with `strict=true`, its part `properties` holds the entity as JSON.",
		Params: StrictParams{}, Request: createBody, Response: CreatedResponse{}, Example: `{"name": "milk", "price": 2.5}`,
	}, {
		Pattern: "PUT " + CollectionPath,
		Doc:     "Merges the body into each entity that matches the query when it is written, up to 1000 entities. Also requires the get permission.",
		Params:  QueryParams{}, Request: route.Object{}, Response: BulkResponse{}, Example: `{"price": 3}`,
	}, {
		Pattern: "DELETE " + CollectionPath,
		Doc: "Deletes one page of the entities that match the query. If `more` is true, repeat it with the last `cursor`, if any. Also " +
			"requires the get permission.",
		Params: QueryParams{}, Response: BulkResponse{},
	}, {
		Pattern: "GET " + EntityPath,
		Doc: "Returns an entity by UUID or name. `me` refers to the authenticated user. Send a header such as `Accept: image/*` to " +
			"download the entity's file.",
		Params: getParams{}, Response: route.Content{route.JSON: route.Entities{}, "application/octet-stream": route.File{}},
	}, {
		Pattern: "PUT " + EntityPath,
		Doc: "Merges the body into an entity, creating the entity if it does not exist. `null` removes a property. Without the get " +
			"permission, the response omits stored properties. A body that is not JSON uploads the entity's file." + rawUploadNote,
		Params: updateParams{}, Request: updateBody, Response: CreatedResponse{}, Example: `{"price": 3}`,
	}, {
		Pattern: "POST " + EntityPath,
		Doc:     "Returns an entity without modifying it, or stores its file if the body is an upload." + rawUploadNote,
		Params:  uploadParams{}, Request: updateBody, Response: route.Entities{},
	}, {
		Pattern: "DELETE " + EntityPath,
		Doc:     "Deletes an entity and its connections.", Params: deleteParams{}, Response: route.Entities{},
	}, {
		Pattern: "DELETE " + EntityPath + "/data",
		Doc:     "Deletes an entity's file but keeps the entity.", Response: route.Entities{},
	}}
}
