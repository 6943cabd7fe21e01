package write

import (
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/storage/entity"
)

// Without [protocol.MeteredCopies], a write removes its entity from the copy itself. That work is
// neither charged nor limited, so such commands are only replayed, and never proposed.

// trackChange13 implements [Writer.trackChange] for an update or a deletion.
func (w *Writer) trackChange13(c *catalog.Collection, old, next *entity.Entity) error {
	pending, err := w.tx.Build(w.tx.App)
	if err != nil {
		return err
	}
	if pending.ID == 0 {
		return nil
	}
	if err := w.invalidate13(entity.End{Collection: c.ID, Seq: old.Seq}, next != nil); err != nil {
		return err
	}
	return w.uncounted(func() error {
		effects, err := w.planTargets(c, old, next)
		w.applyTargets(&effects)
		return err
	})
}

// invalidate13 is like [Writer.invalidate], but removes the entity from the copy.
func (w *Writer) invalidate13(at entity.End, remains bool) error {
	scanned, err := w.isScanned(at)
	if err != nil {
		return err
	}
	if !scanned {
		return nil
	}
	return w.uncounted(func() error {
		b, err := w.Build()
		if err != nil {
			return err
		}
		cp := b.Copy(at.Collection)
		b.setMark(cp, at.Seq, remains)
		// A command of protocol 14 may have changed the entity before, and has then described it.
		stale, err := b.isStale(at)
		if err != nil {
			return err
		}
		if stale || cp.Storage == 0 {
			return nil
		}
		original, found, err := b.describe(at)
		if err != nil || !found {
			return err
		}
		return b.remove(at, &original)
	})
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
