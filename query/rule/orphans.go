package rule

import (
	"errors"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// The ancestors of an entity are the targets of its cascading references, and their ancestors. An
// orphan is an entity that a pending cascade will delete, because an ancestor has been deleted.

// DeniesOrphans reports whether the rule must be false for the orphans of a collection, because the
// same cascade could otherwise make it true, for example by deleting a ban first.
func (r *Rule) DeniesOrphans(s *entity.Settings) bool {
	return s.Model.HasAction(entity.Cascade) && testsAbsence(r.root, true, false)
}

// testsAbsence reports whether n can grant access because another entity has been deleted or has
// lost a reference. positive is false if n must be false to grant access.
func testsAbsence(n ql.Node, positive, inSubquery bool) bool {
	var parts []ql.Node
	switch n := n.(type) {
	case *ql.And:
		parts = n.List
	case *ql.Or:
		parts = n.List
	case *ql.Not:
		return testsAbsence(n.Of, !positive, inSubquery)
	case *ql.Element:
		return testsAbsence(n.Where, positive, inSubquery)
	case *ql.Subquery:
		positive = positive != n.Negated
		return (!positive && (inSubquery || n.Column != "uuid")) || testsAbsence(n.Where, positive, true)
	case *ql.Member:
		id, _ := entity.ParseID(n.Group)
		return !positive && builtInGroups[id] == ""
	case *ql.Caller:
		return !positive && (inSubquery || n.Variable == ql.Groups)
	case *ql.Exists:
		return !positive && inSubquery
	case *ql.Compare:
		_, isID := entity.ParseID(n.Value.String)
		return !positive && inSubquery && isID
	}
	for _, part := range parts {
		if testsAbsence(part, positive, inSubquery) {
			return true
		}
	}
	return false
}

// [Source.HasAncestor] examines ancestors of at most maxAncestorBytes, and counts ancestorOverhead
// for each reference. Both are part of the replication protocol.
const maxAncestorBytes, ancestorOverhead = 16 << 20, 4 << 10

// ErrTooManyAncestors is returned by [Source.HasAncestor] if it reaches its limit.
var ErrTooManyAncestors = errors.New("entity has too many ancestors")

// IsQueued reports whether the cascade of a deleted entity is pending.
func (src *Source) IsQueued(c entity.CollectionID, id entity.ID) (bool, error) {
	return tables.Cascades.In(src.App).Of(c).Has(src.Reader, id)
}

// HasAncestor reports whether match is true for an ancestor of e, which need not exist. s holds the
// settings of e's collection.
func (src *Source) HasAncestor(s *entity.Settings, e *entity.Entity, match func(entity.CollectionID, entity.ID) (bool, error)) (bool, error) {
	w := ancestorWalk{Source: src, match: match, seen: map[entity.ID]bool{}}
	return w.visit(s, e.JSON)
}

// maxKnownAncestors limits the size of Source.ancestors between calls.
const maxKnownAncestors = 8192

// ancestor identifies the target of a cascading reference.
type ancestor struct {
	collection entity.CollectionID
	id         entity.ID
}

// HasQueuedAncestor is like [Source.HasAncestor] with [Source.IsQueued], but caches the result for
// each ancestor, so that the entities of a deep tree need not each examine the whole path. Reader
// must be a view. Whether it returns [ErrTooManyAncestors] depends on the earlier calls.
func (src *Source) HasQueuedAncestor(s *entity.Settings, e *entity.Entity) (bool, error) {
	if src.ancestors == nil || len(src.ancestors) > maxKnownAncestors {
		src.ancestors = map[ancestor]bool{}
	}
	w := ancestorWalk{Source: src, match: src.IsQueued, seen: map[entity.ID]bool{}, known: src.ancestors}
	found, err := w.visit(s, e.JSON)
	if err != nil {
		return found, err
	}
	if found {
		return true, nil
	}
	// References can form a cycle, so only a complete walk proves that an ancestor has no match.
	for _, a := range w.visited {
		w.known[a] = false
	}
	return false, nil
}

type ancestorWalk struct {
	*Source
	match func(entity.CollectionID, entity.ID) (bool, error)
	seen  map[entity.ID]bool
	bytes int

	known   map[ancestor]bool // results of earlier walks, or nil
	visited []ancestor        // ancestors that this walk has loaded, if known is not nil
}

// visit searches the ancestors of an entity with the given properties.
func (w *ancestorWalk) visit(s *entity.Settings, object []byte) (found bool, err error) {
	for _, r := range s.Model.References {
		if r.OnDelete != entity.Cascade {
			continue
		}
		values, err := index.Values(w.Meter, object, casefold.String(r.Property))
		if err != nil {
			return false, err
		}
		ids, _, err := index.Targets(w.Meter, values[0], r.List)
		if err != nil {
			return false, err
		}
		for _, id := range ids {
			found, err = w.visitTarget(r.Collection, id)
			if found || err != nil {
				return found, err
			}
		}
	}
	return false, nil
}

// visitTarget searches one target and its ancestors.
func (w *ancestorWalk) visitTarget(collection string, id entity.ID) (bool, error) {
	if w.seen[id] {
		return false, nil
	}
	w.seen[id] = true
	w.bytes += ancestorOverhead
	if w.bytes > maxAncestorBytes {
		return false, ErrTooManyAncestors
	}
	c, s, err := w.Collection(collection)
	if s == nil || err != nil {
		return false, err
	}
	if found, ok := w.known[ancestor{c, id}]; ok {
		return found, nil
	}
	found, err := w.match(c, id)
	if err != nil {
		return found, err
	}
	if found || !s.Model.HasAction(entity.Cascade) {
		return found, nil
	}
	target, exists, err := storage.ReadEntityByID(w.Reader, w.App, c, id)
	if !exists {
		return false, err
	}
	w.bytes += len(target.JSON)
	found, err = w.visit(s, target.JSON)
	w.remember(ancestor{c, id}, found)
	return found, err
}

// remember records the result of searching the ancestors of a, if the walk has a cache.
func (w *ancestorWalk) remember(a ancestor, found bool) {
	switch {
	case w.known == nil:
	case found:
		w.known[a] = true
	default:
		w.visited = append(w.visited, a)
	}
}
