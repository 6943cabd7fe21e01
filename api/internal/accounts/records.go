package accounts

import (
	"context"
	"time"

	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/api/internal/records"
	"github.com/trellisdb/trellis/raftfsm/account/stored"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// The types of sign-in records. Unless noted, the key is the UUID of the account that owns the
// record. docs/format/state.md describes the values.
var (
	factorRecords    = records.Declare[factorState](entity.SecondFactorRecordPrefix, records.Unlimited)
	setupRecords     = records.Declare[setupState]("mfa-setup/", records.Unlimited)
	emailCodeRecords = records.Declare[emailCodeState]("email-code/", records.Unlimited)
	passkeyIndexes   = records.Declare[stored.PasskeyIndex](stored.PasskeyIndexPrefix, records.Unlimited)
	manualLinks      = records.Declare[struct{}](entity.ManualLinksRecordPrefix, records.Unlimited)
	anonymousMarkers = records.Declare[anonymousMarker](entity.AnonymousRecordPrefix, records.Unlimited)

	// The state machine maintains these records. The declaration reserves their prefix.
	_ = records.Declare[records.Empty](stored.AddressPrefix, records.Unlimited)

	// passkeyRecords is keyed by passkey ID, and bounded by maxPasskeys.
	passkeyRecords = records.Declare[passkey]("passkey/", records.Unlimited)
	// linkRecords is keyed by [entity.IdentityLink.Key], and bounded by [entity.MaxLinks].
	linkRecords = records.Declare[entity.IdentityLink](entity.LinkRecordPrefix, records.Unlimited)
	// usedChallenges is keyed by nonce. Its records have no owner, and expire after their challenges.
	usedChallenges = records.Declare[records.Empty]("used/", records.Unlimited)
	// anonymousCounts has one ownerless record per application, with the empty key.
	anonymousCounts = records.Declare[anonymousCount]("anonymous-count", records.Unlimited)
)

// signInRecords returns the store for sign-in records. Its reads are linearizable even if the
// request allows stale reads, because a client must not be able to hide a second factor that way.
func (c *Call) signInRecords() records.Store { return records.Latest(c.Req.Context(), c.Cluster) }

// latest returns a context whose reads reflect all writes that were acknowledged before the call.
func latest(ctx context.Context) context.Context {
	return entity.WithFreshness(ctx, entity.Freshness{Since: time.Now()})
}

// putOwned returns the change that stores a record with the given owner and value.
func putOwned[T any](r records.Record[T], owner *directory.Account, value T) (command.RecordChange, error) {
	r.Owner, r.OwnerSeq, r.Value = owner.ID, owner.Seq, value
	return r.Put()
}
