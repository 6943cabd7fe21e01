package storage

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// Listed reports whether an activity is in the given list ([keys.Outbox] or [keys.Feed]) of a user
// or group. If so, it also returns the publication time in Unix milliseconds.
func Listed(r Reader, app entity.AppID, activity entity.Seq, owner entity.End, list byte) (published int64, listed bool, err error) {
	var buf [40]byte
	var val [8]byte
	raw, ok, err := r.Get(val[:0], keys.AppendListedIn(buf[:0], r.Partition(), app, activity, owner, list))
	if err != nil || !ok {
		return 0, false, err
	}
	if published, ok = keys.DecodePublished(raw); !ok {
		return 0, false, fault.New(fault.Corrupt, "partition %d: malformed list entry for activity %d at entity %d in collection %d of application %d",
			r.Partition(), activity, owner.Seq, owner.Collection, app)
	}
	return published, true, nil
}

// Collection names and connection verb used by activity feeds.
const (
	activities = "activities"
	users      = "users"
	following  = "following"
)

// AudienceEdges describes the edges that must be scanned to find the recipients of new activities.
// All of these edges point to the entity in Near and have the verb in Verb. The source of each edge
// is a potential recipient; [AudienceEdges.Includes] reports whether it actually is one.
type AudienceEdges struct {
	Near entity.End
	Verb entity.VerbID
	Size uint64 // number of edges to scan

	app    entity.AppID
	fanOut *entity.FanOut
	users  entity.CollectionID
	other  entity.VerbID // verb of a second edge that each recipient must have, if the audience is entity.Friends
}

// AudienceOf returns the edges that the fan-out task f must scan to find its recipients. The
// result's Size is 0 if there are no recipients.
//
// If each recipient must be both a follower and a group member, either list can be scanned. Unless
// the scan has already started, AudienceOf picks the shorter list and records the choice in f.
func AudienceOf(r Reader, app entity.AppID, f *entity.FanOut) (AudienceEdges, error) {
	edges := AudienceEdges{app: app, fanOut: f}
	var found bool
	var err error
	edges.users, found, err = ReadCollectionID(r, app, users)
	if err != nil {
		return edges, err
	}
	if !found {
		return edges, nil // The application has no users.
	}
	follows, followed, err := inbound(r, app, f.User, following)
	if err != nil {
		return edges, err
	}
	belongs, members, err := inbound(r, app, f.Group, entity.VerbGroups)
	if err != nil {
		return edges, err
	}
	switch f.Audience {
	case entity.Followers:
		edges.Near = f.User
		edges.Verb = follows
		edges.Size = followed
	case entity.Members:
		edges.Near = f.Group
		edges.Verb = belongs
		edges.Size = members
	case entity.Friends:
		if f.Next == 0 {
			f.ByMembers = members < followed
		}
		edges.Near = f.User
		edges.Verb = follows
		edges.other = belongs
		edges.Size = followed
		if f.ByMembers {
			edges.Near = f.Group
			edges.Verb = belongs
			edges.other = follows
			edges.Size = members
		}
		if follows == 0 || belongs == 0 {
			edges.Size = 0
		}
	}
	return edges, nil
}

// inbound returns the ID of a verb and the number of the given entity's inbound edges with that
// verb. Both are 0 if the entity is the zero value or the verb has never been used.
func inbound(r Reader, app entity.AppID, end entity.End, verb string) (entity.VerbID, uint64, error) {
	if end == (entity.End{}) {
		return 0, 0, nil
	}
	id, found, err := VerbID(r, app, verb)
	if err != nil {
		return 0, 0, err
	}
	if !found {
		return 0, 0, nil
	}
	n, err := EdgeCount(r, app, end, keys.Inbound, id)
	return id, n, err
}

// Includes reports whether the source entity of a scanned edge should receive the activities. It
// does not check that the entity still exists.
func (r *AudienceEdges) Includes(from Reader, eseq entity.Seq, far entity.End) (bool, error) {
	switch {
	case far.Collection != r.users:
		return false, nil
	case r.fanOut.Audience == entity.Members:
		return eseq < r.fanOut.Until, nil
	case r.fanOut.Audience != entity.Friends:
		return true, nil
	case r.fanOut.ByMembers:
		if eseq >= r.fanOut.Until {
			return false, nil
		}
		_, follows, err := Connected(from, r.app, far, r.other, r.fanOut.User)
		return follows, err
	}
	joined, member, err := Connected(from, r.app, far, r.other, r.fanOut.Group)
	return member && joined < r.fanOut.Until, err
}

// ActivityListRange returns the range of the keys that record an entity's involvement in activity
// lists (feeds and outboxes). For a user or group, the range covers the lists that it owns. For an
// activity, it covers the references to the lists that contain the activity. For any other entity,
// both bounds are nil.
func ActivityListRange(r Reader, app entity.AppID, end entity.End) (lower, upper []byte, err error) {
	for _, name := range [...]string{activities, users, "groups"} {
		c, found, err := ReadBuiltInID(r, app, name)
		switch {
		case err != nil:
			return nil, nil, err
		case !found || c != end.Collection:
		case name == activities:
			lower, upper = keys.ListedInRange(r.Partition(), app, end.Seq)
		default:
			lower, upper = keys.ListsRange(r.Partition(), app, end)
		}
	}
	return lower, upper, nil
}
