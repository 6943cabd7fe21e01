package raftfsm

import (
	"errors"
	"fmt"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/registry"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// Orphan identifies the data of an application that the system partition has no route for.
type Orphan struct {
	Partition entity.Partition
	App       entity.AppID
}

// DeleteOrphans deletes the applications that have data but no route, and raises the next
// application number above every number that a partition has used. Both are needed if the system
// partition is older than another partition, because a new application could otherwise inherit an
// orphan's number and data.
//
// Like [ReplaceTopology], it bypasses the Raft log. It must be used only on an unreplicated state
// while Raft is stopped, and the caller must flush the state afterward.
func DeleteOrphans(state *storage.State) (orphans []Orphan, err error) {
	system, err := OpenReplayer(state, entity.System)
	if err != nil {
		return nil, err
	}
	defer system.Close()
	next, err := registry.NextApp(system.m.tx)
	if err != nil {
		return nil, err
	}
	cluster, _, err := tables.Cluster.Get(system.m.tx.Batch)
	if err != nil {
		return nil, err
	}
	needed := next
	for p := entity.Partition(1); p <= entity.Partition(cluster.Partitions); p++ {
		apps, highest, err := applicationsIn(state, p)
		if err != nil {
			return nil, fmt.Errorf("list applications of partition %d: %w", p, err)
		}
		needed = max(needed, highest+1)
		for _, app := range apps {
			route, routed, err := tables.Routes.Get(system.m.tx.Batch, app)
			if err != nil {
				return nil, err
			}
			if !routed || route.Partition != p {
				orphans = append(orphans, Orphan{Partition: p, App: app})
			}
		}
	}
	for _, o := range orphans {
		if err := purgeOrphan(state, o); err != nil {
			return nil, fmt.Errorf("delete application %d from partition %d: %w", o.App, o.Partition, err)
		}
	}
	if needed == next {
		return orphans, nil
	}
	tables.NextApp.Put(system.m.tx.Batch, uint64(needed))
	return orphans, system.m.commit()
}

// applicationsIn returns the applications that have data in a partition, and the highest number of
// an application that has data or was purged there.
func applicationsIn(state *storage.State, p entity.Partition) (apps []entity.AppID, highest entity.AppID, err error) {
	view := state.View(p)
	defer func() { err = errors.Join(err, view.Close()) }()
	err = tables.Each(view, tables.Purged, func(app entity.AppID, _ struct{}) { highest = max(highest, app) })
	if err != nil {
		return nil, 0, err
	}
	lower, _ := keys.AppRange(p, entity.FirstApp)
	_, upper := keys.PartitionRange(p)
	it, err := view.Scan(lower, upper)
	if err != nil {
		return nil, 0, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for ok := it.First(); ok; ok = it.SeekGE(lower) {
		app, _ := keys.AppOf(it.Key())
		apps, highest = append(apps, app), max(highest, app)
		_, lower = keys.AppRange(p, app)
	}
	return apps, highest, it.Err()
}

func purgeOrphan(state *storage.State, o Orphan) error {
	r, err := OpenReplayer(state, o.Partition)
	if err != nil {
		return err
	}
	defer r.Close()
	r.m.tx.Begin(&command.Command{App: o.App, Op: command.PurgeApplication{}})
	if _, err := r.m.dispatch(command.PurgeApplication{}); err != nil {
		return err
	}
	return r.m.commit()
}
