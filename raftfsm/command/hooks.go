package command

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
)

// Limits on the strings of a [HookVerdict], in bytes. Longer strings are truncated.
const (
	MaxHookReason  = 128
	MaxHookMessage = 1024
)

// HookAction is the decision of a hook.
type HookAction byte

// Hook actions. The state machine treats any other value like HookInvalid.
const (
	HookAccept  HookAction = 1 + iota // The version is written unchanged.
	HookReplace                       // Patch is merged into the version before it is written.
	HookReject                        // The write fails with fault.Rejected, Reason and Message.
	HookInvalid                       // The replacement is unusable; the write fails with IllegalArgument and Message.
)

// numberedAction marks the encoded action of a verdict that has Numbers.
const numberedAction = 0x80

// SequenceNumber is the number that a new entity is expected to get.
type SequenceNumber struct {
	Property string    // in its declared spelling
	Per      entity.ID // entity that the counter belongs to; zero for a collection-wide counter
	Value    uint64    // 1 if the entity lacks the sequence's reference, which the hook may supply
}

func codeNumbers(c *record.Codec, numbers *[]SequenceNumber) {
	for i := range record.List(c, numbers, 16+2) {
		n := &(*numbers)[i]
		c.Text(&n.Property)
		c.Fixed(n.Per[:])
		c.Uvarint(&n.Value)
	}
}

// HasNumbers reports whether numbers contains every element of read.
func HasNumbers(numbers, read []SequenceNumber) bool {
	return !slices.ContainsFunc(read, func(n SequenceNumber) bool { return !slices.Contains(numbers, n) })
}

// HookVerdict is the result of running a collection's hook on one [HookVersion].
type HookVerdict struct {
	Sum    [32]byte // copy of [HookVersion.Sum]
	Action HookAction
	// Patch holds the top-level properties that the hook changed, in the format of
	// [UpdateEntity.Patch]. Unlike a whole replacement, it does not repeat the entity in the log.
	Patch           []byte
	Reason, Message string
	Property        string // see [fault.Error.Property]
	// Numbers holds the elements of [HookVersion.Numbers] that the hook has read. The verdict is
	// valid only if the entity gets them.
	Numbers []SequenceNumber
}

func (v *HookVerdict) fields(c *record.Codec) {
	c.Fixed(v.Sum[:])
	action := v.Action
	if len(v.Numbers) > 0 {
		action |= numberedAction
	}
	c.Byte((*byte)(&action))
	if c.Reading() {
		v.Action = action &^ numberedAction
	}
	if action&numberedAction != 0 {
		codeNumbers(c, &v.Numbers)
		c.Check(len(v.Numbers) > 0)
	}
	c.Bytes(&v.Patch)
	c.Text(&v.Reason, &v.Message)
}

// HookVersion is a write that needs a [HookVerdict]. It contains everything that a hook may see of
// the entity. None of it depends on the time of the command, so every attempt has the same Sum
// unless another command changes the entity.
type HookVersion struct {
	Sum     [32]byte // see [HookVersion.Hash]
	ID      entity.ID
	Created int64
	// Modified is the modification time of the stored version. For a new entity, it is the time that
	// the entity will be stored with. All writes of a command to one entity have the same value.
	Modified int64
	Former   []byte // stored properties; empty for a new entity
	// Entity holds the new properties, including defaults and stamps, but not the sequence numbers
	// that a new entity is about to get. It is empty for a deletion.
	Entity []byte
	// Numbers holds those sequence numbers. Sum excludes them, so that concurrent creates conflict
	// only if the hook reads one. For a later write of the same command, it holds the assigned
	// numbers, so that the proposer can lock their counters.
	Numbers []SequenceNumber
}

// NewHookVersion describes a write without its Sum. former is nil for a new entity, and next is nil
// for a deletion.
func NewHookVersion(former, next *entity.Entity) (v HookVersion) {
	if next != nil {
		v.ID = next.ID
		v.Created = next.Created
		v.Modified = next.Modified
		v.Entity = next.JSON
	}
	if former != nil { // The new modification time differs in each attempt, so use the stored one.
		v.ID = former.ID
		v.Created = former.Created
		v.Modified = former.Modified
		v.Former = former.JSON
	}
	return v
}

// Hash returns the value for v.Sum, which identifies the write, the code and the caller.
func (v *HookVersion) Hash(deployment uint64, collection string, by Caller) (sum [32]byte) {
	c := record.Writer(nil)
	c.Uvarint(&deployment)
	c.Text(&collection)
	c.Bool(&by.SubjectToRules)
	c.Fixed(by.User[:], v.ID[:])
	c.Varint(&v.Created, &v.Modified)
	h := sha256.New()
	h.Write(binary.AppendUvarint(c.Written(), uint64(len(v.Former)))) // hash.Write never returns an error.
	h.Write(v.Former)
	h.Write(v.Entity)
	h.Sum(sum[:0])
	return sum
}

// Unhooked lists the writes to one collection that lack a verdict of its hook.
type Unhooked struct {
	Deployment uint64
	Collection string
	Function   string // name of the hook
	// Schema, Unvalidated and Hidden are copies of the collection's settings. They let the proposer
	// validate the hook's results without another attempt.
	Schema              string
	Unvalidated, Hidden []string
	Versions            []HookVersion
}

func isNumbered(u Unhooked) bool {
	return slices.ContainsFunc(u.Versions, func(v HookVersion) bool { return len(v.Numbers) > 0 })
}

// codeUnhooked encodes or decodes a list that is not empty. If its versions have Numbers, an empty
// list precedes it.
func codeUnhooked(c *record.Codec, list *[]Unhooked) {
	numbered := slices.ContainsFunc(*list, isNumbered)
	if numbered {
		c.Count(new(int))
	}
	if len(record.List(c, list, 7)) == 0 {
		numbered = true
		record.List(c, list, 7)
	}
	for i := range *list {
		(*list)[i].fields(c, numbered)
	}
	c.Check(numbered == slices.ContainsFunc(*list, isNumbered))
}

func (u *Unhooked) fields(c *record.Codec, numbered bool) {
	c.Uvarint(&u.Deployment)
	c.Text(&u.Collection, &u.Function, &u.Schema)
	c.TextList(&u.Unvalidated, &u.Hidden)
	for i := range record.List(c, &u.Versions, 32+16+4) {
		v := &u.Versions[i]
		c.Fixed(v.Sum[:], v.ID[:])
		c.Varint(&v.Created, &v.Modified)
		c.Bytes(&v.Former, &v.Entity)
		if numbered {
			codeNumbers(c, &v.Numbers)
		}
	}
}
