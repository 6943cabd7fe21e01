package tasks

import (
	"context"
	"errors"
	"fmt"

	"github.com/trellisdb/trellis/raftfsm/account/stored"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// edgesPerStep is the maximum number of edges that one step deletes.
const edgesPerStep = 500

// DropEdges returns the task kind that deletes the edges and activity list entries of deleted
// entities. The command that deletes an entity creates this task if the entity has too many edges
// to delete in one command. The task body lists the entities.
func DropEdges() Kind { return Kind{Name: entity.TaskDropEdges, Run: dropEdges} }

func dropEdges(_ context.Context, job *Job) (Step, error) {
	ends, err := command.DecodeEnds(job.Task.Body)
	if err != nil {
		return Step{}, Permanent(fmt.Errorf("decode task body %x: %w", job.Task.Body, err))
	}
	view, err := job.View()
	if err != nil {
		return Step{}, err
	}
	remaining, err := skipDisconnected(view, job.Task.App, ends)
	if err = errors.Join(err, view.Close()); err != nil {
		return Step{}, err
	}
	if len(remaining) == 0 {
		return Step{Finish: true}, nil
	}
	step := job.Keep()
	step.Effect = command.DropEdges{Ends: remaining, Limit: uint32(job.BatchSize(edgesPerStep))} // #nosec G115 -- at most edgesPerStep
	step.Body = command.AppendEnds(nil, remaining)
	return step, nil
}

// skipDisconnected removes from the front of the list the entities that have no remaining edges,
// activity list entries or unfinished erasure, and returns the rest of the list.
func skipDisconnected(v *storage.View, app entity.AppID, ends []entity.End) ([]entity.End, error) {
	for ; len(ends) > 0; ends = ends[1:] {
		isErasing, err := tables.Records.In(app).Has(v, stored.ErasureRecord(ends[0]))
		if err != nil {
			return nil, err
		}
		if isErasing {
			return ends, nil
		}
		lower, upper, err := storage.ActivityListRange(v, app, ends[0])
		if err != nil {
			return nil, err
		}
		found := false
		if lower != nil {
			if found, err = hasKeyInRange(v, lower, upper); err != nil {
				return nil, err
			}
		}
		for _, direction := range [...]byte{keys.Outbound, keys.Inbound} {
			if found {
				return ends, nil
			}
			lower, upper := keys.EdgesRange(v.Partition(), app, direction, ends[0])
			if found, err = hasKeyInRange(v, lower, upper); err != nil {
				return nil, err
			}
		}
		if found {
			return ends, nil
		}
	}
	return nil, nil
}

// hasKeyInRange reports whether any key exists in the range [lower, upper).
func hasKeyInRange(v *storage.View, lower, upper []byte) (bool, error) {
	it, err := v.Scan(lower, upper)
	if err != nil {
		return false, err
	}
	found := it.First()
	return found, it.Close()
}
