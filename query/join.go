package query

import (
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// withJoins returns a tree that has the collection's condition and joins, in order to visit them.
func (p *collectionState) withJoins() ql.Node {
	all := &ql.And{List: []ql.Node{p.condition}}
	for _, n := range p.joins {
		all.List = append(all.List, n)
	}
	return all
}

// join returns e with each readable target of the joins nested under the name of its reference, so
// that sorting and grouping read a path through a reference like any other path.
func (s *search) join(joins []*ql.Subquery, e entity.Entity) (entity.Entity, error) {
	own := e
	for _, n := range joins {
		id, ok, _ := rule.SingleID(nil, &own, n.Property)
		if !ok {
			continue
		}
		target, err := s.joinedTarget(n, id)
		if err != nil {
			return e, err
		}
		if target == nil {
			continue
		}
		s.meter.examined += sizeKeys(len(target))
		if err := s.meter.Scratch(2 * (len(e.JSON) + len(target))); err != nil {
			return e, err
		}
		e.JSON = model.With(e.JSON, n.Property, target)
	}
	return e, nil
}

// maxJoinedBytes limits the properties that a query sorts or aggregates by in one target, because
// they are evaluated for each entity that refers to it. Above the limit, each property that exceeds
// an equal share counts as missing.
const maxJoinedBytes = 16 << 10

// joinedTarget returns the properties of a target that a join reads, as a JSON object. It returns
// nil if the target is missing or hidden.
func (s *search) joinedTarget(n *ql.Subquery, id entity.ID) ([]byte, error) {
	inner, err := s.inner(n)
	if err != nil {
		return nil, err
	}
	cache := s.prober.cache
	if joined, ok := cache.targets.objects[probeKey{n, id}]; ok {
		return joined, nil
	}
	target, exists, err := storage.ReadEntityByID(s.prober, s.req.App, inner.req.From.ID, id)
	if err != nil {
		return nil, err
	}
	if !exists {
		return nil, nil
	}
	accepted, err := inner.accepts(&target)
	if err != nil {
		return nil, err
	}
	isLarge := sizeKeys(len(target.JSON)) > 0
	var joined []byte
	if accepted {
		joined = joinedProperties(target, ql.AppendProperties(nil, n.Where), inner.req.From.Type)
	}
	if isLarge {
		cache.targets.put(probeKey{n, id}, joined, cache.meter)
	}
	return joined, nil
}

// joinedProperties returns the result of [search.joinedTarget] for a readable target.
func joinedProperties(target entity.Entity, paths []string, typ string) []byte {
	target.JSON = pruneObject(target.JSON, "", paths)
	if len(target.JSON) > maxJoinedBytes {
		share := maxJoinedBytes / len(paths)
		isTooLarge := func(path string) bool { return len(pruneObject(target.JSON, "", []string{path})) > share }
		target.JSON = pruneObject(target.JSON, "", slices.DeleteFunc(paths, isTooLarge))
	}
	if target.JSON == nil {
		target.JSON = []byte("{}")
	}
	return withSystemProperties(&target, typ)
}

// pruneObject returns the parts of a JSON object that are at or below the given case-folded paths,
// or nil if there are none. prefix is the object's path followed by a dot, or "" for an entity.
func pruneObject(object []byte, prefix string, paths []string) []byte {
	if prefix != "" && index.IsBareLocation(object) { // Its members are not values.
		return nil
	}
	b := jsontext.BuildObject(nil)
	for m := range jsontext.Members(object) {
		if kept := pruneValue(m.Value, prefix+m.Folded(), paths); kept != nil {
			b.Key(m.Key).Raw(kept)
		}
	}
	if b.IsEmpty() {
		return nil
	}
	return b.Finish()
}

// pruneValue is like [pruneObject] for any JSON value that has the given path.
func pruneValue(value []byte, path string, paths []string) []byte {
	if slices.ContainsFunc(paths, func(p string) bool { return path == p || isBelow(path, p) }) {
		return value
	}
	if !slices.ContainsFunc(paths, func(p string) bool { return isBelow(p, path) }) {
		return nil
	}
	switch jsontext.First(value) {
	case '{':
		return pruneObject(value, path+".", paths)
	case '[':
		return pruneArray(value, path+".", paths)
	}
	return nil
}

// pruneArray applies [pruneObject] to the objects in an array. Paths do not reach other elements.
func pruneArray(array []byte, prefix string, paths []string) []byte {
	b := jsontext.BuildArray(nil)
	isEmpty := true
	for element := range jsontext.Elements(array) {
		if jsontext.First(element) != '{' {
			continue
		}
		if kept := pruneObject(element, prefix, paths); kept != nil {
			b.Raw(kept)
			isEmpty = false
		}
	}
	if isEmpty {
		return nil
	}
	return b.Finish()
}

// isBelow reports whether path is nested in parent.
func isBelow(path, parent string) bool {
	rest, ok := strings.CutPrefix(path, parent)
	return ok && strings.HasPrefix(rest, ".")
}

// These constants limit a [targetCache]. All sizes are in bytes.
const (
	targetCacheStep     = 64 << 10 // size that needs no reservation, and size of each reservation
	maxTargetCacheBytes = 16 << 20
)

// targetCache holds the results of [search.joinedTarget] for large targets, so that a query loads
// each of them once, however many entities refer to it. The zero value is empty.
type targetCache struct {
	objects  map[probeKey][]byte
	bytes    int
	borrowed int
}

// put stores a result if there is memory for it. meter may be nil. A lack of memory must not fail
// the search, because the cache also lists hidden targets.
func (c *targetCache) put(key probeKey, object []byte, meter *searchMeter) {
	size := cachedProbeSize + len(object)
	if c.bytes+size > targetCacheStep+c.borrowed {
		canGrow := meter != nil && c.borrowed < maxTargetCacheBytes
		if !canGrow || !meter.borrow(targetCacheStep) {
			return
		}
		c.borrowed += targetCacheStep
	}
	if c.objects == nil {
		c.objects = map[probeKey][]byte{}
	}
	c.objects[key] = slices.Clone(object)
	c.bytes += size
}

// withSystemProperties returns a copy of an entity's JSON that also has its system properties.
func withSystemProperties(e *entity.Entity, typ string) []byte {
	b := jsontext.Extend(e.JSON)
	b.Key([]byte(`"uuid"`)).Raw(model.Quote(e.ID.String()))
	b.Key([]byte(`"type"`)).Raw(model.Quote(typ))
	b.Key([]byte(`"created"`)).Raw(strconv.AppendInt(nil, e.Created, 10))
	b.Key([]byte(`"modified"`)).Raw(strconv.AppendInt(nil, e.Modified, 10))
	return b.Finish()
}

// addJoined adds an entity to an aggregation, with the targets of the joins. It returns
// false if the search has failed.
func (s *search) addJoined(a *Aggregation, joins []*ql.Subquery, e *entity.Entity, typ string) bool {
	if joins == nil {
		return !s.fail(a.add(e, typ, uint64(e.Seq)))
	}
	joined, err := s.join(joins, *e)
	return !s.fail(err) && !s.fail(a.add(&joined, typ, uint64(e.Seq)))
}
