package management

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/auth"
	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
)

// requestsPurge reports whether the superuser sent the request with purge=true.
func (c *call) requestsPurge() bool {
	purge, err := c.Req.BoolQuery("purge") // purgeTime reports an invalid value.
	return err == nil && purge && c.Req.Principal.Kind == auth.Superuser
}

// resolvePurgeTarget finds the live or deleted application of c.Org that has the given name or
// UUID, and sets c.appDeleted and the identifying fields of c.app. It returns a Conflict error if
// both a live and a deleted application have the name.
func (c *call) resolvePurgeTarget(segment string) error {
	id, isID := entity.ParseID(segment)
	shortName := func(a directory.AppName) string { return a.Name[strings.IndexByte(a.Name, '/')+1:] }
	matches := func(a directory.AppName) bool {
		if isID {
			return a.ID == id
		}
		return keys.SameFold(shortName(a), strings.TrimSpace(segment))
	}
	var target directory.AppName
	for _, deleted := range []bool{false, true} {
		list, err := c.dir.Applications(c.Req.Context(), c.Org.ID, deleted)
		if err != nil {
			return err
		}
		i := slices.IndexFunc(list, matches)
		if i < 0 {
			continue
		}
		if !target.ID.IsZero() && target.ID != list[i].ID {
			return fault.New(fault.Conflict, "name %s is ambiguous; specify the UUID of the deleted application (%s) or of the live application (%s)", target.Name, list[i].ID, target.ID)
		}
		target, c.appDeleted = list[i], deleted
	}
	if target.ID.IsZero() {
		return fault.New(fault.EntityNotFound, "Could not find application %s/%s", c.Org.Key(), segment)
	}
	c.app = new(directory.Application)
	c.app.ID, c.app.Name, c.app.Organization, c.app.OrganizationName = target.ID, shortName(target), c.Org.ID, c.Org.Name
	return nil
}

// startPurge ends the retention period of the deleted application c.app by making its purge task
// due. A concurrent restore removes that task, so a restored application is never purged.
func (c *call) startPurge() error {
	var task entity.Task
	var found bool
	err := c.withView(entity.Management, func(v *storage.View) (err error) {
		task, found, err = storage.ReadTask(v, c.app.ID)
		return err
	})
	switch {
	case err != nil:
	case !found:
		err = fault.New(fault.Conflict, "application %s has no purge task; if it is still listed as deleted, restore it and then purge it", c.app.FullName())
	case task.State == entity.TaskDead:
		_, err = c.Propose(command.RetryTask{ID: task.ID})
	// A purge that has started keeps its schedule, because it may be waiting for uploads to finish.
	case task.Step == 0 && task.NotBefore > c.Now():
		_, err = c.Propose(command.ScheduleTask{ID: task.ID, NotBefore: c.Now()})
	}
	return err
}
