package command

import "github.com/trellisdb/trellis/internal/protocol"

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
	KindIdempotent            Kind = 69 // not an operation; introduces Command.Idempotent
	KindSetInvitation         Kind = 70
	KindWhen                  Kind = 71
	KindBatch                 Kind = 72
	KindForgetAnswers         Kind = 73
	KindKeepChanges           Kind = 74
	KindCutChanges            Kind = 75
	KindDetachBlob            Kind = 76
	KindValidated             Kind = 78 // not an operation; introduces a Validated without verdicts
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
	KindHooked     Kind = 104 // not an operation; introduces a Validated with verdicts

	KindChangeRecords Kind = 105
	KindExpireRecords Kind = 106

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

	KindRestoreEntities Kind = 140
	KindRestoreSettings Kind = 141
	KindDropMemberships Kind = 142
	KindReturningBatch  Kind = 143
	KindChangeAccount   Kind = 144
	KindUnlinkDevices   Kind = 145
	KindSetMemberDown   Kind = 148

	KindReplaceTaskBody Kind = 152
	KindChecksum        Kind = 156
	KindPutVerification Kind = 157

	KindSetMove      Kind = 160
	KindSetResidence Kind = 161
	KindLoadKeys     Kind = 162

	KindAddPartitions  Kind = 163
	KindOpenPartitions Kind = 164

	KindSubmitDeployment   Kind = 165
	KindBuildStep          Kind = 166
	KindActivateDeployment Kind = 167
	KindEndDeployment      Kind = 168
	KindStageSite          Kind = 169

	KindCreateUpload  Kind = 176
	KindClaimUpload   Kind = 177
	KindAdvanceUpload Kind = 178
	KindDeleteUpload  Kind = 179

	KindUpsertRows Kind = 187

	KindTryAttachBlob Kind = 190

	KindDropEndedLinks Kind = 191
	KindQueueTokens    Kind = 192
	KindImportLinks    Kind = 193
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

// spec describes an operation kind.
type spec struct {
	op    Op // zero value of the operation type
	scope Scope
	tier  Tier
	role  role
	// since is the feature that introduced the kind. It is omitted for the kinds that
	// [protocol.Oldest] already has.
	since protocol.Feature
}

// specs has one row for each kind.
var specs = [...]spec{
	KindTermStart: {op: TermStart{}, scope: ScopeAnyPartition, tier: TierAlways},

	KindChecksum:        {op: Checksum{}, scope: ScopeAnyPartition, tier: TierRecovery},
	KindPutVerification: {op: PutVerification{}, scope: ScopeRegistry, tier: TierRecovery},

	KindSetMove:      {op: SetMove{}, scope: ScopeRegistry, tier: tierByContent},
	KindSetResidence: {op: SetResidence{}, scope: ScopeAnyPartition, tier: tierByContent},
	KindLoadKeys:     {op: LoadKeys{}, scope: ScopeConnections, tier: TierOrdinary},

	KindAddPartitions:  {op: AddPartitions{}, scope: ScopeRegistry, tier: TierRecovery},
	KindOpenPartitions: {op: OpenPartitions{}, scope: ScopeRegistry, tier: TierRecovery},

	KindSubmitDeployment:   {op: SubmitDeployment{}, scope: ScopeConnections, tier: tierByContent},
	KindBuildStep:          {op: BuildStep{}, scope: ScopeConnections, tier: TierOrdinary},
	KindActivateDeployment: {op: ActivateDeployment{}, scope: ScopeConnections, tier: TierOrdinary},
	KindEndDeployment:      {op: EndDeployment{}, scope: ScopeConnections, tier: TierRecovery},
	KindStageSite:          {op: DeploySite{Staged: true}, scope: ScopeFiles, tier: TierOrdinary},

	KindCreateUpload:  {op: CreateUpload{}, scope: ScopeFiles, tier: TierOrdinary, since: protocol.ResumableUploads},
	KindClaimUpload:   {op: ClaimUpload{}, scope: ScopeFiles, tier: TierOrdinary, since: protocol.ResumableUploads},
	KindAdvanceUpload: {op: AdvanceUpload{}, scope: ScopeFiles, tier: TierOrdinary, since: protocol.ResumableUploads},
	KindDeleteUpload:  {op: DeleteUpload{}, scope: ScopeFiles, tier: TierRecovery, role: effect, since: protocol.ResumableUploads},
	KindTryAttachBlob: {op: AttachBlob{Trial: true}, scope: ScopeFiles, tier: TierOrdinary, role: effect | byUsers, since: protocol.UploadTrials},

	// Deletes, and the task steps that complete them.
	KindDeleteEntity:        {op: DeleteEntity{}, scope: ScopeApplications, tier: TierRecovery, role: effect | byUsers | batched},
	KindDeleteEntities:      {op: DeleteEntities{}, scope: ScopeConnections, tier: TierRecovery, role: effect | followUp | byUsers},
	KindDisconnect:          {op: Disconnect{}, scope: ScopeConnections, tier: TierRecovery, role: effect | followUp | byUsers | batched},
	KindUnlist:              {op: Unlist{}, scope: ScopeConnections, tier: TierRecovery, role: effect | byUsers},
	KindDetachBlob:          {op: DetachBlob{}, scope: ScopeFiles, tier: TierRecovery, role: effect | byUsers},
	KindMoveBlob:            {op: MoveBlob{}, scope: ScopeFiles, tier: TierRecovery},
	KindDropBlob:            {op: DropBlob{}, scope: ScopeFiles, tier: TierRecovery, role: effect | followUp},
	KindMarkBlobForDeletion: {op: MarkBlobForDeletion{}, scope: ScopeFiles, tier: TierRecovery, role: effect},
	KindDropEdges:           {op: DropEdges{}, scope: ScopeConnections, tier: TierRecovery, role: effect},
	KindUnlinkDevices:       {op: UnlinkDevices{}, scope: ScopeConnections, tier: TierRecovery, role: effect},
	KindDropEndedLinks:      {op: DropEndedLinks{}, scope: ScopeConnections, tier: TierRecovery, role: effect, since: protocol.SessionLinks},
	KindDropMemberships:     {op: DropMemberships{}, scope: ScopeConnections, tier: TierRecovery},
	KindDropJobs:            {op: DropJobs{}, scope: ScopeApplications, tier: TierRecovery, role: effect | followUp},
	KindClearStep:           {op: ClearStep{}, scope: ScopeApplications, tier: TierRecovery, role: effect},
	KindFinishDrop:          {op: FinishDrop{}, scope: ScopeConnections, tier: TierRecovery, role: effect},
	KindCascade:             {op: Cascade{}, scope: ScopeConnections, tier: TierRecovery, role: effect},
	KindClearDeliveries:     {op: ClearDeliveries{}, scope: ScopeConnections, tier: TierRecovery, role: effect},
	KindCutChanges:          {op: CutChanges{}, scope: ScopeConnections, tier: TierRecovery},
	KindExpireTokens:        {op: ExpireTokens{}, scope: ScopeOwnTasks, tier: TierRecovery, role: effect},
	KindExpireRecords:       {op: ExpireRecords{}, scope: ScopeApplications, tier: TierRecovery},
	KindForgetAnswers:       {op: ForgetAnswers{}, scope: ScopeOwnTasks, tier: TierRecovery, role: effect},
	KindDeleteTeam:          {op: DeleteTeam{}, scope: ScopeConnections, tier: TierRecovery, role: effect | byUsers},
	KindRemoveSite:          {op: RemoveSite{}, scope: ScopeFiles, tier: TierRecovery},
	KindDeleteApplication:   {op: DeleteApplication{}, scope: ScopeRegistry, tier: TierRecovery, role: effect},
	KindRestoreApplication:  {op: RestoreApplication{}, scope: ScopeRegistry, tier: TierRecovery, role: effect},
	KindPurgeApplication:    {op: PurgeApplication{}, scope: ScopeApplications, tier: TierRecovery, role: effect},
	KindForgetApplication:   {op: ForgetApplication{}, scope: ScopeRegistry, tier: TierRecovery, role: effect},
	KindDeleteOrganization:  {op: DeleteOrganization{}, scope: ScopeRegistry, tier: TierRecovery, role: effect},
	KindRestoreOrganization: {op: RestoreOrganization{}, scope: ScopeRegistry, tier: TierRecovery, role: effect},
	KindForgetOrganization:  {op: ForgetOrganization{}, scope: ScopeRegistry, tier: TierRecovery, role: effect},

	// Revocations, and changes of permissions and limits.
	KindRevokeToken:          {op: RevokeToken{}, scope: ScopeApplications, tier: TierRecovery, role: effect | followUp},
	KindRevokeSessions:       {op: RevokeSessions{}, scope: ScopeApplications, tier: TierRecovery, role: followUp | byUsers},
	KindRevokeAPIKey:         {op: RevokeAPIKey{}, scope: ScopeRegistry, tier: TierRecovery},
	KindRevokeTeamInvitation: {op: RevokeTeamInvitation{}, scope: ScopeConnections, tier: TierRecovery, role: byUsers},
	KindRollBackSite:         {op: RollBackSite{}, scope: ScopeFiles, tier: TierRecovery},
	KindSetPermissions:       {op: SetPermissions{}, scope: ScopeApplications, tier: TierRecovery, role: effect | followUp | byUsers},
	KindSeedRoles:            {op: SeedRoles{}, scope: ScopeApplications, tier: TierRecovery, role: effect},
	KindPutSettings:          {op: PutSettings{}, scope: ScopeApplications, tier: TierRecovery, role: effect | followUp},
	KindClearSettings:        {op: ClearSettings{}, scope: ScopeApplications, tier: TierRecovery, role: effect},
	KindSetMembership:        {op: SetMembership{}, scope: ScopeRegistry, tier: TierRecovery, role: effect | followUp},
	KindSetInvitation:        {op: SetInvitation{}, scope: ScopeRegistry, tier: TierRecovery, role: effect | followUp},
	KindSetTeamMember:        {op: SetTeamMember{}, scope: ScopeConnections, tier: TierRecovery, role: byUsers},
	KindSetQuota:             {op: SetQuota{}, scope: ScopeConnections, tier: TierRecovery},
	KindCountUsage:           {op: CountUsage{}, scope: ScopeOwnTasks, tier: TierRecovery, role: effect},
	KindRecordAuditEvents:    {op: RecordAuditEvents{}, scope: ScopeRegistry, tier: TierRecovery},

	// Cluster management.
	KindInitCluster:    {op: InitCluster{}, scope: ScopeRegistry, tier: TierRecovery, role: effect},
	KindPutMember:      {op: PutMember{}, scope: ScopeRegistry, tier: TierRecovery, role: effect},
	KindSetMemberState: {op: SetMemberState{}, scope: ScopeRegistry, tier: TierRecovery, role: effect},
	KindSetMemberDown:  {op: SetMemberDown{}, scope: ScopeRegistry, tier: TierRecovery},
	KindSetPlacements:  {op: SetPlacements{}, scope: ScopeRegistry, tier: TierRecovery, role: effect},
	KindSetProtocol:    {op: SetProtocol{}, scope: ScopeRegistry, tier: TierRecovery, role: effect},
	KindSetReplication: {op: SetReplication{}, scope: ScopeRegistry, tier: TierRecovery},
	KindResumeCluster:  {op: ResumeCluster{}, scope: ScopeRegistry, tier: TierRecovery},

	// Changes of existing tasks and calls. If they were rejected, emails would be sent repeatedly.
	KindFailTask:     {op: FailTask{}, scope: ScopeOwnTasks, tier: TierRecovery},
	KindCancelTask:   {op: CancelTask{}, scope: ScopeOwnTasks, tier: TierRecovery, role: effect | followUp | byUsers},
	KindRetryTask:    {op: RetryTask{}, scope: ScopeOwnTasks, tier: TierRecovery},
	KindScheduleTask: {op: ScheduleTask{}, scope: ScopeOwnTasks, tier: TierRecovery, role: followUp | byUsers},

	KindReplaceTaskBody: {op: ReplaceTaskBody{}, scope: ScopeOwnTasks, tier: TierRecovery},
	KindChangeCall:      {op: ChangeCall{}, scope: ScopeConnections, tier: TierRecovery},

	// Small records of existing accounts.
	KindPutToken:   {op: PutToken{}, scope: ScopeApplications, tier: TierSignIn, role: effect | followUp | byUsers},
	KindTouchToken: {op: TouchToken{}, scope: ScopeApplications, tier: TierSignIn, role: effect},
	KindTakeCode:   {op: TakeCode{}, scope: ScopeApplications, tier: TierSignIn},
	KindRecordUses: {op: RecordUses{}, scope: ScopeApplications, tier: TierSignIn, role: followUp},
	KindRecordNoOp: {op: RecordNoOp{}, scope: ScopeApplications, tier: TierSignIn},

	// Live queries and the reads of mutations need a change journal.
	KindKeepChanges: {op: KeepChanges{}, scope: ScopeConnections, tier: TierSignIn},

	// Operations that contain other operations.
	KindWhen:            {op: When{}, scope: ScopeConnections, tier: tierByContent, role: effect | byUsers | batched},
	KindWhenExact:       {op: When{Exact: true}, scope: ScopeConnections, tier: tierByContent, role: effect | byUsers | batched},
	KindTogether:        {op: Together{}, scope: ScopeApplications, tier: tierByContent, role: effect | byUsers},
	KindBatch:           {op: Batch{}, scope: ScopeConnections, tier: tierByContent, role: effect | byUsers},
	KindReturningBatch:  {op: Batch{Returning: true}, scope: ScopeConnections, tier: tierByContent, role: byUsers},
	KindCommit:          {op: Commit{}, scope: ScopeConnections, tier: tierByContent},
	KindConfigure:       {op: Configure{}, scope: ScopeConnections, tier: tierByContent, role: effect},
	KindRestoreSettings: {op: Configure{Restore: true}, scope: ScopeConnections, tier: tierByContent, role: effect},
	KindChangeAccount:   {op: ChangeAccount{}, scope: ScopeApplications, tier: tierByContent, role: effect | followUp | byUsers},
	KindStepTask:        {op: StepTask{}, scope: ScopeOwnTasks, tier: tierByContent},

	// Operations that can either add or delete data.
	KindPutTask:               {op: PutTask{}, scope: ScopeOwnTasks, tier: tierByContent, role: followUp | byUsers},
	KindCreateEntities:        {op: CreateEntities{}, scope: ScopeApplications, tier: tierByContent, role: effect | followUp | byUsers | batched},
	KindUpdateEntity:          {op: UpdateEntity{}, scope: ScopeApplications, tier: tierByContent, role: effect | followUp | byUsers | batched},
	KindSetCredential:         {op: SetCredential{}, scope: ScopeApplications, tier: tierByContent, role: effect | followUp | byUsers},
	KindChangeRecords:         {op: ChangeRecords{}, scope: ScopeApplications, tier: tierByContent, role: effect | followUp},
	KindReviseEntity:          {op: ReviseEntity{}, scope: ScopeApplications, tier: tierByContent, role: effect | byUsers},
	KindPutJob:                {op: PutJob{}, scope: ScopeApplications, tier: tierByContent, role: effect | followUp},
	KindRecordDeliveryResults: {op: RecordDeliveryResults{}, scope: ScopeConnections, tier: tierByContent, role: effect},
	KindDeploy:                {op: Deploy{}, scope: ScopeConnections, tier: tierByContent},
	KindChangeSiteHost:        {op: ChangeSiteHost{}, scope: ScopeRegistry, tier: tierByContent},
	KindSetSecret:             {op: SetSecret{}, scope: ScopeConnections, tier: tierByContent},

	// Operations that add data.
	KindCreateCollections:    {op: CreateCollections{}, scope: ScopeApplications, tier: TierOrdinary, role: effect | byUsers},
	KindCreateOrganization:   {op: CreateOrganization{}, scope: ScopeRegistry, tier: TierOrdinary, role: effect},
	KindCreateApplication:    {op: CreateApplication{}, scope: ScopeRegistry, tier: TierOrdinary, role: effect},
	KindCreateAPIKey:         {op: CreateAPIKey{}, scope: ScopeRegistry, tier: TierOrdinary},
	KindConnect:              {op: Connect{}, scope: ScopeConnections, tier: TierOrdinary, role: effect | followUp | byUsers | batched},
	KindUpdateEntities:       {op: UpdateEntities{}, scope: ScopeConnections, tier: TierOrdinary, role: effect | byUsers},
	KindReindex:              {op: Reindex{}, scope: ScopeApplications, tier: TierOrdinary, role: effect},
	KindReindexStep:          {op: ReindexStep{}, scope: ScopeApplications, tier: TierOrdinary, role: effect},
	KindCount:                {op: Count{}, scope: ScopeApplications, tier: TierOrdinary, role: effect},
	KindCreateEvents:         {op: CreateEvents{}, scope: ScopeApplications, tier: TierOrdinary, role: effect | byUsers},
	KindCountEvent:           {op: CountEvent{}, scope: ScopeApplications, tier: TierOrdinary, role: effect | byUsers},
	KindPost:                 {op: Post{}, scope: ScopeConnections, tier: TierOrdinary, role: effect | byUsers},
	KindDeliver:              {op: Deliver{}, scope: ScopeConnections, tier: TierOrdinary, role: effect},
	KindBeginBlob:            {op: BeginBlob{}, scope: ScopeFiles, tier: TierOrdinary, role: effect | followUp},
	KindPutChunk:             {op: PutChunk{}, scope: ScopeFiles, tier: TierOrdinary, role: effect},
	KindAppendBlob:           {op: AppendBlob{}, scope: ScopeFiles, tier: TierOrdinary, role: effect},
	KindAttachBlob:           {op: AttachBlob{}, scope: ScopeFiles, tier: TierOrdinary, role: effect | byUsers},
	KindImportEntities:       {op: ImportEntities{}, scope: ScopeConnections, tier: TierOrdinary, role: effect},
	KindRestoreEntities:      {op: ImportEntities{Restore: true}, scope: ScopeConnections, tier: TierOrdinary, role: effect},
	KindUpsertRows:           {op: UpsertRows{}, scope: ScopeConnections, tier: TierOrdinary, role: effect, since: protocol.RowUpserts},
	KindImportLinks:          {op: ImportEdges{WithSessions: true}, scope: ScopeConnections, tier: TierOrdinary, role: effect, since: protocol.SessionLinks},
	KindImportEdges:          {op: ImportEdges{}, scope: ScopeConnections, tier: TierOrdinary, role: effect},
	KindImportFeeds:          {op: ImportFeeds{}, scope: ScopeApplications, tier: TierOrdinary, role: effect},
	KindImportCounters:       {op: ImportCounters{}, scope: ScopeApplications, tier: TierOrdinary, role: effect},
	KindImportData:           {op: ImportData{}, scope: ScopeApplications, tier: TierOrdinary, role: effect},
	KindImportModel:          {op: ImportModel{}, scope: ScopeConnections, tier: TierOrdinary, role: effect},
	KindNoteJob:              {op: NoteJob{}, scope: ScopeApplications, tier: TierOrdinary, role: effect},
	KindQueueDeliveries:      {op: QueueDeliveries{}, scope: ScopeConnections, tier: TierOrdinary, role: effect},
	KindQueueTokens:          {op: QueueDeliveries{ByToken: true}, scope: ScopeConnections, tier: TierOrdinary, role: effect, since: protocol.TokenDeliveries},
	KindCreateTeam:           {op: CreateTeam{}, scope: ScopeConnections, tier: TierOrdinary, role: byUsers},
	KindUpdateTeam:           {op: UpdateTeam{}, scope: ScopeConnections, tier: TierOrdinary, role: byUsers},
	KindInviteToTeam:         {op: InviteToTeam{}, scope: ScopeConnections, tier: TierOrdinary, role: effect | byUsers},
	KindRedeemTeamInvitation: {op: RedeemTeamInvitation{}, scope: ScopeConnections, tier: TierOrdinary, role: byUsers},
	KindQueueCalls:           {op: QueueCalls{}, scope: ScopeConnections, tier: TierOrdinary},
	KindDeploySite:           {op: DeploySite{}, scope: ScopeFiles, tier: TierOrdinary},
}

// spec returns the description of k. Its op field is nil if k is unknown.
func (k Kind) spec() spec {
	if int(k) < len(specs) {
		return specs[k]
	}
	return spec{}
}

// Protocol returns the oldest supported protocol version that has k, or 0 if k is unknown. A
// command must not be proposed until all cluster members support that version (see [SetProtocol]),
// because an unknown command halts the node that applies it.
func (k Kind) Protocol() uint32 {
	if s := k.spec(); s.op != nil {
		return max(uint32(s.since), protocol.Oldest)
	}
	return 0
}

// Scope returns the scope in which operations of kind k are valid.
func (k Kind) Scope() Scope { return k.spec().scope }

// MayBeEffect reports whether an operation of kind k may be used as [StepTask.Effect].
func (k Kind) MayBeEffect() bool { return k.spec().role&effect != 0 }

// MayLead reports whether an operation of kind k may be the first operation of a [Together].
func (k Kind) MayLead() bool { return k.MayBeEffect() && k != KindTogether }

// AllowedForUsers reports whether callers that are subject to row-level rules may issue commands of
// kind k. The state machine rejects all other kinds for such callers.
func (k Kind) AllowedForUsers() bool { return k.spec().role&byUsers != 0 }

// Throttleable reports whether application users can cause commands of kind k.
func (k Kind) Throttleable() bool {
	return k.AllowedForUsers() || k == KindCommit || k == KindQueueCalls
}

// MayFollow reports whether an operation of kind k may be a follow-up in a [Together].
func (k Kind) MayFollow() bool { return k.spec().role&followUp != 0 }

// MayBatch reports whether an operation of kind k may be part of a [Batch].
func (k Kind) MayBatch() bool { return k.spec().role&batched != 0 }
