package entity

import (
	"crypto/sha256"

	"github.com/trellisdb/trellis/storage/record"
)

// AuditPool is a class of audit events. Each organization has one pool of each class, with its own
// limit, so the events of one pool never displace those of another.
type AuditPool byte

// Audit pools. The values are stored.
const (
	// The first three pools hold the events of callers that manage the organization. When such a
	// pool is full, its oldest event is removed.
	AuditChanges AuditPool = iota // successful administrative changes
	AuditAccess                   // sign-ins, reads of secrets, and failed requests
	AuditData                     // bulk deletes and changes to application users

	// Any client can cause events in the next four pools. They admit a limited number of events
	// per [AuditWindow], and remove events only when they expire.
	AuditFailedSignIns // failed sign-ins as an existing administrator or client
	AuditDenied        // denied requests, and failed sign-ins with an unknown name
	AuditUserChanges   // like AuditChanges, but by application users, guests and functions
	AuditUserData      // like AuditData, but by application users, guests and functions

	// API keys and application clients have less authority than the organization's administrators,
	// so they must not displace the events of those. These pools are limited like the first three.
	AuditKeyChanges // like AuditChanges, but by full-access API keys and application clients
	AuditKeyOther   // like AuditAccess and AuditData, but by those callers

	AuditPools // number of pools
)

// These limits determine the outcome of commands, so changing one requires a new protocol version.
const (
	// AuditWindow is the period, in milliseconds, within which repetitions of an event are counted
	// instead of being stored.
	AuditWindow = 3600 * 1000
	// AuditEventsPerWindow is the number of distinct events that a public pool admits per
	// AuditWindow. Further events are counted in one [AuditEvent.Overflow] event.
	AuditEventsPerWindow = 20
	// AuditPoolEvents is the maximum number of events in a pool that is not public.
	AuditPoolEvents = 10_000
	// MaxAuditText is the maximum length of each string in an event, in bytes.
	MaxAuditText = 256
)

// Public reports whether clients without full access can cause events in p.
func (p AuditPool) Public() bool { return p >= AuditFailedSignIns && p <= AuditUserData }

// Ordered reports whether p holds administrative changes. Their order matters, so repetitions are
// stored instead of being counted.
func (p AuditPool) Ordered() bool { return p == AuditChanges || p == AuditKeyChanges }

// AuditEvent is an entry of the audit log.
type AuditEvent struct {
	Organization ID // zero for an event that only the superuser may read
	Pool         AuditPool
	Time, Last   int64  // times of the first and the last occurrence, in Unix milliseconds
	Count        uint64 // number of occurrences

	Actor                ID
	ActorType, ActorName string
	Address              string

	Action           string
	Route            string // method and route pattern
	OrganizationName string
	Application      string // name in the form "organization/application"
	Target, Detail   string
	Result, Error    string
	Request          string // request ID of the first occurrence
}

// Texts returns the event's strings, in the order in which they are stored.
func (e *AuditEvent) Texts() []*string {
	return []*string{&e.ActorType, &e.ActorName, &e.Address, &e.Action, &e.Route, &e.OrganizationName, &e.Application, &e.Target, &e.Detail, &e.Result, &e.Error, &e.Request}
}

// Fields implements [record.Record].
func (e *AuditEvent) Fields(c *record.Codec) {
	c.Version(1)
	c.Fixed(e.Organization[:], e.Actor[:])
	c.Byte((*byte)(&e.Pool))
	c.Check(e.Pool < AuditPools)
	c.Varint(&e.Time, &e.Last)
	c.Uvarint(&e.Count)
	for _, text := range e.Texts() {
		c.Text(text)
		c.Check(len(*text) <= MaxAuditText)
	}
}

// Fingerprint returns a hash that is equal for an event and its repetitions.
func (e *AuditEvent) Fingerprint() [16]byte {
	same := *e
	same.Time = 0
	same.Last = 0
	same.Count = 0
	same.Request = ""
	sum := sha256.Sum256(record.Append(nil, &same))
	return [16]byte(sum[:])
}

// Add counts the occurrences of a repetition of e.
func (e *AuditEvent) Add(repetition *AuditEvent) {
	e.Count += repetition.Count
	e.Last = max(e.Last, repetition.Last)
}

// Overflow returns the event that counts e if its pool admits no more distinct events.
func (e *AuditEvent) Overflow() AuditEvent {
	o := AuditEvent{
		Organization: e.Organization, OrganizationName: e.OrganizationName, Pool: e.Pool, Time: e.Time, Last: e.Last, Count: e.Count,
		ActorType: "various", Action: "overflow", Result: "success",
	}
	switch e.Pool {
	case AuditFailedSignIns:
		o.Action, o.Result = "signin.overflow", "failure"
	case AuditDenied:
		o.Result = "denied"
	}
	return o
}

// AuditHead describes the whole audit log.
type AuditHead struct {
	Last   uint64 // last sequence number that was assigned
	Oldest uint64 // lower bound of the stored sequence numbers, with which scans skip deleted keys
}

// Fields implements [record.Record].
func (h *AuditHead) Fields(c *record.Codec) {
	c.Version(1)
	c.Uvarint(&h.Last, &h.Oldest)
}

// AuditPoolHead describes a pool that is not empty.
type AuditPoolHead struct {
	Events      uint64 // number of stored events
	Oldest      uint64 // lower bound of their sequence numbers
	WindowStart int64  // start of a public pool's current window, in Unix milliseconds
	Admitted    uint64 // number of distinct events that were admitted in that window
}

// Fields implements [record.Record].
func (h *AuditPoolHead) Fields(c *record.Codec) {
	c.Version(1)
	c.Uvarint(&h.Events, &h.Oldest, &h.Admitted)
	c.Varint(&h.WindowStart)
}
