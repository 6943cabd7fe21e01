package data

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
)

// mayHaveEdges reports whether a deleted entity may have edges or activity list entries that
// unlinkDeleted must remove.
func mayHaveEdges(c *catalog.Collection, e *entity.Entity) bool {
	return e.HasOut || e.HasIn || usesActivityLists(c)
}

// unlinkDeleted removes the edges of deleted entities, their activity lists, and their entries in
// other activity lists. It removes at most maxDropped items and schedules a task for the remainder.
func unlinkDeleted(tx *Tx, ends []entity.End) error {
	quota := tx.dropQuota
	if quota == nil {
		quota = &dropQuota{edges: maxDropped, bytes: maxDroppedBytes}
	}
	var left []entity.End
	err := tx.Opportunistically(func() (err error) {
		left, err = dropEnds(tx, ends, quota)
		return err
	})
	if err != nil || len(left) == 0 {
		return err
	}
	return tx.PutTask(&entity.Task{
		ID: EdgeTaskID(entity.TaskDropEdges, tx.App, left[0], 0), Kind: entity.TaskDropEdges, App: tx.App, Priority: entity.Normal, State: entity.TaskReady,
		Created: tx.Time, Body: command.AppendEnds(nil, left),
	})
}

// EdgeTaskID derives a task ID from the task kind, an entity, and the edge sequence number eseq,
// which is 0 if no edge is involved. The same inputs always produce the same ID, so the task is
// never duplicated. The inputs are hashed so that a client cannot cause a collision by choosing an
// entity's UUID.
func EdgeTaskID(kind string, app entity.AppID, end entity.End, eseq entity.Seq) entity.ID {
	b := binary.BigEndian.AppendUint32([]byte(kind), uint32(app))
	b = binary.BigEndian.AppendUint32(b, uint32(end.Collection))
	b = binary.BigEndian.AppendUint64(b, uint64(end.Seq))
	if eseq != 0 {
		b = binary.BigEndian.AppendUint64(b, uint64(eseq))
	}
	sum := sha256.Sum256(b)
	id := entity.ID(sum[:16])
	id[6], id[8] = id[6]&0x0f|0x80, id[8]&0x3f|0x80 // UUID version 8 (custom)
	return id
}

// DropEdges applies a [command.DropEdges].
func DropEdges(tx *Tx, op *command.DropEdges) (txn.Result, error) {
	if op.Limit == 0 || len(op.Ends) > command.MaxMany {
		return txn.Result{}, command.Reject(fault.IllegalArgument, "invalid request to delete connections: limit %d for %d entities", op.Limit, len(op.Ends))
	}
	deleted := make([]entity.End, 0, len(op.Ends))
	for _, end := range op.Ends {
		if err := tx.Charge(0); err != nil {
			return txn.Result{}, err
		}
		tx.Key = keys.AppendEntity(tx.Key[:0], tx.Partition, tx.App, end.Collection, end.Seq)
		if _, exists, err := tx.Get(tx.Key); err != nil {
			return txn.Result{}, err
		} else if !exists {
			deleted = append(deleted, end)
		}
	}
	return txn.Result{}, tx.Opportunistically(func() error {
		_, err := dropEnds(tx, deleted, &dropQuota{edges: min(int(op.Limit), maxDropped), bytes: maxDroppedBytes})
		return err
	})
}

// dropEnds removes edges and activity list entries of deleted entities until the quota is
// exhausted. It returns the entities that still need cleanup.
func dropEnds(tx *Tx, ends []entity.End, quota *dropQuota) (left []entity.End, err error) {
	for i, end := range ends {
		if i > 0 && !tx.Meter.Charge(0) {
			return ends[i:], nil
		}
		for _, direction := range [...]byte{keys.Outbound, keys.Inbound} {
			lower, upper := keys.EdgesRange(tx.Partition, tx.App, direction, end)
			done, err := dropRange(tx, lower, upper, direction, quota)
			if err != nil {
				return nil, err
			}
			if !done {
				return ends[i:], nil
			}
		}
		done, err := dropListEntries(tx, end, quota)
		if err != nil {
			return nil, err
		}
		if !done {
			return ends[i:], nil
		}
	}
	return nil, nil
}

// dropQuota is the remaining allowance for cleaning up after deleted entities within one command.
// It limits the number of edges that may be removed and the number of bytes of entity records that
// may be rewritten. An activity list entry counts as one edge.
type dropQuota struct{ edges, bytes int }

// dropRange removes the edges in a range of keys, which must have the given direction. It reports
// whether it removed all of them.
func dropRange(tx *Tx, lower, upper []byte, direction byte, quota *dropQuota) (done bool, err error) {
	var list []edge
	done = true
	scanned := tx.Batch.Scan(lower, upper, func(key, _ []byte) bool {
		if len(list) == quota.edges {
			done = false
			return false
		}
		_, near, verb, eseq, far, ok := keys.DecodeEdge(key)
		if !ok {
			err = fault.New(fault.Corrupt, "malformed edge key %x", key)
			return false
		}
		if direction == keys.Inbound {
			near, far = far, near
		}
		list = append(list, edge{source: near, verb: verb, target: far, eseq: eseq})
		return true
	})
	if err := cmp.Or(err, scanned); err != nil {
		return false, err
	}
	for i := range list {
		if quota.bytes <= 0 || !tx.Meter.Charge(0) {
			return false, nil
		}
		written, err := dropEdge(tx, &list[i])
		if err != nil {
			return false, err
		}
		quota.edges--
		quota.bytes -= written
	}
	return done, nil
}
