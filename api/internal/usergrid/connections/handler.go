package connections

import (
	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/inflect"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/storage"
)

// Handler implements [entities.Connections].
type Handler struct {
	// Dictionary handles a request for an entity's "permissions" or "rolenames" dictionary. The key
	// argument is the path segment after the dictionary name, and may be empty. Dictionary reads
	// what it needs from the view v and returns a function that completes the request. That
	// function is called after v is closed.
	Dictionary func(c *entities.Call, v *storage.View, o *Owner, name, key string) (func() (*wire.Response, error), error)
}

// AppendPathElements implements [entities.Connections].
func (*Handler) AppendPathElements(c *entities.Call, v *storage.View, elements []auth.PathElement, path, rest []string) ([]auth.PathElement, error) {
	return appendPathElements(c, v, elements, path, rest, nil)
}

// IsCustomVerb implements [entities.Connections].
func (*Handler) IsCustomVerb(c *entities.Call, word string) bool {
	if word == "" || checkVerb(word) != nil {
		return false
	}
	if entities.HiddenVerb(word) || casefold.Contains([]string{"connections", "connected", "connecting"}, word) {
		return false
	}
	return !declares(c, word)
}

// Connected implements [entities.Connections].
func (*Handler) Connected(c *entities.Call, v *storage.View, row *query.Row, queryReq *query.Request) (*query.Page, error) {
	steps, err := parseRelations(c, v, c.Type, c.Segments()[2:])
	if err != nil {
		return nil, err
	}
	r := &steps[0]
	listsByVerb := r.verb != "" && r.target == nil && !r.indexes
	if len(steps) > 1 || !listsByVerb {
		return nil, fault.New(fault.IllegalArgument, "expand: %.100q is not a connection verb", c.Segments()[3])
	}
	owner := ownerOf(row.Collection, &row.Entity, c.Type, c.Path)
	return runEdges(c, v, &owner, r, queryReq)
}

// prepareDictionary passes a request to h.Dictionary. It returns an error unless the path selects
// exactly one entity.
func (h *Handler) prepareDictionary(c *entities.Call, v *storage.View, owners []Owner, r *relation) (func() (*wire.Response, error), error) {
	switch {
	case len(owners) == 0:
		return nil, entities.NotFound()
	case len(owners) > 1:
		return nil, fault.New(fault.IllegalArgument, "request for %s must select exactly one entity (got %d)", r.dictionary, len(owners))
	}
	return h.Dictionary(c, v, &owners[0], r.dictionary, r.dictionaryKey)
}

// Serve implements [entities.Connections]. It resolves the path in a single view and performs any
// write after closing that view.
func (h *Handler) Serve(c *entities.Call) (resp *wire.Response, err error) {
	every, own, rest := c.Relation()
	var last *relation
	defer func() { err = explainNotFound(c, last, err) }()
	var change func() (*wire.Response, error)
	resolve := func(v *storage.View) error {
		owners, err := findSources(c, v, every, own)
		if err != nil {
			return err
		}
		owners, last, err = walk(c, v, owners, rest)
		if err != nil {
			return err
		}
		if last.dictionary != "" {
			change, err = h.prepareDictionary(c, v, owners, last)
			return err
		}
		switch {
		case c.DataOnly() && c.Req.Method() != "GET":
			return fault.New(fault.UnsupportedAction, "method must be GET for the file of a connected entity (got %s)", c.Req.Method())
		case c.WantsData() && !last.indexes:
			queryReq, err := c.BuildQuery(&entities.Params{Segment: last.params, URLQuery: c.Req}, entities.DefaultLimit)
			if err == nil {
				change, err = prepareConnectedFile(c, v, owners, last, &queryReq)
			}
			return err
		case c.Req.Method() == "GET":
			resp, err = getConnections(c, v, owners, last)
			return err
		}
		change, err = changeConnections(c, v, owners, last)
		return err
	}
	if c.Req.Method() == "GET" {
		if err := c.Read(resolve); err != nil {
			return resp, err
		}
		if change == nil {
			return resp, nil
		}
		return change()
	}
	if c.Req.Method() == "PUT" {
		// A PUT with a query needs the size of the body while the storage view is open. Read the
		// body first, so that a slow client cannot keep the view open.
		_, _ = c.Req.Body() // Any error is reported when the body is parsed.
	}
	if err := c.ReadLatest(resolve); err != nil {
		return nil, err
	}
	return change()
}

// Routes documents connections and the relations of the given kinds, which are operations of the
// data route.
func Routes(kinds []*entities.Kind) []route.Route {
	placeholders := map[string]string{
		"verb":  "name of the connection, such as `likes`",
		"other": "collection of the other entity",
	}
	all := []route.Route{{
		Pattern:      "GET " + entities.EntityPath + "/{verb}",
		Doc:          "Lists the targets of an entity's connections with the given verb.",
		Placeholders: placeholders,
		Params:       entities.ListParams{}, Response: entities.PageResponse{},
	}, {
		Pattern:      "GET " + entities.EntityPath + "/connecting/{verb}",
		Doc:          "Lists the sources of the connections to an entity with the given verb.",
		Placeholders: placeholders,
		Params:       entities.ListParams{}, Response: entities.PageResponse{},
	}, {
		Pattern: "POST " + entities.EntityPath + "/{verb}/{other}",
		Doc:     "Creates an entity and connects the first entity to it.", Placeholders: placeholders,
		Request: route.Object{}, Response: entities.CreatedResponse{}, Example: `{"price": 3}`,
	}, {
		Pattern: "POST " + entities.EntityPath + "/{verb}/{other}/{target}",
		Doc:     "Connects two entities with the given verb.", Placeholders: placeholders, Response: route.Entities{},
	}, {
		Pattern: "DELETE " + entities.EntityPath + "/{verb}/{other}/{target}",
		Doc:     "Deletes a connection.", Placeholders: placeholders, Response: route.Entities{},
	}}
	for _, k := range kinds {
		all = append(all, relationsOf(k)...)
	}
	return route.DataOperations(all)
}

// exampleMembers holds a valid new entity for each collection that has memberships.
var exampleMembers = map[string]string{
	"users":   `{"username": "bo"}`,
	"groups":  `{"path": "staff"}`,
	"roles":   `{"name": "editor"}`,
	"devices": `{"name": "phone"}`,
}

// relationsOf documents the memberships and lists of a built-in collection.
func relationsOf(k *entities.Kind) (all []route.Route) {
	describe := func(word string) (path, name string) {
		return k.EntityPath() + "/" + word, "the " + word + " of a " + inflect.Type(k.Collection)
	}
	for _, m := range k.Members {
		path, name := describe(m.Word)
		all = append(all, route.Route{
			Pattern: "GET " + path, Doc: "Lists " + name + ".",
			Params: entities.ListParams{}, Response: entities.PageResponse{},
		}, route.Route{
			Pattern: "POST " + path, Doc: "Creates an entity and adds it to " + name + ".",
			Request: route.Object{}, Response: entities.CreatedResponse{}, Example: exampleMembers[m.Collection],
		}, route.Route{
			Pattern: "POST " + path + "/{target}", Doc: "Adds an existing entity to " + name + ".",
			Response: route.Entities{},
		}, route.Route{
			Pattern: "DELETE " + path + "/{target}", Doc: "Removes an entity from " + name + ".",
			Response: route.Entities{},
		})
	}
	for _, l := range k.Lists {
		path, name := describe(l.Word)
		all = append(all, route.Route{
			Pattern: "GET " + path, Doc: "Lists " + name + ", newest first.",
			Params: entities.ListParams{}, Response: entities.PageResponse{},
		}, route.Route{
			Pattern: "POST " + path, Doc: "Adds an activity to " + name + ".",
			Request: activityRequest{}, Response: entities.CreatedResponse{},
			Example: `{"verb": "post", "content": "Hello", "actor": {"displayName": "Ann"}}`,
		})
	}
	for _, word := range k.Listings {
		path, name := describe(word)
		all = append(all, route.Route{
			Pattern: "GET " + path, Doc: "Lists " + name + ".",
			Params: entities.QueryParams{}, Response: entities.PageResponse{},
		})
	}
	return all
}
