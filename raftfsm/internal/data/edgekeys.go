package data

import (
	"cmp"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// verbName is the name and ID of a connection verb within an application.
type verbName struct {
	name string // case-folded name
	id   entity.VerbID
}

// lookUpVerb looks up a connection verb and reports whether the application has already registered
// it. For an unregistered verb, v contains the ID that would be assigned.
func lookUpVerb(tx *Tx, name string) (v verbName, known bool, err error) {
	v.name = casefold.String(name)
	if v.name == "" || len(v.name) > maxVerb {
		return v, false, command.Reject(fault.IllegalArgument, "invalid connection name length: %d bytes", len(v.name))
	}
	v.id, known, err = tx.Catalog.Verb(tx.App, v.name)
	return v, known, err
}

// putEdge writes the edge e so that it becomes the newest edge for its verb, and reports whether
// the edge was newly created. If the edge already exists and the keep argument is true, putEdge
// leaves the edge in its current position and writes nothing.
func putEdge(tx *Tx, e *edge, verb string, keep bool) (fresh bool, err error) {
	old, exists, err := storage.Connected(tx.Batch, tx.App, e.source, e.verb, e.target)
	if err != nil || exists && keep {
		return false, err
	}
	checkEdgePause(tx, e)
	if e.eseq, err = nextEdge(tx); err != nil {
		return false, err
	}
	if exists {
		was := *e
		was.eseq = old
		unlistEdge(tx, &was)
	} else {
		if _, err := addEdgeCount(tx, e.source, keys.Outbound, e.verb, verb, 1); err != nil {
			return false, err
		}
		if _, err := addEdgeCount(tx, e.target, keys.Inbound, e.verb, verb, 1); err != nil {
			return false, err
		}
	}
	p := tx.Partition
	tx.Key = keys.AppendEdge(tx.Key[:0], p, tx.App, keys.Outbound, e.source, e.verb, e.eseq, e.target)
	tx.Batch.Set(tx.Key, nil)
	tx.Key = keys.AppendEdge(tx.Key[:0], p, tx.App, keys.Inbound, e.target, e.verb, e.eseq, e.source)
	tx.Batch.Set(tx.Key, nil)
	tx.Key = keys.AppendConnected(tx.Key[:0], p, tx.App, e.source, e.verb, e.target)
	tx.Value = keys.AppendSeq(tx.Value[:0], e.eseq)
	tx.Batch.Set(tx.Key, tx.Value)
	if !exists {
		tx.Ledger.ChangeConnection(tx.App, tx.Key, 1)
	}
	return !exists, nil
}

// unlistEdge removes an edge from the adjacency lists of both endpoints.
func unlistEdge(tx *Tx, e *edge) {
	tx.Key = keys.AppendEdge(tx.Key[:0], tx.Partition, tx.App, keys.Outbound, e.source, e.verb, e.eseq, e.target)
	tx.Batch.Delete(tx.Key)
	tx.Key = keys.AppendEdge(tx.Key[:0], tx.Partition, tx.App, keys.Inbound, e.target, e.verb, e.eseq, e.source)
	tx.Batch.Delete(tx.Key)
}

// dropEdge removes an existing edge. It returns the number of entity record bytes that had to be
// rewritten.
func dropEdge(tx *Tx, e *edge) (written int, err error) {
	if err := dropRole(tx, e); err != nil {
		return 0, err
	}
	checkEdgePause(tx, e)
	unlistEdge(tx, e)
	tx.Key = keys.AppendConnected(tx.Key[:0], tx.Partition, tx.App, e.source, e.verb, e.target)
	tx.Batch.Delete(tx.Key)
	tx.Ledger.ChangeConnection(tx.App, tx.Key, -1)
	out, err := decrementEdgeCount(tx, e.source, keys.Outbound, e.verb)
	if err != nil {
		return 0, err
	}
	in, err := decrementEdgeCount(tx, e.target, keys.Inbound, e.verb)
	return out + in, err
}

// decrementEdgeCount decrements an endpoint's edge count for the given verb and direction. If the
// entity then has no edges at all in that direction, decrementEdgeCount clears the corresponding
// flag in the entity's record. It returns the number of record bytes written.
func decrementEdgeCount(tx *Tx, end entity.End, direction byte, verb entity.VerbID) (written int, err error) {
	left, err := addEdgeCount(tx, end, direction, verb, "", -1)
	if err != nil || left > 0 {
		return 0, err
	}
	others, err := hasEdges(tx, end, direction)
	if err != nil || others {
		return 0, err
	}
	return setEdgeFlag(tx, end, direction, false)
}

// addEdgeCount adds delta to the number of edges that an endpoint has for a verb, and returns the
// new count.
func addEdgeCount(tx *Tx, end entity.End, direction byte, verb entity.VerbID, name string, delta int) (int, error) {
	tx.Key = keys.AppendVerb(tx.Key[:0], tx.Partition, tx.App, end, direction, verb)
	raw, ok, err := tx.Get(tx.Key)
	if err != nil {
		return 0, err
	}
	had := uint64(0)
	if ok {
		var known []byte
		if had, known, ok = storage.DecodeVerbCount(raw); !ok {
			return 0, fault.New(fault.Corrupt, "malformed edge count at key %x", tx.Key)
		}
		name = string(known)
	}
	n := int(had) + delta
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

// hasEdges reports whether an endpoint has any edge in the given direction.
func hasEdges(tx *Tx, end entity.End, direction byte) (has bool, err error) {
	lower, upper := keys.VerbRange(tx.Partition, tx.App, end, direction)
	err = tx.Batch.Scan(lower, upper, func(_, _ []byte) bool { has = true; return false })
	return has, err
}

// setEdgeFlag stores in an entity's record whether the entity has edges in the given direction. It
// returns the number of bytes written, which is 0 if the entity does not exist.
func setEdgeFlag(tx *Tx, end entity.End, direction byte, has bool) (int, error) {
	if err := cmp.Or(trackWrite(tx, end), setEntityKey(tx, end)); err != nil {
		return 0, err
	}
	raw, ok, err := tx.Get(tx.Key)
	if err != nil || !ok || !entity.SetEdgeFlag(raw, direction == keys.Outbound, has) {
		return 0, err
	}
	tx.Batch.Set(tx.Key, raw)
	if cap(tx.Value) > txn.MaxBuffer {
		tx.Value = nil
	}
	return len(raw), nil
}

// markHasEdges records that an entity has at least one edge, and counts the write toward the batch
// limits.
func markHasEdges(tx *Tx, end entity.End, direction byte) error {
	written, err := setEdgeFlag(tx, end, direction, true)
	tx.batchUsage.bytes += written
	return err
}

// nextEdge allocates the sequence number for a new edge.
func nextEdge(tx *Tx) (entity.Seq, error) {
	next, err := peekEdgeNumber(tx)
	if err != nil {
		return 0, err
	}
	tx.Value = keys.AppendSeq(tx.Value[:0], next+1)
	tx.Batch.Set(tx.Key, tx.Value)
	return next, nil
}

// peekEdgeNumber returns the next edge sequence number without allocating it. It leaves the
// counter's key in tx.Key.
func peekEdgeNumber(tx *Tx) (entity.Seq, error) {
	tx.Key = keys.AppendEdges(tx.Key[:0], tx.Partition, tx.App)
	raw, ok, err := tx.Get(tx.Key)
	if err != nil {
		return 0, err
	}
	next := entity.Seq(1)
	if ok {
		if next, ok = keys.DecodeSeq(raw); !ok {
			return 0, fault.New(fault.Corrupt, "malformed edge counter for application %d", tx.App)
		}
	}
	return next, nil
}
