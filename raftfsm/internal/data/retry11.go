package data

import (
	"fmt"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/revision"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/jsontext"
	"github.com/trellisdb/trellis/storage/work"
)

// This file replays the commands of protocols before 12. The reconstructed versions may never have
// existed, but the work of computing them decides which later commands of a log entry are deferred,
// so it must not change. Delete the file together with those protocols.

// reconstructOutcome implements [ReplayOutcome] before protocol 12. If an entity has changed since
// the original command, it uses the JSON in the command if the command created the entity, and
// otherwise applies the command's patch to the current entity.
func reconstructOutcome(tx *Tx, op command.Op, rec *command.Record) (command.Outcome, error) {
	if rec.App != tx.App || rec.Kind != command.KindOf(op) {
		return command.Outcome{Fault: errOtherRequest}, nil
	}
	tx.Meter.Add(txn.PriceOperation)
	changed := 0 // total size of the entities that have changed since the original command, in bytes
	for i, c := range rec.Collections {
		if c == 0 { // Collection ID 0 means that the record already contains the entity's JSON.
			tx.Meter.Add(work.Of(len(rec.Outcome.Entities[i].JSON), txn.PriceReadByte))
			continue
		}
		recorded := &rec.Outcome.Entities[i]
		var current entity.Entity
		var ok bool
		var err error
		// The entities may have grown so much since the original command that reading them all
		// would exceed the budget. Once the size or work limit is reached, stop reading and rebuild
		// the remaining entities from the command alone, as if they had been deleted.
		if tx.Protocol < 10 || changed < command.MaxManyBytes && tx.Meter.Used < tx.Budget {
			if current, ok, err = entityAt(tx, nil, c, recorded.Seq); err != nil {
				return command.Outcome{}, err
			}
		}
		switch {
		case !ok || current.ID != recorded.ID: // The entity has been deleted.
			recorded.JSON, err = replayedJSON(tx, op, recorded.ID, rec.Outcome.Created, []byte("{}"))
		case current.Rev == recorded.Rev:
			*recorded = current
		default:
			changed += len(current.JSON)
			var properties []byte
			if properties, err = readableJSON(tx, c, &current); err == nil {
				recorded.JSON, err = replayedJSON(tx, op, recorded.ID, rec.Outcome.Created, properties)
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
func readableJSON(tx *Tx, number entity.CollectionID, e *entity.Entity) ([]byte, error) {
	if !tx.caller.subjectToRules {
		return e.JSON, nil
	}
	c, err := collectionByID(tx, number)
	if err == nil {
		err = checkRead(tx, c, e)
	}
	if command.RejectionCause(err) != nil {
		return []byte("{}"), nil
	}
	return e.JSON, err
}

// createdJSON returns the JSON of an entity that a command creates, including the collection's
// current server-assigned properties.
// Sequence numbers are taken from current, the entity's stored properties.
func createdJSON(tx *Tx, rules *command.Rules, json, current []byte) ([]byte, error) {
	json, err := withAssigned(tx, rules.Collection, json, current)
	if err != nil {
		return nil, err
	}
	if !tx.caller.subjectToRules {
		return json, nil
	}
	c, err := Open(tx, rules.Collection, nil)
	var binding *catalog.Rules
	if err == nil {
		binding, err = rulesFor(tx, c, entity.ID{})
	}
	if err == nil && binding != nil {
		// Stamp.Apply fails only if the collection's server-assigned properties have been
		// reconfigured since the original command. In that case, return the JSON without them.
		if stamped, err := binding.Stamp.Apply(json, &tx.caller.identity); err == nil {
			if json = stamped; hasRulesOf11(tx, &c.Settings) {
				json = binding.Stamp.Respell(json)
			}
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
func replayedJSON(tx *Tx, op command.Op, id entity.ID, created bool, current []byte) ([]byte, error) {
	if _, isStep := op.(command.StepTask); isStep {
		return current, nil
	}
	switch op := command.Main(op).(type) {
	case command.CreateEntities:
		for i := range op.Items {
			if op.Items[i].ID == id {
				return createdJSON(tx, &op.Rules, op.Items[i].JSON, current)
			}
		}
	case command.CreateEvents:
		return replayedJSON(tx, op.Create, id, created, current)
	case command.Post:
		return replayedJSON(tx, op.Create, id, created, current)
	case command.CountEvent:
		if created && op.Create != nil {
			return createdJSON(tx, &op.Rules, op.Create.JSON, current)
		}
	case command.UpdateEntity:
		if created && op.Create != nil {
			return createdJSON(tx, &op.Rules, op.Create.JSON, current)
		}
		return replayPatch(tx, current, orEmpty(op.Patch), &op.Rules)
	case command.AttachBlob:
		return replayedJSON(tx, op.Change, id, created, current)
	case command.DetachBlob:
		return replayedJSON(tx, op.Change, id, created, current)
	case command.UpdateEntities:
		return replayPatch(tx, current, op.Patch, &op.Rules)
	case command.ReviseEntity:
		return replayPatch(tx, current, op.Patch, &op.Rules)
	case command.Connect:
		if created && op.Create != nil {
			return createdJSON(tx, &op.Rules, op.Create.JSON, current)
		}
		if len(op.Patch) > 0 {
			return replayPatch(tx, current, op.Patch, &op.Rules)
		}
	}
	return current, nil
}

func replayPatch(tx *Tx, current, patch []byte, rules *command.Rules) ([]byte, error) {
	currentCost, ok := jsontext.Measure(&tx.Meter, current)
	patchCost, _ := jsontext.Measure(nil, patch)
	if !ok || !tx.Meter.Charge(jsontext.MergeCost(currentCost, patchCost)) {
		// Merging the patch into the current entity would exceed the budget. Merge it into an empty
		// object instead, which is always cheap enough.
		current = []byte("{}")
	}
	json, err := tx.merger.Merge(current, revision.WithGroupName(rules.Collection, current, patch), rules.Required)
	if err != nil {
		return nil, fmt.Errorf("reapply patch for retried request: %w", err)
	}
	return json, nil
}
