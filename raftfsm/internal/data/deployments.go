package data

import (
	"cmp"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/constraints"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/internal/write"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// This file starts, activates and ends deployments; copies.go builds their copies.
//
// Submission and activation both apply the deployment's operations and then examine the result. If
// a collection needs a copy that the build lacks, they revert the operations and add the copy. The
// code that validates settings is therefore the same for every deployment.

// trial is the result of applying the operations of a deployment.
type trial struct {
	bundle, release uint64
	handled         int      // number of the new bundle or uploaded release
	configured      []string // collections whose settings or entities change
	migrated        []string // collections that have pending migrations
	locked          []string // collections that the result depends on
	copies          []plannedCopy
	waits           bool // whether the operations must wait for a pending deletion; see [checkDeleteActions]
}

// plannedCopy is a copy that a deployment needs.
type plannedCopy struct {
	entity.Copy
	settings entity.Settings
	entities uint64
}

// SubmitDeployment applies a [command.SubmitDeployment].
func SubmitDeployment(tx *Tx, op *command.SubmitDeployment) (txn.Result, error) {
	pending, err := tx.Build(tx.App)
	purgedErr := tx.CheckNotPurged(tx.App)
	if err := cmp.Or(err, purgedErr); err != nil {
		return txn.Result{}, err
	}
	if pending.ID != 0 && pending.Digest == op.Digest && pending.DryRun == op.DryRun {
		return building(pending.ID), nil
	}
	t, err := tryDeployment(tx, op)
	if err != nil {
		return txn.Result{}, err
	}
	parts, _ := partsOf(*op)
	builds := len(t.copies) > 0 || t.waits
	conflicts := pending.ID != 0 && (builds || overlaps(tx, pending, parts))
	if conflicts && !pending.DryRun {
		return txn.Result{}, errPending(pending)
	}
	if builds || op.DryRun {
		revert(tx)
	}
	if op.DryRun && !builds {
		return txn.Result{}, nil
	}
	if conflicts {
		if err := cancelDryRun(tx); err != nil {
			return txn.Result{}, err
		}
	}
	last, _, err := tables.LastDeployment.In(tx.App).Get(tx.Batch)
	if err != nil {
		return txn.Result{}, err
	}
	d := entity.Deployment{ID: last + 1, DryRun: op.DryRun, By: fault.Truncate(op.By, catalog.MaxName), Created: tx.Time, Collections: t.configured}
	tables.LastDeployment.In(tx.App).Put(tx.Batch, d.ID)
	if d.ID > entity.MaxDeployments {
		tables.Deployments.In(tx.App).Delete(tx.Batch, d.ID-entity.MaxDeployments)
	}
	bypassesPending := pending.ID != 0 && !conflicts
	if !builds && (len(op.Remaining) == 0 || bypassesPending) {
		d.State = entity.DeploymentActive
		d.Finished = tx.Time
		d.Bundle = t.bundle
		d.Release = t.release
		d.Incomplete = len(op.Remaining) > 0
		tables.Deployments.In(tx.App).Put(tx.Batch, d.ID, d)
		return txn.Result{Outcome: command.Outcome{Deployment: d.ID, Handled: t.handled}}, nil
	}
	d.State = entity.DeploymentBuilding
	b := tx.Writer.StartBuild(&entity.Build{Deployment: d, Digest: op.Digest, Parts: parts, Locked: t.locked})
	addCopies(tx, b, t.copies)
	if !builds { // The task only applies the remaining settings.
		setActivated(b, t)
	}
	tables.BuildCommand.In(tx.App).Put(tx.Unmetered, command.AppendSubmission(nil, op))
	task := entity.Task{ID: entity.DeployTask(tx.App, d.ID), Kind: entity.TaskDeploy, App: tx.App, Priority: entity.Normal}
	return building(d.ID), tx.RestartTask(&task)
}

func building(id uint64) txn.Result {
	return txn.Result{Outcome: command.Outcome{Deployment: id, Created: true}}
}

func errPending(b *entity.Build) error {
	return command.Reject(fault.Conflict, "deployment %d is still building; wait until it has finished, or cancel it", b.ID)
}

// revert is like [txn.Tx.Revert], but also discards the state of this package.
func revert(tx *Tx) {
	tx.Revert()
	tx.Writer.Revert()
}

// tryDeployment applies the operations of a deployment, and determines the copies that they need.
func tryDeployment(tx *Tx, op *command.SubmitDeployment) (*trial, error) {
	t := &trial{migrated: op.Migrated}
	tx = tx.withPolicy(write.Deployment)
	tx.trial = t
	for _, name := range op.Empty {
		c, err := tx.Peek(name)
		if err == nil && c.Count > 0 {
			err = command.Reject(fault.ConfirmationRequired, "collection %s is no longer empty, so the change of its settings is destructive; deploy again", name)
		}
		if err := tx.CheckBudgetAfter(err); err != nil {
			return t, err
		}
	}
	for _, part := range op.Ops {
		res, err := tx.Apply(part)
		if err != nil {
			return t, err
		}
		number := uint64(res.Handled) // #nosec G115 -- not negative
		switch part := part.(type) {
		case command.Deploy:
			t.bundle, t.handled = number, res.Handled
		case command.DeploySite:
			t.release, t.handled = number, res.Handled
		case command.RollBackSite:
			t.release = number
		case command.Configure:
			for _, change := range part.Collections {
				t.configured = append(t.configured, change.Settings.Collection)
			}
		}
	}
	if err := replanOutdated(tx); err != nil {
		return t, err
	}
	for _, name := range op.Migrated {
		if _, err := tx.Finder.Open(name, nil); err != nil {
			return t, err
		}
	}
	for before, c := range tx.Catalog.Opened() {
		migrates := slices.Contains(op.Migrated, c.Name)
		if !c.IsConfigured() && !migrates {
			continue
		}
		t.locked = append(t.locked, relatedCollections(c)...)
		cp, err := planCopy(tx, before, c, migrates, op.AllowDestructive)
		if err != nil {
			return t, err
		}
		if cp != nil {
			t.copies = append(t.copies, *cp)
		}
	}
	t.configured = sortedSet(append(t.configured, op.Migrated...))
	t.locked = sortedSet(t.locked)
	return t, nil
}

func sortedSet(names []string) []string {
	slices.Sort(names)
	return slices.Compact(names)
}

// relatedCollections returns the name of a collection, and those that references link to it.
func relatedCollections(c *catalog.Collection) []string {
	names := []string{c.Name}
	for _, r := range c.Settings.Model.References {
		names = append(names, r.Collection)
	}
	for _, r := range c.Settings.Referrers {
		names = append(names, r.Collection)
	}
	for _, d := range c.Settings.Dependents {
		names = append(names, d.Collection)
	}
	return names
}

// partsOf returns the parts of an application that op changes, and reports whether op can change
// those or the settings of a collection.
func partsOf(op command.Op) (parts entity.Parts, configures bool) {
	for op := range command.All(op) {
		switch op := op.(type) {
		case command.Configure:
			if op.Teams != nil || op.AutoCreate != nil || op.NameKeys {
				parts |= entity.PartApplication
			}
		case command.Deploy:
			parts |= entity.PartFunctions
		case command.DeploySite, command.RollBackSite, command.RemoveSite:
			parts |= entity.PartSite
		case command.PutSettings, command.ClearSettings:
		default:
			continue
		}
		configures = true
	}
	return parts, configures
}

// overlaps reports whether the command has changed a part or a collection that a build has locked.
func overlaps(tx *Tx, b *entity.Build, parts entity.Parts) bool {
	for _, c := range tx.Catalog.Opened() {
		if _, locked := slices.BinarySearch(b.Locked, c.Name); locked && c.IsConfigured() {
			return true
		}
	}
	return b.Parts&parts != 0
}

func cancelDryRun(tx *Tx) error {
	b, err := tx.Writer.Build()
	if err != nil {
		return err
	}
	return endBuild(tx, b, entity.DeploymentFailed, "the dry run was canceled by another deployment")
}

// updateBuild stores the changes that a command has made to the pending deployment. It rejects the
// command if it changes what the deployment has locked, or if it must wait for the activation. It
// must be called at the end of every command.
func updateBuild(tx *Tx, op command.Op) error {
	if tx.App < entity.FirstApp {
		return nil
	}
	pending, err := tx.Build(tx.App)
	if err != nil {
		return err
	}
	if pending.ID == 0 && tx.Writer.ChangedBuild() == nil {
		return nil
	}
	parts, configures := partsOf(op)
	if configures && command.KindOf(op) != command.KindSubmitDeployment && overlaps(tx, pending, parts) {
		if !pending.DryRun {
			return errPending(pending)
		}
		if err := cancelDryRun(tx); err != nil {
			return err
		}
	}
	b := tx.Writer.ChangedBuild()
	mayWait := !tx.IsTaskStep && !appliesDeployment(op) // The build may be waiting for a cascade.
	violatesPause := b != nil && b.HasMarked() && b.IsPaused(tx.Time)
	if violatesPause && mayWait {
		return command.Rejection{Fault: command.ErrPaused}
	}
	return tx.Writer.StoreBuild()
}

func appliesDeployment(op command.Op) bool {
	kind := command.KindOf(command.Main(op))
	return kind == command.KindSubmitDeployment || kind == command.KindActivateDeployment
}

// buildOf is like [write.Writer.Build], but rejects the command unless the given deployment is
// pending.
func buildOf(tx *Tx, id uint64) (*write.Build, error) {
	b, err := tx.Writer.Build()
	if err != nil {
		return nil, err
	}
	if b.ID != id || id == 0 {
		return nil, command.Reject(fault.EntityNotFound, "deployment %d is not building", id)
	}
	return b, nil
}

// ActivateDeployment applies a [command.ActivateDeployment].
func ActivateDeployment(tx *Tx, op *command.ActivateDeployment) (txn.Result, error) {
	b, err := buildOf(tx, op.Deployment)
	if err != nil {
		return txn.Result{}, err
	}
	if b.Activated {
		return txn.Result{}, nil
	}
	scanning := slices.ContainsFunc(b.Copies, func(cp entity.Copy) bool { return !cp.IsScanned() })
	if scanning {
		return txn.Result{}, nil
	}
	// A dry run never uses its copies, so it need not wait for an interval without writes.
	maxStale := 0
	if b.DryRun {
		maxStale = write.MaxSkippedStale
	}
	stale, err := b.ListStale(maxStale + 1)
	if err != nil {
		return txn.Result{}, err
	}
	if len(stale) > maxStale {
		if b.Violations > 0 {
			return txn.Result{}, endBuild(tx, b, entity.DeploymentFailed, "")
		}
		return txn.Result{}, postponeActivation(tx, b, op.Pause)
	}
	complete, err := isComplete(tx, b)
	switch {
	case err != nil:
	case b.Violations > 0:
		err = endBuild(tx, b, entity.DeploymentFailed, "")
	case b.DryRun:
		err = endBuild(tx, b, entity.DeploymentPassed, "")
	case complete:
		err = activate(tx, op)
	case op.Pause:
		b.PausedAt = tx.Time
	}
	return txn.Result{}, err
}

// postponeActivation removes stale entities instead of activating the deployment, whose operations
// may need the whole budget.
func postponeActivation(tx *Tx, b *write.Build, pause bool) error {
	if pause {
		b.PausedAt = tx.Time
	}
	_, err := removeStale(tx, b)
	return err
}

// activate applies the pending deployment, whose copies must be complete.
func activate(tx *Tx, op *command.ActivateDeployment) error {
	if u, _ := tx.Ledger.Get(tx.App); u.Counting() {
		return command.Reject(fault.Conflict, "usage of the application is still being counted; retry later")
	}
	submission, err := readSubmission(tx, op)
	if err != nil {
		return err
	}
	t, err := tryDeployment(tx, &submission)
	if err != nil {
		return err
	}
	b, err := tx.Writer.Build()
	if err != nil {
		return err
	}
	missing := slices.DeleteFunc(t.copies, func(needed plannedCopy) bool {
		cp := b.Copy(needed.ID)
		return cp != nil && (cp.Storage != 0 || needed.Storage == 0)
	})
	if len(missing) > 0 {
		revert(tx)
		b, err := tx.Writer.Build()
		if err != nil {
			return err
		}
		addCopies(tx, b, missing)
		return nil
	}
	if t.waits {
		return command.Reject(fault.Conflict, "cannot change a reference while a deletion is being completed; retry later")
	}
	for i := range b.Copies {
		if err := switchTo(tx, b, &b.Copies[i]); err != nil {
			return err
		}
	}
	tx.Ledger.ChargeMigration(tx.App, entity.ID{}, b.Growth)
	tx.Ledger.Charge(tx.App, tables.CompositeBytes, b.CompositeGrowth)
	setActivated(b, t)
	return nil
}

// setActivated records that the operations of the deployment have been applied, and releases the
// locks that the remaining settings do not need.
func setActivated(b *write.Build, t *trial) {
	b.Activated = true
	b.Bundle = t.bundle
	b.Release = t.release
	b.Scanned = b.Total
	b.Locked = nil
	b.Parts &= entity.PartApplication
	b.Copies = nil
}

// readSubmission returns the command of the pending deployment, as it must be applied now.
func readSubmission(tx *Tx, op *command.ActivateDeployment) (command.SubmitDeployment, error) {
	stored, _, err := tables.BuildCommand.In(tx.App).Get(tx.Unmetered)
	if err != nil {
		return command.SubmitDeployment{}, err
	}
	submission, err := command.DecodeSubmission(stored)
	for i, part := range submission.Ops {
		switch part := part.(type) {
		case command.Deploy:
			part.FirstDue = op.FirstDue
			submission.Ops[i] = part
		case command.ChangeRecords:
			submission.Ops[i] = op.History
		case command.Configure:
			part.IfRevision = nil // Only unrelated collections can have changed.
			submission.Ops[i] = part
		}
	}
	return submission, err
}

// maxChargedUsers is the number of users that one [command.EndDeployment] charges.
const maxChargedUsers = 2000

// EndDeployment applies a [command.EndDeployment].
func EndDeployment(tx *Tx, op *command.EndDeployment) (txn.Result, error) {
	b, err := buildOf(tx, op.Deployment)
	switch {
	case err != nil:
		return txn.Result{}, err
	case b.Activated != op.Activated:
		return txn.Result{}, command.Reject(fault.Conflict, "deployment %d has already been activated", b.ID)
	case !b.Activated:
		return txn.Result{}, endBuild(tx, b, entity.DeploymentFailed, op.Error)
	}
	var users []entity.ID
	growth := tables.UserGrowth.In(tx.App)
	err = tables.Scan(tx.Batch, growth, entity.ID{}, func(user entity.ID, _ int64) (bool, error) {
		users = append(users, user)
		return len(users) < maxChargedUsers, nil
	})
	if err != nil {
		return txn.Result{}, err
	}
	for _, user := range users {
		delta, _, err := growth.Get(tx.Batch, user)
		growth.Delete(tx.Batch, user)
		tx.Ledger.ChargeMigration(tx.App, user, delta)
		if err != nil {
			return txn.Result{}, err
		}
	}
	if len(users) == maxChargedUsers {
		return txn.Result{}, nil
	}
	return txn.Result{}, endBuild(tx, b, entity.DeploymentActive, op.Error)
}

// endBuild records the final state of the deployment, and deletes everything that its build has
// stored.
func endBuild(tx *Tx, b *write.Build, state entity.DeploymentState, cause string) error {
	for i := range b.Copies {
		if err := discardCopy(tx, &b.Copies[i]); err != nil {
			return err
		}
	}
	for _, table := range []*tables.Schema{
		tables.CopySettings.Schema, tables.CopyPartial.Schema, tables.Marks.Schema,
		tables.StaleCopies.Schema, tables.MissingTargets.Schema, tables.UserGrowth.Schema,
	} {
		tx.Unmetered.DeleteRange(table.In(tx.App).Range(tx.Partition))
	}
	tables.Build.In(tx.App).Delete(tx.Batch)
	tables.BuildCommand.In(tx.App).Delete(tx.Batch)
	b.State = state
	b.Finished = tx.Time
	b.Error = fault.Ellipsize(cause, entity.MaxViolationText)
	tables.Deployments.In(tx.App).Put(tx.Batch, b.ID, b.Deployment)
	// Remove earlier builds that have ended after their turn to be forgotten.
	last, _, err := tables.LastDeployment.In(tx.App).Get(tx.Batch)
	if last > entity.MaxDeployments {
		deployments := tables.Deployments.In(tx.App)
		tx.Unmetered.DeleteRange(deployments.Key(tx.Partition, 0), deployments.Key(tx.Partition, min(b.ID, last-entity.MaxDeployments+1)))
	}
	tx.Writer.ForgetBuild()
	tx.ForgetDeployed()
	removeErr := tx.RemoveTask(entity.DeployTask(tx.App, b.ID))
	return cmp.Or(err, removeErr)
}

// discardCopy deletes the storage of a copy, and the counters of its new sequences.
func discardCopy(tx *Tx, cp *entity.Copy) error {
	if cp.Storage == 0 {
		return nil
	}
	c, err := tx.Peek(cp.Collection)
	planned, _, settingsErr := tables.CopySettings.In(tx.App).Get(tx.Unmetered, cp.ID)
	if err = cmp.Or(err, settingsErr); err != nil {
		return err
	}
	deleteStorage(tx, cp.Storage)
	for _, k := range planned.Plan.Constraints {
		if active := c.Settings.Plan.Constraint(k.Number); k.Kind == entity.SequenceConstraint && (active == nil || !active.Same(&k)) {
			tx.Batch.DeleteRange(constraints.Counters(c, k.Number).Range(tx.Partition))
		}
	}
	return nil
}

func deleteStorage(tx *Tx, s entity.StorageID) {
	for lower, upper := range keys.StorageRanges(tx.Partition, tx.App, s) {
		tx.Unmetered.DeleteRange(lower, upper)
	}
}
