package entity

import (
	"time"

	"github.com/trellisdb/trellis/storage/record"
)

// Task is the stored record of a background task in a partition. A task runs as a series of steps,
// and the record holds its progress and the time of its next step.
type Task struct {
	ID        ID        `json:"ID"`   // unique within the partition
	Kind      string    `json:"Kind"` // selects the handler that runs the task; see ValidTaskKind
	App       AppID     `json:"App"`  // application that owns the task, or NoApp if it belongs to the partition
	Priority  Priority  `json:"Priority"`
	State     TaskState `json:"State"`
	Created   int64     `json:"Created"`   // creation time, in Unix milliseconds
	NotBefore int64     `json:"NotBefore"` // earliest time of the next step, in Unix milliseconds; never negative
	Step      uint64    `json:"Step"`      // number of completed steps
	// Revision increases with every change to the task. A command that changes the task includes
	// the revision that it expects, so only the first of two competing commands takes effect.
	Revision  uint64 `json:"Turn"`
	Attempts  uint32 `json:"Attempts"`  // number of failures since the last completed step
	Done      uint64 `json:"Done"`      // progress so far, in units defined by the task kind
	Total     uint64 `json:"Total"`     // total amount of work in the same units as Done, or 0 if unknown
	Body      []byte `json:"Body"`      // kind-specific data, at most MaxTaskBody bytes
	LastError string `json:"LastError"` // message of the last failure, at most MaxTaskError bytes
	// User is the user whose shares the task and its steps use, if any. The zero ID represents guests.
	User *ID `json:"-"`
}

// Size limits of task fields, in bytes. They are not configurable, because all replicas must apply
// commands identically.
const (
	MaxTaskKind  = 64
	MaxTaskBody  = 64 << 10
	MaxTaskError = 1 << 10
)

// MaxTasks is the maximum number of tasks per application, excluding cleanup tasks created by
// deletions. Emails have a separate limit of the same size. It is not configurable, because all
// replicas must apply commands identically.
const MaxTasks = 10_000

// NeverDue is the due time of a task that waits until it is changed, such as a paused webhook. It
// is a time in the year 9999, in Unix milliseconds.
const NeverDue = 253_402_300_000_000

// MaxClockSkew is the time by which a node's clock may differ from that of the majority.
const MaxClockSkew = time.Minute

// Task kinds. Some tasks are created as a side effect of commands, some exist in every partition,
// and others are created by API requests.
const (
	TaskPurgeApplication = "purge-application"
	TaskExpireTokens     = "expire-tokens"
	TaskExpireResponses  = "forget-answers"
	TaskTrimJournals     = "cut-changes"
	TaskReseal           = "reseal"
	TaskDropEdges        = "drop-edges"
	TaskUnlinkDevices    = "unlink-devices"
	TaskDropEndedLinks   = "drop-ended-links"
	TaskReindex          = "reindex"
	TaskClear            = "clear-collection"
	TaskEmail            = "mail"
	TaskFanOut           = "feed-fan-out"
	TaskFollow           = "feed-follow"
	TaskDropBlob         = "drop-blob"
	TaskBackup           = "backup"
	TaskArchiveLog       = "archive-log"
	TaskWebhook          = "webhook"
	TaskCascade          = "cascade"
	TaskDropCollection   = "drop-collection"

	TaskPurgeOrganization = "purge-organization"

	TaskExpireObjects = "expire-objects"
	TaskMoveFiles     = "move-files"
)

// Priority orders the tasks that are due. Lower values run first.
type Priority byte

// Task priorities.
const (
	Urgent Priority = 1 // a user is waiting for the task
	Normal Priority = 2
	Idle   Priority = 3 // the task may be delayed for days
)

// TaskState is the state of a task.
type TaskState byte

// Task states. A completed task is deleted, so it has no state.
const (
	TaskReady TaskState = 1 // the next step runs when it is due
	TaskDead  TaskState = 2 // the task failed too many times and requires a manual retry
)

// String returns the name of the state.
func (s TaskState) String() string {
	switch s {
	case TaskReady:
		return "ready"
	case TaskDead:
		return "dead"
	}
	return "unknown"
}

// ValidTaskKind reports whether kind consists of 1 to [MaxTaskKind] lowercase ASCII letters, digits
// and dashes.
func ValidTaskKind(kind string) bool {
	if kind == "" || len(kind) > MaxTaskKind {
		return false
	}
	for _, c := range []byte(kind) {
		if !isLowerOrDigit(c) && c != '-' {
			return false
		}
	}
	return true
}

func isLowerOrDigit(c byte) bool {
	return ('a' <= c && c <= 'z') || ('0' <= c && c <= '9')
}

// Fields encodes or decodes the task: a version byte; State and Priority (1 byte each); ID (16
// bytes); App (uvarint); Created (varint); NotBefore, Step, Revision, Attempts, Done and Total as
// uvarints; the length-prefixed Kind, Body and LastError; and User (16 bytes), if it is set.
func (t *Task) Fields(c *record.Codec) {
	c.Version(1)
	c.Byte((*byte)(&t.State), (*byte)(&t.Priority))
	c.Check(t.State == TaskReady || t.State == TaskDead)
	c.Fixed(t.ID[:])
	c.Uvarint32((*uint32)(&t.App))
	c.Varint(&t.Created)
	c.Unsigned(&t.NotBefore)
	c.Uvarint(&t.Step, &t.Revision)
	c.Uvarint32(&t.Attempts)
	c.Uvarint(&t.Done, &t.Total)
	c.Text(&t.Kind)
	c.Bytes(&t.Body)
	c.Text(&t.LastError)
	if c.Reading() && !c.Done() {
		t.User = new(ID)
	}
	if t.User != nil {
		c.Fixed(t.User[:])
	}
	c.Check(ValidTaskKind(t.Kind) && len(t.Body) <= MaxTaskBody && len(t.LastError) <= MaxTaskError)
}

// jobCountBytes is the number of bytes at the end of a job ID that hold the job's entity count. The
// other bytes come from NewID, with the UUID version changed to 8.
const jobCountBytes = 5

// NewJobID returns an ID for a background job that processes count entities; the job's tasks use it
// as their ID. The ID embeds the count, capped at 2^40-1, so that the count is still available
// after the tasks are deleted. NewJobID is not deterministic, so it must be called when proposing a
// command, never when applying one.
func NewJobID(count uint64) ID { return JobID(NewID(), count) }

// JobID is like [NewJobID], but embeds count in the given ID instead of a new one, so its result is
// deterministic.
func JobID(id ID, count uint64) ID {
	id[6] = id[6]&0x0f | 0x80
	count = min(count, 1<<(8*jobCountBytes)-1)
	for i := range jobCountBytes {
		id[len(id)-1-i] = byte(count >> (8 * i))
	}
	return id
}

// JobCount returns the count embedded in an ID by [NewJobID], or 0 if id is not a version 8 UUID.
func JobCount(id ID) (count uint64) {
	if id[6]>>4 != 8 {
		return 0
	}
	for _, b := range id[len(id)-jobCountBytes:] {
		count = count<<8 | uint64(b)
	}
	return count
}
