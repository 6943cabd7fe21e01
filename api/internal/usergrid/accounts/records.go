package accounts

import (
	"context"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/raftfsm/account/stored"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// FactorRecords holds second factors, keyed by account UUID.
var FactorRecords = records.Declare[FactorState](entity.SecondFactorRecordPrefix, records.Unlimited)

// pinRecords holds the counts of wrong PINs, keyed by account UUID.
var pinRecords = records.Declare[pinState]("pin/", records.Unlimited)

// ManualLinks holds the markers that stop automatic linking, keyed by account UUID.
var ManualLinks = records.Declare[struct{}](entity.ManualLinksRecordPrefix, records.Unlimited)

// The state machine maintains these records. The declaration reserves their prefix.
var _ = records.Declare[records.Empty](stored.AddressPrefix, records.Unlimited)

// LinkRecords is keyed by [entity.IdentityLink.Key], and bounded by [entity.MaxLinks].
var LinkRecords = records.Declare[entity.IdentityLink](entity.LinkRecordPrefix, records.Unlimited)

// usedChallenges is keyed by nonce. Its records have no owner, and expire after their challenges.
var usedChallenges = records.Declare[records.Empty]("used/", records.Unlimited)

// SignInRecords returns the store for sign-in records. Its reads are linearizable even if the
// request allows stale reads, because a client must not be able to hide a second factor that way.
func (c *Call) SignInRecords() records.Store { return records.Latest(c.Req.Context(), c.Cluster) }

// Latest returns a context whose reads reflect all writes that were acknowledged before the call.
func Latest(ctx context.Context) context.Context {
	return wire.Latest(ctx)
}

// PutOwned returns the change that stores a record with the given owner and value.
func PutOwned[T any](r records.Record[T], owner *directory.Account, value T) (command.RecordChange, error) {
	r.Owner = owner.ID
	r.OwnerSeq = owner.Seq
	r.Value = value
	return r.Put()
}

// FollowedBy returns the command that runs first atomically with any other commands.
func FollowedBy(first command.Op, then []command.Op) command.Op {
	if len(then) == 0 {
		return first
	}
	return command.Together{First: first, Then: then}
}

// createdAdmins lists the admin users that each organization has created, including former members.
var createdAdmins = records.Declare[records.Empty]("created-admin/", records.Unlimited)
