package deployments

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

var roles = schema.Role.Type().Collection

// roleGuard prevents a deployment from reverting a concurrent change of a role or of the access
// mode under protocol 13. Under later protocols, the state machine does that, so delete this file
// together with protocol 13. It is a [cluster.Proposer] that proposes such a change in five steps:
//
//  1. It cancels the pending deployment if that writes the same role, so that a revocation wins.
//  2. It proposes the change.
//  3. It increments the revision of the configuration. The state machine then rejects the
//     submission of every deployment that was planned before the change. A user's change skips this
//     step, because users must not be able to prevent deployments.
//  4. It repeats step 1 for a deployment that was submitted in the meantime.
//  5. If such a deployment has already replaced the change, it returns a Conflict error.
//
// Each step is a replicated command or a linearizable read, so no step depends on the leader.
type roleGuard struct {
	next     cluster.Proposer
	views    cluster.Viewer
	protocol func() uint32
}

// Propose implements [cluster.Proposer].
func (g *roleGuard) Propose(ctx context.Context, app entity.AppID, cmd command.Command) (command.Outcome, error) {
	if g.protocol() >= 14 || app == entity.Management || !mayChangeRoles(cmd.Op) {
		return g.next.Propose(ctx, app, cmd)
	}
	var changes roleChanges
	var before roleStatus
	err := cluster.Read(ctx, g.views, app, func(v *storage.View) (err error) {
		changes, err = readRoleChanges(v, app, cmd.Op)
		if err != nil {
			return err
		}
		before, err = changes.status(v, app)
		return err
	})
	if err != nil {
		return command.Outcome{}, err
	}
	if len(changes.roles) == 0 && changes.owned == nil && !changes.cleared {
		return g.next.Propose(ctx, app, cmd)
	}
	if before.conflicting != 0 && cmd.By.SubjectToRules { // Users must not be able to prevent deployments.
		const message = "deployment %d is still building and changes the same role; retry when it has finished"
		return command.Outcome{Fault: fault.Wrap(cluster.ErrNotProposed, fault.Conflict, message, before.conflicting)}, nil
	}
	if !before.inEffect {
		if err := g.cancel(ctx, app, &before); err != nil {
			return command.Outcome{}, err
		}
	}
	out, err := g.next.Propose(ctx, app, cmd)
	if err != nil {
		return out, err
	}
	if out.Fault != nil {
		return out, nil
	}
	if cmd.By.SubjectToRules {
		ctx = cluster.KeepRevision(ctx)
	}
	return out, g.confirm(ctx, app, &changes, before.lastDeployment)
}

// confirm performs steps 3 to 5. last is the ID of the last deployment before the change.
func (g *roleGuard) confirm(ctx context.Context, app entity.AppID, changes *roleChanges, last uint64) error {
	entity.Wrote(ctx) // The reads below must follow the change.
	if !cluster.KeepsRevision(ctx) {
		if _, err := cluster.Do(ctx, g.next, command.Unrestricted(), app, command.Configure{}); err != nil {
			return err
		}
	}
	var status roleStatus
	refresh := func(v *storage.View) (err error) {
		status, err = changes.status(v, app)
		return err
	}
	if err := cluster.Read(ctx, g.views, app, refresh); err != nil {
		return err
	}
	if status.conflicting != 0 {
		if err := g.cancel(ctx, app, &status); err != nil {
			return err
		}
		if err := cluster.Read(ctx, g.views, app, refresh); err != nil {
			return err
		}
	}
	if status.lastDeployment != last && !status.inEffect {
		return fault.New(fault.Conflict, "a concurrent deployment has replaced the change of the role; repeat it as a new request")
	}
	return nil
}

// cancel ends the conflicting deployment, unless there is none or it has already been activated.
func (g *roleGuard) cancel(ctx context.Context, app entity.AppID, status *roleStatus) error {
	if status.conflicting == 0 {
		return nil
	}
	reason := fmt.Sprintf("%.300s was changed during the build; review the change and deploy again", status.path)
	_, err := cluster.Do(ctx, g.next, command.Unrestricted(), app, command.EndDeployment{Deployment: status.conflicting, Error: reason})
	if fault.Is(err, fault.EntityNotFound) || fault.Is(err, fault.Conflict) {
		return nil
	}
	return err
}

// mayChangeRoles reports whether op is not a deployment, and has a part that [readRoleChanges] must
// examine.
func mayChangeRoles(op command.Op) bool {
	for part := range command.All(op) {
		var collection string
		switch part := part.(type) {
		case command.SubmitDeployment:
			return false
		case command.Configure:
			if part.DryRun {
				return false
			}
		case command.SeedRoles:
			return part.Exact || part.Reset
		case command.SetPermissions:
			collection = part.Collection
		case command.DeleteEntity:
			collection = part.Collection
		case command.DeleteEntities:
			collection = part.Collection
		case command.ImportEntities:
			collection = part.Rules.Collection
		case command.PutTask:
			collection = clearedCollection(&part.Task)
		}
		if collection == roles {
			return true
		}
	}
	return false
}

// clearedCollection returns the collection that a task clears, or "" for any other task.
func clearedCollection(t *command.NewTask) string {
	if t.Kind != entity.TaskClear {
		return ""
	}
	walk, err := entity.DecodeWalk(t.Body)
	if err != nil {
		return ""
	}
	if walk.Orphans() {
		return ""
	}
	return walk.Collection
}

// roleChanges describes the effects of an operation on the roles that a configuration can declare.
type roleChanges struct {
	roles []roleChange
	owned *bool // whether the access mode becomes owner; nil if the operation does not set it
	// cleared reports whether the operation starts a task that deletes all roles.
	cleared bool
}

type roleChange struct {
	name             string // case-folded
	granted, revoked []string
	exact            bool // whether all other permissions are revoked
	deleted          bool
}

// readRoleChanges returns the effects that op would have on the stored roles.
func readRoleChanges(v *storage.View, app entity.AppID, op command.Op) (changes roleChanges, err error) {
	add := func(role []byte, change roleChange) {
		name, _ := jsontext.FindText(role, "name")
		if name != "" && !strings.Contains(name, ":") { // The roles of a group are not configuration.
			change.name = casefold.String(name)
			changes.roles = append(changes.roles, change)
		}
	}
	addStored := func(collection string, target command.Target, change roleChange) error {
		if collection != roles {
			return nil
		}
		role, _, err := readRole(v, app, target)
		add(role.JSON, change)
		return err
	}
	for part := range command.All(op) {
		switch part := part.(type) {
		case command.SeedRoles:
			for _, role := range part.Roles {
				add(role.Entity.JSON, roleChange{granted: role.Permissions, exact: part.Exact})
			}
			if part.Exact {
				changes.owned = new(!part.CollectionDefaults.IsZero())
			}
		case command.ImportEntities:
			for i := 0; i < len(part.Items) && part.Rules.Collection == roles; i++ {
				add(part.Items[i].JSON, roleChange{granted: part.Items[i].Permissions, exact: true})
			}
		case command.PutTask:
			changes.cleared = changes.cleared || clearedCollection(&part.Task) == roles
		case command.SetPermissions:
			err = addStored(part.Collection, command.Target{ID: part.Owner}, roleChange{granted: part.Add, revoked: part.Remove})
		case command.DeleteEntity:
			err = addStored(part.Collection, part.Target, roleChange{deleted: true})
		case command.DeleteEntities:
			for _, id := range part.IDs {
				if err := addStored(part.Collection, command.Target{ID: id}, roleChange{deleted: true}); err != nil {
					return changes, err
				}
			}
		}
		if err != nil {
			return changes, err
		}
	}
	return changes, nil
}

func readRole(v *storage.View, app entity.AppID, target command.Target) (entity.Entity, bool, error) {
	col, exists, err := storage.ReadCollectionID(v, app, roles)
	if err != nil {
		return entity.Entity{}, false, err
	}
	if !exists {
		return entity.Entity{}, false, nil
	}
	if !target.ID.IsZero() || len(target.Aliases) == 0 {
		return storage.ReadEntityByID(v.Transient(), app, col, target.ID)
	}
	return storage.ReadEntityByAlias(v.Transient(), app, col, "name", target.Aliases[0].Value)
}

// roleStatus relates [roleChanges] to the stored roles and deployments.
type roleStatus struct {
	inEffect       bool // whether the stored roles have the changes
	lastDeployment uint64
	conflicting    uint64 // ID of the pending deployment if its activation would revert a change, or 0
	path           string // path of that change in a configuration
}

func (c *roleChanges) status(v *storage.View, app entity.AppID) (status roleStatus, err error) {
	status.inEffect, err = c.areInEffect(v, app)
	if err != nil {
		return status, err
	}
	status.lastDeployment, _, err = tables.LastDeployment.In(app).Get(v)
	if err != nil {
		return status, err
	}
	id, configure, err := cluster.PendingConfigure(v, app)
	if err != nil {
		return status, err
	}
	pending, err := readRoleChanges(v, app, configure)
	status.path = c.overlap(&pending)
	if status.path != "" {
		status.conflicting = id
	}
	return status, err
}

// overlap returns the path of a setting that both c and other write, or "" if there is none.
func (c *roleChanges) overlap(other *roleChanges) string {
	if c.owned != nil && other.owned != nil && *c.owned != *other.owned {
		return "access"
	}
	if c.cleared && len(other.roles) > 0 {
		return "roles"
	}
	for _, change := range c.roles {
		if slices.ContainsFunc(other.roles, func(o roleChange) bool { return o.name == change.name }) {
			return "roles." + change.name
		}
	}
	return ""
}

func (c *roleChanges) areInEffect(v *storage.View, app entity.AppID) (bool, error) {
	if c.cleared {
		return false, nil
	}
	defaults, _, err := tables.CollectionDefaults.In(app).Get(v)
	if err != nil {
		return false, err
	}
	if c.owned != nil && *c.owned == defaults.IsZero() {
		return false, nil
	}
	for i := range c.roles {
		inEffect, err := c.roles[i].isInEffect(v, app)
		if err != nil {
			return false, err
		}
		if !inEffect {
			return false, nil
		}
	}
	return true, nil
}

func (c *roleChange) isInEffect(v *storage.View, app entity.AppID) (bool, error) {
	role, exists, err := readRole(v, app, command.Target{Aliases: []command.Alias{{Property: "name", Value: c.name}}})
	if err != nil {
		return false, err
	}
	if c.deleted || !exists {
		return c.deleted && !exists, nil
	}
	held, err := tables.Keys(v.Transient(), tables.Grants.In(app).Of(role.ID))
	if err != nil {
		return false, err
	}
	isMissing := func(permission string) bool { return !slices.Contains(held, permission) }
	isRevoked := func(permission string) bool {
		return (c.exact || slices.Contains(c.revoked, permission)) && !slices.Contains(c.granted, permission)
	}
	return !slices.ContainsFunc(c.granted, isMissing) && !slices.ContainsFunc(held, isRevoked), nil
}
