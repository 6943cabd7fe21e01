package raftfsm

import (
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/data"
	"github.com/trellisdb/trellis/raftfsm/internal/dedup"
	"github.com/trellisdb/trellis/raftfsm/internal/functions"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// DefaultDedupEntries is the default size of the deduplication window: the number of log entries
// after which a request ID is forgotten.
const DefaultDedupEntries = 1 << 16

// Config contains the parameters for [Open].
type Config struct {
	Partition entity.Partition
	State     *storage.State
	// Halt reports an error that would otherwise make replicas diverge. The machine applies no further
	// entries. Unless the error wraps an [ApplyError], the store may be unusable.
	Halt func(error)
	Log  *slog.Logger
	// BeforeCommand, if non-nil, is called before each command. Tests use it to inject a panic.
	BeforeCommand func(*command.Command)
	// OnConfiguration, if non-nil, is called with every committed configuration of the Raft group,
	// in log order. It must return quickly.
	OnConfiguration func(raft.Configuration)
	// AwaitDurable, if non-nil, blocks until the entries passed to [Machine.ApplyBatch] are durable.
	// The machine may execute commands before that, but reveals neither outcomes nor effects. An
	// error halts the machine.
	AwaitDurable func() error
	// OnOutcomes, if non-nil, is called with the outcomes of a log entry's commands as soon as they
	// are final. The callback must return quickly. Readers see the effects slightly later, when
	// [Machine.Applied] reaches the entry's index. Unless the callback returns true,
	// [Machine.ApplyBatch] drops the outcomes, which can be far larger than the entry.
	OnOutcomes func(entry *raft.Log, outcomes []command.Outcome) (keep bool)
	// OnTasksChanged, if non-nil, is called after tasks have been created or modified. It must
	// return quickly.
	OnTasksChanged func()
	// OnChange, if non-nil, is called after each commit, once for every [ChangeScope] that the
	// commit affected. It is also called after [Machine.Restore]. It must return quickly.
	OnChange func(ChangeScope)
	// OnChecksum, if non-nil, is called for each [command.Checksum], while the state DB holds exactly
	// the state at the end of the command's log entry. It must return quickly.
	OnChecksum func(id entity.ID)
	// AdmitLarge, if non-nil, blocks until the current log entry may use much memory. It is called
	// when a command exceeds [work.Large], or fills the storage batch or the catalog. The machine
	// calls release after that entry, and waits only for storage until then.
	AdmitLarge func() (release func())
	// DedupEntries is the size of the deduplication window in log entries. Zero means
	// [DefaultDedupEntries]. The value must be the same on all replicas and must never change.
	DedupEntries uint64
}

// ChangeScope identifies the data that committed commands have changed. Normally it names a
// collection whose changes are recorded in a change journal. If Collection is 0, the application's
// accounts or permissions may have changed. If App is also 0, any data in the partition may have
// changed.
type ChangeScope struct {
	App        entity.AppID
	Collection entity.CollectionID
}

// Machine is the state machine of one partition. It implements [raft.BatchingFSM]. Raft never calls
// ApplyBatch, Snapshot and Restore concurrently. Applied, WaitApplied and Version are safe to call
// from any goroutine at any time.
type Machine struct {
	cfg    Config
	log    *slog.Logger
	tx     *data.Tx
	halted bool // whether Config.Halt has been called
	window dedup.Window
	// maxApply is the size in bytes at which the storage batch is committed early, before all log
	// entries have been applied. The limit bounds memory use, because a command's index entries can
	// be much larger than the command itself.
	maxApply int

	recorder recorder

	release func() // result of Config.AdmitLarge for the current entry, or nil

	// Scratch space that is reused across commands.
	decoder command.Decoder
	cmds    []command.Command
	current *command.Command // command that is being applied, or nil

	residences *txn.Residences // those of tx, which other goroutines must not access
	restoring  atomic.Bool     // whether residences may be older than the state DB
	observers  struct {
		sync.Mutex
		list []*func(*storage.Batch)
	}

	applied  progress
	usage    struct{ work, rejected, deferred, throttled, overQuota, overAllowance atomic.Uint64 }
	versions [versionSlots]struct{ principals, grants atomic.Uint64 }
}

// maxRescanned is the value of [storage.Batch.Rescanned] above which the storage batch is committed
// early, so that scans do not get slower with each log entry that is applied in the same batch.
const maxRescanned = 100_000

// versionSlots is the number of version counters in a partition. Several applications may share one
// counter.
const versionSlots = 256

// lastVersion is the process-wide counter from which the values returned by [Machine.Version] are
// allocated. A value must never be reused, because caches that are keyed by version can outlive a
// [Machine], for example when a replica is removed from the node and later added again.
var lastVersion atomic.Uint64

var _ raft.BatchingFSM = (*Machine)(nil)

// Open returns the state machine of a partition, initialized from the state DB.
func Open(cfg Config) (*Machine, error) {
	switch {
	case cfg.State == nil:
		return nil, errors.New("raftfsm: Config.State must not be nil")
	case cfg.Halt == nil:
		return nil, errors.New("raftfsm: Config.Halt must not be nil")
	}
	if cfg.DedupEntries == 0 {
		cfg.DedupEntries = DefaultDedupEntries
	}
	if cfg.AwaitDurable == nil {
		cfg.AwaitDurable = func() error { return nil }
	}
	m := &Machine{cfg: cfg, log: cfg.Log, maxApply: 8 << 20}
	if m.log == nil {
		m.log = slog.New(slog.DiscardHandler)
	}
	m.tx = m.newTx(cfg.State)
	m.residences = &m.tx.Residences
	if err := m.load(); err != nil {
		return nil, errors.Join(fmt.Errorf("partition %d: open state machine: %w", cfg.Partition, err), m.tx.Batch.Close())
	}
	return m, nil
}

func (m *Machine) newTx(state *storage.State) *data.Tx {
	apply := func(op command.Op) (txn.Result, error) { return dispatch(m.tx, op) }
	return data.NewTx(txn.New(state, m.cfg.Partition, apply, m.admitLarge), dispatch)
}

// load initializes the machine's in-memory state from the state DB.
func (m *Machine) load() error {
	view := m.cfg.State.View(m.cfg.Partition)
	applied, err := view.Applied()
	if err == nil {
		err = errors.Join(m.window.Load(view, m.cfg.DedupEntries), m.residences.Load(view))
	}
	if closed := view.Close(); err == nil {
		err = closed
	}
	if err != nil {
		return err
	}
	m.tx.Reset(applied)
	m.recorder = recorder{}
	m.restoring.Store(false)
	// Invalidate all caches before waking the goroutines that are blocked in WaitApplied.
	version := lastVersion.Add(1)
	for i := range m.versions {
		m.versions[i].principals.Store(version)
		m.versions[i].grants.Store(version)
	}
	m.applied.advance(applied)
	return nil
}

// Usage contains cumulative statistics about the work done by commands since the machine was
// opened.
type Usage struct {
	Work     uint64 // work units consumed by all commands
	Rejected uint64 // commands that were rejected because they exceeded their budget
	Deferred uint64 // commands that were deferred to a later log entry
	// Throttled is the number of commands that had no effect because they were marked as throttled
	// and exceeded the resulting lower work limit; see [command.Throttle].
	Throttled uint64
	OverQuota uint64 // commands that were rejected because they exceeded a storage quota
	// OverAllowance is the part of OverQuota that exceeded only an allowance.
	OverAllowance uint64
}

// Usage returns the machine's cumulative work statistics. It is safe for concurrent use.
func (m *Machine) Usage() Usage {
	u := &m.usage
	return Usage{
		Work: u.work.Load(), Rejected: u.rejected.Load(), Deferred: u.deferred.Load(), Throttled: u.throttled.Load(),
		OverQuota: u.overQuota.Load(), OverAllowance: u.overAllowance.Load(),
	}
}

// Apply applies a single log entry. See [Machine.ApplyBatch].
func (m *Machine) Apply(entry *raft.Log) any { return m.ApplyBatch([]*raft.Log{entry})[0] }

// ApplyBatch applies committed commands in log order and makes their effects visible atomically,
// together with the new applied index.
//
// For each command entry it returns a []command.Outcome with one outcome per command, in order. It
// returns nil for other entry types, and for entries that were already applied, which Raft replays
// only after a restart or a restore. Outcomes may share memory with the data of their log entry.
//
// Every replica applies the same commands to the same state. An outcome must not depend on anything
// else, such as a clock, random numbers, map iteration order or node configuration.
func (m *Machine) ApplyBatch(entries []*raft.Log) []any {
	responses := make([]any, len(entries))
	if m.halted {
		return responses
	}
	defer m.releaseMemory() // A halted machine must not block the others.
	before := m.tx.Index
	for i, entry := range entries {
		if entry.Index <= m.tx.Index {
			continue // Raft is replaying an entry that was applied before a crash.
		}
		m.tx.StartEntry(entry.Index)
		if entry.Type == raft.LogConfiguration && m.cfg.OnConfiguration != nil {
			m.cfg.OnConfiguration(raft.DecodeConfiguration(entry.Data))
		}
		if entry.Type != raft.LogCommand {
			continue
		}
		m.recorder.record(m, entry)
		var outcomes []command.Outcome
		if err := m.contain(func() (err error) { outcomes, err = m.run(entry); return err }); err != nil {
			return m.halt(len(entries), err)
		}
		if err := m.cfg.AwaitDurable(); err != nil {
			return m.halt(len(entries), err)
		}
		if m.cfg.OnOutcomes == nil || m.cfg.OnOutcomes(entry, outcomes) {
			responses[i] = outcomes
		}
		if m.mustCommit() {
			if err := m.commit(); err != nil {
				return m.halt(len(entries), fmt.Errorf("partition %d: commit up to log entry %d: %w", m.cfg.Partition, m.tx.Index, err))
			}
		}
		if m.cfg.OnChecksum != nil {
			for _, id := range m.tx.Checksums {
				m.cfg.OnChecksum(id)
			}
		}
		m.releaseMemory()
	}
	if m.tx.Index == before {
		return responses
	}
	if err := m.commit(); err != nil {
		return m.halt(len(entries), fmt.Errorf("partition %d: commit up to log entry %d: %w", m.cfg.Partition, m.tx.Index, err))
	}
	m.publish()
	return responses
}

// isFull reports whether the machine must commit after the current entry to free memory.
func (m *Machine) isFull() bool { return m.tx.Batch.Size() > m.maxApply || m.tx.Catalog.IsFull() }

// mustCommit reports whether the batch must be committed before the next log entry is applied.
func (m *Machine) mustCommit() bool {
	// A large entry can leave a large buffer in the batch even if it was rolled back.
	if m.release != nil {
		return true
	}
	if m.isFull() || m.tx.Batch.Rescanned() > maxRescanned {
		return true
	}
	return len(m.tx.Checksums) > 0 || m.tx.EndsEntry
}

// admitLarge calls [Config.AdmitLarge], at most once for each entry.
func (m *Machine) admitLarge() {
	if m.release == nil && m.cfg.AdmitLarge != nil {
		m.release = m.cfg.AdmitLarge()
	}
}

func (m *Machine) releaseMemory() {
	if m.release != nil {
		m.release()
	}
	m.release = nil
}

// publish announces the committed changes. It invalidates caches before it wakes any reader.
func (m *Machine) publish() {
	c := &m.tx.Changed
	for _, app := range c.Principals {
		m.versions[app%versionSlots].principals.Store(lastVersion.Add(1))
		c.AddScope(txn.Scope{App: app})
	}
	for _, app := range c.Grants {
		m.versions[app%versionSlots].grants.Store(lastVersion.Add(1))
		c.AddScope(txn.Scope{App: app})
	}
	m.applied.advance(m.tx.Index)
	if c.Tasks && m.cfg.OnTasksChanged != nil {
		m.cfg.OnTasksChanged()
	}
	if m.cfg.OnChange != nil {
		for _, scope := range c.Scopes {
			m.cfg.OnChange(ChangeScope(scope))
		}
	}
	*c = txn.Changes{Principals: c.Principals[:0], Grants: c.Grants[:0], Scopes: c.Scopes[:0]}
}

// flush adds the changes that are cached in memory to the batch.
func (m *Machine) flush() error {
	if err := m.tx.Counters.Flush(); err != nil {
		return err
	}
	if err := m.tx.Catalog.Flush(); err != nil {
		return err
	}
	m.window.Flush(m.tx.Unmetered)
	return nil
}

func (m *Machine) commit() error {
	if err := m.contain(m.flush); err != nil {
		return err
	}
	m.tx.Batch.SetApplied(m.tx.Index)
	if err := m.tx.Batch.Commit(); err != nil {
		return err
	}
	m.notifyObservers()
	m.tx.Batch.Reset()
	return nil
}

// halt stops the machine permanently. The batch yields no outcomes.
func (m *Machine) halt(entries int, err error) []any {
	m.halted = true
	m.cfg.Halt(err)
	return make([]any, entries)
}

// run applies the commands of one log entry. If it returns an error, the machine must halt.
func (m *Machine) run(entry *raft.Log) ([]command.Outcome, error) {
	m.window.Advance(entry.Index)
	cmds, err := m.decoder.Decode(m.cmds[:0], entry.Data)
	if hasOldCommand(cmds) {
		return nil, errOldCommand
	}
	if err != nil {
		return nil, err
	}
	outcomes := make([]command.Outcome, len(cmds))
	var used work.Units
	for i := range cmds {
		// Defer the remaining commands once this log entry has done enough work. An entry can
		// contain hundreds of commands, so per-command budgets alone do not bound its cost.
		if m.tx.EndsEntry || (cmds[i].Budget != 0 && used >= sliceOf(&cmds[i])) {
			outcomes[i].Deferred = true
			m.usage.deferred.Add(1)
			continue
		}
		m.current = &cmds[i]
		if m.cfg.BeforeCommand != nil {
			m.cfg.BeforeCommand(m.current)
		}
		if outcomes[i], err = m.applyOnce(m.current); err != nil {
			return nil, err
		}
		m.current = nil
		if m.isFull() {
			m.admitLarge()
		}
		used += m.tx.Meter.Used() // Deferring a command would not save its decoding.
		outcomes[i].Work = m.tx.FinalCost(m.decoder.Allocated(i))
		m.usage.work.Add(uint64(outcomes[i].Work))
		if outcomes[i].Fault == txn.ErrOverBudget.Fault {
			m.usage.rejected.Add(1)
		}
	}
	clear(cmds) // Drop the commands because they alias the log entry.
	m.cmds = cmds[:0]
	m.tx.EndEntry()
	return outcomes, nil
}

// sliceOf returns the work threshold for deferring cmd. If the earlier commands in the same log
// entry have done at least this much work, cmd is deferred to a later entry.
func sliceOf(cmd *command.Command) work.Units {
	if cmd.Throttled {
		return command.ThrottledSlice(cmd.Budget)
	}
	return command.Slice(cmd.Budget)
}

// applyOnce applies a command and records its outcome. If the request was already applied, it
// returns the recorded outcome instead.
func (m *Machine) applyOnce(cmd *command.Command) (command.Outcome, error) {
	m.tx.Begin(cmd)
	if kind := cmd.Kind(); kind == command.KindSetResidence || kind == command.KindLoadKeys {
		return m.applyToCopy(cmd)
	}
	// Idempotency records move with their application, but the deduplication window does not.
	if !m.tx.IsActive(cmd.App) && (cmd.Idempotent != nil || !m.window.Contains(cmd.Request)) {
		return command.Outcome{Fault: command.ErrMoved}, nil
	}
	if cmd.Idempotent != nil {
		return m.applyIdempotent(cmd, cmd.Idempotent)
	}
	remembered := cmd.Request != command.RequestID{}
	if remembered && m.window.Contains(cmd.Request) {
		rec, err := m.window.Lookup(m.tx.Unmetered, cmd.Request)
		if err != nil {
			return command.Outcome{}, err
		}
		return data.ReplayOutcome(m.tx, cmd, &rec)
	}
	res, err := m.applyCommand(cmd)
	if err != nil {
		return res.Outcome, err
	}
	if !remembered || !res.IsFinal() {
		return res.Outcome, nil
	}
	rec, err := data.RecordOutcome(m.tx, cmd, &res)
	if err != nil {
		return res.Outcome, err
	}
	if err := m.window.Offload(m.tx.Unmetered, cmd, &rec, m.tx.Ledger.Quota(cmd.App)); err != nil {
		return res.Outcome, err
	}
	m.window.Remember(cmd.Request, &rec)
	return res.Outcome, nil
}

// applyIdempotent is like applyOnce for a command with an idempotency key. The outcome is stored in
// an idempotency record instead of the deduplication window.
func (m *Machine) applyIdempotent(cmd *command.Command, keyed *command.Idempotent) (command.Outcome, error) {
	err := checkScope(m.tx.Tx, cmd.Kind())
	if err == nil && cmd.App == entity.NoApp {
		err = command.Reject(fault.IllegalArgument, "idempotency keys are supported only for requests to an application")
	}
	var rec command.Record
	var known bool
	var as dedup.RecordKey
	if err == nil {
		rec, known, as, err = m.tx.Idempotency.Find(cmd.App, cmd.Request, keyed)
	}
	if rejected, ok := command.RejectedOutcome(err); ok {
		return rejected, nil
	}
	if err != nil {
		return command.Outcome{}, err
	}
	if known {
		return data.ReplayOutcome(m.tx, cmd, &rec)
	}
	res, err := m.applyCommand(cmd)
	if err != nil {
		return res.Outcome, err
	}
	// Clients retry a 429 with the same key, so recording a full queue would fail every retry.
	queueIsFull := res.Fault == functions.ErrQueueFull.Fault || res.Fault == functions.ErrShareFull.Fault
	if !res.IsFinal() || queueIsFull {
		return res.Outcome, nil
	}
	// The proposer repeats a compare-and-swap with the same request ID until it succeeds.
	if cmd.Kind() == command.KindChangeRecords && res.Fault != nil && res.Fault.Code == fault.Conflict {
		res.Conflict = &command.Conflict{Cause: command.ConflictRead}
		return res.Outcome, nil
	}
	if rec, err = data.RecordOutcome(m.tx, cmd, &res); err != nil {
		return command.Outcome{}, err
	}
	stored := command.IdempotencyRecord{Fingerprint: keyed.Fingerprint, Command: cmd.Request, Selected: keyed.Selected, Record: rec}
	return res.Outcome, m.tx.Idempotency.Remember(as, &stored, cmd.Time, m.tx.Ledger.Quota(cmd.App))
}

// applyCommand executes a command. A rejection is returned as an outcome, not as an error.
//
// A throttled command that exceeds its lower work limit is not rejected. It has no effect, and its
// outcome has Throttled set so that it can be retried later.
func (m *Machine) applyCommand(cmd *command.Command) (txn.Result, error) {
	tx := m.tx
	switch {
	case !cmd.Throttled:
	case cmd.Kind().Throttleable():
		tx.Budget.Throttle(command.ThrottledWork(cmd.Budget), sliceOf(cmd))
	case !txn.IsIrreversible(cmd.Op):
		// The slice stays unchanged, because a task step that stopped early would be rejected.
		tx.Budget.Throttle(command.ThrottledWork(cmd.Budget), tx.Budget.Slice())
	}
	res, err := m.execute(cmd)
	if err := tx.Ledger.Err(); err != nil {
		return txn.Result{}, err
	}
	if tx.Budget.ReachedThrottle() && command.RejectionCause(txn.OverBudget(err)) != nil {
		m.usage.throttled.Add(1)
		return txn.Result{Outcome: command.Outcome{Throttled: true}}, nil
	}
	return tx.Finish(res, err)
}

// execute runs a command's operation in a savepoint, which it reverts if the command is rejected.
func (m *Machine) execute(cmd *command.Command) (txn.Result, error) {
	tx := m.tx
	hasQuota := tx.Ledger.StartCommand(tx.App)
	if txn.IsIrreversible(cmd.Op) {
		res, err := tx.Run(cmd)
		if err != nil {
			return txn.Result{}, err
		}
		return res, data.LimitJournals(tx)
	}
	return tx.Atomically(func() (txn.Result, error) {
		res, err := tx.Run(cmd)
		if err != nil {
			return txn.Result{}, err
		}
		if err := tx.Catalog.FreeNames(); err != nil {
			return txn.Result{}, err
		}
		// Only the net effect of the whole command counts toward a quota, so a batch can delete data
		// to free space for its other operations.
		if hasQuota {
			if err := m.checkQuotas(); err != nil {
				return txn.Result{}, err
			}
		}
		if tx.Budget.ReachedThrottle() || tx.Budget.ReachedCeiling() { // It has skipped part of its work.
			return txn.Result{}, txn.ErrOverBudget
		}
		return res, data.LimitJournals(tx)
	})
}

// checkQuotas calls [txn.Tx.CheckQuotas] and counts its rejections.
func (m *Machine) checkQuotas() error {
	err := m.tx.CheckQuotas()
	if err != nil {
		m.usage.overQuota.Add(1)
		if m.tx.Ledger.Check(m.tx.App) == nil {
			m.usage.overAllowance.Add(1)
		}
	}
	return err
}

// Version returns the version of an application's principals and permissions. Cached data remains
// valid while the version is unchanged; see [entity.Version].
func (m *Machine) Version(app entity.AppID) entity.Version {
	v := &m.versions[app%versionSlots]
	return entity.Version{Principals: v.principals.Load(), Grants: v.grants.Load()}
}
