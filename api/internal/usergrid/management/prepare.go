package management

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Prepare configures the management application to index only the fields that the server queries.
// Otherwise, a client could fill the indexes by registering accounts with arbitrary property names.
//
// Prepare must be called before the first request is served, and every node may call it. It blocks
// until a quorum is available or ctx is canceled. During a cluster upgrade, it postpones the change
// until a later restart.
func (h *Handlers) Prepare(ctx context.Context) error {
	for _, p := range []struct {
		collection string
		fields     []string // fields to index; nil disables indexing
	}{
		{command.Admins().Collection, nil},
		{command.Organizations().Collection, nil},
		{command.Applications().Collection, nil},
		{command.DeletedApplications().Collection, nil},
		{activitiesName, []string{audience}},
	} {
		for {
			err := h.prepare(ctx, p.collection, p.fields)
			switch fault.CodeOf(err) {
			case fault.NoQuorum, fault.Timeout, fault.NoReplica, fault.Overloaded, fault.DiskFull:
				select {
				case <-time.After(100 * time.Millisecond):
					continue
				case <-ctx.Done():
				}
			case fault.NotImplemented:
				h.Log.Info("deferring index settings of management collection until a later start", "collection", p.collection, "error", err)
				err = nil
			}
			if err != nil {
				return fmt.Errorf("configure management collection %s: %w", p.collection, err)
			}
			break
		}
	}
	return nil
}

func (h *Handlers) prepare(ctx context.Context, collection string, fields []string) error {
	var plan entity.IndexPlan
	err := cluster.Read(ctx, h.Cluster, entity.Management, func(v *storage.View) error {
		id, ok, err := storage.ReadCollectionID(v, entity.Management, collection)
		if err != nil || !ok {
			return err
		}
		s, err := storage.ReadSettings(v, entity.Management, id)
		plan = s.Plan
		return err
	})
	if err != nil {
		return err
	}
	hasFields := plan.None == (fields == nil) && !plan.All && slices.Equal(plan.Fields, fields)
	if plan.Generation != 0 && hasFields {
		return nil
	}
	_, err = cluster.Do(ctx, h.Cluster, command.Unrestricted(), entity.Management, command.PutSettings{
		Collection: collection, Task: entity.NewID(), Fields: &command.Fields{None: fields == nil, List: fields},
	})
	return err
}
