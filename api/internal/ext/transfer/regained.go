package transfer

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file keeps an import from restoring access that has been removed, because it cannot tell an
// accidental deletion from a deliberate one.

// accessReview finds the items that restore removed access.
type accessReview struct {
	view *storage.View
	app  entity.AppID
	now  int64 // creation time of the items that specify none
	// history is nil for the application's own export, all of whose items have existed.
	history *sourceHistory
}

// reviewRegainedAccess finds the items of b that return access which the application has had and
// removed. It adds a warning for each of them if o.allowWidening is true, and otherwise rejects
// them.
func (o *options) reviewRegainedAccess(b *batch) error {
	if o.replace {
		return nil
	}
	return o.target.read(func(v *storage.View) (err error) {
		r := accessReview{view: v, app: o.target.app.Number, now: o.now}
		if !o.isOwnExport() {
			r.history, err = o.readHistory(v)
			if err != nil {
				return err
			}
		}
		return r.review(b, o.allowWidening)
	})
}

func (r *accessReview) review(b *batch, confirmed bool) error {
	doubt := ""
	if r.history != nil {
		doubt = ", unless the earlier import from this source lacked it"
	}
	rejected := map[uint64]bool{}
	for i, line := range b.lines {
		access, err := r.regainedAccess(b, i)
		switch {
		case err != nil:
			return err
		case access == "":
		case confirmed:
			b.itemWarnings[line] = append(b.itemWarnings[line], "restored "+access)
		default:
			rejected[line] = true
			delete(b.itemWarnings, line)
			b.reject(line, fault.New(fault.ConfirmationRequired, "the import would restore %s%s; to confirm, repeat it with --yes (allowWidening=true)", access, doubt))
		}
	}
	b.removeLines(rejected)
	return nil
}

// removeLines removes the items of rejected lines.
func (b *batch) removeLines(rejected map[uint64]bool) {
	b.lines = slices.DeleteFunc(b.lines, func(line uint64) bool { return rejected[line] })
	switch op := b.op.(type) {
	case *command.ImportEntities:
		op.Items = slices.DeleteFunc(op.Items, func(item command.ImportItem) bool { return rejected[item.Line] })
	case *command.ImportEdges:
		op.Edges = slices.DeleteFunc(op.Edges, func(e command.ImportEdge) bool { return rejected[e.Line] })
	case *command.ImportModel:
		op.Items = slices.DeleteFunc(op.Items, func(item command.ModelItem) bool { return rejected[item.Line] })
	}
}

// regainedAccess describes the access that item i of b would restore, or returns "" if there is
// none.
func (r *accessReview) regainedAccess(b *batch, i int) (string, error) {
	switch op := b.op.(type) {
	case *command.ImportEntities:
		return r.regainedGrantee(&op.Rules, &op.Items[i])
	case *command.ImportEdges:
		return r.regainedMembership(&op.Edges[i])
	case *command.ImportModel:
		return r.regainedTeamRole(&op.Items[i])
	}
	return "", nil
}

func (r *accessReview) regainedGrantee(rules *command.Rules, item *command.ImportItem) (string, error) {
	// An account counts even without permissions, because it would return without its bans.
	if len(item.Permissions) == 0 && rules.Collection != schema.User.Type().Collection {
		return "", nil
	}
	created := item.Created
	if created == r.now { // The time is unknown, so the entity may be old.
		created = 0
	}
	if r.history != nil && !r.history.covers(rules.Collection, created) {
		return "", nil
	}
	_, exists, err := storage.LocateID(r.view, r.app, item.ID)
	if err != nil || exists {
		return "", err
	}
	return describeGrantee(rules.Type, item), nil
}

func (r *accessReview) regainedMembership(e *command.ImportEdge) (string, error) {
	if !entity.ReservedVerb(e.Verb) {
		return "", nil
	}
	existed, err := r.mayHaveExisted(e.Source, e.Target)
	if err != nil || !existed {
		return "", err
	}
	exists, err := r.hasEdge(e)
	if err != nil || exists {
		return "", err
	}
	return fmt.Sprintf("the removed membership of %s in %s", describeRef(&e.Source), describeRef(&e.Target)), nil
}

// regainedTeamRole also keeps the item from replacing a team role that was assigned later.
func (r *accessReview) regainedTeamRole(item *command.ModelItem) (string, error) {
	if item.User.IsZero() {
		return "", nil
	}
	user := command.Ref{Collection: "users", Target: command.Target{ID: item.User}}
	team := command.Ref{Collection: "groups", Target: command.Target{ID: item.Target}}
	existed, err := r.mayHaveExisted(user, team)
	if err != nil || !existed {
		return "", err
	}
	role, err := storage.RoleIn(r.view, r.app, item.User, item.Target)
	if err != nil {
		return "", err
	}
	if role != "" && role != entity.TeamMember { // Keep a later role, which may be the last admin's.
		item.Role = role
	}
	if role == item.Role {
		return "", nil
	}
	return fmt.Sprintf("the role %.100s of user %s in team %s", item.Role, item.User, item.Target), nil
}

// mayHaveExisted reports whether the application may have had a membership before this import.
func (r *accessReview) mayHaveExisted(member, of command.Ref) (bool, error) {
	if r.history == nil {
		return true, nil
	}
	return r.history.coversMembership(r.view, r.app, member, of)
}

// describeGrantee describes a deleted entity of the given type, and its permissions.
func describeGrantee(typ string, item *command.ImportItem) string {
	text := fmt.Sprintf("the deleted %s %s", typ, item.ID)
	for _, property := range []string{"username", "path", "name"} {
		if name, found := jsontext.FindText(item.JSON, property); found {
			text += fmt.Sprintf(" (%.60q)", name)
			break
		}
	}
	if len(item.Permissions) == 0 {
		return text
	}
	return text + " with the permissions " + fault.Ellipsize(strings.Join(item.Permissions, " "), 200)
}

func describeRef(r *command.Ref) string {
	if len(r.Target.Aliases) > 0 {
		return fmt.Sprintf("%s/%.60s", r.Collection, r.Target.Aliases[0].Value)
	}
	return r.Collection + "/" + r.Target.ID.String()
}

// hasEdge reports whether a membership is already stored.
func (r *accessReview) hasEdge(e *command.ImportEdge) (bool, error) {
	source, hasSource, sourceErr := r.locate(&e.Source)
	target, hasTarget, targetErr := r.locate(&e.Target)
	verb, hasVerb, err := storage.VerbID(r.view, r.app, e.Verb)
	if err := cmp.Or(sourceErr, targetErr, err); err != nil {
		return false, err
	}
	if !hasSource || !hasTarget || !hasVerb {
		return false, nil
	}
	_, connected, err := storage.Connected(r.view, r.app, source, verb, target)
	return connected, err
}

func (r *accessReview) locate(ref *command.Ref) (entity.End, bool, error) {
	id := ref.Target.ID
	if id.IsZero() {
		e, found, err := readRef(r.view, r.app, ref)
		if err != nil || !found {
			return entity.End{}, false, err
		}
		id = e.ID
	}
	return storage.LocateID(r.view, r.app, id)
}
