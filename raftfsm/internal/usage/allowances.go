package usage

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// This file tracks the data that is limited separately from the quota; see [tables.Allowance]. Data
// that predates the quota is not charged, so an allowance limits the growth since then.

// Costs of finding the stored size of a key.
const (
	priceMeasuredKey = 4 * work.Microsecond
	priceScannedKey  = work.Microsecond / 2
)

// These constants are part of the replication protocol.
const (
	freeCollections = 256  // number of collections that have free names and settings
	nameOverhead    = 64   // approximate size of the keys that accompany a name
	feedEntryBytes  = 76   // size of a feed entry and its reverse entry
	freeSettings    = 4096 // free bytes in the settings of each collection that has free names
	taskOverhead    = 160  // approximate size of a task and its queue entry, excluding its strings
	freeComposites  = 2048 // free bytes in the composite index entries of each entity

	// maxRefundedCounters limits the work of removing a sequence. Further counters stay charged.
	maxRefundedCounters = 20_000
)

// Ceiling is the multiple of an allowance that a command may fill. Each class of writers has space
// that the lower classes cannot take.
type Ceiling uint64

// Ceilings. They are part of the replication protocol.
const (
	UserCeiling       Ceiling = 1 // users and guests, and the mutations that they call
	BackgroundCeiling Ceiling = 2 // tasks and queued calls, which finish acknowledged work
	AdminCeiling      Ceiling = 3 // administrators, their functions, and the server
	RecoveryCeiling   Ceiling = 4 // recoveries of accounts; only for [Ledger.LimitAccounts]
)

// Quota returns the storage quota to which an application's allowances are scaled, or 0 if there is
// none.
func (l *Ledger) Quota(app entity.AppID) int64 {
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
	return l.ExceedsCeiling(app, a, UserCeiling)
}

// ExceedsCeiling reports whether an application uses more than a multiple of an allowance.
func (l *Ledger) ExceedsCeiling(app entity.AppID, a tables.Allowance, c Ceiling) bool {
	return l.Used(app, a) > uint64(c)*a.Limit(l.Quota(app))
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

// ChangeKey reports that a key is about to be set to value, or deleted. It must be called before
// the batch is changed.
func (l *Ledger) ChangeKey(key, value []byte, deleted bool) {
	app, a, ok := l.measured(key)
	if !ok {
		return
	}
	l.meter.Add(priceMeasuredKey)
	var size int64
	if !deleted {
		size = tables.MeasuredSize(key, value)
	}
	if old, found, err := l.batch.Get(nil, key); !l.failed(err) && found {
		size -= tables.MeasuredSize(key, old)
	}
	l.Charge(app, a, size)
}

// DeleteRange is like [Ledger.ChangeKey] for the deletion of a range of keys of one kind.
func (l *Ledger) DeleteRange(lower, upper []byte) {
	app, a, ok := l.measured(lower)
	if !ok {
		return
	}
	var size, scanned int64
	l.failed(l.batch.Scan(lower, upper, func(key, value []byte) bool {
		l.meter.Add(priceScannedKey + work.Of(len(value), 2))
		size += tables.MeasuredSize(key, value)
		scanned++
		return a != tables.ModelBytes || scanned < maxRefundedCounters
	}))
	l.Charge(app, a, -size)
}

// ChargeComposites charges a change in the size of an entity's composite index entries. The free
// part does not depend on the entity's size, so that removing other properties is never rejected.
func (l *Ledger) ChargeComposites(app entity.AppID, before, after int) {
	l.Charge(app, tables.CompositeBytes, CompositeGrowth(before, after))
}

// CompositeGrowth returns the bytes that [Ledger.ChargeComposites] charges.
func CompositeGrowth(before, after int) int64 {
	return int64(max(after, freeComposites) - max(before, freeComposites))
}

// WaiveDerived runs write, which belongs to a deletion or a recovery, and prevents the composite
// index entries and model records that it adds from rejecting the command. They are still charged.
func (l *Ledger) WaiveDerived(write func()) {
	defer l.Suspend(tables.CompositeBytes)()
	defer l.Suspend(tables.ModelBytes)()
	write()
}

// Suspend prevents the growth of an allowance from rejecting the command, until resume is called.
func (l *Ledger) Suspend(a tables.Allowance) (resume func()) {
	before := l.charged[a]
	return func() { l.charged[a] = before }
}

// RequireSpace makes [Ledger.CheckAllowances] reject the command if an allowance is above the
// ceiling of administrators. A deletion is never rejected, so the records that it leaves behind are
// limited by calling RequireSpace when the data is created.
func (l *Ledger) RequireSpace(a tables.Allowance) { l.required[a] = true }

// ChargeJournal charges a new entry of a collection's journal, if the application has a quota.
func (l *Ledger) ChargeJournal(app entity.AppID, c entity.CollectionID, bytes int) {
	if l.Quota(app) == 0 {
		return
	}
	l.Charge(app, tables.JournalBytes, int64(bytes))
	if size, _, err := tables.JournalSizes.In(app).Get(l.batch, c); !l.failed(err) {
		size.Newer += uint64(bytes)
		tables.JournalSizes.In(app).Put(l.batch, c, size)
	}
}

// ChargeName charges a name that has received a number in the dictionary of owner. sign is 1 to
// charge and -1 to release.
func (l *Ledger) ChargeName(app entity.AppID, owner entity.StorageID, name string, number uint32, sign int64) {
	l.Charge(app, tables.NameBytes, sign*nameBytes(owner, name, number))
}

// nameBytes returns the charge for a name. The first names of each dictionary are free, so that
// writes to one collection cannot block those to another.
func nameBytes(owner entity.StorageID, name string, number uint32) int64 {
	hasFreeNames := owner.Collection() <= freeCollections || owner == keys.Verbs
	// Guests can use up the first names of users, which must not prevent sign-ups.
	forSignUp := model.IsAccountState(name) || name == "name" || name == "picture"
	if hasFreeNames && (storage.IsPermanentName(name, number) || forSignUp) {
		return 0
	}
	return int64(len(name) + nameOverhead)
}

// ReplaceNames charges the property names of a collection's new storage, and releases those of its
// former one. It never rejects the command. It reads about maxBytes of each dictionary, and ignores
// further names.
func (l *Ledger) ReplaceNames(app entity.AppID, former, next entity.StorageID, maxBytes int) {
	if l.Quota(app) == 0 {
		return
	}
	measure := func(s entity.StorageID) (size int64) {
		remaining := maxBytes
		lower, upper := keys.NameRange(l.partition, app, s)
		l.failed(l.batch.Scan(lower, upper, func(key, value []byte) bool {
			name := string(key[len(lower):])
			if number, ok := storage.DecodeNumber(value); ok && name != "" {
				size += nameBytes(s, name, number)
			}
			remaining -= len(name) + nameOverhead
			return remaining > 0
		}))
		return size
	}
	defer l.Suspend(tables.NameBytes)()
	l.Charge(app, tables.NameBytes, measure(next)-measure(former))
}

// ChargeSettings charges a change in the size of a collection's settings. Small settings of the
// first collections are free, because ordinary writes create them.
func (l *Ledger) ChargeSettings(app entity.AppID, c entity.CollectionID, before, after int) {
	if c <= freeCollections {
		before = max(before, freeSettings)
		after = max(after, freeSettings)
	}
	l.Charge(app, tables.SettingsBytes, int64(after-before))
}

// ChargeTask charges a task while it is stored. It also reserves the feed entries of a fan-out, so
// that later posts are not admitted to the same space. sign is 1 to charge and -1 to release.
func (l *Ledger) ChargeTask(t *entity.Task, sign int64) {
	allowance := tables.TaskBytes
	if t.Kind == entity.TaskEmail {
		allowance = tables.EmailBytes
	}
	delta := sign * int64(taskOverhead+len(t.Body)+len(t.LastError))
	l.Charge(t.App, allowance, delta)
	if t.User != nil {
		l.ChargeShare(l.Level(t.App, allowance), *t.User, delta)
	}
	if t.Kind != entity.TaskFanOut || l.Quota(t.App) == 0 {
		return
	}
	// A task with a malformed body fails without delivering anything.
	if to, err := entity.DecodeFanOut(t.Body); err == nil {
		feeds := t.Total - min(t.Done, t.Total)
		l.Charge(t.App, tables.FeedBytes, sign*int64(feeds)*int64(len(to.Activities))*feedEntryBytes)
	}
}

// CheckAllowances returns a rejection if the current command has grown data that cannot be evicted
// beyond its ceiling. If user is not nil, it charges and checks that user's shares instead.
func (l *Ledger) CheckAllowances(app entity.AppID, ceiling Ceiling, user *entity.ID) error {
	for a := tables.OutcomeBytes; a <= tables.LastAllowance; a++ {
		grown := l.HasGrown(a) && a.Rejects()
		if user != nil && l.charged[a] != 0 && hasShares(a) {
			level := l.Level(app, a)
			l.ChargeShare(level, *user, l.charged[a])
			if grown && l.ExceedsShare(level, *user, ceiling) {
				return command.Reject(fault.QuotaExceeded, "write exceeds the caller's share of the space that the application's storage quota allows for %s; delete data or raise the quota", a.String())
			}
			grown = false
		}
		if !grown && !l.required[a] {
			continue
		}
		c := ceiling
		switch {
		case a == tables.AccountBytes:
			c = l.accountCeiling
		case !grown, a == tables.JobBytes: // Only administrators start jobs.
			c = AdminCeiling
		}
		if l.ExceedsCeiling(app, a, c) {
			return command.Reject(fault.QuotaExceeded, "write exceeds the space that the application's storage quota allows for %s", a.String())
		}
	}
	return nil
}
