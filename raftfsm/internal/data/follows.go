package data

import (
	"cmp"
	"fmt"
	"math"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// isFollow reports whether an edge means that one user follows another, in which case the
// follower's feed shows the followed user's activities.
func isFollow(source, target *locatedEntity, verb string) bool {
	return verb == "following" && source.collection.Name == "users" && target.collection.Name == "users"
}

// backfillFeed adds a user's earlier activities to the feed of a new follower. If there are too
// many activities, a background task adds the remainder.
func backfillFeed(tx *Tx, e *edge) error {
	var list []entity.ActivityRef
	var decodeErr error
	more := false
	lower, upper := keys.ListRange(tx.Partition, tx.App, e.target, keys.Outbox)
	err := tx.Batch.Scan(lower, upper, func(key, _ []byte) bool {
		if more = len(list) == maxInlineFanOut; more {
			return false
		}
		_, _, published, seq, ok := keys.DecodeListed(key)
		if !ok {
			decodeErr = fault.New(fault.Corrupt, "malformed activity list key %x", key)
			return false
		}
		list = append(list, entity.ActivityRef{Seq: seq, Published: published})
		return true
	})
	if err := cmp.Or(err, decodeErr); err != nil || len(list) == 0 {
		return err
	}
	err = tx.Opportunistically(func() error {
		existing, examined, err := existingActivities(tx, list)
		if err != nil {
			return err
		}
		more, list = more || examined < len(list), list[:examined]
		return addToFeeds(tx, existing, []entity.End{e.source})
	})
	if err != nil || !more {
		return err
	}
	posts, err := openActivities(tx)
	if err != nil {
		return err
	}
	return tx.PutTask(&entity.Task{
		ID: entity.EdgeTaskID(entity.TaskFollow, tx.App, e.source, e.eseq), Kind: entity.TaskFollow, App: tx.App, Priority: entity.Normal,
		State: entity.TaskReady, Created: tx.Time,
		Body: entity.AppendOutbox(nil, &entity.Outbox{Follower: e.source, Followed: e.target, After: list[len(list)-1], Until: posts.Next}),
	})
}

// usesActivityLists reports whether entities of a collection can own activity lists or appear in
// them.
func usesActivityLists(c *catalog.Collection) bool {
	return c.Settings.Model.BuiltInName(c.Name) == activities || c.Name == "users" || c.Name == "groups"
}

// dropListEntries removes a deleted activity from all activity lists, or removes the lists of a
// deleted user or group. It reports whether it removed all entries.
func dropListEntries(tx *Tx, end entity.End, quota *dropQuota) (done bool, err error) {
	lower, upper, err := storage.ActivityListRange(tx.Batch, tx.App, end)
	if err != nil || lower == nil {
		return true, err
	}
	// The read bypasses the meter, because protocol 13 fixes the price of a deletion.
	records, name := tables.Records.In(tx.App), deletedActorRecord(end)
	actor, marked, err := records.Get(tx.Unmetered, name)
	if err != nil {
		return false, err
	}
	done, err = dropListRange(tx, lower, upper, string(actor.Value), quota)
	if done && marked {
		records.Delete(tx.Batch, name)
	}
	return done, err
}

// dropListRange removes the list entries in a range of keys, and reports whether it removed all of
// them. If actor is the UUID of a deleted user, it first retracts the activities of that user.
func dropListRange(tx *Tx, lower, upper []byte, actor string, quota *dropQuota) (done bool, err error) {
	type entry struct {
		owner entity.End
		list  byte
		entity.ActivityRef
	}
	var found []entry
	done = true
	scanned := tx.Batch.Scan(lower, upper, func(key, value []byte) bool {
		if len(found) >= quota.edges {
			done = false
			return false
		}
		var e entry
		var ok, valid bool
		if e.Seq, e.owner, e.list, ok = keys.DecodeListedIn(key); ok {
			e.Published, valid = keys.DecodePublished(value)
		} else {
			e.owner, e.list, e.Published, e.Seq, valid = keys.DecodeListed(key)
		}
		if !valid {
			err = fault.New(fault.Corrupt, "malformed activity list entry at key %x", key)
			return false
		}
		found = append(found, e)
		return true
	})
	if err := cmp.Or(err, scanned); err != nil {
		return false, err
	}
	for _, e := range found {
		if actor != "" {
			if retracted, err := retractActivity(tx, e.Seq, e.owner, actor, quota); err != nil || !retracted {
				return false, err
			}
		}
		unlistActivity(tx, e.owner, e.list, e.ActivityRef)
		quota.edges = max(quota.edges-1, 0)
	}
	return done, nil
}

// deletedActorRecord returns the name of the record that holds the UUID of a deleted user until the
// user's lists have been removed.
func deletedActorRecord(user entity.End) string {
	return fmt.Sprintf("deleted-actor/%d/%d", user.Collection, user.Seq)
}

// markDeletedActor stores the [deletedActorRecord] of e if it is a user who has list entries.
func markDeletedActor(tx *Tx, c *catalog.Collection, e *entity.Entity) error {
	if c.Name != users || c.App == entity.Management || tx.restoring {
		return nil
	}
	end, hasEntries := entity.End{Collection: c.ID, Seq: e.Seq}, false
	lower, upper := keys.ListsRange(tx.Partition, tx.App, end)
	err := tx.Unmetered.Scan(lower, upper, func(_, _ []byte) bool {
		hasEntries = true
		return false
	})
	if hasEntries {
		defer tx.Ledger.Suspend(tables.AccountBytes)() // No quota may prevent a deletion.
		record := entity.NamedRecord{Revision: e.ID, Expires: math.MaxInt64, Value: []byte(e.ID.String())}
		tables.Records.In(tx.App).Put(tx.Batch, deletedActorRecord(end), record)
	}
	return err
}

// retractActivity removes an activity from the lists of all other users, and reduces its actor to
// the UUID, if the actor is the deleted user. As in Usergrid, the activity itself remains. It
// returns false if the quota or the work limit requires another call.
func retractActivity(tx *Tx, seq entity.Seq, user entity.End, id string, quota *dropQuota) (done bool, err error) {
	if quota.edges == 0 || quota.bytes <= 0 || !tx.Meter.Charge(0) {
		return false, nil
	}
	c, err := openActivities(tx)
	if err != nil {
		return false, err
	}
	e, found, err := entityAt(tx, nil, c.ID, seq)
	if err != nil || !found {
		return true, err
	}
	quota.bytes -= len(e.JSON)
	tx.Meter.Add(work.Of(2*len(e.JSON), txn.PriceFindByte))
	actor, _ := jsontext.Find(e.JSON, "actor")
	if named, _ := jsontext.FindText(actor.Value, "uuid"); !strings.EqualFold(named, id) {
		return true, nil
	}
	if reduced := `{"uuid":"` + id + `"}`; string(actor.Value) != reduced {
		if done, err := replaceActor(tx, c, &e, reduced); err != nil || !done {
			return false, err
		}
	}
	key := func(owner entity.Seq) []byte {
		return keys.AppendListedIn(nil, tx.Partition, tx.App, seq, entity.End{Collection: user.Collection, Seq: owner}, 0)
	}
	// Skip the user's own entries, through which the next call finds the activity.
	if done, err := dropListRange(tx, key(0), key(user.Seq), "", quota); err != nil || !done {
		return false, err
	}
	return dropListRange(tx, key(user.Seq+1), key(math.MaxUint64), "", quota)
}

// replaceActor stores the JSON object actor in an activity, like a write of a cascade. It returns
// false if it leaves the write to the task, because an activity must not prevent a deletion.
func replaceActor(tx *Tx, c *catalog.Collection, e *entity.Entity, actor string) (done bool, err error) {
	defer func(cascading bool, limit work.Units) { tx.cascading, tx.Meter.Limit = cascading, limit }(tx.cascading, tx.Meter.Limit)
	_, isLastResort := command.Main(tx.accounts.op).(command.DropEdges)
	if isLastResort {
		tx.Meter.Limit = tx.RewriteLimit()
	}
	tx.cascading = true
	d := draftAt(tx, 0)
	d.entity = *e
	d.entity.Modified, d.entity.Rev = max(tx.Time, e.Modified+1), c.Next
	c.DiscardProvisional()
	d.entity.JSON, err = merge(tx, e.JSON, []byte(`{"actor":`+actor+`}`))
	if err == nil {
		err = rebuild(tx, d, c, e)
	}
	switch {
	case err == nil:
		tx.Ledger.WaiveDerived(func() { err = replace(tx, c, e, d) })
	case command.RejectionCause(err) != nil && !isLastResort:
		return false, nil
	}
	return true, err
}
