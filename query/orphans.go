package query

import (
	"iter"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// An aggregate with [Request.HideOrphans] can exclude orphans in two ways. It can test the
// ancestors of each candidate, or it can list the orphans from the cascade queue and then use the
// ordinary plans to aggregate all other entities. It advances both, so the smaller set determines
// its cost.

const (
	orphanListDelay = 32 // number of candidates after which an aggregate starts to list orphans
	orphanListKeys  = 2  // number of keys that it then examines for each candidate
	orphanSize      = 32 // memory for one listed orphan, including its copies, in bytes
)

// orphanList holds all orphans of a request's collection. As an error, it makes [Engine.run]
// restart the search without them.
type orphanList struct {
	seqs     []entity.Seq
	examined int // number of keys that the abandoned search has examined
}

func (*orphanList) Error() string { return "query restarted because its orphans are known" }

// cascadeEdge is a cascading reference of a collection.
type cascadeEdge struct {
	source entity.CollectionID
	number uint32 // number of the reference's constraint
}

// orphanLister follows the cascading references from the queued entities to one collection.
type orphanLister struct {
	search  *search // pays for the memory; may be nil
	app     entity.AppID
	from    entity.CollectionID
	view    *storage.View
	edges   map[entity.CollectionID][]cascadeEdge // by target collection
	targets []entity.CollectionID                 // keys of edges
	found   map[entity.CollectionID]*seqSet
	pending []entity.End // orphans whose dependents have not been listed

	yield    func(keys int) bool // reports examined keys, and returns false to stop the lister
	complete bool
}

func newOrphanLister(s *search, v *storage.View, app entity.AppID, from entity.CollectionID) *orphanLister {
	return &orphanLister{
		search: s, app: app, from: from, view: v.Streaming(),
		edges: map[entity.CollectionID][]cascadeEdge{}, found: map[entity.CollectionID]*seqSet{},
	}
}

// maxOrphanKeys is the number of keys that [orphanLister.listAll] examines at most.
const maxOrphanKeys = 50_000

// listAll returns all orphans, in order to decide on an entity that has too many ancestors to
// check. It returns a Conflict error if the orphans are also too many.
func (l *orphanLister) listAll() (*seqSet, error) {
	examined := 0
	l.yield = func(keys int) bool {
		examined += keys
		return examined <= maxOrphanKeys && (l.search == nil || l.search.err == nil)
	}
	if err := l.run(); err != nil {
		return nil, err
	}
	if !l.complete {
		return nil, fault.New(fault.Conflict, "entity depends on too many others through cascading references to be checked during a large deletion; retry later")
	}
	return l.found[l.from], nil
}

// listOrphans returns a function that the search must call for each of its candidates. That
// function fails the search with an [orphanList] as soon as the list is complete. The search must
// also call stop.
func (s *search) listOrphans() (advance, stop func()) {
	l := newOrphanLister(s, s.view, s.req.App, s.req.From.ID)
	next, stop := iter.Pull(func(yield func(int) bool) {
		l.yield = yield
		s.fail(l.run())
	})
	credit := -orphanListDelay * orphanListKeys
	return func() {
		credit += orphanListKeys
		for credit > 0 && s.err == nil {
			examined, more := next()
			if !more {
				l.restartSearch()
				return
			}
			credit -= examined
			s.fail(s.meter.add(examined)) // The meter can switch plans, so the lister must not call it.
		}
	}, stop
}

// restartSearch fails the search with the list, if that is complete.
func (l *orphanLister) restartSearch() {
	s := l.search
	if !l.complete || s.err != nil {
		return
	}
	orphans := l.found[l.from]
	if !s.fail(s.meter.retain(orphanSize * orphans.size)) {
		s.fail(&orphanList{seqs: slices.Collect(orphans.all), examined: s.meter.examined})
	}
}

// run lists the orphans. It sets l.complete unless it is stopped, or a reference has no index yet.
func (l *orphanLister) run() error {
	indexed, err := l.loadEdges()
	if err != nil {
		return err
	}
	if !indexed {
		return nil
	}
	more := true
	for _, target := range l.targets {
		queue := tables.Cascades.In(l.app).Of(target)
		err := tables.Scan(l.view, queue, entity.ID{}, func(id entity.ID, _ entity.CascadePosition) (_ bool, err error) {
			more, err = l.addDescendants(target, id)
			return more, err
		})
		if err != nil {
			return err
		}
		if !more {
			return nil
		}
	}
	l.complete = true
	return nil
}

// loadEdges finds the references through which a cascade can reach the lister's collection. It
// reports whether all of their indexes are built.
func (l *orphanLister) loadEdges() (indexed bool, err error) {
	app, from := l.app, l.from
	src := rule.ViewSource(l.view, app)
	l.found[from] = l.search.newSeqSet()
	sources := []entity.CollectionID{from}
	for i := 0; i < len(sources); i++ {
		settings, _, err := storage.SharedSettings(l.view, app, sources[i])
		if err != nil {
			return false, err
		}
		for _, r := range model.Compile(settings).References {
			if r.OnDelete != entity.Cascade {
				continue
			}
			if settings.Building(r.Number) {
				return false, nil
			}
			target, targetSettings, err := src.Collection(r.Collection)
			if err != nil {
				return false, err
			}
			if targetSettings == nil {
				continue
			}
			if l.edges[target] == nil {
				l.targets = append(l.targets, target)
			}
			l.edges[target] = append(l.edges[target], cascadeEdge{source: sources[i], number: r.Number})
			if l.found[target] == nil {
				l.found[target] = l.search.newSeqSet()
				sources = append(sources, target)
			}
		}
	}
	return true, nil
}

// addDescendants adds the direct and indirect dependents of an entity. It returns false if the
// lister has been stopped.
func (l *orphanLister) addDescendants(c entity.CollectionID, id entity.ID) (more bool, err error) {
	for {
		more, err = l.addDependents(c, id)
		if err != nil {
			return more, err
		}
		if !more || len(l.pending) == 0 {
			return more, nil
		}
		last := len(l.pending) - 1
		at := l.pending[last]
		l.pending = l.pending[:last]
		e, _, err := storage.ReadEntity(l.view, l.app, at.Collection, at.Seq)
		if err != nil {
			return false, err
		}
		c, id = at.Collection, e.ID
		if !l.yield(1 + sizeKeys(len(e.JSON))) {
			return false, nil
		}
	}
}

// addDependents is like [orphanLister.addDescendants] for the direct dependents.
func (l *orphanLister) addDependents(c entity.CollectionID, id entity.ID) (more bool, err error) {
	app := l.app
	for _, edge := range l.edges[c] {
		storageID, err := l.view.StorageOf(app, edge.source)
		if err != nil {
			return false, err
		}
		more = true
		lower, upper := keys.ConstraintRange(l.view.Partition(), app, storageID, edge.number, id[:])
		err = l.view.While(lower, upper, func(key, _ []byte) (bool, error) {
			l.add(entity.End{Collection: edge.source, Seq: keys.Tail(key)})
			more = l.yield(1)
			return more, nil
		})
		if err != nil {
			return false, err
		}
		if !more || !l.yield(1) {
			return false, nil
		}
	}
	return true, nil
}

func (l *orphanLister) add(orphan entity.End) {
	set := l.found[orphan.Collection]
	if set.has(orphan.Seq) {
		return
	}
	set.add(orphan.Seq)
	if l.edges[orphan.Collection] != nil {
		set.retain(orphanSize)
		l.pending = append(l.pending, orphan)
	}
}
