package data

import (
	"cmp"

	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/work"
)

// protectionError wraps the rejection of an update that violates property protection. Unlike a
// denial by a row-level rule, it fails a bulk update instead of skipping the entity.
type protectionError struct{ error }

func (e protectionError) Unwrap() error { return e.error }

// maskOf returns the mask of the entity's properties that the caller cannot read, or nil.
func maskOf(tx *Tx, c *catalog.Collection, id entity.ID) *model.Mask {
	if !tx.caller.subjectToRules {
		return nil
	}
	tx.Meter.Add(model.FoldCost(c.Settings.Model.Hidden, c.Settings.Model.Public))
	return model.MaskOf(&c.Settings, tx.caller.identity.User).For(id)
}

// prepareNew checks the protected properties of a new entity and adds the default values.
func prepareNew(tx *Tx, c *catalog.Collection, e *entity.Entity) (err error) {
	if err := cmp.Or(checkNotDropping(c), checkCollectionLimit(tx, c, 0)); err != nil || !c.Settings.Modeled || tx.indexing.importing {
		return err
	}
	if tx.caller.subjectToRules {
		if e.JSON, err = c.Model().CheckCreate(&tx.Meter, e.JSON); err != nil {
			return modelError(err)
		}
	}
	if e.JSON, err = c.Model().WithDefaults(&tx.Meter, e.JSON); err != nil {
		return modelError(err)
	}
	return checkEntitySize(e.JSON)
}

// checkProtected rejects a user's patch that changes a protected property. It returns the patch
// without the protected properties that it merely repeats.
func checkProtected(tx *Tx, c *catalog.Collection, old *entity.Entity, patch []byte) ([]byte, error) {
	if !tx.caller.subjectToRules || !c.Settings.Modeled {
		return patch, nil
	}
	patch, err := c.Model().CheckPatch(&tx.Meter, old.JSON, patch, maskOf(tx, c, old.ID))
	if err != nil {
		return nil, protectionError{modelError(err)}
	}
	return patch, nil
}

// checkVisible rejects a conditional operation that tests or increments a property that the caller
// cannot read. If found is false, e is ignored.
func checkVisible(tx *Tx, c *catalog.Collection, op *command.When, e *entity.Entity, found bool) error {
	var id entity.ID
	if found {
		id = e.ID
	}
	mask := maskOf(tx, c, id)
	if mask == nil {
		return nil
	}
	var paths []string
	if tx.Meter.Add(work.Of(len(op.If), txn.PriceRuleByte)); op.If != "" {
		if condition, err := rule.Decode(op.If); err == nil { // checkConditions reports a malformed condition.
			paths = condition.AllProperties()
		}
	}
	for i := range op.Add {
		path := op.Add[i].Path()
		tx.Meter.Add(work.Of(len(path), txn.PriceUniqueByte))
		paths = append(paths, keys.Fold(path))
	}
	return modelError(mask.Check(paths...))
}
