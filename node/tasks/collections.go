package tasks

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// These constants limit one step of a task that iterates over the entities of a collection.
const (
	walkBatchSize  = 256       // maximum number of entities modified per step
	walkBatchBytes = 256 << 10 // maximum total JSON size of the entities modified per step; a larger entity gets its own step
	walkScanLimit  = 20_000    // maximum number of entities scanned per step
)

// Reindex returns the task kind that reindexes a collection's entities. It processes the entities
// that were indexed under older settings than those in effect when the task was created. Progress
// is measured in reindexed entities.
func Reindex() Kind { return walkKind(entity.TaskReindex, reindex) }

// ClearCollection returns the task kind that clears a collection. It deletes the entities that
// existed when the task was created and were last modified before the task's cutoff time. Clearing
// the groups collection also deletes the roles scoped to the deleted groups. Progress is measured
// in scanned entities. The task fails if references keep it from deleting all of them.
func ClearCollection() Kind { return walkKind(entity.TaskClear, clearCollection) }

func reindex(ctx context.Context, job *Job, view *storage.View, c *storage.Collection, w *entity.Walk) (s Step, err error) {
	settings, err := storage.ReadSettings(view, job.Task.App, c.ID)
	if err != nil {
		return Step{}, err
	}
	var found walkResult
	if len(settings.Older) > 0 {
		found, err = advance(ctx, view, job, c.ID, w, func(e *entity.Entity) (bool, error) {
			return e.Generation < w.Generation && e.Modified >= w.Time, nil
		})
		if err != nil {
			return Step{}, err
		}
	}
	if len(found.seqs) == 0 && (found.end || len(settings.Older) == 0) {
		return Step{Finish: true}, checkReindexed(c, w)
	}
	s = job.Keep()
	s.Done += uint64(len(found.seqs))
	s.Body = entity.AppendWalk(nil, w)
	if len(found.seqs) > 0 {
		s.Effect = command.ReindexStep{Collection: w.Collection, Seqs: found.seqs}
	}
	return s, nil
}

// checkReindexed returns a permanent error if some entities could not be reindexed, either because
// they are malformed or because indexing them with the new settings exceeds the work limit.
func checkReindexed(c *storage.Collection, w *entity.Walk) error {
	if w.Time != 0 {
		return nil // A reindex with a time filter is not expected to cover all entities.
	}
	for _, o := range c.Older {
		if o.Generation < w.Generation {
			return Permanent(fault.New(fault.Uncaught, "%d entities in collection %s are malformed or too large to index; shrink or delete them", o.Count, c.Name))
		}
	}
	return nil
}

func clearCollection(ctx context.Context, job *Job, view *storage.View, c *storage.Collection, w *entity.Walk) (s Step, err error) {
	match := func(e *entity.Entity) (bool, error) { return w.Time == 0 || e.Modified < w.Time, nil }
	before := w.Time
	if w.Orphans() {
		before, match = 0, func(e *entity.Entity) (bool, error) { return isOrphanedRole(view, job.Task.App, e) }
	}
	if w.IsRepeated() && job.Task.LastError != "" { // The references may have changed since the failure.
		w.Next = w.Until
		w.Previous = math.MaxUint64
		w.Found = 0
	}
	found, err := advance(ctx, view, job, c.ID, w, match)
	if err != nil {
		return Step{}, err
	}
	s = job.Keep()
	if w.IsRepeated() {
		if w.Found == 0 && len(found.seqs) > 0 {
			idle := Step{Idle: true, NotBefore: job.Now.Add(time.Second)}
			waits, err := awaitsReferrers(view, job.Task.App, c.Name)
			if err != nil {
				return idle, err
			}
			if waits {
				return idle, nil
			}
		}
		w.Found += uint64(len(found.seqs))
	} else if !w.Orphans() {
		s.Done += found.scanned
	}
	if len(found.seqs) > 0 {
		s.Effect = command.ClearStep{Collection: w.Collection, Seqs: found.seqs, Before: before}
	}
	if found.end {
		s.Finish, err = endClearPass(ctx, job, view, w)
	}
	s.Body = entity.AppendWalk(nil, w)
	return s, err
}

// endClearPass reports whether the task is finished, and otherwise resets w for the next pass.
func endClearPass(ctx context.Context, job *Job, view *storage.View, w *entity.Walk) (finished bool, err error) {
	settings, _, err := storage.SettingsByName(view, job.Task.App, w.Collection)
	switch {
	case err != nil:
		return false, err
	case !w.IsRepeated() && len(settings.Referrers) > 0:
		w.Next, w.Previous = w.Until, math.MaxUint64
	case w.Found == 0 && w.Collection == groupsName:
		return startOrphanWalk(view, job.Task.App, w)
	case w.Found == 0:
		return true, nil
	case w.Found < w.Previous:
		w.Next = w.Until
		w.Previous = w.Found
		w.Found = 0
	default:
		if w.Collection == groupsName {
			if err := job.Propose(ctx, job.Task.App, command.ClearOrphanedRoles(entity.NewID())); err != nil {
				return false, err
			}
		}
		return false, Permanent(fault.New(fault.EntityReferenced,
			"%d entities remain in collection %s because other entities refer to them; remove those references and clear it again", w.Found, w.Collection))
	}
	return false, nil
}

// awaitsReferrers reports whether another task may still delete entities that refer to a
// collection. Tasks whose collections refer to each other wait only for each other's first pass.
func awaitsReferrers(view *storage.View, app entity.AppID, collection string) (bool, error) {
	cascade, cascading, err := tables.Tasks.Get(view, entity.CascadeTask(app))
	if err != nil {
		return true, err
	}
	if cascading && cascade.State == entity.TaskReady {
		return true, nil
	}
	referrers, err := withReferrers(view, app, collection)
	if err != nil {
		return false, err
	}
	clears, err := storage.TasksOfKind(view, app, entity.TaskClear)
	for i := range clears {
		other, malformed := entity.DecodeWalk(clears[i].Body)
		if malformed != nil || clears[i].State != entity.TaskReady || !slices.Contains(referrers[1:], other.Collection) {
			continue
		}
		theirs, err := withReferrers(view, app, other.Collection)
		if err != nil {
			return true, err
		}
		if !other.IsRepeated() || !slices.Contains(theirs, collection) {
			return true, nil
		}
	}
	return false, err
}

// withReferrers returns a collection, followed by those that refer to it directly or indirectly.
func withReferrers(view *storage.View, app entity.AppID, collection string) ([]string, error) {
	names := []string{collection}
	for i := 0; i < len(names); i++ {
		settings, _, err := storage.SettingsByName(view.Transient(), app, names[i])
		if err != nil {
			return nil, err
		}
		for _, r := range settings.Referrers {
			if !slices.Contains(names, r.Collection) {
				names = append(names, r.Collection)
			}
		}
	}
	return names, nil
}

// Names of the groups and roles collections. A role that is scoped to a group is deleted with the
// group.
const groupsName, rolesName = "groups", "roles"

// startOrphanWalk resets w to the start of the roles collection, so that the task can remove the
// roles of deleted groups. It returns true, and leaves w unchanged, if the application has no roles
// collection and therefore no roles to remove.
func startOrphanWalk(view *storage.View, app entity.AppID, w *entity.Walk) (none bool, err error) {
	roles, ok, err := storage.ReadCollection(view, app, rolesName)
	if err != nil {
		return true, err
	}
	if !ok {
		return true, nil
	}
	*w = entity.Walk{Collection: rolesName, Next: 1, Until: max(roles.NextSeq, 1), Generation: entity.WalkOrphans}
	return false, nil
}

// isOrphanedRole reports whether e is a role scoped to a group that no longer exists. The result
// cannot become stale, because a deleted group cannot gain roles.
func isOrphanedRole(view *storage.View, app entity.AppID, e *entity.Entity) (bool, error) {
	name, _ := jsontext.FindText(e.JSON, "name")
	id, _, scoped := strings.Cut(name, ":")
	group, isID := entity.ParseID(id)
	if !scoped || !isID {
		return false, nil
	}
	groups, ok, err := storage.ReadCollectionID(view, app, groupsName)
	if err != nil {
		return false, err
	}
	if !ok {
		return false, nil
	}
	_, exists, err := storage.ReadEntityByID(view, app, groups, group)
	return !exists, err
}

// walkKind returns a task kind that iterates over a collection. Each step receives a view of the
// partition, the collection and the position that the task body records. The task finishes if the
// collection does not exist.
func walkKind(name string, step func(context.Context, *Job, *storage.View, *storage.Collection, *entity.Walk) (Step, error)) Kind {
	return Kind{Name: name, Run: func(ctx context.Context, job *Job) (_ Step, err error) {
		w, err := entity.DecodeWalk(job.Task.Body)
		if err != nil {
			return Step{}, Permanent(fmt.Errorf("decode body of task %s: %w", job.Task.ID, err))
		}
		view, err := job.View()
		if err != nil {
			return Step{}, err
		}
		defer func() { err = errors.Join(err, view.Close()) }()
		c, ok, err := storage.ReadCollection(view, job.Task.App, w.Collection)
		if err != nil {
			return Step{Finish: true}, err
		}
		if !ok {
			return Step{Finish: true}, nil
		}
		return step(ctx, job, view, &c, &w)
	}}
}

// walkResult is the result of one step of a collection walk.
type walkResult struct {
	seqs    []entity.Seq // sequence numbers of the matching entities
	scanned uint64
	end     bool // whether the walk is complete
}

// advance scans the next batch of entities in a collection, and moves w past them. It returns the
// entities for which match returns true.
func advance(ctx context.Context, view *storage.View, job *Job, c entity.CollectionID, w *entity.Walk, match func(e *entity.Entity) (bool, error)) (found walkResult, err error) {
	after, before := max(w.Next, 1)-1, entity.Seq(0)
	first, next := (*storage.Iterator).Last, (*storage.Iterator).Prev
	if w.IsRepeated() {
		after, before = 0, w.Next
		first, next = (*storage.Iterator).First, (*storage.Iterator).Next
	}
	it, err := storage.ScanEntities(view, job.Task.App, c, after, before)
	if err != nil {
		return found, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	size := 0
	for ok := first(it); ok; ok = next(it) {
		if found.scanned%1024 == 0 && ctx.Err() != nil {
			return found, ctx.Err()
		}
		_, seq, valid := keys.DecodeEntity(it.Key())
		e, err := entity.DecodeRecord(it.Value())
		if err != nil || !valid {
			return found, fault.New(fault.Corrupt, "partition %d: malformed entity at key %x", view.Partition(), it.Key())
		}
		if seq >= w.Until {
			break
		}
		matched, err := match(&e)
		if err != nil {
			return found, err
		}
		if matched {
			size += len(e.JSON)
			if len(found.seqs) > 0 && size > walkBatchBytes {
				return found, nil
			}
			found.seqs = append(found.seqs, seq)
		}
		found.scanned++
		w.Next = seq + 1
		if w.IsRepeated() {
			w.Next = seq
		}
		if len(found.seqs) == job.BatchSize(walkBatchSize) || found.scanned == walkScanLimit {
			return found, nil
		}
	}
	found.end = it.Err() == nil
	return found, it.Err()
}
