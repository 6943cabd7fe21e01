package raftfsm

import (
	"fmt"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/jsontext"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/work"
)

// replayOutcome returns the recorded outcome of a command that is being retried. The record
// normally omits the JSON of the entities, so replayOutcome reads it from the current state. If an
// entity has changed since the original command, replayOutcome reconstructs its JSON instead. It
// uses the JSON in the command if the command created the entity, and otherwise applies the
// command's patch to the current entity.
func (m *Machine) replayOutcome(cmd *command.Command, rec *command.Record) (command.Outcome, error) {
	if rec.App != cmd.App || rec.Kind != cmd.Kind() {
		return command.Outcome{Fault: fault.Replicated(fault.Conflict, "request ID was already used for a different request")}, nil
	}
	m.meter.Add(priceOperation)
	changed := 0 // total size of the entities that have changed since the original command, in bytes
	for i, c := range rec.Collections {
		if c == 0 { // Collection ID 0 means that the record already contains the entity's JSON.
			m.meter.Add(work.Of(len(rec.Outcome.Entities[i].JSON), priceReadByte))
			continue
		}
		recorded := &rec.Outcome.Entities[i]
		var current entity.Entity
		var ok bool
		var err error
		// The entities may have grown so much since the original command that reading them all
		// would exceed the budget. Once the size or work limit is reached, stop reading and rebuild
		// the remaining entities from the command alone, as if they had been deleted.
		if !m.metered() || changed < command.MaxManyBytes && m.meter.Used < m.budget {
			if current, ok, err = m.entityAt(nil, cmd.App, c, recorded.Seq); err != nil {
				return command.Outcome{}, err
			}
		}
		switch {
		case !ok || current.ID != recorded.ID: // The entity has been deleted.
			recorded.JSON, err = m.replayedJSON(cmd.Op, recorded.ID, rec.Outcome.Created, []byte("{}"))
		case current.Rev == recorded.Rev:
			*recorded = current
		default:
			changed += len(current.JSON)
			var properties []byte
			if properties, err = m.readableJSON(c, &current); err == nil {
				recorded.JSON, err = m.replayedJSON(cmd.Op, recorded.ID, rec.Outcome.Created, properties)
			}
		}
		if err != nil {
			return command.Outcome{}, err
		}
	}
	return rec.Outcome, nil
}

// readableJSON returns the current properties of an entity for a retried command, or an empty
// object if the caller may no longer read the entity.
func (m *Machine) readableJSON(number entity.CollectionID, e *entity.Entity) ([]byte, error) {
	if !m.caller.subjectToRules {
		return e.JSON, nil
	}
	c, err := m.collectionByID(number)
	if err == nil {
		err = m.checkRead(c, e)
	}
	if command.RejectionCause(err) != nil {
		return []byte("{}"), nil
	}
	return e.JSON, err
}

// createdJSON returns the JSON of an entity that a command creates, including the collection's
// current server-assigned properties.
// Sequence numbers are taken from current, the entity's stored properties.
func (m *Machine) createdJSON(rules *command.Rules, json, current []byte) ([]byte, error) {
	json, err := m.withAssigned(rules.Collection, json, current)
	if err != nil {
		return nil, err
	}
	if !m.caller.subjectToRules {
		return json, nil
	}
	c, err := m.open(m.caller.app, rules.Collection, nil)
	var binding *catalog.Rules
	if err == nil {
		binding, err = m.rulesFor(c, entity.ID{})
	}
	if err == nil && binding != nil {
		// Stamp.Apply fails only if the collection's server-assigned properties have been
		// reconfigured since the original command. In that case, return the JSON without them.
		if stamped, err := m.applyStamp(c, binding.Stamp, json); err == nil {
			json = stamped
		}
	}
	if command.RejectionCause(err) != nil {
		// Ignore the rejection, which means that the calling user has been deleted. The
		// server-assigned properties cannot be reconstructed in that case, so return the JSON
		// without them.
		err = nil
	}
	return json, err
}

// replayedJSON reconstructs the JSON of an entity after op. If op created the entity, the result is
// the JSON from op. Otherwise it is the current JSON with op's patch applied.
func (m *Machine) replayedJSON(op command.Op, id entity.ID, created bool, current []byte) ([]byte, error) {
	switch op := op.(type) {
	case command.Together:
		return m.replayedJSON(op.First, id, created, current)
	case command.When:
		return m.replayedJSON(op.Op, id, created, current)
	case command.CreateEntities:
		for i := range op.Items {
			if op.Items[i].ID == id {
				return m.createdJSON(&op.Rules, op.Items[i].JSON, current)
			}
		}
	case command.CreateEvents:
		return m.replayedJSON(op.Create, id, created, current)
	case command.Post:
		return m.replayedJSON(op.Create, id, created, current)
	case command.CountEvent:
		if created && op.Create != nil {
			return m.createdJSON(&op.Rules, op.Create.JSON, current)
		}
	case command.UpdateEntity:
		if created && op.Create != nil {
			return m.createdJSON(&op.Rules, op.Create.JSON, current)
		}
		return m.replayPatch(current, orEmpty(op.Patch), &op.Rules)
	case command.AttachBlob:
		return m.replayedJSON(op.Change, id, created, current)
	case command.DetachBlob:
		return m.replayedJSON(op.Change, id, created, current)
	case command.UpdateEntities:
		return m.replayPatch(current, op.Patch, &op.Rules)
	case command.ReviseEntity:
		return m.replayPatch(current, op.Patch, &op.Rules)
	case command.Connect:
		if created && op.Create != nil {
			return m.createdJSON(&op.Rules, op.Create.JSON, current)
		}
		if len(op.Patch) > 0 {
			return m.replayPatch(current, op.Patch, &op.Rules)
		}
	}
	return current, nil
}

func (m *Machine) replayPatch(current, patch []byte, rules *command.Rules) ([]byte, error) {
	currentCost, ok := jsontext.Measure(&m.meter, current)
	patchCost, _ := jsontext.Measure(nil, patch)
	if !ok || !m.meter.Charge(jsontext.MergeCost(currentCost, patchCost)) {
		// Merging the patch into the current entity would exceed the budget. Merge it into an empty
		// object instead, which is always cheap enough.
		current = []byte("{}")
	}
	json, err := m.applyPatch(current, patch, rules)
	if err != nil {
		return nil, fmt.Errorf("reapply patch for retried request: %w", err)
	}
	return json, nil
}

// entityAt reads an entity by its sequence number. The record is appended to dst, and the entity's
// JSON aliases that buffer.
func (m *Machine) entityAt(dst []byte, app entity.AppID, c entity.CollectionID, seq entity.Seq) (entity.Entity, bool, error) {
	m.key = keys.AppendEntity(m.key[:0], m.cfg.Partition, app, c, seq)
	start := len(dst)
	raw, ok, err := m.batch.Get(dst, m.key)
	if err != nil || !ok {
		return entity.Entity{}, false, err
	}
	e, err := entity.DecodeRecord(raw[start:])
	if err != nil {
		return entity.Entity{}, false, fmt.Errorf("decode entity %d in collection %d of application %d: %w", seq, c, app, err)
	}
	return e, true, nil
}
