package deployments

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/background"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/compiled"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/ext/functions"
	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

const (
	// A step takes no further entity once it has reached one of these limits.
	stepEntities = 256
	stepBytes    = 512 << 10
	// readBytes is the memory for reading the entities of a step. The last one can have the maximum
	// size, and a reverse scan holds another copy before its size is known.
	readBytes = stepBytes + 2*command.MaxEntity
	// maxMemoryWait is the time after which a step stops waiting for memory, and is retried.
	maxMemoryWait = 5 * time.Second

	// maxStall is the time after which a build fails if it has not come closer to its activation.
	maxStall = 10 * time.Minute
	// A build pauses writes only if it has just copied all marked entities within maxCatchUp. The
	// interval between pauses doubles from minPauseInterval up to maxPauseInterval.
	maxCatchUp       = entity.PauseMillis * time.Millisecond / 4
	minPauseInterval = 3 * time.Second
	maxPauseInterval = time.Minute
	// idleDelay is the delay between attempts to activate while writes are not paused.
	idleDelay = 50 * time.Millisecond
)

// errEnded means that the deployment is no longer pending.
var errEnded = errors.New("the build has ended")

// builder advances one deployment. The state machine holds its progress and verifies each step, so
// another node can take over at any time.
type builder struct {
	service *service
	task    *entity.Task
	entity.Build

	// The following fields are set by the first step.
	app       *directory.Application
	migrator  *functions.Migrator
	remaining []byte
	rules     pendingRules
	confirmed bool // see [command.SubmitDeployment.AllowDestructive]

	progressed time.Time // last time at which the scan or a deletion has advanced, or the backlog has shrunk
	backlog    int       // smallest number of marks since the scan
	pauses     int
	nextPause  time.Time
	queued     time.Duration // time for which the current pass has waited for other builds

	deletions deletionSample
	sampled   time.Time // time at which deletions was read
}

// runBuild runs the task of a deployment until the deployment has ended, or until this node must
// stop.
func (s *service) runBuild(ctx context.Context, t *entity.Task, host background.Host) (background.Step, error) {
	host.Release()
	b := &builder{service: s, task: t, progressed: time.Now(), backlog: math.MaxInt}
	defer func() {
		if b.migrator != nil {
			b.migrator.Close()
		}
	}()
	for ctx.Err() == nil {
		local, err := host.View() // It fails if the application has moved.
		if err != nil {
			return background.Step{}, err
		}
		closeErr := local.Close()
		advanceErr := b.advance(ctx)
		err = cmp.Or(closeErr, advanceErr)
		if errors.Is(err, errEnded) {
			break
		}
		if err != nil && ctx.Err() == nil {
			b.handle(ctx, err)
		}
	}
	return background.Step{Idle: true, NotBefore: time.Now()}, nil // The state machine removes the task.
}

// handle ends the deployment if a retry would not help, and otherwise waits before the retry.
func (b *builder) handle(ctx context.Context, cause error) {
	var reason string
	f := fault.ClientError(cause)
	switch {
	case errors.As(cause, new(*functions.MigrationError)):
		reason = cause.Error()
	case fault.Is(cause, fault.DiskFull) && !b.Activated:
		reason = "the disk is too full for a copy of the collections"
	case fault.Is(cause, fault.Conflict), fault.Is(cause, fault.TooManyRequests):
	case f != nil:
		reason = f.Message
	}
	if reason == "" && time.Since(b.progressed) > maxStall {
		b.service.log.Warn("build made no progress; ending it", "app", b.task.App, "deployment", b.ID, "error", cause)
		reason = fmt.Sprintf("no progress for %v: %s", maxStall, cmp.Or(f, &fault.Error{Message: string(fault.CodeOf(cause))}).Message)
	}
	if reason != "" && b.ID != 0 {
		cause = b.end(ctx, reason)
	}
	if cause != nil {
		b.service.log.Debug("build step failed; retrying", "app", b.task.App, "deployment", b.ID, "error", cause)
		backoff.Sleep(ctx, min(b.service.backoff, time.Second))
	}
}

func (b *builder) propose(ctx context.Context, op command.Op) error {
	_, err := cluster.Do(ctx, b.service.cluster, command.Unrestricted(), b.task.App, op)
	return err
}

// read refreshes b.Build, and calls f with the same view.
func (b *builder) read(ctx context.Context, f func(*storage.View) error) error {
	return cluster.Read(ctx, b.service.cluster, b.task.App, func(v *storage.View) error {
		build, _, err := tables.Build.In(b.task.App).Get(v)
		if err != nil {
			return err
		}
		if entity.DeployTask(b.task.App, build.ID) != b.task.ID {
			return errEnded
		}
		b.Build = build
		return f(v)
	})
}

// advance does the next piece of work.
func (b *builder) advance(ctx context.Context) error {
	if b.migrator == nil {
		return b.load(ctx)
	}
	if err := b.read(ctx, func(*storage.View) error { return nil }); err != nil {
		return err
	}
	if err := b.followDeletions(ctx); err != nil {
		return err
	}
	switch unscanned := slices.IndexFunc(b.Copies, func(c entity.Copy) bool { return !c.IsScanned() }); {
	case b.Activated:
		return b.finish(ctx)
	case unscanned >= 0:
		b.backlog = math.MaxInt
		err := b.step(ctx, b.Copies[unscanned], nil)
		if err == nil {
			b.progressed = time.Now()
		}
		return err
	case b.DryRun || b.Violations > 0:
		if err := b.activate(ctx, false); err != nil {
			return err
		}
		return b.endIfStalled(ctx)
	}
	return b.catchUp(ctx)
}

// endIfStalled fails a deployment whose activation the writes of clients have delayed for too long.
func (b *builder) endIfStalled(ctx context.Context) error {
	if b.Activated || time.Since(b.progressed) <= maxStall {
		return nil
	}
	return b.end(ctx, fmt.Sprintf("clients have changed entities faster than the build could copy them for %v", maxStall))
}

// load reads the deployment's command.
func (b *builder) load(ctx context.Context) error {
	var op command.SubmitDeployment
	err := b.read(ctx, func(v *storage.View) (err error) {
		op, err = functions.ReadSubmission(v, b.task.App)
		return err
	})
	if err == nil {
		b.app, err = b.service.directory.ApplicationByNumber(ctx, b.task.App)
	}
	if err == nil {
		b.remaining = op.Remaining
		b.rules = pendingRulesOf(&op)
		b.confirmed = op.AllowDestructive
		b.migrator, err = b.service.Functions.NewMigrator(ctx, &b.app.Application, &op)
	}
	return err
}

// catchUp copies the marked entities, and then tries to activate the deployment.
func (b *builder) catchUp(ctx context.Context) error {
	const maxListed = 100_000
	start, backlog := time.Now(), 0
	b.queued = 0
	for _, cp := range b.Copies {
		var marked []entity.Seq
		err := b.read(ctx, func(v *storage.View) error {
			return tables.Each(v, tables.Marks.In(b.task.App).Of(cp.ID), func(seq entity.Seq, _ struct{}) {
				backlog++
				if len(marked) < maxListed {
					marked = append(marked, seq)
				}
			})
		})
		if err != nil {
			return err
		}
		for len(marked) > 0 {
			if err := b.step(ctx, cp, &marked); err != nil {
				return err
			}
		}
	}
	var stale int // The next attempt to activate removes a part of them.
	err := b.read(ctx, func(v *storage.View) (err error) {
		stale, err = tables.StaleCopies.In(b.task.App).Count(v)
		return err
	})
	if err != nil {
		return err
	}
	backlog += stale
	if backlog < b.backlog {
		b.backlog, b.progressed = backlog, time.Now()
	}
	pause := time.Since(start)-b.queued < maxCatchUp && time.Now().After(b.nextPause)
	if err := b.activate(ctx, pause); err != nil {
		return err
	}
	if !b.Activated && stale == 0 && !b.IsPaused(time.Now().UnixMilli()) {
		backoff.Sleep(ctx, idleDelay)
	}
	return b.endIfStalled(ctx)
}

// activate proposes a [command.ActivateDeployment], and refreshes b.Build.
func (b *builder) activate(ctx context.Context, pause bool) error {
	if !b.DryRun {
		if err := b.service.Config.CheckRemaining(ctx, b.task.App, b.remaining); err != nil {
			return err
		}
	}
	op := command.ActivateDeployment{Deployment: b.ID, Pause: pause}
	pausedAt := b.PausedAt
	err := b.read(ctx, func(v *storage.View) error {
		if err := b.migrator.PrepareActivation(v, &b.Build, &op); err != nil {
			return err
		}
		if b.confirmed || b.DryRun {
			return nil
		}
		return b.migrator.CheckQueuedCalls(ctx, v, &op) // Calls may have been queued since the submission.
	})
	if err == nil {
		err = b.propose(ctx, op)
	}
	if err != nil {
		return err
	}
	err = b.read(ctx, func(*storage.View) error { return nil })
	switch {
	case errors.Is(err, errEnded):
		b.count(ctx)
	case b.Activated:
		b.migrator.CountFinished()
		b.progressed = time.Now()
	case b.PausedAt != pausedAt:
		b.service.pauses.Inc()
		b.pauses, b.nextPause = b.pauses+1, time.Now().Add(backoff.Delay(minPauseInterval, maxPauseInterval, b.pauses))
	}
	return err
}

// finish completes an activated deployment.
func (b *builder) finish(ctx context.Context) error {
	if len(b.remaining) > 0 {
		if err := b.service.Config.ApplyRemaining(ctx, b.app, b.remaining); err != nil {
			return err
		}
		b.remaining = nil
	}
	return b.end(ctx, "")
}

// end ends the deployment, which fails unless it has been activated.
func (b *builder) end(ctx context.Context, reason string) error {
	for {
		err := b.propose(ctx, command.EndDeployment{Deployment: b.ID, Activated: b.Activated, Error: reason})
		if err == nil {
			err = b.read(ctx, func(*storage.View) error { return nil })
		}
		if errors.Is(err, errEnded) {
			b.count(ctx)
			return nil
		}
		if err != nil {
			return err
		}
	}
}

// count records the result of a deployment that this node has ended.
func (b *builder) count(ctx context.Context) {
	if d, err := b.service.read(ctx, b.task.App, b.ID); err == nil && d.Total > 0 {
		b.service.builds.WithLabelValues(d.State.String()).Inc()
		b.service.log.Info("build ended", "app", b.task.App, "deployment", d.ID, "state", d.State.String(), "entities", d.Total, "violations", d.Violations)
	}
}

// step migrates, validates and copies the next entities of the scan. If marked is not nil, it takes
// the leading entities of that list instead, and removes them from it.
func (b *builder) step(ctx context.Context, cp entity.Copy, marked *[]entity.Seq) error {
	start := time.Now()
	ticket := b.service.steps.Acquire(ctx, fairshare.Client{}, []entity.ID{b.app.Organization})
	if ticket == nil {
		return context.Cause(ctx)
	}
	defer ticket.Release()
	b.queued += time.Since(start)
	memory := fairshare.BudgetOf(ctx).Reservation(0)
	defer memory.Release()
	stored, check, err := b.readStep(ctx, &memory, &cp, marked)
	if err != nil {
		return err
	}
	op := command.BuildStep{Deployment: b.ID, Collection: cp.ID, Scans: marked == nil, After: cp.Cursor}
	op.Items, err = b.process(ctx, &cp, check, stored)
	if failed, ok := errors.AsType[*functions.MigrationError](err); ok {
		return b.reportFailure(ctx, op, stored[:failed.Index+1], failed)
	}
	if err != nil {
		return err
	}
	if marked != nil {
		*marked = (*marked)[len(op.Items):]
	}
	return b.propose(ctx, op)
}

// readStep returns the entities of a step and the settings that they must satisfy, and extends
// memory to cover both. The settings are compiled for each step, because builds that kept them
// while they wait could fill their organization's share.
func (b *builder) readStep(ctx context.Context, memory *fairshare.Reservation, cp *entity.Copy, marked *[]entity.Seq) (stored []entity.Entity, check *schemaCheck, err error) {
	waitCtx, cancel := context.WithTimeout(ctx, maxMemoryWait)
	defer cancel()
	// The sizes are estimates for the worst case, and must leave memory for migrating and validating.
	limit := fairshare.BudgetOf(ctx).Limit() / 2
	if err := memory.Admit(waitCtx, min(readBytes, limit)); err != nil {
		return nil, nil, err
	}
	reserve := func(n int64) error { return memory.Grow(waitCtx, min(memory.Size()+int(n), limit)) }
	err = b.read(ctx, func(v *storage.View) (err error) {
		if marked == nil {
			stored, err = readUnscanned(v, b.task.App, cp)
		} else {
			stored, err = readListed(v, b.task.App, cp.ID, *marked)
		}
		if err != nil {
			return err
		}
		size := 0
		for i := range stored {
			size += len(stored[i].JSON)
		}
		memory.Shrink(size)
		check, err = newSchemaCheck(compiled.InSlot(reserve), v, b.task.App, cp)
		if err != nil {
			return err
		}
		if !cp.Migrates {
			return nil
		}
		check.guards, err = readGuards(v, b.task.App, cp.Collection, &check.active, &check.next, b.rules)
		return err
	})
	return stored, check, err
}

// reportFailure records the last of the entities, for which a migration has failed, as a violation.
// It returns the error that ends the build.
func (b *builder) reportFailure(ctx context.Context, op command.BuildStep, list []entity.Entity, failed *functions.MigrationError) error {
	for i := range list {
		op.Items = append(op.Items, command.BuildItem{Seq: list[i].Seq}) // Without a revision, the entity is only marked.
	}
	last := &op.Items[len(list)-1]
	last.Rev = list[len(list)-1].Rev
	last.Violation = failed.Message
	return cmp.Or[error](b.propose(ctx, op), failed)
}

// readUnscanned returns the entities for the next step of a scan. The last step ends with the
// sequence number cp.Last, which has only a placeholder if no entity has it.
func readUnscanned(v *storage.View, app entity.AppID, cp *entity.Copy) (list []entity.Entity, err error) {
	it, err := storage.ScanEntities(v, app, cp.ID, cp.Cursor, cp.Last+1)
	if err != nil {
		return nil, err
	}
	defer func() { err = cmp.Or(err, it.Close()) }()
	more := it.Last()
	for size := 0; more && len(list) < stepEntities && size < stepBytes; more = it.Prev() {
		e, err := entity.DecodeRecord(bytes.Clone(it.Value()))
		if err != nil {
			return nil, err
		}
		list = append(list, e)
		size += len(e.JSON)
	}
	if !more && (len(list) == 0 || list[len(list)-1].Seq != cp.Last) {
		list = append(list, entity.Entity{Seq: cp.Last})
	}
	return list, it.Err()
}

// readListed returns the entities for the leading sequence numbers, and placeholders for those that
// no entity has.
func readListed(v *storage.View, app entity.AppID, c entity.CollectionID, seqs []entity.Seq) (list []entity.Entity, err error) {
	for size := 0; len(list) < min(len(seqs), stepEntities) && size < stepBytes && err == nil; {
		var e entity.Entity
		e, _, err = storage.ReadEntity(v, app, c, seqs[len(list)])
		e.Seq = seqs[len(list)]
		list = append(list, e)
		size += len(e.JSON)
	}
	return list, err
}

// process returns the items for at least one of the leading entities.
func (b *builder) process(ctx context.Context, cp *entity.Copy, check *schemaCheck, stored []entity.Entity) ([]command.BuildItem, error) {
	// A step ends before a placeholder, unless it starts with one.
	n := slices.IndexFunc(stored, func(e entity.Entity) bool { return e.Rev == 0 })
	if n == 0 {
		return []command.BuildItem{{Seq: stored[0].Seq}}, nil
	}
	if n < 0 {
		n = len(stored)
	}
	results := slices.Clone(stored[:n])
	if cp.Migrates {
		chain, err := b.migrator.DeclaredChain(cp.Collection)
		if err != nil {
			return nil, err
		}
		n, err := b.migrator.Migrate(ctx, cp.Collection, check.guards.newlyTrusted(chain), results, 2*stepBytes)
		if err != nil {
			return nil, err
		}
		results = results[:n]
	}
	session := b.service.Schemas.Start(ctx)
	defer session.Close()
	items := make([]command.BuildItem, len(results))
	for i := range results {
		item, text := &items[i], results[i].JSON
		item.Seq = stored[i].Seq
		item.Rev = stored[i].Rev
		if !bytes.Equal(text, stored[i].JSON) {
			item.JSON = text
		} else if !cp.Validates {
			continue
		}
		reason, err := session.ValidateStored(&check.next, check.nextPaths, text)
		item.Violation = fault.Ellipsize(reason, entity.MaxViolationText)
		if err != nil {
			return nil, err
		}
		if reason != "" && item.JSON == nil { // An entity that is invalid already can stay so.
			reason, err = session.ValidateStored(&check.active, check.activePaths, text)
			if err != nil {
				return nil, err
			}
			item.Tolerable = reason == ""
			if !item.Tolerable {
				item.Violation = ""
			}
		}
	}
	return items, b.convertTimes(session, check, items, stored)
}

// schemaCheck holds the settings against which a collection's entities are validated.
type schemaCheck struct {
	active, next           entity.Settings
	activePaths, nextPaths *model.Paths
	guards                 *guards // nil unless the collection is migrated
}

func newSchemaCheck(budget compiled.ResourceBudget, v *storage.View, app entity.AppID, cp *entity.Copy) (*schemaCheck, error) {
	active, activeErr := storage.ReadSettings(v, app, cp.ID)
	next, _, err := tables.CopySettings.In(app).Get(v, cp.ID)
	if err = cmp.Or(activeErr, err); err != nil {
		return nil, err
	}
	activePaths, activeErr := compiled.Paths(budget, v, app, cp.Collection, &active)
	nextPaths, err := compiled.Paths(budget, v, app, cp.Collection, &next)
	return &schemaCheck{active: active, next: next, activePaths: activePaths, nextPaths: nextPaths}, cmp.Or(activeErr, err)
}
