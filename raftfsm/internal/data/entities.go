package data

import (
	"bytes"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/lookup"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/internal/verdicts"
	"github.com/trellisdb/trellis/raftfsm/internal/write"
	"github.com/trellisdb/trellis/storage/entity"
)

// CreateEntities applies a [command.CreateEntities].
func CreateEntities(tx *Tx, op *command.CreateEntities) (txn.Result, error) {
	return createEntities(tx, op, nil)
}

// creation is a [command.CreateEntities] that is being applied.
type creation struct {
	*command.CreateEntities
	tx         *Tx
	collection *catalog.Collection
	extraCost  func(i int) work.Units // may be nil
}

// createEntities implements [CreateEntities]. The optional callback extraCost returns the cost of
// any additional work that the caller will perform after item i is created.
func createEntities(tx *Tx, op *command.CreateEntities, extraCost func(i int) work.Units) (txn.Result, error) {
	c, err := tx.Finder.Open(op.Rules.Collection, op.Rules.Unique)
	if err != nil {
		return txn.Result{}, err
	}
	tx.constraints.NoteNewCollection(c)
	if err := lookup.CheckNotDropping(c); err != nil {
		return txn.Result{}, err
	}
	if len(op.Items) == 0 {
		return txn.Result{}, c.Register()
	}
	item := func(i int) *command.NewEntity { return &op.Items[i] }
	examined, err := tx.Writer.Precheck(tx.policy, c, len(op.Items), item, op.Partial)
	if err != nil {
		return txn.Result{}, err
	}
	create := creation{CreateEntities: op, tx: tx, collection: c, extraCost: extraCost}
	switch {
	case op.Partial:
		return create.skippingRejected(examined)
	case len(op.Items) == 1:
		return create.oneByOne()
	case len(c.Settings.Plan.Constraints) == 0:
		return create.asGroup()
	}
	// Protocol 13 charges for preparing the collection again.
	if err := c.Prepare(op.Rules.Unique); err != nil {
		return txn.Result{}, err
	}
	return create.oneByOne()
}

func (c *creation) chargeExtra(i int) error {
	if c.extraCost == nil {
		return c.tx.CheckBudget()
	}
	return c.tx.Charge(c.extraCost(i))
}

func (c *creation) prepare(i int) (*write.Draft, error) {
	if err := c.chargeExtra(i); err != nil {
		return nil, err
	}
	return c.tx.Writer.PrepareCreate(c.tx.policy, c.collection, &c.Rules, &c.Items[i])
}

// oneByOne creates all items, and checks the constraints of each against the earlier ones.
func (c *creation) oneByOne() (txn.Result, error) {
	res := txn.NewResult(len(c.Items))
	for i := range c.Items {
		d, err := c.prepare(i)
		if err != nil {
			return txn.Result{}, err
		}
		if err := commitTo(c.tx, &res, c.collection, d); err != nil {
			return txn.Result{}, err
		}
	}
	return res, nil
}

// asGroup checks all items, and then creates them.
func (c *creation) asGroup() (txn.Result, error) {
	var group write.Group
	for i := range c.Items {
		if err := c.chargeExtra(i); err != nil {
			return txn.Result{}, err
		}
		if err := c.tx.Writer.PrepareInGroup(&group, c.tx.policy, c.collection, &c.Rules, &c.Items[i]); err != nil {
			return txn.Result{}, err
		}
	}
	res := txn.NewResult(len(c.Items))
	for _, d := range group.Drafts {
		if err := commitTo(c.tx, &res, c.collection, d); err != nil {
			return txn.Result{}, err
		}
	}
	return res, nil
}

// skippingRejected processes the first n items. It creates those that are valid, and records an
// error for each of the others.
func (c *creation) skippingRejected(n int) (txn.Result, error) {
	res := txn.NewResult(n)
	done, err := c.tx.EachItem(n, func(i int) error {
		c.collection.DiscardProvisional()
		d, err := c.prepare(i)
		if err != nil {
			return skipItem(c.tx, &res, i, err)
		}
		return commitTo(c.tx, &res, c.collection, d)
	})
	res.Remaining = len(c.Items) - done
	return res, err
}

// commitTo commits a draft of collection c, and adds its entity to res.
func commitTo(tx *Tx, res *txn.Result, c *catalog.Collection, d *write.Draft) error {
	e, err := tx.Writer.Commit(d)
	if err != nil {
		return err
	}
	res.Add(c, e)
	return nil
}

// addCopy adds an entity to res that a retry may be unable to read from its collection, for example
// because it is deleted. It omits the properties that are hidden from the caller.
func addCopy(tx *Tx, res *txn.Result, c *catalog.Collection, e entity.Entity) {
	tx.Finder.Mask(c, &e)
	res.Add(c, e)
	res.Copied = true
}

// UpdateEntity applies a [command.UpdateEntity].
func UpdateEntity(tx *Tx, op *command.UpdateEntity) (res txn.Result, err error) {
	isAdminOnUser := op.Rules.Collection == txn.Users && !tx.By.SubjectToRules
	if !isAdminOnUser || len(op.Patch) == 0 || !model.HasOnlyAccountState(op.Patch, false) {
		return updateEntity(tx, op)
	}
	// A user must not be able to prevent a suspension by storing an expensive profile.
	err = tx.Budget.With(work.Account, func() (err error) {
		res, err = updateEntity(tx, op)
		return err
	})
	return res, err
}

func updateEntity(tx *Tx, op *command.UpdateEntity) (txn.Result, error) {
	c, old, found, err := tx.Finder.LookUp(op.Rules.Collection, op.Rules.Unique, &op.Target)
	if err != nil {
		return txn.Result{}, err
	}
	if !found {
		return upsert(tx, op, c)
	}
	d, err := tx.Writer.PrepareUpdate(tx.policy, c, &op.Rules, &old, op.Patch)
	if lookup.IsNotFound(err) && op.Create != nil { // See isUpsertTarget.
		old.JSON = bytes.Clone(old.JSON)
		return txn.Result{}, tx.Writer.RejectHidden(tx.policy, c, &op.Rules, op.Create, &old)
	}
	if err != nil {
		return txn.Result{}, err
	}
	var res txn.Result
	err = commitTo(tx, &res, c, d)
	return res, err
}

// isUpsertTarget reports whether a write that may create an entity applies to the stored entity e
// instead. Such a write treats a hidden entity as missing. It then fails in the same way as for an
// unused name, so a caller who may not create the entity learns nothing.
func isUpsertTarget(tx *Tx, c *catalog.Collection, e *entity.Entity, create *command.NewEntity) (bool, error) {
	if create == nil {
		return true, nil
	}
	err := tx.rules.CheckRead(c, e)
	if lookup.IsNotFound(err) {
		return false, nil
	}
	return err == nil, err
}

// upsert creates the entity when an update does not find its target.
func upsert(tx *Tx, op *command.UpdateEntity, c *catalog.Collection) (txn.Result, error) {
	err := tx.constraints.CheckIDUnused(c, &op.Rules, op.Target.ID)
	createsTargetID := op.Create != nil && op.Create.ID == op.Target.ID
	if lookup.IsNotFound(err) && createsTargetID {
		err = nil // The creation reports an ID that a hidden entity has.
	}
	if err != nil {
		return txn.Result{}, err
	}
	if op.Create == nil {
		return txn.Result{}, lookup.ErrNoSuchEntity(op.Rules.Collection)
	}
	if tx.verdicts.AwaitsName(c, &op.Target) {
		return txn.Result{}, verdicts.ErrUnhooked
	}
	d, err := tx.Writer.PrepareCreate(tx.policy, c, &op.Rules, op.Create)
	if err != nil {
		return txn.Result{}, err
	}
	res := txn.Result{Outcome: command.Outcome{Created: true}}
	err = commitTo(tx, &res, c, d)
	return res, err
}

// updateAsServer applies a patch that the server has chosen to a stored entity.
func updateAsServer(tx *Tx, p write.Policy, c *catalog.Collection, rules *command.Rules, old *entity.Entity, patch []byte) error {
	d, err := tx.Writer.PrepareUpdate(p, c, rules, old, patch)
	if err != nil {
		return err
	}
	_, err = tx.Writer.Commit(d)
	return err
}

func errManagementDeletion() error {
	return command.Reject(fault.ForbiddenOperation, "entities of the management application cannot be deleted directly")
}

// DeleteEntity applies a [command.DeleteEntity].
func DeleteEntity(tx *Tx, op *command.DeleteEntity) (txn.Result, error) {
	// Activities are the only management entities to which no other record refers.
	if tx.App == entity.Management && op.Collection != txn.Activities {
		return txn.Result{}, errManagementDeletion()
	}
	c, e, found, err := tx.Finder.LookUp(op.Collection, nil, &op.Target)
	if err != nil {
		return txn.Result{}, err
	}
	if !found {
		if err := tx.constraints.CheckIDUnused(c, &command.Rules{Type: op.Collection}, op.Target.ID); err != nil {
			return txn.Result{}, err
		}
		return txn.Result{}, lookup.ErrNoSuchEntity(op.Collection)
	}
	e.JSON = bytes.Clone(e.JSON)
	if err := tx.Writer.Delete(tx.policy, c, &e); err != nil {
		return txn.Result{}, err
	}
	var res txn.Result
	addCopy(tx, &res, c, e)
	return res, nil
}
