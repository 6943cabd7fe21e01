package data

import (
	"bytes"
	"cmp"
	"math"
	"slices"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// maxReferencedBytes is the maximum total size of the reference targets that one command reads.
const maxReferencedBytes = 64 << 20

// referenceCache holds the reference targets that the current command has read, so that it reads
// each of them once.
type referenceCache struct {
	targets map[entity.ID]*referenced
	bytes   int
}

// referenced is the target of a reference.
type referenced struct {
	locatedEntity
	readable bool              // whether the caller may refer to the entity
	values   map[string][]byte // the matched properties that have been looked up, by case-folded name
}

// forget must be called when an entity is changed or deleted.
func (r *referenceCache) forget(id entity.ID) { delete(r.targets, id) }

// checkRevision checks the references and sequences of an entity that is being updated, and the
// references to it.
func checkRevision(tx *Tx, c *catalog.Collection, old, e *entity.Entity) error {
	if err := checkReferences(tx, c, old, e); err != nil {
		return err
	}
	if err := checkStaysInCascade(tx, c, old, e); err != nil {
		return err
	}
	if len(c.Settings.Model.Sequences) > 0 {
		if err := checkNumbers(tx, c, old, e); err != nil {
			return err
		}
	}
	return eachReferrer(tx, c, func(source *catalog.Collection, r *model.Reference) error {
		if changed, err := differ(tx, old, e, r.Match); err != nil || !changed {
			return cmp.Or(err, checkBudget(tx))
		}
		found, err := hasDependent(tx, c, old, source, r, 0)
		if found {
			err = command.Reject(fault.EntityReferenced, "cannot change a matched property of an entity that collection %s refers to", source.Name)
		}
		return cmp.Or(err, checkBudget(tx))
	})
}

// differ reports whether two versions of an entity differ in any of the named properties.
func differ(tx *Tx, old, e *entity.Entity, names []string) (bool, error) {
	if len(names) == 0 {
		return false, nil
	}
	before, err := propertyValues(tx, old, names...)
	if err != nil {
		return false, err
	}
	after, err := propertyValues(tx, e, names...)
	for i := 0; i < len(names) && err == nil; i++ {
		if same, err := model.Equal(&tx.Meter, before[i], after[i]); err != nil || !same {
			return true, txn.OverBudget(err)
		}
	}
	return false, err
}

// checkReferences checks each reference that a write sets or changes, or whose matched properties
// it changes. old is nil for a new entity.
func checkReferences(tx *Tx, c *catalog.Collection, old, e *entity.Entity) error {
	if len(c.Settings.Model.References) == 0 || tx.restoring {
		return nil
	}
	for i := range c.Model().References {
		r := &c.Model().References[i]
		names := append([]string{r.Property}, r.Match...)
		if r.MemberOf != "" {
			names = append(names, r.MemberOf)
		}
		values, err := propertyValues(tx, e, names...)
		if err != nil {
			return err
		}
		if values[0] == nil {
			continue
		}
		ids, valid, err := targetsOf(tx, r, values[0])
		changed := true
		if err == nil && old != nil {
			ids, changed, err = checkMove(tx, c, old, e, r, names, ids)
		}
		for k := 0; k < len(ids) && changed && valid && err == nil; k++ {
			if tx.imported != nil && ids[k] == e.ID && r.Collection == c.Name && r.MemberOf == "" {
				continue // An imported entity can be its own target, although it is not stored yet.
			}
			valid, err = isValidReference(tx, r, ids[k], values)
			if target := tx.referenced.targets[ids[k]]; valid && err == nil {
				var orphan bool
				orphan, err = isOrphan(tx, target.collection, &target.Entity)
				valid = !orphan
			}
		}
		if err != nil {
			return err
		}
		if changed && !valid {
			return errInvalidReference(r)
		}
	}
	return nil
}

// errInvalidReference covers all causes, so that it reveals nothing about the target.
func errInvalidReference(r *model.Reference) error {
	return command.RejectProperty(r.Name, fault.InvalidReference, "property %s must be %s of a matching, accessible entity in collection %s",
		r.Name, model.ExpectedValue(&r.Reference), r.Collection)
}

// targetsOf returns the UUIDs in the value of a reference; see [index.Targets].
func targetsOf(tx *Tx, r *model.Reference, value []byte) (ids []entity.ID, wellFormed bool, err error) {
	ids, wellFormed, err = index.Targets(&tx.Meter, value, r.List)
	return ids, wellFormed, txn.OverBudget(err)
}

// checkMove reports whether an update changes a reference or the properties that it depends on, and
// returns those of its targets ids that must then be checked. A user who gives a cascading
// reference a new target must be allowed to delete the entity, because deleting the target would.
func checkMove(tx *Tx, c *catalog.Collection, old, e *entity.Entity, r *model.Reference, names []string, ids []entity.ID) (_ []entity.ID, changed bool, err error) {
	changed, err = differ(tx, old, e, names[:1])
	if err != nil {
		return nil, false, err
	}
	if !changed {
		changed, err = differ(tx, old, e, names[1:])
		return ids, changed, err
	}
	moves := true
	if r.List {
		added, addedErr := addedTargets(tx, old, r, ids)
		rematched, matchErr := differ(tx, old, e, names[1:])
		moves, err = len(added) > 0, cmp.Or(addedErr, matchErr)
		if !rematched {
			ids = added
		}
	}
	if err == nil && moves && r.OnDelete == entity.Cascade && old.ID != tx.caller.team {
		err = cmp.Or(checkRules(tx, c, old, entity.RuleDelete), checkAccountMove(tx, c, old, r))
	}
	return ids, true, err
}

// addedTargets returns the elements of ids that the stored version of a list lacks.
func addedTargets(tx *Tx, old *entity.Entity, r *model.Reference, ids []entity.ID) ([]entity.ID, error) {
	values, err := propertyValues(tx, old, r.Property)
	if err != nil {
		return nil, err
	}
	former, _, err := targetsOf(tx, r, values[0])
	stored := make(map[entity.ID]bool, len(former))
	for _, id := range former {
		stored[id] = true
	}
	return slices.DeleteFunc(slices.Clone(ids), func(id entity.ID) bool { return stored[id] }), err
}

// isValidReference checks one target of a reference. values holds the JSON values of the reference,
// followed by those of its matched properties or of its MemberOf property.
func isValidReference(tx *Tx, r *model.Reference, id entity.ID, values [][]byte) (bool, error) {
	if r.List { // The target may be cached, but comparing the matched properties takes time.
		for _, value := range values[1:] {
			tx.Meter.Add(work.Of(len(value), txn.PriceFindByte))
		}
		if err := tx.Charge(0); err != nil {
			return false, err
		}
	}
	target, err := readReferenced(tx, r.Collection, id)
	if err != nil || target == nil || !target.readable {
		return false, err
	}
	if r.MemberOf != "" {
		group, _ := index.Target(values[1])
		if tx.caller.subjectToRules { // Only members may learn who else is a member.
			if role, err := storage.RoleIn(tx.Batch, tx.App, tx.caller.identity.User, group); err != nil || role == "" {
				return false, err
			}
		}
		role, err := storage.RoleIn(tx.Batch, tx.App, id, group)
		return role != "", err
	}
	for i, name := range r.Match {
		if _, known := target.values[name]; !known {
			found, err := propertyValues(tx, &target.Entity, name)
			if err != nil {
				return false, err
			}
			target.values[name] = found[0]
		}
		if same, err := model.Equal(&tx.Meter, values[1+i], target.values[name]); err != nil || !same || values[1+i] == nil {
			return false, txn.OverBudget(err)
		}
	}
	return true, nil
}

// readReferenced returns the entity with the given ID in a collection, or nil if there is none. It
// does not use the buffers of [Find], because they hold the entity that is being updated.
func readReferenced(tx *Tx, collection string, id entity.ID) (*referenced, error) {
	c, err := tx.Peek(collection)
	if err != nil {
		return nil, err
	}
	if known := tx.referenced.targets[id]; known != nil && known.collection == c {
		rules, err := c.Rules()
		if rules != nil && rules.ReadHasSubqueries() && collection != groups {
			// An earlier write of the command may have changed the result of a subquery.
			known.readable, err = canRead(tx, &known.locatedEntity)
		}
		return known, err
	}
	end, found, err := locate(tx, id)
	if err != nil || !found || end.Collection != c.ID {
		return nil, err
	}
	if tx.referenced.bytes > maxReferencedBytes {
		return nil, txn.ErrOverBudget
	}
	target := &referenced{locatedEntity: locatedEntity{collection: c}, readable: true, values: map[string][]byte{}}
	if target.Entity, found, err = entityAt(tx, nil, c.ID, end.Seq); err != nil || !found {
		return nil, err
	}
	tx.referenced.bytes += len(target.JSON)
	switch {
	case !tx.caller.subjectToRules:
	case collection == groups:
		var role string
		role, err = storage.RoleIn(tx.Batch, tx.App, tx.caller.identity.User, id)
		target.readable = role != ""
	default:
		target.readable, err = canRead(tx, &target.locatedEntity)
	}
	if err != nil {
		return nil, err
	}
	if tx.referenced.targets == nil {
		tx.referenced.targets = make(map[entity.ID]*referenced)
	}
	tx.referenced.targets[id] = target
	return target, tx.Charge(0)
}

// eachReferrer calls visit for each reference that targets a collection.
func eachReferrer(tx *Tx, c *catalog.Collection, visit func(source *catalog.Collection, r *model.Reference) error) error {
	for _, referrer := range c.Settings.Referrers {
		source, err := tx.Peek(referrer.Collection)
		if err != nil {
			return err
		}
		r := source.Model().Reference(referrer.Number)
		if r == nil {
			return fault.New(fault.Corrupt, "collection %s lists a reference that collection %s does not declare", c.Name, source.Name)
		}
		if err := visit(source, r); err != nil {
			return err
		}
	}
	return nil
}

// hasDependent reports whether an entity of source refers to e. It ignores the entity with the
// sequence number except, if source is e's own collection. It rejects the command while the
// reference is being built.
func hasDependent(tx *Tx, c *catalog.Collection, e *entity.Entity, source *catalog.Collection, r *model.Reference, except entity.Seq) (bool, error) {
	if err := checkBuilt(source, r); err != nil {
		return false, err
	}
	if source != c {
		except = 0
	}
	seqs, err := otherEntities(tx, source, r.Number, e.ID[:], except, 1)
	return len(seqs) > 0, err
}

func checkBuilt(source *catalog.Collection, r *model.Reference) error {
	if source.Settings.Building(r.Number) {
		return command.Reject(fault.Conflict, "reference %s of collection %s is being built; retry later", r.Name, source.Name)
	}
	return nil
}

// checkDependents rejects the deletion of an entity that a restricting reference refers to. It
// reports whether the entity may have dependents that must be deleted or cleared. A restore ignores
// dependents, because later entities must neither block it nor be lost.
func checkDependents(tx *Tx, c *catalog.Collection, e *entity.Entity) (dependents bool, err error) {
	if len(c.Settings.Referrers) == 0 || tx.restoring {
		return false, nil
	}
	var restricted error // reported last, so that a reference that is being built fails a whole bulk delete
	err = eachReferrer(tx, c, func(source *catalog.Collection, r *model.Reference) error {
		if tx.cascading && source.Settings.Building(r.Number) { // A cascade must not fail, so its task waits for the build.
			dependents = true
			return nil
		}
		found, err := hasDependent(tx, c, e, source, r, e.Seq)
		remains := !source.Settings.Model.HasAction(entity.Cascade)
		if found && r.OnDelete == entity.Restrict && remains && !tx.cascading && restricted == nil {
			restricted = errReferenced(source)
		}
		dependents = dependents || found
		return cmp.Or(err, checkBudget(tx))
	})
	if err == nil {
		err = restricted
	}
	if err == nil && dependents && !tx.cascading {
		err = checkRestricted(tx, c, e)
	}
	return dependents, err
}

// isRestricted reports whether err rejects the deletion of one particular entity, which a bulk
// delete skips.
func isRestricted(err error) bool {
	f := command.RejectionCause(err)
	return f != nil && (f.Code == fault.EntityReferenced || f.Code == fault.LastAdmin)
}

// removeModelData removes the records that belong to an entity that is being deleted, and queues
// the entity if it has dependents. tx.before must contain the entity's index entries.
func removeModelData(tx *Tx, c *catalog.Collection, e *entity.Entity, dependents bool) error {
	tx.referenced.forget(e.ID)
	if c.Settings.Modeled {
		writes, err := releaseKeys(tx, nil, c, e.Seq, nil)
		if err != nil {
			return err
		}
		applyModelWrites(tx, writes)
	}
	err := eachReferrer(tx, c, func(source *catalog.Collection, r *model.Reference) error {
		for i := range source.Model().Sequences {
			if s := &source.Model().Sequences[i]; s.Per == r.Property {
				countersOf(source, s.Number).Delete(tx.Batch, e.ID)
			}
		}
		return nil
	})
	if err == nil && dependents {
		tx.Ledger.WaiveDerived(func() { err = queueCascade(tx, c, e.ID) })
	}
	if err != nil {
		return err
	}
	return removeTeamData(tx, c, e)
}

// checkNotQueued rejects the reuse of a deleted entity's UUID while its dependents still exist.
func checkNotQueued(tx *Tx, c *catalog.Collection, id entity.ID) error {
	if len(c.Settings.Referrers) == 0 {
		return nil
	}
	tx.Ledger.RequireSpace(tables.ModelBytes) // Deleting the entity may queue it.
	queued, err := tables.Cascades.In(tx.App).Of(c.ID).Has(tx.Batch, id)
	if err == nil && queued {
		err = command.Reject(fault.Conflict, "dependents of the deleted entity %s are still being removed; retry later", id)
	}
	return err
}

// queueCascade adds a deleted entity to the cascade queue and makes sure that the queue's task
// runs.
func queueCascade(tx *Tx, c *catalog.Collection, id entity.ID) error {
	queue := tables.Cascades.In(tx.App).Of(c.ID)
	queued, err := queue.Has(tx.Batch, id)
	if err != nil {
		return err
	}
	a, err := appModel(tx)
	if err != nil {
		return err
	}
	wasEmpty := a.Queued == 0
	queue.Put(tx.Batch, id, entity.CascadePosition{Depth: tx.Calls.Cause.Depth})
	if !queued {
		a.Queued++
		putAppModel(tx, &a)
	}
	t := entity.Task{ID: entity.CascadeTask(c.App), Kind: entity.TaskCascade, App: c.App, Priority: entity.Normal}
	// The task finishes only after it has seen an empty queue. Restarting it in that case rejects
	// its final step. Restarting it for every deletion could starve it.
	stored, known, err := tables.Tasks.Get(tx.Batch, t.ID)
	if err != nil || known && stored.State == entity.TaskReady && !wasEmpty {
		return err
	}
	return tx.RestartTask(&t)
}

// importCascade queues a deleted entity whose dependents were exported before its cascade reached
// them. It has no effect if the entity exists in this application.
func importCascade(tx *Tx, item *command.ModelItem) error {
	c, err := Open(tx, item.Collection, nil)
	if err != nil || len(c.Settings.Referrers) == 0 {
		return err
	}
	if _, exists, err := locate(tx, item.Target); err != nil || exists {
		return err
	}
	return queueCascade(tx, c, item.Target)
}

// Cascade applies a [command.Cascade]. Its writes bypass rules, protection and schemas.
func Cascade(tx *Tx, op *command.Cascade) (txn.Result, error) {
	limit, progressed := tx.Meter.Limit, false
	tx.cascading = true
	defer func() { tx.cascading, tx.Meter.Limit = false, limit }()
	for i := range op.Parts {
		if progressed && tx.Meter.Used >= tx.Slice {
			break
		}
		part := &op.Parts[i]
		queued, err := tables.Cascades.In(tx.App).Of(part.Collection).Has(tx.Batch, part.Deleted)
		switch {
		case err != nil || !queued:
		case len(part.Seqs) == 0:
			err = dequeueCascade(tx, part)
		default:
			tx.Ledger.WaiveDerived(func() { err = cascadePart(tx, part, progressed) })
		}
		if progressed = true; err != nil {
			return txn.Result{}, err
		}
	}
	return txn.Result{}, nil
}

func dequeueCascade(tx *Tx, part *command.CascadePart) error {
	a, err := appModel(tx)
	if err == nil {
		a.Queued--
		putAppModel(tx, &a)
		tables.Cascades.In(tx.App).Of(part.Collection).Delete(tx.Batch, part.Deleted)
	}
	return err
}

// cascadePart processes dependents of one deleted entity until the work limit is reached.
// progressed reports whether the command has already processed anything.
func cascadePart(tx *Tx, part *command.CascadePart, progressed bool) error {
	c, err := Open(tx, part.Referrer.Collection, nil)
	if err != nil {
		return err
	}
	r := c.Model().Reference(part.Referrer.Number)
	if r == nil {
		return nil
	}
	// The read bypasses the meter, because protocol 13 fixes the price of a cascade.
	queued, _, err := tables.Cascades.In(tx.App).Of(part.Collection).Get(tx.Unmetered, part.Deleted)
	if err != nil {
		return err
	}
	tx.Calls.Cause.Depth = queued.Depth // The dependents continue the deletion's chain of triggers.
	position := entity.CascadePosition{Referrer: part.Referrer, Depth: queued.Depth}
	var connected []entity.End
	for _, seq := range part.Seqs {
		// The first dependent has no work limit, so that the task always makes progress. Deleting it
		// costs about as much as writing it did. If an update is too expensive, the task fails.
		firstUpdate := !progressed && r.OnDelete != entity.Cascade
		if tx.Meter.Limit = 0; firstUpdate {
			tx.Meter.Limit = tx.RewriteLimit()
		} else if progressed {
			if tx.Meter.Limit = tx.Slice; tx.Meter.Used >= tx.Slice {
				break
			}
		}
		err := cascadeTo(tx, c, r, part.Deleted, seq, &connected)
		if txn.IsOverBudget(err) && firstUpdate { // A retry with fewer dependents would not help.
			return command.Reject(fault.Conflict, "clearing a reference in collection %q exceeds the work limit; index fewer properties and retry the task", c.Name)
		}
		if txn.IsOverBudget(err) {
			break
		} else if err != nil {
			return err
		}
		progressed, position.Seq = true, seq
	}
	if position.Seq != 0 {
		tables.Cascades.In(tx.App).Of(part.Collection).Put(tx.Batch, part.Deleted, position)
	}
	return unlinkDeleted(tx, connected)
}

// cascadeTo deletes or clears one dependent, if it still refers to the deleted entity. It appends
// the dependent to connected if its edges must be removed.
//
// An orphan is always deleted, because clearing its reference could grant access to it. A
// restricting dependent that is not an orphan has bypassed [checkRestricted], for example in a
// restore. It keeps its reference, which the status of its collection reports as invalid.
func cascadeTo(tx *Tx, c *catalog.Collection, r *model.Reference, deleted entity.ID, seq entity.Seq, connected *[]entity.End) error {
	e, found, err := entityAt(tx, nil, c.ID, seq)
	if err != nil || !found {
		return err
	}
	values, err := propertyValues(tx, &e, r.Property)
	if err != nil {
		return err
	}
	ids, _, err := targetsOf(tx, r, values[0])
	if !slices.Contains(ids, deleted) {
		return err
	}
	deletes := r.OnDelete == entity.Cascade
	if !deletes {
		deletes, err = isOrphan(tx, c, &e)
	}
	if err != nil && command.RejectionCause(err) != errTooManyAncestors.Fault {
		return err
	}
	if !deletes && r.OnDelete == entity.Restrict {
		return nil
	}
	touch(tx, c.Name)
	if deletes {
		if err := Remove(tx, c, &e); err != nil {
			return err
		}
		if mayHaveEdges(c, &e) {
			*connected = append(*connected, entity.End{Collection: c.ID, Seq: e.Seq})
		}
		return removeGranteeData(tx, c, &e)
	}
	d := draftAt(tx, 0)
	d.entity = e
	d.entity.Modified, d.entity.Rev = max(tx.Time, e.Modified+1), c.Next
	c.DiscardProvisional()
	if d.entity.JSON, err = merge(tx, e.JSON, model.With([]byte("{}"), r.Name, withoutTarget(values[0], deleted))); err != nil {
		return err
	}
	if err := rebuildWithFreeName(tx, d, c, &e); err != nil {
		return err
	}
	return replace(tx, c, &e, d)
}

// removeGranteeData removes the credentials, permissions and roles of a user or group that a
// cascade has deleted.
func removeGranteeData(tx *Tx, c *catalog.Collection, e *entity.Entity) error {
	if !hasPermissions(c.Name) {
		return nil
	}
	tx.Meter.Limit = 0 // The step must not stop halfway through an entity.
	if err := RemoveAccessData(tx, c, e.ID); err != nil || c.Name != groups || !e.HasOut {
		return err
	}
	cascade := entity.CascadeTask(c.App)
	return tx.RestartTask(&entity.Task{
		ID: entity.HashID([]byte(entity.TaskClear), cascade[:]), Kind: entity.TaskClear, App: c.App, Priority: entity.Normal,
		Body: entity.AppendWalk(nil, &entity.Walk{Collection: "roles", Next: 1, Until: math.MaxUint64, Generation: entity.WalkOrphans}),
	})
}

// withoutTarget returns the value that clears a target from the value of a reference.
func withoutTarget(value []byte, target entity.ID) []byte {
	if jsontext.First(value) != '[' {
		return []byte("null")
	}
	var kept [][]byte
	for element := range jsontext.Elements(value) {
		if id, ok := index.Target(element); !ok || id != target {
			kept = append(kept, element)
		}
	}
	return slices.Concat([]byte("["), bytes.Join(kept, []byte(",")), []byte("]"))
}
