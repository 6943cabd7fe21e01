package tasks

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// DropCollection returns the task kind that deletes the entities of a dropped collection, then its
// unfinished uploads, and then its settings. Progress is measured in deleted entities.
func DropCollection() Kind { return walkKind(entity.TaskDropCollection, dropCollection) }

func dropCollection(ctx context.Context, job *Job, view *storage.View, c *storage.Collection, w *entity.Walk) (s Step, err error) {
	found, err := advance(ctx, view, job, c.ID, w, func(*entity.Entity) (bool, error) { return true, nil })
	if err != nil {
		return Step{}, err
	}
	if len(found.seqs) == 0 {
		return finishDrop(job, view, w)
	}
	s = job.Keep()
	s.Done += uint64(len(found.seqs))
	s.Body = entity.AppendWalk(nil, w)
	s.Effect = command.ClearStep{Collection: w.Collection, Seqs: found.seqs}
	return s, nil
}

// finishDrop deletes the next unfinished upload of a dropped collection, which would create that
// collection again. If there is none, it deletes the collection's settings.
func finishDrop(job *Job, view *storage.View, w *entity.Walk) (Step, error) {
	step := job.Keep()
	done := true
	scanned := 0
	from := entity.UploadPosition{Expires: uint64(w.Time)} // #nosec G115 -- not negative
	err := tables.Scan(view, tables.UploadOrder.In(job.Task.App), from, func(p entity.UploadPosition, _ struct{}) (bool, error) {
		u, _, err := tables.Uploads.In(job.Task.App).Get(view.Transient(), p.ID)
		if err != nil {
			return false, err
		}
		if u.Collection == w.Collection && tables.UploadState(&u) == tables.UploadUnfinished {
			step.Effect = command.DeleteUpload{ID: p.ID}
		}
		scanned++
		w.Time = u.Expires
		done = step.Effect == nil && (scanned < walkScanLimit || p.Expires == from.Expires)
		return done, nil
	})
	if err != nil {
		return Step{}, err
	}
	if done {
		return Step{Finish: true, Effect: command.FinishDrop{Collection: w.Collection}}, nil
	}
	step.Body = entity.AppendWalk(nil, w)
	return step, nil
}

// Limits on one step of a cascade.
const (
	cascadeDependents = 500 // maximum number of dependents
	cascadeEntries    = 100 // maximum number of deleted entities
	// cascadeRetryDelay is the delay after a step in which all entries were waiting for a reference
	// to be built.
	cascadeRetryDelay = time.Second
)

// Cascade returns the task kind that deletes or clears the dependents of deleted entities. An
// application has at most one such task. It serves the entries of the cascade queue round-robin, so
// that an entity with many dependents does not delay the others. The task body is the key of the
// entry that was served last.
func Cascade() Kind { return Kind{Name: entity.TaskCascade, Run: cascade} }

func cascade(ctx context.Context, job *Job) (s Step, err error) {
	view, err := job.View()
	if err != nil {
		return Step{}, err
	}
	defer func() { err = errors.Join(err, view.Close()) }()
	entries, err := nextQueued(view, job.Task.App, job.Task.Body, job.BatchSize(cascadeEntries))
	if err != nil {
		return Step{Finish: true}, err
	}
	if len(entries) == 0 {
		return Step{Finish: true}, nil
	}
	planner := cascadePlanner{view: view, app: job.Task.App, references: map[entity.CollectionID][]cascadeReference{}}
	var op command.Cascade
	s = job.Keep()
	for i := range entries {
		if err := ctx.Err(); err != nil {
			return Step{}, err
		}
		part, ok, err := planner.part(&entries[i], max(1, job.BatchSize(cascadeDependents)/len(entries)))
		if err != nil {
			return Step{}, err
		}
		if ok {
			op.Parts = append(op.Parts, part)
			s.Done += uint64(len(part.Seqs))
		}
	}
	s.Body = entries[len(entries)-1].key
	if len(op.Parts) == 0 {
		s.NotBefore = job.Now.Add(cascadeRetryDelay)
		return s, nil
	}
	s.Effect = op
	return s, nil
}

// queuedEntity is an entry of the cascade queue.
type queuedEntity struct {
	key        []byte
	collection entity.CollectionID
	id         entity.ID
	position   entity.CascadePosition
}

// nextQueued returns at most limit entries of the cascade queue that follow the given key. If there
// are none, it starts again with the first entry.
func nextQueued(v *storage.View, app entity.AppID, after []byte, limit int) (entries []queuedEntity, err error) {
	lower, upper := tables.Cascades.In(app).Range(v.Partition())
	resumed := bytes.HasPrefix(after, lower)
	if resumed {
		lower = append(bytes.Clone(after), 0)
	}
	err = v.While(lower, upper, func(key, value []byte) (bool, error) {
		collection, id, position, err := tables.DecodeGrouped(tables.Cascades.In(app), key, value)
		entries = append(entries, queuedEntity{key: bytes.Clone(key), collection: collection, id: id, position: position})
		return len(entries) < limit, err
	})
	if err != nil {
		return entries, err
	}
	if len(entries) == 0 && resumed {
		return nextQueued(v, app, nil, limit)
	}
	return entries, nil
}

// cascadeReference is a reference whose dependents a cascade deletes or clears.
type cascadeReference struct {
	entity.Referrer
	source   entity.CollectionID
	building bool
	// restricts is true if dependents can remain, so that they must be visited only once.
	restricts bool
}

// cascadePlanner finds the dependents of deleted entities.
type cascadePlanner struct {
	view       *storage.View
	app        entity.AppID
	references map[entity.CollectionID][]cascadeReference // cache, by target collection
}

// part returns the next operation for a queue entry, with at most limit dependents. It returns
// false if the entry must wait until a reference has been built.
func (p *cascadePlanner) part(entry *queuedEntity, limit int) (part command.CascadePart, ok bool, err error) {
	part = command.CascadePart{Collection: entry.collection, Deleted: entry.id}
	references, err := p.referencesTo(entry.collection)
	if err != nil {
		return part, false, err
	}
	// Resume after the last dependent, and scan from the start only to confirm that none is left.
	resume := max(0, slices.IndexFunc(references, func(r cascadeReference) bool { return r.Referrer == entry.position.Referrer }))
	for i, r := range slices.Concat(references[resume:], references) {
		var from entity.Seq
		if i == 0 && r.Referrer == entry.position.Referrer {
			from = entry.position.Seq
		}
		if r.restricts && (from == 1 || i >= len(references)-resume) {
			continue
		}
		if r.restricts && from > 0 {
			from--
		}
		part.Seqs, err = storage.Constrained(p.view, p.app, r.source, r.Number, entry.id[:], from, limit)
		if err != nil || len(part.Seqs) > 0 {
			part.Referrer = r.Referrer
			return part, true, err
		}
	}
	return part, !slices.ContainsFunc(references, func(r cascadeReference) bool { return r.building }), nil
}

func (p *cascadePlanner) referencesTo(target entity.CollectionID) (list []cascadeReference, err error) {
	if list, ok := p.references[target]; ok {
		return list, nil
	}
	settings, err := storage.ReadSettings(p.view, p.app, target)
	if err != nil {
		return nil, err
	}
	for _, referrer := range settings.Referrers {
		source, _, err := storage.ReadCollectionID(p.view, p.app, referrer.Collection)
		if err != nil {
			return nil, err
		}
		s, err := storage.ReadSettings(p.view, p.app, source)
		if err != nil {
			return nil, err
		}
		if r := model.Compile(&s).Reference(referrer.Number); r != nil {
			list = append(list, cascadeReference{Referrer: referrer, source: source, building: s.Building(r.Number), restricts: r.OnDelete == entity.Restrict})
		}
	}
	p.references[target] = list
	return list, nil
}
