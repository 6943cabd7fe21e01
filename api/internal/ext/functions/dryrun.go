package functions

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/functions/sandbox"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	dryRunTime    = 3 * time.Second // time after which a page starts no further step
	maxViolations = 5               // examples of invalid entities in a page
)

type dryRunRequest struct {
	Code        string                     `json:"code,omitempty" doc:"bundle to run instead of the deployed one"`
	SourceMap   string                     `json:"sourceMap,omitempty"`
	Collections map[string]json.RawMessage `json:"collections,omitempty" doc:"settings against which to validate the results instead of the stored ones, as in a configuration"`
	Cursor      string                     `json:"cursor,omitempty" doc:"cursor of the previous page"`
}

// dryRunPage is the result of a dry run for consecutive entities of one collection.
type dryRunPage struct {
	Migrations []Migration       `json:"migrations" doc:"unfinished migrations, in order; one whose handler fails in this page has the state failed"`
	Collection string            `json:"collection,omitempty"`
	Processed  int               `json:"processed"`
	Changed    int               `json:"changed"`
	Invalid    int               `json:"invalid" doc:"number of entities that violate the schema after all migrations"`
	Violations []dryRunViolation `json:"violations,omitempty" doc:"the first invalid entities"`
	Removes    bool              `json:"removesProperties,omitempty" doc:"whether a migration removes a top-level property, as a rename does"`
	Cursor     string            `json:"cursor,omitempty" doc:"absent in the last page"`
}

type dryRunViolation struct {
	UUID   string `json:"uuid"`
	Reason string `json:"reason"`
}

// parseDryRunCursor parses "seq.collection". A dry run visits the collections in name order.
func parseDryRunCursor(text string) (collection string, after entity.Seq, err error) {
	number, collection, ok := strings.Cut(cmp.Or(text, "0."), ".")
	seq, err := strconv.ParseUint(number, 10, 48)
	if err != nil || !ok {
		return "", 0, invalid("invalid cursor %.100q; it must come from the previous page", text)
	}
	return collection, entity.Seq(seq), nil
}

// dryRun runs the steps of unfinished migrations without committing them.
func (s *Service) dryRun(c *route.Call) (*wire.Response, error) {
	ctx, app := c.Req.Context(), &c.App.Application
	body, err := c.Req.JSON()
	if err := cmp.Or(err, s.checkEnabled(ctx, app)); err != nil {
		return nil, err
	}
	size := 2*int64(len(body)) + int64(wire.MembersCost(body))
	if !s.engine.Reserve(app.Organization, size) {
		return nil, errNoMemory()
	}
	defer s.engine.Release(app.Organization, size)
	var in dryRunRequest
	if body != nil {
		if err := decode(body, &in); err != nil {
			return nil, invalid("body must be an object with code, sourceMap, collections or cursor: %.200s", err.Error())
		}
	}
	if len(in.Code) > entity.MaxCode || len(in.SourceMap) > entity.MaxSourceMap {
		return nil, invalid("code must be at most %d bytes long, and sourceMap at most %d", entity.MaxCode, entity.MaxSourceMap)
	}
	ctx, release, err := parkForLoad(c.Req)
	if err != nil {
		return nil, err
	}
	defer release()
	var d *deployed
	if in.Code == "" {
		d, err = s.readDeployed(ctx, app)
	} else if d, err = s.loadBundle(ctx, app, sandbox.Bundle{Code: in.Code, SourceMap: in.SourceMap}); err == nil {
		defer s.unload(d)
	}
	if err != nil {
		return nil, err
	}
	page, err := s.dryRunPage(ctx, app, d, &in)
	if err != nil {
		return nil, err
	}
	return wire.Management("dry run migrations").Field("data", page), nil
}

func (s *Service) dryRunPage(ctx context.Context, app *wire.Application, d *deployed, in *dryRunRequest) (*dryRunPage, error) {
	from, after, err := parseDryRunCursor(in.Cursor)
	if err != nil {
		return nil, err
	}
	page := new(dryRunPage)
	err = cluster.Read(ctx, s.parts.Cluster, app.Number, func(v *storage.View) error {
		unfinished, err := unfinishedMigrations(v, app.Number, &d.manifest)
		if err == nil { // Omit the deployment's number, so that an earlier failure does not count.
			page.Migrations, err = describeMigrations(v, &deployed{app: d.app, manifest: d.manifest}, unfinished)
		}
		return err
	})
	var collections []string
	chains := map[string][]string{}
	for _, m := range page.Migrations {
		if chains[m.Collection] = append(chains[m.Collection], m.Name); m.Collection >= from {
			collections = append(collections, m.Collection)
		}
	}
	if err != nil || len(collections) == 0 {
		return page, err
	}
	collections = slices.Compact(slices.Sorted(slices.Values(collections)))
	if page.Collection = collections[0]; page.Collection != from {
		after = 0
	}
	proposed, err := s.proposedSettings(ctx, page.Collection, in.Collections)
	if err != nil {
		return nil, err
	}
	var violations []dryRunViolation
	step := &migrationStep{chain: chains[page.Collection], after: after, limit: stepEntities, proposed: proposed}
	step.inspect = func(ctx context.Context, settings *entity.Settings, paths *model.Paths, results []entity.Entity) (err error) {
		violations, err = s.findViolations(ctx, settings, paths, results)
		return err
	}
	for start := time.Now(); page.Processed == 0 || time.Since(start) < dryRunTime; {
		r := s.newStepRun(app, d, d.manifest.Function(step.chain[0]), step)
		r.record.Caller = "dry run"
		_, cause := r.attemptStep(ctx)
		if isMigrationFault(cause) && step.shrink() {
			continue
		}
		r.record.Function = step.chain[min(step.link, len(step.chain)-1)]
		if err := r.finish(r.result, cause); isMigrationFault(cause) {
			m, f := &page.Migrations[slices.IndexFunc(page.Migrations, func(m Migration) bool { return m.Name == r.record.Function })], r.stepFailure()
			m.State, m.Error, m.Entity = stateFailed, f.Error, f.Entity
			return page, nil
		} else if err != nil {
			return nil, err
		}
		page.Processed, page.Changed, page.Invalid = page.Processed+step.done, page.Changed+step.changed, page.Invalid+len(violations)
		page.Violations = append(page.Violations, violations...)[:min(page.Invalid, maxViolations)]
		page.Removes = page.Removes || step.removes
		cursor, isLast := step.cursor()
		if step.after, step.limit = cursor, step.nextLimit(); isLast {
			if len(collections) > 1 {
				page.Cursor = "0." + collections[1]
			}
			return page, nil
		}
	}
	page.Cursor = fmt.Sprintf("%d.%s", step.after, page.Collection)
	return page, nil
}

// proposedSettings returns the settings that a request gives a collection, or nil if it gives none.
func (s *Service) proposedSettings(ctx context.Context, collection string, all map[string]json.RawMessage) (*entity.Settings, error) {
	const maxCollections = 10_000
	if len(all) > maxCollections {
		return nil, invalid("collections must have at most %d entries", maxCollections)
	}
	for name, text := range all {
		if typ, err := s.parts.Data.Type(name); err == nil && typ.Collection == collection {
			return s.parseValidationSettings(ctx, typ, text)
		}
	}
	return nil, nil
}

// parseValidationSettings parses a schema, and the settings that exempt properties from it.
func (s *Service) parseValidationSettings(ctx context.Context, typ *schema.Type, text []byte) (*entity.Settings, error) {
	var given *struct{ Schema, Stamp json.RawMessage }
	if json.Unmarshal(text, &given) != nil || given == nil {
		return nil, invalid("settings of collection %s must be an object", typ.Collection)
	}
	declared, _, modelErr := typ.ParseModel(text)
	stamp, stampErr := typ.ParseStamp(given.Stamp)
	proposed, err := s.parts.Validator.ParseSchema(ctx, typ, given.Schema)
	if err := cmp.Or(err, modelErr, stampErr, model.ValidateLimits(typ.Collection, &declared)); err != nil {
		return nil, err
	}
	settings := entity.Settings{Model: declared, Stamp: *cmp.Or(stamp, new(string))}
	parsed, err := rule.ParseStamp(settings.Stamp)
	if err != nil {
		return nil, err
	}
	settings.Plan.Stamped = parsed.Folded()
	return model.WithSchema(&work.Meter{Limit: command.DefaultBudget}, typ.Collection, settings, *cmp.Or(proposed, new(string))), nil
}

func (s *Service) findViolations(ctx context.Context, settings *entity.Settings, paths *model.Paths, list []entity.Entity) (violations []dryRunViolation, err error) {
	session := s.parts.Validator.Start(ctx)
	defer session.Close()
	for i := range list {
		if reason, err := session.ValidateStored(settings, paths, list[i].JSON); err != nil {
			return nil, err
		} else if reason != "" {
			violations = append(violations, dryRunViolation{list[i].ID.String(), fault.Ellipsize(reason, entity.MaxCallError)})
		}
	}
	return violations, nil
}
