package management

import (
	"cmp"
	"strings"

	"github.com/trellisdb/trellis/api/internal/appconfig"
	"github.com/trellisdb/trellis/api/internal/entities"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/storage/entity"
)

func (c *call) configService() *appconfig.Service {
	return &appconfig.Service{Cluster: c.Parts.Cluster, Directory: c.dir, Accounts: c.Accounts, Webhooks: c.Webhooks, Schemas: c.Schemas}
}

// showConfig returns the declarative configuration of an application.
func (c *call) showConfig() (*wire.Response, error) {
	doc, etag, err := c.configService().Read(c.Req, c.app)
	if err != nil {
		return nil, err
	}
	resp := wire.Management("get application configuration").Field("data", doc).Field("etag", etag.String())
	return resp.Versioned(&entity.Entity{Rev: etag.Rev, Modified: etag.Modified}), nil
}

// applyConfig makes an application match the configuration in the request body.
func (c *call) applyConfig() (*wire.Response, error) {
	o := appconfig.Options{By: cmp.Or(c.Req.Principal.Email, "generic credentials")}
	flags := map[string]*bool{"dryRun": &o.DryRun, "prune": &o.Prune, "allowDestructive": &o.AllowDestructive}
	params := entities.Params{URLQuery: c.Req}
	for _, name := range c.Req.QueryNames() { // A misspelled dryRun must not apply the changes.
		switch value := strings.ToLower(c.Req.Query(name)); {
		case flags[name] == nil && params.Neutral(name):
		case flags[name] == nil:
			return nil, illegalArgument("unknown parameter %.100q; must be dryRun, prune or allowDestructive", name)
		case value != "true" && value != "false":
			return nil, illegalArgument("parameter %s must be true or false", name)
		default:
			*flags[name] = value == "true"
		}
	}
	err := c.Req.LimitBody(appconfig.MaxBytes)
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
	result, err := c.configService().Apply(c.Req, c.app, text, o)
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
func (c *call) dropCollection() (*wire.Response, error) {
	name := c.segment("collection")
	if c.Req.Query("confirm") != name {
		return nil, illegalArgument("parameter confirm must repeat the name of the collection; nothing was changed")
	}
	typ, err := schema.Of(name)
	if err == nil {
		err = c.configService().Drop(c.Req.Context(), c.app, typ, c.proposeInApp)
	}
	if err != nil {
		return nil, err
	}
	return wire.Management("drop collection").Field("status", "ok").Field("collection", typ.Collection), nil
}
