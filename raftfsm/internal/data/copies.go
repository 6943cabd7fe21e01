package data

import (
	"math"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/constraints"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/internal/usage"
	"github.com/trellisdb/trellis/raftfsm/internal/write"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// This file builds the copies of a deployment; see [entity.Copy]. Package write stores their
// entities, and keeps them current while clients write.

// planCopy returns the copy that a collection needs before its settings can change from those of
// before to those of c, or nil if it needs none.
func planCopy(tx *Tx, before, c *catalog.Collection, migrates, allowInvalid bool) (*plannedCopy, error) {
	if before.Count == 0 || c.Settings.Dropping {
		return nil, nil
	}
	required, err := c.ReadRuleProperties()
	if err != nil {
		return nil, err
	}
	s, former := c.Settings, &before.Settings
	unindexed := slices.ContainsFunc(required, func(p string) bool {
		return s.Plan.Indexes() && s.Plan.VectorIndex(p) == nil && (!s.Usable(p) || (c.PartiallyIndexed > 0 && !s.Requires(p)))
	})
	unindexed = unindexed || slices.ContainsFunc(s.Plan.Constraints, func(k entity.Constraint) bool {
		return k.Kind == entity.LookupConstraint && s.Building(k.Number)
	})
	changesSchema := s.Schema != "" && (s.Schema != former.Schema || !slices.Equal(s.Unvalidated, former.Unvalidated))
	cp := &plannedCopy{entities: before.Count, Copy: entity.Copy{
		Collection: c.Name, ID: c.ID, Last: before.Next - 1, Migrates: migrates,
		Validates: !allowInvalid && (changesSchema || model.AddsDimensions(&former.Model, &s.Model)),
	}}
	rewrites := migrates || model.AddsTimes(former.Times, s.Times)
	if !rewrites && !unindexed && !model.AddsConstraint(former, &s) {
		if !cp.Validates {
			return nil, nil
		}
		cp.settings = s
		return cp, nil
	}
	s.Older = nil
	s.Unique = nil
	s.HasPartialEntities = false
	s.Plan.Required = required
	s.Plan.MarksRepeats = true
	s.Plan.GeoJSON = true // A migration can create points.
	cp.settings = s
	cp.Storage = c.Storage.Other()
	cp.Fixed = []string{command.FileMetadata}
	for _, r := range s.Model.References {
		cp.Targets = append(cp.Targets, r.Collection)
	}
	for _, k := range s.Plan.Constraints {
		if k.Kind == entity.SequenceConstraint && former.Plan.Constraint(k.Number) != nil {
			cp.Fixed = append(cp.Fixed, k.Properties...)
		}
	}
	if c.Name == txn.Users {
		cp.Fixed = append(cp.Fixed, model.AccountState()...)
	}
	err = tx.Finder.EachReferrer(c, func(_ *catalog.Collection, r *model.Reference) error {
		cp.Fixed = append(cp.Fixed, r.Match...)
		return nil
	})
	cp.Targets, cp.Fixed = sortedSet(cp.Targets), sortedSet(cp.Fixed)
	return cp, err
}

// addCopies starts copies. Each may replace a copy of its collection that stores nothing.
func addCopies(tx *Tx, b *write.Build, list []plannedCopy) {
	for i := range list {
		cp := &list[i]
		if b.Copy(cp.ID) != nil {
			b.Copies = slices.DeleteFunc(b.Copies, func(other entity.Copy) bool { return other.ID == cp.ID })
			tx.Batch.DeleteRange(write.Marks(b, &cp.Copy).Range(tx.Partition))
		}
		b.Copies = append(b.Copies, cp.Copy)
		b.Total += cp.entities
		tables.CopySettings.In(tx.App).Put(tx.Batch, cp.ID, cp.settings)
	}
}

// maxRemovedStale is the number of stale entities that one command removes from the copies.
const maxRemovedStale = 2000

// removeStale removes stale entities from the copies until the command has done a slice of work. It
// reports whether none remain and the command can continue.
func removeStale(tx *Tx, b *write.Build) (current bool, err error) {
	stale, err := b.ListStale(maxRemovedStale)
	if err != nil {
		return true, err
	}
	if len(stale) == 0 {
		return true, nil
	}
	for i, at := range stale {
		allowance := work.LaterItem
		if i == 0 {
			allowance = work.Deletion
		}
		err := tx.Budget.With(allowance, func() error { return b.RemoveStale(at) })
		if i > 0 && txn.IsOverBudget(err) {
			return false, nil
		}
		if err != nil {
			return false, err
		}
		if tx.Budget.IsSliceUsed() {
			return false, nil
		}
	}
	return len(stale) < maxRemovedStale, nil
}

// isComplete reports whether no entity is marked and no reference lacks its target. It resolves
// missing targets until the command has done a slice of work.
func isComplete(tx *Tx, b *write.Build) (bool, error) {
	marked, err := tx.Batch.PeekKeys(tables.Marks.In(tx.App).Range(tx.Partition))
	if err != nil {
		return false, err
	}
	complete := !marked
	for i := range b.Copies {
		cp := &b.Copies[i]
		if len(cp.Targets) == 0 {
			continue
		}
		c, err := b.Collection(cp)
		if err != nil {
			return false, err
		}
		for k := range c.Model().References {
			resolved, err := resolveMissing(tx, b, cp, c, &c.Model().References[k])
			if err != nil {
				return false, err
			}
			complete = complete && resolved
		}
	}
	return complete, nil
}

// maxResolved is the number of missing targets of one reference that a command resolves.
const maxResolved = 2000

// resolveMissing removes the missing targets of a reference whose cascades have finished, and
// reports whether none remain. c is the collection of the copy cp.
func resolveMissing(tx *Tx, b *write.Build, cp *entity.Copy, c *catalog.Collection, r *model.Reference) (resolved bool, err error) {
	var ids []entity.ID
	missing := constraints.MissingTargets(c, r)
	err = tables.Scan(tx.Batch, missing, entity.ID{}, func(id entity.ID, _ struct{}) (bool, error) {
		ids = append(ids, id)
		return len(ids) < maxResolved && !tx.Budget.IsSliceUsed(), nil
	})
	if err != nil {
		return false, err
	}
	resolved = len(ids) < maxResolved
	for _, id := range ids {
		if tx.Budget.IsSliceUsed() {
			return false, nil
		}
		pending, err := tx.Finder.IsBeingCascaded(r, id)
		if err != nil {
			return false, err
		}
		if pending {
			resolved = false
			continue
		}
		missing.Delete(tx.Batch, id)
		if err := b.ViolateDependent(cp, r, id); err != nil {
			return false, err
		}
	}
	return resolved, nil
}

// BuildStep applies a [command.BuildStep].
func BuildStep(tx *Tx, op *command.BuildStep) (txn.Result, error) {
	b, err := buildOf(tx, op.Deployment)
	if err != nil {
		return txn.Result{}, err
	}
	cp := b.Copy(op.Collection)
	if cp == nil {
		return txn.Result{}, command.Reject(fault.EntityNotFound, "deployment %d is not building collection %d", b.ID, op.Collection)
	}
	active, err := tx.Finder.Open(cp.Collection, nil)
	if err != nil {
		return txn.Result{}, err
	}
	if op.Scans && op.After != cp.Cursor {
		return txn.Result{}, nil
	}
	// A stale entity could cause a false violation. The proposer repeats the items that are left.
	current, err := removeStale(tx, b)
	if err != nil {
		return txn.Result{}, err
	}
	if !current {
		return txn.Result{}, nil
	}
	step := buildStep{tx: tx, build: b, copy: cp, active: active}
	done, err := tx.EachItem(len(op.Items), func(i int) error {
		item := &op.Items[i]
		if op.Scans != cp.IsAhead(item.Seq) {
			return nil
		}
		if i > 0 {
			return step.process(item, false)
		}
		return tx.Budget.With(work.Rewrite, func() error { return step.process(item, true) })
	})
	if err != nil {
		return txn.Result{}, err
	}
	return txn.Result{Outcome: command.Outcome{Remaining: len(op.Items) - done}}, checkGrowth(tx, b)
}

// checkGrowth rejects a step after which the deployment would exceed a storage quota.
func checkGrowth(tx *Tx, b *write.Build) error {
	composites := tx.Ledger.Used(tx.App, tables.CompositeBytes) + uint64(max(b.CompositeGrowth, 0))
	maxComposites := uint64(usage.AdminCeiling) * tables.CompositeBytes.Limit(tx.Ledger.Quota(tx.App))
	entitiesFit := b.Growth <= 0 || tx.Ledger.Fits(tx.App, b.Growth)
	indexesFit := b.CompositeGrowth <= 0 || composites <= maxComposites
	if !entitiesFit || !indexesFit {
		return command.Reject(fault.QuotaExceeded, "the new entities or indexes exceed the application's storage quota")
	}
	return nil
}

// buildStep is a [command.BuildStep] that is being applied.
type buildStep struct {
	tx     *Tx
	build  *write.Build
	copy   *entity.Copy
	active *catalog.Collection
}

// process handles one item of a step. If the work limit stops it, it has changed nothing, unless
// mustFinish is set; the entity is then a violation.
func (s *buildStep) process(item *command.BuildItem, mustFinish bool) error {
	tx := s.tx
	b := s.build
	cp := s.copy
	scanning := cp.IsAhead(item.Seq)
	if !scanning {
		marked, err := write.Marks(b, cp).Has(tx.Batch, item.Seq)
		if err != nil {
			return err
		}
		if !marked {
			return nil
		}
	}
	e, found, err := tx.Finder.EntityAt(cp.ID, item.Seq)
	if err != nil {
		return err
	}
	changed := found && e.Rev != item.Rev // The proposer has read another version.
	if found && !changed {
		if err := s.store(item, &e, mustFinish); err != nil {
			return err
		}
	}
	switch {
	case scanning && changed:
		write.Marks(b, cp).Put(tx.Batch, item.Seq, struct{}{})
	case !scanning && !changed:
		write.Marks(b, cp).Delete(tx.Batch, item.Seq)
	}
	if scanning {
		cp.Cursor = item.Seq
		if found {
			b.Scanned++
		}
	}
	return nil
}

// store stores an entity in the copy, or records its violation.
func (s *buildStep) store(item *command.BuildItem, e *entity.Entity, mustFinish bool) error {
	b, cp := s.build, s.copy
	// A tolerable entity is also copied, because a confirmation would not waive its other violations.
	if cp.Storage != 0 && (item.Violation == "" || item.Tolerable) {
		err := b.Store(cp, s.active, e, item.JSON)
		if rejection := command.RejectionCause(err); rejection != nil && (mustFinish || !txn.IsOverBudget(err)) {
			b.Violate(cp.Collection, e.ID, rejection.Message)
			return nil
		}
		if err != nil {
			return err
		}
	}
	if item.Violation != "" {
		b.Violate(cp.Collection, e.ID, item.Violation)
		if item.Tolerable {
			b.Tolerable++
		}
	}
	return nil
}

// maxRecountedNames limits the bytes of former property names, and of new ones, that an activation
// reads. It is part of the replication protocol.
const maxRecountedNames = 16 << 20

// switchTo replaces a collection's entities and indexes with a complete copy. The collection must
// already have its new settings.
func switchTo(tx *Tx, b *write.Build, cp *entity.Copy) error {
	if cp.Storage == 0 {
		return nil
	}
	active, err := tx.Finder.Open(cp.Collection, nil)
	if err != nil {
		return err
	}
	if err := storeMarked(tx, b, cp, active); err != nil {
		return err
	}
	c, err := b.Collection(cp)
	if err != nil {
		return err
	}
	if err := b.Flush(); err != nil {
		return err
	}
	tx.Ledger.ReplaceNames(tx.App, active.Storage, cp.Storage, maxRecountedNames/len(b.Copies))
	deleteStorage(tx, active.Storage)
	duplicates := tables.Duplicates.In(tx.App)
	lower, _ := duplicates.Of(tables.Constraint{Collection: cp.ID}).Range(tx.Partition)
	_, upper := duplicates.Of(tables.Constraint{Collection: cp.ID, Number: math.MaxUint32}).Range(tx.Partition)
	tx.Batch.DeleteRange(lower, upper)
	active.SwitchTo(c)
	tx.Notify(cp.ID)
	tx.TouchCollection(cp.Collection)
	if cp.Changed == 0 || !active.Journaled {
		return nil
	}
	// The journal lacks the migrations' changes, so its subscribers must start over.
	head, _, err := tables.Journals.Of(tx.App).Get(tx.Batch, cp.ID)
	if err != nil {
		return err
	}
	head.Floor = tx.AppIndex()
	cutJournal(tx, cp.ID, head, head.Floor)
	return nil
}

// storeMarked copies the roles or groups that the deployment itself has written. They have no
// migrations.
func storeMarked(tx *Tx, b *write.Build, cp *entity.Copy, active *catalog.Collection) error {
	stale, err := b.ListStale(math.MaxInt)
	if err != nil {
		return err
	}
	for _, at := range stale {
		if err := b.RemoveStale(at); err != nil {
			return err
		}
	}
	seqs, err := tables.Keys(tx.Batch, write.Marks(b, cp))
	if err != nil {
		return err
	}
	for _, seq := range seqs {
		e, found, err := tx.Finder.EntityAt(cp.ID, seq)
		if err != nil {
			return err
		}
		if !found {
			continue
		}
		if err := b.Store(cp, active, &e, nil); err != nil {
			return err
		}
	}
	return nil
}
