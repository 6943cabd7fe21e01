package write

import (
	"errors"

	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/storage/entity"
)

// Under protocol 13, a write removes its entity from the copy itself. That work is neither charged
// nor limited, so the leader bounds it before it proposes a command; see raftfsm.BuildGuard. Delete
// this file together with that protocol.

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
	if err := w.checkCopyWork(); err != nil {
		return err
	}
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
