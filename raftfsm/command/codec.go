package command

import (
	"encoding/binary"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
)

// entryVersion is the format version, which is stored in the first byte of every log entry.
const entryVersion = 1

// minCommand is the minimum encoded size of a command, in bytes.
const minCommand = 1 + 16 + 1 + 1 + 4

// AppendEntry appends the payload of a Raft log entry that contains one or more commands. The
// layout is:
//
//	version (1 byte) · count (uvarint) · commands
func AppendEntry(dst []byte, cmds []Command) []byte {
	c := codec{Codec: record.Writer(dst)}
	c.Version(entryVersion)
	c.Len(len(cmds), minCommand)
	for i := range cmds {
		c.command(&cmds[i])
	}
	return c.Written()
}

// AppendEncoded is like [AppendEntry] for commands that [AppendCommand] has already encoded. It
// lets each proposer encode its own command, so that the proposal queue only has to copy bytes.
func AppendEncoded(dst []byte, cmds [][]byte) []byte {
	dst = append(dst, entryVersion)
	dst = binary.AppendUvarint(dst, uint64(len(cmds)))
	for _, c := range cmds {
		dst = append(dst, c...)
	}
	return dst
}

// Encode is like [AppendCommand], but returns fault.IllegalArgument if a decoder would reject the
// command. Proposers must use it for every command that contains client input, because a committed
// entry that cannot be decoded halts all replicas of its partition, and restarting them does not
// help.
func Encode(dst []byte, cmd *Command) ([]byte, error) {
	c := codec{Codec: record.Writer(dst)}
	if kind := c.command(cmd); !c.Readable() {
		return nil, fault.New(fault.IllegalArgument,
			"request exceeds a limit of the replicated log (command kind %d); use shorter values or split it into smaller requests", kind)
	}
	return c.Written(), nil
}

// AppendCommand appends the encoding of one command without checking that it can be decoded. See
// [Encode].
func AppendCommand(dst []byte, cmd *Command) []byte {
	c := codec{Codec: record.Writer(dst)}
	c.command(cmd)
	return c.Written()
}

// DecodeEntry decodes the output of [AppendEntry]. It returns a Corrupt error if the entry is
// truncated or has an unknown format. Byte slices in the commands alias b, which must not be
// modified while they are in use.
func DecodeEntry(b []byte) ([]Command, error) {
	var d Decoder
	return d.Decode(nil, b)
}

// Decoder decodes log entries and caches the [Rules] that they contain. The zero value is ready to
// use. A Decoder is not safe for concurrent use.
type Decoder struct {
	codec     codec
	allocated []record.Allocated // one element for each command of the latest entry
}

// Allocated returns the counts for command i of the latest entry, which must have been decoded
// without an error. They omit [Rules], so they do not depend on the cache.
func (d *Decoder) Allocated(i int) record.Allocated { return d.allocated[i] }

// Decode is like [DecodeEntry] but appends the commands to dst.
func (d *Decoder) Decode(dst []Command, b []byte) ([]Command, error) {
	c := &d.codec
	c.Codec = record.Reader(b)
	defer func() { c.Codec = record.Codec{} }() // Do not retain a reference to b.
	c.Version(entryVersion)
	n := c.Len(0, minCommand)
	c.Check(n > 0)
	c.TakeAllocated() // The list of commands belongs to none of them.
	d.allocated = d.allocated[:0]
	for range n {
		dst = append(dst, Command{})
		cmd := &dst[len(dst)-1]
		kind := c.command(cmd)
		d.allocated = append(d.allocated, c.TakeAllocated())
		if cmd.Protocol > protocol.Newest {
			return dst[:len(dst)-1], corrupt("log entry requires protocol %d, but this version of Trellis supports at most %d; upgrade this node",
				cmd.Protocol, protocol.Newest)
		}
		if cmd.Op == nil {
			return dst[:len(dst)-1], corrupt("log entry is truncated or contains command kind %d, which this version of Trellis does not support", kind)
		}
	}
	if !c.Done() {
		return dst, corrupt("log entry is malformed or has an unsupported version")
	}
	return dst, nil
}

// Kind returns the kind of the command's operation.
func (c *Command) Kind() Kind { return c.Op.kind() }

// KindOf returns the kind of an operation.
func KindOf(op Op) Kind { return op.kind() }

// codec encodes and decodes commands.
type codec struct {
	record.Codec
	known map[string]Rules // cache of decoded rules, keyed by their encoding
}

// command encodes or decodes a command and returns its kind. The layout is:
//
//	kind (1 byte) · request ID (16) · time (varint) · application (uvarint) · body size (4) · body
//
// If row-level rules apply to the caller, the kind has subjectToRulesBit set, and the caller's
// 16-byte UUID, which is zero for a guest, follows the application. A command with a budget is
// preceded by:
//
//	KindMetered (1 byte) · flags (1: throttled, 2: versioned, 4: strict) · [protocol (uvarint)] · budget (varint)
func (c *codec) command(cmd *Command) Kind {
	kind := c.header(cmd)
	c.Sized(func() { c.body(cmd, kind) })
	return kind
}

// body encodes or decodes a command's operation. Its validation results enclose the operation, and
// its idempotency key encloses both. kind identifies the outermost of these parts.
func (c *codec) body(cmd *Command, kind Kind) {
	anyKind := func(Kind) bool { return true }
	if kind != KindIdempotent {
		c.validatedOp(&cmd.Validated, &cmd.Op, kind, anyKind)
		return
	}
	if c.Reading() {
		cmd.Idempotent = new(Idempotent)
	}
	c.Fixed(cmd.Idempotent.Key[:], cmd.Idempotent.Fingerprint[:])
	kind = cmd.Validated.wireKind(cmd.Op)
	c.Byte((*byte)(&kind))
	c.Nested(func() { c.validatedOp(&cmd.Validated, &cmd.Op, kind, anyKind) })
	c.Rest(&cmd.Idempotent.Selected)
}

// header encodes or decodes the fields that precede the body of a command, and returns its kind.
func (c *codec) header(cmd *Command) Kind {
	kind := c.prefix(cmd)
	c.Fixed(cmd.Request[:])
	c.Varint(&cmd.Time)
	c.Uvarint32((*uint32)(&cmd.App))
	if cmd.By.SubjectToRules {
		c.Fixed(cmd.By.User[:])
	}
	return kind
}

// kind encodes or decodes the kind of an operation. A nil operation has kind 0.
func (c *codec) kind(op Op) (kind Kind) {
	if op != nil {
		kind = op.kind()
	}
	c.Byte((*byte)(&kind))
	return kind
}

// op encodes or decodes an operation of the given kind. The caller passes false for the "allowed"
// parameter if that kind must not appear at this point in the command, which lets callers bound how
// deeply operations nest. When decoding, *op remains nil if the kind is unknown or not allowed.
func (c *codec) op(op *Op, kind Kind, allowed bool) {
	if !c.Reading() {
		c.Check(allowed)
		(*op).fields(c)
	} else if empty := kind.spec().op; allowed && empty != nil {
		*op = empty.fields(c)
	} else {
		c.Check(false)
	}
}

// These constants limit a decoder's cache of [Rules]. maxRules is the maximum number of cached
// values, and maxRulesSize is the maximum encoded size of a cached value, in bytes.
const (
	maxRules     = 256
	maxRulesSize = 4096
)

// remember adds decoded rules to the cache.
func (c *codec) remember(raw []byte, rules *Rules) {
	if len(raw) > maxRulesSize {
		return
	}
	if c.known == nil || len(c.known) >= maxRules {
		c.known = make(map[string]Rules)
	}
	c.known[string(raw)] = *rules
}

func (c *codec) ids(list *[]entity.ID) {
	for i := range record.List(&c.Codec, list, len(entity.ID{})) {
		c.Fixed((*list)[i][:])
	}
}

func (c *codec) seqs(list *[]entity.Seq) {
	for i := range record.List(&c.Codec, list, 1) {
		c.Uvarint((*uint64)(&(*list)[i]))
	}
}

func corrupt(format string, args ...any) error {
	return fault.New(fault.Corrupt, format, args...)
}
