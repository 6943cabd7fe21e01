package management

import (
	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// mayAddApplication returns a QuotaExceeded error if the request's organization has reached its
// limit, unless the caller is the superuser. Concurrent requests can exceed the limit.
func (h *Handlers) mayAddApplication(c *route.Call) error {
	if c.Req.Principal.Kind == auth.Superuser {
		return nil
	}
	return c.Read(entity.Management, func(v *storage.View) error {
		n := 0
		for _, relation := range []tables.Links{tables.OrgApps, tables.OrgDeletedApps} {
			ids, err := tables.Keys(v, relation.Of(c.Org.ID))
			if err != nil {
				return err
			}
			n += len(ids)
		}
		if n >= h.cfg.MaxApplications {
			return fault.New(fault.QuotaExceeded, "organization has reached its limit of %d applications, including deleted ones; ask the operator to raise max-applications", h.cfg.MaxApplications)
		}
		return nil
	})
}

// Limits on the activities that one call of pruneActivities handles.
const (
	activitiesPerPage = 100
	maxOldActivities  = 1000 // candidates for deletion
	maxPruned         = 4
)

// pruneActivities makes room for one activity of an organization. It deletes several activities
// beyond the limit, so that any excess from concurrent requests or an earlier release shrinks.
func (h *Handlers) pruneActivities(c *route.Call, org entity.ID) error {
	q, err := ql.Parse("select * where " + audience + " = '" + audienceTerm(org) + "'")
	if err != nil {
		return err
	}
	request := query.Request{
		App: entity.Management, For: query.Unrestricted, Query: q, Limit: activitiesPerPage,
		From:      query.Collection{Name: activitiesName, Type: "activity"},
		Transient: true,
	}
	var old []entity.ID
	err = c.Read(entity.Management, func(v *storage.View) (err error) {
		if request.From.ID, _, err = storage.ReadCollectionID(v, entity.Management, activitiesName); err != nil {
			return err
		}
		for seen := 0; len(old) < maxOldActivities; {
			p, err := h.Engine.Run(c.Req.Context(), v, &request)
			if err != nil {
				return err
			}
			for i := range p.Rows {
				seen++
				if seen >= h.cfg.MaxActivities {
					old = append(old, p.Rows[i].Entity.ID)
				}
			}
			request.Cursor = p.Cursor
			if p.Cursor == "" {
				break
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	for i, pruned := len(old)-1, 0; i >= 0 && pruned < maxPruned; i-- {
		op := command.DeleteEntity{Collection: activitiesName, Target: command.Target{ID: old[i]}}
		_, err := cluster.Do(c.Req.Context(), h.Cluster, command.Unrestricted(), entity.Management, op)
		if fault.Is(err, fault.ServiceResourceNotFound) {
			continue // Another request may have deleted the activity.
		}
		if err != nil {
			return err
		}
		pruned++
	}
	return nil
}
