package raftfsm

import (
	"slices"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
)

// authOwners returns the collections whose entities can own sign-in records.
func authOwners(app entity.AppID) []string {
	if app == entity.Management {
		return []string{command.Admins().Collection, command.Organizations().Collection}
	}
	return []string{users}
}

func (m *Machine) changeAuthRecords(cmd *command.Command, op *command.ChangeAuthRecords) (result, error) {
	if err := m.checkNotPurged(cmd.App); err != nil {
		return result{}, err
	}
	return m.atomically(func() (result, error) {
		for i := range op.Changes {
			if err := m.changeAuthRecord(cmd, &op.Changes[i]); err != nil {
				return result{}, err
			}
		}
		if op.Invalidate {
			m.touched = append(m.touched, cmd.App)
		}
		return result{}, nil
	})
}

func (m *Machine) changeAuthRecord(cmd *command.Command, change *command.AuthChange) error {
	if err := m.charge(0); err != nil {
		return err
	}
	if change.Name == "" || len(change.Name) > entity.MaxAuthRecordName {
		return command.Reject(fault.IllegalArgument, "name of a sign-in record must be 1 to %d bytes long", entity.MaxAuthRecordName)
	}
	stored, found, err := storage.ReadAuthRecord(m.batch, cmd.App, change.Name)
	if err != nil {
		return err
	}
	if stored.Expired(cmd.Time) {
		stored.Revision = entity.ID{}
	}
	if stored.Revision != change.Expect {
		return command.Reject(fault.Conflict, "sign-in record was modified concurrently")
	}
	if change.CheckOnly {
		return nil
	}
	if found {
		m.deleteAuthRecord(cmd.App, stored.Owner, change.Name)
	}
	r := change.Record
	switch {
	case r == nil:
		return nil
	case len(r.Value)+len(r.Sealed) > entity.MaxAuthRecordSize:
		return command.Reject(fault.IllegalArgument, "sign-in record exceeds %d bytes", entity.MaxAuthRecordSize)
	case r.Revision.IsZero() || r.Revision == change.Expect || r.Owner.IsZero() && r.Expires == 0:
		return command.Reject(fault.IllegalArgument, "sign-in record must have a new revision, and an owner or an expiration time")
	case !r.Owner.IsZero():
		if err := m.checkAuthOwner(cmd.App, r.Owner, change.OwnerSeq); err != nil {
			return err
		}
		m.batch.Set(keys.AppendAuthOwner(nil, m.cfg.Partition, cmd.App, r.Owner, change.Name), nil)
	}
	m.batch.Set(keys.AppendAuthRecord(nil, m.cfg.Partition, cmd.App, change.Name), entity.AppendAuthRecord(nil, r))
	return nil
}

// checkAuthOwner returns a rejection unless owner exists and can have another sign-in record.
func (m *Machine) checkAuthOwner(app entity.AppID, owner entity.ID, seq entity.Seq) error {
	exists := false
	for _, name := range authOwners(app) {
		c, err := m.open(app, name, nil)
		if err != nil {
			return err
		}
		e, found, err := m.find(c, &command.Target{ID: owner})
		if err != nil {
			return err
		}
		exists = exists || found && (seq == 0 || e.Seq == seq)
	}
	if !exists {
		return command.Reject(fault.ServiceResourceNotFound, "owner of the sign-in record does not exist")
	}
	count := 0
	lower, upper := keys.AuthOwnerRange(m.cfg.Partition, app, owner, "")
	if err := m.batch.Scan(lower, upper, func(_, _ []byte) bool { count++; return true }); err != nil {
		return err
	}
	if count >= entity.MaxAuthRecords {
		return command.Reject(fault.IllegalArgument, "account must have at most %d sign-in records", entity.MaxAuthRecords)
	}
	return nil
}

func (m *Machine) deleteAuthRecord(app entity.AppID, owner entity.ID, name string) {
	m.batch.Delete(keys.AppendAuthRecord(nil, m.cfg.Partition, app, name))
	if !owner.IsZero() {
		m.batch.Delete(keys.AppendAuthOwner(nil, m.cfg.Partition, app, owner, name))
	}
}

// removeAuthRecords removes the sign-in records of a deleted entity. The scan bypasses the meter,
// because the price of deleting an entity without such records is fixed by released protocols.
func (m *Machine) removeAuthRecords(c *catalog.Collection, owner entity.ID) error {
	if !slices.Contains(authOwners(c.App), c.Name) {
		return nil
	}
	var names []string
	lower, upper := keys.AuthOwnerRange(m.cfg.Partition, c.App, owner, "")
	err := m.batch.Batch.Scan(lower, upper, func(key, _ []byte) bool {
		_, name, _ := keys.DecodeAuthOwner(key)
		names = append(names, name)
		return true
	})
	for _, name := range names {
		m.deleteAuthRecord(c.App, owner, name)
	}
	return err
}

func (m *Machine) expireAuthRecords(cmd *command.Command, op *command.ExpireAuthRecords) (result, error) {
	for _, name := range op.Names {
		stored, _, err := storage.ReadAuthRecord(m.batch, cmd.App, name)
		if err != nil {
			return result{}, err
		}
		if stored.Expired(op.Before) {
			m.deleteAuthRecord(cmd.App, stored.Owner, name)
		}
	}
	return result{}, nil
}
