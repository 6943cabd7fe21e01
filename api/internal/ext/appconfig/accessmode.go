package appconfig

import (
	"context"
	"maps"
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file plans the changes of the access mode that involve more than the roles.

// lockdown is the part of [remaining] for a switch to the access mode "owner". Until the switch,
// users can still add grants and collections.
type lockdown struct {
	By          string `json:"by"`                    // see [Options.By]
	KeepsGrants bool   `json:"keepsGrants,omitempty"` // whether the plan has found grants, which needed confirmation
}

// parseAccess checks the access mode of the document. Only the document of an application that is
// open by default may omit it, so that saving another setting does not count as a choice.
func (t *target) parseAccess(st *state) error {
	switch {
	case t.Access == "" && st.openByDefault:
		t.Access = accessOpen
	case t.Access != accessOpen && t.Access != accessOwner:
		return at(invalid("must be %q or %q", accessOwner, accessOpen), "access")
	default:
		t.openChosen = new(t.Access == accessOpen)
	}
	return nil
}

// planAccessMode adds the consequences of the document's access mode to res.
func (s *Service) planAccessMode(ctx context.Context, st *state, t *target, by string, res *Plan) error {
	if st.openByDefault && t.openChosen != nil && *t.openChosen {
		res.Changes = append(res.Changes, Change{Path: "access", From: "open by default", To: accessOpen})
		res.Widening = append(res.Widening, "access: open gives remote callers the unrestricted access that only local ones have now")
	}
	if t.Access != accessOwner || st.Access == accessOwner {
		return nil
	}
	grants, err := s.Directory.DescribeGrants(ctx, st.app.Number)
	if err != nil {
		return err
	}
	if grants != "" {
		res.Widening = append(res.Widening, "access: owner keeps what users could grant themselves while the application was open: "+grants+
			`; to remove these grants, send {"access": "owner", "grants": "revoke"} with PUT to the application's path /access`)
	}
	t.lockdown = &lockdown{By: by, KeepsGrants: grants != ""}
	for _, name := range slices.Sorted(maps.Keys(st.settings)) {
		if t.changes[name] != nil || t.Collections[name] == nil { // The document lists or drops it.
			continue
		}
		settings := st.settings[name]
		if change, needed := directory.ClosingChange(name, &settings, by); needed {
			t.closings = append(t.closings, change)
			res.Changes = append(res.Changes, closedRules(name, &settings.Rules, change.Settings.Rules)...)
		}
	}
	return nil
}

// closedRules describes the rules that a [directory.ClosingChange] sets.
func closedRules(collection string, before, after *entity.RowRules) (changes []Change) {
	for i, name := range entity.RuleNames {
		if before[i] != after[i] {
			changes = append(changes, Change{Path: "collections." + collection + ".rules." + name, To: after[i].Text})
		}
	}
	return changes
}

// addClosings adds as many of the planned closings to op as it can hold. [Service.ApplyRemaining]
// applies the others.
func (t *target) addClosings(op *command.Configure) {
	capacity := command.MaxConfigured - len(op.Collections) - len(op.Drop)
	op.Collections = append(op.Collections, t.closings[:min(len(t.closings), capacity)]...)
}

// checkLockdown returns a PreconditionFailed error if an application has grants that the plan of
// its switch has not found.
func (s *Service) checkLockdown(ctx context.Context, app entity.AppID, l *lockdown) error {
	if l == nil || l.KeepsGrants {
		return nil
	}
	grants, err := s.Directory.DescribeGrants(ctx, app)
	if err != nil {
		return err
	}
	if grants != "" {
		return fault.New(fault.PreconditionFailed, "access was granted during the switch to owner: %s; review the grants and deploy again", grants)
	}
	return nil
}

// finishLockdown closes the collections that users have created since the plan of a switch, unless
// an administrator has opened the application again.
func (s *Service) finishLockdown(ctx context.Context, app *directory.Application, l *lockdown) error {
	if l == nil {
		return nil
	}
	owned, err := s.Directory.Owned(ctx, app.Application.Application, app.Number)
	if err != nil || !owned {
		return err
	}
	_, err = s.Directory.CloseCollections(ctx, app.Number, l.By)
	return err
}
