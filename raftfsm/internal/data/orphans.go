package data

import (
	"cmp"
	"errors"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// A cascade must not fail, so a deletion checks the restricting references to all entities that its
// cascade will delete. The result remains valid, because no write can add a reference to these
// orphans, or take a restricting entity out of the cascade.

var errTooManyAncestors = command.Rejection{Fault: fault.Replicated(fault.Conflict,
	"entity depends on too many others through cascading references to be checked during a deletion; retry later, or delete it first")}

// mayHaveOrphans reports whether a pending cascade can reach c.
func mayHaveOrphans(tx *Tx, c *catalog.Collection) (bool, error) {
	if !c.Settings.Model.HasAction(entity.Cascade) {
		return false, nil
	}
	a, err := appModel(tx)
	return a.Queued > 0, err
}

// isOrphan reports whether a pending cascade will delete an entity.
func isOrphan(tx *Tx, c *catalog.Collection, e *entity.Entity) (bool, error) {
	if possible, err := mayHaveOrphans(tx, c); !possible {
		return false, err
	}
	return isOrphanWithout(tx, c, e, entity.ID{})
}

// isOrphanWithout reports whether e will be an orphan after the deletion of another entity.
func isOrphanWithout(tx *Tx, c *catalog.Collection, e *entity.Entity, deleted entity.ID) (bool, error) {
	src := rule.Source{Reader: tx.Batch, App: tx.App, Meter: &tx.Meter, Collection: tx.innerCollection}
	found, err := src.HasAncestor(&c.Settings, e, func(collection entity.CollectionID, id entity.ID) (bool, error) {
		if id == deleted && !id.IsZero() {
			return true, nil
		}
		return src.IsQueued(collection, id)
	})
	if errors.Is(err, rule.ErrTooManyAncestors) {
		return false, errTooManyAncestors
	}
	return found, txn.OverBudget(err)
}

// cascadeReaches reports whether match is true for c or for a collection that cascades from it,
// directly or indirectly.
func cascadeReaches(tx *Tx, c *catalog.Collection, match func(*catalog.Collection) (bool, error)) (bool, error) {
	list, seen := []*catalog.Collection{c}, map[string]bool{c.Name: true}
	for i := 0; i < len(list); i++ {
		if found, err := match(list[i]); found || err != nil {
			return found, err
		}
		err := eachReferrer(tx, list[i], func(source *catalog.Collection, r *model.Reference) error {
			if r.OnDelete == entity.Cascade && !seen[source.Name] {
				seen[source.Name] = true
				list = append(list, source)
			}
			return checkBudget(tx)
		})
		if err != nil {
			return false, err
		}
	}
	return false, nil
}

// checkStaysInCascade rejects a change of an orphan's cascading references if it has a restricting
// reference, or could save dependents that readers already treat as deleted.
func checkStaysInCascade(tx *Tx, c *catalog.Collection, old, e *entity.Entity) error {
	if len(c.Settings.Referrers) == 0 && !c.Settings.Model.HasAction(entity.Restrict) {
		return nil
	}
	if possible, err := mayHaveOrphans(tx, c); !possible {
		return err
	}
	var names []string
	for _, r := range c.Model().References {
		if r.OnDelete == entity.Cascade {
			names = append(names, r.Property)
		}
	}
	if moves, err := differ(tx, old, e, names); !moves || err != nil {
		return err
	}
	if orphan, err := isOrphan(tx, c, old); !orphan {
		return err
	}
	return command.Reject(fault.Conflict, "cannot move an entity that a cascade is deleting; move entities before you delete their target")
}

func errReferenced(source *catalog.Collection) error {
	return command.Reject(fault.EntityReferenced, "cannot delete an entity that collection %s refers to", source.Name)
}

// restrictWalk visits those descendants of a deleted entity that can lead to a restricting
// reference, or to the admin of a team.
type restrictWalk struct {
	tx       *Tx
	root     entity.ID
	limit    work.Units // value of the meter at which the walk fails
	queue    []descendant
	queued   map[entity.End]bool
	relevant map[entity.Referrer]bool       // results of leadsToRestrict
	children map[string]map[entity.Seq]bool // entities that cascade directly from root, by collection
	// lostAdmins counts the visited admins of each team. It is nil if teams may lose all admins.
	lostAdmins map[entity.ID]entity.Counter
}

type descendant struct {
	collection *catalog.Collection
	seq        entity.Seq
}

// maxListedDependents is the number of dependents of one entity that a [restrictWalk] can list.
const maxListedDependents = 100_000

// checkRestricted rejects the deletion of e if an entity that would remain has a restricting
// reference to e, or to an entity that its cascade would delete. If the caller is a user or guest,
// each team that would remain must also keep an admin.
func checkRestricted(tx *Tx, c *catalog.Collection, e *entity.Entity) error {
	w := restrictWalk{
		tx: tx, root: e.ID, limit: tx.Meter.Used + tx.Budget*3/4,
		queued:   map[entity.End]bool{{Collection: c.ID, Seq: e.Seq}: true},
		relevant: map[entity.Referrer]bool{}, children: map[string]map[entity.Seq]bool{},
	}
	a, err := appModel(tx)
	if err != nil {
		return err
	}
	if tx.caller.subjectToRules && a.Teams.Enabled() {
		w.lostAdmins = map[entity.ID]entity.Counter{}
	}
	err = w.visit(c, e)
	for i := 0; i < len(w.queue) && err == nil; i++ {
		var next entity.Entity
		next, err = w.read(w.queue[i])
		if err == nil {
			err = w.visit(w.queue[i].collection, &next)
		}
	}
	return err
}

// checkTeams rejects the command if deleting e leaves a team without an admin.
func (w *restrictWalk) checkTeams(c *catalog.Collection, e *entity.Entity) error {
	if w.lostAdmins == nil {
		return nil
	}
	roles, err := rolesOfDeleted(w.tx, c, e)
	for i := 0; i < len(roles) && err == nil; i++ {
		if roles[i].Role == entity.TeamAdmin && roles[i].Team != w.root {
			err = cmp.Or(w.checkLimit(c), w.loseAdmin(roles[i].Team))
		}
	}
	return err
}

// loseAdmin counts a deleted admin, unless the cascade also deletes the team.
func (w *restrictWalk) loseAdmin(id entity.ID) error {
	team, err := readReferenced(w.tx, groups, id)
	if err != nil || team == nil {
		return err
	}
	if deleted, err := isOrphanWithout(w.tx, team.collection, &team.Entity, w.root); deleted || err != nil {
		return err
	}
	admins, isTeam, err := tables.Teams.In(w.tx.App).Get(w.tx.Batch, id)
	if err != nil || !isTeam {
		return err
	}
	w.lostAdmins[id]++
	return checkRemainingAdmins(w.tx, admins-min(admins, w.lostAdmins[id]))
}

func errTooManyDependents(c *catalog.Collection) error {
	return command.Reject(fault.EntityReferenced, "entity has too many dependents to check for restricting references; first delete those in collection %s", c.Name)
}

// checkLimit must precede each read. Its rejection concerns one entity, so that it stops neither a
// bulk delete nor a task.
func (w *restrictWalk) checkLimit(c *catalog.Collection) error {
	if w.tx.Meter.Used > w.limit {
		return errTooManyDependents(c)
	}
	return checkBudget(w.tx)
}

func (w *restrictWalk) read(d descendant) (entity.Entity, error) {
	if err := w.checkLimit(d.collection); err != nil {
		return entity.Entity{}, err
	}
	e, _, err := entityAt(w.tx, nil, d.collection.ID, d.seq)
	return e, err
}

// dependents lists the entities of source whose reference r has the given target.
func (w *restrictWalk) dependents(source *catalog.Collection, r *model.Reference, target entity.ID) ([]entity.Seq, error) {
	if err := cmp.Or(checkBuilt(source, r), w.checkLimit(source)); err != nil {
		return nil, err
	}
	seqs, err := otherEntities(w.tx, source, r.Number, target[:], 0, maxListedDependents+1)
	if len(seqs) > maxListedDependents {
		return nil, errTooManyDependents(source)
	}
	return seqs, err
}

// visit checks the teams of one entity and the restricting references to it, and queues its
// children.
func (w *restrictWalk) visit(c *catalog.Collection, e *entity.Entity) error {
	if err := w.checkTeams(c, e); err != nil {
		return err
	}
	return eachReferrer(w.tx, c, func(source *catalog.Collection, r *model.Reference) error {
		if r.OnDelete == entity.Restrict {
			return w.checkDeleted(source, r, e.ID)
		}
		relevant, err := w.leadsToRestrict(source, r)
		if !relevant {
			return err
		}
		seqs, err := w.dependents(source, r, e.ID)
		for _, seq := range seqs {
			if end := (entity.End{Collection: source.ID, Seq: seq}); !w.queued[end] {
				w.queued[end] = true
				w.queue = append(w.queue, descendant{source, seq})
			}
		}
		return err
	})
}

// leadsToRestrict reports whether a restricting reference or a team can block a cascade that
// follows the reference via of collection c.
func (w *restrictWalk) leadsToRestrict(c *catalog.Collection, via *model.Reference) (bool, error) {
	key := entity.Referrer{Collection: c.Name, Number: via.Number}
	if relevant, known := w.relevant[key]; known || via.OnDelete != entity.Cascade {
		return relevant, nil
	}
	relevant, err := cascadeReaches(w.tx, c, func(target *catalog.Collection) (found bool, err error) {
		found = target.Name == users && w.lostAdmins != nil
		err = eachReferrer(w.tx, target, func(_ *catalog.Collection, r *model.Reference) error {
			found = found || r.OnDelete == entity.Restrict
			return nil
		})
		return found, err
	})
	w.relevant[key] = relevant
	return relevant, err
}

// checkDeleted rejects the command unless the cascade deletes each entity of source whose
// restricting reference r has the given target.
func (w *restrictWalk) checkDeleted(source *catalog.Collection, r *model.Reference, target entity.ID) error {
	seqs, err := w.dependents(source, r, target)
	if len(seqs) == 0 || err != nil {
		return err
	}
	children, err := w.childrenIn(source)
	if err != nil {
		return err
	}
	for _, seq := range slices.DeleteFunc(seqs, func(seq entity.Seq) bool { return children[seq] }) {
		e, err := w.read(descendant{source, seq})
		deleted := e.ID == w.root
		if err == nil && !deleted {
			deleted, err = isOrphanWithout(w.tx, source, &e, w.root)
		}
		switch {
		case command.RejectionCause(err) == errTooManyAncestors.Fault:
			return errTooManyDependents(source)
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
