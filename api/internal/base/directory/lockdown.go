package directory

import (
	"context"
	"fmt"
	"strings"

	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// This file removes the access that would otherwise outlast a switch to the access mode "owner".

const (
	maxClosedPerCommand = 100 // number of collections that one command closes
	maxDescribedGrants  = 5   // number of grants that an error message lists
	grantsPerPage       = 1000
)

// ClosingChange returns the change that denies the operations for which a data collection has no
// rule. It returns false if no such change is needed. by is the name of the caller.
func ClosingChange(collection string, s *entity.Settings, by string) (command.CollectionChange, bool) {
	rules := s.Rules
	if schema.HasAllRules(&rules) || s.Dropping || s.Model.IsBuiltIn(collection) {
		return command.CollectionChange{}, false
	}
	schema.CloseRules(&rules)
	return command.CollectionChange{Settings: command.PutSettings{Collection: collection, Task: entity.NewID(), By: by, Rules: &rules}}, true
}

// CloseCollections applies the [ClosingChange] of every collection of an application, in several
// commands, and returns the names of the changed collections. It returns a Conflict error if a
// deployment has locked one of them.
func (d *Directory) CloseCollections(ctx context.Context, app entity.AppID, by string) (closed []string, err error) {
	for {
		op, err := d.planClosing(ctx, app, by)
		if err != nil || len(op.Collections) == 0 {
			return closed, err
		}
		_, err = d.propose(ctx, app, op)
		entity.Wrote(ctx)
		if fault.Is(err, fault.PreconditionFailed) { // Do not overwrite rules that have just been saved.
			continue
		}
		if err != nil {
			return closed, err
		}
		for i := range op.Collections {
			closed = append(closed, op.Collections[i].Settings.Collection)
		}
	}
}

// planClosing returns the next command of [Directory.CloseCollections].
func (d *Directory) planClosing(ctx context.Context, app entity.AppID, by string) (op command.Configure, err error) {
	err = d.withView(ctx, app, func(v *storage.View) error {
		model, _, err := tables.AppModel.In(app).Get(v)
		if err != nil {
			return wrapRead("read application settings", err)
		}
		op.IfRevision = &model.Revision
		all, err := storage.Collections(v, app)
		if err != nil {
			return wrapRead("read collections", err)
		}
		for i := 0; i < len(all) && len(op.Collections) < maxClosedPerCommand; i++ {
			s, err := storage.ReadSettings(v, app, all[i].ID)
			if err != nil {
				return wrapRead("read settings of "+all[i].Name, err)
			}
			if change, needed := ClosingChange(all[i].Name, &s, by); needed {
				op.Collections = append(op.Collections, change)
			}
		}
		return nil
	})
	return op, err
}

// DescribeGrants returns a text that lists the first results of [Directory.Grants], and the kinds
// of connections that give users access. It returns "" if there are none.
func (d *Directory) DescribeGrants(ctx context.Context, app entity.AppID) (string, error) {
	grants, _, err := d.Grants(ctx, app, "", maxDescribedGrants+1)
	if err != nil {
		return "", err
	}
	var parts []string
	for i, g := range grants {
		switch {
		case i == maxDescribedGrants:
			parts = append(parts, "and others")
		case g.Role != "":
			parts = append(parts, fmt.Sprintf("%s %.100q has the role %.100q", g.Type, g.Name, g.Role))
		default:
			parts = append(parts, fmt.Sprintf("%s %.100q has the permission %.100q", g.Type, g.Name, g.Permission))
		}
	}
	connected, err := d.connectedKinds(ctx, app)
	if len(connected) > 0 {
		parts = append(parts, "users may have connected themselves to "+strings.Join(connected, " and ")+" (no switch removes such connections)")
	}
	return strings.Join(parts, ", "), err
}

// connectedKinds names the kinds of entities to which any user has ever had a connection that gives
// access.
func (d *Directory) connectedKinds(ctx context.Context, app entity.AppID) (names []string, err error) {
	kinds := [...]struct{ verb, name string }{{entity.VerbGroups, "groups"}, {entity.VerbDevices, "devices"}, {"following", "others' feeds"}}
	err = d.withView(ctx, app, func(v *storage.View) error {
		for _, kind := range kinds {
			_, used, err := storage.VerbID(v, app, kind.verb)
			if err != nil {
				return wrapRead("read verbs", err)
			}
			if used {
				names = append(names, kind.name)
			}
		}
		return nil
	})
	return names, err
}

// RevokeGrants removes everything that [Directory.Grants] lists, in several commands.
func (d *Directory) RevokeGrants(ctx context.Context, app entity.AppID) error {
	for {
		grants, _, err := d.Grants(ctx, app, "", grantsPerPage)
		if err != nil || len(grants) == 0 {
			return err
		}
		for _, op := range revocations(grants) {
			_, err := d.propose(ctx, app, op)
			if err != nil && !fault.Is(err, fault.ServiceResourceNotFound) { // The next page has whatever remains.
				return err
			}
		}
		entity.Wrote(ctx)
	}
}

// revocations returns the commands that remove a page of grants.
func revocations(grants []Grant) (ops []command.Op) {
	for i := 0; i < len(grants); i++ {
		g := &grants[i]
		if g.Role != "" {
			source := command.Ref{Collection: g.collection, Target: command.Target{ID: g.owner}}
			role := command.Ref{Collection: "roles", Target: command.Target{ID: g.role}}
			ops = append(ops, command.Disconnect{Source: source, Verb: entity.VerbRoles, Targets: []command.Ref{role}})
			continue
		}
		op := command.SetPermissions{Collection: g.collection, Owner: g.owner, Remove: []string{g.Permission}}
		for i+1 < len(grants) && grants[i+1].owner == g.owner && grants[i+1].Role == "" {
			i++
			op.Remove = append(op.Remove, grants[i].Permission)
		}
		ops = append(ops, op)
	}
	return ops
}
