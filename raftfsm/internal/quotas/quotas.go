// Package quotas applies the commands that set storage quotas and count existing data. Package
// usage keeps the counts up to date and enforces the quotas.
package quotas

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// Set applies a [command.SetQuota].
func Set(tx *txn.Tx, op *command.SetQuota) (txn.Result, error) {
	for _, quota := range [...]*int64{op.Bytes, op.UserBytes} {
		if quota != nil && *quota > entity.MaxQuota {
			return txn.Result{}, command.Reject(fault.IllegalArgument, "quota must be at most %d bytes (got %d)", int64(entity.MaxQuota), *quota)
		}
	}
	if err := tx.CheckNotPurged(tx.App); err != nil {
		return txn.Result{}, err
	}
	if op.Initial {
		roles, err := tx.Peek("roles")
		if err != nil {
			return txn.Result{}, err
		}
		if roles.Exists {
			return txn.Result{}, nil
		}
	}
	u, enabled := tx.Ledger.Get(tx.App)
	if !enabled {
		u.Cursor = firstCounted
		if err := countRecords(tx, tx.App, &u, command.MaxUsageRecords); err != nil {
			return txn.Result{}, err
		}
	}
	u.Quota, u.UserQuota = *cmp.Or(op.Bytes, &u.Quota), *cmp.Or(op.UserBytes, &u.UserQuota)
	tx.Ledger.Set(tx.App, &u)
	return txn.Result{}, nil
}

// firstCounted is the cursor of a count that has just started. It precedes all keys.
const firstCounted = "\x00"

// CountUsage applies a [command.CountUsage].
func CountUsage(tx *txn.Tx, op *command.CountUsage) (txn.Result, error) {
	if tx.App != entity.NoApp || op.App < entity.FirstApp || tx.Partition == entity.System {
		return txn.Result{}, command.Reject(fault.IllegalArgument, "cannot count the usage of application %d in partition %d", op.App, tx.Partition)
	}
	purged, err := tables.Purged.Has(tx.Batch, op.App)
	if err != nil {
		return txn.Result{}, err
	}
	if purged || !tx.IsActive(op.App) {
		return txn.Result{}, nil
	}
	u, enabled := tx.Ledger.Get(op.App)
	if !enabled {
		u.Cursor = firstCounted
	}
	if !u.Counting() {
		return txn.Result{}, nil
	}
	if err := countRecords(tx, op.App, &u, min(max(op.Limit, 1), command.MaxUsageRecords)); err != nil {
		return txn.Result{}, err
	}
	tx.Ledger.Set(op.App, &u)
	return txn.Result{}, nil
}

// countRecords adds at most limit records to the counters in u, starting at the cursor, and
// advances the cursor. It stops early when the command has done enough work, but counts at least
// one record.
func countRecords(tx *txn.Tx, app entity.AppID, u *entity.Usage, limit uint32) error {
	build, err := tx.Build(app)
	if err != nil {
		return err
	}
	prefix, _ := keys.AppRange(tx.Partition, app)
	from := slices.Concat(prefix, []byte(u.Cursor))
	u.Cursor = ""
	counted := uint32(0)
	for _, kind := range keys.CountedKinds() {
		lower, upper := keys.KindRange(tx.Partition, app, kind)
		if bytes.Compare(from, upper) >= 0 {
			continue
		}
		if bytes.Compare(from, lower) > 0 {
			lower = from
		}
		scanned := tx.Batch.Scan(lower, upper, func(key, value []byte) bool {
			if counted == limit || (counted > 0 && tx.Budget.IsSliceUsed()) {
				u.Cursor = string(key[keys.AppPrefixLen:])
				return false
			}
			var size int64
			if !build.HasStorage(keys.StorageOf(key)) {
				size, err = storage.RecordUsage(key, value)
			}
			u.Bytes += size
			if kind == keys.KindBlob {
				u.FileBytes += size
			}
			counted++
			return err == nil
		})
		if err = cmp.Or(err, scanned); err != nil {
			return err
		}
		if u.Counting() {
			return nil
		}
	}
	return nil
}
