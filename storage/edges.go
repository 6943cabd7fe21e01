package storage

import (
	"encoding/binary"
	"errors"
	"math"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// VerbCount is the number of edges that an entity has with a given verb.
type VerbCount struct {
	Verb  entity.VerbID
	Name  string // case-folded name of the verb
	Count uint64
}

// AppendVerbCount appends the value stored under a [keys.AppendVerb] key: the number of edges
// (uvarint) followed by the verb's name.
func AppendVerbCount(dst []byte, count uint64, name string) []byte {
	return append(binary.AppendUvarint(dst, count), name...)
}

// DecodeVerbCount is the inverse of AppendVerbCount. The name aliases b.
func DecodeVerbCount(b []byte) (count uint64, name []byte, ok bool) {
	count, n := binary.Uvarint(b)
	if n <= 0 || count == 0 || n == len(b) {
		return 0, nil, false
	}
	return count, b[n:], true
}

// VerbID returns the ID of an application's verb, given its case-folded name. A verb has no ID
// until its first edge is created.
func VerbID(r Reader, app entity.AppID, name string) (entity.VerbID, bool, error) {
	if name == "" { // The empty name is not a verb; its dictionary entry stores the next ID to assign.
		return 0, false, nil
	}
	number, ok, err := readNumber(r, app, keys.Verbs, name)
	return entity.VerbID(number), ok, err
}

// VerbNames returns the names of the wanted verbs of an application, keyed by ID.
func VerbNames(v *View, app entity.AppID, wanted map[entity.VerbID]bool) (list map[entity.VerbID]string, err error) {
	it, err := v.Scan(keys.NameRange(v.Partition(), app, keys.Verbs))
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	list = make(map[entity.VerbID]string)
	for ok := it.First(); ok; ok = it.Next() {
		_, text, ok := keys.DecodeName(it.Key())
		n, size := binary.Uvarint(it.Value())
		inRange := n > 0 && n <= math.MaxUint32
		if !ok || size != len(it.Value()) || !inRange {
			return nil, fault.New(fault.Corrupt, "partition %d: malformed dictionary entry at key %x", v.Partition(), it.Key())
		}
		if text != "" && wanted[entity.VerbID(n)] {
			list[entity.VerbID(n)] = text
		}
	}
	return list, it.Err()
}

// Verbs returns the verbs of an entity's edges in the given direction ([keys.Outbound] or
// [keys.Inbound]), ordered by their first use in the application. Edges to deleted entities are
// counted until they are cleaned up. It returns at most limit verbs, or all verbs if limit is 0.
func Verbs(v *View, app entity.AppID, end entity.End, direction byte, limit int) (list []VerbCount, err error) {
	it, err := v.Scan(keys.VerbRange(v.Partition(), app, end, direction))
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for ok := it.First(); ok; ok = it.Next() {
		_, _, verb, ok := keys.DecodeVerb(it.Key())
		count, name, valid := DecodeVerbCount(it.Value())
		if !ok || !valid {
			return nil, fault.New(fault.Corrupt, "partition %d: malformed edge count at key %x", v.Partition(), it.Key())
		}
		list = append(list, VerbCount{Verb: verb, Name: string(name), Count: count})
		if len(list) == limit {
			break
		}
	}
	return list, it.Err()
}

// Edges returns the entities at the other end of an entity's edges with the given verb and
// direction, newest first. It loads all of them, so it is intended for small sets such as
// memberships.
func Edges(v *View, app entity.AppID, end entity.End, direction byte, verb entity.VerbID) (list []entity.End, err error) {
	lower, upper := keys.EdgeRange(v.Partition(), app, direction, end, verb)
	err = cachingScanner{v}.While(lower, upper, func(key, _ []byte) (bool, error) {
		_, _, _, _, far, ok := keys.DecodeEdge(key)
		if !ok {
			return false, fault.New(fault.Corrupt, "partition %d: malformed edge key %x", v.Partition(), key)
		}
		list = append(list, far)
		return true, nil
	})
	return list, err
}

// EdgeCount returns the number of edges that an entity has with the given verb and direction.
func EdgeCount(r Reader, app entity.AppID, end entity.End, direction byte, verb entity.VerbID) (uint64, error) {
	var buf, val [64]byte
	raw, ok, err := r.Get(val[:0], keys.AppendVerb(buf[:0], r.Partition(), app, end, direction, verb))
	if err != nil {
		return 0, err
	}
	if !ok {
		return 0, nil
	}
	count, _, ok := DecodeVerbCount(raw)
	if !ok {
		return 0, fault.New(fault.Corrupt, "partition %d: malformed edge count for entity %d in collection %d of application %d", r.Partition(), end.Seq, end.Collection, app)
	}
	return count, nil
}

// Connected returns the sequence number of the edge from source to target with the given verb, and
// reports whether the edge exists.
func Connected(r Reader, app entity.AppID, source entity.End, verb entity.VerbID, target entity.End) (entity.Seq, bool, error) {
	var buf [64]byte
	var val [8]byte
	raw, ok, err := r.Get(val[:0], keys.AppendConnected(buf[:0], r.Partition(), app, source, verb, target))
	if err != nil || !ok {
		return 0, false, err
	}
	eseq, ok := keys.DecodeSeq(raw)
	if !ok {
		return 0, false, fault.New(fault.Corrupt, "partition %d: malformed edge from entity %d in collection %d of application %d", r.Partition(), source.Seq, source.Collection, app)
	}
	return eseq, true, nil
}
