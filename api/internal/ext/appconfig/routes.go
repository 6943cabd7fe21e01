package appconfig

import (
	"cmp"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/storage/entity"
)

// Routes returns the routes that read and apply configurations.
func (s *Service) Routes() []route.Route {
	return []route.Route{{
		Pattern: "GET " + route.App + "/config", Handle: s.showConfig, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc:      "Returns the declarative configuration of an application, without defaults and secrets.",
		Response: documentResult{},
	}, {
		Pattern: "PUT " + route.App + "/config", Handle: s.applyConfig, Needs: route.AppData, BodyBytes: route.LargeBody,
		Allow: route.Members | route.APIKeys, Audit: "application.apply", Flags: route.Conditional,
		Doc:    "Makes an application match a configuration. Each change also has `from` and `to`, of any JSON type. Supports `If-Match`.",
		Params: applyParams{}, Request: Document{}, Response: route.Result[Result]{},
		Example: `{"version": 1, "access": "owner", "collections": {"lists": {"rules": {"read": "true"}}}}`,
	}, {
		Pattern: "DELETE " + route.App + "/collections/{collection}", Handle: s.dropCollection, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: "collection.drop",
		Doc:    "Drops a data collection with its entities, files and settings, in the background.",
		Params: dropParams{}, Response: dropResult{},
	}, {
		Pattern: "PUT " + route.App + "/deploy-lock", Handle: acquireLock, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited, Flags: route.OpaqueBody,
		Doc:    "Acquires or renews the deployment lock for 30 seconds. Returns 409 if another deployment holds it. The lock is advisory, so it does not block other requests.",
		Params: acquireParams{}, Response: route.Envelope{},
	}, {
		Pattern: "DELETE " + route.App + "/deploy-lock", Handle: releaseLock, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited, Flags: route.OpaqueBody,
		Doc:    "Releases the deployment lock if the given deployment holds it.",
		Params: lockParams{}, Response: route.Envelope{},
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

// applyConfig makes an application match the configuration in the request body.
func (s *Service) applyConfig(c *route.Call) (*wire.Response, error) {
	o := Options{By: cmp.Or(c.Req.Principal.Email, "generic credentials")}
	flags := map[string]*bool{"dryRun": &o.DryRun, "prune": &o.Prune, "allowDestructive": &o.AllowDestructive}
	params := entities.Params{URLQuery: c.Req}
	for _, name := range c.Req.QueryNames() { // A misspelled dryRun must not apply the changes.
		switch value := strings.ToLower(c.Req.Query(name)); {
		case name == "cursor":
			o.Cursor = c.Req.Query(name)
		case flags[name] == nil && params.Neutral(name):
		case flags[name] == nil:
			return nil, invalid("unknown parameter %.100q; must be dryRun, cursor, prune or allowDestructive", name)
		case value != "true" && value != "false":
			return nil, invalid("parameter %s must be true or false", name)
		default:
			*flags[name] = value == "true"
		}
	}
	if o.Cursor != "" && !o.DryRun {
		return nil, invalid("parameter cursor requires dryRun=true")
	}
	err := c.Req.LimitBody(MaxBytes)
	if err == nil {
		o.Condition, err = c.Req.Condition()
	}
	if err != nil {
		return nil, err
	}
	c.Req.MarkConditionHandled()
	text, err := c.Req.JSON()
	if err != nil {
		return nil, err
	}
	result, err := s.Apply(c.Req, c.App, text, o)
	if err != nil {
		return nil, err
	}
	paths := make([]string, len(result.Changes))
	for i, change := range result.Changes {
		paths[i] = change.Path
	}
	if c.Req.Audit.Detail = strings.Join(paths, " "); o.DryRun || len(paths) == 0 {
		c.Req.Audit.Action = ""
	}
	return wire.Management("put application configuration").Field("data", result), nil
}

// dropCollection starts a task that deletes a data collection with its entities and settings.
func (s *Service) dropCollection(c *route.Call) (*wire.Response, error) {
	name := c.Segment("collection")
	if c.Req.Query("confirm") != name {
		return nil, invalid("parameter confirm must repeat the name of the collection; nothing was changed")
	}
	typ, err := schema.Of(name)
	if err == nil {
		err = s.Drop(c.Req.Context(), c.App, typ, c.Apply)
	}
	if err != nil {
		return nil, err
	}
	return wire.Management("drop collection").Field("status", "ok").Field("collection", typ.Collection), nil
}
