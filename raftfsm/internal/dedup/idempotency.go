package dedup

import (
	"bytes"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
	"github.com/trellisdb/trellis/storage/tables"
)

// priceRecordByte is the cost per byte of reading a record. It is part of the replication protocol.
const priceRecordByte work.Units = 4

// shards is the number of shards across which an application's callers are distributed.
const shards = command.IdempotencyShards

// shard identifies one shard of an application's idempotency records.
type shard struct {
	app    entity.AppID
	number byte
}

// RecordKey identifies the location at which an idempotency record is stored.
type RecordKey struct {
	shard byte
	id    command.RequestID
}

// total is the number and size of an application's records across all shards.
type total struct{ records, bytes uint64 }

// Limits on an application's idempotency records. They are not configurable because all replicas
// must reach the same decision.
const (
	maxRecords = 1_000_000
	// maxEvictions is the maximum number of records that are evicted when one record is added.
	maxEvictions = 64
)

// IdempotencyStore stores the outcomes of requests with an idempotency key, per application. The
// records are kept only on disk.
//
// Callers are distributed across shards. When an application exceeds its limits, the oldest records
// of the largest shard are evicted, so a busy caller mainly evicts its own records. Within a shard,
// each record has a sequence number and is stored under its idempotency key. If a request has
// several commands, the commands after the first are stored under their request IDs.
type IdempotencyStore struct {
	batch          *storage.Batch
	checkNotPurged func(entity.AppID) error
	// MaxRecords and MaxBytes limit the number and total size of an application's records. They
	// must be the same on all replicas and must never change.
	MaxRecords, MaxBytes uint64
	// Meter, if not nil, is charged for each record that Find reads. Lookups that find no record
	// are free. These charges are part of the replication protocol.
	Meter *work.Meter

	totals map[entity.AppID]*total // per-application totals, computed on first use
	value  []byte                  // reusable buffer for encoding responses
}

// NewIdempotencyStore returns a store that reads and writes a partition's idempotency records
// through batch. The checkNotPurged function must return an error for a purged application, so that
// no more records are written for it.
func NewIdempotencyStore(batch *storage.Batch, checkNotPurged func(entity.AppID) error) *IdempotencyStore {
	return &IdempotencyStore{batch: batch, checkNotPurged: checkNotPurged, MaxRecords: maxRecords, MaxBytes: tables.IdempotencyBytes.Limit(0), totals: make(map[entity.AppID]*total)}
}

// Drop discards the cached totals of an application.
func (a *IdempotencyStore) Drop(app entity.AppID) { delete(a.totals, app) }

// Reset discards all cached totals. Call it after the partition's state has been replaced.
func (a *IdempotencyStore) Reset() { a.totals = make(map[entity.AppID]*total) }

// Find returns the recorded outcome of a command. If there is no record, known is false and
// recordKey is the key to pass to [IdempotencyStore.Remember]. Find rejects the command with
// KeyReused if the idempotency key belongs to a different request.
func (a *IdempotencyStore) Find(app entity.AppID, request command.RequestID, keyed *command.Idempotent) (rec command.Record, known bool, recordKey RecordKey, err error) {
	l := shard{app, command.ShardOf(keyed.Key)}
	recordKey.shard = l.number
	for _, recordKey.id = range [...]command.RequestID{keyed.Key, request} {
		stored, found, err := a.read(l, recordKey.id)
		switch {
		case err != nil || !found:
			return rec, false, recordKey, err
		case stored.Fingerprint != keyed.Fingerprint:
			return rec, false, recordKey, command.Reject(fault.KeyReused, "idempotency key was already used for a different request")
		case stored.Command == request && len(keyed.Selected) > 0 && !bytes.Equal(stored.Selected, keyed.Selected):
			// A concurrent attempt of the same request was applied first, and its query matched
			// different entities. The remaining commands of this attempt would therefore affect the
			// wrong entities.
			return rec, false, recordKey, command.Reject(fault.Overloaded, "request with the same idempotency key is in progress; retry later")
		case stored.Command == request:
			return stored.Record, true, recordKey, nil
		}
	}
	return rec, false, recordKey, fault.New(fault.Corrupt, "idempotency record %x of application %d belongs to a different command", recordKey.id, app)
}

func (a *IdempotencyStore) read(l shard, recordKey command.RequestID) (command.IdempotencyRecord, bool, error) {
	raw, ok, err := tables.Responses.In(l.app).Of(l.number).Get(a.batch, recordKey)
	if err != nil || !ok {
		return command.IdempotencyRecord{}, false, err
	}
	a.Meter.Add(work.Of(len(raw), priceRecordByte))
	stored, err := command.DecodeIdempotencyRecord(raw)
	return stored, true, err
}

// Remember stores the outcome of a command for which Find returned no record. It does nothing if
// the application has been purged. The time argument is the command's timestamp. A storage quota
// other than 0 lowers the limit on the size of the application's records.
func (a *IdempotencyStore) Remember(recordKey RecordKey, stored *command.IdempotencyRecord, time, quota int64) error {
	l := shard{stored.Record.App, recordKey.shard}
	head, err := a.head(l)
	if err != nil {
		return err
	}
	// An empty shard may mean that the application was purged, in which case nothing may be stored.
	if head.Next == 0 {
		err := a.checkNotPurged(l.app)
		if command.RejectionCause(err) != nil {
			return nil
		}
		if err != nil {
			return err
		}
	}
	all, err := a.total(l.app)
	if err != nil {
		return err
	}
	stored.Number = head.Next
	a.value = record.Append(a.value[:0], stored)
	size := uint64(len(a.value))
	tables.Responses.In(l.app).Of(l.number).Put(a.batch, recordKey.id, a.value)
	if cap(a.value) > maxArena {
		a.value = nil
	}
	tables.ResponseRefs.In(l.app).Of(l.number).Put(a.batch, head.Next, entity.ResponseRef{Request: recordKey.id, Time: time, Bytes: size})
	head.Next++
	head.Bytes += size
	a.putHead(l, &head)
	all.records++
	all.bytes += size
	for n := 0; n < maxEvictions && (all.records > a.MaxRecords || all.bytes > entity.ScaleLimit(a.MaxBytes, quota)); n++ {
		if err := a.evictOne(l.app, all); err != nil {
			return err
		}
	}
	return nil
}

// total returns the cached totals of an application, which the caller must keep up to date.
func (a *IdempotencyStore) total(app entity.AppID) (*total, error) {
	if all := a.totals[app]; all != nil {
		return all, nil
	}
	all := &total{}
	err := a.eachShard(app, func(_ shard, head entity.ResponseTable) {
		all.records += head.Next - head.First
		all.bytes += head.Bytes
	})
	a.totals[app] = all
	return all, err
}

// eachShard calls f for each shard of an application. f must not modify the shards.
func (a *IdempotencyStore) eachShard(app entity.AppID, f func(shard, entity.ResponseTable)) error {
	var decodeErr error
	lower, upper := tables.ResponseShards.In(app).Range(a.batch.Partition())
	err := a.batch.Scan(lower, upper, func(k, value []byte) bool {
		n, head, err := tables.Decode(tables.ResponseShards.In(app), k, value)
		decodeErr = err
		if err == nil {
			f(shard{app, n}, head)
		}
		return decodeErr == nil
	})
	if err == nil {
		err = decodeErr
	}
	return err
}

// evictOne removes the oldest record of the largest shard, measured by record count or by size,
// depending on which limit is exceeded.
func (a *IdempotencyStore) evictOne(app entity.AppID, all *total) error {
	var most shard
	var head entity.ResponseTable
	err := a.eachShard(app, func(l shard, h entity.ResponseTable) {
		more := h.Bytes > head.Bytes
		if all.records > a.MaxRecords {
			more = h.Next-h.First > head.Next-head.First
		}
		if more {
			most, head = l, h
		}
	})
	if err != nil {
		return err
	}
	expiry, err := a.oldest(most, &head)
	if err != nil {
		return err
	}
	a.drop(most, &head, &expiry, all)
	a.putHead(most, &head)
	return nil
}

// Forget removes up to a given number of an application's records that were created before a cutoff
// time. The cutoff is in milliseconds since the Unix epoch. Within each shard, the oldest records
// are removed first.
func (a *IdempotencyStore) Forget(app entity.AppID, before int64, most int) error {
	heads := map[shard]entity.ResponseTable{}
	order := make([]shard, 0, shards)
	err := a.eachShard(app, func(l shard, head entity.ResponseTable) {
		heads[l], order = head, append(order, l)
	})
	if err != nil {
		return err
	}
	all, err := a.total(app)
	if err != nil {
		return err
	}
	for _, l := range order {
		head := heads[l]
		for ; most > 0 && head.First < head.Next; most-- {
			expiry, err := a.oldest(l, &head)
			if err != nil {
				return err
			}
			if expiry.Time >= before {
				break
			}
			a.drop(l, &head, &expiry, all)
		}
		if head != heads[l] {
			a.putHead(l, &head)
		}
	}
	return nil
}

func (a *IdempotencyStore) head(l shard) (entity.ResponseTable, error) {
	head, _, err := tables.ResponseShards.In(l.app).Get(a.batch, l.number)
	return head, err
}

func (a *IdempotencyStore) putHead(l shard, head *entity.ResponseTable) {
	tables.ResponseShards.In(l.app).Put(a.batch, l.number, *head)
}

// oldest returns a reference to the oldest record in a non-empty shard.
func (a *IdempotencyStore) oldest(l shard, head *entity.ResponseTable) (entity.ResponseRef, error) {
	expiry, ok, err := tables.ResponseRefs.In(l.app).Of(l.number).Get(a.batch, head.First)
	if err != nil {
		return expiry, err
	}
	if !ok {
		return expiry, fault.New(fault.Corrupt, "idempotency record %d of application %d has no expiry entry", head.First, l.app)
	}
	return expiry, nil
}

// drop removes the oldest record of a shard, given the result of [IdempotencyStore.oldest].
func (a *IdempotencyStore) drop(l shard, head *entity.ResponseTable, expiry *entity.ResponseRef, all *total) {
	tables.ResponseRefs.In(l.app).Of(l.number).Delete(a.batch, head.First)
	tables.Responses.In(l.app).Of(l.number).Delete(a.batch, expiry.Request)
	head.First++
	head.Bytes -= expiry.Bytes
	all.records--
	all.bytes -= expiry.Bytes
}
