package keys

import (
	"encoding/binary"
	"math"

	"github.com/trellisdb/trellis/storage/entity"
)

// Key kinds for an application's connections. Each edge has a sequence number, which is stored
// bitwise inverted in keys so that the newest edge sorts first.
const (
	KindEdgeOut = 'C' // key: source, verb, inverted edge number and target; value: empty, or first receipt
	KindEdgeIn  = 'c' // key: target, verb, inverted edge number and source; value: empty, or session
	KindEdge    = 'D' // key: source, verb and target; value: edge number
	KindVerb    = 'V' // key: entity, direction and verb; value: edge count and verb name
	KindEdges   = 'e' // single key per application; value: the next edge number to assign
)

// Verbs is a reserved storage ID. Passing it to [AppendName] selects the dictionary of
// connection verbs instead of a collection's dictionary of property names.
const Verbs entity.StorageID = math.MaxUint32

// Edge directions. Each edge is stored twice: as outbound at its source and as inbound at its
// target.
const (
	Outbound byte = KindEdgeOut
	Inbound  byte = KindEdgeIn
)

func decodeEnd(b []byte) entity.End {
	return entity.End{Collection: entity.CollectionID(binary.BigEndian.Uint32(b)), Seq: entity.Seq(binary.BigEndian.Uint64(b[4:]))}
}

// AppendEdge appends the key under which an edge is listed at one of its endpoints (the near
// endpoint). Newer edges sort first. The key consists of the partition (4 bytes), application (4),
// direction ('C' for outbound or 'c' for inbound), near endpoint (12), verb (4), inverted edge
// number (8) and far endpoint (12).
func AppendEdge(dst []byte, p entity.Partition, app entity.AppID, direction byte, near entity.End, verb entity.VerbID, eseq entity.Seq, far entity.End) []byte {
	dst = AppendEdgeFrom(dst, p, app, direction, near, verb, eseq)
	return AppendEnd(dst, far)
}

// AppendEdgeFrom appends a key for seeking within an entity's edges with the given verb. A forward
// scan from that key visits the edge with the given sequence number and then all older edges.
func AppendEdgeFrom(dst []byte, p entity.Partition, app entity.AppID, direction byte, near entity.End, verb entity.VerbID, eseq entity.Seq) []byte {
	dst = AppendEnd(appendApp(dst, p, app, direction), near)
	dst = binary.BigEndian.AppendUint32(dst, uint32(verb))
	return binary.BigEndian.AppendUint64(dst, ^uint64(eseq))
}

// EdgeRange returns the key range of an entity's edges with the given direction and verb.
func EdgeRange(p entity.Partition, app entity.AppID, direction byte, near entity.End, verb entity.VerbID) (lower, upper []byte) {
	k := AppendEnd(appendApp(nil, p, app, direction), near)
	return rangeOf(binary.BigEndian.AppendUint32(k, uint32(verb)))
}

// DeviceLinksRange returns the key range of the outbound edges that links selects. verb is the ID
// of [entity.VerbDevices].
func DeviceLinksRange(p entity.Partition, app entity.AppID, verb entity.VerbID, links *entity.DeviceLinks) (lower, upper []byte) {
	_, upper = EdgeRange(p, app, Outbound, links.User, verb)
	return AppendEdgeFrom(nil, p, app, Outbound, links.User, verb, links.Before-1), upper
}

// EdgesRange returns the key range of all of an entity's edges in the given direction, grouped by
// verb.
func EdgesRange(p entity.Partition, app entity.AppID, direction byte, near entity.End) (lower, upper []byte) {
	return rangeOf(AppendEnd(appendApp(nil, p, app, direction), near))
}

// EndsRange returns the key range of the outbound or inbound edges of all entities in a collection.
func EndsRange(p entity.Partition, app entity.AppID, direction byte, near entity.CollectionID) (lower, upper []byte) {
	return rangeOf(appendCollection(nil, p, app, direction, near))
}

// DecodeEdge is the inverse of AppendEdge.
func DecodeEdge(k []byte) (direction byte, near entity.End, verb entity.VerbID, eseq entity.Seq, far entity.End, ok bool) {
	if len(k) != 9+12+4+8+12 || (k[8] != Outbound && k[8] != Inbound) {
		return 0, near, 0, 0, far, false
	}
	return k[8], decodeEnd(k[9:]), entity.VerbID(binary.BigEndian.Uint32(k[21:])),
		entity.Seq(^binary.BigEndian.Uint64(k[25:])), decodeEnd(k[33:]), true
}

// AppendConnected appends the key of the edge from source to target with the given verb. Its value
// is the edge number, encoded by [AppendSeq].
func AppendConnected(dst []byte, p entity.Partition, app entity.AppID, source entity.End, verb entity.VerbID, target entity.End) []byte {
	dst = AppendEnd(appendApp(dst, p, app, KindEdge), source)
	dst = binary.BigEndian.AppendUint32(dst, uint32(verb))
	return AppendEnd(dst, target)
}

// ConnectedRange returns the range of all [AppendConnected] keys of an application.
func ConnectedRange(p entity.Partition, app entity.AppID) (lower, upper []byte) {
	return rangeOf(appendApp(nil, p, app, KindEdge))
}

// DecodeConnected is the inverse of AppendConnected.
func DecodeConnected(k []byte) (source entity.End, verb entity.VerbID, target entity.End, ok bool) {
	if len(k) != 9+12+4+12 || k[8] != KindEdge {
		return source, 0, target, false
	}
	return decodeEnd(k[9:]), entity.VerbID(binary.BigEndian.Uint32(k[21:])), decodeEnd(k[25:]), true
}

// AppendVerb appends the key that stores the number of an entity's edges with the given direction
// and verb.
func AppendVerb(dst []byte, p entity.Partition, app entity.AppID, end entity.End, direction byte, verb entity.VerbID) []byte {
	dst = append(AppendEnd(appendApp(dst, p, app, KindVerb), end), direction)
	return binary.BigEndian.AppendUint32(dst, uint32(verb))
}

// VerbRange returns the key range of an entity's per-verb edge counts in one direction.
func VerbRange(p entity.Partition, app entity.AppID, end entity.End, direction byte) (lower, upper []byte) {
	return rangeOf(append(AppendEnd(appendApp(nil, p, app, KindVerb), end), direction))
}

// DecodeVerb is the inverse of AppendVerb.
func DecodeVerb(k []byte) (end entity.End, direction byte, verb entity.VerbID, ok bool) {
	if len(k) != 9+12+1+4 || k[8] != KindVerb {
		return end, 0, 0, false
	}
	return decodeEnd(k[9:]), k[21], entity.VerbID(binary.BigEndian.Uint32(k[22:])), true
}

// AppendEdges appends the key of the counter that assigns an application's edge numbers.
func AppendEdges(dst []byte, p entity.Partition, app entity.AppID) []byte {
	return appendApp(dst, p, app, KindEdges)
}
