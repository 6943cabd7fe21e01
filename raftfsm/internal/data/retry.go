package data

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/dedup"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

var errOtherRequest = fault.Replicated(fault.Conflict, "request ID was already used for a different request")

// RecordOutcome returns the record from which [ReplayOutcome] responds to retries of a command.
// It stores the large parts of the outcome separately; see docs/design/state-machine.md#retries.
func RecordOutcome(tx *Tx, cmd *command.Command, res *txn.Result) (rec command.Record, err error) {
	rec = command.Record{App: cmd.App, Kind: command.KindOf(withoutFollowUps(cmd.Op)), Outcome: res.Outcome, Collections: res.Where}
	details := rec.Reduce()
	if rec.Kind == command.KindStepTask { // Tasks do not use the details.
		return rec, nil
	}
	if cmd.Idempotent != nil || res.Copied {
		if details.Entities, err = copyEntities(tx, res); err != nil {
			return rec, err
		}
	}
	tx.Meter.Add(work.Of(details.Size(), txn.PriceWriteByte))
	return rec, dedup.KeepDetails(tx.Unmetered, cmd, &details, tx.Ledger.Quota(tx.App))
}

// withoutFollowUps returns the part of an operation that is the same in all attempts of a request.
// For example, an upsert has follow-ups only while its entity does not exist.
func withoutFollowUps(op command.Op) command.Op {
	if all, ok := op.(command.Together); ok {
		return all.First
	}
	return op
}

// copyEntities returns the properties of the entities in res that fit into the limits of one
// outcome. It omits those that are hidden from the caller, because a copy may outlive the settings.
func copyEntities(tx *Tx, res *txn.Result) ([][]byte, error) {
	tx.rules.Reset()
	// Even a list without copies is stored, so that it replaces those of an expired use of the key.
	copies := make([][]byte, len(res.Entities))
	left := dedup.MaxCopiedBytes
	for i, e := range res.Entities {
		worthCopying := res.Copied || len(e.JSON) <= dedup.MaxOptionalCopy
		if e.Truncated || len(e.JSON) > left || !worthCopying {
			continue
		}
		left -= len(e.JSON)
		if tx.By.SubjectToRules {
			c, err := tx.Finder.OpenByID(res.Where[i])
			if command.RejectionCause(err) != nil {
				continue
			} else if err != nil {
				return nil, err
			}
			tx.Finder.Mask(c, &e)
		}
		copies[i] = e.JSON
	}
	return copies, nil
}

// ReplayOutcome returns the recorded outcome of a command that is being retried. Each entity has
// the version that the original command returned, or is [entity.Entity.Truncated].
func ReplayOutcome(tx *Tx, cmd *command.Command, rec *command.Record) (command.Outcome, error) {
	if rec.App != tx.App || (rec.Kind != cmd.Kind() && rec.Kind != command.KindOf(withoutFollowUps(cmd.Op))) {
		return command.Outcome{Fault: errOtherRequest}, nil
	}
	tx.Meter.Add(txn.PriceOperation)
	if tx.Unversioned { // Released protocols do not charge a TermStart for reading its details.
		return rec.Outcome, nil
	}
	details, err := storage.ReadDetails(tx.Batch, tx.App, cmd.Request)
	if err != nil {
		return command.Outcome{}, err
	}
	stored := func(at entity.End) (e entity.Entity, err error) {
		if tx.Meter.Used() < tx.Budget.Amount() { // The entities may have grown since the original command.
			e, _, err = tx.Finder.EntityAt(at.Collection, at.Seq)
		}
		return e, err
	}
	if err := rec.Restore(&details, stored); err != nil {
		return command.Outcome{}, err
	}
	// A retry without an idempotency key belongs to the request that is still waiting for a response.
	if cmd.Idempotent == nil || !tx.By.SubjectToRules || !replaysStoredData(cmd.Op, &rec.Outcome) {
		return rec.Outcome, nil
	}
	for i, c := range rec.Collections {
		if e := &rec.Outcome.Entities[i]; c != 0 && !e.Truncated {
			if err := truncateUnreadable(tx, c, e, stored); err != nil {
				return command.Outcome{}, err
			}
		}
	}
	return rec.Outcome, nil
}

// replaysStoredData reports whether the read rule applies to the entities of a replayed outcome. It
// applies neither to an entity that the caller has created, nor to teams and their members.
func replaysStoredData(op command.Op, out *command.Outcome) bool {
	switch command.Main(op).(type) {
	case command.CreateEntities, command.CreateEvents, command.Post,
		command.CreateTeam, command.UpdateTeam, command.DeleteTeam, command.SetTeamMember, command.RedeemTeamInvitation:
		return false
	}
	return !out.Created
}

// truncateUnreadable truncates a recorded entity unless the current read rule admits it or its
// current version. The recorded version is not enough, because a copy lacks hidden properties.
func truncateUnreadable(tx *Tx, number entity.CollectionID, e *entity.Entity, stored func(entity.End) (entity.Entity, error)) error {
	current, err := stored(entity.End{Collection: number, Seq: e.Seq})
	if err != nil {
		return err
	}
	c, err := tx.Finder.OpenByID(number)
	if err == nil {
		if err = tx.rules.CheckRead(c, e); command.RejectionCause(err) != nil && current.ID == e.ID {
			err = tx.rules.CheckRead(c, &current)
		}
	}
	if command.RejectionCause(err) != nil {
		e.Truncate()
		return nil
	}
	return err
}
