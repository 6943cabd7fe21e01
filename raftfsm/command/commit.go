package command

import (
	"cmp"
	"crypto/sha256"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
)

// Limits on a [Commit].
const (
	MaxResult    = 64 << 10 // maximum size of a result, or of a rejection's code and message, in bytes
	MaxReads     = 4096     // maximum number of reads
	MaxQueries   = 100      // maximum number of ReadQuery, ReadMatches and ReadEdges reads
	MaxCondition = 2048     // maximum size of Read.Condition, in bytes
	// MaxValidatedChanges and MaxValidatedBytes limit the journal records and the bytes that are
	// examined for all queries together. Exceeding either is a conflict.
	MaxValidatedChanges = 1000
	MaxValidatedBytes   = 2 << 20
)

// Commit contains the reads and writes of one attempt of a mutation. If the deployment and all
// reads are still valid, it atomically applies Ops like a [Batch], queues Calls and completes a
// queued call. Outcome.Function then holds Result, and Outcome.Steps the result of each operation.
//
// If validation fails, Outcome.Fault is a Conflict and Outcome.Conflict is set. That outcome is not
// recorded, so the proposer can run the function again with the same request ID. Any other
// rejection is recorded, and leaves the call in Completes queued.
type Commit struct {
	Deployment uint64 // number of the deployment whose code ran
	Index      uint64 // log index of the view that the run read
	Reads      []Read
	// Ops may contain the operations of a batch, [CreateTeam] and [SetTeamMember]. To give a new team
	// its first admin, follow CreateTeam with SetTeamMember.
	Ops       []Op
	Result    FunctionResult
	Cause     entity.Cause // caller of the function; replaced by the call's cause if Completes is set
	Calls     []NewCall
	Completes *CallRef
	// Progress must be nil. Only release 0.3 set it, for the steps of a migration.
	Progress *RecordChange
	// PauseMillis, if not 0, requests that a conflict pause the writes to the data in Reads until the
	// same request commits, for at most this time; see [ConflictPaused].
	PauseMillis int64
}

func (Commit) kind() Kind { return KindCommit }

func (o Commit) fields(c *codec) Op {
	c.Uvarint(&o.Deployment, &o.Index)
	for i := range record.List(&c.Codec, &o.Reads, 3) {
		o.Reads[i].fields(c)
	}
	for i := range record.List(&c.Codec, &o.Ops, 2) {
		c.nestedOp(&o.Ops[i], func(k Kind) bool { return k.MayBatch() || k == KindCreateTeam || k == KindSetTeamMember })
	}
	o.Result.fields(&c.Codec)
	o.Cause.Fields(&c.Codec)
	c.newCalls(&o.Calls)
	completes := o.Completes != nil
	migrates := o.Progress != nil
	pauses := o.PauseMillis != 0
	c.Flags(&completes, &migrates, &pauses)
	if completes {
		o.Completes = cmp.Or(o.Completes, new(CallRef))
		o.Completes.fields(c)
	}
	if migrates {
		o.Progress = cmp.Or(o.Progress, new(RecordChange))
		o.Progress.fields(c)
	}
	if pauses {
		c.Varint(&o.PauseMillis)
		c.Check(o.PauseMillis > 0)
	}
	return o
}

// FunctionResult is the value that a mutation returned, or the Rejection that it threw.
type FunctionResult struct {
	JSON            []byte
	Rejected        bool // if set, the Commit must have no operations and no calls
	Reason, Message string
	Property        string // see [fault.Error.Property]
}

// IsTruncated reports whether r is the replayed result of a mutation whose value was not kept.
func (r *FunctionResult) IsTruncated() bool { return !r.Rejected && len(r.JSON) == 0 }

func (r *FunctionResult) fields(c *record.Codec) {
	c.Bytes(&r.JSON)
	hasProperty := r.Property != ""
	c.Flags(&r.Rejected, &hasProperty)
	c.Text(&r.Reason, &r.Message)
	if hasProperty {
		c.Text(&r.Property)
		c.Check(r.Property != "")
	}
}

// ReadKind specifies what a [Read] observed.
type ReadKind byte

// Read kinds.
const (
	ReadEntity   ReadKind = 1 + iota // Target resolves to ID and Rev, or to nothing if ID is zero.
	ReadEdges                        // The edges of Source with Verb and Direction have Count and Newest.
	ReadQuery                        // No entity of the collection has started to match Condition.
	ReadSettings                     // The collection's settings have the fingerprint State.
	ReadMatches                      // No version of a changed entity matches Condition.
	ReadCounter                      // The counter of Sequence for ID is at Count.
)

// Read is an observation that must still be true when a [Commit] is applied. Package readset
// creates reads. Only the fields of the read's kind are encoded.
type Read struct {
	Kind       ReadKind
	Collection string // canonical collection name; for ReadEdges, the source's collection

	Target Target
	ID     entity.ID
	Rev    entity.Seq

	Source    entity.End
	Verb      string // case-folded
	Direction byte   // keys.Outbound or keys.Inbound
	Count     uint64 // number of edges or, for ReadMatches, of the collection's entities
	Newest    entity.Seq

	State     [16]byte   // see [Fingerprint]; for a query, zero if the collection is absent
	Next      entity.Seq // next sequence number of the collection
	Condition string     // widened condition, in the encoding of package rule

	Sequence uint32 // constraint number
}

func (r *Read) fields(c *codec) {
	c.Byte((*byte)(&r.Kind))
	c.Text(&r.Collection)
	switch r.Kind {
	case ReadEntity:
		r.Target.fields(c)
		c.Fixed(r.ID[:])
		c.Uvarint((*uint64)(&r.Rev))
	case ReadEdges:
		c.Uvarint32((*uint32)(&r.Source.Collection))
		c.Text(&r.Verb)
		c.Byte(&r.Direction)
		c.Uvarint((*uint64)(&r.Source.Seq), &r.Count, (*uint64)(&r.Newest))
	case ReadQuery, ReadMatches:
		c.Fixed(r.State[:])
		c.Uvarint((*uint64)(&r.Next))
		c.Text(&r.Condition)
		if r.Kind == ReadMatches {
			c.Uvarint(&r.Count)
		}
	case ReadCounter:
		c.Uvarint32(&r.Sequence)
		c.Fixed(r.ID[:])
		c.Uvarint(&r.Count)
	case ReadSettings:
		c.Fixed(r.State[:])
	default:
		c.Check(false)
	}
}

// Fingerprint returns a hash of a collection's settings and of the given additional bytes, and the
// number of bytes hashed. It ignores the settings that ordinary writes maintain.
func Fingerprint(s entity.Settings, extra []byte) (sum [16]byte, size int) {
	s.Unique, s.HasPartialEntities = nil, false
	encoded := append(entity.AppendSettings(nil, &s), extra...)
	full := sha256.Sum256(encoded)
	return [16]byte(full[:16]), len(encoded)
}

// ConflictCause specifies why a [Commit] failed validation.
type ConflictCause byte

// Conflict causes.
const (
	ConflictRead       ConflictCause = 1 + iota // The result of a read may have changed.
	ConflictJournal                             // The journal is missing or too short; propose [KeepChanges].
	ConflictBudget                              // There were too many changes to examine.
	ConflictDeployment                          // The deployment was replaced or deleted.
	ConflictCall                                // The call to complete was changed or removed; do not run it again.
	ConflictPaused                              // A read was invalid, and other writes now wait; run it again immediately.
)

// Conflict describes why a [Commit] failed validation.
type Conflict struct {
	Cause ConflictCause
	Read  int // index into Commit.Reads; meaningless for ConflictDeployment and ConflictCall
}
