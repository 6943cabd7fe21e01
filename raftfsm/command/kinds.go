package command

// Kind identifies the type of an operation in the log.
type Kind byte

// Operation kinds. The values are stored in the log and must never be reused.
const (
	KindTermStart             Kind = 1
	KindCreateEntities        Kind = 2
	KindUpdateEntity          Kind = 3
	KindDeleteEntity          Kind = 4
	KindCreateCollections     Kind = 5
	KindSetCredential         Kind = 6
	KindPutToken              Kind = 7
	KindRevokeToken           Kind = 8
	KindInitCluster           Kind = 9
	KindCreateOrganization    Kind = 10
	KindCreateApplication     Kind = 11
	KindDeleteApplication     Kind = 12
	KindPutMember             Kind = 13
	KindSetMemberState        Kind = 14
	KindSetPlacements         Kind = 15
	KindSetProtocol           Kind = 16
	KindPutTask               Kind = 20
	KindStepTask              Kind = 21
	KindFailTask              Kind = 22
	KindCancelTask            Kind = 23
	KindRetryTask             Kind = 24
	KindPurgeApplication      Kind = 25
	KindForgetApplication     Kind = 26
	KindExpireTokens          Kind = 27
	KindConnect               Kind = 28
	KindDisconnect            Kind = 29
	KindDropEdges             Kind = 30
	KindDeleteEntities        Kind = 31
	KindUpdateEntities        Kind = 32
	KindPutSettings           Kind = 33
	KindClearSettings         Kind = 34
	KindReindex               Kind = 35
	KindReindexStep           Kind = 36
	KindClearStep             Kind = 37
	KindTogether              Kind = 38
	KindSetPermissions        Kind = 39
	KindSeedRoles             Kind = 40
	KindSetMembership         Kind = 41
	KindRestoreApplication    Kind = 42
	KindTouchToken            Kind = 43
	KindCount                 Kind = 44
	KindCreateEvents          Kind = 45
	KindCountEvent            Kind = 46
	KindPost                  Kind = 47
	KindDeliver               Kind = 48
	KindUnlist                Kind = 49
	KindBeginBlob             Kind = 50
	KindPutChunk              Kind = 51
	KindAttachBlob            Kind = 52
	KindDropBlob              Kind = 53
	KindMarkBlobForDeletion   Kind = 54
	KindImportEntities        Kind = 55
	KindImportEdges           Kind = 56
	KindNoteJob               Kind = 57
	KindPutJob                Kind = 58
	KindDropJobs              Kind = 59
	KindImportFeeds           Kind = 60
	KindImportCounters        Kind = 61
	KindReviseEntity          Kind = 62
	KindScheduleTask          Kind = 63
	KindQueueDeliveries       Kind = 64
	KindRecordDeliveryResults Kind = 65
	KindClearDeliveries       Kind = 66
	KindImportData            Kind = 67
	KindTakeCode              Kind = 68
	KindIdempotent            Kind = 69
	KindSetInvitation         Kind = 70
	KindWhen                  Kind = 71
	KindBatch                 Kind = 72
	KindForgetAnswers         Kind = 73
	KindKeepChanges           Kind = 74
	KindCutChanges            Kind = 75
	KindDetachBlob            Kind = 76
	KindValidated             Kind = 78
	KindAppendBlob            Kind = 79
	KindRecordNoOp            Kind = 80
	// KindMetered is not an operation. It is a prefix for a command that has a budget.
	KindMetered Kind = 81

	KindDeleteOrganization  Kind = 84
	KindRestoreOrganization Kind = 85
	KindForgetOrganization  Kind = 86

	KindConfigure            Kind = 87
	KindFinishDrop           Kind = 88
	KindCascade              Kind = 89
	KindImportModel          Kind = 90
	KindCreateTeam           Kind = 91
	KindUpdateTeam           Kind = 92
	KindDeleteTeam           Kind = 93
	KindSetTeamMember        Kind = 94
	KindInviteToTeam         Kind = 95
	KindRevokeTeamInvitation Kind = 96
	KindRedeemTeamInvitation Kind = 97
	KindWhenExact            Kind = 98

	KindDeploy     Kind = 99
	KindCommit     Kind = 100
	KindQueueCalls Kind = 101
	KindChangeCall Kind = 102
	KindSetSecret  Kind = 103
	KindHooked     Kind = 104

	KindChangeAuthRecords Kind = 105
	KindExpireAuthRecords Kind = 106

	KindCreateAPIKey   Kind = 108
	KindRevokeAPIKey   Kind = 109
	KindRecordUses     Kind = 110
	KindRevokeSessions Kind = 111

	KindRecordAuditEvents Kind = 112

	KindSetReplication Kind = 114

	KindDeploySite     Kind = 115
	KindRollBackSite   Kind = 116
	KindRemoveSite     Kind = 117
	KindChangeSiteHost Kind = 118

	KindResumeCluster Kind = 124
	KindMoveBlob      Kind = 125

	KindSetQuota   Kind = 128
	KindCountUsage Kind = 129
)

// Scope specifies the applications in which an operation is valid, or that the operation applies to
// the partition as a whole.
type Scope byte

// Operation scopes.
const (
	ScopeApplications Scope = iota // The operation is valid in any application, including the management application.
	// ScopeConnections means that the operation is valid in any application except the management
	// application, which supports neither connections nor bulk writes.
	ScopeConnections
	// ScopeFiles means that the operation is valid in any application except the management
	// application, whose entities cannot have files.
	ScopeFiles
	ScopeRegistry // The operation is valid only in the management application.
	// The operation is valid in any application, or for the partition itself if Command.App is
	// entity.NoApp.
	ScopeOwnTasks
	ScopeAnyPartition // The operation applies to the partition itself, and the command's application is ignored.
)

// role is a set of flags that specify where an operation may be nested and who may issue it.
type role byte

const (
	effect   role = 1 << iota // The operation may be used as StepTask.Effect or Together.First.
	followUp                  // The operation may be used in Together.Then.
	byUsers                   // The operation may be issued by callers that are subject to row-level rules.
	batched                   // The operation may be part of a Batch.
)

// baseProtocol is the protocol version of the first release.
const baseProtocol = 9

// spec describes an operation kind.
type spec struct {
	op       Op     // zero value of the operation type
	protocol uint32 // protocol version that introduced the kind
	scope    Scope
	role     role
}

var specs = [...]spec{
	KindTermStart:             {TermStart{}, baseProtocol, ScopeAnyPartition, 0},
	KindCreateEntities:        {CreateEntities{}, baseProtocol, ScopeApplications, effect | followUp | byUsers | batched},
	KindUpdateEntity:          {UpdateEntity{}, baseProtocol, ScopeApplications, effect | followUp | byUsers | batched},
	KindDeleteEntity:          {DeleteEntity{}, baseProtocol, ScopeApplications, effect | byUsers | batched},
	KindCreateCollections:     {CreateCollections{}, baseProtocol, ScopeApplications, effect | byUsers},
	KindSetCredential:         {SetCredential{}, baseProtocol, ScopeApplications, effect | followUp | byUsers},
	KindPutToken:              {PutToken{}, baseProtocol, ScopeApplications, effect | followUp | byUsers},
	KindRevokeToken:           {RevokeToken{}, baseProtocol, ScopeApplications, effect | followUp},
	KindInitCluster:           {InitCluster{}, baseProtocol, ScopeRegistry, effect},
	KindCreateOrganization:    {CreateOrganization{}, baseProtocol, ScopeRegistry, effect},
	KindCreateApplication:     {CreateApplication{}, baseProtocol, ScopeRegistry, effect},
	KindDeleteApplication:     {DeleteApplication{}, baseProtocol, ScopeRegistry, effect},
	KindPutMember:             {PutMember{}, baseProtocol, ScopeRegistry, effect},
	KindSetMemberState:        {SetMemberState{}, baseProtocol, ScopeRegistry, effect},
	KindSetPlacements:         {SetPlacements{}, baseProtocol, ScopeRegistry, effect},
	KindSetProtocol:           {SetProtocol{}, baseProtocol, ScopeRegistry, effect},
	KindPutTask:               {PutTask{}, baseProtocol, ScopeOwnTasks, followUp | byUsers},
	KindStepTask:              {StepTask{}, baseProtocol, ScopeOwnTasks, 0},
	KindFailTask:              {FailTask{}, baseProtocol, ScopeOwnTasks, 0},
	KindCancelTask:            {CancelTask{}, baseProtocol, ScopeOwnTasks, effect | followUp | byUsers},
	KindRetryTask:             {RetryTask{}, baseProtocol, ScopeOwnTasks, 0},
	KindPurgeApplication:      {PurgeApplication{}, baseProtocol, ScopeApplications, effect},
	KindForgetApplication:     {ForgetApplication{}, baseProtocol, ScopeRegistry, effect},
	KindExpireTokens:          {ExpireTokens{}, baseProtocol, ScopeOwnTasks, effect},
	KindConnect:               {Connect{}, baseProtocol, ScopeConnections, effect | followUp | byUsers | batched},
	KindDisconnect:            {Disconnect{}, baseProtocol, ScopeConnections, effect | followUp | byUsers | batched},
	KindDropEdges:             {DropEdges{}, baseProtocol, ScopeConnections, effect},
	KindDeleteEntities:        {DeleteEntities{}, baseProtocol, ScopeConnections, effect | followUp | byUsers},
	KindUpdateEntities:        {UpdateEntities{}, baseProtocol, ScopeConnections, effect | byUsers},
	KindPutSettings:           {PutSettings{}, baseProtocol, ScopeApplications, effect | followUp},
	KindClearSettings:         {ClearSettings{}, baseProtocol, ScopeApplications, effect},
	KindReindex:               {Reindex{}, baseProtocol, ScopeApplications, effect},
	KindReindexStep:           {ReindexStep{}, baseProtocol, ScopeApplications, effect},
	KindClearStep:             {ClearStep{}, baseProtocol, ScopeApplications, effect},
	KindTogether:              {Together{}, baseProtocol, ScopeApplications, effect | byUsers},
	KindSetPermissions:        {SetPermissions{}, baseProtocol, ScopeApplications, effect | followUp | byUsers},
	KindSeedRoles:             {SeedRoles{}, baseProtocol, ScopeApplications, effect},
	KindSetMembership:         {SetMembership{}, baseProtocol, ScopeRegistry, effect | followUp},
	KindRestoreApplication:    {RestoreApplication{}, baseProtocol, ScopeRegistry, effect},
	KindTouchToken:            {TouchToken{}, baseProtocol, ScopeApplications, effect},
	KindCount:                 {Count{}, baseProtocol, ScopeApplications, effect},
	KindCreateEvents:          {CreateEvents{}, baseProtocol, ScopeApplications, effect | byUsers},
	KindCountEvent:            {CountEvent{}, baseProtocol, ScopeApplications, effect | byUsers},
	KindPost:                  {Post{}, baseProtocol, ScopeConnections, effect | byUsers},
	KindDeliver:               {Deliver{}, baseProtocol, ScopeConnections, effect},
	KindUnlist:                {Unlist{}, baseProtocol, ScopeConnections, effect | byUsers},
	KindBeginBlob:             {BeginBlob{}, baseProtocol, ScopeFiles, effect | followUp},
	KindPutChunk:              {PutChunk{}, baseProtocol, ScopeFiles, effect},
	KindAttachBlob:            {AttachBlob{}, baseProtocol, ScopeFiles, effect | byUsers},
	KindDropBlob:              {DropBlob{}, baseProtocol, ScopeFiles, effect | followUp},
	KindMarkBlobForDeletion:   {MarkBlobForDeletion{}, baseProtocol, ScopeFiles, effect},
	KindImportEntities:        {ImportEntities{}, baseProtocol, ScopeConnections, effect},
	KindImportEdges:           {ImportEdges{}, baseProtocol, ScopeConnections, effect},
	KindNoteJob:               {NoteJob{}, baseProtocol, ScopeApplications, effect},
	KindPutJob:                {PutJob{}, baseProtocol, ScopeApplications, effect | followUp},
	KindDropJobs:              {DropJobs{}, baseProtocol, ScopeApplications, effect | followUp},
	KindImportFeeds:           {ImportFeeds{}, baseProtocol, ScopeApplications, effect},
	KindImportCounters:        {ImportCounters{}, baseProtocol, ScopeApplications, effect},
	KindReviseEntity:          {ReviseEntity{}, baseProtocol, ScopeApplications, effect | byUsers},
	KindScheduleTask:          {ScheduleTask{}, baseProtocol, ScopeOwnTasks, followUp | byUsers},
	KindQueueDeliveries:       {QueueDeliveries{}, baseProtocol, ScopeConnections, effect},
	KindRecordDeliveryResults: {RecordDeliveryResults{}, baseProtocol, ScopeConnections, effect},
	KindClearDeliveries:       {ClearDeliveries{}, baseProtocol, ScopeConnections, effect},
	KindImportData:            {ImportData{}, baseProtocol, ScopeApplications, effect},
	KindTakeCode:              {TakeCode{}, baseProtocol, ScopeApplications, 0},
	// Idempotent only wraps another operation, so the scope of the wrapped operation is checked
	// instead.
	KindIdempotent:    {Idempotent{}, baseProtocol, ScopeAnyPartition, 0},
	KindSetInvitation: {SetInvitation{}, baseProtocol, ScopeRegistry, effect | followUp},
	KindWhen:          {When{}, baseProtocol, ScopeConnections, effect | byUsers | batched},
	KindBatch:         {Batch{}, baseProtocol, ScopeConnections, effect | byUsers},
	KindForgetAnswers: {ForgetAnswers{}, baseProtocol, ScopeOwnTasks, effect},
	KindKeepChanges:   {KeepChanges{}, baseProtocol, ScopeConnections, 0},
	KindCutChanges:    {CutChanges{}, baseProtocol, ScopeConnections, 0},
	KindDetachBlob:    {DetachBlob{}, baseProtocol, ScopeFiles, effect | byUsers},
	// Validated only wraps another operation, so the scope of the wrapped operation is checked
	// instead.
	KindValidated:  {Validated{}, baseProtocol, ScopeAnyPartition, effect},
	KindAppendBlob: {AppendBlob{}, baseProtocol, ScopeFiles, effect},
	KindRecordNoOp: {RecordNoOp{}, baseProtocol, ScopeApplications, 0},

	KindDeleteOrganization:  {DeleteOrganization{}, 10, ScopeRegistry, effect},
	KindRestoreOrganization: {RestoreOrganization{}, 10, ScopeRegistry, effect},
	KindForgetOrganization:  {ForgetOrganization{}, 10, ScopeRegistry, effect},

	KindConfigure:            {Configure{}, ModelProtocol, ScopeConnections, effect},
	KindFinishDrop:           {FinishDrop{}, ModelProtocol, ScopeConnections, effect},
	KindCascade:              {Cascade{}, ModelProtocol, ScopeConnections, effect},
	KindImportModel:          {ImportModel{}, ModelProtocol, ScopeConnections, effect},
	KindCreateTeam:           {CreateTeam{}, ModelProtocol, ScopeConnections, byUsers},
	KindUpdateTeam:           {UpdateTeam{}, ModelProtocol, ScopeConnections, byUsers},
	KindDeleteTeam:           {DeleteTeam{}, ModelProtocol, ScopeConnections, effect | byUsers},
	KindSetTeamMember:        {SetTeamMember{}, ModelProtocol, ScopeConnections, byUsers},
	KindInviteToTeam:         {InviteToTeam{}, ModelProtocol, ScopeConnections, effect | byUsers},
	KindRevokeTeamInvitation: {RevokeTeamInvitation{}, ModelProtocol, ScopeConnections, byUsers},
	KindRedeemTeamInvitation: {RedeemTeamInvitation{}, ModelProtocol, ScopeConnections, byUsers},
	KindWhenExact:            {When{Exact: true}, ModelProtocol, ScopeConnections, effect | byUsers | batched},

	KindDeploy:     {Deploy{}, FunctionsProtocol, ScopeConnections, 0},
	KindCommit:     {Commit{}, FunctionsProtocol, ScopeConnections, 0},
	KindQueueCalls: {QueueCalls{}, FunctionsProtocol, ScopeConnections, 0},
	KindChangeCall: {ChangeCall{}, FunctionsProtocol, ScopeConnections, 0},
	KindSetSecret:  {SetSecret{}, FunctionsProtocol, ScopeConnections, 0},
	KindHooked:     {Validated{Hooked: true}, FunctionsProtocol, ScopeAnyPartition, 0},

	KindChangeAuthRecords: {ChangeAuthRecords{}, AuthRecordsProtocol, ScopeApplications, effect | followUp},
	KindExpireAuthRecords: {ExpireAuthRecords{}, AuthRecordsProtocol, ScopeApplications, 0},

	KindCreateAPIKey:   {CreateAPIKey{}, SessionsProtocol, ScopeRegistry, 0},
	KindRevokeAPIKey:   {RevokeAPIKey{}, SessionsProtocol, ScopeRegistry, 0},
	KindRecordUses:     {RecordUses{}, SessionsProtocol, ScopeApplications, followUp},
	KindRevokeSessions: {RevokeSessions{}, SessionsProtocol, ScopeApplications, followUp | byUsers},

	KindRecordAuditEvents: {RecordAuditEvents{}, AuditProtocol, ScopeRegistry, 0},

	KindSetReplication: {SetReplication{}, BalanceProtocol, ScopeRegistry, 0},

	KindDeploySite:     {DeploySite{}, SitesProtocol, ScopeFiles, 0},
	KindRollBackSite:   {RollBackSite{}, SitesProtocol, ScopeFiles, 0},
	KindRemoveSite:     {RemoveSite{}, SitesProtocol, ScopeFiles, 0},
	KindChangeSiteHost: {ChangeSiteHost{}, SitesProtocol, ScopeRegistry, 0},

	KindResumeCluster: {ResumeCluster{}, RetentionProtocol, ScopeRegistry, 0},
	KindMoveBlob:      {MoveBlob{}, RetentionProtocol, ScopeFiles, 0},

	KindSetQuota:   {SetQuota{}, UsageProtocol, ScopeConnections, 0},
	KindCountUsage: {CountUsage{}, UsageProtocol, ScopeOwnTasks, effect},
}

// spec returns the description of k. Its op field is nil if k is unknown.
func (k Kind) spec() spec {
	if int(k) < len(specs) {
		return specs[k]
	}
	return spec{}
}

// Protocol returns the protocol version that introduced k. A command must not be proposed until all
// cluster members support that version (see [SetProtocol]), because an unknown command halts the
// node that applies it.
func (k Kind) Protocol() uint32 { return k.spec().protocol }

// Scope returns the scope in which operations of kind k are valid.
func (k Kind) Scope() Scope { return k.spec().scope }

// MayBeEffect reports whether an operation of kind k may be used as [StepTask.Effect].
func (k Kind) MayBeEffect() bool { return k.spec().role&effect != 0 }

// MayLead reports whether an operation of kind k may be the first operation of a [Together].
func (k Kind) MayLead() bool { return k.MayBeEffect() && k != KindTogether && k != KindValidated }

// AllowedForUsers reports whether callers that are subject to row-level rules may issue commands of
// kind k. The state machine rejects all other kinds for such callers.
func (k Kind) AllowedForUsers() bool { return k.spec().role&byUsers != 0 }

// Throttleable reports whether [Command.Throttled] limits commands of kind k, which is the case for
// all kinds that application users can cause.
func (k Kind) Throttleable() bool {
	return k.AllowedForUsers() || k == KindCommit || k == KindQueueCalls
}

// MayFollow reports whether an operation of kind k may be a follow-up in a [Together].
func (k Kind) MayFollow() bool { return k.spec().role&followUp != 0 }

// MayBatch reports whether an operation of kind k may be part of a [Batch].
func (k Kind) MayBatch() bool { return k.spec().role&batched != 0 }
