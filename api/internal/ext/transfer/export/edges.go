package export

import (
	"cmp"
	"container/heap"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/transfer"
)

// edge is an edge that is waiting to be exported.
type edge struct {
	eseq           entity.Seq
	source, target entity.End
	verb           entity.VerbID
}

// edgeHeap is a max-heap of edges, ordered by sequence number. Keeping the newest edge on top makes
// it cheap to discard that edge and retain only the oldest ones.
type edgeHeap []edge

func (o edgeHeap) Len() int           { return len(o) }
func (o edgeHeap) Less(i, j int) bool { return o[i].eseq > o[j].eseq }
func (o edgeHeap) Swap(i, j int)      { o[i], o[j] = o[j], o[i] }

// Push implements heap.Interface.
func (o *edgeHeap) Push(x any) { *o = append(*o, x.(edge)) }

// Pop implements heap.Interface.
func (o *edgeHeap) Pop() any {
	last := (*o)[len(*o)-1]
	*o = (*o)[:len(*o)-1]
	return last
}

// edges writes all edges in sequence number order. Because edges are not stored in that order, it
// scans them repeatedly. Each scan selects as many of the oldest unwritten edges as the memory
// limit allows.
func (e *exporter) edges() (err error) {
	var verbs map[entity.VerbID]string
	ids := e.entityIDs()
	var last entity.Seq
	for more := true; more; {
		var next []edge
		if next, more, err = e.oldestEdges(last); err != nil {
			return err
		}
		for i := range next {
			if err := e.checkAborted(); err != nil {
				return err
			}
			if _, loaded := verbs[next[i].verb]; !loaded {
				if verbs, err = e.verbsOf(next[i:]); err != nil {
					return err
				}
			}
			if err := e.edge(ids, verbs, &next[i]); err != nil {
				return err
			}
			last = next[i].eseq
		}
	}
	return e.writer.Err()
}

// maxVerbs is the maximum number of verb names that an export holds at a time.
const maxVerbs = 10_000

// verbsOf returns the names of the first maxVerbs distinct verbs of the edges.
func (e *exporter) verbsOf(edges []edge) (map[entity.VerbID]string, error) {
	wanted := map[entity.VerbID]bool{}
	for i := 0; i < len(edges) && len(wanted) < maxVerbs; i++ {
		wanted[edges[i].verb] = true
	}
	return storage.VerbNames(e.view, e.App, wanted)
}

// oldestEdges returns the next batch of edges after the given sequence number, in order, and
// reports whether more remain.
func (e *exporter) oldestEdges(after entity.Seq) (list []edge, more bool, err error) {
	var kept edgeHeap
	lower, upper := keys.ConnectedRange(e.view.Partition(), e.App)
	err = e.scan(lower, upper, func(key, value []byte) error {
		source, verb, target, known := keys.DecodeConnected(key)
		eseq, valid := keys.DecodeSeq(value)
		candidate := edge{eseq, source, target, verb}
		switch {
		case !known || !valid:
			return e.corrupt("edge", key)
		case eseq <= after:
		case e.omits(source, target):
		case len(kept) < e.EdgeBatchSize:
			heap.Push(&kept, candidate)
		default:
			more = true
			if eseq < kept[0].eseq {
				kept[0] = candidate
				heap.Fix(&kept, 0)
			}
		}
		return nil
	})
	slices.SortFunc(kept, func(a, b edge) int { return cmp.Compare(a.eseq, b.eseq) })
	return kept, more, err
}

// edge writes one edge. It skips internal edges and the edges of deleted entities.
func (e *exporter) edge(ids *entityIDs, verbs map[entity.VerbID]string, one *edge) error {
	verb, ok := verbs[one.verb]
	if !ok {
		return fault.New(fault.Corrupt, "missing name for connection verb %d of application %d in partition %d", one.verb, e.App, e.view.Partition())
	}
	kind := transfer.Connection
	if entity.ReservedVerb(verb) {
		kind = transfer.Membership
		verb = strings.TrimPrefix(verb, "\x00")
		if _, _, _, exported := entity.Membership(verb); !exported {
			return nil
		}
	}
	if verbs[one.verb] == entity.VerbDevices {
		link := storage.Edge{Source: one.source, Target: one.target, Verb: one.verb, Number: one.eseq}
		ended, err := storage.HasLinkEnded(e.view, e.App, link)
		if err != nil {
			return err
		}
		if ended { // A task has yet to remove it.
			return nil
		}
		_, hasSession, err := storage.ReadLinkSession(e.view, e.App, link)
		if err != nil {
			return err
		}
		if hasSession {
			kind = transfer.SessionLink
		}
	}
	from, ok, err := ids.of(one.source)
	if err != nil || !ok {
		return err
	}
	to, ok, err := ids.of(one.target)
	if err != nil || !ok {
		return err
	}
	e.writer.Edge(kind, e.quotedName(one.source.Collection), from, transfer.MustMarshal(verb), e.quotedName(one.target.Collection), to)
	return nil
}

// entityIDs caches entity IDs, because consecutive edges often share an entity.
type entityIDs struct {
	exporter *exporter
	known    map[entity.End]entity.ID
}

func (e *exporter) entityIDs() *entityIDs { return &entityIDs{e, make(map[entity.End]entity.ID)} }

// maxIDs is the maximum number of cached entity IDs.
const maxIDs = 20_000

// of returns the ID of an entity. It returns false if the entity was deleted.
func (ids *entityIDs) of(end entity.End) (entity.ID, bool, error) {
	if id, ok := ids.known[end]; ok {
		return id, true, nil
	}
	if ids.exporter.names[end.Collection] == "" {
		return entity.ID{}, false, nil
	}
	record, ok, err := storage.ReadEntity(ids.exporter.view, ids.exporter.App, end.Collection, end.Seq)
	if err != nil || !ok {
		return entity.ID{}, false, err
	}
	if len(ids.known) >= maxIDs {
		clear(ids.known)
	}
	ids.known[end] = record.ID
	return record.ID, true, nil
}
