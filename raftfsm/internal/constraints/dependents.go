package constraints

import (
	"cmp"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/lookup"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// A dependent of an entity is an entity that refers to it.
//
// A cascade must not fail, so a deletion checks the restricting references to all entities that its
// cascade will delete. The result remains valid, because no write can add a reference to these
// orphans, or take a restricting entity out of the cascade.

// CheckReferrers rejects an update of a property that the reference of a dependent matches.
func (k *Checker) CheckReferrers(c *catalog.Collection, old, next *entity.Entity) error {
	return k.finder.EachReferrer(c, func(source *catalog.Collection, r *model.Reference) error {
		err := k.checkStillMatches(c, old, next, source, r)
		return k.tx.CheckBudgetAfter(err)
	})
}

func (k *Checker) checkStillMatches(c *catalog.Collection, old, next *entity.Entity, source *catalog.Collection, r *model.Reference) error {
	changed, err := k.Differ(old, next, r.Match)
	if err != nil {
		return err
	}
	if !changed {
		return nil
	}
	self := old.Seq // [Checker.CheckReferences] checks the entity's reference to itself.
	if !k.tx.Has(protocol.SelfReferences) {
		self = 0
	}
	found, err := k.hasDependent(c, old.ID, source, r, self)
	if err != nil {
		return err
	}
	if found {
		return command.Reject(fault.EntityReferenced, "cannot change a matched property of an entity that collection %s refers to", source.Name)
	}
	return nil
}

// CheckStaysInCascade rejects a change of an orphan's cascading references if it has a restricting
// reference, or could save dependents that readers already treat as deleted.
func (k *Checker) CheckStaysInCascade(c *catalog.Collection, old, next *entity.Entity) error {
	if len(c.Settings.Referrers) == 0 && !c.Settings.Model.HasAction(entity.Restrict) {
		return nil
	}
	possible, err := k.finder.MayHaveOrphans(c)
	if err != nil {
		return err
	}
	if !possible {
		return nil
	}
	var names []string
	for _, r := range c.Model().References {
		if r.OnDelete == entity.Cascade {
			names = append(names, r.Property)
		}
	}
	moves, err := k.Differ(old, next, names)
	if err != nil {
		return err
	}
	if !moves {
		return nil
	}
	orphan, err := k.finder.IsOrphan(c, old)
	if err != nil {
		return err
	}
	if !orphan {
		return nil
	}
	return command.Reject(fault.Conflict, "cannot move an entity that a cascade is deleting; move entities before you delete their target")
}

// hasDependent reports whether an entity of source refers to the entity id of collection c. It
// ignores the entity with the sequence number except, if source is c. It rejects the command while
// the reference is being built.
func (k *Checker) hasDependent(c *catalog.Collection, id entity.ID, source *catalog.Collection, r *model.Reference, except entity.Seq) (bool, error) {
	if err := checkBuilt(source, r); err != nil {
		return false, err
	}
	if source != c {
		except = 0
	}
	seqs, err := k.finder.ListByValue(source, r.Number, id[:], except, 1)
	return len(seqs) > 0, err
}

func checkBuilt(source *catalog.Collection, r *model.Reference) error {
	if source.Settings.Building(r.Number) {
		return command.Reject(fault.Conflict, "reference %s of collection %s is being built; retry later", r.Name, source.Name)
	}
	return nil
}

// MayHaveDependents reports whether the deletion of an entity needs a cascade. It rejects nothing.
// A reference that is being built counts as a dependent, so that the cascade waits for its index.
func (k *Checker) MayHaveDependents(c *catalog.Collection, e *entity.Entity) (dependents bool, err error) {
	err = k.finder.EachReferrer(c, func(source *catalog.Collection, r *model.Reference) error {
		if source.Settings.Building(r.Number) {
			dependents = true
			return nil
		}
		found, err := k.hasDependent(c, e.ID, source, r, e.Seq)
		dependents = dependents || found
		return k.tx.CheckBudgetAfter(err)
	})
	return dependents, err
}

// CheckDependents is like [Checker.MayHaveDependents], but rejects the deletion if an entity that
// would remain has a restricting reference to e, or to an entity that its cascade would delete. If
// the caller is a user or guest, each team that would remain must also keep an admin.
func (k *Checker) CheckDependents(c *catalog.Collection, e *entity.Entity) (dependents bool, err error) {
	var restricted error // reported last, so that a reference that is being built fails a whole bulk delete
	err = k.finder.EachReferrer(c, func(source *catalog.Collection, r *model.Reference) error {
		found, err := k.hasDependent(c, e.ID, source, r, e.Seq)
		dependents = dependents || found
		remains := !source.Settings.Model.HasAction(entity.Cascade)
		restricts := r.OnDelete == entity.Restrict && remains
		if found && restricts && restricted == nil {
			restricted = errReferenced(source)
		}
		return k.tx.CheckBudgetAfter(err)
	})
	if err != nil {
		return false, err
	}
	if restricted != nil || !dependents {
		return false, restricted
	}
	return true, k.checkDescendants(c, e)
}

// isCreatorCascade reports whether r is a [model.CreatorCascade] that no deletion may follow.
func (k *Checker) isCreatorCascade(source *catalog.Collection, r *model.Reference) bool {
	return k.tx.Has(protocol.NoCreatorCascade) && model.CreatorCascade(source.Name, &source.Settings) == r.Name
}

// checkCreatedAccounts rejects the deletion of an account that other accounts refer to with the
// [model.CreatorCascade] r.
func (w *restrictWalk) checkCreatedAccounts(c *catalog.Collection, e *entity.Entity, source *catalog.Collection, r *model.Reference) error {
	found, err := w.hasDependent(c, e.ID, source, r, e.Seq)
	if err != nil || !found {
		return err
	}
	return command.Reject(fault.EntityReferenced, "cannot delete an account together with the accounts that it has created; an administrator must change onDelete of reference %s to clear", r.Name)
}

// IsRestricted reports whether err rejects the deletion of one particular entity, which a bulk
// delete skips.
func IsRestricted(err error) bool {
	cause := command.RejectionCause(err)
	return cause != nil && (cause.Code == fault.EntityReferenced || cause.Code == fault.LastAdmin)
}

func errReferenced(source *catalog.Collection) error {
	return command.Reject(fault.EntityReferenced, "cannot delete an entity that collection %s refers to", source.Name)
}

// giveUp marks the walk as exhausted, and returns its rejection.
func (w *restrictWalk) giveUp(c *catalog.Collection) error {
	w.exhausted = true
	return command.Reject(fault.EntityReferenced, "entity has too many dependents to check for restricting references; first delete those in collection %s", c.Name)
}

// maxListedDependents is the number of dependents of one entity that a [restrictWalk] can list.
const maxListedDependents = 100_000

// restrictWalk visits those descendants of a deleted entity that can lead to a restricting
// reference, or to the admin of a team.
type restrictWalk struct {
	*Checker
	root     entity.ID
	maxWork  work.Units // work of the command at which the walk fails
	queue    []descendant
	queued   map[entity.End]bool
	relevant map[entity.Referrer]bool       // results of leadsToRestrict
	children map[string]map[entity.Seq]bool // entities that cascade directly from root, by collection

	exhausted       bool // whether the walk has failed because of its limits
	ignoresRestrict bool // whether the restricting references have already been checked

	protectsAdmins bool                         // whether each team must keep an admin
	lostAdmins     map[entity.ID]entity.Counter // number of visited admins, by team
}

type descendant struct {
	collection *catalog.Collection
	seq        entity.Seq
}

// newRestrictWalk returns a walk for the deletion of e that does at most the given work.
func (k *Checker) newRestrictWalk(e *entity.Entity, limit work.Units) *restrictWalk {
	return &restrictWalk{
		Checker:  k,
		root:     e.ID,
		maxWork:  k.tx.Meter.Used() + limit,
		queued:   map[entity.End]bool{},
		relevant: map[entity.Referrer]bool{},
		children: map[string]map[entity.Seq]bool{},
	}
}

// walkDown visits the root e and its descendants.
func (w *restrictWalk) walkDown(c *catalog.Collection, e *entity.Entity) error {
	w.queued[entity.End{Collection: c.ID, Seq: e.Seq}] = true
	app, err := w.finder.AppModel()
	if err != nil {
		return err
	}
	if w.tx.By.SubjectToRules && app.Teams.Enabled() {
		w.protectsAdmins = true
		w.lostAdmins = map[entity.ID]entity.Counter{}
	}
	if err := w.visit(c, e); err != nil {
		return err
	}
	for i := 0; i < len(w.queue); i++ {
		next, err := w.read(w.queue[i])
		if err != nil {
			return err
		}
		if err := w.visit(w.queue[i].collection, &next); err != nil {
			return err
		}
	}
	return nil
}

// visit checks the teams of one entity and the restricting references to it, and queues its
// children.
func (w *restrictWalk) visit(c *catalog.Collection, e *entity.Entity) error {
	if err := w.checkTeams(c, e); err != nil {
		return err
	}
	return w.finder.EachReferrer(c, func(source *catalog.Collection, r *model.Reference) error {
		if w.isCreatorCascade(source, r) {
			return w.checkCreatedAccounts(c, e, source, r)
		}
		if w.restricts(r) {
			return w.checkDeleted(source, r, e.ID)
		}
		relevant, err := w.leadsToRestrict(source, r)
		if err != nil {
			return err
		}
		if !relevant {
			return nil
		}
		seqs, err := w.dependents(source, r, e.ID)
		if err != nil {
			return err
		}
		for _, seq := range seqs {
			w.enqueue(source, seq)
		}
		return nil
	})
}

// restricts reports whether r is a restricting reference that the walk has yet to check.
func (w *restrictWalk) restricts(r *model.Reference) bool {
	return r.OnDelete == entity.Restrict && !w.ignoresRestrict
}

func (w *restrictWalk) enqueue(c *catalog.Collection, seq entity.Seq) {
	end := entity.End{Collection: c.ID, Seq: seq}
	if !w.queued[end] {
		w.queued[end] = true
		w.queue = append(w.queue, descendant{c, seq})
	}
}

// checkTeams rejects the command if deleting e leaves a team without an admin.
func (w *restrictWalk) checkTeams(c *catalog.Collection, e *entity.Entity) error {
	if !w.protectsAdmins {
		return nil
	}
	roles, err := w.finder.TeamRolesOf(c, e)
	if err != nil {
		return err
	}
	for _, role := range roles {
		if role.Role != entity.TeamAdmin || role.Team == w.root {
			continue
		}
		// Protocol 13 charges for the team even if the walk has reached its limit.
		limitErr := w.checkLimit(c)
		adminErr := w.loseAdmin(role.Team)
		if err := cmp.Or(limitErr, adminErr); err != nil {
			return err
		}
	}
	return nil
}

// loseAdmin counts a deleted admin, unless the cascade also deletes the team.
func (w *restrictWalk) loseAdmin(id entity.ID) error {
	team, err := w.readTarget(txn.Groups, id)
	if err != nil || team == nil {
		return err
	}
	deleted, err := w.finder.IsOrphanWithout(team.Collection, &team.Entity, w.root)
	if err != nil {
		return err
	}
	if deleted {
		return nil
	}
	admins, isTeam, err := tables.Teams.In(w.tx.App).Get(w.tx.Batch, id)
	if err != nil {
		return err
	}
	if !isTeam {
		return nil
	}
	w.lostAdmins[id]++
	return w.checkRemainingAdmins(admins - min(admins, w.lostAdmins[id]))
}

// checkLimit must precede each read. Its rejection concerns one entity, so that it stops neither a
// bulk delete nor a task.
func (w *restrictWalk) checkLimit(c *catalog.Collection) error {
	if w.tx.Meter.Used() > w.maxWork {
		return w.giveUp(c)
	}
	return w.tx.CheckBudget()
}

func (w *restrictWalk) read(d descendant) (entity.Entity, error) {
	if err := w.checkLimit(d.collection); err != nil {
		return entity.Entity{}, err
	}
	e, _, err := w.finder.EntityAt(d.collection.ID, d.seq)
	return e, err
}

// dependents lists the entities of source whose reference r has the given target.
func (w *restrictWalk) dependents(source *catalog.Collection, r *model.Reference, target entity.ID) ([]entity.Seq, error) {
	limitErr := w.checkLimit(source)
	if err := checkBuilt(source, r); err != nil {
		return nil, err
	}
	if limitErr != nil {
		return nil, limitErr
	}
	seqs, err := w.finder.ListByValue(source, r.Number, target[:], 0, maxListedDependents+1)
	if len(seqs) > maxListedDependents {
		return nil, w.giveUp(source)
	}
	return seqs, err
}

// leadsToRestrict reports whether a restricting reference or a team can block a cascade that
// follows the reference via of collection c.
func (w *restrictWalk) leadsToRestrict(c *catalog.Collection, via *model.Reference) (bool, error) {
	if via.OnDelete != entity.Cascade {
		return false, nil
	}
	key := entity.Referrer{Collection: c.Name, Number: via.Number}
	if relevant, known := w.relevant[key]; known {
		return relevant, nil
	}
	relevant, err := w.cascadeReaches(c, w.canBlock)
	w.relevant[key] = relevant
	return relevant, err
}

// canBlock reports whether the deletion of an entity of c can be restricted.
func (w *restrictWalk) canBlock(c *catalog.Collection) (bool, error) {
	blocks := c.Name == txn.Users && w.protectsAdmins
	err := w.finder.EachReferrer(c, func(source *catalog.Collection, r *model.Reference) error {
		blocks = blocks || w.restricts(r) || w.isCreatorCascade(source, r)
		return nil
	})
	return blocks, err
}

// cascadeReaches reports whether match is true for c or for a collection that cascades from it,
// directly or indirectly.
func (w *restrictWalk) cascadeReaches(c *catalog.Collection, match func(*catalog.Collection) (bool, error)) (bool, error) {
	list := []*catalog.Collection{c}
	seen := map[string]bool{c.Name: true}
	for i := 0; i < len(list); i++ {
		found, err := match(list[i])
		if err != nil || found {
			return found, err
		}
		err = w.finder.EachReferrer(list[i], func(source *catalog.Collection, r *model.Reference) error {
			if r.OnDelete == entity.Cascade && !seen[source.Name] {
				seen[source.Name] = true
				list = append(list, source)
			}
			return w.tx.CheckBudget()
		})
		if err != nil {
			return false, err
		}
	}
	return false, nil
}

// checkDeleted rejects the command unless the cascade deletes each entity of source whose
// restricting reference r has the given target.
func (w *restrictWalk) checkDeleted(source *catalog.Collection, r *model.Reference, target entity.ID) error {
	seqs, err := w.dependents(source, r, target)
	if err != nil {
		return err
	}
	if len(seqs) == 0 {
		return nil
	}
	children, err := w.childrenIn(source)
	if err != nil {
		return err
	}
	for _, seq := range seqs {
		if children[seq] {
			continue
		}
		deleted, err := w.isDeleted(source, seq)
		switch {
		case lookup.HasTooManyAncestors(err):
			return w.giveUp(source)
		case err != nil:
			return err
		case !deleted && target == w.root:
			return errReferenced(source)
		case !deleted:
			return command.Reject(fault.EntityReferenced, "cannot delete the entity, because collection %s refers to one of its dependents in collection %s", source.Name, r.Collection)
		}
	}
	return nil
}

// isDeleted reports whether an entity is the root, or will be deleted by a cascade.
func (w *restrictWalk) isDeleted(c *catalog.Collection, seq entity.Seq) (bool, error) {
	e, err := w.read(descendant{c, seq})
	if err != nil {
		return false, err
	}
	if e.ID == w.root {
		return true, nil
	}
	return w.finder.IsOrphanWithout(c, &e, w.root)
}

// childrenIn returns the entities of a collection that cascade directly from the root. Listing them
// is much cheaper than reading each of them.
func (w *restrictWalk) childrenIn(c *catalog.Collection) (map[entity.Seq]bool, error) {
	if children, known := w.children[c.Name]; known {
		return children, nil
	}
	children := map[entity.Seq]bool{}
	w.children[c.Name] = children
	for _, r := range c.Model().References {
		if r.OnDelete != entity.Cascade {
			continue
		}
		seqs, err := w.dependents(c, &r, w.root)
		if err != nil {
			return nil, err
		}
		for _, seq := range seqs {
			children[seq] = true
		}
	}
	return children, nil
}
