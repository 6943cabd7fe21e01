package deployments

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/appconfig"
	"github.com/trellisdb/trellis/api/internal/ext/functions"
	"github.com/trellisdb/trellis/api/internal/usergrid/collections"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

func (s *service) routes() []route.Route {
	const waits = " If stored entities must be migrated or checked, the request waits for a build of at most 1,000 entities, and returns " +
		"its failure as 409 with the deployment in `data`. A larger build returns the state `building`."
	placeholders := map[string]string{"deployment": "ID of the deployment"}
	return []route.Route{{
		Pattern: "POST " + route.App + "/deployments", Handle: s.create, Needs: route.AppData, BodyBytes: route.LargeBody,
		Allow: route.Members | route.APIKeys, Audit: "application.deploy", Flags: route.Conditional | route.OpaqueBody,
		Doc:    "Deploys a configuration, functions and a site release together. Omitted parts stay as they are." + waits,
		Params: deployParams{}, Request: deploymentRequest{}, Response: route.Result[deploymentResult]{},
		Example: `{"config": {"version": 1, "access": "owner", "collections": {"lists": {"rules": {"read": "true"}}}}}`,
	}, {
		Pattern: "GET " + route.App + "/deployments", Handle: list, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc: "Lists the last 20 deployments, newest first.", Response: deploymentList{},
	}, {
		Pattern: "GET " + route.App + "/deployments/{deployment}", Handle: s.show, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc: "Returns a deployment with its progress and violations.", Placeholders: placeholders, Response: route.Result[deployment]{},
	}, {
		Pattern: "DELETE " + route.App + "/deployments/{deployment}", Handle: s.cancel, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: "application.deploy.cancel", Flags: route.OpaqueBody,
		Doc: "Cancels a deployment that is building, which makes it fail.", Placeholders: placeholders, Response: route.Result[deployment]{},
	}, {
		Pattern: "PUT " + route.App + "/config", Handle: s.putConfig, Needs: route.AppData, BodyBytes: route.LargeBody,
		Allow: route.Members | route.APIKeys, Audit: "application.apply", Flags: route.Conditional,
		Doc:    "Deploys only a configuration. Each change also has `from` and `to`, of any JSON type." + waits,
		Params: deployParams{}, Request: appconfig.Document{}, Response: route.Result[deploymentResult]{},
		Example: `{"version": 1, "access": "owner", "collections": {"lists": {"rules": {"read": "true"}}}}`,
	}, {
		Pattern: "PUT " + route.App + "/functions", Handle: s.putFunctions, Needs: route.AppData, BodyBytes: route.LargeBody,
		Allow: route.Members | route.APIKeys, Audit: "functions.deploy", Flags: route.OpaqueBody,
		Doc:    "Deploys only functions. The code is one ES module that imports only `trellis`." + waits,
		Params: functions.ConfirmationParams{}, Request: functions.Source{}, Response: route.Result[functionsResult]{},
		Example: `{"code": "import { query } from 'trellis'; export const hello = query(() => 'Hello')", "sourceMap": ""}`,
	}, {
		Pattern: "PUT " + route.App + "/site", Handle: s.putSite, Needs: route.AppData, BodyBytes: route.LargeBody,
		Allow: route.Members | route.APIKeys, Audit: "site.deploy", Flags: route.Upload,
		Doc: "Deploys only a static site. The body is a tar archive, optionally compressed with gzip. " +
			"If `_headers` or `_redirects` has an invalid or unsupported rule, the request fails with the line number.",
		Request: route.Media("application/x-tar", "application/gzip"), Response: route.Result[siteResult]{},
	}}
}

func invalid(format string, args ...any) error {
	return fault.New(fault.IllegalArgument, format, args...)
}

// readOptions sets the options of p from the parameters and headers of its request.
func (p *plan) readOptions() (err error) {
	flags := map[string]*bool{"dryRun": &p.op.DryRun, "prune": &p.options.Prune, "allowDestructive": &p.op.AllowDestructive, "allowWidening": &p.allowWidening}
	params := entities.Params{URLQuery: p.req}
	for _, name := range p.req.QueryNames() { // A misspelled dryRun must not apply the changes.
		switch value := strings.ToLower(p.req.Query(name)); {
		case flags[name] == nil && params.Neutral(name):
		case flags[name] == nil:
			return invalid("unknown parameter %.100q; must be dryRun, prune, allowDestructive or allowWidening", name)
		case value != "true" && value != "false":
			return invalid("parameter %s must be true or false", name)
		default:
			*flags[name] = value == "true"
		}
	}
	p.options.Condition, err = p.req.Condition()
	p.req.MarkConditionHandled()
	return err
}

// parts holds the JSON of the parts of a deployment. Each is nil if it stays as it is.
type parts struct{ config, functions, site []byte }

func parseParts(body []byte) (in parts, err error) {
	if jsontext.First(body) != '{' {
		return in, fault.New(fault.JSONMapping, "deployment must be a JSON object")
	}
	fields := map[string]*[]byte{"config": &in.config, "functions": &in.functions, "site": &in.site}
	for m := range jsontext.Members(body) {
		if err := fault.CheckKnown("key", m.Name(), "config", "functions", "site"); err != nil {
			return in, err
		}
		if *fields[m.Name()] != nil {
			return in, invalid("duplicate key %s", m.Name())
		}
		*fields[m.Name()] = m.Value
	}
	if in.config == nil && in.functions == nil && in.site == nil {
		return in, invalid("deployment must have config, functions or site")
	}
	return in, nil
}

func (s *service) create(c *route.Call) (*wire.Response, error) {
	var in parts
	resp, err := s.deployParts(c, "create deployment", func(body []byte) (_ parts, err error) {
		in, err = parseParts(body)
		return in, err
	})
	if err != nil {
		return resp, err
	}
	if !strings.EqualFold(c.Req.Query("dryRun"), "true") {
		if err := s.markManaged(c, in); err != nil { // The deployment has succeeded nevertheless.
			s.log.Warn("failed to record the parts that a project manages", "app", c.App.Number, "error", err)
		}
	}
	return resp, nil
}

// managed has one record, with an empty key. It lets the portal warn before an edit that the
// project's next deployment would overwrite. The portal itself never uses POST deployments.
var managed = records.Declare[managedParts]("managed-parts", records.Unlimited)

// markManaged adds the parts of a deployment to the application's [managed] record.
func (s *service) markManaged(c *route.Call, in parts) error {
	with := func(m managedParts) managedParts {
		return managedParts{m.Config || in.config != nil, m.Functions || in.functions != nil, m.Site || in.site != nil}
	}
	store := records.Latest(c.Req.Context(), s.cluster)
	stored, err := managed.Get(store, c.App.Number, "")
	if err != nil {
		return err
	}
	if with(stored.Value) == stored.Value {
		return nil
	}
	return managed.Update(store, c.App.Number, "", func(r *records.Record[managedParts]) error {
		r.Value = with(r.Value)
		return nil
	})
}

func (s *service) putConfig(c *route.Call) (*wire.Response, error) {
	if err := c.Req.LimitBody(appconfig.MaxBytes); err != nil {
		return nil, err
	}
	return s.deployParts(c, "put application configuration", func(body []byte) (parts, error) {
		return parts{config: append([]byte{}, body...)}, nil
	})
}

func (s *service) deployParts(c *route.Call, action string, parse func(body []byte) (parts, error)) (*wire.Response, error) {
	p := s.newPlan(c)
	defer p.close()
	if err := p.readOptions(); err != nil {
		return nil, err
	}
	body, err := c.Req.JSON()
	if err != nil {
		return nil, err
	}
	in, err := parse(body)
	if err == nil {
		err = p.addParts(c, in)
	}
	if err == nil {
		err = p.submit()
	}
	if p.op.DryRun {
		c.Req.Audit.Action = ""
	}
	if err != nil {
		return nil, err
	}
	paths := make([]string, len(p.result.Changes))
	for i, change := range p.result.Changes {
		paths[i] = change.Path
	}
	c.Req.Audit.Detail = strings.Join(paths, " ")
	if len(paths)+len(p.result.Migrations) == 0 {
		c.Req.Audit.Action = ""
	}
	return functions.EscapedResponse(c.Req, action, p.result, p.manifestBytes)
}

func (s *service) putFunctions(c *route.Call) (*wire.Response, error) {
	confirmed, err := c.Req.BoolQuery("allowDestructive")
	if err != nil {
		return nil, err
	}
	p := s.newPlan(c)
	defer p.close()
	p.op.AllowDestructive = confirmed
	body, err := c.Req.JSON()
	if err != nil {
		return nil, err
	}
	manifest, err := p.addFunctions(c, body, true)
	if err == nil {
		err = p.submit()
	}
	if err != nil {
		return nil, err
	}
	bundle := functions.Bundle{Number: p.result.Bundle, Deployed: p.result.Finished, Functions: functions.Describe(manifest)}
	return wire.Management("put functions").Field("data", functionsResult{bundle, p.result.ID, p.result.State}), nil
}

func (s *service) putSite(c *route.Call) (*wire.Response, error) {
	p := s.newPlan(c)
	defer p.close()
	warnings, err := s.Sites.Upload(c, func(op command.DeploySite) error {
		p.add(op, op.Blob[:])
		return p.submit()
	})
	if err != nil {
		return nil, err
	}
	c.Req.Audit.Detail = fmt.Sprintf("release %d", p.result.Release)
	return wire.Management("deploy site").Field("data", siteResult{p.result.Release, warnings}), nil
}

// DeploySettings implements [collections.Deployer].
func (s *service) DeploySettings(c *entities.Call, change *command.CollectionChange, confirmed collections.Confirmation) (warnings []string, err error) {
	p := &plan{service: s, req: c.Req, app: c.Req.App.Number, propose: c.Propose, allowWidening: confirmed.Widening}
	defer p.close()
	p.op.By = change.Settings.By
	p.op.AllowDestructive = confirmed.Destructive
	if !confirmed.Destructive || !confirmed.Widening {
		owned, err := c.IsOwnerApplication()
		if err != nil {
			return nil, err
		}
		p.result.Changes, err = s.Config.CompareSettings(c.Req, p.app, owned, change)
		if err != nil {
			return nil, err
		}
	}
	if mayChangeAccess(change) {
		err := p.reviewAccess(&appconfig.AccessChange{Collections: []command.CollectionChange{*change}, OnlyAffected: true})
		if err != nil {
			return nil, err
		}
	}
	if len(p.trust.Changes) > 0 && !confirmed.IsExplicit {
		return nil, functions.ErrDestructive(p.trust.Changes[0].Path, []string{p.trust.Changes[0].Reason})
	}
	content := *change
	content.Settings.Task = entity.ID{}
	content.Settings.By = ""
	p.add(command.Configure{Collections: []command.CollectionChange{*change}},
		command.AppendCommand(nil, &command.Command{Op: command.Configure{Collections: []command.CollectionChange{content}}}))
	if err := p.submit(); err != nil {
		return nil, err
	}
	// A plain update is confirmed implicitly, so its caller has not seen the reasons yet.
	return append(p.result.Warnings, p.destructiveReasons()...), nil
}

// mayChangeAccess reports whether an update has a setting that rules can depend on.
func mayChangeAccess(change *command.CollectionChange) bool {
	op := &change.Settings
	changesValues := op.Stamp != nil || op.Schema != nil // A schema can convert times.
	return op.Rules != nil || changesValues || change.Changed != 0
}

func list(c *route.Call) (*wire.Response, error) {
	described := []deployment{}
	err := c.Read(c.App.Number, func(v *storage.View) error {
		all, err := storage.Deployments(v, c.App.Number)
		for i := range all[:min(len(all), entity.MaxDeployments)] {
			described = append(described, describe(&all[i]))
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	stored, err := managed.Get(c, c.App.Number, "")
	if err != nil {
		return nil, err
	}
	return wire.Management("get deployments").Field("data", described).Field("managed", stored.Value), nil
}

// named returns the deployment that the path names.
func (s *service) named(c *route.Call) (*entity.Deployment, error) {
	id, err := strconv.ParseUint(c.Segment("deployment"), 10, 64)
	if err != nil {
		return nil, fault.New(fault.EntityNotFound, "deployment %.40q not found; its ID must be a number", c.Segment("deployment"))
	}
	return s.read(c.Req.Context(), c.App.Number, id)
}

// read returns a deployment, as recent as ctx requires.
func (s *service) read(ctx context.Context, app entity.AppID, id uint64) (d *entity.Deployment, err error) {
	err = cluster.Read(ctx, s.cluster, app, func(v *storage.View) error {
		all, err := storage.Deployments(v, app)
		if at := slices.IndexFunc(all, func(d entity.Deployment) bool { return d.ID == id }); at >= 0 {
			d = &all[at]
		} else if err == nil {
			err = fault.New(fault.EntityNotFound, "deployment %d not found; an application keeps its last %d deployments", id, entity.MaxDeployments)
		}
		return err
	})
	return d, err
}

func (s *service) show(c *route.Call) (*wire.Response, error) {
	d, err := s.named(c)
	if err != nil {
		return nil, err
	}
	return wire.Management("get deployment").Field("data", describe(d)), nil
}

func (s *service) cancel(c *route.Call) (*wire.Response, error) {
	d, err := s.named(c)
	if err != nil {
		return nil, err
	}
	if d.State == entity.DeploymentBuilding {
		err = c.Apply(command.EndDeployment{Deployment: d.ID, Error: "canceled by " + collections.CallerName(c.Req)})
		if err != nil && !fault.Is(err, fault.EntityNotFound) { // The build may have ended by itself.
			return nil, err
		}
		d, err = s.named(c)
		if err != nil {
			return nil, err
		}
	}
	if d.State == entity.DeploymentActive {
		return nil, fault.New(fault.Conflict, "deployment %d has already been activated", d.ID)
	}
	c.Req.Audit.Detail = fmt.Sprintf("deployment %d", d.ID)
	return wire.Management("cancel deployment").Field("data", describe(d)), nil
}
