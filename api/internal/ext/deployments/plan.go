package deployments

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/appconfig"
	"github.com/trellisdb/trellis/api/internal/ext/functions"
	"github.com/trellisdb/trellis/api/internal/usergrid/collections"
	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
	"github.com/trellisdb/trellis/storage/tables"
)

// A request waits for a build of at most maxAwaited entities, but not for longer than maxWait.
const (
	maxAwaited = 1000
	maxWait    = 20 * time.Second
)

// plan collects the parts of one request's deployment, and submits them.
type plan struct {
	service *service
	req     *wire.Request
	app     entity.AppID
	propose func(command.Op) (command.Outcome, error) // uses the request's idempotency key
	options appconfig.Options

	allowWidening bool
	unverified    []string // see [appconfig.AccessReport.Unverified]
	trust         appconfig.TrustReview

	op            command.SubmitDeployment
	result        deploymentResult
	config        *appconfig.Plan // nil if the deployment keeps the configuration
	manifestBytes int             // size of the manifests that result.Changes may repeat

	declared   map[string]appconfig.DeclaredMigrations // see [appconfig.AccessChange.Declared]
	callGuards functions.CallGuards

	parked  bool
	release []func()
}

// newPlan returns an empty plan. The caller must close it.
func (s *service) newPlan(c *route.Call) *plan {
	by := collections.CallerName(c.Req)
	return &plan{
		service: s, req: c.Req, app: c.App.Number, options: appconfig.Options{By: by}, op: command.SubmitDeployment{By: by},
		propose: func(op command.Op) (command.Outcome, error) { return c.ProposeIn(c.App.Number, 0, op) },
		result:  deploymentResult{Changes: []appconfig.Change{}, Unmanaged: []string{}, Warnings: []string{}},
	}
}

func (p *plan) close() {
	for _, release := range p.release {
		release()
	}
}

// park lets the request outlast its timeout without holding the slots of other requests.
func (p *plan) park() error {
	if p.parked {
		return nil
	}
	release, err := p.req.Park(p.req.BodyMemory())
	if err == nil {
		p.parked, p.release = true, append(p.release, release)
	}
	return err
}

// add adds an operation. content must be equal for two operations exactly if their effects are.
func (p *plan) add(op command.Op, content ...[]byte) {
	p.op.Ops = append(p.op.Ops, op)
	p.op.Digest = entity.HashID(append(content, p.op.Digest[:], []byte{byte(command.KindOf(op))}, strconv.AppendBool(nil, p.op.AllowDestructive))...)
}

// addParts adds the parts that differ from the active ones.
func (p *plan) addParts(c *route.Call, in parts) error {
	if in.config == nil && p.options.Prune {
		return invalid("parameter prune requires config")
	}
	if in.config != nil {
		if err := p.addConfig(c, in.config); err != nil {
			return err
		}
	}
	if in.site != nil {
		if err := p.addSite(c, in.site); err != nil {
			return err
		}
	}
	var unchanged *command.Configure
	condition := p.options.Condition
	isConditional := condition.Absent || len(condition.Versions) > 0
	if in.config == nil && isConditional {
		var err error
		unchanged, err = p.service.Config.Require(p.req, c.App, condition)
		if err != nil {
			return err
		}
	}
	if in.functions != nil {
		if _, err := p.addFunctions(c, in.functions, false); err != nil {
			return err
		}
	}
	if unchanged != nil && len(p.op.Ops) > 0 {
		p.add(*unchanged)
	}
	if p.config == nil {
		return nil
	}
	change := &appconfig.AccessChange{Roles: p.config.Roles, Renames: p.config.Renames, Migrated: p.op.Migrated, Declared: p.declared}
	appconfig.FollowRenames(p.result.Changes, p.declared)
	if op := p.config.Configure; op != nil {
		change.Collections = op.Collections
		change.Drop = op.Drop
	}
	if err := p.reviewAccess(change); err != nil {
		return err
	}
	p.unverified = append(p.unverified, p.config.Widening...)
	return nil
}

// reviewAccess adds the access report to the result, and marks the changes after which values that
// users have stored count as trusted.
func (p *plan) reviewAccess(change *appconfig.AccessChange) error {
	if err := p.service.Config.CheckRuleTimes(p.req, p.app, change.Collections); err != nil {
		return err
	}
	report, err := p.service.Config.ReportAccess(p.req, p.app, change)
	if err != nil {
		return err
	}
	p.result.Access = report.Rows
	p.unverified = report.Unverified
	if !p.allowWidening { // Entities that arrive during a build must not be exposed without consent.
		p.op.Empty = slices.Concat(p.op.Empty, report.Empty)
	}
	p.result.Warnings = append(p.result.Warnings, report.Warnings...)
	p.result.Changes = report.MarkClosed(p.result.Changes)
	p.trust, err = p.service.Config.ReviewTrust(p.req, p.app, change.Collections)
	p.result.Changes = p.trust.Mark(p.result.Changes)
	if !p.op.AllowDestructive {
		p.op.Empty = slices.Concat(p.op.Empty, p.trust.Empty)
	}
	return err
}

func (p *plan) addConfig(c *route.Call, text []byte) error {
	if len(text) > appconfig.MaxBytes {
		return fault.New(fault.RequestTooLarge, "config must be at most %d bytes long (got %d)", appconfig.MaxBytes, len(text))
	}
	config, err := p.service.Config.Plan(p.req, c.App, text, p.options)
	if err != nil {
		return err
	}
	p.config = config
	p.result.Changes = config.Changes
	p.result.Unmanaged = config.Unmanaged
	p.result.Warnings = config.Warnings
	if config.Configure != nil {
		p.op.Remaining = config.Remaining
		if !p.op.AllowDestructive {
			p.op.Empty = config.Empty
		}
		p.add(*config.Configure, config.Digest[:])
	}
	return nil
}

func (p *plan) addSite(c *route.Call, text []byte) error {
	release, err := strconv.ParseUint(string(text), 10, 63)
	if err != nil || release == 0 {
		return invalid("site must be the number of a release (got %.40s); upload one with POST site/releases", text)
	}
	return c.Read(p.app, func(v *storage.View) error {
		site, _, err := tables.Site.In(p.app).Get(v)
		if err != nil {
			return err
		}
		if site.Active == release {
			return nil
		}
		change := appconfig.Change{Path: "site", To: release}
		if site.Active != 0 {
			change.From = site.Active
		}
		p.result.Changes = append(p.result.Changes, change)
		p.add(command.RollBackSite{Release: release}, text)
		return nil
	})
}

// addFunctions adds a bundle if it has changed or has pending migrations, or if always is true. It
// returns the bundle's manifest.
func (p *plan) addFunctions(c *route.Call, source []byte, always bool) (*entity.Manifest, error) {
	if err := p.req.Budget().Charge(p.req.Context(), functions.PlanBytes(source)); err != nil {
		return nil, err
	}
	initErr := c.InitializeApp()
	parkErr := p.park()
	if err := cmp.Or(initErr, parkErr); err != nil {
		return nil, err
	}
	renames, err := cluster.Renames(p.req.Context(), p.service.cluster, p.app)
	if err != nil {
		return nil, err
	}
	if p.config != nil {
		renames |= p.config.Renames
	}
	bundle, err := p.service.Functions.Plan(p.req.Context(), &c.App.Application, source, renames)
	if err != nil {
		return nil, err
	}
	manifest := &bundle.Deploy.Manifest
	if err := p.checkBindings(manifest); err != nil {
		return nil, err
	}
	p.checkMigrationOrder(manifest, bundle.Migrations)
	if bundle.Changed {
		p.manifestBytes = len(record.Append(record.Append(nil, manifest), &bundle.Previous))
		p.result.Changes = append(p.result.Changes, compareFunctions(functions.Describe(&bundle.Previous), functions.Describe(manifest))...)
	}
	p.markDestructiveFunctions(bundle)
	if bundle.Changed || always || len(bundle.Migrations) > 0 {
		code := entity.HashID(bundle.Deploy.Code)
		p.add(bundle.Deploy, code[:], bundle.Deploy.SourceMap)
	}
	if !p.op.AllowDestructive && !p.op.DryRun {
		p.callGuards = bundle.Guards
	}
	if err := p.callGuards.AddTo(&bundle.History); err != nil {
		return nil, err
	}
	if len(bundle.History.Changes) > 0 {
		p.add(bundle.History)
	}
	for i := range bundle.Migrations {
		m := &bundle.Migrations[i]
		p.op.Migrated, p.result.Migrations = append(p.op.Migrated, m.Collection), append(p.result.Migrations, migration{m.Name, m.Collection})
	}
	if err := p.checkRenames(c, bundle.Migrations); err != nil {
		return nil, err
	}
	return manifest, p.checkMigrated(c)
}

// markDestructiveFunctions marks the changes of a bundle that need confirmation.
func (p *plan) markDestructiveFunctions(bundle *functions.Plan) {
	if !p.op.AllowDestructive {
		p.op.Empty = slices.Concat(p.op.Empty, bundle.Empty)
	}
	for _, name := range slices.Sorted(maps.Keys(bundle.Destructive)) {
		path := "functions." + name
		at := slices.IndexFunc(p.result.Changes, func(c appconfig.Change) bool { return c.Path == path })
		if at < 0 { // The active bundle has the same migration, or also lacks it.
			at = len(p.result.Changes)
			p.result.Changes = append(p.result.Changes, appconfig.Change{Path: path})
		}
		p.result.Changes[at].Destructive = true
		p.result.Changes[at].Reason = bundle.Destructive[name]
	}
}

// compareFunctions returns a change for the code, and one for each changed declaration.
func compareFunctions(before, after []functions.Function) []appconfig.Change {
	changes := []appconfig.Change{{Path: "functions"}}
	find := func(list []functions.Function, name string) any {
		if at := slices.IndexFunc(list, func(f functions.Function) bool { return f.Name == name }); at >= 0 {
			return list[at]
		}
		return nil
	}
	var names []string
	for _, f := range slices.Concat(before, after) {
		names = append(names, f.Name)
	}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		if from, to := find(before, name), find(after, name); !reflect.DeepEqual(from, to) {
			changes = append(changes, appconfig.Change{Path: "functions." + name, From: from, To: to})
		}
	}
	return changes
}

// submit proposes the deployment, waits for a small build, and sets p.result. It returns an error
// if the deployment fails while it waits.
func (p *plan) submit() error {
	if err := p.checkConfirmed(); err != nil {
		return err
	}
	var out command.Outcome
	var err error
	if len(p.op.Ops) > 0 {
		out, err = p.propose(p.op)
	}
	if err != nil {
		return p.service.Functions.ExplainConflict(p.req.Context(), p.app, p.callGuards, err)
	}
	d := p.withoutBuild(&out)
	if out.Deployment != 0 {
		// Later deployments may have displaced the record, which only a build needs.
		if stored, err := p.await(out.Deployment); err == nil {
			d = stored
		} else if out.Created {
			return err
		}
	}
	if d.Incomplete {
		app, err := p.service.directory.ApplicationByNumber(p.req.Context(), p.app)
		if err == nil {
			err = p.service.Config.ApplyRemaining(p.req.Context(), app, p.op.Remaining)
		}
		if err != nil {
			return err
		}
	}
	p.result.deployment = describe(d)
	return p.failure()
}

// withoutBuild returns the deployment that out describes if it needed no build.
func (p *plan) withoutBuild(out *command.Outcome) *entity.Deployment {
	if p.op.DryRun {
		return &entity.Deployment{State: entity.DeploymentPassed, DryRun: true}
	}
	d := &entity.Deployment{ID: out.Deployment, State: entity.DeploymentActive, Incomplete: p.op.Remaining != nil}
	number := uint64(out.Handled) // #nosec G115 -- not negative
	for _, op := range p.op.Ops {
		d.Finished = time.Now().UnixMilli()
		switch op := op.(type) {
		case command.Deploy:
			d.Bundle = number
		case command.DeploySite:
			d.Release = number
		case command.RollBackSite:
			d.Release = op.Release
		}
	}
	return d
}

// checkConfirmed returns a ConfirmationRequired error if a change is destructive or widens access,
// and the request does not allow that. Neither consent implies the other. The error has no data,
// because clients take data for a deployment that has been submitted.
func (p *plan) checkConfirmed() error {
	if p.op.DryRun {
		return nil
	}
	var widening []string
	if !p.allowWidening {
		widening = p.wideningReasons()
	}
	at := slices.IndexFunc(p.result.Changes, func(c appconfig.Change) bool { return c.Destructive })
	isDestructive := at >= 0 && !p.op.AllowDestructive
	if !isDestructive && len(widening) == 0 {
		return nil
	}
	if err := p.validateSettings(); err != nil { // Invalid settings take precedence.
		return err
	}
	if !isDestructive {
		return functions.ErrUnconfirmed("change can widen access", widening, "allowWidening")
	}
	path := p.result.Changes[at].Path
	if len(widening) == 0 {
		return functions.ErrDestructive(path, p.destructiveReasons())
	}
	problem := fmt.Sprintf("change of %.300s is destructive, and access can widen", path)
	return functions.ErrUnconfirmed(problem, append(widening, p.destructiveReasons()...), "allowDestructive", "allowWidening")
}

// wideningReasons describes the changes that remove a protection, and the collections whose access
// widens or may do so unnoticed.
func (p *plan) wideningReasons() (reasons []string) {
	for i := range p.result.Access {
		if row := &p.result.Access[i]; row.Widened > 0 {
			reasons = append(reasons, row.Widening())
		}
	}
	for _, change := range p.result.Changes {
		if change.Widening {
			reasons = append(reasons, fmt.Sprintf("change of %.300s removes a protection", change.Path))
		}
	}
	return append(reasons, p.unverified...)
}

// destructiveReasons returns the reasons of the destructive changes that have one.
func (p *plan) destructiveReasons() (reasons []string) {
	for _, change := range p.result.Changes {
		if change.Reason != "" {
			reasons = append(reasons, change.Reason)
		} else if change.Destructive && change.Widening && p.allowWidening { // Otherwise, [plan.wideningReasons] names it.
			reasons = append(reasons, fmt.Sprintf("change of %.300s removes a protection", change.Path))
		}
	}
	return reasons
}

// validateSettings lets the state machine validate the settings without applying them.
func (p *plan) validateSettings() error {
	for _, op := range p.op.Ops {
		if trial, ok := op.(command.Configure); ok {
			trial.DryRun, trial.IfRevision = true, nil
			if _, err := cluster.Do(p.req.Context(), p.service.cluster, command.Unrestricted(), p.app, trial); !fault.Is(err, fault.PreconditionFailed) {
				return err
			}
		}
	}
	return nil
}

// await returns a deployment when it has ended, or as soon as the request need not wait for it.
func (p *plan) await(id uint64) (*entity.Deployment, error) {
	// The first read needs only the request's own write, which it finds even if the application has
	// since left this node.
	start := time.Now()
	d, err := p.service.read(p.req.Context(), p.app, id)
	if err != nil {
		return nil, err
	}
	// If the wait fails, the deployment continues, and the client can poll it.
	for polls := 0; d.State == entity.DeploymentBuilding && d.Total <= maxAwaited && time.Since(start) <= maxWait; polls++ {
		if p.park() != nil {
			break
		}
		ctx := p.req.Context()
		if !backoff.Sleep(ctx, backoff.Delay(2*time.Millisecond, 100*time.Millisecond, polls/2)) {
			break
		}
		latest, err := p.service.read(entity.WithFreshness(ctx, entity.Freshness{Since: time.Now(), Wrote: true}), p.app, id)
		if err != nil {
			break
		}
		d = latest
	}
	return d, nil
}

// failure returns the error for p.result, or nil if the deployment has not failed.
func (p *plan) failure() error {
	d := &p.result.deployment
	if d.Error == "" {
		return nil
	}
	code, message := fault.Conflict, fmt.Sprintf("deployment %d failed, and nothing was changed: %s", d.ID, d.Error)
	if d.State == entity.DeploymentActive.String() {
		message = fmt.Sprintf("deployment %d is active, but a setting could not be applied: %s", d.ID, d.Error)
	}
	if v := d.Violations; v != nil {
		message += fmt.Sprintf("; see entity %s in collection %s", v.First[0].UUID, v.First[0].Collection)
		if v.First[0].Reason != d.Error {
			message += fmt.Sprintf(" (%.300s)", v.First[0].Reason)
		}
		if v.Tolerable == v.Count {
			code = fault.ConfirmationRequired
			message += "; migrate or repair them, or set allowDestructive=true to keep them as they are, apart from converting their times"
		}
	}
	data, err := json.Marshal(p.result)
	if err != nil {
		return err
	}
	return wire.WithData(data, fault.New(code, "%s", message))
}
