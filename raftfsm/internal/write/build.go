package write

import (
	"errors"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/constraints"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// This file keeps the copies of a deployment current while clients write; see [entity.Copy]. Those
// writes obey only the active settings.

// Build holds one command's changes to the pending deployment. [Writer.StoreBuild] stores them.
type Build struct {
	entity.Build

	w      *Writer
	copies *catalog.Catalog
	marked bool // whether the command has made a copy incomplete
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
	w.build = &Build{Build: *b, w: w, copies: w.tx.Catalog.ForCopies()}
	w.build.Copies = slices.Clone(b.Copies)
	w.build.Examples = slices.Clip(b.Examples)
	return w.build
}

// ChangedBuild returns the pending deployment if the command may have changed it, and otherwise nil.
func (w *Writer) ChangedBuild() *Build { return w.build }

// ForgetBuild discards the changes to a deployment that has ended.
func (w *Writer) ForgetBuild() { w.build = nil }

// StoreBuild stores the command's changes to the pending deployment, if there are any.
func (w *Writer) StoreBuild() error {
	b := w.build
	if b == nil {
		return nil
	}
	tables.Build.In(w.tx.App).Put(w.tx.Unmetered, b.Build)
	w.tx.ForgetDeployed()
	return w.uncounted(func() error {
		if err := b.copies.FreeNames(); err != nil {
			return err
		}
		return b.copies.Flush()
	})
}

// HasMarked reports whether the command has made a copy incomplete.
func (b *Build) HasMarked() bool { return b.marked }

// Marks returns the entities that have changed since the scan of a copy has passed them.
func (b *Build) Marks(cp *entity.Copy) tables.Table[entity.Seq, struct{}] {
	return tables.Marks.In(b.w.tx.App).Of(cp.ID)
}

// Collection returns a copy as a collection with the new settings.
func (b *Build) Collection(cp *entity.Copy) (*catalog.Collection, error) {
	return b.copies.Copy(b.w.tx.App, cp)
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
	c, err := b.Collection(cp)
	if err != nil {
		return err
	}
	seqs, err := b.w.finder.ListByValue(c, r.Number, target[:], 0, 1)
	if err != nil || len(seqs) == 0 {
		return err
	}
	dependent, _, err := b.entityAt(cp, seqs[0])
	if err != nil {
		return err
	}
	b.Violate(cp.Collection, dependent.ID, constraints.DanglingReason(r))
	return nil
}

// trackWrite must be called before an entity's record is created or changed. It overwrites tx.Key
// and tx.Value.
func (w *Writer) trackWrite(at entity.End) error {
	if err := w.checkCopyWork(); err != nil {
		return err
	}
	return w.invalidate(at, true)
}

// trackChange is like [Writer.trackWrite] for an update, or for a deletion if next is nil. It also
// checks the references of the copies to the entity.
func (w *Writer) trackChange(c *catalog.Collection, old, next *entity.Entity) error {
	pending, err := w.tx.Build(w.tx.App)
	if err != nil || pending.ID == 0 {
		return err
	}
	if err := w.checkCopyWork(); err != nil {
		return err
	}
	if err := w.invalidate(entity.End{Collection: c.ID, Seq: old.Seq}, next != nil); err != nil {
		return err
	}
	for i := range pending.Copies {
		cp := &pending.Copies[i]
		if !slices.Contains(cp.Targets, c.Name) {
			continue
		}
		if err := w.uncounted(func() error { return w.checkTarget(cp, c.Name, old, next) }); err != nil {
			return err
		}
	}
	return nil
}

// uncounted calls run without the work budget, and adds its work to tx.CopyWork instead.
func (w *Writer) uncounted(run func() error) error {
	cost, err := w.tx.Budget.Uncounted(run)
	w.tx.CopyWork += cost
	if w.tx.CopyWork > work.Large {
		w.tx.Meter.MarkLarge()
	}
	return err
}

// checkCopyWork stops a speculative command before it changes another entity, if the command has
// reached its limit of work on copies. The first entity therefore always passes.
func (w *Writer) checkCopyWork() error {
	tx := w.tx
	if tx.MaxCopyWork == 0 || tx.CopyWork < tx.MaxCopyWork {
		return nil
	}
	tx.CopyWorkExceeded = true
	return errors.New("limit of work on copies exceeded")
}

// invalidate removes an entity from its collection's copy, and sets or removes its mark.
func (w *Writer) invalidate(at entity.End, mark bool) error {
	pending, err := w.tx.Build(w.tx.App)
	if err != nil {
		return err
	}
	if cp := pending.Copy(at.Collection); cp == nil || cp.IsAhead(at.Seq) {
		return nil
	}
	return w.uncounted(func() error {
		b, err := w.Build()
		if err != nil {
			return err
		}
		cp := b.Copy(at.Collection)
		if mark {
			b.marked = true
			b.Marks(cp).Put(w.tx.Batch, at.Seq, struct{}{})
		} else {
			b.Marks(cp).Delete(w.tx.Batch, at.Seq)
		}
		if cp.Storage == 0 {
			return nil
		}
		return b.remove(cp, at.Seq)
	})
}

// checkTarget handles the update or deletion of an entity that a copy may refer to.
func (w *Writer) checkTarget(cp *entity.Copy, collection string, old, next *entity.Entity) error {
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
		if r.Collection != collection {
			continue
		}
		if next == nil { // A cascade or the client may still delete the dependents.
			constraints.MissingTargets(c, r).Put(w.tx.Batch, old.ID, struct{}{})
			b.marked = true
			continue
		}
		changed, err := w.constraints.Differ(old, next, r.Match)
		if err != nil {
			return err
		}
		if !changed {
			continue
		}
		if err := b.ViolateDependent(cp, r, old.ID); err != nil {
			return err
		}
	}
	return nil
}
