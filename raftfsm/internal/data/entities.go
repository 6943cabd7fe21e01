package raftfsm

import (
	"bytes"
	"cmp"
	"iter"
	"strings"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/jsontext"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/work"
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

func (m *Machine) draftAt(i int) *draft {
	for len(m.drafts) <= i {
		m.drafts = append(m.drafts, draft{})
	}
	return &m.drafts[i]
}

// releaseDrafts frees the reusable buffers in m.drafts if a large command has made that slice grow
// too long.
func (m *Machine) releaseDrafts() {
	if len(m.drafts) > 64 {
		m.drafts = nil
	}
}

// createEntities applies a [command.CreateEntities]. The optional callback extraCost returns the
// cost of any additional work that the caller will perform after item i is created.
func (m *Machine) createEntities(cmd *command.Command, op *command.CreateEntities, extraCost func(i int) work.Units) (result, error) {
	defer m.releaseDrafts()
	c, err := m.open(cmd.App, op.Rules.Collection, op.Rules.Unique)
	if err != nil {
		return result{}, err
	}
	if err := cmp.Or(checkNotDropping(c), m.checkCollectionLimit(c, 0)); err != nil {
		return result{}, err
	}
	validated, err := m.precheckSchema(c, op.Items, op.Partial)
	if err != nil {
		return result{}, err
	}
	if extraCost == nil {
		extraCost = func(int) work.Units { return 0 }
	}
	if op.Partial {
		return m.createEach(c, op, validated, extraCost)
	}
	if len(op.Items) > 1 && len(c.Settings.Plan.Constraints) > 0 {
		return m.atomically(func() (result, error) { return m.createAll(c, op, extraCost) })
	}
	var claimed map[string]int // maps each unique key seen so far to the index of the draft that uses it
	if len(op.Items) > 1 {
		claimed = make(map[string]int)
	}
	for i := range op.Items {
		d := m.draftAt(i)
		if err := m.charge(extraCost(i)); err != nil {
			return result{}, err
		}
		if err := m.checkNew(d, c, &op.Rules, &op.Items[i], c.Next+entity.Seq(i)); err != nil {
			return result{}, err
		}
		if claimed == nil {
			continue
		}
		for _, e := range d.entries.Entries() {
			if !e.IsExclusive() {
				continue
			}
			if _, claims := claimed[string(e.Key)]; claims {
				return result{}, command.Rejection{Fault: duplicateError(&op.Rules, &e, d.entity.ID)}
			}
			for key := range m.crossPropertyKeys(c, &e) {
				if owner, claims := claimed[string(key)]; claims && owner != i {
					return result{}, command.Rejection{Fault: duplicateError(&op.Rules, &e, d.entity.ID)}
				}
			}
			claimed[string(e.Key)] = i
		}
	}
	if err := c.Register(); err != nil {
		return result{}, err
	}
	res := m.newResult(len(op.Items))
	for i := range op.Items {
		d := m.draftAt(i)
		if err := m.write(d, c); err != nil {
			return result{}, err
		}
		res.add(c, d.entity)
	}
	m.touch(cmd.App, c.Name)
	return res, nil
}

// createEach processes the first n items, creating those that are valid and recording an error for
// each of the others.
func (m *Machine) createEach(c *catalog.Collection, op *command.CreateEntities, n int, extraCost func(i int) work.Units) (result, error) {
	if len(op.Items) == 0 {
		return result{}, c.Register()
	}
	res := m.newResult(n)
	done, err := m.eachItem(n, func(i int) error {
		d := m.draftAt(0)
		c.DiscardProvisional()
		err := m.charge(extraCost(i))
		if err == nil {
			err = m.checkNew(d, c, &op.Rules, &op.Items[i], c.Next)
		}
		if err != nil {
			return m.skipItem(&res, i, err)
		}
		if err := c.Register(); err != nil {
			return err
		}
		res.add(c, d.entity)
		return m.write(d, c)
	})
	if len(res.Entities) > 0 {
		m.touch(c.App, c.Name)
	}
	res.Remaining = len(op.Items) - done
	return res, err
}

// newResult returns an empty result with capacity for n entities.
func (m *Machine) newResult(n int) result {
	if n == 0 {
		return result{}
	}
	return result{Outcome: command.Outcome{Entities: make([]entity.Entity, 0, n)}, where: m.where[:0]}
}

func (r *result) add(c *catalog.Collection, e entity.Entity) {
	r.Entities = append(r.Entities, e)
	r.where = append(r.where, c.ID)
}

// addCopy adds an entity to res that a retry must not read back from its collection, for example
// because it is deleted. Collection ID 0 makes the deduplication record store a copy instead. The
// copy omits the properties that are hidden from the caller, because it may outlive the settings.
func (m *Machine) addCopy(res *result, c *catalog.Collection, e entity.Entity) {
	if mask := m.maskOf(c, e.ID); mask != nil {
		m.meter.Add(mask.Cost(e.JSON))
		mask.Apply(&e)
	}
	res.Entities = append(res.Entities, e)
	res.where = append(res.where, 0)
}

// checkNew validates item and fills d with the entity to be created. It rejects the command if the
// item cannot be created.
func (m *Machine) checkNew(d *draft, c *catalog.Collection, rules *command.Rules, item *command.NewEntity, seq entity.Seq) error {
	if err := m.checkIDUnused(c, rules, item.ID); err != nil {
		return err
	}
	if err := m.checkNotQueued(c, item.ID); err != nil {
		return err
	}
	return m.checkContent(d, c, rules, item, seq)
}

// checkContent is like checkNew but does not require the item's ID to be unused.
func (m *Machine) checkContent(d *draft, c *catalog.Collection, rules *command.Rules, item *command.NewEntity, seq entity.Seq) error {
	if item.ID.IsZero() {
		return command.Reject(fault.IllegalArgument, "missing entity ID")
	}
	if err := checkEntitySize(item.JSON); err != nil {
		return err
	}
	for _, cr := range item.Credentials {
		if err := checkCredentialKind(cr.Kind); err != nil {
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
	if err := m.checkCreate(c, &d.entity); err != nil {
		return err
	}
	if err := m.checkHook(c, nil, &d.entity); err != nil {
		return err
	}
	if err := m.checkSchema(c, d.entity.JSON); err != nil {
		return err
	}
	if err := m.checkReferences(c, nil, &d.entity); err != nil {
		return err
	}
	if err := m.assignNumbers(c, &d.entity); err != nil {
		return err
	}
	d.built = c.Layout().ID
	if err := m.buildEntries(d, c); err != nil {
		return err
	}
	if err := m.checkRuleIndexed(d, c); err != nil {
		return err
	}
	if err := m.charge(recordCost(&d.entity) + d.entries.Cost(priceSet, priceWriteByte)); err != nil {
		return err
	}
	if err := m.chargeTrigger(c, nil, &d.entity); err != nil {
		return err
	}
	if err := m.planConstraints(d, c, nil); err != nil {
		return err
	}
	if err := checkKeys(d, c, rules, nil); err != nil {
		return err
	}
	return m.checkUnique(c, rules, &d.entries, nil, &d.entity)
}

// checkUnique rejects the command if any of the given index entries contains a unique value that
// another entity already uses, whether in the same property or in another unique property. Entries
// that also appear in the optional second set are not checked, because they already belong to the
// entity being written.
func (m *Machine) checkUnique(c *catalog.Collection, rules *command.Rules, set, except *index.Set, of *entity.Entity) error {
	entries := set.Entries()
	for i := range entries {
		e := &entries[i]
		if e.Unique == "" || except != nil && except.Has(e.Key) {
			continue
		}
		_, owned, err := m.get(e.Key)
		if err != nil {
			return err
		}
		if owned {
			return command.Rejection{Fault: duplicateError(rules, e, of.ID)}
		}
		for key := range m.crossPropertyKeys(c, e) {
			raw, owned, err := m.get(key)
			if err != nil {
				return err
			}
			if !owned {
				continue
			}
			owner, ok := keys.DecodeSeq(raw)
			if !ok {
				return fault.New(fault.Corrupt, "malformed value at unique key %x", key)
			}
			if owner != of.Seq {
				return command.Rejection{Fault: duplicateError(rules, e, of.ID)}
			}
		}
	}
	return nil
}

// crossPropertyKeys yields the keys that a unique value would have under the collection's other
// unique properties. Uniqueness spans all of these properties so that a login such as a@x.org
// resolves to the same user whether it is looked up as a username or as an email address. Each key
// is valid until the next iteration.
func (m *Machine) crossPropertyKeys(c *catalog.Collection, e *index.Entry) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		if e.Unique == "" {
			return
		}
		for i := range c.Unique {
			u := &c.Unique[i]
			if u.Name == e.Unique {
				continue
			}
			m.key = keys.AppendUnique(m.key[:0], c.Partition, c.App, c.Layout().ID, u.ID, e.Text)
			m.meter.Add(work.Of(len(e.Text), priceUniqueByte))
			if !yield(m.key) {
				return
			}
		}
	}
}

// get reads a small value from the batch. The value is valid until the next call.
func (m *Machine) get(key []byte) ([]byte, bool, error) {
	raw, ok, err := m.batch.Get(m.value[:0], key)
	if raw != nil {
		m.value = raw
	}
	return raw, ok, err
}

// duplicateError returns the error for an ID or unique value that already belongs to another
// entity.
func duplicateError(rules *command.Rules, e *index.Entry, id entity.ID) *fault.Error {
	if e.Unique == "" {
		return fault.Replicated(fault.Conflict, "entity %s already exists in collection %s", id, rules.Collection)
	}
	return fault.Replicated(fault.Duplicate, "Entity %s requires that property named %s be unique, value of %s exists",
		rules.Type, e.Unique, command.Excerpt(strings.TrimSpace(e.Text)))
}

func checkEntitySize(json []byte) error {
	if len(json) > command.MaxEntity {
		return command.Reject(fault.EntityTooLarge, "entity is too large: %d bytes (maximum %d)", len(json), command.MaxEntity)
	}
	return nil
}

// write adds a validated new entity to the batch. The collection must already be registered.
func (m *Machine) write(d *draft, c *catalog.Collection) error {
	m.trackRuleIndexes(d, c)
	// The draft's index keys were built with a provisional collection ID that has since been
	// assigned to another collection, so rebuild them.
	if d.built != c.ID {
		unmetered := c.Collection
		unmetered.Meter = nil
		if err := d.entries.Build(&unmetered, &c.Settings.Plan, &d.entity); err != nil {
			return err
		}
	}
	if err := m.counters.AddEntities(c.App, c.Name, m.time, 1); err != nil {
		return err
	}
	if c.Next == 1 {
		m.noteChange(c.App, 0) // Wake live queries that subscribed before the collection existed.
	}
	c.Created()
	m.journal(c, d.entity.Seq, nil)
	if err := m.queueTrigger(c, nil, &d.entity); err != nil {
		return err
	}
	m.putEntity(c, &d.entity)
	m.countEntity(c, nil, &d.entity)
	m.batchUsage.entries += len(d.entries.Entries())
	for _, e := range d.entries.Entries() {
		// Bypass the work meter, because checkNew has already charged the budget for this write.
		m.batch.Batch.Set(e.Key, e.Value)
	}
	m.applyModelWrites(d.modelWrites)
	c.UpdateUses(d.entity.Seq, nil, d.entries.Uses())
	c.UpdatePartiallyIndexed(false, d.entries.HasOmissions())
	for i := range d.credentials {
		m.putCredential(c.App, d.entity.ID, d.credentials[i].Kind, &entity.Credential{
			Changed: d.entity.Modified, Value: d.credentials[i].Value,
		})
	}
	return nil
}

// recordCost returns the cost of writing an entity's record.
func recordCost(e *entity.Entity) work.Units {
	return 2*priceSet + work.Of(len(e.JSON), priceWriteByte)
}

// putEntity writes an entity's record. The caller must already have charged [recordCost] to the
// work budget.
func (m *Machine) putEntity(c *catalog.Collection, e *entity.Entity) {
	m.key = keys.AppendEntity(m.key[:0], c.Partition, c.App, c.ID, e.Seq)
	m.value = entity.AppendRecord(m.value[:0], e)
	m.batch.Batch.Set(m.key, m.value)
	m.batchUsage.bytes += len(m.value)
	if cap(m.value) > maxArena {
		m.value = nil
	}
}

// find returns the entity that a target refers to. The entity's JSON is valid until the next call
// to find.
func (m *Machine) find(c *catalog.Collection, t *command.Target) (entity.Entity, bool, error) {
	if !c.Exists {
		return entity.Entity{}, false, nil
	}
	if !t.ID.IsZero() {
		return m.findID(c, t.ID)
	}
	if c.Settings.Model.OrdinaryName && len(t.Aliases) > 0 {
		return m.findByNameKey(c, t.Aliases[0].Value)
	}
	return m.findAlias(c, t.Aliases)
}

// findAlias returns the entity that has the first of the given unique values that is in use. A
// value does not resolve if the caller cannot read its property.
func (m *Machine) findAlias(c *catalog.Collection, aliases []command.Alias) (entity.Entity, bool, error) {
	for _, alias := range aliases {
		number, ok := c.UniqueID(keys.Fold(alias.Property))
		if !ok {
			continue
		}
		m.key = keys.AppendUnique(m.key[:0], c.Partition, c.App, c.ID, number, alias.Value)
		raw, ok, err := m.get(m.key)
		if err != nil {
			return entity.Entity{}, false, err
		}
		if !ok {
			continue
		}
		seq, ok := keys.DecodeSeq(raw)
		if !ok {
			return entity.Entity{}, false, fault.New(fault.Corrupt, "malformed value at unique key %x", m.key)
		}
		e, found, err := m.readIndexed(c, seq)
		if err != nil || !m.maskOf(c, e.ID).Hides(keys.Fold(alias.Property)) {
			return e, found, err
		}
	}
	return entity.Entity{}, false, nil
}

func (m *Machine) findID(c *catalog.Collection, id entity.ID) (entity.Entity, bool, error) {
	end, found, err := m.locate(c.App, id)
	if err != nil || !found || end.Collection != c.ID {
		return entity.Entity{}, false, err
	}
	return m.readIndexed(c, end.Seq)
}

// locate returns the collection and sequence number of the entity with the given ID.
func (m *Machine) locate(app entity.AppID, id entity.ID) (end entity.End, found bool, err error) {
	m.key = keys.AppendUUID(m.key[:0], m.cfg.Partition, app, id)
	raw, found, err := m.get(m.key)
	if err != nil || !found {
		return end, false, err
	}
	if end, found = keys.DecodeEnd(raw); !found {
		return end, false, fault.New(fault.Corrupt, "malformed location record for entity %s", id)
	}
	return end, true, nil
}

// readIndexed reads an entity that an index refers to. It returns a Corrupt error if the entity is
// missing.
func (m *Machine) readIndexed(c *catalog.Collection, seq entity.Seq) (entity.Entity, bool, error) {
	if cap(m.stored) > maxArena {
		m.stored = nil
	}
	m.key = keys.AppendEntity(m.key[:0], c.Partition, c.App, c.ID, seq)
	raw, ok, err := m.batch.Get(m.stored[:0], m.key)
	if err != nil {
		return entity.Entity{}, false, err
	}
	if ok {
		m.stored = raw
		e, err := entity.DecodeRecord(raw)
		if err == nil && e.Seq == seq {
			m.batchUsage.read += len(e.JSON)
			return e, true, nil
		}
	}
	return entity.Entity{}, false, fault.New(fault.Corrupt, "index refers to entity %d, which is missing or malformed at key %x", seq, m.key)
}

// checkIDUnused rejects the command if any entity in the application has the given ID. c is the
// collection named in the command. If row-level rules hide the existing entity from the caller, the
// rejection is a not-found error that reveals nothing about that entity.
func (m *Machine) checkIDUnused(c *catalog.Collection, rules *command.Rules, id entity.ID) error {
	end, found, err := m.locate(c.App, id)
	if err != nil || !found {
		return err
	}
	if end.Collection == c.ID {
		if err := m.checkReadID(c, id); err != nil {
			return err
		}
		return command.Reject(fault.Conflict, "entity %s already exists in collection %s", id, rules.Collection)
	}
	if hidden, err := m.isHiddenIn(end.Collection, id); err != nil {
		return err
	} else if hidden {
		return command.Reject(fault.ServiceResourceNotFound, "no such entity in collection %s", c.Name)
	}
	return command.Reject(fault.UnexpectedEntityType, "entity %s is not of type %s", id, rules.Type)
}

func (m *Machine) updateEntity(cmd *command.Command, op *command.UpdateEntity) (result, error) {
	c, err := m.open(cmd.App, op.Rules.Collection, op.Rules.Unique)
	if err != nil {
		return result{}, err
	}
	old, found, err := m.find(c, &op.Target)
	if err != nil {
		return result{}, err
	}
	if !found {
		return m.upsert(cmd, op, c)
	}
	d := m.draftAt(0)
	if err := m.revise(cmd, d, c, &op.Rules, &old, op.Patch); err != nil {
		return result{}, err
	}
	e := d.entity
	if err := c.Register(); err != nil {
		return result{}, err
	}
	c.Revised()
	if err := m.replace(c, &old, d); err != nil {
		return result{}, err
	}
	m.touch(cmd.App, c.Name)
	res := m.newResult(1)
	res.add(c, e)
	return res, nil
}

// revise applies a patch to an entity and stores the result in the draft d. It also loads the index
// entries of the old version into m.before. It rejects the command if the patch is invalid or
// row-level rules do not allow the update.
func (m *Machine) revise(cmd *command.Command, d *draft, c *catalog.Collection, rules *command.Rules, old *entity.Entity, patch []byte) error {
	if err := m.checkUpdate(c, old); err != nil {
		return err
	}
	if err := m.chargePatch(c, old, patch); err != nil {
		return err
	}
	patch, err := m.checkProtected(c, old, patch)
	if err != nil {
		return err
	}
	json, err := m.applyPatch(old.JSON, patch, rules)
	if err != nil {
		return command.RejectWith(err)
	}
	if json, err = m.resetConfirmed(c, old.JSON, patch, json); err != nil {
		return err
	}
	if err := checkEntitySize(json); err != nil {
		return err
	}
	d.entity = *old
	d.entity.JSON, d.entity.Modified, d.entity.Rev = json, max(cmd.Time, old.Modified+1), c.Next
	if err := m.checkNewVersion(c, old, &d.entity); err != nil {
		return err
	}
	if err := m.checkHook(c, old, &d.entity); err != nil {
		return err
	}
	if err := m.checkSchema(c, d.entity.JSON); err != nil {
		return err
	}
	if err := m.checkRevision(c, old, &d.entity); err != nil {
		return err
	}
	if err := m.rebuild(d, c, old); err != nil {
		return err
	}
	if err := checkKeys(d, c, rules, &m.before); err != nil {
		return err
	}
	// The properties that the read rule uses must be small enough to index. Skip this check if the
	// old version already violated the limit, so that the entity remains editable.
	if m.before.OmittedRequired() == "" {
		if err := m.checkRuleIndexed(d, c); err != nil {
			return err
		}
	}
	return m.checkUnique(c, rules, &d.entries, &m.before, old)
}

// chargePatch charges the work budget for merging a patch into an entity and for checking that
// server-assigned properties are unchanged.
func (m *Machine) chargePatch(c *catalog.Collection, old *entity.Entity, patch []byte) error {
	oldCost, err := m.measure(old.JSON)
	if err != nil {
		return err
	}
	patchCost, err := m.measure(patch)
	if err != nil {
		return err
	}
	cost := jsontext.MergeCost(oldCost, patchCost)
	if c.Name == groups { // Add the cost of patchGroupName, which searches both the entity and the patch.
		cost += oldCost.Find(3) + patchCost.Find(3) + work.Of(len(patch), priceUniqueByte)
	}
	if m.caller.subjectToRules {
		stamped := len(c.Settings.Plan.Stamped)
		cost += oldCost.Find(2*stamped) + patchCost.Find(stamped)
	}
	return m.charge(cost)
}

// rebuild builds the index entries of d for the current index plan and loads the old version's
// entries into m.before. It also charges in advance for the writes of [Machine.replace].
func (m *Machine) rebuild(d *draft, c *catalog.Collection, old *entity.Entity) error {
	if err := m.requireHookCheck(c, old, &d.entity); err != nil {
		return err
	}
	d.built, d.entity.Generation = c.ID, c.Settings.Plan.Generation
	if err := m.buildEntries(d, c); err != nil {
		return err
	}
	if err := m.buildStoredEntries(c, old); err != nil {
		return err
	}
	if err := m.planConstraints(d, c, old); err != nil {
		return err
	}
	if err := m.chargeTrigger(c, old, &d.entity); err != nil {
		return err
	}
	cost := recordCost(&d.entity)
	index.Difference(&m.before, &d.entries,
		func(key []byte) { cost += writeCost(key, nil) },
		func(key, value []byte) { cost += writeCost(key, value) })
	// Charge for a journal entry even if the collection has no change journal. A collection has a
	// journal only while live queries need one, and the cost of a write must not depend on whether
	// such queries exist.
	return m.charge(cost + recordCost(old))
}

// replace overwrites an entity with the draft d. m.before must contain the entity's old index
// entries.
func (m *Machine) replace(c *catalog.Collection, old *entity.Entity, d *draft) error {
	m.trackRuleIndexes(d, c)
	if d.entity.Rev != old.Rev { // An unchanged revision means that the entity is only being reindexed.
		m.journal(c, old.Seq, old)
		if err := m.queueTrigger(c, old, &d.entity); err != nil {
			return err
		}
	}
	m.putEntity(c, &d.entity)
	m.countEntity(c, old, &d.entity)
	m.batchUsage.entries += len(m.before.Entries()) + len(d.entries.Entries())
	index.Difference(&m.before, &d.entries, m.batch.Batch.Delete, m.batch.Batch.Set)
	m.applyModelWrites(d.modelWrites)
	m.referenced.forget(old.ID)
	c.UpdateUses(old.Seq, m.before.Uses(), d.entries.Uses())
	c.UpdatePartiallyIndexed(m.before.HasOmissions(), d.entries.HasOmissions())
	c.LeaveGeneration(old.Generation)
	return nil
}

// upsert creates the entity when an update does not find its target.
func (m *Machine) upsert(cmd *command.Command, op *command.UpdateEntity, c *catalog.Collection) (result, error) {
	if err := m.checkIDUnused(c, &op.Rules, op.Target.ID); err != nil {
		return result{}, err
	}
	if op.Create == nil {
		return result{}, command.Reject(fault.ServiceResourceNotFound, "no such entity in collection %s", op.Rules.Collection)
	}
	d := m.draftAt(0)
	if err := m.checkNew(d, c, &op.Rules, op.Create, c.Next); err != nil {
		return result{}, err
	}
	if err := c.Register(); err != nil {
		return result{}, err
	}
	if err := m.write(d, c); err != nil {
		return result{}, err
	}
	m.touch(cmd.App, c.Name)
	res := m.newResult(1)
	res.Created = true
	res.add(c, d.entity)
	return res, nil
}

func (m *Machine) deleteEntity(cmd *command.Command, op *command.DeleteEntity) (result, error) {
	if cmd.App == entity.Management {
		return result{}, command.Reject(fault.ForbiddenOperation, "entities of the management application cannot be deleted directly")
	}
	c, err := m.open(cmd.App, op.Collection, nil)
	if err != nil {
		return result{}, err
	}
	e, found, err := m.find(c, &op.Target)
	if err != nil {
		return result{}, err
	}
	if !found {
		if err := m.checkIDUnused(c, &command.Rules{Type: op.Collection}, op.Target.ID); err != nil {
			return result{}, err
		}
		return result{}, command.Reject(fault.ServiceResourceNotFound, "no such entity in collection %s", op.Collection)
	}
	if err := m.checkDelete(c, &e); err != nil {
		return result{}, err
	}
	e.JSON = bytes.Clone(e.JSON)
	if err := m.remove(c, &e); err != nil {
		return result{}, err
	}
	if err := m.removeAccessData(c, e.ID); err != nil {
		return result{}, err
	}
	if mayHaveEdges(c, &e) {
		if err := m.unlinkDeleted(cmd, []entity.End{{Collection: c.ID, Seq: e.Seq}}); err != nil {
			return result{}, err
		}
	}
	m.touch(cmd.App, c.Name)
	res := m.newResult(1)
	m.addCopy(&res, c, e)
	return res, nil
}

// remove deletes an entity with its index entries and its file. If it returns a rejection, it has
// written nothing.
func (m *Machine) remove(c *catalog.Collection, e *entity.Entity) error {
	if err := m.checkHook(c, e, nil); err != nil {
		return err
	}
	if err := m.checkLastAdmin(c, e); err != nil {
		return err
	}
	dependents, err := m.checkDependents(c, e)
	if err != nil {
		return err
	}
	err = m.exempt(func() error {
		if err := m.buildStoredEntries(c, e); err != nil {
			return err
		}
		if err := m.chargeTrigger(c, e, nil); err != nil {
			return err
		}
		return m.charge(recordCost(e) + m.before.Cost(priceSet, priceWriteByte))
	})
	if err != nil {
		return err
	}
	if err := m.counters.AddEntities(c.App, c.Name, m.time, -1); err != nil {
		return err
	}
	if err := m.removeModelData(c, e, dependents); err != nil {
		return err
	}
	m.batch.NoteDeletedEntity(c.App, len(e.JSON)+entityDiskOverhead)
	m.journal(c, e.Seq, e)
	if err := m.queueTrigger(c, e, nil); err != nil {
		return err
	}
	m.key = keys.AppendEntity(m.key[:0], c.Partition, c.App, c.ID, e.Seq)
	m.batch.Delete(m.key)
	m.batchUsage.entries += len(m.before.Entries())
	for _, entry := range m.before.Entries() {
		m.batch.Batch.Delete(entry.Key)
	}
	c.UpdateUses(e.Seq, m.before.Uses(), nil)
	c.UpdatePartiallyIndexed(m.before.HasOmissions(), false)
	c.LeaveGeneration(e.Generation)
	c.Deleted()
	if !e.Blob.IsZero() {
		err = m.removeBlob(c.App, e.Blob)
	}
	m.countEntity(c, e, nil)
	return err
}

// createAll creates the items one at a time, so that the constraints of each item are checked
// against the earlier ones. It must run inside [Machine.atomically].
func (m *Machine) createAll(c *catalog.Collection, op *command.CreateEntities, extraCost func(i int) work.Units) (result, error) {
	// A savepoint covers only the collections that are prepared after it has been created.
	if err := c.Prepare(op.Rules.Unique); err != nil {
		return result{}, err
	}
	res, d := m.newResult(len(op.Items)), m.draftAt(0)
	for i := range op.Items {
		err := m.charge(extraCost(i))
		if err == nil {
			err = m.checkNew(d, c, &op.Rules, &op.Items[i], c.Next)
		}
		if err == nil {
			err = c.Register()
		}
		if err == nil {
			err = m.write(d, c)
		}
		if err != nil {
			return result{}, err
		}
		res.add(c, d.entity)
	}
	return res, nil
}

// entityDiskOverhead is a rough estimate of the disk space, in bytes, that an entity needs for its
// keys and index entries. It affects only the timing of compactions.
const entityDiskOverhead = 256
