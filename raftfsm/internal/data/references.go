package raftfsm

import (
	"encoding/binary"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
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
func (m *Machine) checkRevision(c *catalog.Collection, old, e *entity.Entity) error {
	if err := m.checkReferences(c, old, e); err != nil {
		return err
	}
	if len(c.Settings.Model.Sequences) > 0 {
		if err := m.checkNumbers(c, old, e); err != nil {
			return err
		}
	}
	return m.eachReferrer(c, func(source *catalog.Collection, r *model.Reference) error {
		if changed, err := m.differ(old, e, r.Match); err != nil || !changed {
			return err
		}
		found, err := m.hasDependent(c, old, source, r, 0)
		if found {
			err = command.Reject(fault.EntityReferenced, "cannot change a matched property of an entity that collection %s refers to", source.Name)
		}
		return err
	})
}

// differ reports whether two versions of an entity differ in any of the named properties.
func (m *Machine) differ(old, e *entity.Entity, names []string) (bool, error) {
	if len(names) == 0 {
		return false, nil
	}
	before, err := m.values(old, names...)
	if err != nil {
		return false, err
	}
	after, err := m.values(e, names...)
	for i := 0; i < len(names) && err == nil; i++ {
		if same, err := model.Equal(&m.meter, before[i], after[i]); err != nil || !same {
			return true, overBudget(err)
		}
	}
	return false, err
}

// checkReferences checks each reference that a write sets or changes, or whose matched properties
// it changes. old is nil for a new entity.
func (m *Machine) checkReferences(c *catalog.Collection, old, e *entity.Entity) error {
	if len(c.Settings.Model.References) == 0 || m.indexing.importing {
		return nil
	}
	for i := range c.Model().References {
		r := &c.Model().References[i]
		names := append([]string{r.Property}, r.Match...)
		if r.MemberOf != "" {
			names = append(names, r.MemberOf)
		}
		values, err := m.values(e, names...)
		if err != nil {
			return err
		}
		if values[0] == nil {
			continue
		}
		if old != nil {
			if changed, err := m.checkMove(c, old, e, r, names); err != nil {
				return err
			} else if !changed {
				continue
			}
		}
		if valid, err := m.isValidReference(c.App, r, values); err != nil {
			return err
		} else if !valid { // One error covers all causes, so that it reveals nothing about the target.
			return command.Reject(fault.InvalidReference, "property %s must be the UUID of a matching, accessible entity in collection %s", r.Name, r.Collection)
		}
	}
	return nil
}

// checkMove reports whether an update changes a reference or the properties that it depends on. A
// user who changes a cascading reference must be allowed to delete the entity, because deleting the
// new target would delete it.
func (m *Machine) checkMove(c *catalog.Collection, old, e *entity.Entity, r *model.Reference, names []string) (changed bool, err error) {
	if changed, err = m.differ(old, e, names[:1]); err != nil {
		return false, err
	}
	if !changed {
		return m.differ(old, e, names[1:])
	}
	if r.OnDelete == entity.Cascade {
		err = m.checkRules(c, old, entity.RuleDelete)
	}
	return true, err
}

// isValidReference checks the target of a reference. values holds the JSON values of the reference,
// followed by those of its matched properties or of its MemberOf property.
func (m *Machine) isValidReference(app entity.AppID, r *model.Reference, values [][]byte) (bool, error) {
	id, ok := index.Target(values[0])
	if !ok {
		return false, nil
	}
	target, err := m.readReferenced(app, r.Collection, id)
	if err != nil || target == nil || !target.readable {
		return false, err
	}
	if r.MemberOf != "" {
		group, _ := index.Target(values[1])
		if m.caller.subjectToRules { // Only members may learn who else is a member.
			if role, err := storage.RoleIn(m.batch, app, m.caller.identity.User, group); err != nil || role == "" {
				return false, err
			}
		}
		role, err := storage.RoleIn(m.batch, app, id, group)
		return role != "", err
	}
	for i, name := range r.Match {
		if _, known := target.values[name]; !known {
			found, err := m.values(&target.Entity, name)
			if err != nil {
				return false, err
			}
			target.values[name] = found[0]
		}
		if same, err := model.Equal(&m.meter, values[1+i], target.values[name]); err != nil || !same || values[1+i] == nil {
			return false, overBudget(err)
		}
	}
	return true, nil
}

// readReferenced returns the entity with the given ID in a collection, or nil if there is none. It
// does not use the buffers of [Machine.find], because they hold the entity that is being updated.
func (m *Machine) readReferenced(app entity.AppID, collection string, id entity.ID) (*referenced, error) {
	c, err := m.peek(app, collection)
	if err != nil {
		return nil, err
	}
	if known := m.referenced.targets[id]; known != nil && known.collection == c {
		return known, nil
	}
	end, found, err := m.locate(app, id)
	if err != nil || !found || end.Collection != c.ID {
		return nil, err
	}
	if m.referenced.bytes > maxReferencedBytes {
		return nil, errOverBudget
	}
	target := &referenced{locatedEntity: locatedEntity{collection: c}, readable: true, values: map[string][]byte{}}
	if target.Entity, found, err = m.entityAt(nil, app, c.ID, end.Seq); err != nil || !found {
		return nil, err
	}
	m.referenced.bytes += len(target.JSON)
	switch {
	case !m.caller.subjectToRules:
	case collection == groups:
		var role string
		role, err = storage.RoleIn(m.batch, app, m.caller.identity.User, id)
		target.readable = role != ""
	default:
		target.readable, err = m.canRead(&target.locatedEntity)
	}
	if err != nil {
		return nil, err
	}
	if m.referenced.targets == nil {
		m.referenced.targets = make(map[entity.ID]*referenced)
	}
	m.referenced.targets[id] = target
	return target, m.charge(0)
}

// eachReferrer calls visit for each reference that targets a collection.
func (m *Machine) eachReferrer(c *catalog.Collection, visit func(source *catalog.Collection, r *model.Reference) error) error {
	for _, referrer := range c.Settings.Referrers {
		source, err := m.peek(c.App, referrer.Collection)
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
func (m *Machine) hasDependent(c *catalog.Collection, e *entity.Entity, source *catalog.Collection, r *model.Reference, except entity.Seq) (bool, error) {
	if source.Settings.Building(r.Number) {
		return false, command.Reject(fault.Conflict, "reference %s of collection %s is being built; retry later", r.Name, source.Name)
	}
	if source != c {
		except = 0
	}
	seqs, err := m.others(source, r.Number, e.ID[:], except, 1)
	return len(seqs) > 0, err
}

// checkDependents rejects the deletion of an entity that a restricting reference refers to. It
// reports whether the entity may have dependents that must be deleted or cleared.
func (m *Machine) checkDependents(c *catalog.Collection, e *entity.Entity) (dependents bool, err error) {
	if len(c.Settings.Referrers) == 0 {
		return false, nil
	}
	var restricted error // reported last, so that a reference that is being built fails a whole bulk delete
	err = m.eachReferrer(c, func(source *catalog.Collection, r *model.Reference) error {
		if m.cascading && source.Settings.Building(r.Number) { // A cascade must not fail, so its task waits for the build.
			dependents = true
			return nil
		}
		found, err := m.hasDependent(c, e, source, r, e.Seq)
		if found && r.OnDelete == entity.Restrict && !m.cascading && restricted == nil {
			restricted = command.Reject(fault.EntityReferenced, "cannot delete an entity that collection %s refers to", source.Name)
		}
		dependents = dependents || found
		return err
	})
	if err == nil {
		err = restricted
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
// the entity if it has dependents. m.before must contain the entity's index entries.
func (m *Machine) removeModelData(c *catalog.Collection, e *entity.Entity, dependents bool) error {
	m.referenced.forget(e.ID)
	if c.Settings.Modeled {
		writes, err := m.releaseKeys(nil, c, e.Seq, nil)
		if err != nil {
			return err
		}
		m.applyModelWrites(writes)
	}
	err := m.eachReferrer(c, func(source *catalog.Collection, r *model.Reference) error {
		for i := range source.Model().Sequences {
			if s := &source.Model().Sequences[i]; s.Per == r.Property {
				m.batch.Delete(m.counterKey(source, s, e.ID))
			}
		}
		return nil
	})
	if err == nil && dependents {
		err = m.queueCascade(c, e.ID)
	}
	if err != nil {
		return err
	}
	return m.removeTeamData(c, e)
}

func (m *Machine) cascadeKey(app entity.AppID, c entity.CollectionID, id entity.ID) []byte {
	return m.modelKey(app, keys.ModelCascade, keys.CollectionPart(c), id[:])
}

// checkNotQueued rejects the reuse of a deleted entity's UUID while its dependents still exist.
func (m *Machine) checkNotQueued(c *catalog.Collection, id entity.ID) error {
	if len(c.Settings.Referrers) == 0 {
		return nil
	}
	_, queued, err := m.get(m.cascadeKey(c.App, c.ID, id))
	if err == nil && queued {
		err = command.Reject(fault.Conflict, "dependents of the deleted entity %s are still being removed; retry later", id)
	}
	return err
}

// queueCascade adds a deleted entity to the cascade queue and makes sure that the queue's task
// runs.
func (m *Machine) queueCascade(c *catalog.Collection, id entity.ID) error {
	key := m.cascadeKey(c.App, c.ID, id)
	_, queued, err := m.get(key)
	if err != nil {
		return err
	}
	a, err := m.appModel(c.App)
	if err != nil {
		return err
	}
	wasEmpty := a.Queued == 0
	if m.putModel(key, &entity.CascadePosition{}); !queued {
		a.Queued++
		m.putAppModel(c.App, &a)
	}
	t := entity.Task{ID: entity.HashID([]byte(entity.TaskCascade), binary.BigEndian.AppendUint32(nil, uint32(c.App))), Kind: entity.TaskCascade, App: c.App, Priority: entity.Normal}
	// The task finishes only after it has seen an empty queue. Restarting it in that case rejects
	// its final step. Restarting it for every deletion could starve it.
	stored, known, err := storage.ReadTask(m.batch, t.ID)
	if err != nil || known && stored.State == entity.TaskReady && !wasEmpty {
		return err
	}
	return m.restartTask(&t)
}

// importCascade queues a deleted entity whose dependents were exported before its cascade reached
// them. It has no effect if the entity exists in this application.
func (m *Machine) importCascade(cmd *command.Command, item *command.ModelItem) error {
	c, err := m.open(cmd.App, item.Collection, nil)
	if err != nil || len(c.Settings.Referrers) == 0 {
		return err
	}
	if _, exists, err := m.locate(cmd.App, item.Target); err != nil || exists {
		return err
	}
	return m.queueCascade(c, item.Target)
}

// cascade applies a [command.Cascade]. Its writes bypass rules, protection and schemas.
func (m *Machine) cascade(cmd *command.Command, op *command.Cascade) error {
	limit, progressed := m.meter.Limit, false
	m.cascading = true
	defer func() { m.cascading, m.meter.Limit = false, limit }()
	for i := range op.Parts {
		if progressed && m.metered() && m.meter.Used >= m.slice {
			break
		}
		part := &op.Parts[i]
		key := m.cascadeKey(cmd.App, part.Collection, part.Deleted)
		_, queued, err := m.get(key)
		switch {
		case err != nil || !queued:
		case len(part.Seqs) == 0:
			err = m.dequeueCascade(cmd.App, key)
		default:
			err = m.cascadePart(cmd, part, key, progressed)
		}
		if progressed = true; err != nil {
			return err
		}
	}
	return nil
}

func (m *Machine) dequeueCascade(app entity.AppID, key []byte) error {
	a, err := m.appModel(app)
	if err == nil {
		a.Queued--
		m.putAppModel(app, &a)
		m.batch.Delete(key)
	}
	return err
}

// cascadePart processes dependents of one deleted entity until the work limit is reached. key is
// the entity's key in the cascade queue, and progressed reports whether the command has already
// processed anything.
func (m *Machine) cascadePart(cmd *command.Command, part *command.CascadePart, key []byte, progressed bool) error {
	c, err := m.open(cmd.App, part.Referrer.Collection, nil)
	if err != nil {
		return err
	}
	r := c.Model().Reference(part.Referrer.Number)
	if r == nil || r.OnDelete == entity.Restrict {
		return nil
	}
	position := entity.CascadePosition{Referrer: part.Referrer}
	var connected []entity.End
	for _, seq := range part.Seqs {
		// The first dependent has no work limit, so that the task always makes progress. It costs
		// about as much as writing the dependent did.
		if m.meter.Limit = 0; progressed && m.metered() {
			if m.meter.Limit = m.slice; m.meter.Used >= m.slice {
				break
			}
		}
		if err := m.cascadeTo(c, r, part.Deleted, seq, &connected); isOverBudget(err) {
			break
		} else if err != nil {
			return err
		}
		progressed, position.Seq = true, seq
	}
	if position.Seq != 0 {
		m.putModel(key, &position)
	}
	return m.unlinkDeleted(cmd, connected)
}

// cascadeTo deletes or clears one dependent, if it still refers to the deleted entity. It appends
// the dependent to connected if its edges must be removed.
func (m *Machine) cascadeTo(c *catalog.Collection, r *model.Reference, deleted entity.ID, seq entity.Seq, connected *[]entity.End) error {
	e, found, err := m.entityAt(nil, c.App, c.ID, seq)
	if err != nil || !found {
		return err
	}
	values, err := m.values(&e, r.Property)
	if err != nil {
		return err
	}
	if target, ok := index.Target(values[0]); !ok || target != deleted {
		return nil
	}
	if r.OnDelete == entity.Cascade {
		if err := m.remove(c, &e); err != nil {
			return err
		}
		if mayHaveEdges(c, &e) {
			*connected = append(*connected, entity.End{Collection: c.ID, Seq: e.Seq})
		}
		return nil
	}
	d := m.draftAt(0)
	d.entity = e
	d.entity.Modified, d.entity.Rev = max(m.time, e.Modified+1), c.Next
	c.DiscardProvisional()
	if d.entity.JSON, err = m.merge(e.JSON, model.With([]byte("{}"), r.Name, []byte("null"))); err != nil {
		return err
	}
	if err := m.rebuild(d, c, &e); err != nil {
		return err
	}
	if err := c.Register(); err != nil {
		return err
	}
	c.Revised()
	return m.replace(c, &e, d)
}
