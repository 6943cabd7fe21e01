package write

import (
	"math"

	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/access"
	"github.com/trellisdb/trellis/raftfsm/internal/blobs"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/constraints"
	"github.com/trellisdb/trellis/raftfsm/internal/edges"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/internal/verdicts"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// Delete deletes one stored entity with everything that belongs to it; see [Deleter.Delete].
func (w *Writer) Delete(p Policy, c *catalog.Collection, e *entity.Entity) error {
	return w.DeleteMany(p, func(deleter *Deleter) error { return deleter.Delete(c, e) })
}

// DeleteMany calls run, which deletes any number of entities. Unless run returns an error,
// DeleteMany then removes the edges and the feed entries of these entities, or starts a task that
// does.
func (w *Writer) DeleteMany(p Policy, run func(*Deleter) error) error {
	deleter := Deleter{writer: w, policy: p}
	if err := run(&deleter); err != nil {
		return err
	}
	return w.unlink(p, deleter.linked)
}

// Deleter deletes entities during a call of [Writer.DeleteMany].
type Deleter struct {
	writer *Writer
	policy Policy
	linked []entity.End // deleted entities that may have edges or feed entries
}

// Delete runs the checks of the policy and deletes a stored entity. If it returns a rejection, it
// has written nothing.
func (x *Deleter) Delete(c *catalog.Collection, e *entity.Entity) error {
	w := x.writer
	d := w.newDraft(x.policy, c, e)
	defer w.release(d)
	if err := x.Authorize(c, e); err != nil {
		return err
	}
	if err := w.checkDeletionHook(d); err != nil {
		return err
	}
	if err := w.constraints.CheckLastAdmin(c, e); err != nil {
		return err
	}
	cascades, err := w.checkRestrictions(d)
	if err != nil {
		return err
	}
	if err := w.tx.Budget.With(work.Deletion, func() error { return w.checkDeletionEffects(d) }); err != nil {
		return err
	}
	if edges.MayHaveLinks(c, e) {
		x.linked = append(x.linked, entity.End{Collection: c.ID, Seq: e.Seq})
	}
	return w.commitDeletion(d, cascades)
}

// Authorize is the first step of [Deleter.Delete]. It rejects the deletion unless the caller may
// read and delete the entity, and has the evidence that deleting an account needs.
func (x *Deleter) Authorize(c *catalog.Collection, e *entity.Entity) error {
	if x.policy.SkipAuthorization {
		return nil
	}
	if err := x.writer.rules.CheckDelete(c, e); err != nil {
		return err
	}
	_, err := x.writer.checkAccountEvent(x.policy, c, e, nil)
	return err
}

func (w *Writer) checkDeletionHook(d *Draft) error {
	if d.policy.Hook != HookRequired {
		return nil
	}
	_, err := w.verdicts.CheckHook(&verdicts.Write{Collection: d.collection, Former: d.old})
	return err
}

// checkRestrictions implements [Policy.Dependents]. It reports whether a cascade is needed.
func (w *Writer) checkRestrictions(d *Draft) (cascades bool, err error) {
	switch d.policy.Dependents {
	case DependentsChecked:
		return w.constraints.CheckDependents(d.collection, d.old)
	case DependentsCascaded:
		return w.constraints.MayHaveDependents(d.collection, d.old)
	default:
		return false, nil
	}
}

// checkDeletionEffects is like [Writer.checkEffects] for a deletion.
func (w *Writer) checkDeletionEffects(d *Draft) (err error) {
	if err := buildStoredEntries(&d.before, d.collection, d.old); err != nil {
		return err
	}
	if err := w.admitTrigger(d.policy, d.collection, d.old, nil); err != nil {
		return err
	}
	if err := w.planCopyEffects(d, nil); err != nil {
		return err
	}
	if err := w.tx.Charge(recordCost(d.old) + entriesCost(&d.before)); err != nil {
		return err
	}
	d.constraints, err = w.constraints.PlanDeletion(d.collection, constraints.Version{Entity: d.old, Entries: &d.before})
	return err
}

// entityDiskOverhead is a rough estimate of the disk space, in bytes, that an entity needs for its
// keys and index entries. It affects only the timing of compactions.
const entityDiskOverhead = 256

// commitDeletion lists the effects of a deletion, except for those of [Writer.unlink].
func (w *Writer) commitDeletion(d *Draft, cascades bool) error {
	tx := w.tx
	c := d.collection
	e := d.old
	if err := tx.Counters.AddEntities(c.App, c.Name, tx.Time, -1); err != nil {
		return err
	}
	w.constraints.ForgetTarget(e.ID)
	w.applyPlan(&d.constraints)
	if err := w.removeCounters(c, e.ID); err != nil {
		return err
	}
	if cascades {
		w.finder.NoteCascade(e.ID)
		var err error
		tx.Ledger.WaiveDerived(func() { err = w.QueueCascade(c, e.ID) })
		if err != nil {
			return err
		}
	}
	if err := w.edges.RemoveTeamData(c, e); err != nil {
		return err
	}
	if err := w.announce(d, e, nil); err != nil {
		return err
	}
	if d.policy.Dependents != DependentsKept {
		if err := w.edges.MarkDeletedActor(c, e); err != nil {
			return err
		}
		if err := w.edges.StartErasure(c, e); err != nil {
			return err
		}
	}
	tx.Key = keys.AppendEntity(tx.Key[:0], c.Partition, c.App, c.Storage, e.Seq)
	tx.Batch.Delete(tx.Key)
	tx.Batch.NoteDeletedEntity(c.App, len(e.JSON)+entityDiskOverhead)
	w.replaceEntries(c, e.Seq, &d.before, &noEntries)
	c.LeaveGeneration(e.Generation)
	c.Deleted()
	if err := w.removeBlob(e); err != nil {
		return err
	}
	if c.Name == txn.Users && c.App != entity.Management {
		if err := blobs.DeleteUploadsOf(tx, e.ID); err != nil {
			return err
		}
	}
	w.countUsage(c, e, nil)
	return w.removeAccessData(d)
}

// removeCounters deletes the counters of the sequences that are numbered per a deleted entity.
func (w *Writer) removeCounters(c *catalog.Collection, id entity.ID) error {
	return w.finder.EachReferrer(c, func(source *catalog.Collection, r *model.Reference) error {
		for _, s := range source.Model().Sequences {
			if s.Per == r.Property {
				constraints.Counters(source, s.Number).Delete(w.tx.Batch, id)
			}
		}
		return nil
	})
}

// QueueCascade adds a deleted entity to the cascade queue, and makes sure that the queue's task
// runs.
func (w *Writer) QueueCascade(c *catalog.Collection, id entity.ID) error {
	tx := w.tx
	queue := tables.Cascades.In(tx.App).Of(c.ID)
	queued, err := queue.Has(tx.Batch, id)
	if err != nil {
		return err
	}
	app, err := w.finder.AppModel()
	if err != nil {
		return err
	}
	wasEmpty := app.Queued == 0
	queue.Put(tx.Batch, id, entity.CascadePosition{Depth: tx.Calls.Cause.Depth})
	if !queued {
		app.Queued++
		tables.AppModel.In(tx.App).Put(tx.Batch, app)
	}
	task := entity.Task{ID: entity.CascadeTask(c.App), Kind: entity.TaskCascade, App: c.App, Priority: entity.Normal}
	current, known, err := tables.Tasks.Get(tx.Batch, task.ID)
	if err != nil {
		return err
	}
	// The task finishes only after it has seen an empty queue. Restarting it in that case rejects its
	// final step. Restarting it for every deletion could starve it.
	if known && current.State == entity.TaskReady && !wasEmpty {
		return nil
	}
	return tx.RestartTask(&task)
}

// removeAccessData implements [Policy.AccessData].
func (w *Writer) removeAccessData(d *Draft) error {
	c, e := d.collection, d.old
	mode := d.policy.AccessData
	if mode == AccessDataRemoved {
		return access.RemoveAll(w.tx, c, e.ID)
	}
	if mode == AccessDataKept || !txn.HasPermissions(c.Name) {
		return nil
	}
	if err := access.RemoveAll(w.tx, c, e.ID); err != nil {
		return err
	}
	if c.Name != txn.Groups || !e.HasOut {
		return nil
	}
	cascade := entity.CascadeTask(c.App)
	return w.tx.RestartTask(&entity.Task{
		ID:       entity.HashID([]byte(entity.TaskClear), cascade[:]),
		Kind:     entity.TaskClear,
		App:      c.App,
		Priority: entity.Normal,
		Body:     entity.AppendWalk(nil, &entity.Walk{Collection: txn.Roles, Next: 1, Until: math.MaxUint64, Generation: entity.WalkOrphans}),
	})
}

// unlink removes the edges and the feed entries of entities that the command has deleted under
// policy p. It starts a task for those that exceed the command's quota.
func (w *Writer) unlink(p Policy, ends []entity.End) error {
	if len(ends) == 0 {
		return nil
	}
	tx := w.tx
	quota := new(edges.CleanupQuota())
	if w.batch != nil {
		quota = &w.batch.cleanup
	}
	setActor := func(c *catalog.Collection, activity *entity.Entity, actor string) (done bool, err error) {
		d, err := w.prepareActor(Cascade.within(p), c, activity, actor)
		if command.RejectionCause(err) != nil {
			return false, nil // An activity must not prevent a deletion, so the task repeats the write.
		}
		if err != nil {
			return false, err
		}
		_, err = w.Commit(d)
		return true, err
	}
	erase := func(run func(*Deleter) error) (done bool, err error) {
		err = w.erase(Cascade.within(p), work.Optional, run)
		if command.RejectionCause(err) != nil {
			return false, nil // The task repeats the deletion.
		}
		return true, err
	}
	var left []entity.End
	err := tx.Budget.With(work.Optional, func() (err error) {
		left, err = w.edges.DropDeleted(ends, quota, cleanupWriters(setActor, erase))
		return err
	})
	if err != nil {
		return err
	}
	if len(left) == 0 {
		return nil
	}
	return tx.PutTask(&entity.Task{
		ID:       entity.EdgeTaskID(entity.TaskDropEdges, tx.App, left[0], 0),
		Kind:     entity.TaskDropEdges,
		App:      tx.App,
		Priority: entity.Normal,
		State:    entity.TaskReady,
		Created:  tx.Time,
		Body:     command.AppendEnds(nil, left),
	})
}

// ContinueUnlink does a step of the task that [Writer.DeleteMany] has started for deleted entities.
// It removes at most limit edges and feed entries.
func (w *Writer) ContinueUnlink(ends []entity.End, limit int) error {
	quota := edges.CleanupQuota()
	quota.Edges = min(quota.Edges, limit)
	setActor := func(c *catalog.Collection, activity *entity.Entity, actor string) (done bool, err error) {
		return true, w.tx.Budget.With(work.Rewrite, func() error {
			d, err := w.prepareActor(Cascade, c, activity, actor)
			if err != nil {
				return err
			}
			_, err = w.Commit(d)
			return err
		})
	}
	erase := func(run func(*Deleter) error) (done bool, err error) {
		return true, w.erase(Cascade, work.FirstDependent, run)
	}
	return w.tx.Budget.With(work.Optional, func() error {
		_, err := w.edges.DropDeleted(ends, &quota, cleanupWriters(setActor, erase))
		return err
	})
}

// cleanupWriters returns the writers that run each deletion through erase.
func cleanupWriters(setActor edges.ActorWriter, erase func(run func(*Deleter) error) (done bool, err error)) edges.Writers {
	return edges.Writers{
		SetActor: setActor,
		DeleteReceipt: func(c *catalog.Collection, e *entity.Entity) (bool, error) {
			return erase(func(x *Deleter) error { return x.Delete(c, e) })
		},
		DeleteDevice: func(c *catalog.Collection, e *entity.Entity, user entity.End, userID entity.ID) (bool, error) {
			return erase(func(x *Deleter) error { return x.deleteDevice(c, e, user, userID) })
		},
		OwnsDevice: func(c *catalog.Collection, e *entity.Entity, user entity.End, userID entity.ID) (owns, done bool, err error) {
			done, err = erase(func(x *Deleter) (err error) {
				owns, err = x.writer.rules.AllowsErasure(user, userID, c, e)
				return err
			})
			return owns, done, err
		},
	}
}

// deleteDevice deletes a device if its deleted user could have updated and deleted it. A link does
// not prove ownership.
func (x *Deleter) deleteDevice(c *catalog.Collection, e *entity.Entity, user entity.End, userID entity.ID) error {
	allowed, err := x.writer.rules.AllowsErasure(user, userID, c, e)
	if err != nil || !allowed {
		return err
	}
	return x.Delete(c, e)
}

// erase calls run, which deletes a device or a receipt of a deleted user, under an allowance. It
// keeps an entity that a reference restricts, because the user's deletion has not checked those.
func (w *Writer) erase(p Policy, allowance work.Allowance, run func(*Deleter) error) error {
	p.Dependents = DependentsChecked
	err := w.DeleteMany(p, func(deleter *Deleter) error {
		return w.tx.Budget.With(allowance, func() error { return run(deleter) })
	})
	if constraints.IsRestricted(err) {
		return nil
	}
	return err
}

// prepareActor prepares the update that stores the JSON object actor in an activity.
func (w *Writer) prepareActor(p Policy, c *catalog.Collection, activity *entity.Entity, actor string) (*Draft, error) {
	c.DiscardProvisional()
	return w.PrepareUpdate(p, c, nil, activity, []byte(`{"actor":`+actor+`}`))
}
