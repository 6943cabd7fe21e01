package command

import (
	"crypto/sha256"
	"encoding/binary"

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

// HookVerdict is the result of running a collection's hook on one [HookVersion].
type HookVerdict struct {
	Sum    [32]byte // copy of [HookVersion.Sum]
	Action HookAction
	// Patch holds the top-level properties that the hook changed, in the format of
	// [UpdateEntity.Patch]. Unlike a whole replacement, it does not repeat the entity in the log.
	Patch           []byte
	Reason, Message string
	Property        string // see [fault.Error.Property]
}

func (v *HookVerdict) fields(c *record.Codec) {
	c.Fixed(v.Sum[:])
	c.Byte((*byte)(&v.Action))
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
}

// NewHookVersion describes a write without its Sum. former is nil for a new entity, and next is nil
// for a deletion.
func NewHookVersion(former, next *entity.Entity) (v HookVersion) {
	if next != nil {
		v.ID, v.Created, v.Modified, v.Entity = next.ID, next.Created, next.Modified, next.JSON
	}
	if former != nil { // The new modification time differs in each attempt, so use the stored one.
		v.ID, v.Created, v.Modified, v.Former = former.ID, former.Created, former.Modified, former.JSON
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

func (u *Unhooked) fields(c *record.Codec) {
	c.Uvarint(&u.Deployment)
	c.Text(&u.Collection, &u.Function, &u.Schema)
	c.TextList(&u.Unvalidated, &u.Hidden)
	for i := range record.List(c, &u.Versions, 32+16+4) {
		v := &u.Versions[i]
		c.Fixed(v.Sum[:], v.ID[:])
		c.Varint(&v.Created, &v.Modified)
		c.Bytes(&v.Former, &v.Entity)
	}
}
