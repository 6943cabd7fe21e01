package export

import (
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/transfer"
)

// maxActivitiesPerLine is the maximum number of activities in one output line.
const maxActivitiesPerLine = 500

// feeds writes the activity feeds of groups and users, preserving the order of each feed. It skips
// deleted activities that have not yet been removed from the feeds.
func (e *exporter) feeds() error {
	activities, _, err := storage.ReadBuiltInID(e.view, e.App, "activities")
	if err != nil {
		return err
	}
	ids := e.entityIDs()
	// Export group feeds before user feeds. Following the storage key order would make the output
	// depend on collection IDs, which differ between applications.
	for _, owners := range []string{"groups", "users"} {
		c, known, err := storage.ReadCollectionID(e.view, e.App, owners)
		if err != nil {
			return err
		}
		if !known {
			continue
		}
		if err := (&feedWriter{exporter: e, activities: activities, ids: ids}).writeCollection(c); err != nil {
			return err
		}
	}
	return nil
}

// feedWriter collects activities into output lines.
type feedWriter struct {
	exporter   *exporter
	activities entity.CollectionID
	ids        *entityIDs
	owner      entity.End
	list       byte
	line       transfer.Feed
}

// writeCollection writes the feeds of all entities in a collection.
func (f *feedWriter) writeCollection(c entity.CollectionID) error {
	lower, upper := keys.ListsOfRange(f.exporter.view.Partition(), f.exporter.App, c)
	err := f.exporter.scan(lower, upper, func(key, _ []byte) error {
		owner, list, _, activity, valid := keys.DecodeListed(key)
		if !valid {
			return f.exporter.corrupt("activity", key)
		}
		if owner != f.owner || list != f.list || len(f.line.Activities) >= maxActivitiesPerLine {
			if err := f.flush(); err != nil {
				return err
			}
			if err := f.exporter.checkAborted(); err != nil {
				return err
			}
			f.owner, f.list = owner, list
		}
		id, found, err := f.ids.of(entity.End{Collection: f.activities, Seq: activity})
		if found {
			f.line.Activities = append(f.line.Activities, id)
		}
		return err
	})
	if err != nil {
		return err
	}
	return f.flush()
}

// flush writes the buffered activities as one output line. It discards them if the user or group
// that owns the feed was deleted.
func (f *feedWriter) flush() error {
	if len(f.line.Activities) == 0 {
		return nil
	}
	owner, found, err := storage.ReadEntity(f.exporter.view, f.exporter.App, f.owner.Collection, f.owner.Seq)
	if err != nil {
		return err
	}
	if found {
		f.line.ID, f.line.List = owner.ID, transfer.ListFeed
		if f.list == keys.Outbox {
			f.line.List = transfer.ListOutbox
		}
		f.exporter.writer.Feed(f.exporter.quotedName(f.owner.Collection), &f.line)
	}
	f.line.Activities = f.line.Activities[:0]
	return f.exporter.writer.Err()
}
