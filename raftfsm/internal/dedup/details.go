package dedup

import (
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Limits on the details of outcomes, in bytes. They are part of the replication protocol.
const (
	// MaxCopiedBytes limits the properties that are copied from the entities of one outcome.
	MaxCopiedBytes = 256 << 10
	// MaxOptionalCopy is the maximum size of an entity that is copied although a retry can read it
	// while it is unchanged. The CPU time of a write grows with the size of its copy.
	MaxOptionalCopy = 4 << 10

	maxDetailBytes = 64 << 20 // limit of an application's details
	minLimit       = 1 << 20  // value below which a quota does not lower a limit
	detailOverhead = 48       // charged for the key and the framing of one outcome's details
)

// limitFor scales a limit on an application's recorded outcomes to its storage quota, which is 0 if
// there is none.
func limitFor(limit uint64, quota int64) uint64 {
	if quota <= 0 {
		return limit
	}
	return min(limit, max(uint64(quota), minLimit))
}

// KeepDetails stores the details of a command's outcome, unless they are empty.
//
// An application's details form two generations, each of at most half its limit. When the current
// generation is full, the previous one is deleted. The newest details are therefore always kept,
// and they never displace a record, on which deduplication depends.
func KeepDetails(b *storage.Batch, cmd *command.Command, d *entity.Details, quota int64) error {
	capacity := limitFor(maxDetailBytes, quota) / 2
	if uint64(d.Size())+detailOverhead > capacity {
		d.Errors = nil // The limits of the other parts are lower than any capacity.
	}
	size := uint64(d.Size()) + detailOverhead
	if size == detailOverhead {
		return nil
	}
	head, found, err := tables.DetailsHead.In(cmd.App).Get(b)
	if err != nil {
		return err
	}
	if !found {
		head = entity.DetailsHead{Generation: 1, Started: cmd.Time}
	} else if head.Bytes+size > capacity {
		head = nextGeneration(b, cmd.App, head, cmd.Time)
	}
	head.Bytes += size
	tables.Details.In(cmd.App).Of(head.Generation).Put(b, cmd.Request, *d)
	tables.DetailsHead.In(cmd.App).Put(b, head)
	return nil
}

// ExpireDetails starts a new generation of an application's details if the current one started
// before a cutoff. Both times are in Unix milliseconds.
func ExpireDetails(b *storage.Batch, app entity.AppID, before, now int64) error {
	head, found, err := tables.DetailsHead.In(app).Get(b)
	if err != nil || !found || head.Started >= before {
		return err
	}
	if next := nextGeneration(b, app, head, now); head.Bytes > 0 {
		tables.DetailsHead.In(app).Put(b, next)
	} else {
		tables.DetailsHead.In(app).Delete(b)
	}
	return nil
}

// nextGeneration deletes the generation before head, and returns the header of the one after it.
func nextGeneration(b *storage.Batch, app entity.AppID, head entity.DetailsHead, now int64) entity.DetailsHead {
	b.DeleteRange(tables.Details.In(app).Of(head.Generation - 1).Range(b.Partition()))
	return entity.DetailsHead{Generation: head.Generation + 1, Started: now}
}
