package collections

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/compiled"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// serveSettings handles /{collection}/_settings.
func (h *Handlers) serveSettings(c *entities.Call) (*wire.Response, error) {
	if err := c.RequireAdmin(); err != nil {
		return nil, err
	}
	stamp, validate := "", false
	var warnings []string
	switch c.Req.Method() {
	case "GET":
		validate = c.Req.Query("unfit") == "true"
	case "DELETE":
		op := command.ClearSettings{Collection: c.Type.Collection, Task: entity.NewID()}
		if _, err := c.Propose(op); err != nil {
			return nil, err
		}
		return c.Respond(nil)
	default:
		change, err := h.parseSettingsUpdate(c)
		if err != nil {
			return nil, err
		}
		op := &change.Settings
		if err := checkCopiedCreate(c, &change); err != nil {
			return nil, err
		}
		if warnings, err = completeRules(c, op.Rules); err != nil {
			return nil, err
		}
		dropped, err := droppedStampWarnings(c, op.Stamp)
		if err != nil {
			return nil, err
		}
		warnings = append(warnings, dropped...)
		warnings = append(warnings, schema.VectorWarnings(&change.Model)...)
		reported, err := h.deploySettings(c, &change)
		if err != nil {
			return nil, err
		}
		warnings = append(warnings, reported...)
		if op.Stamp != nil {
			stamp = *op.Stamp
		}
		validate = (op.Schema != nil && *op.Schema != "") || change.Model.Dimensions != nil
	}
	resp := c.Req.Entities(c.Path)
	owned, err := c.IsOwnerApplication()
	if err != nil {
		return nil, err
	}
	var check command.Op
	defer func() {
		if check != nil { // A failure must not hide the settings, and the next request tries again.
			_, _ = cluster.Do(c.Req.Context(), h.cluster, command.Unrestricted(), c.Req.App.Number, check)
		}
	}()
	err = c.ReadLatest(func(v *storage.View) error {
		result, err := settingsResponse(c, v, owned)
		if err != nil {
			return err
		}
		var status *constraintStatus
		if result != nil {
			resp.Field("data", *result)
			status = result.Status
		}
		if status != nil && status.State == stateChecking {
			check, err = checkOp(v, c.Req.App.Number, c.Type.Collection)
			if err != nil {
				return err
			}
		}
		if warnings != nil {
			more, err := ruleWarnings(c, v)
			resp.Field("warnings", append(warnings, more...))
			if err != nil {
				return err
			}
		}
		// A report after an update must not describe the schema that the update is about to replace.
		pending := c.Req.Method() != "GET" && status != nil && status.Deployment != 0
		if validate && !pending {
			if err := h.schemas.AddReport(c, v, resp); err != nil {
				return err
			}
		}
		if stamp == "" {
			return nil
		}
		missing, err := countUnstamped(c, v, stamp)
		if len(missing) > 0 {
			resp.Field("without", missing)
		}
		return err
	})
	return resp, err
}

// ruleWarnings returns the [model.SubqueryWarnings] and the warnings of [schema.CheckRules] for the
// collection's stored settings, and the [model.Paths.Warnings] of it and of the collections that
// its rules read.
func ruleWarnings(c *entities.Call, v *storage.View) ([]string, error) {
	lookup := rule.ViewSource(v, c.Req.App.Number).Settings
	s, err := lookup(c.Type.Collection)
	if s == nil {
		return nil, err
	}
	name := c.Type.Collection
	warnings, err := model.SubqueryWarnings(name, s, lookup)
	if err != nil {
		return nil, err
	}
	invalid, err := schema.CheckRules(name, lookup, lookup, model.SchemaCache{})
	if err != nil {
		return nil, err
	}
	warnings = append(warnings, invalid...)
	collections := []string{name}
	for _, p := range model.RulePaths(name, s, nil) {
		if !slices.Contains(collections, p.Collection) {
			collections = append(collections, p.Collection)
		}
	}
	for _, collection := range collections {
		settings, err := lookup(collection)
		if err != nil {
			return nil, err
		}
		if settings == nil {
			continue
		}
		inner, err := model.InnerPaths(collection, settings, lookup)
		if err != nil {
			return nil, err
		}
		more, err := compiled.SpellingWarnings(c.Req, collection, settings, inner)
		if err != nil {
			return nil, err
		}
		warnings = append(warnings, more...)
	}
	return warnings, nil
}

// parseSettingsUpdate parses and validates the body of a settings update, and returns the command
// that applies it.
func (h *Handlers) parseSettingsUpdate(c *entities.Call) (change command.CollectionChange, err error) {
	op := &change.Settings
	if err := c.Req.LimitBody(entities.MaxSettingsBody); err != nil {
		return change, err
	}
	if _, err := c.Req.Strict("replace_all", "allowDestructive", "allowWidening"); err != nil {
		return change, err
	}
	replace := c.Req.Query("replace_all")
	if !casefold.Contains([]string{"", "true", "false"}, replace) {
		return change, fault.New(fault.IllegalArgument, "parameter replace_all must be true or false (got %.100q)", replace)
	}
	text, err := c.Req.JSON()
	if err != nil {
		return change, err
	}
	text = unwrapSettings(text)
	c.Type = c.Type.In(schema.DeclaredRename(c.Type.Collection, text))
	err = c.ReadLatest(func(v *storage.View) error {
		groups, err := groupFinder(c, v)
		if err != nil {
			return err
		}
		*op, err = c.Type.ParseSettings(text, groups)
		return err
	})
	if err != nil {
		return change, err
	}
	if declared, ok := jsontext.Find(text, "schema"); ok {
		op.Schema, err = h.schemas.ParseSchema(c.Req.Context(), c.Type, declared.Value)
		if err != nil {
			return change, err
		}
	}
	if err := h.schemas.CheckSatisfiable(c.Req.Context(), op.Schema); err != nil {
		return change, err
	}
	if err := h.directory.CheckGroupRules(c.Req.Context(), c.Req.App.Application, c.Req.App.Number, op.Rules); err != nil {
		return change, err
	}
	if err := keepImplicitFields(c, op.Fields); err != nil {
		return change, err
	}
	change.Model, change.Changed, err = c.Type.ParseModel(text)
	if err != nil {
		return change, err
	}
	// The state machine merges op into the stored settings, so concurrent requests that change
	// different settings do not overwrite each other.
	op.Task = entity.NewID()
	op.By = CallerName(c.Req)
	op.Replace = strings.EqualFold(replace, "true")
	return change, nil
}

// unwrapSettings lets a client resubmit a settings response unchanged. If body is such a response,
// it returns the "data" field. Otherwise it returns body.
func unwrapSettings(body []byte) []byte {
	if jsontext.First(body) != '{' {
		return body
	}
	var data []byte
	for m := range jsontext.Members(body) {
		switch m.Name() {
		case "data":
			data = m.Value
		case "action", "application", "params", "path", "uri", "entities", "timestamp", "duration", "organization", "applicationName",
			"warnings", "without", "unfit", "cursor":
		default:
			return body
		}
	}
	if data == nil {
		return body
	}
	return data
}

// keepImplicitFields prevents a reindex when a settings update resubmits the current list of
// indexed fields. The server also indexes some fields that do not appear in that list. If the
// submitted list equals the current one, keepImplicitFields copies those implicit fields into the
// update. It does nothing if the update has no list of fields.
func keepImplicitFields(c *entities.Call, fields *command.Fields) error {
	if fields == nil || fields.All || fields.None {
		return nil
	}
	current, err := c.CurrentSettings()
	if err != nil {
		return err
	}
	plan := &current.Plan
	listsFields := !plan.All && !plan.None
	if listsFields && len(plan.Declared) <= entity.MaxFields && slices.EqualFunc(fields.List, plan.Fields, casefold.Equal) {
		fields.Declared = plan.Declared
	}
	return nil
}

// completeRules calls [schema.CompleteRules], and returns the warnings as a non-nil slice. A nil
// rules argument means that the update does not change the rules.
func completeRules(c *entities.Call, rules *entity.RowRules) ([]string, error) {
	if rules == nil {
		return []string{}, nil
	}
	owned, err := c.IsOwnerApplication()
	return append([]string{}, schema.CompleteRules(c.Type.Default, owned, rules)...), err
}

// droppedStampWarnings returns a warning for each property that the server would no longer assign
// after an update of the collection's "stamp" setting. The stamp argument is nil if the update
// leaves the setting unchanged, and empty if it removes the setting.
func droppedStampWarnings(c *entities.Call, stamp *string) (warnings []string, err error) {
	if stamp == nil || *stamp == "" {
		return nil, nil
	}
	current, err := c.CurrentSettings()
	if err != nil {
		return nil, err
	}
	if current.Stamp == "" {
		return nil, nil
	}
	for m := range jsontext.Members([]byte(current.Stamp)) {
		if _, kept := jsontext.Find([]byte(*stamp), m.Name()); !kept {
			warnings = append(warnings, fmt.Sprintf("property %q is no longer stamped, because the new stamp replaces the old one; check the rules that use it", m.Name()))
		}
	}
	return warnings, nil
}

// CallerName returns the name that is recorded as the author of a change of settings.
func CallerName(req *wire.Request) string {
	switch req.Principal.Kind {
	case auth.Admin, auth.Superuser:
		return req.Principal.Email
	case auth.AppClient:
		return "app credentials"
	case auth.APIKey:
		return "API key " + req.Principal.Key.Name
	}
	return "generic credentials"
}

// indexResponse describes a composite index in a settings response.
type indexResponse struct {
	Properties []string `json:"properties"`
	State      string   `json:"state"`
	Entries    uint64   `json:"entries" doc:"number of entities in the index"`
}

// settingsResponse returns a collection's active settings in their API representation, or nil if it
// has neither settings nor a status. Where an omitted rule would be closed, it reports an unset
// rule as "true", which is equivalent, so that a client can resubmit the settings.
func settingsResponse(c *entities.Call, v *storage.View, owned bool) (*settingsObject, error) {
	app := c.Req.App.Number
	col, exists, err := storage.ReadCollection(v, app, c.Type.Collection)
	if err != nil {
		return nil, err
	}
	s, _, err := storage.SettingsByName(v, app, c.Type.Collection)
	if err != nil {
		return nil, err
	}
	status, err := statusOf(v, app, c.Type.Collection, col.ID, &s)
	if err != nil {
		return nil, err
	}
	allRules := schema.FailsClosed(c.Type.Default, owned, &s.Rules)
	hasSettings := exists && !col.Dropped && (allRules || !s.Model.IsZero() || s.Declared || s.HasRules() || s.Schema != "")
	isDeploying := status != nil && status.Deployment != 0
	if !hasSettings && !isDeploying {
		return nil, nil
	}
	rules, err := formatRules(c, v, &s)
	if err != nil {
		return nil, err
	}
	for _, name := range entity.RuleNames {
		if allRules && rules[name] == "" {
			rules[name] = "true"
		}
	}
	fields := s.Plan.FieldsSetting()
	result := settingsObject{
		LastUpdated: s.Updated, LastUpdateBy: s.UpdatedBy, LastReindexed: s.Reindexed,
		Fields: fields, QueueIndex: s.QueueIndex, IndexConsistency: s.IndexConsistency,
		Rules: rules, Stamp: json.RawMessage(s.Stamp), Schema: json.RawMessage(s.Schema), Model: schema.FormatModel(c.Type.Collection, &s.Model), Status: status,
		Times: s.Times,
	}
	for i := range s.Plan.Composites {
		result.Indexes = append(result.Indexes, describeIndex(&s, &col, &s.Plan.Composites[i]))
	}
	return &result, nil
}

func describeIndex(s *entity.Settings, col *storage.Collection, composite *entity.Composite) indexResponse {
	result := indexResponse{State: "building", Entries: col.Count}
	if s.Ready(composite) {
		result.State = "ready"
	}
	for _, key := range composite.Keys {
		text := key.Property
		if key.Desc {
			text += " desc"
		}
		result.Properties = append(result.Properties, text)
	}
	for _, older := range col.Older {
		plan, ok := s.PlanOf(older.Generation)
		if !ok || !slices.ContainsFunc(plan.Composites, func(o entity.Composite) bool { return o.Number == composite.Number }) {
			result.Entries -= older.Count
		}
	}
	return result
}

// serveIndexes handles /{collection}/indexes, which lists the indexed properties.
func serveIndexes(c *entities.Call) (*wire.Response, error) {
	resp := c.Req.Entities(c.Path)
	return resp, c.Read(func(v *storage.View) error { return c.WriteIndexNames(resp, v, []string{c.Type.Collection}) })
}

// Deployer applies the settings of collections. An extension implements it.
type Deployer interface {
	// DeploySettings applies an update, or starts the build that it needs, and returns warnings about
	// its effect on stored entities. It returns a ConfirmationRequired error for an update that
	// exposes or invalidates entities without the confirmation.
	DeploySettings(c *entities.Call, change *command.CollectionChange, confirmed Confirmation) (warnings []string, err error)
}

// Confirmation specifies the effects that an update of settings may have.
type Confirmation struct {
	Destructive bool // whether protections may be removed, and entities may become invalid
	Widening    bool // whether users or guests may gain access to stored entities
	IsExplicit  bool // whether the request is strict or has one of the parameters
}

// UseDeployer makes updates of settings deployments. It must be called before the first request.
func (h *Handlers) UseDeployer(d Deployer) { h.deployer = d }

// checkChange checks the paths and the rules of a settings update, and the rules of other
// collections that read this one.
func checkChange(c *entities.Call, v *storage.View, change *command.CollectionChange) error {
	name := c.Type.Collection
	stored, _, err := storage.SettingsByName(v, c.Req.App.Number, name)
	if err != nil {
		return err
	}
	next := schema.Changed(stored, change)
	storedLookup := rule.ViewSource(v, c.Req.App.Number).Settings
	nextLookup := func(collection string) (*entity.Settings, error) {
		if collection == name {
			return &next, nil
		}
		return storedLookup(collection)
	}
	schemas := model.SchemaCache{}
	if _, err := schema.CheckRules(name, storedLookup, nextLookup, schemas); err != nil {
		return err
	}
	for _, d := range stored.Dependents {
		if d.Collection == name {
			continue
		}
		err := c.Req.Compute(len(stored.Schema)+len(next.Schema), func() error {
			_, err := schema.CheckRules(d.Collection, storedLookup, nextLookup, schemas)
			return err
		})
		if err != nil {
			return err
		}
	}
	return compiled.CheckChange(c.Req, name, stored, change)
}

// deploySettings checks and applies a settings update. It returns the warnings of the [Deployer].
func (h *Handlers) deploySettings(c *entities.Call, change *command.CollectionChange) (warnings []string, err error) {
	if change.Changed&command.ModelWritable != 0 && !change.Model.HasWritable && entity.HasAllowList(c.Type.Collection) {
		change.Model.HasWritable, err = c.IsOwnerApplication() // null selects the default.
		if err != nil {
			return nil, err
		}
	}
	err = c.ReadLatest(func(v *storage.View) error { return checkChange(c, v, change) })
	if err != nil {
		return nil, err
	}
	confirmed, err := readConfirmation(c.Req)
	if err != nil {
		return nil, err
	}
	if h.deployer != nil {
		// A request that needs no confirmation must not rewrite stored entities.
		change.ConvertTimes = confirmed.IsExplicit && change.Settings.Schema != nil
		return h.deployer.DeploySettings(c, change, confirmed)
	}
	_, err = c.Propose(command.Configure{Collections: []command.CollectionChange{*change}})
	return nil, err
}

// readConfirmation returns the confirmation of a settings update. As in Usergrid, a request that is
// not strict and has neither parameter needs none.
func readConfirmation(req *wire.Request) (Confirmation, error) {
	strict, strictErr := req.BoolQuery("strict")
	destructive, destructiveErr := req.BoolQuery("allowDestructive")
	widening, wideningErr := req.BoolQuery("allowWidening")
	isExplicit := strict || req.HasQuery("allowDestructive") || req.HasQuery("allowWidening")
	confirmed := Confirmation{Destructive: destructive || !isExplicit, Widening: widening || !isExplicit, IsExplicit: isExplicit}
	return confirmed, cmp.Or(strictErr, destructiveErr, wideningErr)
}

// constraintStatus reports the collection's last deployment if that is building or has failed, and
// otherwise whether its keys, references and sequences hold for all of its entities.
type constraintStatus struct {
	State      string   `json:"state" enum:"building,checking,failed,invalid,ready"`
	Deployment uint64   `json:"deployment,omitempty" doc:"ID of the deployment that is building or has failed"`
	Examples   []string `json:"examples,omitempty" doc:"UUIDs of entities that violate the settings"`
}

// stateChecking means that the constraints apply, and that a task must check the stored entities.
const stateChecking = "checking"

// statusOf returns the status of a collection, or nil if there is nothing to report.
func statusOf(v *storage.View, app entity.AppID, name string, col entity.CollectionID, s *entity.Settings) (*constraintStatus, error) {
	list, err := storage.Deployments(v, app)
	if err != nil {
		return nil, err
	}
	last := slices.IndexFunc(list, func(d entity.Deployment) bool { return !d.DryRun && slices.Contains(d.Collections, name) })
	if last >= 0 && list[last].State != entity.DeploymentActive {
		status := &constraintStatus{State: list[last].State.String(), Deployment: list[last].ID}
		for _, example := range list[last].Examples {
			if example.Collection == name {
				status.Examples = append(status.Examples, example.Entity.String())
			}
		}
		return status, nil
	}
	if len(s.Plan.Constraints) == 0 || s.Dropping {
		return nil, nil
	}
	if isBeingRestored(s) || slices.ContainsFunc(s.Plan.Constraints, func(k entity.Constraint) bool { return s.Building(k.Number) }) {
		return &constraintStatus{State: "building"}, nil
	}
	for _, k := range s.Plan.Constraints {
		ids, err := storage.Duplicates(v, app, col, k.Number, entity.MaxViolations)
		if err != nil {
			return invalidStatus(ids), err
		}
		if len(ids) > 0 {
			return invalidStatus(ids), nil
		}
	}
	if col != 0 && len(s.Model.AllKeys())+len(s.Model.References) > 0 {
		w, err := scanWindow(v, app, col, s)
		if err != nil {
			return invalidStatus(w.invalid), err
		}
		if len(w.invalid) > 0 {
			return invalidStatus(w.invalid), nil
		}
		if !w.record.Value.All {
			return &constraintStatus{State: stateChecking}, nil
		}
	}
	return &constraintStatus{State: "ready"}, nil
}

func invalidStatus(examples []entity.ID) *constraintStatus {
	status := &constraintStatus{State: "invalid"}
	for _, id := range examples {
		status.Examples = append(status.Examples, id.String())
	}
	return status
}
