// Package keys defines the key layout of the state DB. It encodes tuples as byte strings that sort
// in tuple order.
//
// Every key starts with the partition (4 bytes), the application (4 bytes) and a kind byte. All
// numbers are big-endian, so each partition, application and collection occupies a contiguous
// range. docs/format/state.md documents every key. Any change to the layout changes the storage
// format.
//
// The package is deterministic and performs no I/O. Functions named Append... append a key to dst
// and return the extended slice. Functions named ...Range return the bounds [lower, upper) of all
// keys with a given prefix.
package keys

import (
	"encoding/binary"

	"github.com/trellisdb/trellis/storage/entity"
)

// Key kinds for application data.
const (
	KindEntity     = 'E' // key: collection and inverted sequence number; value: entity record
	KindUUID       = 'W' // key: entity UUID; value: collection and sequence number
	KindUnique     = 'U' // unique index; key: collection, property and property value; value: the entity's sequence number
	KindCollection = 'M' // key: collection; value: next sequence number and entity count
	KindName       = 'd' // name-to-ID dictionary entry (see AppendName); key: dictionary and name; value: ID
	KindLink       = 'L' // membership or invitation; key: relation, source and target; value: empty or a string
	KindCredential = 'S' // key: owner and credential kind; value: credential record
	KindToken      = 'A' // key: SHA-256 hash of the token; value: token record
	KindGrant      = 'g' // key: UUID of a user, group or role, then a permission granted to it; empty value
	KindRoute      = 'R' // key: application ID; value: partition and UUID (system partition only)
	KindBlob       = 'b' // key: blob ID; value: blob record
	KindChunk      = 'B' // key: blob ID and chunk number; value: chunk data
)

// Key kinds for partition metadata, which is stored under entity.NoApp.
const (
	metaApplied   = 'a' // value: last applied log index (8 bytes)
	metaDedup     = 'D' // key: deduplication epoch and request ID; value: result of the request
	metaCluster   = 'c' // value: cluster record (system partition only)
	metaNextApp   = 'n' // value: next application ID (system partition only)
	metaMember    = 'm' // key: node ID; value: member record (system partition only)
	metaNode      = 'k' // key: node name; value: ID of the latest member with that name (system partition only)
	metaPlacement = 'p' // key: partition; value: placement record (system partition only)
	metaProto     = 'v' // value: protocol version (system partition only)
	metaReplicas  = 'r' // value: number of replicas per application partition (system partition only)
	metaTask      = 't' // key: task ID; value: task record
	metaQueue     = 'q' // task queue; key: state, priority, application, due time and task ID; value: task kind
	metaPurged    = 'g' // key: ID of a purged application; empty value
	metaPaused    = 'y' // empty value; exists while a restored cluster is paused (system partition only)
)

// Relations for keys of kind [KindLink].
const (
	LinkMember      byte = 1 // link from an organization to an administrator
	LinkMemberOf    byte = 2 // link from an administrator to an organization
	LinkApplication byte = 3 // link from an organization to an application
	LinkDeletedApp  byte = 4 // link from an organization to a deleted application
	// LinkInvited links an organization to an invited administrator or email address. The link's
	// value is the invitee's name as it was given in the invitation.
	LinkInvited   byte = 5
	LinkInvitedTo byte = 6 // link from an invited administrator or email address to an organization
)

func appendApp(dst []byte, p entity.Partition, app entity.AppID, kind byte) []byte {
	dst = binary.BigEndian.AppendUint32(dst, uint32(p))
	dst = binary.BigEndian.AppendUint32(dst, uint32(app))
	return append(dst, kind)
}

func appendCollection(dst []byte, p entity.Partition, app entity.AppID, kind byte, c entity.CollectionID) []byte {
	return binary.BigEndian.AppendUint32(appendApp(dst, p, app, kind), uint32(c))
}

// Successor returns the smallest key that is greater than every key with the given prefix. It
// returns nil if the prefix consists only of 0xff bytes.
func Successor(prefix []byte) []byte {
	for i := len(prefix) - 1; i >= 0; i-- {
		if prefix[i] != 0xff {
			upper := append([]byte(nil), prefix[:i+1]...)
			upper[i]++
			return upper
		}
	}
	return nil
}

func rangeOf(prefix []byte) (lower, upper []byte) { return prefix, Successor(prefix) }

// PartitionRange returns the range of all keys in a partition.
func PartitionRange(p entity.Partition) (lower, upper []byte) {
	return rangeOf(binary.BigEndian.AppendUint32(nil, uint32(p)))
}

// PartitionOf returns the partition that k belongs to. It returns false if k is too short.
func PartitionOf(k []byte) (entity.Partition, bool) {
	if len(k) < 4 {
		return 0, false
	}
	return entity.Partition(binary.BigEndian.Uint32(k)), true
}

// AppOf returns the application that k belongs to. It returns false if k is too short.
func AppOf(k []byte) (entity.AppID, bool) {
	if len(k) < 8 {
		return 0, false
	}
	return entity.AppID(binary.BigEndian.Uint32(k[4:])), true
}

// KindOf returns the kind byte of k, or 0 if k is too short.
func KindOf(k []byte) byte {
	if len(k) < 9 {
		return 0
	}
	return k[8]
}

// SameKind reports whether a and b have the same partition, application and kind. If so, all keys
// between them do too.
func SameKind(a, b []byte) bool {
	return len(a) >= 9 && len(b) >= 9 && [9]byte(a) == [9]byte(b)
}

// AppRange returns the range of all keys of an application.
func AppRange(p entity.Partition, app entity.AppID) (lower, upper []byte) {
	k := binary.BigEndian.AppendUint32(nil, uint32(p))
	return rangeOf(binary.BigEndian.AppendUint32(k, uint32(app)))
}

// AppendApplied appends the key of a partition's last applied log index.
func AppendApplied(dst []byte, p entity.Partition) []byte {
	return appendApp(dst, p, entity.NoApp, metaApplied)
}

// AppendDedup appends the key under which a request's result is recorded, so that a duplicate of
// the request can be detected. The keys are grouped by epoch; see [DedupRange].
func AppendDedup(dst []byte, p entity.Partition, epoch uint64, request [16]byte) []byte {
	dst = binary.BigEndian.AppendUint64(appendApp(dst, p, entity.NoApp, metaDedup), epoch)
	return append(dst, request[:]...)
}

// DecodeDedup is the inverse of AppendDedup.
func DecodeDedup(k []byte) (epoch uint64, request [16]byte, ok bool) {
	if len(k) != 9+8+16 || k[8] != metaDedup {
		return 0, request, false
	}
	copy(request[:], k[17:])
	return binary.BigEndian.Uint64(k[9:]), request, true
}

// DedupRange returns the range of the [AppendDedup] keys whose epoch is in [from, to).
func DedupRange(p entity.Partition, from, to uint64) (lower, upper []byte) {
	lower = binary.BigEndian.AppendUint64(appendApp(nil, p, entity.NoApp, metaDedup), from)
	upper = binary.BigEndian.AppendUint64(appendApp(nil, p, entity.NoApp, metaDedup), to)
	return lower, upper
}

// AppendCluster appends the key of the cluster record.
func AppendCluster(dst []byte) []byte {
	return appendApp(dst, entity.System, entity.NoApp, metaCluster)
}

// AppendNextApp appends the key of the counter that assigns application IDs.
func AppendNextApp(dst []byte) []byte {
	return appendApp(dst, entity.System, entity.NoApp, metaNextApp)
}

// AppendMember appends the key of a cluster member's record.
func AppendMember(dst []byte, id entity.NodeID) []byte {
	return append(appendApp(dst, entity.System, entity.NoApp, metaMember), id...)
}

// MemberRange returns the key range of all member records.
func MemberRange() (lower, upper []byte) {
	return rangeOf(appendApp(nil, entity.System, entity.NoApp, metaMember))
}

// DecodeMember is the inverse of AppendMember.
func DecodeMember(k []byte) (entity.NodeID, bool) {
	prefix := appendApp(nil, entity.System, entity.NoApp, metaMember)
	if len(k) <= len(prefix) || string(k[:len(prefix)]) != string(prefix) {
		return "", false
	}
	return entity.NodeID(k[len(prefix):]), true
}

// AppendNode appends the key that maps a node name to its node ID.
func AppendNode(dst []byte, name string) []byte {
	return append(appendApp(dst, entity.System, entity.NoApp, metaNode), name...)
}

// NodeRange returns the range of all [AppendNode] keys.
func NodeRange() (lower, upper []byte) {
	return rangeOf(appendApp(nil, entity.System, entity.NoApp, metaNode))
}

// IsNode reports whether k is an [AppendNode] key.
func IsNode(k []byte) bool {
	prefix := appendApp(nil, entity.System, entity.NoApp, metaNode)
	return len(k) > len(prefix) && string(k[:len(prefix)]) == string(prefix)
}

// AppendPlacement appends the key of a partition's placement.
func AppendPlacement(dst []byte, p entity.Partition) []byte {
	return binary.BigEndian.AppendUint32(appendApp(dst, entity.System, entity.NoApp, metaPlacement), uint32(p))
}

// PlacementRange returns the key range of the placements of all partitions.
func PlacementRange() (lower, upper []byte) {
	return rangeOf(appendApp(nil, entity.System, entity.NoApp, metaPlacement))
}

// DecodePlacement is the inverse of AppendPlacement.
func DecodePlacement(k []byte) (entity.Partition, bool) {
	prefix := appendApp(nil, entity.System, entity.NoApp, metaPlacement)
	if len(k) != len(prefix)+4 || string(k[:len(prefix)]) != string(prefix) {
		return 0, false
	}
	return entity.Partition(binary.BigEndian.Uint32(k[len(prefix):])), true
}

// AppendProtocol appends the key of the cluster's protocol version.
func AppendProtocol(dst []byte) []byte {
	return appendApp(dst, entity.System, entity.NoApp, metaProto)
}

// AppendReplication appends the key of the cluster's replication factor.
func AppendReplication(dst []byte) []byte {
	return appendApp(dst, entity.System, entity.NoApp, metaReplicas)
}

// AppendPaused appends the key that exists while the cluster is paused.
func AppendPaused(dst []byte) []byte { return appendApp(dst, entity.System, entity.NoApp, metaPaused) }

// AppendEntity appends the key of an entity record. The key consists of the partition (4 bytes),
// application (4), 'E', collection (4) and sequence number (8). The sequence number is inverted, so
// that a forward scan returns the newest entity first.
func AppendEntity(dst []byte, p entity.Partition, app entity.AppID, c entity.CollectionID, seq entity.Seq) []byte {
	return binary.BigEndian.AppendUint64(appendCollection(dst, p, app, KindEntity, c), ^uint64(seq))
}

// EntityRange returns the key range of a collection's entities, which sort newest first.
func EntityRange(p entity.Partition, app entity.AppID, c entity.CollectionID) (lower, upper []byte) {
	return rangeOf(appendCollection(nil, p, app, KindEntity, c))
}

// DecodeEntity is the inverse of AppendEntity.
func DecodeEntity(k []byte) (c entity.CollectionID, seq entity.Seq, ok bool) {
	if len(k) != 9+4+8 || k[8] != KindEntity {
		return 0, 0, false
	}
	return entity.CollectionID(binary.BigEndian.Uint32(k[9:])), entity.Seq(^binary.BigEndian.Uint64(k[13:])), true
}

// AppendUUID appends the key that maps an entity's UUID to its collection and sequence number.
// UUIDs are unique within an application.
func AppendUUID(dst []byte, p entity.Partition, app entity.AppID, id entity.ID) []byte {
	return append(appendApp(dst, p, app, KindUUID), id[:]...)
}

// UUIDRange returns the range of all [AppendUUID] keys of an application.
func UUIDRange(p entity.Partition, app entity.AppID) (lower, upper []byte) {
	return rangeOf(appendApp(nil, p, app, KindUUID))
}

// DecodeUUID is the inverse of [AppendUUID].
func DecodeUUID(k []byte) (id entity.ID, ok bool) {
	if len(k) != 9+16 || k[8] != KindUUID {
		return id, false
	}
	copy(id[:], k[9:])
	return id, true
}

// AppendEnd appends an entity reference: the collection (4 bytes) and sequence number (8 bytes).
// Values stored under [AppendUUID] keys also have this format.
func AppendEnd(dst []byte, end entity.End) []byte {
	dst = binary.BigEndian.AppendUint32(dst, uint32(end.Collection))
	return binary.BigEndian.AppendUint64(dst, uint64(end.Seq))
}

// DecodeEnd is the inverse of AppendEnd.
func DecodeEnd(v []byte) (entity.End, bool) {
	if len(v) != 12 {
		return entity.End{}, false
	}
	return decodeEnd(v), true
}

// AppendUnique appends the key of a unique index entry. The property value is normalized by
// [AppendUniqueString], so values that differ only in case have the same key.
func AppendUnique(dst []byte, p entity.Partition, app entity.AppID, c entity.CollectionID, prop entity.PropertyID, value string) []byte {
	dst = appendCollection(dst, p, app, KindUnique, c)
	dst = binary.BigEndian.AppendUint32(dst, uint32(prop))
	return AppendUniqueString(dst, value)
}

// UniqueRange returns the key range of a collection's unique index entries, grouped by property.
func UniqueRange(p entity.Partition, app entity.AppID, c entity.CollectionID) (lower, upper []byte) {
	return rangeOf(appendCollection(nil, p, app, KindUnique, c))
}

// DecodeUnique returns the collection, property and encoded value of a unique index key. The value
// aliases k.
func DecodeUnique(k []byte) (c entity.CollectionID, prop entity.PropertyID, value []byte, ok bool) {
	if len(k) <= 9+8 || k[8] != KindUnique {
		return 0, 0, nil, false
	}
	return entity.CollectionID(binary.BigEndian.Uint32(k[9:])), entity.PropertyID(binary.BigEndian.Uint32(k[13:])), k[17:], true
}

// AppendSeq appends a sequence number as 8 bytes. Values stored under [AppendUnique] keys have this
// format.
func AppendSeq(dst []byte, seq entity.Seq) []byte {
	return binary.BigEndian.AppendUint64(dst, uint64(seq))
}

// DecodeSeq is the inverse of AppendSeq.
func DecodeSeq(v []byte) (entity.Seq, bool) {
	if len(v) != 8 {
		return 0, false
	}
	return entity.Seq(binary.BigEndian.Uint64(v)), true
}

// AppendCollection appends the key that stores a collection's entity count and next sequence
// number.
func AppendCollection(dst []byte, p entity.Partition, app entity.AppID, c entity.CollectionID) []byte {
	return appendCollection(dst, p, app, KindCollection, c)
}

// DecodeCollection is the inverse of AppendCollection.
func DecodeCollection(k []byte) (entity.CollectionID, bool) {
	if len(k) != 9+4 || k[8] != KindCollection {
		return 0, false
	}
	return entity.CollectionID(binary.BigEndian.Uint32(k[9:])), true
}

// CollectionRange returns the range of all [AppendCollection] keys of an application.
func CollectionRange(p entity.Partition, app entity.AppID) (lower, upper []byte) {
	return rangeOf(appendApp(nil, p, app, KindCollection))
}

// AppendName appends the key of a name in a name-to-ID dictionary. If owner is 0, the dictionary
// holds the application's collection names. If owner is a collection ID, it holds that collection's
// property names. Names are compared bytewise, so callers must case-fold them first.
func AppendName(dst []byte, p entity.Partition, app entity.AppID, owner entity.CollectionID, name string) []byte {
	return append(appendCollection(dst, p, app, KindName, owner), name...)
}

// NameRange returns the key range of the name-to-ID dictionary selected by owner; see [AppendName].
// The keys are sorted by name.
func NameRange(p entity.Partition, app entity.AppID, owner entity.CollectionID) (lower, upper []byte) {
	return rangeOf(appendCollection(nil, p, app, KindName, owner))
}

// DecodeName is the inverse of AppendName.
func DecodeName(k []byte) (owner entity.CollectionID, name string, ok bool) {
	if len(k) < 9+4 || k[8] != KindName {
		return 0, "", false
	}
	return entity.CollectionID(binary.BigEndian.Uint32(k[9:])), string(k[13:]), true
}

// AppendLink appends the key of a link between two records. The relation is one of the Link
// constants, such as [LinkMember].
func AppendLink(dst []byte, p entity.Partition, app entity.AppID, relation byte, from, to entity.ID) []byte {
	dst = append(appendApp(dst, p, app, KindLink), relation)
	dst = append(dst, from[:]...)
	return append(dst, to[:]...)
}

// LinkRange returns the key range of all links that have the given relation and source record.
func LinkRange(p entity.Partition, app entity.AppID, relation byte, from entity.ID) (lower, upper []byte) {
	k := append(appendApp(nil, p, app, KindLink), relation)
	return rangeOf(append(k, from[:]...))
}

// DecodeLink is the inverse of AppendLink.
func DecodeLink(k []byte) (relation byte, from, to entity.ID, ok bool) {
	if len(k) != 9+1+32 || k[8] != KindLink {
		return 0, from, to, false
	}
	copy(from[:], k[10:])
	copy(to[:], k[26:])
	return k[9], from, to, true
}

// AppendCredential appends the key of an owner's credential of the given kind, such as a password
// hash or a client secret.
func AppendCredential(dst []byte, p entity.Partition, app entity.AppID, owner entity.ID, kind byte) []byte {
	return append(append(appendApp(dst, p, app, KindCredential), owner[:]...), kind)
}

// DecodeCredential is the inverse of AppendCredential.
func DecodeCredential(k []byte) (app entity.AppID, owner entity.ID, kind byte, ok bool) {
	if len(k) != 9+16+1 || k[8] != KindCredential {
		return 0, owner, 0, false
	}
	copy(owner[:], k[9:])
	return entity.AppID(binary.BigEndian.Uint32(k[4:])), owner, k[25], true
}

// CredentialsRange returns the key range of all credentials in an application.
func CredentialsRange(p entity.Partition, app entity.AppID) (lower, upper []byte) {
	return rangeOf(appendApp(nil, p, app, KindCredential))
}

// CredentialRange returns the key range of all credentials of one owner.
func CredentialRange(p entity.Partition, app entity.AppID, owner entity.ID) (lower, upper []byte) {
	return rangeOf(append(appendApp(nil, p, app, KindCredential), owner[:]...))
}

// AppendToken appends the key of a token record, given the SHA-256 hash of the token.
func AppendToken(dst []byte, p entity.Partition, app entity.AppID, hash [32]byte) []byte {
	return append(appendApp(dst, p, app, KindToken), hash[:]...)
}

// TokenRange returns the key range of all tokens in an application.
func TokenRange(p entity.Partition, app entity.AppID) (lower, upper []byte) {
	return rangeOf(appendApp(nil, p, app, KindToken))
}

// AppendGrant appends the key of a permission granted to a user, group or role. The permission text
// is used verbatim, so it must already be in canonical form.
func AppendGrant(dst []byte, p entity.Partition, app entity.AppID, owner entity.ID, text string) []byte {
	return append(append(appendApp(dst, p, app, KindGrant), owner[:]...), text...)
}

// GrantRange returns the key range of all permissions of one user, group or role.
func GrantRange(p entity.Partition, app entity.AppID, owner entity.ID) (lower, upper []byte) {
	return rangeOf(AppendGrant(nil, p, app, owner, ""))
}

// GrantsRange returns the key range of all permissions in an application.
func GrantsRange(p entity.Partition, app entity.AppID) (lower, upper []byte) {
	return rangeOf(appendApp(nil, p, app, KindGrant))
}

// DecodeGrant is the inverse of AppendGrant.
func DecodeGrant(k []byte) (owner entity.ID, text string, ok bool) {
	if len(k) <= 9+16 || k[8] != KindGrant {
		return owner, "", false
	}
	copy(owner[:], k[9:])
	return owner, string(k[9+16:]), true
}

// AppendRoute appends the key that maps an application to its partition.
func AppendRoute(dst []byte, app entity.AppID) []byte {
	return binary.BigEndian.AppendUint32(appendApp(dst, entity.System, entity.Management, KindRoute), uint32(app))
}

// AppendRouteValue appends the value of an [AppendRoute] key: the partition (4 bytes) and the
// application's UUID (16 bytes).
func AppendRouteValue(dst []byte, p entity.Partition, id entity.ID) []byte {
	return append(binary.BigEndian.AppendUint32(dst, uint32(p)), id[:]...)
}

// DecodeRouteValue is the inverse of AppendRouteValue.
func DecodeRouteValue(v []byte) (p entity.Partition, id entity.ID, ok bool) {
	if len(v) != 20 {
		return 0, id, false
	}
	copy(id[:], v[4:])
	return entity.Partition(binary.BigEndian.Uint32(v)), id, true
}

// RouteRange returns the key range of the routes of all applications.
func RouteRange() (lower, upper []byte) {
	return rangeOf(appendApp(nil, entity.System, entity.Management, KindRoute))
}

// DecodeRoute is the inverse of AppendRoute.
func DecodeRoute(k []byte) (entity.AppID, bool) {
	if len(k) != 9+4 || k[8] != KindRoute {
		return 0, false
	}
	return entity.AppID(binary.BigEndian.Uint32(k[9:])), true
}
