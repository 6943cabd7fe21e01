package entity

import (
	"github.com/trellisdb/trellis/storage/record"
)

// Audience specifies the feeds that receive a new activity in addition to the publisher's own feed.
type Audience byte

// Audiences of an activity.
const (
	NoAudience Audience = iota // no other feeds; the activity is posted directly to one feed and has no publisher
	Followers                  // the followers of the publishing user
	Members                    // the members of the group in which the activity is posted
	// the members of the group in which the activity is posted who also follow the publishing user
	Friends
)

// ActivityRef is a reference to an activity, as stored in feeds and outboxes.
type ActivityRef struct {
	Seq       Seq   // sequence number in the activities collection
	Published int64 // publication time, in Unix milliseconds
}

// FanOut is the body of a [TaskFanOut] task, which copies activities into the feeds of their
// audience.
//
// The task finds the recipients by scanning the list of the publisher's followers or of the group's
// members, oldest first. Members receive the activities only if they joined before the activities
// were posted. Followers need no such cutoff, because a new follower receives all of the
// publisher's earlier activities anyway. A user who unfollows the publisher and follows again
// during the scan moves to the end of the list, so the scan does not miss that user.
type FanOut struct {
	Audience    Audience
	ByMembers   bool // for the Friends audience, whether the task scans the group's members rather than the user's followers
	User, Group End  // the user who published the activities and the group in which they were published
	Next        Seq  // sequence number of the next edge to scan
	// Until is the first edge sequence number assigned after the activities were posted. A group
	// member whose membership edge has this or a higher number joined too late to receive the
	// activities.
	Until      Seq
	Activities []ActivityRef
}

// Outbox is the body of a [TaskFollow] task, which copies a user's earlier activities, newest
// first, into the feed of a new follower.
type Outbox struct {
	Follower, Followed End
	After              ActivityRef // last activity that was copied
	// Until is the sequence number of the first activity posted after the follower started
	// following. Activities with this or a higher number are not copied, because they are delivered
	// to followers when they are posted.
	Until Seq
}

// Fan-out limits. They are not configurable, because all replicas must apply commands identically.
const (
	// MaxFanOutActivities is the maximum number of activities in one fan-out task.
	MaxFanOutActivities = 1000
)

// Fields encodes or decodes the collection ID and sequence number as uvarints.
func (e *End) Fields(c *record.Codec) {
	c.Uvarint32((*uint32)(&e.Collection))
	c.Uvarint((*uint64)(&e.Seq))
}

// Fields encodes or decodes the reference as Seq (uvarint) followed by Published (varint).
func (p *ActivityRef) Fields(c *record.Codec) {
	c.Uvarint((*uint64)(&p.Seq))
	c.Varint(&p.Published)
}

// Fields encodes or decodes the task body: a version byte, Audience and ByMembers (1 byte each),
// User, Group, Next and Until (uvarints), and the list of activities.
func (f *FanOut) Fields(c *record.Codec) {
	c.Version(1)
	c.Byte((*byte)(&f.Audience))
	c.Check(f.Audience <= Friends)
	c.Bool(&f.ByMembers)
	f.User.Fields(c)
	f.Group.Fields(c)
	c.Uvarint((*uint64)(&f.Next), (*uint64)(&f.Until))
	for i := range record.List(c, &f.Activities, 2) {
		f.Activities[i].Fields(c)
	}
	c.Check(len(f.Activities) <= MaxFanOutActivities)
}

// AppendFanOut appends the encoding of f to dst.
func AppendFanOut(dst []byte, f *FanOut) []byte { return record.Append(dst, f) }

// DecodeFanOut decodes a task body written by [AppendFanOut]. It returns a Corrupt error if b is
// malformed.
func DecodeFanOut(b []byte) (f FanOut, err error) {
	r := record.Reader(b)
	f.Fields(&r)
	if !r.Done() {
		return FanOut{}, errCorrupt("fan-out task body")
	}
	return f, nil
}

// Fields encodes or decodes the task body: a version byte, Follower, Followed, After and Until
// (uvarint).
func (o *Outbox) Fields(c *record.Codec) {
	c.Version(1)
	o.Follower.Fields(c)
	o.Followed.Fields(c)
	o.After.Fields(c)
	c.Uvarint((*uint64)(&o.Until))
}

// AppendOutbox appends the encoding of o to dst.
func AppendOutbox(dst []byte, o *Outbox) []byte { return record.Append(dst, o) }

// DecodeOutbox decodes a task body written by [AppendOutbox]. It returns a Corrupt error if b is
// malformed.
func DecodeOutbox(b []byte) (o Outbox, err error) {
	r := record.Reader(b)
	o.Fields(&r)
	if !r.Done() {
		return Outbox{}, errCorrupt("new follower task body")
	}
	return o, nil
}
