package command

import (
	"github.com/klauspost/compress/s2"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
)

// ErrMoved rejects a command in a partition in which its application is not active. The command has
// had no effect, and the outcome is not recorded.
var ErrMoved = fault.Replicated(fault.NoReplica, "the application is being moved to another partition; try again")

// IsMoved reports whether the command was rejected with [ErrMoved].
func (o *Outcome) IsMoved() bool {
	return o.Fault != nil && o.Fault.Code == ErrMoved.Code && o.Fault.Message == ErrMoved.Message
}

// MoveAction is the change that a [SetMove] makes.
type MoveAction byte

// Move actions. The values are stored in the log.
const (
	MoveRequest  MoveAction = iota + 1 // creates a move of App to partition To; Outcome.Handled is its ID
	MoveAttempt                        // replaces the current attempt, or aborts after [MaxMoveAttempts]
	MoveProgress                       // stores Bytes, Percent and Error
	MoveSwitch                         // stores Bytes, Sequence and Index, and routes the application to the target
	MoveAbort                          // ends the move before the switch, and stores Error
	MoveCancel                         // is like MoveAbort for any attempt
	MoveRevert                         // undoes a switch after a repair has discarded the target's copy
	MoveFinish                         // allows the source to delete its copy
)

// Limits on moves. They are part of the replication protocol.
const (
	MaxMoveAttempts = 3
	KeptMoves       = 100 // number of finished moves that are kept
)

// SetMove changes the record of a move in the system partition. Move holds the fields that the
// action uses. Except for a request or a cancellation, Move.ID and Move.Attempt must match the
// record. An action that the record's state does not allow is rejected with Conflict.
type SetMove struct {
	Action MoveAction
	Move   entity.Move
}

func (SetMove) kind() Kind { return KindSetMove }

func (o SetMove) fields(c *codec) Op {
	c.Byte((*byte)(&o.Action))
	o.Move.Fields(&c.Codec)
	return o
}

// SetResidence changes the state of a partition's copy of an application. It is idempotent, and is
// rejected with Conflict if the record has a later attempt or does not allow the change. It ends
// its log entry: any later commands are deferred.
//
// The operation names the application, so that it does not wait behind that application's writes.
type SetResidence struct {
	App     entity.AppID
	State   entity.ResidenceState
	Attempt uint32
	// Sequence and Index, which activate an incoming copy, are those of the [entity.Move].
	Sequence, Index uint64
	// Reset, for lifting a fence, restarts the change journals because a lost copy has issued
	// positions.
	Reset bool
}

func (SetResidence) kind() Kind { return KindSetResidence }

func (o SetResidence) fields(c *codec) Op {
	c.Uvarint32((*uint32)(&o.App), &o.Attempt)
	c.Byte((*byte)(&o.State))
	c.Uvarint(&o.Sequence, &o.Index)
	c.Bool(&o.Reset)
	return o
}

// LoadKeys writes one chunk of the incoming copy of the command's application. A repeated chunk has
// no effect. The command is rejected with Conflict if it skips a chunk or belongs to another
// attempt, and with IllegalArgument if it contains a key that does not move with the application.
type LoadKeys struct {
	Attempt  uint32
	Sequence uint64 // number of the chunk, starting at 1
	Data     []byte // result of [KeyChunk.Compress]
}

func (LoadKeys) kind() Kind { return KindLoadKeys }

func (o LoadKeys) fields(c *codec) Op {
	c.Uvarint32(&o.Attempt)
	c.Uvarint(&o.Sequence)
	c.Bytes(&o.Data)
	return o
}

// KeyOp is the type of a [KeyChange].
type KeyOp byte

// Types of key changes. The values are stored in the log.
const (
	KeySet KeyOp = iota + 1
	KeyDelete
	KeyDeleteRange
)

// KeyChange is one write of a [LoadKeys]. Its keys start with the source's partition number.
type KeyChange struct {
	Op  KeyOp
	Key []byte
	// Value is the new value, or the upper bound of a range. For an entry of the task queue, it is the
	// task's record.
	Value []byte
}

func (k *KeyChange) fields(c *record.Codec) {
	c.Byte((*byte)(&k.Op))
	c.Bytes(&k.Key, &k.Value)
	c.Check(k.Op >= KeySet && k.Op <= KeyDeleteRange)
}

// maxChunkBytes limits the uncompressed size of a chunk. It exceeds the size of any stored value.
const maxChunkBytes = 64 << 20

// KeyChunk is an encoded sequence of key changes.
type KeyChunk []byte

// Add appends a change.
func (k *KeyChunk) Add(change KeyChange) {
	c := record.Writer(*k)
	change.fields(&c)
	*k = c.Written()
}

// Compress returns the chunk as a Snappy block.
func (k *KeyChunk) Compress() []byte { return s2.EncodeSnappy(nil, *k) }

// Changes decodes the chunk, and reports whether it is well formed. The caller owns the result.
func (o LoadKeys) Changes() (list []KeyChange, ok bool) {
	if size, err := s2.DecodedLen(o.Data); err != nil || size > maxChunkBytes {
		return nil, false
	}
	raw, err := s2.Decode(nil, o.Data)
	if err != nil {
		return nil, false
	}
	list = make([]KeyChange, 0, min(len(raw)/32, 4096)) // enough for a chunk of index entries
	for c := record.Reader(raw); !c.Done(); {
		var change KeyChange
		change.fields(&c)
		if !c.Readable() {
			return nil, false
		}
		list = append(list, change)
	}
	return list, true
}
