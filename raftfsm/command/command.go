// Package command defines the commands that are replicated through Raft, and their outcomes. A
// command is a logical, deterministic description of a change.
//
// A command carries every value that the state machine must not choose itself, such as IDs,
// timestamps, password hashes and the rules of the entity's type. All formats are versioned, and
// decoders reject unknown versions. The entry framing is specified in docs/format/log.md.
//
// The package performs no I/O.
package command

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
)

// RequestID identifies a client request across all of its retries. The state machine remembers
// recent IDs and returns the recorded outcome for a duplicate.
type RequestID [16]byte

// Command is a single change to one application.
type Command struct {
	Request RequestID
	Time    int64 // time at which the command was proposed, in milliseconds since the epoch
	App     entity.AppID
	By      Caller
	// OnBehalfOf is the actor if By is exempt from rules; see [Command.Actor]. The proposing node
	// replaces the zero value with the server.
	OnBehalfOf Actor
	// Protocol is the protocol version whose rules apply to the command. The proposing node sets it
	// to the version that the cluster uses. Nodes learn of a new version at different times, so a
	// command can follow one of a newer version in the log.
	//
	// Protocol is zero if the header has no version; see [Command.IsSupported]. A command with a
	// version must have a budget.
	Protocol uint32
	// Budget is the maximum amount of work that applying the command may take; see [DefaultBudget].
	// Zero means no limit.
	Budget work.Units
	// Throttled lowers the work limit of a metered command to the amount returned by
	// [ThrottledWork]; see [Throttle].
	Throttled bool
	// Strict rejects a patch that spells a stored property differently, instead of merging the two
	// spellings.
	Strict bool
	// HideOrphans treats the entities that an earlier command's cascade will delete as unreadable,
	// even if By is exempt from rules. It is not encoded before protocol 14.
	HideOrphans bool
	// Session, if not zero, is the hash of the caller's access token. The command is rejected if that
	// token has been revoked since the request was authenticated.
	Session [32]byte
	// Source, if not zero, identifies the network from which the client sent the request. Leaders use
	// it to schedule commands fairly; it does not affect the outcome.
	Source uint32
	// FirstPartition, if not zero, is the partition in which an earlier try with the same request ID
	// may have been applied. The proposer starts there, even after a move. It is never encoded.
	FirstPartition entity.Partition

	Idempotent *Idempotent // nil unless the request has an idempotency key
	Validated  *Validated  // nil unless the proposer has run schemas or hooks for Op
	Op         Op
}

// Op is the operation that a command performs. Only types in this package implement it.
type Op interface {
	kind() Kind
	// fields encodes or decodes the operation's fields in wire order. When decoding, it returns
	// the decoded operation.
	fields(c *codec) Op
}

// TermStart is a no-op that a node proposes when it becomes the leader of a partition. Once it has
// been applied, the leader can safely use its commit index to serve linearizable reads.
//
// With empty fields, it pads the log after a large entry, or tests whether an application is
// active.
type TermStart struct {
	Term uint64
	Node string
}

func (TermStart) kind() Kind { return KindTermStart }

func (o TermStart) fields(c *codec) Op {
	c.Uvarint(&o.Term)
	c.Text(&o.Node)
	return o
}

// MaxEntity is the maximum size of an entity's JSON, in bytes. It is not configurable because all
// replicas must reach the same decision.
const MaxEntity = 5_000_000

// Rules are the constraints of an entity type. They are included in the command so that the outcome
// depends only on the state and the command.
type Rules struct {
	Collection string // canonical collection name, plural and lowercase
	Type       string // singular type name, used in error messages
	// Unique lists the properties whose values must be unique within the collection, most specific
	// first. The properties share one namespace: for example, one user's username cannot be another
	// user's email address.
	Unique   []string
	Required []string // properties that a patch cannot remove
}

// fields encodes or decodes the rules as a single byte string, which the decoder uses as a cache
// key.
func (r *Rules) fields(c *codec) {
	if !c.Reading() {
		c.Nested(func() { r.names(&c.Codec) })
		return
	}
	var raw []byte
	c.Bytes(&raw)
	known, ok := c.known[string(raw)]
	if ok {
		*r = known
		return
	}
	in := record.Reader(raw)
	r.names(&in)
	if !in.Done() {
		c.Check(false)
		return
	}
	c.remember(raw, r)
}

func (r *Rules) names(c *record.Codec) {
	c.Text(&r.Collection, &r.Type)
	c.TextList(&r.Unique, &r.Required)
}

// Credential is a secret that is stored with an entity.
type Credential struct {
	Kind  byte   // credential type, such as entity.CredentialPassword
	Value []byte // encoded password hash or client secret
}

func (s *Credential) fields(c *codec) {
	c.Byte(&s.Kind)
	c.Bytes(&s.Value)
}

// NewEntity is an entity to be created. JSON must be a compact object of client-defined properties,
// without system properties or null values. Its keys must be unique when case is ignored.
type NewEntity struct {
	ID          entity.ID
	Created     int64 // creation time, in milliseconds since the epoch
	Modified    int64
	JSON        []byte
	Credentials []Credential
}

// minEntity is the minimum encoded size of a NewEntity, in bytes.
const minEntity = 16 + 4

func (e *NewEntity) fields(c *codec) {
	c.Fixed(e.ID[:])
	c.Varint(&e.Created, &e.Modified)
	c.Bytes(&e.JSON)
	for i := range record.List(&c.Codec, &e.Credentials, 2) {
		e.Credentials[i].fields(c)
	}
}

// optionalEntity encodes or decodes an entity that may be nil.
func (c *codec) optionalEntity(e **NewEntity) {
	if e := record.Optional(&c.Codec, e); e != nil {
		e.fields(c)
	}
}

// CreateEntities creates entities in one collection, and creates the collection if necessary. With
// no items, it creates only the collection. Outcome.Entities contains the new entities in order.
//
// An item can fail with errors such as Duplicate and EntityTooLarge. If Partial is set, a failed
// item is skipped and reported in Outcome.Errors; otherwise the first failure rejects the whole
// command.
type CreateEntities struct {
	Rules   Rules
	Items   []NewEntity
	Partial bool
}

func (CreateEntities) kind() Kind { return KindCreateEntities }

func (o CreateEntities) fields(c *codec) Op {
	c.createEntities(&o)
	return o
}

func (c *codec) createEntities(o *CreateEntities) {
	o.Rules.fields(c)
	c.Bool(&o.Partial)
	for i := range record.List(&c.Codec, &o.Items, minEntity) {
		o.Items[i].fields(c)
	}
}

// Target identifies an existing entity by ID or, if ID is zero, by the first alias that matches an
// entity.
type Target struct {
	ID      entity.ID
	Aliases []Alias
}

func (t *Target) fields(c *codec) {
	c.Fixed(t.ID[:])
	for i := range record.List(&c.Codec, &t.Aliases, 2) {
		c.Text(&t.Aliases[i].Property, &t.Aliases[i].Value)
	}
}

// Alias identifies an entity by the value of a unique property.
type Alias struct{ Property, Value string }

// UpdateEntity merges Patch, a compact JSON object, into the top level of an entity. A null or
// empty string removes a property unless Rules.Required lists it. Keys are matched
// case-insensitively and keep their stored spelling. The modification time becomes
// max(Command.Time, previous+1).
//
// If no entity matches Target and Create is not nil, the operation creates that entity instead and
// sets Outcome.Created. Outcome.Entities contains the resulting entity.
//
// It is rejected with ServiceResourceNotFound if no entity matches and Create is nil, and with
// UnexpectedEntityType if Target.ID belongs to another collection of the application. It can also
// be rejected with Duplicate or EntityTooLarge.
type UpdateEntity struct {
	Rules  Rules
	Target Target
	Patch  []byte
	Create *NewEntity
}

func (UpdateEntity) kind() Kind { return KindUpdateEntity }

func (o UpdateEntity) fields(c *codec) Op {
	c.updateEntity(&o)
	return o
}

func (c *codec) updateEntity(o *UpdateEntity) {
	o.Rules.fields(c)
	o.Target.fields(c)
	c.Bytes(&o.Patch)
	c.optionalEntity(&o.Create)
}

// DeleteEntity removes an entity along with its unique values and credentials. Outcome.Entities
// contains the entity's final state. It is rejected with ServiceResourceNotFound if the entity does
// not exist.
type DeleteEntity struct {
	Collection string
	Target     Target
}

func (DeleteEntity) kind() Kind { return KindDeleteEntity }

func (o DeleteEntity) fields(c *codec) Op {
	c.Text(&o.Collection)
	o.Target.fields(c)
	return o
}

// CreateCollections creates empty collections. Existing collections are left unchanged.
type CreateCollections struct{ Names []string }

func (CreateCollections) kind() Kind { return KindCreateCollections }

func (o CreateCollections) fields(c *codec) Op {
	c.TextList(&o.Names)
	return o
}

// SetCredential replaces one of an entity's credentials. If RevokeTokens is set, all tokens issued
// to that entity up to Command.Time become invalid. To revoke tokens without changing the stored
// credential, leave Credential.Value empty.
//
// If Expect is not nil, the command is rejected with Conflict unless the stored credential equals
// Expect. This detects a change made after the proposer verified the old password. The command is
// rejected with ServiceResourceNotFound if the entity does not exist.
type SetCredential struct {
	Collection   string
	Owner        entity.ID
	Credential   Credential
	Expect       []byte
	RevokeTokens bool
}

func (SetCredential) kind() Kind { return KindSetCredential }

func (o SetCredential) fields(c *codec) Op {
	c.Text(&o.Collection)
	c.Fixed(o.Owner[:])
	o.Credential.fields(c)
	c.Bool(&o.RevokeTokens)
	expects := o.Expect != nil
	c.Bool(&expects)
	if !expects {
		return o
	}
	c.Bytes(&o.Expect)
	if o.Expect == nil {
		o.Expect = []byte{}
	}
	return o
}

// PutToken stores a token's record.
type PutToken struct {
	Hash  [32]byte
	Token entity.Token
}

func (PutToken) kind() Kind { return KindPutToken }

func (o PutToken) fields(c *codec) Op {
	c.Fixed(o.Hash[:])
	o.Token.Fields(&c.Codec)
	return o
}

// RevokeToken removes a token's record and invalidates all other tokens of the same session, both
// older and newer. An unknown token is ignored.
type RevokeToken struct{ Hash [32]byte }

func (RevokeToken) kind() Kind { return KindRevokeToken }

func (o RevokeToken) fields(c *codec) Op {
	c.Fixed(o.Hash[:])
	return o
}

// InitCluster stores the cluster's identity in tables.Cluster. It has no effect if the identity
// is already set.
type InitCluster struct{ Cluster entity.Cluster }

func (InitCluster) kind() Kind { return KindInitCluster }

func (o InitCluster) fields(c *codec) Op {
	o.Cluster.Fields(&c.Codec)
	return o
}

// NewApplication describes an application to be created. The state machine assigns its number and
// stores JSON of this form:
//
//	{"name":"org/app","organization":"uuid","number":17,"partition":3,"open":true,"owned":true}
type NewApplication struct {
	ID        entity.ID
	Name      string // lowercase name without the organization prefix
	Partition entity.Partition
	Secret    string
	Open      bool // whether guests have full access, as in the sandbox application
	Owned     bool // whether users can access only the entities that they own
}

func (a *NewApplication) fields(c *codec) {
	c.Fixed(a.ID[:])
	c.Text(&a.Name)
	c.Uvarint32((*uint32)(&a.Partition))
	c.Text(&a.Secret)
	c.Flags(&a.Open, &a.Owned)
}

// CreateOrganization atomically creates an organization, its owner and its first application. The
// owner may instead be an existing administrator. Outcome.Entities contains the organization, the
// owner and the application, in that order. It is rejected with Duplicate if a unique value is
// already in use, and with ServiceResourceNotFound if OwnerID does not exist.
type CreateOrganization struct {
	Organization NewEntity // new organization; its JSON must contain "name", and its credential is the client secret
	Name         string    // organization name in its original case; its lowercase form is the prefix of application names
	Owner        *NewEntity
	OwnerID      entity.ID // existing administrator to use as the owner if Owner is nil
	Application  *NewApplication
}

func (CreateOrganization) kind() Kind { return KindCreateOrganization }

func (o CreateOrganization) fields(c *codec) Op {
	o.Organization.fields(c)
	c.Text(&o.Name)
	c.optionalEntity(&o.Owner)
	c.Fixed(o.OwnerID[:])
	if a := record.Optional(&c.Codec, &o.Application); a != nil {
		a.fields(c)
	}
	return o
}

// CreateApplication adds an application to an organization. It is rejected with ApplicationExists
// if the name is in use, and with ServiceResourceNotFound if the organization does not exist.
type CreateApplication struct {
	Organization entity.ID
	Application  NewApplication
}

func (CreateApplication) kind() Kind { return KindCreateApplication }

func (o CreateApplication) fields(c *codec) Op {
	c.Fixed(o.Organization[:])
	o.Application.fields(c)
	return o
}

// DeleteApplication moves an application's record to the collection of deleted applications and
// schedules a task that purges its data. The task has the same ID as the application. The command
// is rejected with EntityNotFound if the application does not exist, and with Conflict if a
// previously deleted application has the same name.
type DeleteApplication struct {
	Organization entity.ID
	Application  entity.ID
	PurgeAt      int64 // earliest start of the purge, in milliseconds since the epoch; 0 means never
}

func (DeleteApplication) kind() Kind { return KindDeleteApplication }

func (o DeleteApplication) fields(c *codec) Op {
	c.Fixed(o.Organization[:], o.Application[:])
	c.Varint(&o.PurgeAt)
	return o
}

// PutMember adds or updates a node in the member table. An existing member keeps its join time and
// state. If Replaces is set, it identifies a member with the same name that has lost its disk, and
// that member is removed atomically.
//
// It is rejected with Conflict if the ID belongs to a removed member or another current member has
// the name, and with IllegalArgument if the name or state is invalid.
type PutMember struct {
	Member   entity.Member
	Replaces entity.NodeID
}

func (PutMember) kind() Kind { return KindPutMember }

func (o PutMember) fields(c *codec) Op {
	c.Nested(func() { o.Member.Fields(&c.Codec) })
	c.Text((*string)(&o.Replaces))
	return o
}

// SetMemberState drains a member, returns it to service, or removes it permanently. It is rejected
// with EntityNotFound if the member does not exist, and with Conflict if the member has been
// removed.
type SetMemberState struct {
	ID    entity.NodeID
	State entity.MemberState
}

func (SetMemberState) kind() Kind { return KindSetMemberState }

func (o SetMemberState) fields(c *codec) Op {
	c.Text((*string)(&o.ID))
	c.Byte((*byte)(&o.State))
	return o
}

// SetMemberDown sets [entity.Member.DownSince]. It does nothing if the member does not exist.
type SetMemberDown struct {
	ID    entity.NodeID
	Since int64
}

func (SetMemberDown) kind() Kind { return KindSetMemberDown }

func (o SetMemberDown) fields(c *codec) Op {
	c.Text((*string)(&o.ID))
	c.Varint(&o.Since)
	return o
}

// SetPlacements replaces partition placements atomically. Each placement's version must be exactly
// one greater than the stored version, which proves that the proposer saw the latest placement;
// otherwise the command is rejected with Conflict. It is rejected with IllegalArgument if a
// placement lists a replica twice or contains an invalid replica number.
type SetPlacements struct{ Placements []entity.Placement }

func (SetPlacements) kind() Kind { return KindSetPlacements }

func (o SetPlacements) fields(c *codec) Op {
	for i := range record.List(&c.Codec, &o.Placements, 1) {
		c.Nested(func() { o.Placements[i].Fields(&c.Codec) })
	}
	return o
}

// SetProtocol enables the commands and messages of a protocol version, and stores the version in
// tables.Protocol. The version never decreases. The proposer must first verify that every member
// supports the version.
type SetProtocol struct{ Version uint32 }

func (SetProtocol) kind() Kind { return KindSetProtocol }

func (o SetProtocol) fields(c *codec) Op {
	c.Uvarint32(&o.Version)
	return o
}

// startupProtocol is the protocol version that a starting node of release 0.4 assumes until it has
// read the cluster's version.
const startupProtocol = 12

// IsSupported reports whether this release has the rules of the command's protocol.
//
// An older command is supported only if a cluster of protocol 13 can propose it, and if the current
// rules give it the same effect and cost. The TermStart of a new leader has no version. A starting
// node of release 0.4 uses protocol 12, but only to create the cluster and to manage its members
// and placements.
func (c *Command) IsSupported() bool {
	if c.Protocol >= protocol.Oldest {
		return true
	}
	switch op := c.Op.(type) {
	case TermStart:
		return true
	case SetProtocol:
		return c.Protocol == startupProtocol && op.Version >= protocol.Oldest
	}
	return c.Protocol == startupProtocol && c.ManagesCluster()
}

// ManagesCluster reports whether the command only creates the cluster, or changes its members, its
// placements or its protocol. A node proposes no other command before [protocol.OldestPeer].
func (c *Command) ManagesCluster() bool {
	switch c.Op.(type) {
	case InitCluster, PutMember, SetMemberState, SetMemberDown, SetPlacements, OpenPartitions, SetProtocol:
		return true
	}
	return false
}

// MinProtocol returns the oldest supported protocol version that has all of the command's
// operations.
func (c *Command) MinProtocol() (version uint32) {
	if c.By.BypassRules {
		version = uint32(protocol.BypassRules)
	}
	for op := range All(c.Op) {
		version = max(version, op.kind().Protocol())
		switch op := op.(type) {
		case Configure:
			version = max(version, uint32(op.minProtocol()))
		case CreateAPIKey:
			if op.Key.BypassRules {
				version = max(version, uint32(protocol.BypassRules))
			}
		}
	}
	return version
}

// KeepsVersion reports whether the command is guaranteed not to change the application's
// [entity.Version]. That is the case for a command that does nothing but add a token, record the
// use of a token or an API key, or store an idempotency record or audit events.
func (c *Command) KeepsVersion() bool {
	for op := range All(c.Op) {
		switch op := op.(type) {
		case Together, PutToken, TouchToken, RecordUses, RecordNoOp, RecordAuditEvents:
		case ChangeAccount:
			if op.Event.Kind != account.SignIn {
				return false
			}
		default:
			return false
		}
	}
	return true
}

// Outcome is the result of applying a command, and is the same on all replicas. If Fault is not
// nil, the command was rejected and changed nothing.
type Outcome struct {
	Fault    *fault.Error
	Entities []entity.Entity
	Created  bool        // whether UpdateEntity or Connect created its target entity
	Errors   []ItemError // items that were skipped by a bulk command

	Source      entity.ID // ID of the source entity, for Connect and Disconnect
	Collections []string  // collection name of each element of Entities, for Connect and Disconnect
	Handled     int       // number of items processed by a bulk command
	Deployment  uint64    // ID of the deployment, for SubmitDeployment
	Steps       []Step    // result of each operation in a Batch
	// Unvalidated lists the entity versions that have not been validated against the schemas of
	// their collections; see [Validated]. If it is not empty, the command was rejected. Such an
	// outcome is not recorded, so the proposer can retry with the same request ID.
	Unvalidated []Unvalidated
	// Unhooked is like Unvalidated for the writes that lack the verdict of a hook. It holds at most
	// [MaxManyBytes] or one version, so a command can need several attempts.
	Unhooked []Unhooked
	// Remaining is the number of trailing items that were not applied because the command reached
	// its work limit. [Complete] proposes further commands for them.
	Remaining int
	// Throttled reports that the command had no effect because it exceeded the work limit for
	// throttled commands. The outcome is not recorded, so the proposer can retry the command later.
	Throttled bool
	// Function is the result of the function whose [Commit] was applied.
	Function *FunctionResult
	// Conflict is set if a Commit failed validation or if a [ChangeRecords] with an idempotency key
	// found another revision. The outcome is not recorded.
	Conflict *Conflict

	// The following fields are set only for commands with a budget. They are neither recorded nor
	// sent to other nodes.

	// Work is the number of work units charged for applying the command.
	Work work.Units
	// Deferred reports that the command was not run because earlier commands in the same log entry
	// had reached the entry's work limit. The leader proposes the command again in a later entry.
	Deferred bool
}

// ItemError describes why an item of a bulk operation was skipped.
type ItemError struct {
	Index    int
	Code     fault.Code
	Message  string
	Reason   string // see [fault.Error.Reason]
	Property string // see [fault.Error.Property]
}

// These are the [Rules] for the entity types that the management application stores.
var (
	admins        = Rules{Collection: "admins", Type: "user", Unique: []string{"username", "email"}, Required: []string{"username", "email"}}
	organizations = Rules{Collection: "organizations", Type: "organization", Unique: []string{"name"}, Required: []string{"name"}}
	applications  = Rules{Collection: "applications", Type: "application", Unique: []string{"name"}, Required: []string{"name"}}
	deletedApps   = Rules{Collection: "deletedapplications", Type: "application", Unique: []string{"name"}, Required: []string{"name"}}
)

// Admins returns the [Rules] for administrator accounts, which are stored in the management
// application.
func Admins() Rules { return admins }

// Organizations returns the [Rules] for organization records.
func Organizations() Rules { return organizations }

// Applications returns the [Rules] for the records of active applications.
func Applications() Rules { return applications }

// DeletedApplications returns the [Rules] for the records of deleted applications.
func DeletedApplications() Rules { return deletedApps }
