package accounts

import (
	"context"
	"encoding/json"
	"time"

	"github.com/trellisdb/trellis/api/internal/cluster"
	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/tables"
)

// authRecord is a sign-in record as it was read. Its methods return changes that apply only if the
// record has not been modified since. An absent or expired record has only a name.
type authRecord struct {
	entity.NamedRecord

	name string
}

// readRecord reads a sign-in record. The read is linearizable even if the request allows stale
// reads, because a client must not be able to hide a second factor that way.
func (s *Accounts) readRecord(ctx context.Context, app entity.AppID, name string) (r authRecord, err error) {
	err = cluster.Read(latest(ctx), s.cluster, app, func(v *storage.View) (err error) {
		r.NamedRecord, _, err = tables.Records.In(app).Get(v, name)
		return err
	})
	if r.name = name; r.Expired(time.Now().UnixMilli()) {
		r.NamedRecord = entity.NamedRecord{}
	}
	return r, err
}

// latest returns a context whose reads reflect all writes that were acknowledged before the call.
func latest(ctx context.Context) context.Context {
	return entity.WithFreshness(ctx, entity.Freshness{Since: time.Now()})
}

func (r *authRecord) exists() bool { return !r.Revision.IsZero() }

// decode parses the JSON value of an existing record.
func (r *authRecord) decode(value any) error {
	if err := json.Unmarshal(r.Value, value); err != nil {
		return fault.Wrap(err, fault.Corrupt, "decode sign-in record %s", r.name)
	}
	return nil
}

// put returns the change that stores the record with a new JSON value, and with the current
// r.Sealed and r.Expires. The owner is nil for an ownerless record, which must expire.
func (r *authRecord) put(owner *directory.Account, value any) (command.RecordChange, error) {
	text, err := json.Marshal(value)
	change := command.RecordChange{Name: r.name, Expect: r.Revision, Record: &entity.NamedRecord{Revision: entity.NewID(), Expires: r.Expires, Value: text, Sealed: r.Sealed}}
	if owner != nil {
		change.Record.Owner, change.OwnerSeq = owner.ID, owner.Seq
	}
	return change, err
}

// remove returns the change that deletes the record.
func (r *authRecord) remove() command.RecordChange {
	return command.RecordChange{Name: r.name, Expect: r.Revision}
}

// unchanged returns the change that only checks that the record has not been modified.
func (r *authRecord) unchanged() command.RecordChange {
	return command.RecordChange{Name: r.name, Expect: r.Revision, CheckOnly: true}
}

// changeRecords returns the command that applies all of the changes or none. It is rejected with
// Conflict if one of the records has been modified.
func changeRecords(changes ...command.RecordChange) command.ChangeRecords {
	return command.ChangeRecords{Changes: changes}
}

// maxConflicts is the number of times that retryOnConflict runs a function.
const maxConflicts = 8

// retryOnConflict calls update, which must read records and then change them, until it returns
// something other than a Conflict error. It returns TooManyRequests if the conflicts persist.
func retryOnConflict(update func() error) error {
	for range maxConflicts {
		if err := update(); !fault.Is(err, fault.Conflict) {
			return err
		}
	}
	return fault.New(fault.TooManyRequests, "too many concurrent attempts for this account; retry later")
}
