// Package edges stores the links between entities: connections, the team roles of memberships, and
// the entries of feeds and outboxes. Its functions check no caller.
package edges

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/raftfsm/internal/lookup"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/internal/writepause"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// Edge is a connection as it is represented in storage keys.
type Edge struct {
	Source entity.End
	Verb   entity.VerbID
	Target entity.End
	Number entity.Seq // position among all edges of the application, which is never reused
	// FirstReceipt is the sequence number of the first receipt that was created after a user was
	// linked to a device, or 0. Only [Store.Put] uses it, and keeps the value of an existing edge.
	FirstReceipt entity.Seq
}

// Records changes the record of an entity.
type Records interface {
	// SetEdgeFlag stores whether an entity has edges in a direction. It returns the number of bytes
	// written, which is 0 if the entity does not exist.
	SetEdgeFlag(end entity.End, direction byte, has bool) (int, error)
}

// Store changes edges for the command that is being applied. It is not safe for concurrent use.
type Store struct {
	tx      *txn.Tx
	finder  *lookup.Finder
	pause   *writepause.Guard
	records Records
}

// New returns a Store for the commands of tx.
func New(tx *txn.Tx, finder *lookup.Finder, pause *writepause.Guard, records Records) *Store {
	return &Store{tx: tx, finder: finder, pause: pause, records: records}
}

// Put makes e the newest edge of its verb, sets e.Number, and reports whether the edge is new. If
// the edge exists and keep is true, Put writes nothing. An edge keeps its session. The caller must
// set the flags of both entities.
func (s *Store) Put(e *Edge, verb string, keep bool) (isNew bool, err error) {
	tx := s.tx
	oldNumber, exists, err := storage.Connected(tx.Batch, tx.App, e.Source, e.Verb, e.Target)
	if err != nil {
		return false, err
	}
	if exists && keep {
		e.Number = oldNumber
		return false, nil
	}
	s.notePause(e)
	e.Number, err = s.takeNumber()
	if err != nil {
		return false, err
	}
	var session []byte
	if exists {
		old := *e
		old.Number = oldNumber
		session, err = s.encodedSession(&old)
		if err != nil {
			return false, err
		}
		if e.FirstReceipt != 0 {
			e.FirstReceipt, err = s.readFirstReceipt(&old)
			if err != nil {
				return false, err
			}
		}
		s.removeFromEnds(&old)
		tx.Ledger.RenumberConnection(tx.App, oldNumber, e.Number)
	} else if err := s.countNew(e, verb); err != nil {
		return false, err
	}
	tx.Key = keys.AppendEdge(tx.Key[:0], tx.Partition, tx.App, keys.Outbound, e.Source, e.Verb, e.Number, e.Target)
	var value []byte
	if e.FirstReceipt != 0 {
		value = keys.AppendSeq(nil, e.FirstReceipt)
	}
	tx.Batch.Set(tx.Key, value)
	tx.Key = keys.AppendEdge(tx.Key[:0], tx.Partition, tx.App, keys.Inbound, e.Target, e.Verb, e.Number, e.Source)
	tx.Batch.Set(tx.Key, session)
	tx.Key = keys.AppendConnected(tx.Key[:0], tx.Partition, tx.App, e.Source, e.Verb, e.Target)
	tx.Value = keys.AppendSeq(tx.Value[:0], e.Number)
	tx.Batch.Set(tx.Key, tx.Value)
	if exists {
		return false, nil
	}
	tx.Ledger.ChangeConnection(tx.App, tx.Key, 1)
	if tx.Has(protocol.UserUsage) {
		tx.Ledger.ChargeConnection(tx.App, e.Number, tx.Writer())
	}
	return true, nil
}

// Drop removes an existing edge, and the team role that belongs to it. It returns the number of
// bytes of entity records that had to be rewritten.
func (s *Store) Drop(e *Edge) (written int, err error) {
	tx := s.tx
	if err := s.dropRole(e); err != nil {
		return 0, err
	}
	if err := s.leaveSession(e); err != nil {
		return 0, err
	}
	s.notePause(e)
	s.removeFromEnds(e)
	tx.Key = keys.AppendConnected(tx.Key[:0], tx.Partition, tx.App, e.Source, e.Verb, e.Target)
	tx.Batch.Delete(tx.Key)
	tx.Ledger.ChangeConnection(tx.App, tx.Key, -1)
	tx.Ledger.RefundConnection(tx.App, e.Number)
	sourceBytes, err := s.uncount(e.Source, keys.Outbound, e.Verb)
	if err != nil {
		return 0, err
	}
	targetBytes, err := s.uncount(e.Target, keys.Inbound, e.Verb)
	return sourceBytes + targetBytes, err
}

func (s *Store) notePause(e *Edge) {
	s.pause.NoteWrite(
		writepause.Subject{End: e.Source, Direction: keys.Outbound},
		writepause.Subject{End: e.Target, Direction: keys.Inbound},
	)
}

// removeFromEnds removes an edge from the adjacency lists of both endpoints.
func (s *Store) removeFromEnds(e *Edge) {
	tx := s.tx
	tx.Key = keys.AppendEdge(tx.Key[:0], tx.Partition, tx.App, keys.Outbound, e.Source, e.Verb, e.Number, e.Target)
	tx.Batch.Delete(tx.Key)
	tx.Key = keys.AppendEdge(tx.Key[:0], tx.Partition, tx.App, keys.Inbound, e.Target, e.Verb, e.Number, e.Source)
	tx.Batch.Delete(tx.Key)
}

func (s *Store) countNew(e *Edge, verb string) error {
	if _, err := s.addCount(e.Source, keys.Outbound, e.Verb, verb, 1); err != nil {
		return err
	}
	_, err := s.addCount(e.Target, keys.Inbound, e.Verb, verb, 1)
	return err
}

// uncount decrements an endpoint's edge count. If the entity then has no edges at all in that
// direction, uncount clears its flag, and returns the number of bytes written.
func (s *Store) uncount(end entity.End, direction byte, verb entity.VerbID) (written int, err error) {
	left, err := s.addCount(end, direction, verb, "", -1)
	if err != nil {
		return 0, err
	}
	if left > 0 {
		return 0, nil
	}
	hasOthers, err := s.HasEdges(end, direction)
	if err != nil {
		return 0, err
	}
	if hasOthers {
		return 0, nil
	}
	return s.records.SetEdgeFlag(end, direction, false)
}

// addCount adds delta to the number of edges that an endpoint has for a verb, and returns the new
// count. name is the name of the verb, which only a first edge needs.
func (s *Store) addCount(end entity.End, direction byte, verb entity.VerbID, name string, delta int) (int, error) {
	tx := s.tx
	tx.Key = keys.AppendVerb(tx.Key[:0], tx.Partition, tx.App, end, direction, verb)
	raw, found, err := tx.Get(tx.Key)
	if err != nil {
		return 0, err
	}
	n := delta
	if found {
		count, storedName, ok := storage.DecodeVerbCount(raw)
		if !ok {
			return 0, fault.New(fault.Corrupt, "malformed edge count at key %x", tx.Key)
		}
		n += int(count)
		name = string(storedName)
	}
	switch {
	case n < 0:
		return 0, fault.New(fault.Corrupt, "edge count at key %x would become negative", tx.Key)
	case n == 0:
		tx.Batch.Delete(tx.Key)
	default:
		tx.Value = storage.AppendVerbCount(tx.Value[:0], uint64(n), name)
		tx.Batch.Set(tx.Key, tx.Value)
	}
	return n, nil
}

// HasEdges reports whether an endpoint has any edge in the given direction.
func (s *Store) HasEdges(end entity.End, direction byte) (bool, error) {
	return s.tx.Batch.HasKeys(keys.VerbRange(s.tx.Partition, s.tx.App, end, direction))
}

// NextNumber returns the number that the next edge will get.
func (s *Store) NextNumber() (entity.Seq, error) {
	tx := s.tx
	tx.Key = keys.AppendEdges(tx.Key[:0], tx.Partition, tx.App)
	raw, found, err := tx.Get(tx.Key)
	if err != nil {
		return 0, err
	}
	if !found {
		return 1, nil
	}
	next, ok := keys.DecodeSeq(raw)
	if !ok {
		return 0, fault.New(fault.Corrupt, "malformed edge counter for application %d", tx.App)
	}
	return next, nil
}

func (s *Store) takeNumber() (entity.Seq, error) {
	tx := s.tx
	next, err := s.NextNumber()
	if err != nil {
		return 0, err
	}
	tx.Key = keys.AppendEdges(tx.Key[:0], tx.Partition, tx.App)
	tx.Value = keys.AppendSeq(tx.Value[:0], next+1)
	tx.Batch.Set(tx.Key, tx.Value)
	return next, nil
}

// List adds an activity to a feed or outbox. It is idempotent.
func (s *Store) List(owner entity.End, list byte, activity entity.ActivityRef) {
	tx := s.tx
	tx.Key = keys.AppendListed(tx.Key[:0], tx.Partition, tx.App, owner, list, activity.Published, activity.Seq)
	tx.Batch.Set(tx.Key, nil)
	tx.Key = keys.AppendListedIn(tx.Key[:0], tx.Partition, tx.App, activity.Seq, owner, list)
	tx.Value = keys.AppendPublished(tx.Value[:0], activity.Published)
	tx.Batch.Set(tx.Key, tx.Value)
}

// Unlist removes an activity from a feed or outbox.
func (s *Store) Unlist(owner entity.End, list byte, activity entity.ActivityRef) {
	tx := s.tx
	tx.Key = keys.AppendListed(tx.Key[:0], tx.Partition, tx.App, owner, list, activity.Published, activity.Seq)
	tx.Batch.Delete(tx.Key)
	tx.Key = keys.AppendListedIn(tx.Key[:0], tx.Partition, tx.App, activity.Seq, owner, list)
	tx.Batch.Delete(tx.Key)
}
