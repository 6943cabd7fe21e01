package data

import (
	"cmp"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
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
		unlistActivity(tx, e.owner, e.list, e.ActivityRef)
	}
	quota.edges -= len(found)
	return done, nil
}
