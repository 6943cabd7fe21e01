package data

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/edges"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// DropEdges applies a [command.DropEdges].
func DropEdges(tx *Tx, op *command.DropEdges) (txn.Result, error) {
	if op.Limit == 0 || len(op.Ends) > command.MaxMany {
		return txn.Result{}, command.Reject(fault.IllegalArgument, "invalid request to delete connections: limit %d for %d entities", op.Limit, len(op.Ends))
	}
	deleted := make([]entity.End, 0, len(op.Ends))
	for _, end := range op.Ends {
		if err := tx.CheckBudget(); err != nil {
			return txn.Result{}, err
		}
		if exists, err := tx.Finder.Exists(end); err != nil {
			return txn.Result{}, err
		} else if !exists {
			deleted = append(deleted, end)
		}
	}
	return txn.Result{}, tx.Writer.ContinueUnlink(deleted, int(op.Limit))
}

// revokedDevicesQuota limits the links to devices that one command removes. It is part of the
// replication protocol.
var revokedDevicesQuota = edges.Quota{Edges: 250, Bytes: 4 << 20}

// revokeDevices ends all current links from a user to devices. The account's holder chooses their
// number and size, so it removes only some of them and schedules a task for the remainder. The task
// also marks those links as revoked; see [storage.IsRevokedDevice].
func revokeDevices(tx *Tx, id entity.ID) error {
	user, found, err := tx.Finder.Locate(id)
	if err != nil || !found {
		return err
	}
	links := entity.DeviceLinks{User: user}
	if links.Before, err = tx.edges.NextNumber(); err != nil {
		return err
	}
	done, err := dropDeviceLinks(tx, &links)
	if err != nil {
		return err
	}
	if done {
		return nil
	}
	return tx.RestartTask(&entity.Task{
		ID: entity.EdgeTaskID(entity.TaskUnlinkDevices, tx.App, user, 0), Kind: entity.TaskUnlinkDevices, App: tx.App, Priority: entity.Normal,
		Body: entity.AppendDeviceLinks(nil, &links),
	})
}

// UnlinkDevices applies a [command.UnlinkDevices].
func UnlinkDevices(tx *Tx, op *command.UnlinkDevices) (txn.Result, error) {
	return txn.Result{}, tx.Budget.With(work.Optional, func() error {
		_, err := dropDeviceLinks(tx, &op.Links)
		return err
	})
}

// dropDeviceLinks removes some of the given links, and reports whether it removed all of them.
func dropDeviceLinks(tx *Tx, links *entity.DeviceLinks) (done bool, err error) {
	verb, known, err := tx.Catalog.Verb(tx.App, entity.VerbDevices)
	if err != nil {
		return true, err
	}
	if !known {
		return true, nil
	}
	quota := revokedDevicesQuota
	lower, upper := keys.DeviceLinksRange(tx.Partition, tx.App, verb, links)
	return tx.edges.DropRange(lower, upper, keys.Outbound, &quota)
}
