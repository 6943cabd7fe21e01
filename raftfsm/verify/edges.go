package verify

import (
	"bytes"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// edgeRun counts a run of consecutive edge keys that share an endpoint, direction and verb.
type edgeRun struct {
	direction byte
	app       entity.AppID
	near      entity.End
	verb      entity.VerbID
	edges     uint64
}

// appEnd identifies an entity within an application.
type appEnd struct {
	app entity.AppID
	end entity.End
}

// notePendingCleanup records the deleted entities whose edges are still waiting to be removed by
// the cleanup task t.
func (c *checker) notePendingCleanup(k []byte, t *entity.Task) {
	ends, err := command.DecodeEnds(t.Body)
	if err != nil {
		c.problem(k, "task %s: %v", t.ID, err)
	}
	for _, end := range ends {
		c.pendingCleanup[appEnd{t.App, end}] = struct{}{}
	}
}

// edge checks one edge key. The scan visits all task keys before any edge key, so c.pendingCleanup
// already lists every deleted entity whose edges are waiting to be removed.
func (c *checker) edge(k, v []byte) error {
	direction, near, verb, eseq, far, ok := keys.DecodeEdge(k)
	_, isSeq := keys.DecodeSeq(v)
	hasFirstReceipt := isSeq && direction == keys.Outbound
	hasSession := len(v) == 2*len(entity.ID{}) && direction == keys.Inbound
	isValidValue := len(v) == 0 || hasFirstReceipt || hasSession
	if !ok || !isValidValue {
		c.problem(k, "malformed edge entry")
		return nil
	}
	if err := c.countEdge(k, direction, near, verb); err != nil {
		return err
	}
	p := c.view.Partition()
	source := near
	target := far
	other := keys.Inbound
	if direction == keys.Inbound {
		source = far
		target = near
		other = keys.Outbound
	}
	if direction == keys.Outbound {
		c.report.Edges++
		if eseq >= c.nextEdge {
			c.problem(k, "edge has unallocated sequence number %d", eseq)
		}
	}
	at, connected, err := storage.Connected(c.view, c.app, source, verb, target)
	if err != nil {
		return err
	}
	if !connected || at != eseq {
		c.problem(k, "entry is for edge %d, but the connection record refers to edge %d", eseq, at)
	}
	c.key = keys.AppendEdge(c.key[:0], p, c.app, other, far, verb, eseq, near)
	if _, ok, err := c.get(c.key); err != nil {
		return err
	} else if !ok {
		c.problem(c.key, "missing reverse entry for the edge at key %x", k)
	}
	return nil
}

// countEdge counts an edge in the current run of consecutive edge keys. It starts a new run if the
// endpoint, direction or verb differs.
func (c *checker) countEdge(k []byte, direction byte, near entity.End, verb entity.VerbID) error {
	r := &c.run
	sameEndpoint := r.direction == direction && r.app == c.app && r.near == near
	if r.edges > 0 && sameEndpoint && r.verb == verb {
		r.edges++
		return nil
	}
	if err := c.endRun(); err != nil {
		return err
	}
	newEndpoint := r.direction != direction || r.app != c.app || r.near != near
	*r = edgeRun{direction: direction, app: c.app, near: near, verb: verb, edges: 1}
	if !newEndpoint {
		return nil
	}
	e, ok, err := storage.ReadEntity(c.view, c.app, near.Collection, near.Seq)
	if err != nil {
		return err
	}
	_, dropping := c.pendingCleanup[appEnd{c.app, near}]
	switch {
	case !ok && !dropping:
		c.problem(k, "edge belongs to nonexistent entity %d of collection %d", near.Seq, near.Collection)
	case ok && dropping:
		c.problem(k, "a cleanup task is removing the edges of entity %s, which still exists", e.ID)
	case ok && direction == keys.Outbound && !e.HasOut, ok && direction == keys.Inbound && !e.HasIn:
		c.problem(k, "entity %s has edges, but its edge flag is not set", e.ID)
	}
	return nil
}

// endRun compares the number of edges in the current run with the stored count.
func (c *checker) endRun() error {
	r := c.run
	c.run.edges = 0
	if r.edges == 0 {
		return nil
	}
	n, err := storage.EdgeCount(c.view, r.app, r.near, r.direction, r.verb)
	if err != nil {
		return err
	}
	if n != r.edges {
		c.problem(keys.AppendVerb(nil, c.view.Partition(), r.app, r.near, r.direction, r.verb), "stored edge count is %d, but found %d", n, r.edges)
	}
	return nil
}

// connected checks a connection record, which maps a source, verb and target to their edge.
func (c *checker) connected(k, v []byte) error {
	source, verb, target, ok := keys.DecodeConnected(k)
	eseq, valid := keys.DecodeSeq(v)
	if !ok || !valid {
		c.problem(k, "malformed edge lookup record")
		return nil
	}
	c.key = keys.AppendEdge(c.key[:0], c.view.Partition(), c.app, keys.Outbound, source, verb, eseq, target)
	_, ok, err := c.get(c.key)
	if err != nil {
		return err
	}
	if !ok {
		c.problem(c.key, "missing outbound entry for edge %d at key %x", eseq, k)
	}
	return nil
}

// verbCount checks a record that counts an entity's edges with one verb. The verb name in the
// record must match the verb ID in the key, and at least one such edge must exist. The count itself
// is verified by endRun.
func (c *checker) verbCount(k, v []byte) error {
	end, direction, verb, ok := keys.DecodeVerb(k)
	_, name, valid := storage.DecodeVerbCount(v)
	validDirection := direction == keys.Outbound || direction == keys.Inbound
	if !ok || !valid || !validDirection {
		c.problem(k, "malformed edge count")
		return nil
	}
	number, known, err := storage.VerbID(c.view, c.app, string(name))
	if err != nil {
		return err
	}
	if !known || number != verb {
		c.problem(k, "verb %q has ID %d, but the key uses ID %d", name, number, verb)
	}
	some, err := c.hasKeys(keys.EdgeRange(c.view.Partition(), c.app, direction, end, verb))
	if err != nil {
		return err
	}
	if !some {
		c.problem(k, "edge count is stored for a verb that has no edges")
	}
	return nil
}

// edgeFlags checks that an entity has outgoing edges if its HasOut flag is set, and incoming edges
// if its HasIn flag is set.
func (c *checker) edgeFlags(k []byte, collection entity.CollectionID, e *entity.Entity) error {
	end := entity.End{Collection: collection, Seq: e.Seq}
	for _, mark := range [...]struct {
		direction byte
		set       bool
	}{{keys.Outbound, e.HasOut}, {keys.Inbound, e.HasIn}} {
		if !mark.set {
			continue
		}
		some, err := c.hasKeys(keys.EdgesRange(c.view.Partition(), c.app, mark.direction, end))
		if err != nil {
			return err
		}
		if !some {
			c.problem(k, "entity %s has its edge flag set but has no edges in direction %q", e.ID, mark.direction)
		}
	}
	return nil
}

// hasKeys reports whether any key exists in [lower, upper).
func (c *checker) hasKeys(lower, upper []byte) (bool, error) {
	it, err := c.view.Scan(lower, upper)
	if err != nil {
		return false, err
	}
	some := it.First()
	return some, it.Close()
}

// edgeCounter loads the next edge sequence number of the current application.
func (c *checker) edgeCounter() error {
	c.nextEdge = 1
	c.key = keys.AppendEdges(c.key[:0], c.view.Partition(), c.app)
	raw, ok, err := c.get(c.key)
	if err != nil || !ok {
		return err
	}
	if c.nextEdge, ok = keys.DecodeSeq(raw); !ok {
		c.problem(c.key, "malformed edge counter")
	}
	return nil
}

// isEdgeCounter reports whether k is the key that stores the current application's next edge
// sequence number.
func (c *checker) isEdgeCounter(k []byte) bool {
	c.key = keys.AppendEdges(c.key[:0], c.view.Partition(), c.app)
	return bytes.Equal(k, c.key)
}
