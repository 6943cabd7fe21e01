package data

import (
	"bytes"
	"cmp"
	"fmt"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/blobs"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/internal/usage"
	"github.com/trellisdb/trellis/raftfsm/revision"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// draft is an entity that has been validated but not yet written.
type draft struct {
	entity      entity.Entity
	credentials []command.Credential
	entries     index.Set
	built       entity.CollectionID // collection ID that was used to build the index keys
	draftIndexing
	// modelWrites holds the changes to sequence counters and duplicate markers that accompany the
	// entity. violated is a unique key for which the entity would be a new duplicate, or nil.
	modelWrites []modelWrite
	violated    *entity.Constraint
}

func draftAt(tx *Tx, i int) *draft {
	for len(tx.drafts) <= i {
		tx.drafts = append(tx.drafts, draft{})
	}
	return &tx.drafts[i]
}

// CreateEntities applies a [command.CreateEntities].
func CreateEntities(tx *Tx, op *command.CreateEntities) (txn.Result, error) {
	return createEntities(tx, op, nil)
}

// createEntities implements [CreateEntities]. The optional callback extraCost returns the
// cost of any additional work that the caller will perform after item i is created.
func createEntities(tx *Tx, op *command.CreateEntities, extraCost func(i int) work.Units) (txn.Result, error) {
	c, err := Open(tx, op.Rules.Collection, op.Rules.Unique)
	if err != nil {
		return txn.Result{}, err
	}
	noteNewCollection(tx, c)
	if err := checkNotDropping(c); err != nil {
		return txn.Result{}, err
	}
	validated, err := precheckSchema(tx, c, op.Items, op.Partial)
	if err != nil {
		return txn.Result{}, err
	}
	if extraCost == nil {
		extraCost = func(int) work.Units { return 0 }
	}
	if op.Partial {
		return createEach(tx, c, op, validated, extraCost)
	}
	if len(op.Items) > 1 && len(c.Settings.Plan.Constraints) > 0 {
		return tx.Atomically(func() (txn.Result, error) { return createAll(tx, c, op, extraCost) })
	}
	var claimed map[string]int // maps each unique key seen so far to the index of the draft that uses it
	if len(op.Items) > 1 {
		claimed = make(map[string]int)
	}
	for i := range op.Items {
		d := draftAt(tx, i)
		if err := tx.Charge(extraCost(i)); err != nil {
			return txn.Result{}, err
		}
		if err := checkNew(tx, d, c, &op.Rules, &op.Items[i], c.Next+entity.Seq(i)); err != nil {
			return txn.Result{}, err
		}
		if claimed == nil {
			continue
		}
		for _, e := range d.entries.Entries() {
			if !e.IsExclusive() {
				continue
			}
			if _, claims := claimed[string(e.Key)]; claims {
				return txn.Result{}, command.Rejection{Fault: duplicateError(&op.Rules, &e, d.entity.ID)}
			}
			for key := range crossPropertyKeys(tx, c, &e) {
				if owner, claims := claimed[string(key)]; claims && owner != i {
					return txn.Result{}, command.Rejection{Fault: duplicateError(&op.Rules, &e, d.entity.ID)}
				}
			}
			claimed[string(e.Key)] = i
		}
	}
	if err := c.Register(); err != nil {
		return txn.Result{}, err
	}
	res := txn.NewResult(len(op.Items))
	for i := range op.Items {
		d := draftAt(tx, i)
		if err := write(tx, d, c); err != nil {
			return txn.Result{}, err
		}
		res.Add(c, d.entity)
	}
	touch(tx, c.Name)
	return res, nil
}

// createEach processes the first n items, creating those that are valid and recording an error for
// each of the others.
func createEach(tx *Tx, c *catalog.Collection, op *command.CreateEntities, n int, extraCost func(i int) work.Units) (txn.Result, error) {
	if len(op.Items) == 0 {
		return txn.Result{}, c.Register()
	}
	res := txn.NewResult(n)
	done, err := tx.EachItem(n, func(i int) error {
		d := draftAt(tx, 0)
		c.DiscardProvisional()
		err := tx.Charge(extraCost(i))
		if err == nil {
			err = checkNew(tx, d, c, &op.Rules, &op.Items[i], c.Next)
		}
		if err != nil {
			return skipItem(tx, &res, i, err)
		}
		err = write(tx, d, c)
		res.Add(c, d.entity)
		return err
	})
	if len(res.Entities) > 0 {
		touch(tx, c.Name)
	}
	res.Remaining = len(op.Items) - done
	return res, err
}

// addCopy adds an entity to res that a retry may be unable to read from its collection, for example
// because it is deleted. It omits the properties that are hidden from the caller.
func addCopy(tx *Tx, res *txn.Result, c *catalog.Collection, e entity.Entity) {
	maskEntity(tx, c, &e)
	res.Add(c, e)
	res.Copied = true
}

// checkNew validates item and fills d with the entity to be created. It rejects the command if the
// item cannot be created.
func checkNew(tx *Tx, d *draft, c *catalog.Collection, rules *command.Rules, item *command.NewEntity, seq entity.Seq) error {
	if err := checkType(c, rules); err != nil {
		return err
	}
	if err := checkIDUnused(tx, c, rules, item.ID); isNotFound(err) {
		return rejectHidden(tx, c, rules, item, nil)
	} else if err != nil {
		return err
	}
	if err := checkNotQueued(tx, c, item.ID); err != nil {
		return err
	}
	if err := checkNoOrphans(tx, c, item.ID); err != nil {
		return err
	}
	return checkContent(tx, d, c, rules, item, seq)
}

// rejectHidden rejects the creation of an item whose name or ID belongs to an entity that the
// caller cannot read. If the item could not be created anyway, the error is the same as for an
// unused name. hidden is nil if the entity is in another collection.
func rejectHidden(tx *Tx, c *catalog.Collection, rules *command.Rules, item *command.NewEntity, hidden *entity.Entity) error {
	d := draftAt(tx, 0)
	if err := draftNew(tx, d, c, item, c.Next); err != nil {
		return err
	}
	var taken *index.Set // values of the hidden entity, which would be unused without it
	if hidden != nil {
		if err := buildStoredEntries(tx, c, hidden); err != nil {
			return err
		}
		taken = &tx.before
	}
	if err := checkKeys(tx, d, c, rules, taken); err != nil {
		return err
	}
	return cmp.Or(checkUnique(tx, c, rules, &d.entries, taken, &d.entity), errNoSuchEntity(c.Name))
}

// checkContent is like checkNew but does not require the item's ID to be unused.
func checkContent(tx *Tx, d *draft, c *catalog.Collection, rules *command.Rules, item *command.NewEntity, seq entity.Seq) error {
	if err := draftNew(tx, d, c, item, seq); err != nil {
		return err
	}
	if err := checkKeys(tx, d, c, rules, nil); err != nil {
		return err
	}
	return checkUnique(tx, c, rules, &d.entries, nil, &d.entity)
}

// draftNew is like checkContent but does not require the item's values to be unique.
func draftNew(tx *Tx, d *draft, c *catalog.Collection, item *command.NewEntity, seq entity.Seq) error {
	if item.ID.IsZero() {
		return command.Reject(fault.IllegalArgument, "missing entity ID")
	}
	if err := revision.CheckSize(item.JSON); err != nil {
		return err
	}
	for _, cr := range item.Credentials {
		if err := CheckCredentialKind(cr.Kind); err != nil {
			return err
		}
	}
	d.entity = entity.Entity{
		ID: item.ID, Created: item.Created, Modified: max(item.Created, item.Modified),
		Seq: seq, Rev: seq, Generation: c.Settings.Plan.Generation, JSON: item.JSON,
	}
	d.credentials = item.Credentials
	if o := jsontext.NewObject(item.JSON); o.Err() != nil {
		return command.RejectWith(o.Err())
	}
	if err := completeNew(tx, c, &d.entity); err != nil {
		return err
	}
	if err := checkReferences(tx, c, nil, &d.entity); err != nil {
		return err
	}
	if err := assignNumbers(tx, c, &d.entity); err != nil {
		return err
	}
	if err := checkUserSize(tx, c, nil, &d.entity); err != nil {
		return err
	}
	d.built = c.Layout().ID
	if err := buildEntries(tx, d, c); err != nil {
		return err
	}
	if err := checkRuleIndexed(tx, d, c); err != nil {
		return err
	}
	if err := tx.Charge(recordCost(&d.entity) + d.entries.Cost(txn.PriceSet, txn.PriceWriteByte)); err != nil {
		return err
	}
	if err := chargeTrigger(tx, c, nil, &d.entity); err != nil {
		return err
	}
	return planConstraints(tx, d, c, nil)
}

// write adds a validated new entity to the batch, and creates the collection if necessary.
func write(tx *Tx, d *draft, c *catalog.Collection) error {
	if err := c.Register(); err != nil {
		return err
	}
	trackRuleIndexes(tx, d, c)
	// The draft's index keys were built with a provisional collection ID that has since been
	// assigned to another collection, so rebuild them.
	if d.built != c.ID {
		unmetered := c.Collection
		unmetered.Meter = nil
		if err := d.entries.Build(&unmetered, &c.Settings.Plan, &d.entity); err != nil {
			return err
		}
	}
	if err := tx.Counters.AddEntities(c.App, c.Name, tx.Time, 1); err != nil {
		return err
	}
	if c.Next == 1 {
		tx.Notify(0) // Wake live queries that subscribed before the collection existed.
	}
	c.Created()
	journal(tx, c, d.entity.Seq, nil)
	if err := cmp.Or(queueTrigger(tx, c, nil, &d.entity), trackWrite(tx, entity.End{Collection: c.ID, Seq: d.entity.Seq})); err != nil {
		return err
	}
	putEntity(tx, c, &d.entity)
	countEntity(tx, c, nil, &d.entity)
	tx.Ledger.ChargeComposites(c.App, 0, d.entries.CompositeBytes())
	tx.batchUsage.entries += len(d.entries.Entries())
	for _, e := range d.entries.Entries() {
		// Bypass the work meter, because checkNew has already charged the budget for this write.
		tx.Unmetered.Set(e.Key, e.Value)
	}
	applyModelWrites(tx, d.modelWrites)
	c.UpdateUses(d.entity.Seq, nil, d.entries.Uses())
	c.UpdatePartiallyIndexed(false, d.entries.HasOmissions())
	for i := range d.credentials {
		PutCredential(tx, d.entity.ID, d.credentials[i].Kind, &entity.Credential{
			Changed: d.entity.Modified, Value: d.credentials[i].Value,
		})
	}
	return nil
}

// recordCost returns the cost of writing an entity's record.
func recordCost(e *entity.Entity) work.Units {
	return 2*txn.PriceSet + work.Of(len(e.JSON), txn.PriceWriteByte)
}

// putEntity writes an entity's record. The caller must already have charged [recordCost] to the
// work budget.
func putEntity(tx *Tx, c *catalog.Collection, e *entity.Entity) {
	tx.Key = keys.AppendEntity(tx.Key[:0], c.Partition, c.App, c.Storage, e.Seq)
	tx.Value = entity.AppendRecord(tx.Value[:0], e)
	tx.Unmetered.Set(tx.Key, tx.Value)
	tx.batchUsage.bytes += len(tx.Value)
	if cap(tx.Value) > txn.MaxBuffer {
		tx.Value = nil
	}
}

// checkIDUnused rejects the command if any entity in the application has the given ID. c is the
// collection named in the command. If row-level rules hide the existing entity from the caller, the
// rejection is a not-found error that reveals nothing about that entity.
func checkIDUnused(tx *Tx, c *catalog.Collection, rules *command.Rules, id entity.ID) error {
	end, found, err := locate(tx, id)
	if err != nil || !found {
		return err
	}
	if end.Collection == c.ID {
		if err := checkReadID(tx, c, id); err != nil {
			return err
		}
		return command.Reject(fault.Conflict, "entity %s already exists in collection %s", id, rules.Collection)
	}
	if hidden, err := isHiddenIn(tx, end.Collection, id); err != nil {
		return err
	} else if hidden {
		return errNoSuchEntity(c.Name)
	}
	return command.Reject(fault.UnexpectedEntityType, "entity %s is not of type %s", id, rules.Type)
}

// UpdateEntity applies a [command.UpdateEntity].
func UpdateEntity(tx *Tx, op *command.UpdateEntity) (res txn.Result, err error) {
	if op.Rules.Collection != users || tx.caller.subjectToRules || len(op.Patch) == 0 || !model.HasOnlyAccountState(op.Patch, false) {
		return updateEntity(tx, op)
	}
	// A user must not be able to prevent a suspension by storing an expensive profile.
	err = tx.Waive(func() (err error) {
		res, err = updateEntity(tx, op)
		return err
	})
	return res, err
}

func updateEntity(tx *Tx, op *command.UpdateEntity) (txn.Result, error) {
	c, old, found, err := LookUp(tx, op.Rules.Collection, op.Rules.Unique, &op.Target)
	if err != nil {
		return txn.Result{}, err
	}
	if !found {
		return upsert(tx, op, c)
	}
	d := draftAt(tx, 0)
	if err = checkUpdate(tx, c, &old); err == nil {
		err = draftUpdate(tx, d, c, &op.Rules, &old, op.Patch)
	} else if isNotFound(err) && op.Create != nil { // See isUpsertTarget.
		old.JSON = bytes.Clone(old.JSON) // Checking references overwrites the buffer of Find.
		err = rejectHidden(tx, c, &op.Rules, op.Create, &old)
	}
	if err != nil {
		return txn.Result{}, err
	}
	e := d.entity
	if err := replace(tx, c, &old, d); err != nil {
		return txn.Result{}, err
	}
	touch(tx, c.Name)
	return txn.ResultOf(c, e), nil
}

// revise applies a patch to an entity and stores the result in the draft d. It also loads the index
// entries of the old version into tx.before. It rejects the command if the patch is invalid or
// row-level rules do not allow the update.
func revise(tx *Tx, d *draft, c *catalog.Collection, rules *command.Rules, old *entity.Entity, patch []byte) error {
	if err := checkUpdate(tx, c, old); err != nil {
		return err
	}
	return draftUpdate(tx, d, c, rules, old, patch)
}

// draftUpdate is like revise, but the caller must have called [checkUpdate].
func draftUpdate(tx *Tx, d *draft, c *catalog.Collection, rules *command.Rules, old *entity.Entity, patch []byte) error {
	d.entity = *old
	d.entity.Modified, d.entity.Rev = max(tx.Time, old.Modified+1), c.Next
	if err := completeUpdate(tx, c, old, &d.entity, patch, rules.Required); err != nil {
		return err
	}
	if err := checkRevision(tx, c, old, &d.entity); err != nil {
		return err
	}
	// A user must not be able to prevent a suspension by filling the profile.
	const maxStatusPatch = 128
	if c.Name != users || len(patch) > maxStatusPatch || !model.HasOnlyAccountState(patch, false) {
		if err := checkUserSize(tx, c, old.JSON, &d.entity); err != nil {
			return err
		}
	}
	if err := rebuild(tx, d, c, old); err != nil {
		return err
	}
	if err := checkKeys(tx, d, c, rules, &tx.before); err != nil {
		return err
	}
	// The properties that the read rule uses must be small enough to index. Skip this check if the
	// old version already violated the limit, so that the entity remains editable.
	if tx.before.OmittedRequired() == "" {
		if err := checkRuleIndexed(tx, d, c); err != nil {
			return err
		}
	}
	if err := checkUnique(tx, c, rules, &d.entries, &tx.before, old); err != nil {
		return err
	}
	return stepWrite(tx, c, old, &d.entity)
}

// rebuild builds the index entries of d for the current index plan and loads the old version's
// entries into tx.before. It also charges in advance for the writes of [replace].
func rebuild(tx *Tx, d *draft, c *catalog.Collection, old *entity.Entity) error {
	if err := requireHookCheck(tx, c, old, &d.entity); err != nil {
		return err
	}
	d.built, d.entity.Generation = c.ID, c.Settings.Plan.Generation
	if err := buildBothVersions(tx, d, c, old); err != nil {
		return err
	}
	if err := planConstraints(tx, d, c, old); err != nil {
		return err
	}
	if err := chargeTrigger(tx, c, old, &d.entity); err != nil {
		return err
	}
	cost := recordCost(&d.entity)
	index.Difference(&tx.before, &d.entries,
		func(key []byte) { cost += txn.WriteCost(key, nil) },
		func(key, value []byte) { cost += txn.WriteCost(key, value) })
	// Charge for a journal entry even if the collection has no change journal. A collection has a
	// journal only while live queries need one, and the cost of a write must not depend on whether
	// such queries exist.
	return tx.Charge(cost + recordCost(old))
}

// buildBothVersions builds the index entries of d, and those of old in tx.before. If possible, both
// sets lack the entries of unchanged properties (docs/design/indexes.md#updates).
func buildBothVersions(tx *Tx, d *draft, c *catalog.Collection, old *entity.Entity) error {
	if old.Generation == d.entity.Generation {
		used, uses, changes := tx.Meter.Used, c.Uses(), new(index.Changes)
		if done, err := buildChanges(tx, d, c, old, changes); done || err != nil {
			return err
		}
		// The discarded builds are free, because [buildVersion] reserves only the budget for two.
		tx.Meter.Used = used + changes.Overhead()
		c.ForgetUses(uses)
	}
	if err := buildEntries(tx, d, c); err != nil {
		return err
	}
	return buildStoredEntries(tx, c, old)
}

// buildChanges is like [buildBothVersions], but returns false if all entries must be built.
func buildChanges(tx *Tx, d *draft, c *catalog.Collection, old *entity.Entity, changes *index.Changes) (bool, error) {
	names := tx.Budget / 16 // allowance for looking up the names of skipped properties
	limit := tx.Meter.Used + versionBudget(tx, &d.entity) - names
	if ok, err := changes.Compare(c.Meter, old.JSON, d.entity.JSON); !ok {
		return false, txn.OverBudget(err)
	}
	c.Changes = changes
	defer func() { c.Changes = nil }()
	// Without the limit, many small updates could create an entity that is too expensive to reindex.
	if err := buildEntries(tx, d, c); err != nil || changes.IsTooCostly() || tx.Meter.Used+d.entries.SkippedCost() > limit {
		return false, err
	}
	err := buildStoredEntries(tx, c, old)
	return !changes.IsTooCostly() && index.Comparable(&tx.before, &d.entries), err
}

// replace overwrites an entity with the draft d. tx.before must contain the entity's old index
// entries.
func replace(tx *Tx, c *catalog.Collection, old *entity.Entity, d *draft) error {
	if err := c.Register(); err != nil {
		return err
	}
	trackRuleIndexes(tx, d, c)
	if d.entity.Rev != old.Rev { // An unchanged revision means that the entity is only being reindexed.
		c.Revised()
		journal(tx, c, old.Seq, old)
		if err := cmp.Or(queueTrigger(tx, c, old, &d.entity), trackChange(tx, c, old, &d.entity)); err != nil {
			return err
		}
	}
	putEntity(tx, c, &d.entity)
	countEntity(tx, c, old, &d.entity)
	tx.Ledger.ChargeComposites(c.App, tx.before.CompositeBytes(), d.entries.CompositeBytes())
	tx.batchUsage.entries += len(tx.before.Entries()) + len(d.entries.Entries())
	index.Difference(&tx.before, &d.entries, tx.Unmetered.Delete, tx.Unmetered.Set)
	applyModelWrites(tx, d.modelWrites)
	tx.referenced.forget(old.ID)
	c.UpdateUses(old.Seq, tx.before.Uses(), d.entries.Uses())
	c.UpdatePartiallyIndexed(tx.before.HasOmissions(), d.entries.HasOmissions())
	c.LeaveGeneration(old.Generation)
	return finishWrite(tx, old.ID)
}

// upsert creates the entity when an update does not find its target.
func upsert(tx *Tx, op *command.UpdateEntity, c *catalog.Collection) (txn.Result, error) {
	// checkNew reports an ID that a hidden entity has.
	if err := checkIDUnused(tx, c, &op.Rules, op.Target.ID); err != nil && (!isNotFound(err) || op.Create == nil || op.Create.ID != op.Target.ID) {
		return txn.Result{}, err
	}
	if op.Create == nil {
		return txn.Result{}, errNoSuchEntity(op.Rules.Collection)
	}
	if tx.validation.hooks.awaitsName(c, &op.Target) {
		return txn.Result{}, errUnhooked
	}
	d := draftAt(tx, 0)
	if err := checkNew(tx, d, c, &op.Rules, op.Create, c.Next); err != nil {
		return txn.Result{}, err
	}
	if err := write(tx, d, c); err != nil {
		return txn.Result{}, err
	}
	touch(tx, c.Name)
	res := txn.NewResult(1)
	res.Created = true
	res.Add(c, d.entity)
	return res, nil
}

// DeleteEntity applies a [command.DeleteEntity].
func DeleteEntity(tx *Tx, op *command.DeleteEntity) (txn.Result, error) {
	// Activities are the only management entities to which no other record refers.
	if tx.App == entity.Management && op.Collection != "activities" {
		return txn.Result{}, command.Reject(fault.ForbiddenOperation, "entities of the management application cannot be deleted directly")
	}
	c, e, found, err := LookUp(tx, op.Collection, nil, &op.Target)
	if err != nil {
		return txn.Result{}, err
	}
	if !found {
		if err := checkIDUnused(tx, c, &command.Rules{Type: op.Collection}, op.Target.ID); err != nil {
			return txn.Result{}, err
		}
		return txn.Result{}, errNoSuchEntity(op.Collection)
	}
	if err := checkDelete(tx, c, &e); err != nil {
		return txn.Result{}, err
	}
	e.JSON = bytes.Clone(e.JSON)
	if err := Remove(tx, c, &e); err != nil {
		return txn.Result{}, err
	}
	if err := RemoveAccessData(tx, c, e.ID); err != nil {
		return txn.Result{}, err
	}
	if mayHaveEdges(c, &e) {
		if err := unlinkDeleted(tx, []entity.End{{Collection: c.ID, Seq: e.Seq}}); err != nil {
			return txn.Result{}, err
		}
	}
	touch(tx, c.Name)
	res := txn.NewResult(1)
	addCopy(tx, &res, c, e)
	return res, nil
}

// Remove deletes an entity with its index entries and its file. If it returns a rejection, it has
// written nothing.
func Remove(tx *Tx, c *catalog.Collection, e *entity.Entity) error {
	if _, err := checkHook(tx, c, e, nil); err != nil {
		return err
	}
	if err := checkLastAdmin(tx, c, e); err != nil {
		return err
	}
	dependents, err := checkDependents(tx, c, e)
	if err != nil {
		return err
	}
	err = tx.Exempt(func() error {
		if err := buildStoredEntries(tx, c, e); err != nil {
			return err
		}
		if err := chargeTrigger(tx, c, e, nil); err != nil {
			return err
		}
		return tx.Charge(recordCost(e) + tx.before.Cost(txn.PriceSet, txn.PriceWriteByte))
	})
	if err != nil {
		return err
	}
	if err := tx.Counters.AddEntities(c.App, c.Name, tx.Time, -1); err != nil {
		return err
	}
	if err := removeModelData(tx, c, e, dependents); err != nil {
		return err
	}
	tx.Batch.NoteDeletedEntity(c.App, len(e.JSON)+entityDiskOverhead)
	journal(tx, c, e.Seq, e)
	if err := cmp.Or(queueTrigger(tx, c, e, nil), trackChange(tx, c, e, nil), markDeletedActor(tx, c, e)); err != nil {
		return err
	}
	tx.Key = keys.AppendEntity(tx.Key[:0], c.Partition, c.App, c.Storage, e.Seq)
	tx.Batch.Delete(tx.Key)
	tx.batchUsage.entries += len(tx.before.Entries())
	for _, entry := range tx.before.Entries() {
		tx.Unmetered.Delete(entry.Key)
	}
	tx.Ledger.ChargeComposites(c.App, tx.before.CompositeBytes(), 0)
	c.UpdateUses(e.Seq, tx.before.Uses(), nil)
	c.UpdatePartiallyIndexed(tx.before.HasOmissions(), false)
	c.LeaveGeneration(e.Generation)
	c.Deleted()
	if !e.Blob.IsZero() {
		err = blobs.Remove(tx.Tx, e.Blob)
	}
	countEntity(tx, c, e, nil)
	return err
}

// createAll creates the items one at a time, so that the constraints of each item are checked
// against the earlier ones. It must run inside a savepoint.
func createAll(tx *Tx, c *catalog.Collection, op *command.CreateEntities, extraCost func(i int) work.Units) (txn.Result, error) {
	// A savepoint covers only the collections that are prepared after it has been created.
	if err := c.Prepare(op.Rules.Unique); err != nil {
		return txn.Result{}, err
	}
	res, d := txn.NewResult(len(op.Items)), draftAt(tx, 0)
	for i := range op.Items {
		err := tx.Charge(extraCost(i))
		if err == nil {
			err = checkNew(tx, d, c, &op.Rules, &op.Items[i], c.Next)
		}
		if err == nil {
			err = write(tx, d, c)
		}
		if err != nil {
			return txn.Result{}, err
		}
		res.Add(c, d.entity)
	}
	touch(tx, c.Name)
	return res, nil
}

// entityDiskOverhead is a rough estimate of the disk space, in bytes, that an entity needs for its
// keys and index entries. It affects only the timing of compactions.
const entityDiskOverhead = 256

// setEntityKey sets tx.Key to the key of an entity's record.
func setEntityKey(tx *Tx, end entity.End) error {
	id, err := tx.Batch.StorageOf(tx.App, end.Collection)
	tx.Key = keys.AppendEntity(tx.Key[:0], tx.Partition, tx.App, id, end.Seq)
	return err
}

// entityAt reads an entity by its sequence number. The record is appended to dst, and the entity's
// JSON aliases that buffer.
func entityAt(tx *Tx, dst []byte, c entity.CollectionID, seq entity.Seq) (entity.Entity, bool, error) {
	if err := setEntityKey(tx, entity.End{Collection: c, Seq: seq}); err != nil {
		return entity.Entity{}, false, err
	}
	start := len(dst)
	raw, ok, err := tx.Batch.Get(dst, tx.Key)
	if err != nil || !ok {
		return entity.Entity{}, false, err
	}
	e, err := entity.DecodeRecord(raw[start:])
	if err != nil {
		return entity.Entity{}, false, fmt.Errorf("decode entity %d in collection %d of application %d: %w", seq, c, tx.App, err)
	}
	return e, true, nil
}

// countEntity reports a change of an entity to the usage counters. old is nil for a creation, and
// next is nil for a deletion.
func countEntity(tx *Tx, c *catalog.Collection, old, next *entity.Entity) {
	change := usage.EntityChange{App: c.App, BuiltIn: c.Settings.Model.BuiltInName(c.Name), Storage: c.Storage, Seq: cmp.Or(old, next).Seq, Old: old, New: next}
	switch {
	case tx.caller.subjectToRules:
		change.Creator = tx.caller.identity.User
	case !tx.Calls.Background && !tx.Calls.Privileged: // A function writes on behalf of its caller.
		change.Creator = tx.Calls.Cause.User
	}
	tx.Ledger.ChangeEntity(&change)
}
