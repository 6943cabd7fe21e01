package command

// Kind is the byte that names an operation in the log.
type Kind byte

// Kinds in the log. Numbers are never reused.
const (
	KindTermStart          Kind = 1
	KindCreateEntities     Kind = 2
	KindUpdateEntity       Kind = 3
	KindDeleteEntity       Kind = 4
	KindCreateCollections  Kind = 5
	KindSetCredential      Kind = 6
	KindPutToken           Kind = 7
	KindRevokeToken        Kind = 8
	KindInitCluster        Kind = 9
	KindCreateOrganization Kind = 10
	KindCreateApplication  Kind = 11
	KindDeleteApplication  Kind = 12
	KindPutMember          Kind = 13
	KindSetMemberState     Kind = 14
	KindSetPlacements      Kind = 15
	KindSetProtocol        Kind = 16
	KindPutTask            Kind = 20
	KindStepTask           Kind = 21
	KindFailTask           Kind = 22
	KindCancelTask         Kind = 23
	KindRetryTask          Kind = 24
	KindPurgeApplication   Kind = 25
	KindForgetApplication  Kind = 26
	KindExpireTokens       Kind = 27
	KindConnect            Kind = 28
	KindDisconnect         Kind = 29
	KindDropEdges          Kind = 30
	KindDeleteEntities     Kind = 31
	KindUpdateEntities     Kind = 32
	KindPutSettings        Kind = 33
	KindClearSettings      Kind = 34
	KindReindex            Kind = 35
	KindReindexStep        Kind = 36
	KindClearStep          Kind = 37
	KindTogether           Kind = 38
	KindSetPermissions     Kind = 39
	KindSeedRoles          Kind = 40
	KindSetMembership      Kind = 41
	KindRestoreApplication Kind = 42
	KindTouchToken         Kind = 43
	KindCount              Kind = 44
	KindCreateEvents       Kind = 45
	KindCountEvent         Kind = 46
	KindPost               Kind = 47
	KindDeliver            Kind = 48
	KindUnlist             Kind = 49
	KindBeginBlob          Kind = 50
	KindPutChunk           Kind = 51
	KindAttachBlob         Kind = 52
	KindDropBlob           Kind = 53
	KindDoomBlob           Kind = 54
	KindImportEntities     Kind = 55
	KindImportEdges        Kind = 56
	KindNoteJob            Kind = 57
	KindPutJob             Kind = 58
	KindDropJobs           Kind = 59
	KindImportFeeds        Kind = 60
	KindImportCounters     Kind = 61
	KindReviseEntity       Kind = 62
	KindScheduleTask       Kind = 63
	KindQueueDeliveries    Kind = 64
	KindSettleDeliveries   Kind = 65
	KindClearDeliveries    Kind = 66
	KindImportData         Kind = 67
	KindTakeCode           Kind = 68
	KindKeyed              Kind = 69
	KindSetInvitation      Kind = 70
	KindWhen               Kind = 71
	KindBatch              Kind = 72
	KindForgetAnswers      Kind = 73
	KindKeepChanges        Kind = 74
	KindCutChanges         Kind = 75
	KindDetachBlob         Kind = 76
	KindFitted             Kind = 78
	KindAppendBlob         Kind = 79
	KindConclude           Kind = 80
	// KindMetered has no operation of its own. It precedes a command that has a budget.
	KindMetered Kind = 81

	KindDeleteOrganization  Kind = 84
	KindRestoreOrganization Kind = 85
	KindForgetOrganization  Kind = 86
)

// Scope is where an operation may be applied: for which applications, or for the
// partition itself.
type Scope byte

// Scopes.
const (
	ScopeApplications Scope = iota // an application, also that of management
	ScopeConnections               // an application but that of management, which has no connections, and whose entities are changed one by one
	ScopeBinaryData                // an application but that of management, whose entities have no binary data
	ScopeRegistry                  // that of management alone
	ScopeOwnTasks                  // an application, or the partition itself: entity.NoApp
	ScopeAnyPartition              // the partition itself, whatever application is named
)

// role is where else than in its own command an operation may be.
type role byte

const (
	effect  role = 1 << iota // of a step of a task, or first of Together
	follows                  // another in Together
	callers                  // caused by a caller whom rules bind
	batched                  // in a Batch
)

// base is the protocol of what the first release had.
const base = 9

// spec has the properties of a kind.
type spec struct {
	op       Op     // an empty one
	protocol uint32 // version of the protocol that brought it
	scope    Scope
	role     role
}

var specs = [...]spec{
	KindTermStart:          {TermStart{}, base, ScopeAnyPartition, 0},
	KindCreateEntities:     {CreateEntities{}, base, ScopeApplications, effect | follows | callers | batched},
	KindUpdateEntity:       {UpdateEntity{}, base, ScopeApplications, effect | follows | callers | batched},
	KindDeleteEntity:       {DeleteEntity{}, base, ScopeApplications, effect | callers | batched},
	KindCreateCollections:  {CreateCollections{}, base, ScopeApplications, effect | callers},
	KindSetCredential:      {SetCredential{}, base, ScopeApplications, effect | follows | callers},
	KindPutToken:           {PutToken{}, base, ScopeApplications, effect | follows | callers},
	KindRevokeToken:        {RevokeToken{}, base, ScopeApplications, effect | follows},
	KindInitCluster:        {InitCluster{}, base, ScopeRegistry, effect},
	KindCreateOrganization: {CreateOrganization{}, base, ScopeRegistry, effect},
	KindCreateApplication:  {CreateApplication{}, base, ScopeRegistry, effect},
	KindDeleteApplication:  {DeleteApplication{}, base, ScopeRegistry, effect},
	KindPutMember:          {PutMember{}, base, ScopeRegistry, effect},
	KindSetMemberState:     {SetMemberState{}, base, ScopeRegistry, effect},
	KindSetPlacements:      {SetPlacements{}, base, ScopeRegistry, effect},
	KindSetProtocol:        {SetProtocol{}, base, ScopeRegistry, effect},
	KindPutTask:            {PutTask{}, base, ScopeOwnTasks, follows | callers},
	KindStepTask:           {StepTask{}, base, ScopeOwnTasks, 0},
	KindFailTask:           {FailTask{}, base, ScopeOwnTasks, 0},
	KindCancelTask:         {CancelTask{}, base, ScopeOwnTasks, effect | follows | callers},
	KindRetryTask:          {RetryTask{}, base, ScopeOwnTasks, 0},
	KindPurgeApplication:   {PurgeApplication{}, base, ScopeApplications, effect},
	KindForgetApplication:  {ForgetApplication{}, base, ScopeRegistry, effect},
	KindExpireTokens:       {ExpireTokens{}, base, ScopeOwnTasks, effect},
	KindConnect:            {Connect{}, base, ScopeConnections, effect | follows | callers | batched},
	KindDisconnect:         {Disconnect{}, base, ScopeConnections, effect | follows | callers | batched},
	KindDropEdges:          {DropEdges{}, base, ScopeConnections, effect},
	KindDeleteEntities:     {DeleteEntities{}, base, ScopeConnections, effect | follows | callers},
	KindUpdateEntities:     {UpdateEntities{}, base, ScopeConnections, effect | callers},
	KindPutSettings:        {PutSettings{}, base, ScopeApplications, effect | follows},
	KindClearSettings:      {ClearSettings{}, base, ScopeApplications, effect},
	KindReindex:            {Reindex{}, base, ScopeApplications, effect},
	KindReindexStep:        {ReindexStep{}, base, ScopeApplications, effect},
	KindClearStep:          {ClearStep{}, base, ScopeApplications, effect},
	KindTogether:           {Together{}, base, ScopeApplications, effect | callers},
	KindSetPermissions:     {SetPermissions{}, base, ScopeApplications, effect | follows | callers},
	KindSeedRoles:          {SeedRoles{}, base, ScopeApplications, effect},
	KindSetMembership:      {SetMembership{}, base, ScopeRegistry, effect | follows},
	KindRestoreApplication: {RestoreApplication{}, base, ScopeRegistry, effect},
	KindTouchToken:         {TouchToken{}, base, ScopeApplications, effect},
	KindCount:              {Count{}, base, ScopeApplications, effect},
	KindCreateEvents:       {CreateEvents{}, base, ScopeApplications, effect | callers},
	KindCountEvent:         {CountEvent{}, base, ScopeApplications, effect | callers},
	KindPost:               {Post{}, base, ScopeConnections, effect | callers},
	KindDeliver:            {Deliver{}, base, ScopeConnections, effect},
	KindUnlist:             {Unlist{}, base, ScopeConnections, effect | callers},
	KindBeginBlob:          {BeginBlob{}, base, ScopeBinaryData, effect | follows},
	KindPutChunk:           {PutChunk{}, base, ScopeBinaryData, effect},
	KindAttachBlob:         {AttachBlob{}, base, ScopeBinaryData, effect | callers},
	KindDropBlob:           {DropBlob{}, base, ScopeBinaryData, effect | follows},
	KindDoomBlob:           {DoomBlob{}, base, ScopeBinaryData, effect},
	KindImportEntities:     {ImportEntities{}, base, ScopeConnections, effect},
	KindImportEdges:        {ImportEdges{}, base, ScopeConnections, effect},
	KindNoteJob:            {NoteJob{}, base, ScopeApplications, effect},
	KindPutJob:             {PutJob{}, base, ScopeApplications, effect | follows},
	KindDropJobs:           {DropJobs{}, base, ScopeApplications, effect | follows},
	KindImportFeeds:        {ImportFeeds{}, base, ScopeApplications, effect},
	KindImportCounters:     {ImportCounters{}, base, ScopeApplications, effect},
	KindReviseEntity:       {ReviseEntity{}, base, ScopeApplications, effect | callers},
	KindScheduleTask:       {ScheduleTask{}, base, ScopeOwnTasks, follows | callers},
	KindQueueDeliveries:    {QueueDeliveries{}, base, ScopeConnections, effect},
	KindSettleDeliveries:   {SettleDeliveries{}, base, ScopeConnections, effect},
	KindClearDeliveries:    {ClearDeliveries{}, base, ScopeConnections, effect},
	KindImportData:         {ImportData{}, base, ScopeApplications, effect},
	KindTakeCode:           {TakeCode{}, base, ScopeApplications, 0},
	KindKeyed:              {Keyed{}, base, ScopeAnyPartition, 0}, // that of its operation counts
	KindSetInvitation:      {SetInvitation{}, base, ScopeRegistry, effect | follows},
	KindWhen:               {When{}, base, ScopeConnections, effect | callers | batched},
	KindBatch:              {Batch{}, base, ScopeConnections, effect | callers},
	KindForgetAnswers:      {ForgetAnswers{}, base, ScopeOwnTasks, effect},
	KindKeepChanges:        {KeepChanges{}, base, ScopeConnections, 0},
	KindCutChanges:         {CutChanges{}, base, ScopeConnections, 0},
	KindDetachBlob:         {DetachBlob{}, base, ScopeBinaryData, effect | callers},
	KindFitted:             {Fitted{}, base, ScopeAnyPartition, effect}, // that of its operation counts
	KindAppendBlob:         {AppendBlob{}, base, ScopeBinaryData, effect},
	KindConclude:           {Conclude{}, base, ScopeApplications, 0},

	KindDeleteOrganization:  {DeleteOrganization{}, 10, ScopeRegistry, effect},
	KindRestoreOrganization: {RestoreOrganization{}, 10, ScopeRegistry, effect},
	KindForgetOrganization:  {ForgetOrganization{}, 10, ScopeRegistry, effect},
}

// spec returns the properties of a kind. For an unknown kind, op is nil.
func (k Kind) spec() spec {
	if int(k) < len(specs) {
		return specs[k]
	}
	return spec{}
}

// Protocol returns the protocol version that introduced a kind. Propose a command
// only when all members of the cluster understand its version (SetProtocol): an
// unknown command ends the node that applies it.
func (k Kind) Protocol() uint32 { return k.spec().protocol }

// Scope returns where operations of a kind may be applied.
func (k Kind) Scope() Scope { return k.spec().scope }

// MayBeEffect reports whether operations of a kind can be the effect of a step.
func (k Kind) MayBeEffect() bool { return k.spec().role&effect != 0 }

// MayLead reports whether a command of a kind can be the first of Together.
func (k Kind) MayLead() bool { return k.MayBeEffect() && k != KindTogether && k != KindFitted }

// MayBind reports whether a caller whom rules bind can cause commands of a kind. The state
// machine refuses him all others.
func (k Kind) MayBind() bool { return k.spec().role&callers != 0 }

// MayFollow reports whether a command of a kind can follow another in Together.
func (k Kind) MayFollow() bool { return k.spec().role&follows != 0 }

// MayBatch reports whether operations of a kind can be in a Batch.
func (k Kind) MayBatch() bool { return k.spec().role&batched != 0 }
