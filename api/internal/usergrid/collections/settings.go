package collections

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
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
		if warnings, err = completeRules(c, op.Rules); err != nil {
			return nil, err
		}
		dropped, err := droppedStampWarnings(c, op.Stamp)
		if err != nil {
			return nil, err
		}
		warnings = append(warnings, dropped...)
		if err := proposeSettings(c, &change); err != nil {
			return nil, err
		}
		if op.Rules != nil || change.Changed&command.ModelKeys != 0 {
			current, err := c.CurrentSettings()
			if err != nil {
				return nil, err
			}
			warnings = append(warnings, model.KeyWarnings(&current)...)
		}
		if op.Stamp != nil {
			stamp = *op.Stamp
		}
		validate = op.Schema != nil && *op.Schema != ""
	}
	resp := c.Req.Entities(c.Path)
	allRules, err := failsClosed(c)
	if err != nil {
		return nil, err
	}
	err = c.ReadLatest(func(v *storage.View) error {
		result, err := settingsResponse(c, v, allRules)
		if err == nil && result != nil {
			resp.Field("data", result)
		}
		if err == nil && warnings != nil {
			var more []string
			more, err = ruleWarnings(c, v)
			resp.Field("warnings", append(warnings, more...))
		}
		if err == nil && validate {
			err = h.schemas.AddReport(c, v, resp)
		}
		if err != nil || stamp == "" {
			return err
		}
		missing, err := countUnstamped(c, v, stamp)
		if len(missing) > 0 {
			resp.Field("without", missing)
		}
		return err
	})
	return resp, err
}

// ruleWarnings returns the [model.SubqueryWarnings] of the collection's stored settings, and the
// [model.PathWarnings] that concern its rules or its properties.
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
	own, collections := model.RulePaths(name, s, nil), []string{name}
	for _, p := range own {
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
		list := slices.Concat(inner, model.RulePaths(collection, settings, nil))
		err = compiled.PathWarnings(c.Req, collection, settings, list, func(p *model.RulePath, warning string) {
			// A new rule can also change the spelling that another collection's rule has declared.
			concerned := collection == name || slices.ContainsFunc(own, p.SharesProperty)
			if concerned && !slices.Contains(warnings, warning) {
				warnings = append(warnings, warning)
			}
		})
		if err != nil {
			return nil, err
		}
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
	if _, err := c.Req.Strict("replace_all"); err != nil {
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
	err = c.ReadLatest(func(v *storage.View) error {
		groups, err := groupFinder(c, v)
		if err == nil {
			*op, err = c.Type.ParseSettings(text, groups)
		}
		return err
	})
	if declared, ok := jsontext.Find(text, "schema"); err == nil && ok {
		op.Schema, err = h.schemas.ParseSchema(c.Req.Context(), c.Type, declared.Value)
	}
	if err == nil {
		err = h.schemas.CheckSatisfiable(c.Req.Context(), op.Schema)
	}
	if err == nil {
		err = h.directory.CheckGroupRules(c.Req.Context(), c.Req.App.Application, c.Req.App.Number, op.Rules)
	}
	if err == nil {
		err = keepImplicitFields(c, op.Fields)
	}
	if err == nil {
		change.Model, change.Changed, err = c.Type.ParseModel(text)
	}
	if err != nil {
		return change, err
	}
	// The state machine merges op into the stored settings, so concurrent requests that change
	// different settings do not overwrite each other.
	op.Task, op.By, op.Replace = entity.NewID(), callerName(c), strings.EqualFold(replace, "true")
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
	if !plan.All && !plan.None && len(plan.Declared) <= entity.MaxFields && slices.EqualFunc(fields.List, plan.Fields, casefold.Equal) {
		fields.Declared = plan.Declared
	}
	return nil
}

// failsClosed reports whether the collection denies access by default. In such a collection, a
// row-level rule that a settings update omits is set to "false".
func failsClosed(c *entities.Call) (bool, error) {
	if c.Type.Default {
		return false, nil
	}
	return c.IsOwnerApplication()
}

// completeRules sets each rule that a settings update omits to "false" if the collection denies
// access by default (see [failsClosed]). It returns the warnings to include in the response, as a
// non-nil slice. A nil rules argument means that the update does not change the rules.
func completeRules(c *entities.Call, rules *entity.RowRules) ([]string, error) {
	warnings := []string{}
	if rules == nil {
		return warnings, nil
	}
	closed, err := failsClosed(c)
	if err != nil {
		return nil, err
	}
	if !closed {
		return append(warnings, schema.OpenRuleWarnings(rules)...), nil
	}
	filled, err := schema.CloseRules(rules)
	return append(warnings, filled...), err
}

// droppedStampWarnings returns a warning for each property that the server would no longer assign
// after an update of the collection's "stamp" setting. The stamp argument is nil if the update
// leaves the setting unchanged, and empty if it removes the setting.
func droppedStampWarnings(c *entities.Call, stamp *string) (warnings []string, err error) {
	if stamp == nil || *stamp == "" {
		return nil, nil
	}
	current, err := c.CurrentSettings()
	if err != nil || current.Stamp == "" {
		return nil, err
	}
	for m := range jsontext.Members([]byte(current.Stamp)) {
		if _, kept := jsontext.Find([]byte(*stamp), m.Name()); !kept {
			warnings = append(warnings, fmt.Sprintf("property %q is no longer stamped, because the new stamp replaces the old one; check the rules that use it", m.Name()))
		}
	}
	return warnings, nil
}

// callerName returns the name that is recorded as the author of a settings update.
func callerName(c *entities.Call) string {
	switch c.Req.Principal.Kind {
	case auth.Admin, auth.Superuser:
		return c.Req.Principal.Email
	case auth.AppClient:
		return "app credentials"
	case auth.APIKey:
		return "API key " + c.Req.Principal.Key.Name
	}
	return "generic credentials"
}

// indexResponse describes a composite index in a settings response.
type indexResponse struct {
	Properties []string `json:"properties"`
	State      string   `json:"state"`
	Entries    uint64   `json:"entries" doc:"number of entities in the index"`
}

// settingsResponse returns a collection's settings in their API representation, or nil if there are
// none. If allRules is true, each unset rule is reported as "true", which is equivalent. This lets
// a client resubmit the settings safely to a collection in which omitted rules default to "false".
func settingsResponse(c *entities.Call, v *storage.View, allRules bool) (any, error) {
	app := c.Req.App.Number
	col, ok, err := storage.ReadCollection(v, app, c.Type.Collection)
	if err != nil || !ok || col.Dropped {
		return nil, err
	}
	s, err := storage.ReadSettings(v, app, col.ID)
	if err != nil || !allRules && !s.Declared && !s.HasRules() && s.Schema == "" {
		return nil, err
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
		Rules: rules, Stamp: json.RawMessage(s.Stamp), Schema: json.RawMessage(s.Schema), Model: schema.FormatModel(&s.Model),
	}
	if result.Status, err = statusOf(v, app, col.ID, &s); err != nil {
		return nil, err
	}
	for i := range s.Plan.Composites {
		result.Indexes = append(result.Indexes, describeIndex(&s, &col, &s.Plan.Composites[i]))
	}
	return result, nil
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

// proposeSettings checks and applies a settings update.
func proposeSettings(c *entities.Call, change *command.CollectionChange) error {
	stored, err := c.CurrentSettings()
	if err == nil {
		err = compiled.CheckChange(c.Req, c.Type.Collection, stored, change)
	}
	if err != nil {
		return err
	}
	_, err = c.Propose(command.Configure{Collections: []command.CollectionChange{*change}})
	return err
}

// maxDuplicateExamples is the maximum number of UUIDs in [constraintStatus.Examples].
const maxDuplicateExamples = 10

// constraintStatus reports whether a collection's keys, references and sequences cover all of its
// entities.
type constraintStatus struct {
	State    string   `json:"state" enum:"building,duplicates,ready"`
	Examples []string `json:"examples,omitempty" doc:"entities that violate a unique key"`
}

// statusOf returns the status of a collection's constraints, or nil if it has none.
func statusOf(v *storage.View, app entity.AppID, col entity.CollectionID, s *entity.Settings) (*constraintStatus, error) {
	if len(s.Plan.Constraints) == 0 || s.Dropping {
		return nil, nil
	}
	if slices.ContainsFunc(s.Plan.Constraints, func(k entity.Constraint) bool { return s.Building(k.Number) }) {
		return &constraintStatus{State: "building"}, nil
	}
	for _, k := range s.Plan.Constraints {
		ids, err := storage.Duplicates(v, app, col, k.Number, maxDuplicateExamples)
		if err != nil {
			return nil, err
		}
		if len(ids) > 0 {
			status := &constraintStatus{State: "duplicates"}
			for _, id := range ids {
				status.Examples = append(status.Examples, id.String())
			}
			return status, nil
		}
	}
	return &constraintStatus{State: "ready"}, nil
}
