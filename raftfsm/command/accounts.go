package command

import (
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
)

// Limits on permissions, invitations and compound operations.
const (
	MaxPermission  = 1024 // maximum length of a permission, in bytes
	MaxPermissions = 1000 // maximum number of permissions per user, group or role
	MaxThen        = 64   // maximum number of operations in [ChangeAccount.Ops] and [Configure.Before]

	MaxInvitations  = 1000 // maximum number of open invitations per organization
	maxInviteeLabel = 1024 // maximum length of [SetInvitation.Label], in bytes
)

// Together applies First and then, unless First is rejected, the follow-up operations in Then. All
// effects become visible atomically, and the command returns the outcome of First. A rejected
// follow-up rejects the whole command.
//
// First must satisfy [Kind.MayLead] and each follow-up must satisfy [Kind.MayFollow]; otherwise the
// log entry cannot be decoded.
type Together struct {
	First Op
	Then  []Op
}

func (Together) kind() Kind { return KindTogether }

func (o Together) fields(c *codec) Op {
	c.nestedOp(&o.First, Kind.MayLead)
	for i := range record.List(&c.Codec, &o.Then, 2) {
		c.nestedOp(&o.Then[i], Kind.MayFollow)
	}
	c.Check(len(o.Then) <= MaxMany)
	return o
}

// nestedOp encodes or decodes an operation inside another operation, as a one-byte kind followed by
// the length-prefixed body. The kind must satisfy allowed.
func (c *codec) nestedOp(op *Op, allowed func(Kind) bool) {
	kind := c.kind(*op)
	c.Nested(func() { c.op(op, kind, allowed(kind)) })
}

// SetPermissions adds and removes permissions of a user, group or role. Adding a permission that
// the owner already has is not an error.
//
// It is rejected with ServiceResourceNotFound if the owner does not exist or lacks a permission
// that is to be removed. It is rejected with IllegalArgument if a permission is empty or too long,
// if the owner would have more than [MaxPermissions], or if the collection does not support
// permissions.
type SetPermissions struct {
	Collection  string
	Owner       entity.ID
	Add, Remove []string // permissions to add and remove, in the form in which they are stored
}

func (SetPermissions) kind() Kind { return KindSetPermissions }

func (o SetPermissions) fields(c *codec) Op {
	c.Text(&o.Collection)
	c.Fixed(o.Owner[:])
	c.TextList(&o.Add, &o.Remove)
	return o
}

// SeedRoles creates an application's default roles. It has no effect if the roles collection
// already exists, unless Reset is set. A reset creates any missing roles and adds the default
// permissions to every default role. Outcome.Entities contains the new roles.
//
// A reset is rejected with Conflict if CollectionDefaults is empty but the application has stored
// collection defaults, or if CollectionDefaults is not empty but the application has none.
type SeedRoles struct {
	Rules Rules // constraints on role entities
	Roles []NewRole
	Reset bool
	// Exact resets the roles as Reset does, but also revokes their non-default permissions and
	// replaces the application's stored defaults with CollectionDefaults.
	Exact              bool
	CollectionDefaults entity.CollectionDefaults // initial row-level rules and server-assigned properties of new collections
}

func (SeedRoles) kind() Kind { return KindSeedRoles }

func (o SeedRoles) fields(c *codec) Op {
	o.Rules.fields(c)
	c.Flags(&o.Reset, &o.Exact)
	o.CollectionDefaults.Fields(&c.Codec)
	for i := range record.List(&c.Codec, &o.Roles, minEntity+1) {
		o.Roles[i].Entity.fields(c)
		c.TextList(&o.Roles[i].Permissions)
	}
	return o
}

// NewRole is a role to be created, together with its permissions.
type NewRole struct {
	Entity      NewEntity // role entity; its JSON must contain a "name" property
	Permissions []string
}

// SetMembership adds an administrator to an organization or removes them from it. Outcome.Entities
// contains the administrator, and Outcome.Created reports whether the membership changed.
//
// It is rejected with ServiceResourceNotFound if the administrator or organization does not exist,
// with UnableToLeave if it would remove the last member, and with Unauthorized if Invited is set
// and there is no open invitation.
type SetMembership struct {
	Organization entity.ID
	Admin        entity.ID
	Member       bool

	Invitations []entity.ID // IDs of the invitations that this operation closes
	Invited     bool        // whether the administrator may join only if one of the listed invitations is open
}

func (SetMembership) kind() Kind { return KindSetMembership }

func (o SetMembership) fields(c *codec) Op {
	c.Fixed(o.Organization[:], o.Admin[:])
	c.Bool(&o.Member)
	for i := range record.List(&c.Codec, &o.Invitations, len(entity.ID{})) {
		c.Fixed(o.Invitations[i][:])
	}
	c.Bool(&o.Invited)
	return o
}

// SetInvitation opens or closes an invitation to an organization. Outcome.Created reports whether
// the invitation changed. The command is rejected with ServiceResourceNotFound if the organization
// does not exist, and with IllegalArgument if the organization would have more than
// [MaxInvitations] open invitations.
type SetInvitation struct {
	Organization entity.ID
	Invitee      entity.ID // ID of the invited administrator, or an ID that represents the invited email address
	Open         bool
	Label        string // invitee's name or email address, as given in the invitation
}

func (SetInvitation) kind() Kind { return KindSetInvitation }

func (o SetInvitation) fields(c *codec) Op {
	c.Fixed(o.Organization[:], o.Invitee[:])
	c.Bool(&o.Open)
	c.Text(&o.Label)
	c.Check(len(o.Label) <= maxInviteeLabel)
	return o
}

// RestoreApplication restores a deleted application, gives it a new client secret, and cancels its
// purge task. Outcome.Entities contains the application's record. It is rejected with
// EntityNotFound if the organization has no such deleted application, and with Conflict if another
// application has taken the name.
type RestoreApplication struct {
	Organization entity.ID
	Application  entity.ID
	Secret       Credential
}

func (RestoreApplication) kind() Kind { return KindRestoreApplication }

func (o RestoreApplication) fields(c *codec) Op {
	c.Fixed(o.Organization[:], o.Application[:])
	o.Secret.fields(c)
	return o
}

// TouchToken records the use of a token. The token's last access time and its longest period of
// inactivity never decrease. An unknown token is ignored.
type TouchToken struct {
	Hash     [32]byte
	Accessed int64 // time of the access, in milliseconds since the epoch
	Inactive int64 // longest interval between consecutive uses of the token, in milliseconds
}

func (TouchToken) kind() Kind { return KindTouchToken }

func (o TouchToken) fields(c *codec) Op {
	c.Fixed(o.Hash[:])
	c.Varint(&o.Accessed, &o.Inactive)
	return o
}

// TakeCode exchanges a single-use authorization code for an access token that is issued at
// Command.Time. Outcome.Created reports whether a token was issued. No token is issued if the code
// is unknown, has expired, or was created before the account's tokens were last revoked. Reusing a
// code revokes the token that was issued for it, because reuse indicates that the code was stolen.
type TakeCode struct {
	Code, Token [32]byte // storage keys of the code and of the new token
	Expires     int64    // expiration time of the token, in milliseconds since the epoch; 0 means never
}

func (TakeCode) kind() Kind { return KindTakeCode }

func (o TakeCode) fields(c *codec) Op {
	c.Fixed(o.Code[:], o.Token[:])
	c.Varint(&o.Expires)
	return o
}
