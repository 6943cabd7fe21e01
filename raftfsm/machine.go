package raftfsm

import (
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/counters"
	"github.com/trellisdb/trellis/raftfsm/internal/dedup"
	"github.com/trellisdb/trellis/raftfsm/internal/usage"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/jsontext"
	"github.com/trellisdb/trellis/storage/work"
)

// DefaultDedupEntries is the default size of the deduplication window: the number of log entries
// after which a request ID is forgotten.
const DefaultDedupEntries = 1 << 16

// Config contains the parameters for [Open].
type Config struct {
	Partition entity.Partition
	State     *storage.State
	// Halt terminates the process after an error that would otherwise make replicas diverge. In
	// production it does not return. If it does return, the machine applies no further entries.
	Halt func(error)
	Log  *slog.Logger
	// OnConfiguration, if non-nil, is called with every committed configuration of the Raft group,
	// in log order. It must return quickly.
	OnConfiguration func(raft.Configuration)
	// OnOutcomes, if non-nil, is called with the outcomes of a log entry's commands as soon as they
	// are final. The callback must return quickly. Readers see the effects slightly later, when
	// [Machine.Applied] reaches the entry's index.
	OnOutcomes func(entry *raft.Log, outcomes []command.Outcome)
	// OnTasksChanged, if non-nil, is called after tasks have been created or modified. It must
	// return quickly.
	OnTasksChanged func()
	// OnChange, if non-nil, is called after each commit, once for every [ChangeScope] that the
	// commit affected. It is also called after [Machine.Restore]. It must return quickly.
	OnChange func(ChangeScope)
	// DedupEntries is the size of the deduplication window in log entries. Zero means
	// [DefaultDedupEntries]. The value must be the same on all replicas and must never change.
	DedupEntries uint64
}

// Machine is the state machine of one partition. It implements [raft.BatchingFSM]. Raft never calls
// ApplyBatch, Snapshot and Restore concurrently. Applied, WaitApplied and Version are safe to call
// from any goroutine at any time.
type Machine struct {
	cfg         Config
	log         *slog.Logger
	batch       *meteredBatch
	halted      bool   // whether Config.Halt has been called
	last        uint64 // index of the log entry being applied, or of the most recently applied entry
	window      dedup.Window
	idempotency *dedup.IdempotencyStore
	catalog     *catalog.Catalog
	counters    *counters.Counters
	ledger      *usage.Ledger
	queued      map[entity.AppID]int // cached number of tasks per application
	time        int64                // timestamp of the current command, in milliseconds since the epoch
	caller      caller               // caller of the current command
	budget      work.Units           // work budget of the current command; zero if the command is not metered
	// work threshold at which a multi-item command may stop and leave its remaining items for a
	// later command
	slice   work.Units
	meter   work.Meter // work performed by the current command
	mayStop bool       // whether the current operation may stop before its last item
	undo    undo
	// maxApply is the size in bytes at which the storage batch is committed early, before all log
	// entries have been applied. The limit bounds memory use, because a command's index entries can
	// be much larger than the command itself.
	maxApply int

	// Scratch space that is reused across commands.
	decoder       command.Decoder
	cmds          []command.Command
	merger        jsontext.Merger
	before        index.Set
	drafts        []draft
	key           []byte
	value         []byte
	where         []entity.CollectionID
	stored        []byte         // buffer for the stored record of the entity being modified
	touched       []entity.AppID // applications whose principals or registry records were changed by the batch
	grantsChanged []entity.AppID // applications whose permissions were changed by the batch
	tasksChanged  bool           // whether the batch changed any task
	changeScopes  []ChangeScope  // scopes changed by the batch
	changes       uint32         // number of journal entries written by the current log entry
	former        []byte         // buffer for the previous version of an entity that is being journaled
	batchUsage    batchUsage
	validation    schemaValidation
	indexing      ruleIndexing
	referenced    referenceCache
	calls         callContext
	deployments   map[entity.AppID]*entity.Deployment // cache of [Machine.deployment]
	cascading     bool                                // whether the current operation is a command.Cascade
	// dropQuota limits how many more edges of deleted entities the operations of the current Batch
	// may remove in total. It is nil outside a Batch.
	dropQuota *dropQuota

	applied  progress
	usage    struct{ work, rejected, deferred, throttled, overQuota atomic.Uint64 }
	versions [versionSlots]struct{ principals, grants atomic.Uint64 }
}

// maxArena is the maximum size, in bytes, of a buffer that is retained for reuse.
const maxArena = 1 << 20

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
	m := &Machine{cfg: cfg, log: cfg.Log, maxApply: 64 << 20}
	if m.log == nil {
		m.log = slog.New(slog.DiscardHandler)
	}
	batch := cfg.State.NewBatch(cfg.Partition)
	m.batch = &meteredBatch{Batch: batch, meter: &m.meter}
	m.idempotency = dedup.NewIdempotencyStore(batch, m.checkNotPurged)
	m.idempotency.Meter = &m.meter
	m.catalog = catalog.New(cfg.State, batch, &m.meter)
	m.counters = counters.New(cfg.Partition, batch, m.checkNotPurged, &m.meter)
	m.ledger = usage.New(batch)
	if err := m.load(); err != nil {
		return nil, errors.Join(fmt.Errorf("partition %d: open state machine: %w", cfg.Partition, err), m.batch.Close())
	}
	return m, nil
}

// load initializes the machine's in-memory state from the state DB.
func (m *Machine) load() error {
	view := m.cfg.State.View(m.cfg.Partition)
	applied, err := view.Applied()
	if err == nil {
		err = m.window.Load(view, m.cfg.DedupEntries)
	}
	if closed := view.Close(); err == nil {
		err = closed
	}
	if err != nil {
		return err
	}
	m.catalog.Reset()
	m.counters.Reset()
	m.ledger.Reset()
	m.idempotency.Reset()
	m.queued, m.deployments = nil, nil
	m.last = applied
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
}

// Usage returns the machine's cumulative work statistics. It is safe for concurrent use.
func (m *Machine) Usage() Usage {
	u := &m.usage
	return Usage{Work: u.work.Load(), Rejected: u.rejected.Load(), Deferred: u.deferred.Load(), Throttled: u.throttled.Load(), OverQuota: u.overQuota.Load()}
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
	m.touched, m.grantsChanged, m.changeScopes, m.tasksChanged = m.touched[:0], m.grantsChanged[:0], m.changeScopes[:0], false
	before := m.last
	for i, entry := range entries {
		if entry.Index <= m.last {
			continue // Raft is replaying an entry that was applied before a crash.
		}
		m.last = entry.Index
		if entry.Type == raft.LogConfiguration && m.cfg.OnConfiguration != nil {
			m.cfg.OnConfiguration(raft.DecodeConfiguration(entry.Data))
		}
		if entry.Type != raft.LogCommand {
			continue
		}
		outcomes, err := m.run(entry)
		if err != nil {
			return m.halt(len(entries), fmt.Errorf("partition %d: apply log entry %d: %w", m.cfg.Partition, entry.Index, err))
		}
		responses[i] = outcomes
		if m.cfg.OnOutcomes != nil {
			m.cfg.OnOutcomes(entry, outcomes)
		}
		if m.batch.Size() > m.maxApply || m.batch.Rescanned() > maxRescanned {
			if err := m.commit(); err != nil {
				return m.halt(len(entries), fmt.Errorf("partition %d: commit up to log entry %d: %w", m.cfg.Partition, m.last, err))
			}
		}
	}
	if m.last == before {
		return responses
	}
	if err := m.commit(); err != nil {
		return m.halt(len(entries), fmt.Errorf("partition %d: commit up to log entry %d: %w", m.cfg.Partition, m.last, err))
	}
	for _, app := range m.touched {
		m.versions[app%versionSlots].principals.Store(lastVersion.Add(1))
	}
	for _, app := range m.grantsChanged {
		m.versions[app%versionSlots].grants.Store(lastVersion.Add(1))
	}
	m.applied.advance(m.last)
	if m.tasksChanged && m.cfg.OnTasksChanged != nil {
		m.cfg.OnTasksChanged()
	}
	m.notifyChanges()
	return responses
}

func (m *Machine) commit() error {
	if err := m.counters.Flush(); err != nil {
		return err
	}
	m.catalog.Flush()
	m.window.Flush(m.batch.Batch)
	m.batch.SetApplied(m.last)
	if err := m.batch.Commit(); err != nil {
		return err
	}
	m.batch.Reset()
	return nil
}

// halt stops the node. If Config.Halt returns, as it does in tests, the machine stays halted and
// the batch yields no outcomes.
func (m *Machine) halt(entries int, err error) []any {
	m.halted = true
	m.cfg.Halt(err)
	return make([]any, entries)
}

// run applies the commands of one log entry. If it returns an error, the node must halt.
func (m *Machine) run(entry *raft.Log) ([]command.Outcome, error) {
	m.changes = 0
	m.window.Advance(entry.Index)
	cmds, err := m.decoder.Decode(m.cmds[:0], entry.Data)
	if err != nil {
		return nil, err
	}
	outcomes := make([]command.Outcome, len(cmds))
	var used work.Units
	for i := range cmds {
		// Defer the remaining commands once this log entry has done enough work. An entry can
		// contain hundreds of commands, so per-command budgets alone do not bound its cost.
		if cmds[i].Budget != 0 && used >= sliceOf(&cmds[i]) {
			outcomes[i].Deferred = true
			m.usage.deferred.Add(1)
			continue
		}
		m.startMeter(&cmds[i])
		if outcomes[i], err = m.applyOnce(&cmds[i]); err != nil {
			return nil, fmt.Errorf("apply command %d of kind %d: %w", i, cmds[i].Kind(), err)
		}
		if used += m.meter.Used; m.metered() {
			outcomes[i].Work = m.meter.Used
		}
		if outcomes[i].Fault == errOverBudget.Fault {
			m.usage.rejected.Add(1)
		}
	}
	m.usage.work.Add(uint64(used))
	clear(cmds) // Drop the commands because they alias the log entry.
	m.cmds = cmds[:0]
	return outcomes, nil
}

// applyOnce applies a command and records its outcome. If the request was already applied, it
// returns the recorded outcome instead.
func (m *Machine) applyOnce(cmd *command.Command) (command.Outcome, error) {
	m.caller, m.validation = callerOf(cmd), schemaValidation{}
	if keyed, ok := cmd.Op.(command.Idempotent); ok {
		return m.applyIdempotent(cmd, &keyed)
	}
	cmd.Op = m.validation.unwrap(cmd.Op)
	remembered := cmd.Request != command.RequestID{}
	if remembered && m.window.Contains(cmd.Request) {
		rec, err := m.window.Lookup(m.batch.Batch, cmd.Request)
		if err != nil {
			return command.Outcome{}, err
		}
		return m.replayOutcome(cmd, &rec)
	}
	res, err := m.applyCommand(cmd)
	if err == nil && remembered && res.final() {
		m.window.Remember(cmd.Request, &command.Record{
			App: cmd.App, Kind: cmd.Kind(), Outcome: res.Outcome, Collections: res.where,
		})
	}
	return res.Outcome, err
}

// applyIdempotent is like applyOnce for a command with an idempotency key. The outcome is stored in
// an idempotency record instead of the deduplication window.
func (m *Machine) applyIdempotent(cmd *command.Command, keyed *command.Idempotent) (command.Outcome, error) {
	cmd.Op = m.validation.unwrap(keyed.Op)
	err := m.checkScope(cmd)
	if err == nil && cmd.App == entity.NoApp {
		err = command.Reject(fault.IllegalArgument, "idempotency keys are supported only for requests to an application")
	}
	var rec command.Record
	var known bool
	var as dedup.RecordKey
	if err == nil {
		rec, known, as, err = m.idempotency.Find(cmd.App, cmd.Request, keyed)
	}
	if rejected, ok := command.RejectedOutcome(err); ok {
		return rejected, nil
	}
	if err != nil {
		return command.Outcome{}, err
	}
	if known {
		return m.replayOutcome(cmd, &rec)
	}
	res, err := m.applyCommand(cmd)
	// Clients retry a 429 with the same key, so recording a full queue would fail every retry.
	if err != nil || !res.final() || res.Fault == errQueueFull.Fault {
		return res.Outcome, err
	}
	return res.Outcome, m.idempotency.Remember(as, &command.IdempotencyRecord{Fingerprint: keyed.Fingerprint, Command: cmd.Request, Selected: keyed.Selected, Record: command.Record{
		App: cmd.App, Kind: cmd.Kind(), Outcome: res.Outcome, Collections: res.where,
	}}, cmd.Time)
}

// applyCommand executes a command. A rejection is returned as an outcome, not as an error.
func (m *Machine) applyCommand(cmd *command.Command) (result, error) {
	m.time, m.mayStop = cmd.Time, m.metered() && command.MayStop(cmd.Op)
	m.indexing.outdated = m.indexing.outdated[:0]
	m.referenced = referenceCache{}
	m.calls = callContextOf(cmd)
	run := m.executeWithHooks
	if cmd.Throttled && cmd.Kind().Throttleable() {
		run = m.executeThrottled
	}
	res, err := run(cmd)
	if err := m.ledger.Err(); err != nil {
		return result{}, err
	}
	m.where = res.where // Keep the buffer for the next command.
	if err != nil {
		rejected, ok := command.RejectedOutcome(err)
		if !ok {
			return result{}, err
		}
		if res = (result{Outcome: rejected}); isUnvalidated(err) {
			res.Unvalidated, res.Unhooked = m.validation.unvalidated, m.validation.hooks.missing
		}
	}
	m.recordReplaced(&res)
	return res, nil
}

// executeOp runs a command's operation and then updates any index plans that the operation found
// to be outdated.
func (m *Machine) executeOp(cmd *command.Command) (result, error) {
	res, err := m.dispatch(cmd)
	if err == nil {
		err = m.replanOutdated(cmd)
	}
	return res, err
}

// result is an outcome together with the collection IDs of its entities, which the deduplication
// window needs.
type result struct {
	command.Outcome
	where []entity.CollectionID // collection ID of each entity; stored in command.Record.Collections
	added []string              // new values of the incremented properties; reported in command.Step.Added
}

// final reports whether the result should be recorded, so that a retry returns it instead of
// running the command again.
func (r *result) final() bool {
	return len(r.Unvalidated) == 0 && len(r.Unhooked) == 0 && !r.Throttled && r.Conflict == nil
}

// dispatch calls the handler for a command's operation. A rejected command has written nothing to
// the batch.
func (m *Machine) dispatch(cmd *command.Command) (result, error) {
	if err := m.checkScope(cmd); err != nil {
		return result{}, err
	}
	if m.caller.subjectToRules && !cmd.Kind().AllowedForUsers() {
		return result{}, command.Reject(fault.Unauthorized, "operation requires administrator access")
	}
	if err := m.charge(priceOperation); err != nil {
		return result{}, err
	}
	m.validation.hooks.operation++
	switch op := cmd.Op.(type) {
	case command.TermStart:
		return result{}, nil // TermStart has no effect; the leader only waits for it to be applied.
	case command.CreateEntities:
		return m.createEntities(cmd, &op, nil)
	case command.UpdateEntity:
		return m.updateEntity(cmd, &op)
	case command.DeleteEntity:
		return m.deleteEntity(cmd, &op)
	case command.CreateCollections:
		return m.createCollections(cmd, &op)
	case command.SetCredential:
		return m.setCredential(cmd, &op)
	case command.PutToken:
		return m.putToken(cmd, &op)
	case command.RevokeToken:
		return m.revokeToken(cmd, &op)
	case command.ChangeAuthRecords:
		return m.changeAuthRecords(cmd, &op)
	case command.ExpireAuthRecords:
		return m.expireAuthRecords(cmd, &op)
	case command.InitCluster:
		return m.initCluster(cmd, &op)
	case command.CreateOrganization:
		return m.createOrganization(cmd, &op)
	case command.CreateApplication:
		return m.createApplication(cmd, &op)
	case command.DeleteApplication:
		return m.deleteApplication(cmd, &op)
	case command.PutMember:
		return m.putMember(cmd, &op)
	case command.SetMemberState:
		return m.setMemberState(cmd, &op)
	case command.SetPlacements:
		return m.setPlacements(cmd, &op)
	case command.SetProtocol:
		return m.setProtocol(cmd, &op)
	case command.SetReplication:
		return m.setReplication(&op)
	case command.ResumeCluster:
		return m.resumeCluster()
	case command.PutTask:
		return m.putTask(cmd, &op)
	case command.StepTask:
		return m.stepTask(cmd, &op)
	case command.FailTask:
		return m.failTask(&op)
	case command.CancelTask:
		return m.cancelTask(&op)
	case command.RetryTask:
		return m.retryTask(cmd, &op)
	case command.PurgeApplication:
		return m.purgeApplication(cmd)
	case command.ForgetApplication:
		return m.forgetApplication(cmd, &op)
	case command.ExpireTokens:
		return m.expireTokens(&op)
	case command.Connect:
		return m.connect(cmd, &op)
	case command.Disconnect:
		return m.disconnect(cmd, &op)
	case command.DropEdges:
		return m.dropEdges(cmd, &op)
	case command.DeleteEntities:
		return m.deleteEntities(cmd, &op)
	case command.UpdateEntities:
		return m.updateEntities(cmd, &op)
	case command.PutSettings:
		return m.putSettings(cmd, &op)
	case command.ClearSettings:
		return m.clearSettings(cmd, &op)
	case command.Reindex:
		return m.reindex(cmd, &op)
	case command.ReindexStep:
		return m.reindexStep(cmd, &op)
	case command.ClearStep:
		return m.clearStep(cmd, &op)
	case command.Together:
		return m.together(cmd, &op)
	case command.SetPermissions:
		return m.setPermissions(cmd, &op)
	case command.SeedRoles:
		return m.seedRoles(cmd, &op)
	case command.SetMembership:
		return m.setMembership(cmd, &op)
	case command.SetInvitation:
		return m.setInvitation(cmd, &op)
	case command.RestoreApplication:
		return m.restoreApplication(cmd, &op)
	case command.DeleteOrganization:
		return m.deleteOrganization(cmd, &op)
	case command.RestoreOrganization:
		return m.restoreOrganization(cmd, &op)
	case command.ForgetOrganization:
		return m.forgetOrganization(cmd, &op)
	case command.TouchToken:
		return m.touchToken(cmd, &op)
	case command.TakeCode:
		return m.takeCode(cmd, &op)
	case command.Count:
		return m.applyCount(cmd, &op)
	case command.CreateEvents:
		return m.createEvents(cmd, &op)
	case command.CountEvent:
		return m.countEvent(cmd, &op)
	case command.Post:
		return m.post(cmd, &op)
	case command.Deliver:
		return m.deliver(cmd, &op)
	case command.Unlist:
		return m.unlist(cmd, &op)
	case command.BeginBlob:
		return m.beginBlob(cmd, &op)
	case command.PutChunk:
		return m.putChunk(cmd, &op)
	case command.AppendBlob:
		return m.appendBlob(cmd, &op)
	case command.AttachBlob:
		return m.attachBlob(cmd, &op)
	case command.DetachBlob:
		return m.detachBlob(cmd, &op)
	case command.DropBlob:
		return m.dropBlob(cmd, &op)
	case command.MoveBlob:
		return m.moveBlob(cmd, &op)
	case command.MarkBlobForDeletion:
		return m.markBlobForDeletion(cmd, &op)
	case command.ReviseEntity:
		return m.reviseEntity(cmd, &op)
	case command.ScheduleTask:
		return m.scheduleTask(&op)
	case command.QueueDeliveries:
		return m.queueDeliveries(cmd, &op)
	case command.RecordDeliveryResults:
		return m.recordDeliveryResults(cmd, &op)
	case command.ClearDeliveries:
		return m.clearDeliveries(cmd, &op)
	case command.ImportEntities:
		return m.importEntities(cmd, &op)
	case command.ImportEdges:
		return m.importEdges(cmd, &op)
	case command.ImportData:
		return m.importData(cmd, &op)
	case command.ImportFeeds:
		return m.importFeeds(cmd, &op)
	case command.ImportCounters:
		return m.importCounters(cmd, &op)
	case command.NoteJob:
		return result{}, m.noteJob(cmd, &op.Note, result{}, 0, nil, nil)
	case command.PutJob:
		return m.putJob(cmd, &op)
	case command.DropJobs:
		return m.dropJobs(cmd, &op)
	case command.When:
		return m.when(cmd, &op)
	case command.Batch:
		return m.runBatch(cmd, &op)
	case command.RecordNoOp:
		if op.Code == "" {
			return result{}, nil
		}
		return result{}, command.Reject(op.Code, "%s", op.Message)
	case command.ForgetAnswers:
		return result{}, m.idempotency.Forget(op.App, op.Before, command.MaxForgotten)
	case command.RecordAuditEvents:
		return m.recordAuditEvents(&op)
	case command.KeepChanges:
		return m.keepChanges(cmd, &op)
	case command.CutChanges:
		return m.cutChanges(cmd, &op)
	}
	return m.dispatchModel(cmd)
}

// dispatchModel calls the handler for an operation on the data model, a team, functions, a site or
// a quota.
func (m *Machine) dispatchModel(cmd *command.Command) (result, error) {
	switch op := cmd.Op.(type) {
	case command.Deploy, command.Commit, command.QueueCalls, command.ChangeCall, command.SetSecret:
		return m.atomically(func() (result, error) { return m.dispatchFunctions(cmd) })
	case command.CreateAPIKey, command.RevokeAPIKey, command.RecordUses, command.RevokeSessions:
		return result{}, m.dispatchSessions(cmd)
	case command.DeploySite, command.RollBackSite, command.RemoveSite:
		return m.atomically(func() (result, error) { return m.changeSite(cmd) })
	case command.SetQuota:
		return result{}, m.setQuota(cmd, &op)
	case command.CountUsage:
		return result{}, m.countUsage(cmd, &op)
	case command.ChangeSiteHost:
		return result{}, m.changeSiteHost(&op)
	case command.Configure:
		return m.atomically(func() (result, error) { return result{}, m.configure(cmd, &op) })
	case command.FinishDrop:
		return result{}, m.finishDrop(cmd, &op)
	case command.Cascade:
		return result{}, m.cascade(cmd, &op)
	case command.ImportModel:
		return m.importModel(cmd, &op)
	case command.CreateTeam:
		return m.atomically(func() (result, error) { return m.createTeam(cmd, &op) })
	case command.UpdateTeam:
		return m.updateTeam(cmd, &op)
	case command.DeleteTeam:
		return m.deleteTeam(cmd, &op)
	case command.SetTeamMember:
		return m.atomically(func() (result, error) { return m.setTeamMember(cmd, &op) })
	case command.InviteToTeam:
		return m.atomically(func() (result, error) { return result{}, m.inviteToTeam(cmd, &op) })
	case command.RevokeTeamInvitation:
		return result{}, m.revokeTeamInvitation(cmd, &op)
	case command.RedeemTeamInvitation:
		return m.atomically(func() (result, error) { return m.redeemTeamInvitation(cmd, &op) })
	}
	return result{}, fmt.Errorf("unsupported operation type %T", cmd.Op)
}

// checkScope rejects a command that belongs to another partition, or that names no application
// although its operation requires one. Such a command could overwrite unrelated keys.
func (m *Machine) checkScope(cmd *command.Command) error {
	switch scope := cmd.Kind().Scope(); {
	case scope == command.ScopeAnyPartition, scope == command.ScopeOwnTasks && cmd.App == entity.NoApp:
		return nil
	case scope == command.ScopeRegistry && (m.cfg.Partition != entity.System || cmd.App != entity.Management):
		return command.Reject(fault.IllegalArgument, "operation is allowed only in the management application")
	case scope == command.ScopeConnections && cmd.App == entity.Management:
		return command.Reject(fault.ForbiddenOperation, "management application does not support connections or bulk changes")
	case scope == command.ScopeFiles && cmd.App == entity.Management:
		return command.Reject(fault.ForbiddenOperation, "management application does not support files")
	}
	if cmd.App == entity.NoApp || (cmd.App == entity.Management) != (m.cfg.Partition == entity.System) {
		return command.Reject(fault.IllegalArgument, "application %d is not in partition %d", cmd.App, m.cfg.Partition)
	}
	return nil
}

// touch invalidates an application's cached account data after the given collection has changed. It
// does so only if the collection holds users, groups or roles, or if the application is the
// management application.
func (m *Machine) touch(app entity.AppID, collection string) {
	if app == entity.Management || hasPermissions(collection) {
		m.touched = append(m.touched, app)
	}
	// A role entity holds the inactivity timeout after which its permissions expire, so changing
	// the role also invalidates cached permissions.
	if collection == "roles" {
		m.grantsChanged = append(m.grantsChanged, app)
	}
}

// Version returns the version of an application's principals and permissions. Cached data remains
// valid while the version is unchanged; see [entity.Version].
func (m *Machine) Version(app entity.AppID) entity.Version {
	v := &m.versions[app%versionSlots]
	return entity.Version{Principals: v.principals.Load(), Grants: v.grants.Load()}
}
