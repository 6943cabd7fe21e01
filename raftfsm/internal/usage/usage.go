// Package usage maintains the usage counters of a partition's applications, and checks them against
// storage quotas.
//
// The state machine reports every change of an entity, a connection or a blob to a [Ledger]. The
// ledger ignores an application that has no [entity.Usage] record, so commands write the same bytes
// as in earlier releases until a new command creates that record. While existing data is being
// counted, the ledger ignores the keys that the count has not reached yet.
//
// Counters are written to the storage batch, which keeps only the last value of each key. A commit
// therefore writes each counter once, and a rollback of the batch also restores the counters. The
// ledger's work is not charged to a command's budget, because the prices of commands are frozen. It
// is proportional to work that is charged.
package usage

import (
	"cmp"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// maxCached is the maximum number of applications whose usage record is cached.
const maxCached = 4096

// maxWaived is the number of bytes above its quota from which an application is overdrawn. It is
// part of the replication protocol.
const maxWaived = 64 << 10

// Ledger manages the usage counters of a partition. It is not safe for concurrent use.
//
// The methods that report a change return no error. After a storage failure they have no effect,
// and [Ledger.Err] returns the failure.
type Ledger struct {
	// accountCeiling is the current command's ceiling for [tables.AccountBytes]. It depends on the
	// purpose of the command, because the server changes accounts on behalf of all callers.
	accountCeiling Ceiling

	meter     *work.Meter // charged only for measuring allowances
	batch     *storage.Batch
	partition entity.Partition
	known     map[entity.AppID]*entity.Usage // records as they are in batch; nil if counting is not enabled
	err       error

	// The most recently used entry of known, which a command reads many times.
	lastApp entity.AppID
	last    *entity.Usage

	// Net growth since [Ledger.StartCommand] that is subject to quotas, in bytes.
	growth     int64
	userGrowth map[entity.ID]int64
	charged    [tables.LastAllowance + 1]int64

	required  [tables.LastAllowance + 1]bool // see [Ledger.RequireSpace]
	overdrawn bool                           // whether the application was overdrawn when the command started

	key []byte // reusable buffer
}

// New returns a ledger that reads from and writes to batch.
func New(batch *storage.Batch, meter *work.Meter) *Ledger {
	return &Ledger{batch: batch, meter: meter, partition: batch.Partition(), known: map[entity.AppID]*entity.Usage{}}
}

// Err returns the first storage failure that the ledger has encountered. The caller must check it
// before committing the batch.
func (l *Ledger) Err() error { return l.err }

// failed records err and reports whether the ledger has failed.
func (l *Ledger) failed(err error) bool {
	l.err = cmp.Or(l.err, err)
	return l.err != nil
}

// Reset clears the cache. Call it after the state has been replaced.
func (l *Ledger) Reset() {
	clear(l.known)
	l.lastApp = entity.NoApp
}

// Forget evicts an application from the cache. Call it after the application has been purged, or
// after its changes to the batch have been rolled back.
func (l *Ledger) Forget(app entity.AppID) {
	delete(l.known, app)
	l.lastApp = entity.NoApp
}

// record returns an application's usage record, or nil if counting is not enabled. A caller that
// modifies the record must call put.
func (l *Ledger) record(app entity.AppID) *entity.Usage {
	if app < entity.FirstApp {
		return nil
	}
	if app == l.lastApp {
		return l.last
	}
	u, known := l.known[app]
	if known {
		l.lastApp, l.last = app, u
		return u
	}
	stored, enabled, err := tables.Usage.In(app).Get(l.batch)
	if l.failed(err) {
		return nil
	}
	if enabled {
		u = &stored
	}
	if len(l.known) >= maxCached {
		l.Reset()
	}
	l.known[app] = u
	return u
}

func (l *Ledger) put(app entity.AppID, u *entity.Usage) {
	tables.Usage.In(app).Put(l.batch, *u)
}

// Get returns a copy of an application's usage record, and reports whether counting is enabled.
func (l *Ledger) Get(app entity.AppID) (entity.Usage, bool) {
	if u := l.record(app); u != nil {
		return *u, true
	}
	return entity.Usage{}, false
}

// Set stores an application's usage record, which enables counting.
func (l *Ledger) Set(app entity.AppID, u *entity.Usage) {
	if u.Quota == 0 { // Deletions are no longer measured, so the charges would become too high.
		for a := tables.OutcomeBytes; a <= tables.LastAllowance; a++ {
			l.ResetAllowance(app, a)
		}
	}
	l.put(app, u)
	l.Forget(app)
}

// IsCounted reports whether the counters in u include the record with the given key.
func IsCounted(u *entity.Usage, key []byte) bool {
	return !u.Counting() || string(key[keys.AppPrefixLen:]) < u.Cursor
}

// StartCommand resets the growth that [Ledger.Check] examines, and reports whether a quota is
// enforced in the command's application.
func (l *Ledger) StartCommand(app entity.AppID) (enforced bool) {
	l.growth, l.userGrowth = 0, nil
	clear(l.charged[:])
	clear(l.required[:])
	l.accountCeiling, l.overdrawn = AdminCeiling, !l.Fits(app, -maxWaived)
	u := l.record(app)
	return u != nil && u.Enforced()
}

// Check returns a rejection if the current command has increased the usage of its application, or
// of a user, and that usage now exceeds its quota. The messages omit the application's usage,
// because application users receive them.
func (l *Ledger) Check(app entity.AppID) error {
	u := l.record(app)
	if u == nil || !u.Enforced() {
		return nil
	}
	if u.Quota != 0 && l.growth > 0 && u.Bytes > u.Quota {
		return command.Reject(fault.QuotaExceeded, "write exceeds the application's storage quota")
	}
	if u.UserQuota == 0 {
		return nil
	}
	for user, growth := range l.userGrowth { // The order does not affect the result.
		if growth <= 0 {
			continue
		}
		if used, _, err := tables.UserUsage.In(app).Get(l.batch, user); !l.failed(err) && used > u.UserQuota {
			return command.Reject(fault.QuotaExceeded, "write exceeds the storage quota of %d bytes per user", u.UserQuota)
		}
	}
	return nil
}

// Fits reports whether the application's quota allows its usage to grow by size bytes.
func (l *Ledger) Fits(app entity.AppID, size int64) bool {
	u := l.record(app)
	return u == nil || u.Quota == 0 || u.Counting() || u.Bytes+size <= u.Quota
}

// Waive runs write and exempts the growth that it causes from the application's quota, unless the
// application is overdrawn. The growth is still counted.
func (l *Ledger) Waive(write func()) {
	growth := l.growth
	write()
	if !l.overdrawn {
		l.growth = growth
	}
}

// WaiveAccount runs write, which may change only the names and the status of an account, and
// exempts it from all quotas. The waived bytes are limited per account, because an overdrawn
// application cannot exchange names for other data.
func (l *Ledger) WaiveAccount(write func()) {
	growth, userGrowth := l.growth, l.userGrowth
	l.userGrowth = nil
	l.WaiveDerived(write)
	l.growth, l.userGrowth = growth, userGrowth
}

// LimitAccounts sets the share of [tables.AccountBytes] that the current command may fill. The
// default is [AdminCeiling].
func (l *Ledger) LimitAccounts(c Ceiling) { l.accountCeiling = c }

// EntityChange describes the creation, update or deletion of an entity.
type EntityChange struct {
	App      entity.AppID
	BuiltIn  string // see [entity.Model.BuiltInName]
	Storage  entity.StorageID
	Seq      entity.Seq
	Old, New *entity.Entity // Old is nil for a creation, and New is nil for a deletion
	Writer   entity.ID      // application user who changes the entity, if any
	// ChargesAccounts specifies that an account that no user creates counts against its own user, who
	// could otherwise fill the application's quota with the account's file.
	ChargesAccounts bool
}

// isAccountOf reports whether the change creates or updates the account of a user, and the account
// can count against that user.
func (c *EntityChange) isAccountOf(user entity.ID) bool {
	return c.ChargesAccounts && c.BuiltIn == "users" && c.New != nil && c.New.ID == user
}

// ChangeEntity reports a change of an entity. A deletion must be reported after the removal of the
// entity's file, so that the file's size is credited to the entity's creator.
func (l *Ledger) ChangeEntity(c *EntityChange) {
	u := l.record(c.App)
	if u == nil {
		return
	}
	var delta int64
	if c.Old != nil {
		delta -= c.Old.Usage()
	}
	if c.New != nil {
		delta += c.New.Usage()
	}
	growth := delta
	if u.Enforced() {
		growth -= statusSize(c.BuiltIn, c.New) - statusSize(c.BuiltIn, c.Old)
	}
	l.growth += growth
	if l.overdrawn && c.BuiltIn == "users" { // See [Ledger.WaiveAccount].
		l.growth += max(0, propertySize(c.Old, userNames)-propertySize(c.New, userNames))
	}
	if delta == 0 {
		return
	}
	l.key = keys.AppendEntity(l.key[:0], l.partition, c.App, c.Storage, c.Seq)
	if IsCounted(u, l.key) {
		u.Bytes += delta
	}
	l.chargeEntity(c, u, delta, growth)
	l.put(c.App, u)
}

// chargeEntity charges a change to the user against whose quota the entity counts, if there is one.
func (l *Ledger) chargeEntity(c *EntityChange, u *entity.Usage, delta, growth int64) {
	end := entity.End{Collection: c.Storage.Collection(), Seq: c.Seq}
	var creator entity.ID
	if c.Old == nil {
		creator = l.recordCreator(c, u, end)
	} else {
		creator = l.creatorOf(c.App, u, end)
	}
	if creator.IsZero() {
		return
	}
	// A full quota must not prevent a sign-up, or another caller's change such as a ban.
	if c.isAccountOf(creator) && c.Writer != creator {
		growth = min(growth, 0)
	}
	l.chargeUser(c.App, creator, delta, growth)
	if c.New == nil {
		tables.Creators.In(c.App).Delete(l.batch, end)
		u.Creators--
	}
}

// recordCreator stores and returns the user against whose quota a new entity counts. It returns
// zero if there is none.
func (l *Ledger) recordCreator(c *EntityChange, u *entity.Usage, end entity.End) entity.ID {
	creator := c.Writer
	if creator.IsZero() && c.isAccountOf(c.New.ID) {
		creator = c.New.ID
	}
	if u.UserQuota == 0 || creator.IsZero() {
		return entity.ID{}
	}
	tables.Creators.In(c.App).Put(l.batch, end, creator)
	u.Creators++
	return creator
}

// creatorOf returns the recorded creator of an entity, or zero.
func (l *Ledger) creatorOf(app entity.AppID, u *entity.Usage, end entity.End) entity.ID {
	if u.Creators == 0 {
		return entity.ID{}
	}
	creator, _, err := tables.Creators.In(app).Get(l.batch, end)
	if l.failed(err) {
		return entity.ID{}
	}
	return creator
}

// chargeUser adds delta to a user's usage, of which growth is subject to the quota.
func (l *Ledger) chargeUser(app entity.AppID, user entity.ID, delta, growth int64) {
	used, _, err := tables.UserUsage.In(app).Get(l.batch, user)
	if l.failed(err) {
		return
	}
	putByteCount(l, tables.UserUsage.In(app), user, used+delta)
	if l.userGrowth == nil {
		l.userGrowth = map[entity.ID]int64{}
	}
	l.userGrowth[user] += growth
}

// ChargeMigration adds the bytes by which a deployment has changed the size of entities to the
// usage of a user, or of the application if user is zero. It never causes a rejection.
func (l *Ledger) ChargeMigration(app entity.AppID, user entity.ID, delta int64) {
	u := l.record(app)
	if u == nil {
		return
	}
	if !user.IsZero() {
		l.chargeUser(app, user, delta, 0)
		return
	}
	u.Bytes += delta
	l.put(app, u)
}

// putByteCount stores a number of bytes, or deletes it if it is 0. As a method, it would make
// every package that uses a [Ledger] compile the methods of the table.
func putByteCount(l *Ledger, t tables.Table[entity.ID, int64], id entity.ID, n int64) {
	if n == 0 {
		t.Delete(l.batch, id)
	} else {
		t.Put(l.batch, id, n)
	}
}

// ChangeConnection reports that the connection with the given [keys.AppendConnected] key has been
// created (change is 1) or deleted (change is -1).
func (l *Ledger) ChangeConnection(app entity.AppID, key []byte, change int64) {
	if u := l.record(app); u != nil && IsCounted(u, key) {
		u.Bytes += change * entity.ConnectionUsage
		l.growth += change * entity.ConnectionUsage
		l.put(app, u)
	}
}

// ChargeConnection counts the new connection with the given edge number against the quota of a
// user, unless user is zero or there is no such quota.
func (l *Ledger) ChargeConnection(app entity.AppID, edge entity.Seq, user entity.ID) {
	u := l.record(app)
	if u == nil || u.UserQuota == 0 || user.IsZero() {
		return
	}
	tables.ConnectionCreators.In(app).Put(l.batch, edge, user)
	u.Creators++
	l.chargeUser(app, user, entity.ConnectionUsage, entity.ConnectionUsage)
	l.put(app, u)
}

// RefundConnection undoes [Ledger.ChargeConnection], if it has charged the edge.
func (l *Ledger) RefundConnection(app entity.AppID, edge entity.Seq) {
	creator, found := l.takeConnectionCreator(app, edge)
	if !found {
		return
	}
	u := l.record(app)
	u.Creators--
	l.chargeUser(app, creator, -entity.ConnectionUsage, -entity.ConnectionUsage)
	l.put(app, u)
}

// RenumberConnection reports that a connection has a new edge number. It keeps its creator.
func (l *Ledger) RenumberConnection(app entity.AppID, former, next entity.Seq) {
	if creator, found := l.takeConnectionCreator(app, former); found {
		tables.ConnectionCreators.In(app).Put(l.batch, next, creator)
	}
}

// takeConnectionCreator removes and returns the recorded creator of an edge.
func (l *Ledger) takeConnectionCreator(app entity.AppID, edge entity.Seq) (entity.ID, bool) {
	u := l.record(app)
	if u == nil || u.Creators == 0 {
		return entity.ID{}, false
	}
	creators := tables.ConnectionCreators.In(app)
	creator, found, err := creators.Get(l.batch, edge)
	if l.failed(err) || !found {
		return entity.ID{}, false
	}
	creators.Delete(l.batch, edge)
	return creator, true
}

// ChangeBlob reports that a blob's record is about to be replaced by next, or deleted if next is
// nil. It must be called before the batch is changed.
//
// A blob counts while it is attached. Before that, the size that it was created with is reserved,
// or the size that a resumable upload has passed to [Ledger.Reserve].
// The files of imports and exports are created empty and never attached. They are charged to
// [tables.JobBytes] instead.
func (l *Ledger) ChangeBlob(app entity.AppID, id entity.ID, next *entity.Blob) {
	u := l.record(app)
	if u == nil {
		return
	}
	old, existed, err := tables.Blobs.In(app).Get(l.batch, id)
	if l.failed(err) {
		return
	}
	if next == nil {
		next = &entity.Blob{}
	}
	var delta int64
	switch {
	case !existed && next.State == entity.BlobOpen && next.Size > 0:
		delta = next.Usage()
		putByteCount(l, tables.Reservations.In(app), id, delta)
	case old.State == entity.BlobOpen && next.State != entity.BlobOpen:
		delta = -l.release(app, id)
		if delta == 0 {
			l.Charge(app, tables.JobBytes, -old.Usage())
		}
	case old.State == entity.BlobUploading && next.State != entity.BlobUploading:
		delta = -l.release(app, id)
	case old.State == entity.BlobOpen:
		l.Charge(app, tables.JobBytes, next.Usage()-old.Usage())
	}
	counted := IsCounted(u, tables.Blobs.In(app).Key(l.partition, id))
	for _, version := range [...]struct {
		blob *entity.Blob
		size int64
	}{{&old, -old.Usage()}, {next, next.Usage()}} {
		if version.blob.State != entity.BlobAttached {
			continue
		}
		if counted {
			delta += version.size
		}
		if creator := l.creatorOf(app, u, version.blob.Owner); !creator.IsZero() {
			l.chargeUser(app, creator, version.size, version.size)
		}
	}
	l.addFileBytes(app, u, delta)
}
