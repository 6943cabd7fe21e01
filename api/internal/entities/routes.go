package entities

import (
	"slices"

	"github.com/trellisdb/trellis/api/internal/route"
	"github.com/trellisdb/trellis/api/internal/wire"
)

// CollectionPath and EntityPath start the paths of the data route's operations.
const (
	CollectionPath = route.InApp + "/{collection}"
	EntityPath     = CollectionPath + "/{entity}"
)

// ExampleEntity and ExampleList are JSON examples for the documentation of operations.
const (
	ExampleEntity = `{"name": "milk", "price": 2.5}`
	ExampleList   = `{"total": 1234} {"rows": [{}], "more": true}`
)

// Query parameters for listing entities and for updating or deleting entities by query.
var (
	qlParam        = route.Parameter{"ql", "select * where price < 3 order by price", "query that selects and sorts the entities"}
	PageParameters = []route.Parameter{
		qlParam,
		{"limit", "10", "maximum number of entities per page, up to 1000"},
		{"cursor", "LTc3…", "pagination cursor from the previous page"},
	}
	strictParam    = route.Parameter{"strict", "true", "if true, reject unknown parameters, invalid limits and text after the query"}
	expandParam    = route.Parameter{"expand", "author,comments:issue(limit 5)", "related entities to add under `metadata.expand`"}
	ListParameters = append(slices.Clip(PageParameters), strictParam, expandParam,
		route.Parameter{"offset", "40", "number of entities to skip, up to 100000; ignored with a cursor"},
		route.Parameter{"total", "true", "if true, return the number of matching entities in `total`"},
		route.Parameter{"filter", "price < 3", "further condition; repeatable"},
		route.Parameter{"reversed", "false", "if false, list the oldest entities first"},
		route.Parameter{"start", "01a2b3c4-5e11-41e7-8000-0242ac110002", "UUID of the first entity to list"},
		route.Parameter{"connections", "none", "connections to list in the metadata: all, in, out or none"},
		route.Parameter{"explain", "false", "if true, return the query plan"},
	)
)

// Routes returns the data route, and documents its operations on collections and entities. The
// handler checks permissions, because they depend on the entities that a path names.
func (h *Handlers) Routes() []route.Route {
	read := route.Route{
		Pattern: "GET,DELETE " + route.Data, Handle: func(c *route.Call) (*wire.Response, error) { return h.Handle(c.Req) },
		Allow: route.CheckedByHandler | route.AllClients, Audit: route.AuditedByHandler,
		Flags: route.AppTraffic | route.AllowStale | route.Cacheable | route.Conditional,
		Doc:   "Serves the collections, entities and connections of an application.",
	}
	write := read
	write.Pattern, write.BodyBytes = "POST,PUT "+route.Data, route.LargeBody
	operations := entityOperations()
	for _, k := range h.order {
		if k.ServesData {
			operations = append(operations, route.Route{
				Pattern: "GET " + k.EntityPath() + "/" + DataWord, Flags: route.Download | route.Upload,
				Doc: "Downloads the entity's file.", Content: "*/*",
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
		Pattern: "GET " + CollectionPath,
		Doc:     "Lists entities, newest first. An aggregate query returns `rows` instead.", Query: ListParameters,
		Response: ExampleList, Entities: true,
	}, {
		Pattern: "POST " + CollectionPath,
		Doc: "Creates an entity, or up to 1000 entities if the body is an array. Rejected array elements are reported in `errors`. " +
			"A multipart form also stores its part `file`; with `strict=true`, its part `properties` holds the entity as JSON.",
		Example: ExampleEntity, Entities: true,
	}, {
		Pattern: "PUT " + CollectionPath,
		Doc:     "Merges the body into each entity that matches the query when it is written, up to 1000 entities. Also requires the get permission.",
		Query:   []route.Parameter{qlParam, strictParam}, Example: `{"price": 3}`, BodyRequired: true, Entities: true,
	}, {
		Pattern: "DELETE " + CollectionPath,
		Doc: "Deletes one page of the entities that match the query. If `more` is true, repeat it with the last `cursor`, if any. Also " +
			"requires the get permission.",
		Query: []route.Parameter{qlParam, PageParameters[1], PageParameters[2], strictParam}, Response: `{"more": true}`, Entities: true,
	}, {
		Pattern: "GET " + EntityPath,
		Doc: "Returns an entity by UUID or name. `me` refers to the authenticated user. Send a header such as `Accept: image/*` to " +
			"download the entity's file.",
		Query: []route.Parameter{expandParam, strictParam}, Entities: true,
	}, {
		Pattern: "PUT " + EntityPath,
		Doc: "Merges the body into an entity, creating the entity if it does not exist. `null` removes a property. Without the get " +
			"permission, the response omits stored properties.",
		Example: `{"price": 3}`, BodyRequired: true, Entities: true,
	}, {
		Pattern: "POST " + EntityPath,
		Doc:     "Returns an entity without modifying it.", Entities: true,
	}, {
		Pattern: "DELETE " + EntityPath,
		Doc:     "Deletes an entity and its connections.", Entities: true,
	}, {
		Pattern: "DELETE " + EntityPath + "/data",
		Doc:     "Deletes an entity's file but keeps the entity.", Entities: true,
	}}
}
