package usage

import (
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
	"github.com/trellisdb/trellis/storage/work"
)

// This file tracks the data that is limited separately from the quota; see [tables.Allowance]. Data
// that predates the quota is not charged, so an allowance limits the growth since then.

// priceMeasuredKey is the cost of finding the stored size of a key.
const priceMeasuredKey = 4 * work.Microsecond

// Quota returns the storage quota to which an application's allowances are scaled, or 0 if there is
// none.
func (l *Ledger) Quota(app entity.AppID) int64 {
	if !l.HasAllowances {
		return 0
	}
	u, _ := l.Get(app)
	return u.Quota
}

// Used returns the number of bytes that are charged to an allowance.
func (l *Ledger) Used(app entity.AppID, a tables.Allowance) uint64 {
	if l.Quota(app) == 0 {
		return 0
	}
	used, _, err := tables.AllowanceUsage.In(app).Get(l.batch, byte(a))
	l.failed(err)
	return uint64(max(used, 0))
}

// Exceeds reports whether an application uses more than an allowance.
func (l *Ledger) Exceeds(app entity.AppID, a tables.Allowance) bool {
	return l.Used(app, a) > a.Limit(l.Quota(app))
}

// HasGrown reports whether the current command has increased the use of an allowance.
func (l *Ledger) HasGrown(a tables.Allowance) bool { return l.charged[a] > 0 }

// Charge adds delta bytes to the use of an allowance, if the application has a quota.
func (l *Ledger) Charge(app entity.AppID, a tables.Allowance, delta int64) {
	if delta == 0 || l.Quota(app) == 0 {
		return
	}
	l.charged[a] += delta
	if used, _, err := tables.AllowanceUsage.In(app).Get(l.batch, byte(a)); !l.failed(err) {
		tables.AllowanceUsage.In(app).Put(l.batch, byte(a), max(used+delta, 0))
	}
}

// ResetAllowance sets the use of an allowance to 0.
func (l *Ledger) ResetAllowance(app entity.AppID, a tables.Allowance) {
	if l.Quota(app) != 0 {
		tables.AllowanceUsage.In(app).Delete(l.batch, byte(a))
	}
}

// measured returns the allowance that writes of a key are charged to, or false if there is none.
func (l *Ledger) measured(key []byte) (entity.AppID, tables.Allowance, bool) {
	b := tables.BoundOf(key)
	if b == nil || !b.Measured {
		return 0, 0, false
	}
	app, _ := keys.AppOf(key)
	return app, b.Allowance, l.Quota(app) != 0
}

// ChangeKey reports that a key and its value are about to have the given total size, which is 0 for
// a deletion. It must be called before the batch is changed.
func (l *Ledger) ChangeKey(key []byte, size int) {
	app, a, ok := l.measured(key)
	if !ok {
		return
	}
	l.meter.Add(priceMeasuredKey)
	if old, found, err := l.batch.Get(nil, key); !l.failed(err) && found {
		size -= len(key) + len(old)
	}
	l.Charge(app, a, int64(size))
}

// DeleteRange is like [Ledger.ChangeKey] for the deletion of a range of keys of one kind.
func (l *Ledger) DeleteRange(lower, upper []byte) {
	app, a, ok := l.measured(lower)
	if !ok {
		return
	}
	var size int64
	l.failed(l.batch.Scan(lower, upper, func(key, value []byte) bool {
		l.meter.Add(priceMeasuredKey)
		size += int64(len(key) + len(value))
		return true
	}))
	l.Charge(app, a, -size)
}

// CheckAllowances returns a rejection if the current command has grown data that cannot be evicted
// beyond its allowance. Administrators and the server can always add names, because suspending a
// user may need a new property.
func (l *Ledger) CheckAllowances(app entity.AppID, by command.Caller) error {
	for _, a := range [...]tables.Allowance{tables.PermissionBytes, tables.CounterBytes, tables.NameBytes} {
		if l.HasGrown(a) && (a != tables.NameBytes || by.SubjectToRules) && l.Exceeds(app, a) {
			return command.Reject(fault.QuotaExceeded, "write exceeds the space that the application's storage quota allows for %s", a.String())
		}
	}
	return nil
}
