package write

import (
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/storage/entity"
)

// A Policy selects the steps of a write. All policies are declared in this file. The zero value of
// each field selects what a [Client] write does, so a policy lists only its exceptions.
//
// No policy can omit the work limit. The checks that restrict only users and guests, such as the
// protection of a team's last admin, depend on the caller of the command instead of the policy.
// They never apply to an import or a cascade.
type Policy struct {
	// Name identifies the writers that use the policy, in docs/reference/write-sequence.md.
	Name string

	// SkipAuthorization omits the checks of the stored entity before an update or a deletion: the
	// row-level rules, the protection of teams and of a collection that is being dropped, and the
	// evidence that deleting an account needs. A replacement never runs these checks.
	SkipAuthorization bool
	Properties        PropertyMode
	Hook              HookMode
	SkipSchema        bool
	// SkipSizes omits the setting entityBytes, and the maximum size of an entity in an update of
	// [Managed] properties.
	SkipSizes     bool
	References    ReferenceMode
	SkipSequences bool // omits assigning and checking sequence numbers
	// SkipRuleIndex accepts an entity whose properties in the read rule are too large to be indexed.
	SkipRuleIndex bool
	// SkipKeys omits the unique keys, and the addresses that accounts have reserved.
	SkipKeys   bool
	Duplicates DuplicateMode
	ID         IDMode
	// SkipAccount omits the transition of an account's state that an update of its entity implies.
	SkipAccount bool
	Revision    RevisionMode
	Trigger     TriggerMode
	Quota       QuotaMode

	// SkipMissingIncrements makes the handler of a batch omit an increment of a UUID that does not
	// exist, instead of rejecting the batch.
	SkipMissingIncrements bool

	Dependents DependentMode
	AccessData AccessDataMode

	signUp signUp
}

// PropertyMode specifies how a write turns its input into the properties of the new version.
type PropertyMode byte

const (
	// Input passes through protection, spelling, the merge or the defaults, the stamp and the create
	// or update rule, and then through the hook and the schema; see package revision.
	Input PropertyMode = iota
	// Exported properties are like Input, but get no default values and keep their spelling. Their
	// integers and vectors are not checked.
	Exported
	// Managed properties are chosen by the server. They are merged into the stored version without
	// any of these steps, so Hook and SkipSchema have no effect on an update.
	Managed
)

// HookMode specifies whether a write needs the verdict of its collection's hook.
type HookMode byte

const (
	// HookRequired rejects a write without a verdict that allows it.
	HookRequired HookMode = iota
	// HookAlreadyRun is for a writer that has run the hook itself, and sends the resulting version.
	// In a collection with a hook, that version has already passed through package revision, so it
	// gets no default values and keeps its spelling.
	HookAlreadyRun
	// HookSkipped runs no hook.
	HookSkipped
)

// ReferenceMode specifies how a write checks its references, and the references to its entity.
type ReferenceMode byte

const (
	// ReferencesChecked requires each new target to be stored, accessible and matching.
	ReferencesChecked ReferenceMode = iota
	// ReferencesAllowSelf also accepts a new entity that refers to itself.
	ReferencesAllowSelf
	// ReferencesSkipped checks no reference.
	ReferencesSkipped
)

// DuplicateMode specifies what happens if another entity has the name or another unique value.
type DuplicateMode byte

const (
	// DuplicatesRejected rejects the write.
	DuplicatesRejected DuplicateMode = iota
	// DuplicatesRenamed checks no unique value, and is only for updates that set none. If a restore
	// has made names unique since the entity was written, and its name is taken, the entity is
	// renamed.
	DuplicatesRenamed
)

// IDMode specifies how a write checks that the ID of a new entity is unused.
type IDMode byte

const (
	// IDCheckedFirst checks the ID before the properties.
	IDCheckedFirst IDMode = iota
	// IDCheckedLast checks the ID after the properties in protocol 13, and is otherwise like
	// IDCheckedFirst.
	IDCheckedLast
	// IDMoved is for an entity that the same command deletes from another collection.
	IDMoved
)

// RevisionMode specifies how an update changes the revision and the time of modification.
type RevisionMode byte

const (
	// RevisionNew changes both.
	RevisionNew RevisionMode = iota
	// RevisionKeepsTime changes only the revision.
	RevisionKeepsTime
	// RevisionUnchanged changes neither, and ignores the patch. The update only rebuilds the index
	// entries, so it is not journaled unless it renames the entity.
	RevisionUnchanged
)

// TriggerMode specifies whether a write queues the trigger of its collection.
type TriggerMode byte

const (
	// TriggerQueued rejects the write if the queue is full.
	TriggerQueued TriggerMode = iota
	// TriggerForced stores the call as failed if the queue is full, because other callers must not be
	// able to make the write fail.
	TriggerForced
	// TriggerSkipped queues no call.
	TriggerSkipped
)

// QuotaMode specifies which quotas [Writer.Commit] can exceed. It has no effect on a deletion.
type QuotaMode byte

const (
	// QuotaCharged waives no quota.
	QuotaCharged QuotaMode = iota
	// QuotaWaivedForDerived waives the growth of composite indexes and of data modeling records.
	QuotaWaivedForDerived
	// QuotaWaivedForAccount waives all quotas. It is only for the names and the status of an account.
	QuotaWaivedForAccount
)

// DependentMode specifies how a deletion treats the entities that refer to its entity.
type DependentMode byte

const (
	// DependentsChecked rejects the deletion if a reference restricts it, and otherwise queues a
	// cascade.
	DependentsChecked DependentMode = iota
	// DependentsCascaded queues a cascade, and rejects nothing.
	DependentsCascaded
	// DependentsKept leaves the dependents, and the activities of a deleted user, unchanged.
	DependentsKept
)

// AccessDataMode specifies what a deletion does with credentials, sessions, records and
// permissions.
type AccessDataMode byte

const (
	// AccessDataRemoved removes them.
	AccessDataRemoved AccessDataMode = iota
	// AccessDataOfGrantees removes them only in the collections that can have any. It also starts the
	// task that deletes the roles of a group, which the proposer of other deletions starts.
	AccessDataOfGrantees
	// AccessDataKept keeps them.
	AccessDataKept
)

// The policies of the writers whose input comes from a client or a function.
var (
	// Client is for requests, batches, writes by query, connections and uploads. It runs every step.
	Client = Policy{Name: "Request"}

	// Mutation is for the writes of a mutation, which runs the hooks before it is proposed.
	Mutation = Policy{Name: "Mutation", Hook: HookAlreadyRun, SkipMissingIncrements: true}

	// Deployment is for the roles and the empty groups that a deployment creates.
	Deployment = Policy{Name: "Roles and groups of a deployment", SkipSchema: true}

	// RowImport is for the rows of a JSON or CSV file.
	RowImport = Policy{Name: "Import of rows", References: ReferencesAllowSelf, Trigger: TriggerSkipped}

	// ExportImport is for the entities of an export, which have already passed through the hook.
	ExportImport = Policy{Name: "Import of an export", Hook: HookSkipped, References: ReferencesAllowSelf, Trigger: TriggerSkipped}

	// Restore stores each entity as it was exported. Its settings may have been declared after it was
	// written, and its targets may follow later. The entities that a restore deletes to free an ID
	// must neither block it nor take their dependents with them.
	Restore = Policy{
		Name:          "Restore of an export",
		Properties:    Exported,
		Hook:          HookSkipped,
		SkipSchema:    true,
		References:    ReferencesSkipped,
		SkipSequences: true,
		SkipRuleIndex: true,
		SkipKeys:      true,
		SkipAccount:   true,
		Trigger:       TriggerSkipped,
		Dependents:    DependentsKept,
	}
)

// The policies of the writes that the server makes itself. Each lists its differences from
// [managed].
var (
	// AccountState stores the properties that a recovery or another event has changed. Neither the
	// account's holder nor another user may be able to prevent that.
	AccountState = managed("Change of an account's state", func(p *Policy) {
		p.SkipKeys = false
		p.Duplicates = DuplicatesRejected
		p.Trigger = TriggerForced
		p.Quota = QuotaWaivedForAccount
	})

	// Cascade deletes the dependents of a deleted entity, clears their references, and removes the
	// profile of a deleted user from activities. The deletion has already been acknowledged.
	Cascade = managed("Cascade", func(p *Policy) {
		p.Trigger = TriggerForced
		p.Quota = QuotaWaivedForDerived
		p.Dependents = DependentsCascaded
		p.AccessData = AccessDataOfGrantees
	})

	// Clear deletes the entities of a collection that is being cleared or dropped.
	Clear = managed("`_clear` or drop of a collection", func(*Policy) {})

	// Reindex moves an entity to the current index plan.
	Reindex = managed("Reindex", func(p *Policy) { p.Revision = RevisionUnchanged })

	// Rename renames an entity that has a unique value of a restored one.
	Rename = managed("Rename by a restore", func(*Policy) {})

	// FileImport attaches an imported file to its entity, whose times were imported before.
	FileImport = managed("Import of an attached file", func(p *Policy) {
		p.SkipSizes = false
		p.Revision = RevisionKeepsTime
	})
)

// The policies of the registry, whose entities are organizations, applications and administrators.
var (
	// Registry creates and deletes such an entity.
	Registry = Policy{Name: "Registry", ID: IDCheckedLast}

	// RegistryMove moves an application to or from the deleted ones, which can be restored.
	RegistryMove = Policy{Name: "Move in the registry", ID: IDMoved, AccessData: AccessDataKept}
)

// Policies returns all policies.
func Policies() []Policy {
	return []Policy{
		Client, Mutation, Deployment, RowImport, ExportImport, Restore,
		AccountState, Cascade, Clear, Reindex, Rename, FileImport,
		Registry, RegistryMove,
	}
}

// managed returns the policy of a write by the server. It has no optional check unless adjust adds
// one, except that a reference can restrict a deletion. The work limit applies to every policy.
func managed(name string, adjust func(*Policy)) Policy {
	p := Policy{
		Name:              name,
		SkipAuthorization: true,
		Properties:        Managed,
		Hook:              HookSkipped,
		SkipSchema:        true,
		SkipSizes:         true,
		References:        ReferencesSkipped,
		SkipSequences:     true,
		SkipRuleIndex:     true,
		SkipKeys:          true,
		Duplicates:        DuplicatesRenamed,
		SkipAccount:       true,
		Trigger:           TriggerSkipped,
	}
	adjust(&p)
	return p
}

// within returns the policy for a write that another write causes. A writer that queues no triggers
// causes none either.
func (p Policy) within(cause Policy) Policy {
	if cause.Trigger == TriggerSkipped {
		p.Trigger = TriggerSkipped
	}
	return p
}

// signUp identifies an account whose sign-up has already passed the transition of its state.
type signUp struct {
	account   entity.ID
	anonymous bool
	provider  bool // whether an identity provider has supplied the properties
}

// ForSignUp returns the policy for the write that stores an account at its sign-up. An anonymous
// user has no profile, so it passes through neither the hook nor the schema.
func (p Policy) ForSignUp(id entity.ID, event *account.Event) Policy {
	p.signUp = signUp{account: id, anonymous: event.Anonymous, provider: event.Evidence.Has(account.Issuer)}
	return p
}
