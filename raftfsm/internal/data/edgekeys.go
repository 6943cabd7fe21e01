package raftfsm

import (
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
)

// verbName is the name and ID of a connection verb within an application.
type verbName struct {
	name string // case-folded name
	id   entity.VerbID
}

// verb looks up a connection verb and reports whether the application has already registered it.
// For an unregistered verb, v contains the ID that would be assigned.
func (m *Machine) verb(app entity.AppID, name string) (v verbName, known bool, err error) {
	v.name = keys.Fold(name)
	if v.name == "" || len(v.name) > maxVerb {
		return v, false, command.Reject(fault.IllegalArgument, "invalid connection name length: %d bytes", len(v.name))
	}
	v.id, known, err = m.catalog.Verb(app, v.name)
	return v, known, err
}

// putEdge writes the edge e so that it becomes the newest edge for its verb, and reports whether
// the edge was newly created. If the edge already exists and the keep argument is true, putEdge
// leaves the edge in its current position and writes nothing.
func (m *Machine) putEdge(app entity.AppID, e *edge, verb string, keep bool) (fresh bool, err error) {
	old, exists, err := storage.Connected(m.batch, app, e.source, e.verb, e.target)
	if err != nil || exists && keep {
		return false, err
	}
	if e.eseq, err = m.nextEdge(app); err != nil {
		return false, err
	}
	if exists {
		was := *e
		was.eseq = old
		m.unlistEdge(app, &was)
	} else {
		if _, err := m.addEdgeCount(app, e.source, keys.Outbound, e.verb, verb, 1); err != nil {
			return false, err
		}
		if _, err := m.addEdgeCount(app, e.target, keys.Inbound, e.verb, verb, 1); err != nil {
			return false, err
		}
	}
	p := m.cfg.Partition
	m.key = keys.AppendEdge(m.key[:0], p, app, keys.Outbound, e.source, e.verb, e.eseq, e.target)
	m.batch.Set(m.key, nil)
	m.key = keys.AppendEdge(m.key[:0], p, app, keys.Inbound, e.target, e.verb, e.eseq, e.source)
	m.batch.Set(m.key, nil)
	m.key = keys.AppendConnected(m.key[:0], p, app, e.source, e.verb, e.target)
	m.value = keys.AppendSeq(m.value[:0], e.eseq)
	m.batch.Set(m.key, m.value)
	if !exists {
		m.ledger.ChangeConnection(app, m.key, 1)
	}
	return !exists, nil
}

// unlistEdge removes an edge from the adjacency lists of both endpoints.
func (m *Machine) unlistEdge(app entity.AppID, e *edge) {
	m.key = keys.AppendEdge(m.key[:0], m.cfg.Partition, app, keys.Outbound, e.source, e.verb, e.eseq, e.target)
	m.batch.Delete(m.key)
	m.key = keys.AppendEdge(m.key[:0], m.cfg.Partition, app, keys.Inbound, e.target, e.verb, e.eseq, e.source)
	m.batch.Delete(m.key)
}

// dropEdge removes an existing edge. It returns the number of entity record bytes that had to be
// rewritten.
func (m *Machine) dropEdge(app entity.AppID, e *edge) (written int, err error) {
	if err := m.dropRole(app, e); err != nil {
		return 0, err
	}
	m.unlistEdge(app, e)
	m.key = keys.AppendConnected(m.key[:0], m.cfg.Partition, app, e.source, e.verb, e.target)
	m.batch.Delete(m.key)
	m.ledger.ChangeConnection(app, m.key, -1)
	out, err := m.decrementEdgeCount(app, e.source, keys.Outbound, e.verb)
	if err != nil {
		return 0, err
	}
	in, err := m.decrementEdgeCount(app, e.target, keys.Inbound, e.verb)
	return out + in, err
}

// decrementEdgeCount decrements an endpoint's edge count for the given verb and direction. If the
// entity then has no edges at all in that direction, decrementEdgeCount clears the corresponding
// flag in the entity's record. It returns the number of record bytes written.
func (m *Machine) decrementEdgeCount(app entity.AppID, end entity.End, direction byte, verb entity.VerbID) (written int, err error) {
	left, err := m.addEdgeCount(app, end, direction, verb, "", -1)
	if err != nil || left > 0 {
		return 0, err
	}
	others, err := m.hasEdges(app, end, direction)
	if err != nil || others {
		return 0, err
	}
	return m.setEdgeFlag(app, end, direction, false)
}

// addEdgeCount adds delta to the number of edges that an endpoint has for a verb, and returns the
// new count.
func (m *Machine) addEdgeCount(app entity.AppID, end entity.End, direction byte, verb entity.VerbID, name string, delta int) (int, error) {
	m.key = keys.AppendVerb(m.key[:0], m.cfg.Partition, app, end, direction, verb)
	raw, ok, err := m.get(m.key)
	if err != nil {
		return 0, err
	}
	had := uint64(0)
	if ok {
		var known []byte
		if had, known, ok = storage.DecodeVerbCount(raw); !ok {
			return 0, fault.New(fault.Corrupt, "malformed edge count at key %x", m.key)
		}
		name = string(known)
	}
	n := int(had) + delta
	switch {
	case n < 0:
		return 0, fault.New(fault.Corrupt, "edge count at key %x would become negative", m.key)
	case n == 0:
		m.batch.Delete(m.key)
	default:
		m.value = storage.AppendVerbCount(m.value[:0], uint64(n), name)
		m.batch.Set(m.key, m.value)
	}
	return n, nil
}

// hasEdges reports whether an endpoint has any edge in the given direction.
func (m *Machine) hasEdges(app entity.AppID, end entity.End, direction byte) (has bool, err error) {
	lower, upper := keys.VerbRange(m.cfg.Partition, app, end, direction)
	err = m.batch.Scan(lower, upper, func(_, _ []byte) bool { has = true; return false })
	return has, err
}

// setEdgeFlag stores in an entity's record whether the entity has edges in the given direction. It
// returns the number of bytes written, which is 0 if the entity does not exist.
func (m *Machine) setEdgeFlag(app entity.AppID, end entity.End, direction byte, has bool) (int, error) {
	m.key = keys.AppendEntity(m.key[:0], m.cfg.Partition, app, end.Collection, end.Seq)
	raw, ok, err := m.get(m.key)
	if err != nil || !ok || !entity.SetEdgeFlag(raw, direction == keys.Outbound, has) {
		return 0, err
	}
	m.batch.Set(m.key, raw)
	if cap(m.value) > maxArena {
		m.value = nil
	}
	return len(raw), nil
}

// markHasEdges records that an entity has at least one edge, and counts the write toward the batch
// limits.
func (m *Machine) markHasEdges(app entity.AppID, end entity.End, direction byte) error {
	written, err := m.setEdgeFlag(app, end, direction, true)
	m.batchUsage.bytes += written
	return err
}

// nextEdge allocates the sequence number for a new edge.
func (m *Machine) nextEdge(app entity.AppID) (entity.Seq, error) {
	next, err := m.peekEdgeNumber(app)
	if err != nil {
		return 0, err
	}
	m.value = keys.AppendSeq(m.value[:0], next+1)
	m.batch.Set(m.key, m.value)
	return next, nil
}

// peekEdgeNumber returns the next edge sequence number without allocating it. It leaves the
// counter's key in m.key.
func (m *Machine) peekEdgeNumber(app entity.AppID) (entity.Seq, error) {
	m.key = keys.AppendEdges(m.key[:0], m.cfg.Partition, app)
	raw, ok, err := m.get(m.key)
	if err != nil {
		return 0, err
	}
	next := entity.Seq(1)
	if ok {
		if next, ok = keys.DecodeSeq(raw); !ok {
			return 0, fault.New(fault.Corrupt, "malformed edge counter for application %d", app)
		}
	}
	return next, nil
}
