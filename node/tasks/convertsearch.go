package tasks

import (
	"context"

	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// UpgradeSearch returns the conversion that reindexes each collection whose search indexes are
// missing or lack [entity.Constraint.Symbols].
func UpgradeSearch() Kind {
	run := func(ctx context.Context, job *Job) (Step, error) { return convertCollections(ctx, job, reindexSearch) }
	return Kind{Name: entity.TaskUpgradeSearch, Run: run, EveryPartition: true, Needs: protocol.RebuiltSearch}
}

func reindexSearch(view *storage.View, app entity.AppID, id entity.CollectionID, settings *entity.Settings) ([]command.Op, error) {
	isOutdated := settings.LacksSearch() || settings.Plan.LacksSymbols()
	if !isOutdated || settings.Dropping {
		return nil, nil
	}
	// Searches scan the collection while it lacks its indexes, so only symbols wait for a reindex.
	task, hasTask, err := tables.Tasks.Get(view, settings.Job)
	if err != nil {
		return nil, err
	}
	if hasTask && task.State == entity.TaskReady && !settings.LacksSearch() {
		return nil, nil
	}
	name, _, err := storage.CollectionName(view, app, id)
	return []command.Op{command.Reindex{Collection: name, Task: entity.NewID()}}, err
}
