package write

import (
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/constraints"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// This file keeps the copies of a deployment current while clients write; see [entity.Copy].
//
// Those writes obey only the active settings, and must cost about the same as without a build. A
// write therefore only marks its entity, and records that the version in the copy is stale. The
// steps of the build remove all stale versions before they copy any entity.

// Build holds one command's changes to the pending deployment. [Writer.StoreBuild] stores them.
type Build struct {
	entity.Build

	writer *Writer
	copies *catalog.Catalog
	marked bool // whether the command has made a copy incomplete
	// madeStale is the number of entities that the command has made stale. Waiting would not remove
	// them, because a paused command is reverted.
	madeStale int
}

// Build returns the pending deployment for changing it. Its ID is 0 if there is none.
func (w *Writer) Build() (*Build, error) {
	if w.build != nil {
		return w.build, nil
	}
	pending, err := w.tx.Build(w.tx.App)
	if err != nil {
		return nil, err
	}
	return w.StartBuild(pending), nil
}

// StartBuild makes a copy of b the pending deployment.
func (w *Writer) StartBuild(b *entity.Build) *Build {
	w.build = &Build{Build: *b, writer: w, copies: w.tx.Catalog.ForCopies()}
	w.build.Copies = slices.Clone(b.Copies)
	w.build.Examples = slices.Clip(b.Examples)
	return w.build
}

// ChangedBuild returns the pending deployment if the command may have changed it, and otherwise
// nil.
func (w *Writer) ChangedBuild() *Build { return w.build }

// ForgetBuild discards the changes to a deployment that has ended.
func (w *Writer) ForgetBuild() { w.build = nil }

// StoreBuild stores the command's changes to the pending deployment, if there are any.
func (w *Writer) StoreBuild() error {
	b := w.build
	if b == nil {
		return nil
	}
	if !w.tx.Has(protocol.MeteredCopies) {
		return w.uncounted(b.store)
	}
	return b.store()
}

func (b *Build) store() error {
	tx := b.writer.tx
	tables.Build.In(tx.App).Put(tx.Batch, b.Build)
	tx.ForgetDeployed()
	if err := b.copies.FreeNames(); err != nil {
		return err
	}
	return b.copies.Flush()
}

// HasMarked reports whether the command has made a copy incomplete.
func (b *Build) HasMarked() bool { return b.marked }

// Marks returns the entities that have changed since the scan of a copy has passed them. As a
// method, it would make every package that uses a [Writer] compile the methods of the table.
func Marks(b *Build, cp *entity.Copy) tables.Table[entity.Seq, struct{}] {
	return tables.Marks.In(b.writer.tx.App).Of(cp.ID)
}

// Collection returns a copy as a collection with the new settings.
func (b *Build) Collection(cp *entity.Copy) (*catalog.Collection, error) {
	c, err := b.copies.Copy(b.writer.tx.App, cp)
	if err != nil {
		return c, err
	}
	if b.writer.tx.Has(protocol.MeteredCopies) {
		c.ChargeLoad()
	}
	return c, nil
}

// Violate records that an entity does not satisfy the deployment, which therefore fails.
func (b *Build) Violate(collection string, id entity.ID, reason string) {
	b.Violations++
	if len(b.Examples) < entity.MaxViolations {
		reason = fault.Ellipsize(reason, entity.MaxViolationText)
		b.Examples = append(b.Examples, entity.Violation{Collection: collection, Entity: id, Reason: reason})
	}
}

// ViolateDependent records a violation if an entity in a copy refers to the given target.
func (b *Build) ViolateDependent(cp *entity.Copy, r *model.Reference, target entity.ID) error {
	dependent, found, err := b.findDependent(cp, r, target, entity.End{})
	if found {
		b.Violate(cp.Collection, dependent, constraints.DanglingReason(r))
	}
	return err
}

// MaxSkippedStale is the number of stale entities that a search for a dependent in a copy may skip.
// If there are more, the command waits until the build has removed them; see [command.ErrPaused].
const MaxSkippedStale = 256

// findDependent returns an entity in a copy that refers to the given target. It skips the stale
// ones and the one that is being written, because they are checked when they are copied again.
func (b *Build) findDependent(cp *entity.Copy, r *model.Reference, target entity.ID, written entity.End) (id entity.ID, found bool, err error) {
	tx := b.writer.tx
	var seq entity.Seq
	skipped := 0
	lower, upper := keys.ConstraintRange(tx.Partition, tx.App, cp.Storage, r.Number, target[:])
	err = tx.Batch.While(lower, upper, func(key, _ []byte) (more bool, err error) {
		seq = keys.Tail(key)
		at := entity.End{Collection: cp.ID, Seq: seq}
		stale, err := b.isStale(at)
		if err != nil {
			return false, err
		}
		if !stale && at != written {
			found = true
			return false, nil
		}
		skipped++
		if skipped > MaxSkippedStale+b.madeStale {
			return false, command.Rejection{Fault: command.ErrPaused}
		}
		return true, tx.Charge(txn.PriceGet)
	})
	if err != nil || !found {
		return id, false, err
	}
	dependent, _, err := b.entityAt(cp, seq)
	return dependent.ID, err == nil, err
}

// isStale reports whether a copy may have an outdated version of an entity. The read is not
// metered, because protocol 13 fixes the price of the commands that call it.
func (b *Build) isStale(at entity.End) (bool, error) {
	return tables.StaleCopies.In(b.writer.tx.App).Has(b.writer.tx.Unmetered, at)
}

// targetEffects holds the effects of a write on the references of the copies to its entity.
type targetEffects struct {
	missing    [][]byte // keys that record the deleted entity in [constraints.MissingTargets]
	violations []entity.Violation
}

// planTargets determines the effects of an update, or of a deletion if next is nil, on the
// references of the copies, and charges for them.
func (w *Writer) planTargets(c *catalog.Collection, old, next *entity.Entity) (effects targetEffects, err error) {
	pending, err := w.tx.Build(w.tx.App)
	if err != nil {
		return effects, err
	}
	for i := range pending.Copies {
		cp := &pending.Copies[i]
		if !slices.Contains(cp.Targets, c.Name) {
			continue
		}
		if err := w.planTargetsOf(&effects, cp, c, old, next); err != nil {
			return effects, err
		}
	}
	return effects, nil
}

func (w *Writer) planTargetsOf(effects *targetEffects, cp *entity.Copy, active *catalog.Collection, old, next *entity.Entity) error {
	b, err := w.Build()
	if err != nil {
		return err
	}
	c, err := b.Collection(cp)
	if err != nil {
		return err
	}
	for i := range c.Model().References {
		r := &c.Model().References[i]
		if r.Collection != active.Name {
			continue
		}
		if next == nil { // A cascade or the client may still delete the dependents.
			key := constraints.MissingTargets(c, r).Key(c.Partition, old.ID)
			effects.missing = append(effects.missing, key)
			w.tx.Meter.Add(txn.WriteCost(key, nil))
			continue
		}
		changed, err := w.constraints.Differ(old, next, r.Match)
		if err != nil {
			return err
		}
		if !changed {
			continue
		}
		dependent, found, err := b.findDependent(cp, r, old.ID, entity.End{Collection: active.ID, Seq: old.Seq})
		if err != nil {
			return err
		}
		if found {
			effects.violations = append(effects.violations, entity.Violation{Collection: cp.Collection, Entity: dependent, Reason: constraints.DanglingReason(r)})
		}
	}
	return w.tx.CheckBudget()
}

// planCopyEffects is the step of an update or a deletion that calls [Writer.planTargets].
func (w *Writer) planCopyEffects(d *Draft, next *entity.Entity) (err error) {
	isReindex := next != nil && next.Rev == d.old.Rev
	if !w.tx.Has(protocol.MeteredCopies) || isReindex {
		return nil
	}
	d.targets, err = w.planTargets(d.collection, d.old, next)
	return err
}

// applyTargets stores the result of [Writer.planTargets].
func (w *Writer) applyTargets(effects *targetEffects) {
	for _, key := range effects.missing {
		w.tx.Unmetered.Set(key, nil)
		w.build.marked = true
	}
	for _, v := range effects.violations {
		w.build.Violate(v.Collection, v.Entity, v.Reason)
	}
}

// trackChange applies a write to the copies. old is nil for a creation, and next is nil for a
// deletion. It must precede the change of the record.
func (w *Writer) trackChange(d *Draft, old, next *entity.Entity) error {
	c := d.collection
	if old == nil {
		return w.trackWrite(entity.End{Collection: c.ID, Seq: next.Seq})
	}
	if !w.tx.Has(protocol.MeteredCopies) {
		return w.trackChange13(c, old, next)
	}
	w.applyTargets(&d.targets)
	return w.invalidate(entity.End{Collection: c.ID, Seq: old.Seq}, next != nil)
}

// trackWrite is like [Writer.trackChange] for a write that no reference depends on.
func (w *Writer) trackWrite(at entity.End) error {
	if !w.tx.Has(protocol.MeteredCopies) {
		return w.invalidate13(at, true)
	}
	return w.invalidate(at, true)
}

// isScanned reports whether the scan of a copy has passed an entity.
func (w *Writer) isScanned(at entity.End) (bool, error) {
	pending, err := w.tx.Build(w.tx.App)
	if err != nil {
		return false, err
	}
	cp := pending.Copy(at.Collection)
	return cp != nil && !cp.IsAhead(at.Seq), nil
}

// invalidate records that the copy of an entity is stale. If the entity remains, it also marks it.
func (w *Writer) invalidate(at entity.End, remains bool) error {
	scanned, err := w.isScanned(at)
	if err != nil {
		return err
	}
	if !scanned {
		return nil
	}
	b, err := w.Build()
	if err != nil {
		return err
	}
	cp := b.Copy(at.Collection)
	// A marked entity is already stale, or is not in the copy.
	marked, err := Marks(b, cp).Has(w.tx.Batch, at.Seq)
	if err != nil {
		return err
	}
	b.setMark(cp, at.Seq, remains)
	if marked || cp.Storage == 0 {
		return nil
	}
	original, found, err := b.describe(at)
	if found {
		tables.StaleCopies.In(w.tx.App).Put(w.tx.Batch, at, original)
		b.marked = true
		b.madeStale++
	}
	return err
}

func (b *Build) setMark(cp *entity.Copy, seq entity.Seq, marked bool) {
	if !marked {
		Marks(b, cp).Delete(b.writer.tx.Batch, seq)
		return
	}
	Marks(b, cp).Put(b.writer.tx.Batch, seq, struct{}{})
	b.marked = true
}

// describe returns what the removal of an entity from a copy must know about its stored version.
func (b *Build) describe(at entity.End) (original entity.StaleCopy, found bool, err error) {
	e, found, err := b.writer.finder.EntityAt(at.Collection, at.Seq)
	if err != nil || !found {
		return original, false, err
	}
	creator, err := b.creatorOf(at)
	return entity.StaleCopy{Rev: e.Rev, Usage: e.Usage(), Creator: creator}, err == nil, err
}
