package dedup

import (
	"github.com/trellisdb/trellis/internal/fault"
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

	detailOverhead = 48 // charged for the key and the framing of one outcome's details
)

// KeepDetails stores the details of a command's outcome, unless they are empty or too large.
//
// An application's details form two generations, each of at most half its limit. When the current
// generation is full, the previous one is deleted. The newest details are therefore always kept,
// and they never displace a record, on which deduplication depends.
func KeepDetails(b *storage.Batch, cmd *command.Command, d *entity.Details, quota int64) error {
	capacity := tables.OutcomeBytes.Limit(quota) / 2
	if uint64(d.Size())+detailOverhead > capacity {
		d.Errors = nil
	}
	size := uint64(d.Size()) + detailOverhead
	if size == detailOverhead || size > capacity { // Only an offloaded record can be too large.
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
	if err != nil {
		return err
	}
	if !found || head.Started >= before {
		return nil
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

// Limits above which [Window.Offload] moves a record.
const (
	maxWindowItems = 8 // entities, steps and errors
	maxWindowBytes = 1 << 10
)

// errOffloaded is the outcome of a retry whose record was moved to details that have been evicted.
var errOffloaded = fault.Replicated(fault.Timeout, "the write was processed, but its result is no longer available")

func offloadedID(request command.RequestID) command.RequestID {
	return command.RequestID(entity.HashID([]byte("record"), request[:]))
}

// Offload moves a long record of an application with a quota to the application's details, because
// no quota covers the deduplication window. It replaces rec with a short record for the window,
// which still prevents a retry from being applied.
func (w *Window) Offload(b *storage.Batch, cmd *command.Command, rec *command.Record, quota int64) error {
	if quota == 0 {
		return nil
	}
	encoded := command.AppendRecord(w.arena[len(w.arena):], rec) // The free space avoids an allocation.
	if o := &rec.Outcome; len(encoded) <= maxWindowBytes && len(o.Entities)+len(o.Steps)+len(o.Errors) <= maxWindowItems {
		return nil
	}
	d := entity.Details{Result: encoded}
	*rec = command.Record{App: rec.App, Kind: rec.Kind, Outcome: command.Outcome{Fault: errOffloaded}}
	return KeepDetails(b, &command.Command{App: cmd.App, Time: cmd.Time, Request: offloadedID(cmd.Request)}, &d, quota)
}

// reload reverses [Window.Offload] if the details still exist, and otherwise returns rec.
func reload(b *storage.Batch, request command.RequestID, rec *command.Record) (command.Record, error) {
	if f := rec.Outcome.Fault; f == nil || f.Code != errOffloaded.Code {
		return *rec, nil
	}
	d, err := storage.ReadDetails(b, rec.App, offloadedID(request))
	if err != nil {
		return *rec, err
	}
	if len(d.Result) == 0 {
		return *rec, nil
	}
	return command.DecodeRecord(d.Result)
}
