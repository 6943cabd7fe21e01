package command

import (
	"cmp"

	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/storage/entity"
)

// Caller identifies the issuer of a command for the purpose of row-level rules. It carries only the
// identity. The rules and the caller's group memberships are read from the state when the command
// is applied.
type Caller struct {
	SubjectToRules bool      // whether row-level rules apply to the caller
	User           entity.ID // user ID if SubjectToRules is set; zero for a guest
	// BypassRules exempts a caller with SubjectToRules from the four rules and the stamp, but from no
	// other restriction of guests. It needs [protocol.BypassRules].
	BypassRules bool
}

// Unrestricted returns a caller that is exempt from row-level rules, such as an administrator or
// the server itself.
func Unrestricted() Caller { return Caller{} }

// ActorKind is the type of an [Actor].
type ActorKind byte

// Kinds of actor. The values are stored in the log.
const (
	ActorServer ActorKind = iota + 1 // work that no request has caused
	ActorGuest
	ActorUser
	ActorAdmin // a caller with full access
)

// Actor identifies who has caused a command, for hooks and triggers. Unlike a [Caller], it grants
// nothing. For example, a guest is the actor of a password reset, to which no rules apply.
type Actor struct {
	Kind ActorKind
	User entity.ID // zero unless Kind is ActorUser
}

// Actor returns the actor of the command. A command without one counts as an administrator's,
// unless rules apply to it.
func (c *Command) Actor() Actor {
	switch {
	case !c.By.SubjectToRules:
		return cmp.Or(c.OnBehalfOf, Actor{Kind: ActorAdmin})
	case c.By.User.IsZero():
		return Actor{Kind: ActorGuest}
	}
	return Actor{Kind: ActorUser, User: c.By.User}
}

// subjectToRulesBit is set in a command's kind byte if row-level rules apply to the caller. A
// [Kind] that has this bit does not fit into the kind byte. It is stored in the next byte, and the
// kind byte contains extendedKind instead.
const subjectToRulesBit = 1 << 7

// extendedKind is the placeholder for a kind above 127. No operation has this kind.
const extendedKind Kind = 0

// firstEncodedProtocol is the first protocol version that commands record in their header.
// A supported cluster has some commands with that version or without any; see
// [Command.IsSupported].
const firstEncodedProtocol = 12

// prefix encodes or decodes the first fields of a command: the optional protocol version and work
// budget, the operation kind, and the flag that indicates whether row-level rules apply to the
// caller.
func (c *codec) prefix(cmd *Command) (kind Kind) {
	kind = cmd.Validated.wireKind(cmd.Op)
	if cmd.Idempotent != nil {
		kind = KindIdempotent
	}
	first := byte(kind)
	if kind >= subjectToRulesBit {
		first = byte(extendedKind)
	}
	if cmd.By.SubjectToRules {
		first |= subjectToRulesBit
	}
	next := first
	versioned := cmd.Protocol >= firstEncodedProtocol
	if cmd.Budget != 0 || versioned {
		next = byte(KindMetered)
	}
	c.Byte(&next)
	if Kind(next) == KindMetered {
		// Throttle sets the first flag at a fixed byte offset, so its position must not change.
		strict := cmd.Strict && versioned
		session := cmd.Session != [32]byte{} && versioned
		source := cmd.Source != 0 && versioned
		actor := cmd.OnBehalfOf.Kind != 0 && versioned
		hideOrphans := cmd.HideOrphans && protocol.HiddenOrphans.In(cmd.Protocol)
		c.Flags(&cmd.Throttled, &versioned, &strict, &session, &source, &actor, &hideOrphans, &cmd.By.BypassRules)
		c.Check(versioned || (!strict && !session && !source && !actor))
		if c.Reading() {
			cmd.Strict = strict
			cmd.HideOrphans = hideOrphans
		}
		if versioned {
			c.Uvarint32(&cmd.Protocol)
			c.Check(cmd.Protocol >= firstEncodedProtocol && cmd.Protocol <= protocol.Newest)
		}
		c.Check(!hideOrphans || protocol.HiddenOrphans.In(cmd.Protocol))
		c.Check(!cmd.By.BypassRules || protocol.BypassRules.In(cmd.Protocol))
		c.Varint((*int64)(&cmd.Budget))
		c.Check(cmd.Budget >= MinBudget && cmd.Budget <= maxBudget)
		if session {
			c.Fixed(cmd.Session[:])
			c.Check(cmd.Session != [32]byte{})
		}
		if source {
			c.Uvarint32(&cmd.Source)
			c.Check(cmd.Source != 0)
		}
		if actor {
			c.Byte((*byte)(&cmd.OnBehalfOf.Kind))
			c.Check(cmd.OnBehalfOf.Kind >= ActorServer && cmd.OnBehalfOf.Kind <= ActorAdmin)
			if cmd.OnBehalfOf.Kind == ActorUser {
				c.Fixed(cmd.OnBehalfOf.User[:])
			}
		}
		c.Byte(&first)
	} else {
		first = next
	}
	if c.Reading() {
		kind = Kind(first &^ subjectToRulesBit)
		cmd.By.SubjectToRules = first&subjectToRulesBit != 0
	}
	if Kind(first&^subjectToRulesBit) == extendedKind {
		c.Byte((*byte)(&kind))
		c.Check(kind >= subjectToRulesBit)
	}
	return kind
}
