package command

import (
	"slices"

	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/storage/entity"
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

// maxAccountPatch is the size, in bytes, of the largest update of an account or a registry record
// that has a tier above [TierOrdinary].
const maxAccountPatch = 4 << 10

// Tier returns the command's priority on a nearly full disk.
func (c *Command) Tier() Tier {
	t := tierOf(c.App, c.Op)
	if c.Idempotent != nil { // The idempotency record needs space.
		t = min(t, TierRecovery)
	}
	// Administrators must be able to sign in for as long as they can delete.
	if t == TierSignIn && c.App == entity.Management {
		return TierRecovery
	}
	return t
}

func tierOf(app entity.AppID, op Op) Tier {
	if t := op.kind().spec().tier; t != tierByContent {
		return max(t, TierOrdinary)
	}
	return contentTier(app, op)
}

// contentTier returns the tier of an operation that wraps other operations, or that has several
// uses. It returns 0 for other operations.
func contentTier(app entity.AppID, op Op) Tier {
	switch op := op.(type) {
	case Batch, Configure, StepTask, SubmitDeployment:
		return nestedTier(app, op)
	case SetMove: // A fence stops reads, so every command that can end it must be accepted.
		if op.Action == MoveRequest || op.Action == MoveProgress {
			return TierRecovery
		}
		return TierAlways
	case SetResidence:
		if op.State == entity.ResidenceIncoming || op.State == entity.ResidenceFenced {
			return TierRecovery
		}
		return TierAlways
	case When:
		if op.IsCheckOnly() {
			return TierRecovery
		}
		return ordinaryIf(len(op.Add) > 0, tierOf(app, op.Op))
	case Together:
		return togetherTier(app, &op)
	case ChangeAccount:
		if op.Event.Kind == account.Remove { // The notice must not hold back the removal of a credential.
			return TierRecovery
		}
		return min(TierSignIn, lowestTier(app, op.Ops))
	case Commit:
		return ordinaryIf(len(op.Calls) > 0, lowestTier(app, op.Ops))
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
	case ChangeRecords:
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

// nestedTier returns the lowest tier among the operations that op contains.
func nestedTier(app entity.AppID, op Op) Tier {
	main, others := nested(op)
	if main == nil {
		return lowestTier(app, others)
	}
	return min(tierOf(app, main), lowestTier(app, others))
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
