package data

import (
	"cmp"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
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
		ID: entity.EdgeTaskID(entity.TaskDropEdges, tx.App, left[0], 0), Kind: entity.TaskDropEdges, App: tx.App, Priority: entity.Normal, State: entity.TaskReady,
		Created: tx.Time, Body: command.AppendEnds(nil, left),
	})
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
		if exists, err := entityExists(tx, end); err != nil {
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

// revokedDevicesQuota limits the links to devices that one command removes. It is part of the
// replication protocol.
var revokedDevicesQuota = dropQuota{edges: 250, bytes: 4 << 20}

// revokeDevices ends all current links from a user to devices. The account's holder chooses their
// number and size, so it removes only some of them and schedules a task for the remainder. The task
// also marks those links as revoked; see [storage.IsRevokedDevice].
func revokeDevices(tx *Tx, id entity.ID) error {
	user, found, err := locate(tx, id)
	if err != nil || !found {
		return err
	}
	links := entity.DeviceLinks{User: user}
	if links.Before, err = peekEdgeNumber(tx); err != nil {
		return err
	}
	if done, err := dropDeviceLinks(tx, &links); err != nil || done {
		return err
	}
	return tx.RestartTask(&entity.Task{
		ID: entity.EdgeTaskID(entity.TaskUnlinkDevices, tx.App, user, 0), Kind: entity.TaskUnlinkDevices, App: tx.App, Priority: entity.Normal,
		Body: entity.AppendDeviceLinks(nil, &links),
	})
}

// UnlinkDevices applies a [command.UnlinkDevices].
func UnlinkDevices(tx *Tx, op *command.UnlinkDevices) (txn.Result, error) {
	return txn.Result{}, tx.Opportunistically(func() error {
		_, err := dropDeviceLinks(tx, &op.Links)
		return err
	})
}

// dropDeviceLinks removes some of the given links, and reports whether it removed all of them.
func dropDeviceLinks(tx *Tx, links *entity.DeviceLinks) (done bool, err error) {
	verb, known, err := tx.Catalog.Verb(tx.App, entity.VerbDevices)
	if err != nil || !known {
		return true, err
	}
	quota := revokedDevicesQuota
	lower, upper := keys.DeviceLinksRange(tx.Partition, tx.App, verb, links)
	return dropRange(tx, lower, upper, keys.Outbound, &quota)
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
