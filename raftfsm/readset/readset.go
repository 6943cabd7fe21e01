// Package readset records what a function reads, in the form that a [command.Commit] validates.
// All reads of one Commit must be recorded on the view that produced their results.
package readset

import (
	"encoding/binary"

	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// Get returns the read for a lookup by UUID or name. found is nil if there was no such entity.
func Get(collection string, target command.Target, found *entity.Entity) command.Read {
	r := command.Read{Kind: command.ReadEntity, Collection: collection, Target: target}
	if found != nil {
		r.ID, r.Rev = found.ID, found.Rev
	}
	return r
}

// Listed returns the read for an entity that a list returned.
func Listed(collection string, e *entity.Entity) command.Read {
	return Get(collection, command.Target{ID: e.ID}, e)
}

// Settings returns the read for a collection's settings, such as its defaults.
func Settings(v *storage.View, app entity.AppID, collection string) (command.Read, error) {
	s, _, err := storage.SettingsByName(v, app, collection)
	r := command.Read{Kind: command.ReadSettings, Collection: collection}
	r.State, _ = command.Fingerprint(s, nil)
	return r, err
}

// Counter returns the read for the last number of a sequence.
func Counter(v *storage.View, app entity.AppID, collection string, sequence uint32, per entity.ID) (command.Read, error) {
	r := command.Read{Kind: command.ReadCounter, Collection: collection, Sequence: sequence, ID: per}
	id, exists, err := storage.ReadCollectionID(v, app, collection)
	if err != nil || !exists {
		return r, err
	}
	last, _, err := tables.Sequences.In(app).Of(tables.Constraint{Collection: id, Number: sequence}).Get(v, per)
	r.Count = uint64(last)
	return r, err
}

// Connected returns the read for a list of edges. The caller must also record the lookup of the
// source with [Get], and every returned entity with [Listed].
func Connected(v *storage.View, app entity.AppID, collection string, source entity.End, direction byte, verb string) (command.Read, error) {
	r := command.Read{Kind: command.ReadEdges, Collection: collection, Source: source, Direction: direction, Verb: verb}
	id, ok, err := storage.VerbID(v, app, verb)
	if err != nil || !ok {
		return r, err
	}
	r.Count, err = storage.EdgeCount(v, app, source, direction, id)
	if err != nil {
		return r, err
	}
	if r.Count == 0 {
		return r, nil
	}
	lower, upper := keys.EdgeRange(v.Partition(), app, direction, source, id)
	err = v.While(lower, upper, func(key, _ []byte) (bool, error) {
		_, _, _, r.Newest, _, _ = keys.DecodeEdge(key)
		return false, nil
	})
	return r, err
}

// Query returns the ReadQuery or ReadMatches for a resolved condition, which may be nil.
//
// ReadQuery covers the first results in any order, if the caller also records each of them with
// [Listed]: they change only if one of them changes, or another entity is written and matches.
// ReadMatches covers everything that is computed from the matching entities.
func Query(v *storage.View, app entity.AppID, kind command.ReadKind, collection string, where ql.Node) (command.Read, error) {
	r := command.Read{Kind: kind, Collection: collection, Condition: rule.Widen(where).Tree()}
	c, exists, err := storage.ReadCollection(v, app, collection)
	if err != nil {
		return r, err
	}
	if !exists || c.Dropped {
		return r, nil
	}
	r.Next = c.NextSeq
	if kind == command.ReadMatches {
		r.Count = c.Count
	}
	s, err := storage.ReadSettings(v, app, c.ID)
	r.State, _ = QueryState(&s, c.Older)
	return r, err
}

// QueryState returns the fingerprint of everything except entities that determines the results of
// a collection's queries, and the number of bytes hashed. It includes the progress of an index
// build, because reindexing an entity can change results without changing the entity's revision.
func QueryState(s *entity.Settings, older []storage.GenerationCount) (sum [16]byte, size int) {
	var progress []byte
	for _, g := range older {
		progress = binary.AppendUvarint(binary.AppendUvarint(progress, uint64(g.Generation)), g.Count)
	}
	return command.Fingerprint(*s, progress)
}
