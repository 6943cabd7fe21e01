package roles

import (
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// groupPathTerminators lists the URL path segments that mark the end of a group's multi-segment
// name. A group whose name contains one of these segments can be addressed only by UUID.
var groupPathTerminators = []string{
	"users", "user", "activities", "activity", "feed", "roles", "role", "rolenames", "permissions", "notifications", "notification",
	"credentials", "connections", "connected", "connecting", "indexes",
}

// removeGroup deletes a group and the roles that belong to it. Application-wide roles are not
// deleted.
func removeGroup(c *entities.Call, t command.Target, step entities.Step) ([]entity.Entity, error) {
	var e entity.Entity
	var found bool
	err := c.ReadLatest(func(v *storage.View) (err error) {
		e, found, err = c.Find(v, &t)
		if err != nil {
			return err
		}
		if !found {
			return nil
		}
		return c.Recheck(v, e.ID)
	})
	if err != nil {
		return nil, err
	}
	if !found {
		return nil, entities.NotFound()
	}
	own, all, err := ownRoles(c, e.ID)
	if err != nil {
		return nil, err
	}
	var then []command.Op
	if len(own) > 0 {
		then = append(then, command.DeleteEntities{Collection: schema.Role.Type().Collection, IDs: own})
	}
	if !all {
		then = append(then, command.ClearOrphanedRoles(entity.NewID()))
	}
	var op command.Op = command.DeleteEntity{Collection: c.Type.Collection, Target: command.Target{ID: e.ID}}
	if c.HasQueryCondition() {
		op = command.When{Versions: []entity.ETag{e.ETag()}, Op: op}
	}
	out, err := c.ProposeStep(entities.Together(op, then), step)
	if err != nil {
		return out.Entities, err
	}
	if !all {
		return out.Entities, nil
	}
	// Check whether any roles were added to the group while it was being deleted. No more can be
	// added now that the group no longer exists.
	remaining, _, err := ownRoles(c, e.ID)
	if err != nil {
		return out.Entities, err
	}
	if len(remaining) == 0 {
		return out.Entities, nil
	}
	_, err = c.ProposeInternal(command.ClearOrphanedRoles(entity.NewID()), entities.Step{Phase: entities.PhaseOwned, Item: step.Item})
	return out.Entities, err
}

// OwnRoleRemovals returns the commands that delete the roles of a group. They must be applied
// together with the deletion of the group.
func OwnRoleRemovals(c *entities.Call, group entity.ID) ([]command.Op, error) {
	own, _, err := ownRoles(c, group)
	if err != nil {
		return nil, err
	}
	if len(own) == 0 {
		return nil, nil
	}
	return []command.Op{command.ClearOrphanedRoles(entity.NewID())}, nil
}
