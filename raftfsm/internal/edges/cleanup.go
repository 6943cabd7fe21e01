package edges

import (
	"fmt"
	"math"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// Quota is the remaining cleanup that one command may do. A background task does the rest.
type Quota struct {
	Edges int // number of edges and list entries that may be removed
	Bytes int // approximate size of the entity records that may be rewritten
}

// CleanupQuota returns the quota of a command that deletes entities. It is part of the replication
// protocol.
func CleanupQuota() Quota { return Quota{Edges: 2000, Bytes: 8 << 20} }

// MayHaveLinks reports whether an entity may have edges or list entries.
func MayHaveLinks(c *catalog.Collection, e *entity.Entity) bool {
	isActivity := c.Settings.Model.BuiltInName(c.Name) == txn.Activities
	return e.HasOut || e.HasIn || isActivity || c.Name == txn.Users || c.Name == txn.Groups
}

// ActorWriter stores the JSON object actor in an activity. It returns false if it leaves the write
// to a later command.
type ActorWriter func(c *catalog.Collection, activity *entity.Entity, actor string) (done bool, err error)

// Writers holds the writes of entities that [Store.DropDeleted] needs.
type Writers struct {
	SetActor ActorWriter
	// DeleteReceipt deletes a receipt, unless a reference restricts that. It returns false if it
	// leaves the deletion to a later command.
	DeleteReceipt func(c *catalog.Collection, e *entity.Entity) (done bool, err error)
	// DeleteDevice is like DeleteReceipt, but also keeps a device that the rules protect from its
	// deleted user.
	DeleteDevice func(c *catalog.Collection, e *entity.Entity, user entity.End, userID entity.ID) (done bool, err error)
	// OwnsDevice reports whether the rules let a deleted user update and delete a device. done is
	// false if it leaves the decision to a later command.
	OwnsDevice func(c *catalog.Collection, e *entity.Entity, user entity.End, userID entity.ID) (owns, done bool, err error)
}

// DropDeleted removes the edges and list entries of deleted entities, until the quota is used or
// the meter reaches its limit. It returns the entities that still need cleanup. It calls writers
// for the users that were passed to [Store.MarkDeletedActor] or [Store.StartErasure].
func (s *Store) DropDeleted(ends []entity.End, quota *Quota, writers Writers) (left []entity.End, err error) {
	for i, end := range ends {
		if i > 0 && !s.tx.Meter.Charge(0) {
			return ends[i:], nil
		}
		done, err := s.cleanUp(end, quota, writers)
		if err != nil {
			return nil, err
		}
		if !done {
			return ends[i:], nil
		}
	}
	return nil, nil
}

func (s *Store) cleanUp(end entity.End, quota *Quota, writers Writers) (done bool, err error) {
	x, err := s.loadErasure(end, quota, writers)
	if err != nil {
		return false, err
	}
	if x != nil {
		return x.run()
	}
	return s.dropLinks(end, quota, writers.SetActor)
}

func (s *Store) dropLinks(end entity.End, quota *Quota, setActor ActorWriter) (done bool, err error) {
	for _, direction := range [...]byte{keys.Outbound, keys.Inbound} {
		lower, upper := keys.EdgesRange(s.tx.Partition, s.tx.App, direction, end)
		done, err := s.DropRange(lower, upper, direction, quota)
		if err != nil {
			return false, err
		}
		if !done {
			return false, nil
		}
	}
	return s.dropListEntries(end, quota, setActor)
}

// DropRange removes the edges in a range of keys, which must have the given direction. It reports
// whether it removed all of them.
func (s *Store) DropRange(lower, upper []byte, direction byte, quota *Quota) (done bool, err error) {
	list, done, err := s.listEdges(lower, upper, direction, quota.Edges)
	if err != nil {
		return false, err
	}
	for i := range list {
		if quota.Bytes <= 0 || !s.tx.Meter.Charge(0) {
			return false, nil
		}
		written, err := s.Drop(&list[i])
		if err != nil {
			return false, err
		}
		quota.Edges--
		quota.Bytes -= written
	}
	return done, nil
}

// listEdges returns at most limit edges of a range of keys, and reports whether those are all.
func (s *Store) listEdges(lower, upper []byte, direction byte, limit int) (list []Edge, complete bool, err error) {
	complete = true
	err = s.tx.Batch.While(lower, upper, func(key, _ []byte) (bool, error) {
		if len(list) == limit {
			complete = false
			return false, nil
		}
		_, near, verb, number, far, ok := keys.DecodeEdge(key)
		if !ok {
			return false, fault.New(fault.Corrupt, "malformed edge key %x", key)
		}
		if direction == keys.Inbound {
			near, far = far, near
		}
		list = append(list, Edge{Source: near, Verb: verb, Target: far, Number: number})
		return true, nil
	})
	return list, complete, err
}

// deletedActorRecord returns the name of the record that holds the UUID of a deleted user until the
// user's lists have been removed.
func deletedActorRecord(user entity.End) string {
	return fmt.Sprintf("deleted-actor/%d/%d", user.Collection, user.Seq)
}

// MarkDeletedActor makes [Store.DropDeleted] retract the activities of e, if it is a user who has
// list entries.
func (s *Store) MarkDeletedActor(c *catalog.Collection, e *entity.Entity) error {
	tx := s.tx
	if c.Name != txn.Users || c.App == entity.Management {
		return nil
	}
	end := entity.End{Collection: c.ID, Seq: e.Seq}
	hasEntries, err := tx.Batch.PeekKeys(keys.ListsRange(tx.Partition, tx.App, end))
	if err != nil {
		return err
	}
	if !hasEntries {
		return nil
	}
	defer tx.Ledger.Suspend(tables.AccountBytes)() // No quota may prevent a deletion.
	record := entity.NamedRecord{Revision: e.ID, Expires: math.MaxInt64, Value: []byte(e.ID.String())}
	tables.Records.In(tx.App).Put(tx.Batch, deletedActorRecord(end), record)
	return nil
}

// dropListEntries removes a deleted activity from all lists, or removes the lists of a deleted user
// or group. It reports whether it removed all entries.
func (s *Store) dropListEntries(end entity.End, quota *Quota, setActor ActorWriter) (done bool, err error) {
	tx := s.tx
	lower, upper, err := storage.ActivityListRange(tx.Batch, tx.App, end)
	if err != nil {
		return true, err
	}
	if lower == nil {
		return true, nil
	}
	// The read bypasses the meter, because released protocols fix the price of a deletion.
	name := deletedActorRecord(end)
	actor, isActor, err := tables.Records.In(tx.App).Get(tx.Unmetered, name)
	if err != nil {
		return false, err
	}
	entries, done, err := s.listEntries(lower, upper, quota)
	if err != nil {
		return false, err
	}
	for _, entry := range entries {
		if len(actor.Value) > 0 {
			retracted, err := s.retract(entry.Seq, entry.owner, string(actor.Value), quota, setActor)
			if err != nil {
				return false, err
			}
			if !retracted {
				return false, nil
			}
		}
		s.dropEntry(entry, quota)
	}
	if done && isActor {
		tables.Records.In(tx.App).Delete(tx.Batch, name)
	}
	return done, nil
}

// listEntry is an activity in a feed or outbox.
type listEntry struct {
	owner entity.End
	list  byte
	entity.ActivityRef
}

// listEntries returns as many entries of a range of keys as the quota allows, and reports whether
// those are all.
func (s *Store) listEntries(lower, upper []byte, quota *Quota) (entries []listEntry, complete bool, err error) {
	complete = true
	err = s.tx.Batch.While(lower, upper, func(key, value []byte) (bool, error) {
		if len(entries) >= quota.Edges {
			complete = false
			return false, nil
		}
		entry, ok := decodeListEntry(key, value)
		if !ok {
			return false, fault.New(fault.Corrupt, "malformed activity list entry at key %x", key)
		}
		entries = append(entries, entry)
		return true, nil
	})
	return entries, complete, err
}

// decodeListEntry decodes either of the two keys of an entry.
func decodeListEntry(key, value []byte) (e listEntry, ok bool) {
	e.Seq, e.owner, e.list, ok = keys.DecodeListedIn(key)
	if ok {
		e.Published, ok = keys.DecodePublished(value)
		return e, ok
	}
	e.owner, e.list, e.Published, e.Seq, ok = keys.DecodeListed(key)
	return e, ok
}

func (s *Store) dropEntry(entry listEntry, quota *Quota) {
	s.Unlist(entry.owner, entry.list, entry.ActivityRef)
	quota.Edges = max(quota.Edges-1, 0)
}

// retract removes an activity from the lists of all other users, and reduces its actor to the UUID,
// if the actor is the deleted user. As in Usergrid, the activity itself remains. It returns false
// if the quota or the work limit requires another call.
func (s *Store) retract(seq entity.Seq, user entity.End, userID string, quota *Quota, setActor ActorWriter) (done bool, err error) {
	tx := s.tx
	if quota.Edges == 0 || quota.Bytes <= 0 || !tx.Meter.Charge(0) {
		return false, nil
	}
	c, err := s.finder.OpenActivities()
	if err != nil {
		return false, err
	}
	activity, found, err := s.finder.EntityAt(c.ID, seq)
	if err != nil {
		return true, err
	}
	if !found {
		return true, nil
	}
	quota.Bytes -= len(activity.JSON)
	tx.Meter.Add(findCost(&activity))
	actor, _ := jsontext.Find(activity.JSON, "actor")
	actorID, _ := jsontext.FindText(actor.Value, "uuid")
	if !strings.EqualFold(actorID, userID) {
		return true, nil
	}
	if reduced := `{"uuid":"` + userID + `"}`; string(actor.Value) != reduced {
		done, err := setActor(c, &activity, reduced)
		if err != nil {
			return false, err
		}
		if !done {
			return false, nil
		}
	}
	// Skip the user's own entries, through which the next call finds the activity.
	key := func(owner entity.Seq) []byte {
		return keys.AppendListedIn(nil, tx.Partition, tx.App, seq, entity.End{Collection: user.Collection, Seq: owner}, 0)
	}
	done, err = s.dropEntries(key(0), key(user.Seq), quota)
	if err != nil {
		return false, err
	}
	if !done {
		return false, nil
	}
	return s.dropEntries(key(user.Seq+1), key(math.MaxUint64), quota)
}

// findCost returns the cost of finding a property of an entity, and a member of that property.
func findCost(e *entity.Entity) work.Units { return work.Of(2*len(e.JSON), txn.PriceFindByte) }

// dropEntries removes the list entries in a range of keys, and reports whether it removed all.
func (s *Store) dropEntries(lower, upper []byte, quota *Quota) (done bool, err error) {
	entries, done, err := s.listEntries(lower, upper, quota)
	if err != nil {
		return false, err
	}
	for _, entry := range entries {
		s.dropEntry(entry, quota)
	}
	return done, nil
}
