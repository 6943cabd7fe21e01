package raftfsm

import (
	"slices"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/record"
)

// ChangeScope identifies the data that committed commands have changed. Normally it names a
// collection whose changes are recorded in a change journal. If Collection is 0, the application's
// accounts or permissions may have changed. If App is also 0, any data in the partition may have
// changed.
type ChangeScope struct {
	App        entity.AppID
	Collection entity.CollectionID
}

// noteChange queues a notification that is passed to Config.OnChange after the commit.
func (m *Machine) noteChange(app entity.AppID, c entity.CollectionID) {
	if a := (ChangeScope{app, c}); !slices.Contains(m.changeScopes, a) {
		m.changeScopes = append(m.changeScopes, a)
	}
}

// notifyChanges reports the committed changes to Config.OnChange. It is called after the counters
// returned by [Machine.Version] have been updated.
func (m *Machine) notifyChanges() {
	if m.cfg.OnChange == nil {
		return
	}
	for _, apps := range [][]entity.AppID{m.touched, m.grantsChanged} {
		for _, app := range apps {
			m.noteChange(app, 0)
		}
	}
	for _, a := range m.changeScopes {
		m.cfg.OnChange(a)
	}
}

// journal appends the previous version of an entity to the collection's change journal, if the
// collection has one. For a new entity, the previous version is nil. This method must be called for
// every deletion and for every change that increments the entity's revision.
func (m *Machine) journal(c *catalog.Collection, seq entity.Seq, former *entity.Entity) {
	if !c.Journaled {
		return
	}
	r := entity.JournalEntry{Time: m.time, Seq: seq}
	if former != nil {
		m.former = entity.AppendRecord(m.former[:0], former)
		r.Former = m.former
	}
	m.key = keys.AppendChange(m.key[:0], c.Partition, c.App, c.ID, keys.Change{Index: m.last, Number: m.changes})
	m.value = record.Append(m.value[:0], &r)
	// Bypass the work meter, because the caller has already charged the budget for this write.
	m.batch.Batch.Set(m.key, m.value)
	m.changes++
	if cap(m.value) > maxArena {
		m.value, m.former = nil, nil
	}
	m.noteChange(c.App, c.ID)
}

func (m *Machine) keepChanges(cmd *command.Command, op *command.KeepChanges) (result, error) {
	c, err := m.open(cmd.App, op.Collection, nil)
	if err != nil || !c.Exists {
		return result{}, err
	}
	head, known, err := storage.ReadJournal(m.batch, c.App, c.ID)
	if err != nil {
		return result{}, err
	}
	if !known {
		head.Floor = m.last
		c.SetJournaled(true)
	}
	if !known || op.Until > head.Until {
		head.Until = op.Until
		m.putJournal(c, &head)
	}
	return result{}, nil
}

func (m *Machine) cutChanges(cmd *command.Command, op *command.CutChanges) (result, error) {
	c, err := m.open(cmd.App, op.Collection, nil)
	if err != nil || !c.Exists {
		return result{}, err
	}
	head, known, err := storage.ReadJournal(m.batch, c.App, c.ID)
	if err != nil || !known {
		return result{}, err
	}
	lower, upper := keys.ChangeRange(c.Partition, c.App, c.ID)
	switch {
	case op.Until != 0 && op.Until == head.Until:
		m.batch.DeleteRange(lower, upper)
		m.key = keys.AppendJournal(m.key[:0], c.Partition, c.App, c.ID)
		m.batch.Delete(m.key)
		c.SetJournaled(false)
	case op.Until == 0 && op.Before > head.Floor+1:
		before := min(op.Before, m.last) // Never delete the journal records that the current log entry has written.
		m.batch.DeleteRange(lower, keys.AppendChange(nil, c.Partition, c.App, c.ID, keys.Change{Index: before}))
		head.Floor = max(head.Floor, before-1)
		m.putJournal(c, &head)
	}
	return result{}, nil
}

func (m *Machine) putJournal(c *catalog.Collection, head *entity.Journal) {
	m.key = keys.AppendJournal(m.key[:0], c.Partition, c.App, c.ID)
	m.value = record.Append(m.value[:0], head)
	m.batch.Set(m.key, m.value)
}
