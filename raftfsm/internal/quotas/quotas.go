package raftfsm

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/usage"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
)

// execute calls [Machine.executeOp]. If the command's application has a quota, it reverts and
// rejects a command that increases usage beyond that quota. Only the net effect of the whole
// command matters, so a batch can delete data to free space for its other operations.
func (m *Machine) execute(cmd *command.Command) (result, error) {
	if !m.ledger.StartCommand(cmd.App) || isIrreversible(cmd.Op) {
		return m.executeOp(cmd)
	}
	return m.atomically(func() (result, error) {
		res, err := m.executeOp(cmd)
		if err == nil {
			if err = m.ledger.Check(cmd.App); err != nil {
				m.usage.overQuota.Add(1)
			}
		}
		return res, err
	})
}

// isIrreversible reports whether op must not run inside [Machine.atomically]. Such operations only
// delete data.
func isIrreversible(op command.Op) bool {
	switch op := op.(type) {
	case command.StepTask:
		return isIrreversible(op.Effect)
	case command.Validated:
		return isIrreversible(op.Op)
	case command.Together:
		return isIrreversible(op.First)
	case command.PurgeApplication, command.ForgetAnswers:
		return true
	}
	return false
}

// countEntity reports a change of an entity to the usage counters. old is nil for a creation, and
// next is nil for a deletion.
func (m *Machine) countEntity(c *catalog.Collection, old, next *entity.Entity) {
	change := usage.EntityChange{App: c.App, Collection: c.Name, End: entity.End{Collection: c.ID, Seq: cmp.Or(old, next).Seq}, Old: old, New: next}
	switch {
	case m.caller.subjectToRules:
		change.Creator = m.caller.identity.User
	case !m.calls.background: // A function that a user has called writes on that user's behalf.
		change.Creator = m.calls.cause.User
	}
	m.ledger.ChangeEntity(&change)
}

func (m *Machine) setQuota(cmd *command.Command, op *command.SetQuota) error {
	for _, quota := range [...]*int64{op.Bytes, op.UserBytes} {
		if quota != nil && *quota > entity.MaxQuota {
			return command.Reject(fault.IllegalArgument, "quota must be at most %d bytes (got %d)", int64(entity.MaxQuota), *quota)
		}
	}
	if err := m.checkNotPurged(cmd.App); err != nil {
		return err
	}
	if op.Initial {
		if roles, err := m.peek(cmd.App, "roles"); err != nil || roles.Exists {
			return err
		}
	}
	u, enabled := m.ledger.Get(cmd.App)
	if !enabled {
		u.Cursor = firstCounted
		if err := m.countRecords(cmd.App, &u, command.MaxUsageRecords); err != nil {
			return err
		}
	}
	u.Quota, u.UserQuota = *cmp.Or(op.Bytes, &u.Quota), *cmp.Or(op.UserBytes, &u.UserQuota)
	m.ledger.Set(cmd.App, &u)
	return nil
}

// firstCounted is the cursor of a count that has just started. It precedes all keys.
const firstCounted = "\x00"

func (m *Machine) countUsage(cmd *command.Command, op *command.CountUsage) error {
	if cmd.App != entity.NoApp || op.App < entity.FirstApp || m.cfg.Partition == entity.System {
		return command.Reject(fault.IllegalArgument, "cannot count the usage of application %d in partition %d", op.App, m.cfg.Partition)
	}
	if purged, err := storage.IsPurged(m.batch, op.App); err != nil || purged {
		return err
	}
	u, enabled := m.ledger.Get(op.App)
	if !enabled {
		u.Cursor = firstCounted
	}
	if !u.Counting() {
		return nil
	}
	if err := m.countRecords(op.App, &u, min(max(op.Limit, 1), command.MaxUsageRecords)); err != nil {
		return err
	}
	m.ledger.Set(op.App, &u)
	return nil
}

// countRecords adds at most limit records to the counters in u, starting at the cursor, and
// advances the cursor. It stops early when the command has done enough work, but counts at least
// one record.
func (m *Machine) countRecords(app entity.AppID, u *entity.Usage, limit uint32) error {
	prefix, _ := keys.AppRange(m.cfg.Partition, app)
	from := slices.Concat(prefix, []byte(u.Cursor))
	u.Cursor = ""
	counted := uint32(0)
	for _, kind := range keys.CountedKinds() {
		lower, upper := keys.KindRange(m.cfg.Partition, app, kind)
		if bytes.Compare(from, upper) >= 0 {
			continue
		}
		if bytes.Compare(from, lower) > 0 {
			lower = from
		}
		var err error
		scanned := m.batch.Scan(lower, upper, func(key, value []byte) bool {
			if counted == limit || counted > 0 && m.metered() && m.meter.Used >= m.slice {
				u.Cursor = string(key[keys.AppPrefixLen:])
				return false
			}
			var size int64
			size, err = storage.RecordUsage(key, value)
			if u.Bytes += size; kind == keys.KindBlob {
				u.FileBytes += size
			}
			counted++
			return err == nil
		})
		if err = cmp.Or(err, scanned); err != nil || u.Counting() {
			return err
		}
	}
	return nil
}
