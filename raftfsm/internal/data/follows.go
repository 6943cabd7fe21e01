package data

import (
	"cmp"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/internal/edges"
	"github.com/trellisdb/trellis/raftfsm/internal/lookup"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// isFollow reports whether an edge means that one user follows another, in which case the
// follower's feed shows the followed user's activities.
func isFollow(source, target *lookup.Located, verb string) bool {
	return verb == "following" && source.Collection.Name == "users" && target.Collection.Name == "users"
}

// backfillFeed adds a user's earlier activities to the feed of a new follower. If there are too
// many activities, a background task adds the remainder.
func backfillFeed(tx *Tx, e *edges.Edge) error {
	var list []entity.ActivityRef
	var decodeErr error
	more := false
	lower, upper := keys.ListRange(tx.Partition, tx.App, e.Target, keys.Outbox)
	err := tx.Batch.Scan(lower, upper, func(key, _ []byte) bool {
		more = len(list) == maxInlineFanOut
		if more {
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
	if err := cmp.Or(err, decodeErr); err != nil {
		return err
	}
	if len(list) == 0 {
		return nil
	}
	err = tx.Budget.With(work.Optional, func() error {
		existing, examined, err := existingActivities(tx, list)
		if err != nil {
			return err
		}
		more = more || examined < len(list)
		list = list[:examined]
		return addToFeeds(tx, existing, []entity.End{e.Source})
	})
	if err != nil {
		return err
	}
	if !more {
		return nil
	}
	posts, err := tx.Finder.OpenActivities()
	if err != nil {
		return err
	}
	return tx.PutTask(&entity.Task{
		ID: entity.EdgeTaskID(entity.TaskFollow, tx.App, e.Source, e.Number), Kind: entity.TaskFollow, App: tx.App, Priority: entity.Normal,
		State: entity.TaskReady, Created: tx.Time,
		Body: entity.AppendOutbox(nil, &entity.Outbox{Follower: e.Source, Followed: e.Target, After: list[len(list)-1], Until: posts.Next}),
	})
}
