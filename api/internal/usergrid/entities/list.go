package entities

import (
	"context"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// ServeList handles a GET of a collection. It returns a page of the entities that the query
// selects.
func ServeList(c *Call, p *Params) (*wire.Response, error) {
	queryReq, err := c.BuildListQuery(p, DefaultLimit)
	if err != nil {
		return nil, err
	}
	resp := c.Req.Entities(c.Path)
	if len(c.Segments()) == 1 {
		resp.Counted()
	}
	if p.Is("analyzeOnly", "true") {
		return AnalyzeQuery(resp, queryReq.Query), nil
	}
	if err := c.ApplyFilter(&queryReq); err != nil {
		return nil, err
	}
	if c.WantsData() {
		return serveQueryFile(c, &queryReq)
	}
	err = c.Read(func(v *storage.View) error {
		if queryReq.From, err = c.Source(v, c.Type); err != nil {
			return err
		}
		if err := c.checkKnown(v); err != nil {
			return err
		}
		if id, ok := entity.ParseID(p.First("start")); ok {
			if e, found, err := c.Find(v, &command.Target{ID: id}); err != nil {
				return err
			} else if found {
				queryReq.Start = e.Seq
			}
		}
		if c.Kind.Orderer != nil {
			if err := c.Kind.Orderer.OrderQuery(c, v, &queryReq); err != nil {
				return err
			}
		}
		_, err := c.Fetch(v, &Read{Request: &queryReq, Type: c.Type, Expand: c.Req.QueryAll("expand"), Response: resp, Path: c.Path})
		return err
	})
	return resp, err
}

// Source returns the collection of type typ as a query source. If the collection does not exist,
// the ID of the result is 0.
func (c *Call) Source(v *storage.View, typ *schema.Type) (query.Collection, error) {
	id, _, err := storage.ReadCollectionID(v, c.Req.App.Number, typ.Collection)
	return SourceOf(id, typ), err
}

// SourceOf returns the query source for the collection with the given ID and type.
func SourceOf(id entity.CollectionID, typ *schema.Type) query.Collection {
	s := query.Collection{ID: id, Name: typ.Collection, Type: typ.Name, Properties: typ}
	if len(typ.Aliases) > 0 {
		s.Alias = typ.Aliases[0]
	}
	return s
}

// TypeOf returns the type of the collection with the given ID, or nil if the collection does not
// exist.
func (c *Call) TypeOf(v *storage.View, id entity.CollectionID) (*schema.Type, error) {
	name, ok, err := storage.CollectionName(v, c.Req.App.Number, id)
	if err != nil || !ok {
		return nil, err
	}
	return c.TypeNamed(name)
}

// WritePage adds the result of a query on the call's collection to a response. If memory is low, it
// adds only some of the rows, along with a cursor for the rest. For that to work, page must be the
// unmodified result of [Call.Run].
func (c *Call) WritePage(v *storage.View, resp *wire.Response, queryReq *query.Request, page *query.Page) error {
	_, err := c.Fetch(v, &Read{Request: queryReq, Run: func() (*query.Page, error) { return page, nil }, Response: resp, Path: c.Path})
	return err
}

// Run runs a query that returns only the entities that the client may read.
//
// The page is charged to the request, and Run waits if memory is low, unless [Call.NewPageWriter]
// has prepared the query. Pages add up, unless [query.Request.Transient] is set.
func (c *Call) Run(v *storage.View, queryReq *query.Request) (*query.Page, error) {
	queryReq.For = c.Viewer()
	queryReq.Owner = c.Req.App
	queryReq.Inner = c.Reader().InnerSource
	hide, err := c.mustHideOrphans(v)
	if err != nil {
		return nil, err
	}
	queryReq.HideOrphans = hide
	return c.handlers.parts.Engine.Run(c.queryContext(), v, queryReq)
}

func (c *Call) queryContext() context.Context {
	if c.directCtx != nil {
		return c.directCtx
	}
	return c.Req.Context()
}

// AnyInnerSource implements [query.InnerSource] for a query whose permissions have been checked.
func AnyInnerSource(name string) (query.Collection, bool, error) {
	typ, err := schema.Of(name)
	if err != nil {
		return query.Collection{}, false, err
	}
	return SourceOf(0, typ.AsData()), true, nil
}
