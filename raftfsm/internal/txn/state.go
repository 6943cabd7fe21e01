package txn

import (
	"cmp"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/counters"
	"github.com/trellisdb/trellis/raftfsm/internal/dedup"
	"github.com/trellisdb/trellis/raftfsm/internal/usage"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// MaxBuffer is the maximum size, in bytes, of a buffer that is retained for reuse.
const MaxBuffer = 1 << 20

// State holds the uncommitted writes and the caches of a partition, which its commands share.
type State struct {
	Partition entity.Partition
	Index     uint64 // index of the log entry being applied, or of the most recently applied entry
	// Apply checks the scope of an operation and calls its handler. Handlers use it for nested
	// operations.
	Apply func(command.Op) (Result, error)

	Meter  *work.Meter  // work of the current command
	Budget *work.Budget // allowances of the current command

	Batch       *Batch
	Unmetered   *storage.Batch // the same batch without the meter
	Catalog     *catalog.Catalog
	Counters    *counters.Counters
	Ledger      *usage.Ledger
	Idempotency *dedup.IdempotencyStore
	TaskCounts  map[entity.AppID]TaskCount // cached number of tasks per application; see [Tx.PutTask]
	Changed     Changes
	Checksums   []entity.ID // IDs of the Checksum commands in the current log entry
	Residences  Residences
	// EndsEntry defers the remaining commands of the current log entry and commits the batch after
	// it. A change of residence needs this, because the catalog reads only committed data.
	EndsEntry bool

	Key, Value []byte // scratch buffers, which any function that receives the Tx may overwrite

	controller *work.Controller
	onLarge    func()

	journaled     uint32 // number of journal entries written by the current log entry
	deployed      map[entity.AppID]*deployed
	deployedItems int // see maxDeployed
	savepoint     savepoint
}

// Changes lists the changes that the rest of the node must be notified of after the commit.
type Changes struct {
	Principals []entity.AppID // applications whose accounts or registry records have changed
	Grants     []entity.AppID // applications whose permissions have changed
	Scopes     []Scope
	Tasks      bool // whether any task has changed
}

// Scope identifies a changed collection, or a whole application if Collection is 0.
type Scope struct {
	App        entity.AppID
	Collection entity.CollectionID
}

// AddScope adds a scope to c.Scopes unless it is already present.
func (c *Changes) AddScope(s Scope) {
	if !slices.Contains(c.Scopes, s) {
		c.Scopes = append(c.Scopes, s)
	}
}

// Notify wakes the subscribers to a collection of the command's application after the commit.
func (tx *Tx) Notify(c entity.CollectionID) { tx.Changed.AddScope(Scope{tx.App, c}) }

// TouchPrincipals invalidates the cached accounts and tokens of the command's application after the
// commit. In the management application, it also invalidates the cached registry.
func (tx *Tx) TouchPrincipals() { tx.Changed.Principals = appendApp(tx.Changed.Principals, tx.App) }

// TouchGrants invalidates the cached permissions of the command's application after the commit.
func (tx *Tx) TouchGrants() { tx.Changed.Grants = appendApp(tx.Changed.Grants, tx.App) }

// appendApp appends app unless it is the last element, so that a bulk write adds it only once.
func appendApp(apps []entity.AppID, app entity.AppID) []entity.AppID {
	if len(apps) > 0 && apps[len(apps)-1] == app {
		return apps
	}
	return append(apps, app)
}

// Reset clears all caches. Call it after the partition has been replaced by a state with the given
// applied index.
func (s *State) Reset(applied uint64) {
	s.Catalog.Reset()
	s.Counters.Reset()
	s.Ledger.Reset()
	s.Idempotency.Reset()
	s.Index = applied
	s.TaskCounts = nil
	s.deployed = nil
}

// ForgetApplication evicts the command's application from the caches and discards their pending
// changes to it. A savepoint cannot revert this.
func (tx *Tx) ForgetApplication() {
	tx.Catalog.Forget(tx.App)
	tx.Counters.Forget(tx.App)
	tx.Ledger.Forget(tx.App)
	tx.Idempotency.Drop(tx.App)
	tx.ForgetDeployed()
}

// StartEntry starts the log entry with the given index.
func (s *State) StartEntry(index uint64) {
	s.Index = index
	s.journaled = 0
	s.Checksums = nil
	s.EndsEntry = false
}

// NextChange allocates the position of a new entry in a change journal.
func (tx *Tx) NextChange() keys.Change {
	tx.journaled++
	return keys.Change{Index: tx.AppIndex(), Number: tx.journaled - 1}
}

// TouchCollection invalidates the cached account data of the command's application after a change
// to a collection, if that collection can hold such data.
func (tx *Tx) TouchCollection(name string) {
	if tx.App == entity.Management || HasPermissions(name) {
		tx.TouchPrincipals()
	}
	// A role entity holds the inactivity timeout after which its permissions expire.
	if name == Roles {
		tx.TouchGrants()
	}
}

// Names of the built-in collections that the state machine treats specially.
const (
	Users      = "users"
	Groups     = "groups"
	Roles      = "roles"
	Activities = "activities"
)

// HasPermissions reports whether permissions can be granted to the entities of a collection.
func HasPermissions(collection string) bool {
	return collection == Users || collection == Groups || collection == Roles
}

// PricePeek is the cost of [Tx.Peek], excluding [catalog.Collection.ChargeLoad].
const PricePeek = 2 * work.Microsecond

// Peek returns a collection for reading. Unlike lookup.Finder.Open, it keeps any state that the
// current command has prepared for the collection.
func (tx *Tx) Peek(name string) (c *catalog.Collection, err error) {
	tx.Meter.Add(PricePeek)
	c = tx.Catalog.Cached(tx.App, name)
	if c == nil {
		if c, err = tx.Catalog.Read(tx.App, name); err != nil {
			return c, err
		}
	}
	// The settings of a dropped collection depend on whether it is cached, so they are not charged.
	if c.Live() {
		c.ChargeLoad()
	}
	return c, nil
}

// maxDeployed limits the cached records of deployments. A list item counts as at most one.
const maxDeployed = 16384

// deployed holds the records that every write to an application consults.
type deployed struct {
	bundle entity.Bundle
	build  entity.Build
	pause  entity.WritePause
}

// deployedIn returns an application's cached records. The reads are not metered, because they
// depend on the cache.
func (tx *Tx) deployedIn(app entity.AppID) (*deployed, error) {
	if d := tx.deployed[app]; d != nil {
		return d, nil
	}
	bundle, _, bundleErr := tables.Bundle.In(app).Get(tx.Unmetered)
	build, _, err := tables.Build.In(app).Get(tx.Unmetered)
	pause, _, pauseErr := tables.WritePause.In(app).Get(tx.Unmetered)
	d := &deployed{bundle, build, pause}
	if err := cmp.Or(bundleErr, pauseErr, err); err != nil {
		return d, err
	}
	if tx.deployed == nil || tx.deployedItems >= maxDeployed {
		tx.deployed = make(map[entity.AppID]*deployed)
		tx.deployedItems = 0
	}
	tx.deployedItems += 1 + len(bundle.Bindings) + len(build.Locked) + len(pause.Subjects)/8
	tx.deployed[app] = d
	return d, nil
}

// Bundle returns the header of an application's functions, which must not be modified.
func (tx *Tx) Bundle(app entity.AppID) (*entity.Bundle, error) {
	d, err := tx.deployedIn(app)
	return &d.bundle, err
}

// Build returns an application's pending deployment, which must not be modified. Its ID is 0 if
// there is none.
func (tx *Tx) Build(app entity.AppID) (*entity.Build, error) {
	d, err := tx.deployedIn(app)
	return &d.build, err
}

// WritePause returns the most recent pause in the command's application, which must not be
// modified.
func (tx *Tx) WritePause() (*entity.WritePause, error) {
	d, err := tx.deployedIn(tx.App)
	return &d.pause, err
}

// ForgetDeployed evicts the bundle, the build and the write pause of the command's application from
// the cache. Call it after changing any of them.
func (tx *Tx) ForgetDeployed() {
	delete(tx.deployed, tx.App)
	tx.savepoint.changedDeployed = true
}

// Get reads a small value from the batch. The value is valid until the next call.
func (tx *Tx) Get(key []byte) ([]byte, bool, error) {
	raw, ok, err := tx.Batch.Get(tx.Value[:0], key)
	if raw != nil {
		tx.Value = raw
	}
	return raw, ok, err
}

// ReleaseLargeValue drops the buffer [State.Value] if it is too large to be retained.
func (s *State) ReleaseLargeValue() {
	if cap(s.Value) > MaxBuffer {
		s.Value = nil
	}
}

// RequireEntity rejects the command unless the application has an entity with the given UUID.
func (tx *Tx) RequireEntity(id entity.ID) error {
	_, found, err := tx.Get(keys.AppendUUID(nil, tx.Partition, tx.App, id))
	if err != nil {
		return err
	}
	if !found {
		return command.Reject(fault.EntityNotFound, "account, organization or application %s not found", id)
	}
	return nil
}

// CheckNotPurged rejects a command for an application that has been purged from this partition,
// because any data that the command wrote would never be removed.
func (tx *Tx) CheckNotPurged(app entity.AppID) error {
	if app < entity.FirstApp {
		return nil
	}
	// This read is not charged to the work budget. It happens only on a cache miss, and a command's
	// cost must be the same on all replicas regardless of their caches.
	purged, err := tables.Purged.Has(tx.Unmetered, app)
	if err != nil {
		return err
	}
	if purged {
		return command.Reject(fault.NotFound, "application has been deleted")
	}
	return nil
}
