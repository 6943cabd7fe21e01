package constraints

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/lookup"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// A deletion can find the restricting references to its descendants in two directions. It can walk
// down to each descendant and look for references to it, or walk up from each target of a
// restricting reference and look for the deleted entity. It tries both, so that it fails only if
// both sets are large.

// checkDescendants rejects the deletion of e if its cascade is restricted, or would leave a team
// without an admin.
func (k *Checker) checkDescendants(c *catalog.Collection, e *entity.Entity) error {
	amount := k.tx.Budget.Amount()
	if !k.tx.Has(protocol.RestrictionBudget) {
		return k.newRestrictWalk(e, amount*3/4).walkDown(c, e)
	}
	return k.tx.Budget.With(work.Restrictions, func() error {
		// The first round keeps a deletion cheap if either set is small.
		decided, err := k.walkEitherWay(c, e, amount/32)
		if decided {
			return err
		}
		_, err = k.walkEitherWay(c, e, amount*3/4)
		return err
	})
}

// walkEitherWay gives each direction at most the given work. If that suffices for neither, it
// returns false and the rejection of the downward walk.
func (k *Checker) walkEitherWay(c *catalog.Collection, e *entity.Entity, limit work.Units) (decided bool, err error) {
	down := k.newRestrictWalk(e, limit)
	downErr := down.walkDown(c, e)
	if !down.exhausted {
		return true, downErr
	}
	up := k.newRestrictWalk(e, limit)
	upErr := up.walkUp(c, e)
	if !up.exhausted {
		return true, upErr
	}
	return false, downErr
}

// walkUp checks the targets of all restricting references that a cascade from e can reach. It then
// walks down only to the admins of teams and the creators of accounts.
func (w *restrictWalk) walkUp(c *catalog.Collection, e *entity.Entity) error {
	_, err := w.cascadeReaches(c, func(reached *catalog.Collection) (bool, error) {
		return false, w.finder.EachReferrer(reached, func(source *catalog.Collection, r *model.Reference) error {
			if r.OnDelete != entity.Restrict {
				return nil
			}
			return w.checkTargets(reached, source, r)
		})
	})
	if err != nil {
		return err
	}
	w.ignoresRestrict = true
	return w.walkDown(c, e)
}

// checkTargets checks each entity of c that is a target of the restricting reference r of source.
func (w *restrictWalk) checkTargets(c, source *catalog.Collection, r *model.Reference) error {
	if err := checkBuilt(source, r); err != nil {
		return err
	}
	prefix, upper := keys.ConstraintRange(source.Partition, source.App, source.Storage, r.Number, nil)
	for from := prefix; ; {
		if err := w.checkLimit(source); err != nil {
			return err
		}
		var target entity.ID
		found := false
		err := w.tx.Batch.While(from, upper, func(key, _ []byte) (bool, error) {
			found = copy(target[:], key[len(prefix):]) == len(target)
			if !found {
				return false, fault.New(fault.Corrupt, "malformed reference key %x", key)
			}
			return false, nil
		})
		if err != nil || !found {
			return err
		}
		if err := w.checkRestrictedTarget(c, target, source, r); err != nil {
			return err
		}
		_, from = keys.ConstraintRange(source.Partition, source.App, source.Storage, r.Number, target[:])
	}
}

// checkRestrictedTarget calls [restrictWalk.checkDeleted] if the cascade deletes a target in c.
func (w *restrictWalk) checkRestrictedTarget(c *catalog.Collection, target entity.ID, source *catalog.Collection, r *model.Reference) error {
	at, exists, err := w.finder.Locate(target)
	if err != nil {
		return err
	}
	if !exists || at.Collection != c.ID {
		return nil
	}
	deleted, err := w.isDeleted(c, at.Seq)
	if lookup.HasTooManyAncestors(err) {
		return w.giveUp(c)
	}
	if err != nil {
		return err
	}
	if !deleted {
		return nil
	}
	return w.checkDeleted(source, r, target)
}
