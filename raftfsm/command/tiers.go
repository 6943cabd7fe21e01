package command

import (
	"slices"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/jsontext"
)

// Tier is the priority of a command on a nearly full disk. As free space shrinks, the leader
// requires a higher tier of the commands that it proposes. Tiers are not stored in the log and
// never affect how a command is applied, so they may change between releases.
type Tier byte

// The tiers, in ascending order.
const (
	// TierOrdinary commands can add any amount of data. They require the whole reserve to be free.
	TierOrdinary Tier = iota + 1
	// TierSignIn commands add small records for existing accounts. They require half of the reserve.
	TierSignIn
	// TierRecovery commands delete data, withdraw access or repair the cluster. They require a quarter
	// of the reserve.
	TierRecovery
	// TierAlways commands are never rejected, because reads depend on them.
	TierAlways

	// tierByContent marks the kinds whose tier is computed by contentTier.
	tierByContent
)

// tiers classifies every kind. TestEveryKindHasATier fails if a kind is missing.
var tiers = [len(specs)]Tier{
	KindTermStart: TierAlways,

	// Deletes, and the task steps that complete them.
	KindDeleteEntity:        TierRecovery,
	KindDeleteEntities:      TierRecovery,
	KindDisconnect:          TierRecovery,
	KindUnlist:              TierRecovery,
	KindDetachBlob:          TierRecovery,
	KindMoveBlob:            TierRecovery,
	KindDropBlob:            TierRecovery,
	KindMarkBlobForDeletion: TierRecovery,
	KindDropEdges:           TierRecovery,
	KindDropJobs:            TierRecovery,
	KindClearStep:           TierRecovery,
	KindFinishDrop:          TierRecovery,
	KindCascade:             TierRecovery,
	KindClearDeliveries:     TierRecovery,
	KindCutChanges:          TierRecovery,
	KindExpireTokens:        TierRecovery,
	KindExpireAuthRecords:   TierRecovery,
	KindForgetAnswers:       TierRecovery,
	KindDeleteTeam:          TierRecovery,
	KindRemoveSite:          TierRecovery,
	KindDeleteApplication:   TierRecovery,
	KindRestoreApplication:  TierRecovery,
	KindPurgeApplication:    TierRecovery,
	KindForgetApplication:   TierRecovery,
	KindDeleteOrganization:  TierRecovery,
	KindRestoreOrganization: TierRecovery,
	KindForgetOrganization:  TierRecovery,

	// Revocations, and changes of permissions and limits.
	KindRevokeToken:          TierRecovery,
	KindRevokeSessions:       TierRecovery,
	KindRevokeAPIKey:         TierRecovery,
	KindRevokeTeamInvitation: TierRecovery,
	KindRollBackSite:         TierRecovery,
	KindSetPermissions:       TierRecovery,
	KindSeedRoles:            TierRecovery,
	KindPutSettings:          TierRecovery,
	KindClearSettings:        TierRecovery,
	KindSetMembership:        TierRecovery,
	KindSetInvitation:        TierRecovery,
	KindSetTeamMember:        TierRecovery,
	KindSetQuota:             TierRecovery,
	KindCountUsage:           TierRecovery,
	KindRecordAuditEvents:    TierRecovery,

	// Cluster management.
	KindInitCluster:    TierRecovery,
	KindPutMember:      TierRecovery,
	KindSetMemberState: TierRecovery,
	KindSetPlacements:  TierRecovery,
	KindSetProtocol:    TierRecovery,
	KindSetReplication: TierRecovery,
	KindResumeCluster:  TierRecovery,

	// Changes of existing tasks and calls. If they were rejected, emails would be sent repeatedly.
	KindFailTask:     TierRecovery,
	KindCancelTask:   TierRecovery,
	KindRetryTask:    TierRecovery,
	KindScheduleTask: TierRecovery,
	KindChangeCall:   TierRecovery,

	KindPutToken:   TierSignIn,
	KindTouchToken: TierSignIn,
	KindTakeCode:   TierSignIn,
	KindRecordUses: TierSignIn,
	KindRecordNoOp: TierSignIn,

	KindKeepChanges: TierSignIn, // Live queries and the reads of mutations need a change journal.

	KindIdempotent:            tierByContent,
	KindValidated:             tierByContent,
	KindHooked:                tierByContent,
	KindWhen:                  tierByContent,
	KindWhenExact:             tierByContent,
	KindTogether:              tierByContent,
	KindBatch:                 tierByContent,
	KindCommit:                tierByContent,
	KindConfigure:             tierByContent,
	KindStepTask:              tierByContent,
	KindPutTask:               tierByContent,
	KindCreateEntities:        tierByContent,
	KindUpdateEntity:          tierByContent,
	KindSetCredential:         tierByContent,
	KindChangeAuthRecords:     tierByContent,
	KindReviseEntity:          tierByContent,
	KindPutJob:                tierByContent,
	KindRecordDeliveryResults: tierByContent,
	KindDeploy:                tierByContent,
	KindChangeSiteHost:        tierByContent,
	KindSetSecret:             tierByContent,

	KindCreateCollections:    TierOrdinary,
	KindCreateOrganization:   TierOrdinary,
	KindCreateApplication:    TierOrdinary,
	KindCreateAPIKey:         TierOrdinary,
	KindConnect:              TierOrdinary,
	KindUpdateEntities:       TierOrdinary,
	KindReindex:              TierOrdinary,
	KindReindexStep:          TierOrdinary,
	KindCount:                TierOrdinary,
	KindCreateEvents:         TierOrdinary,
	KindCountEvent:           TierOrdinary,
	KindPost:                 TierOrdinary,
	KindDeliver:              TierOrdinary,
	KindBeginBlob:            TierOrdinary,
	KindPutChunk:             TierOrdinary,
	KindAppendBlob:           TierOrdinary,
	KindAttachBlob:           TierOrdinary,
	KindImportEntities:       TierOrdinary,
	KindImportEdges:          TierOrdinary,
	KindImportFeeds:          TierOrdinary,
	KindImportCounters:       TierOrdinary,
	KindImportData:           TierOrdinary,
	KindImportModel:          TierOrdinary,
	KindNoteJob:              TierOrdinary,
	KindQueueDeliveries:      TierOrdinary,
	KindCreateTeam:           TierOrdinary,
	KindUpdateTeam:           TierOrdinary,
	KindInviteToTeam:         TierOrdinary,
	KindRedeemTeamInvitation: TierOrdinary,
	KindQueueCalls:           TierOrdinary,
	KindDeploySite:           TierOrdinary,
}

// maxAccountPatch is the size, in bytes, of the largest update of an account or a registry record
// that has a tier above [TierOrdinary].
const maxAccountPatch = 4 << 10

// Tier returns the command's priority on a nearly full disk.
func (c *Command) Tier() Tier {
	t := tierOf(c.App, c.Op)
	// Administrators must be able to sign in for as long as they can delete.
	if t == TierSignIn && c.App == entity.Management {
		return TierRecovery
	}
	return t
}

func tierOf(app entity.AppID, op Op) Tier {
	if t := tiers[op.kind()]; t != tierByContent {
		return max(t, TierOrdinary)
	}
	return contentTier(app, op)
}

// contentTier returns the tier of an operation that wraps other operations, or that has several
// uses. It returns 0 for other operations.
func contentTier(app entity.AppID, op Op) Tier {
	switch op := op.(type) {
	case Idempotent:
		return tierOf(app, op.Op)
	case Validated:
		return tierOf(app, op.Op)
	case When:
		if op.IsCheckOnly() {
			return TierRecovery
		}
		return ordinaryIf(len(op.Add) > 0, tierOf(app, op.Op))
	case Together:
		return togetherTier(app, &op)
	case Batch:
		return lowestTier(app, op.Ops)
	case Commit:
		return ordinaryIf(len(op.Calls) > 0, lowestTier(app, op.Ops))
	case Configure:
		return lowestTier(app, op.Before)
	case StepTask:
		if op.Effect == nil {
			return TierRecovery
		}
		return tierOf(app, op.Effect)
	case PutTask:
		if op.Task.Kind == entity.TaskEmail { // Sign-in codes and password resets are sent by email.
			return TierSignIn
		}
		// A task without an application is one of the partition's permanent tasks. A push task also
		// cleans up after a deleted notification.
		return ordinaryIf(app != entity.NoApp && op.Task.Kind != entity.TaskClear && op.Task.Kind != entity.TaskPush, TierRecovery)
	case PutJob: // The file of an import or export is deleted together with an update of its job.
		return ordinaryIf(op.Task != nil, TierRecovery)
	case ReviseEntity: // The deletion of a notification starts with an empty patch.
		return ordinaryIf(string(op.Patch) != "{}", TierRecovery)
	case RecordDeliveryResults:
		return ordinaryIf(slices.ContainsFunc(op.Results, func(r DeliveryResult) bool { return r.Receipt != nil }), TierRecovery)
	case CreateEntities: // Changes in the registry are recorded in the administrators' activity feed.
		return ordinaryIf(app != entity.Management || op.Rules.Collection != "activities", TierSignIn)
	case UpdateEntity:
		return updateTier(app, &op)
	case SetCredential:
		if op.RevokeTokens && len(op.Credential.Value) == 0 {
			return TierRecovery
		}
		return TierSignIn
	case ChangeAuthRecords:
		for i := range op.Changes {
			if op.Changes[i].Record != nil {
				return TierSignIn
			}
		}
		return TierRecovery
	case Deploy:
		return ordinaryIf(len(op.Code) > 0, TierRecovery)
	case ChangeSiteHost:
		return ordinaryIf(op.Change == ApproveHost, TierRecovery)
	case SetSecret:
		return ordinaryIf(len(op.Sealed) > 0, TierRecovery)
	}
	return 0
}

// ordinaryIf returns [TierOrdinary] if an operation adds data, and the given tier otherwise.
func ordinaryIf(addsData bool, otherwise Tier) Tier {
	if addsData {
		return TierOrdinary
	}
	return otherwise
}

// lowestTier returns the lowest tier among ops, so that a write cannot be smuggled in with a
// delete.
func lowestTier(app entity.AppID, ops []Op) Tier {
	t := TierRecovery
	for _, op := range ops {
		t = min(t, tierOf(app, op))
	}
	return t
}

// togetherTier returns the tier of the first operation, unless a follow-up is an ordinary write.
// The server chooses the follow-ups, so a revocation is not held back by the records that it
// updates.
func togetherTier(app entity.AppID, op *Together) Tier {
	return ordinaryIf(lowestTier(app, op.Then) == TierOrdinary, tierOf(app, op.First))
}

// updateTier returns the tier of an update. Sign-ins confirm the user's address, and rate limits,
// sign-in settings and the status of accounts are stored as properties. Other properties of users
// are ordinary, because any user could use up the reserve by adding them.
func updateTier(app entity.AppID, op *UpdateEntity) Tier {
	switch {
	case len(op.Patch) > maxAccountPatch || op.Create != nil:
		return TierOrdinary
	case app == entity.Management:
		return TierRecovery
	case op.Rules.Collection != "users":
		return TierOrdinary
	}
	t := TierRecovery
	for m := range jsontext.Members(op.Patch) {
		switch m.Name() {
		case "disabled", "activated", "deactivated":
		case "confirmed", "email", "username":
			t = TierSignIn
		default:
			return TierOrdinary
		}
	}
	return t
}
