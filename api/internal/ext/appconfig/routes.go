package appconfig

import (
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/storage/entity"
)

// Routes returns the routes that read configurations, report access and drop collections.
func (s *Service) Routes() []route.Route {
	return []route.Route{{
		Pattern: "GET " + route.App + "/config", Handle: s.showConfig, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc:      "Returns the declarative configuration of an application, without defaults and secrets.",
		Response: documentResult{},
	}, {
		Pattern: "GET " + route.App + "/access-report", Handle: s.showAccess, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc: "Reports how many of each collection's oldest 100 and newest 100 entities a guest and a new user can read, update and delete. " +
			"It omits collections that are empty or cannot have rules.",
		Response: accessResult{},
	}, {
		Pattern: "DELETE " + route.App + "/collections/{collection}", Handle: s.dropCollection, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: "collection.drop",
		Doc:    "Drops a data collection with its entities, files and settings, in the background.",
		Params: dropParams{}, Response: dropResult{},
	}}
}

// showConfig returns the declarative configuration of an application.
func (s *Service) showConfig(c *route.Call) (*wire.Response, error) {
	doc, etag, err := s.Read(c.Req, c.App)
	if err != nil {
		return nil, err
	}
	resp := wire.Management("get application configuration").Field("data", doc).Field("etag", etag.String())
	return resp.Versioned(&entity.Entity{Rev: etag.Rev, Modified: etag.Modified}), nil
}

// showAccess returns the access report for the active settings.
func (s *Service) showAccess(c *route.Call) (*wire.Response, error) {
	if err := c.InitializeApp(); err != nil {
		return nil, err
	}
	report, err := s.ReportAccess(c.Req, c.App.Number, &AccessChange{})
	if err != nil {
		return nil, err
	}
	return wire.Management("get access report").Field("data", report.Rows).Field("warnings", append([]string{}, report.Warnings...)), nil
}

// dropCollection starts a task that deletes a data collection with its entities and settings.
func (s *Service) dropCollection(c *route.Call) (*wire.Response, error) {
	name := c.Segment("collection")
	if c.Req.Query("confirm") != name {
		return nil, invalid("parameter confirm must repeat the name of the collection; nothing was changed")
	}
	renames, err := cluster.Renames(c.Req.Context(), s.Cluster, c.App.Number)
	if err != nil {
		return nil, err
	}
	typ, err := schema.Lookup(name, renames)
	if err == nil {
		err = s.Drop(c.Req.Context(), c.App, typ, c.Apply)
	}
	if err != nil {
		return nil, err
	}
	return wire.Management("drop collection").Field("status", "ok").Field("collection", typ.Collection), nil
}
