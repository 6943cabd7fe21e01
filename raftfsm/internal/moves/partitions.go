package moves

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/data"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// AddPartitions applies a [command.AddPartitions].
func AddPartitions(tx *data.Tx, op *command.AddPartitions) (txn.Result, error) {
	cluster, found, err := tables.Cluster.Get(tx.Batch)
	switch {
	case err != nil:
		return txn.Result{}, err
	case !found || len(op.Placements) == 0:
		return txn.Result{}, command.Reject(fault.IllegalArgument, "missing cluster record or placements")
	case int(cluster.Partitions)+len(op.Placements) > command.MaxPartitions:
		return txn.Result{}, command.Reject(fault.Conflict, "the cluster would exceed its limit of %d application partitions", command.MaxPartitions)
	}
	for _, pl := range op.Placements {
		cluster.Partitions++
		if uint32(pl.Partition) != cluster.Partitions {
			return txn.Result{}, command.Reject(fault.Conflict, "the number of partitions was changed concurrently; try again")
		}
		tables.PendingPartitions.Put(tx.Batch, pl.Partition, struct{}{})
	}
	tables.Cluster.Put(tx.Batch, cluster)
	if _, err := tx.Apply(command.SetPlacements{Placements: op.Placements}); err != nil {
		return txn.Result{}, err
	}
	if op.For == entity.NoApp {
		return txn.Result{}, nil
	}
	last := entity.Partition(cluster.Partitions)
	tables.DedicatedPartitions.Put(tx.Batch, last, uint32(op.For))
	return request(tx, op.For, last)
}

// OpenPartitions applies a [command.OpenPartitions].
func OpenPartitions(tx *txn.Tx, op *command.OpenPartitions) (txn.Result, error) {
	if len(op.Partitions) > command.MaxPartitions {
		return txn.Result{}, command.Reject(fault.IllegalArgument, "command must name at most %d partitions", command.MaxPartitions)
	}
	for _, p := range op.Partitions {
		tables.PendingPartitions.Delete(tx.Batch, p)
	}
	return txn.Result{}, nil
}
