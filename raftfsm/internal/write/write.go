// Package write creates, changes and deletes entities. No other package stores or deletes the
// record of a single entity, so all writers share one sequence of steps for each kind of write.
//
// A [Policy] selects the steps that a writer runs, and policy.go declares all policies. Each kind
// of write has one function that lists its steps:
//
//   - [Writer.PrepareCreate], in create.go;
//   - [Writer.PrepareUpdate], in update.go;
//   - [Writer.PrepareReplace], in replace.go, for imports;
//   - [Deleter.Delete], in delete.go.
//
// The Prepare functions run the checks and write nothing. [Writer.Commit] then stores their [Draft]
// with all of its effects. The phases are separate because savepoints do not nest, and a bulk
// command must be able to skip an item.
//
// A deployment that changes stored data builds a copy of the collection, and then switches to it.
// Three writes need no checks, because they change no property: [Writer.SetEdgeFlag],
// [Writer.SetBlob], and the removal of an entity from a deployment's copy. [Build.Store] checks an
// entity against the settings of such a copy.
//
// Each record identifies the index plan that produced its index entries, so an update can determine
// which entries to remove. Changing the index settings creates a new plan, and a background task
// migrates the entities to that plan.
//
// Storage quotas are not checked here. Each commit records its growth in the ledger, and the state
// machine reverts a command that has exceeded a quota.
//
// The order of checks and charges is part of the replication protocol.
// docs/reference/write-sequence.md describes the steps for users.
package write

import (
	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/account/stored"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/constraints"
	"github.com/trellisdb/trellis/raftfsm/internal/edges"
	"github.com/trellisdb/trellis/raftfsm/internal/lookup"
	"github.com/trellisdb/trellis/raftfsm/internal/rowrules"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/internal/verdicts"
	"github.com/trellisdb/trellis/raftfsm/internal/writepause"
	"github.com/trellisdb/trellis/raftfsm/revision"
	"github.com/trellisdb/trellis/storage/entity"
)

// Writer writes entities for the command that is being applied. Its methods return a
// [command.Rejection] for an invalid write. It is not safe for concurrent use.
type Writer struct {
	tx          *txn.Tx
	finder      *lookup.Finder
	rules       *rowrules.Checker
	constraints *constraints.Checker
	verdicts    *verdicts.Checker
	pause       *writepause.Guard
	edges       *edges.Store

	// OnWrite, if not nil, is called with the policy of each write before its checks. Tests use it to
	// verify that they cover every policy.
	OnWrite func(Policy)

	commandState
	buffers
}

// commandState is the part of a Writer that belongs to one command.
type commandState struct {
	op          command.Op  // the whole operation, which may carry the evidence for a change of an account
	strict      bool        // see [command.Command.Strict]
	batch       *batch      // nil outside [Writer.InBatch]
	build       *Build      // nil unless the command changes the pending deployment
	outdated    []string    // see [Writer.MarkOutdated]
	roles       []Role      // see [Writer.NoteRoleChange]
	joinedRoles []entity.ID // see [Writer.NoteNewMember]
}

// buffers is scratch space that is reused across commands.
type buffers struct {
	spare    *Draft // draft that the next write can reuse, or nil
	revision revision.Writer
	host     host
	merger   jsontext.Merger
	plan     entity.IndexPlan
	copied   index.Set // index entries of an entity that is being removed from a copy
	former   []byte    // previous version of an entity that is being journaled
}

// batch is the state that the operations of a batch share.
type batch struct {
	cleanup edges.Quota
}

// New returns a Writer for the commands of tx.
func New(tx *txn.Tx, finder *lookup.Finder, rules *rowrules.Checker, constraints *constraints.Checker, verdicts *verdicts.Checker, pause *writepause.Guard) *Writer {
	w := &Writer{tx: tx, finder: finder, rules: rules, constraints: constraints, verdicts: verdicts, pause: pause}
	w.edges = edges.New(tx, finder, pause, w)
	w.merger.Bounded = true
	return w
}

// Edges returns the store of edges that keeps its flags in the records of w.
func (w *Writer) Edges() *edges.Store { return w.edges }

// Begin starts a command, and discards the state of the previous one.
func (w *Writer) Begin(cmd *command.Command) {
	w.commandState = commandState{op: cmd.Op, strict: cmd.Strict}
}

// Revert discards the state that refers to the command's writes, after those have been reverted.
func (w *Writer) Revert() {
	w.build = nil
	w.outdated = nil
	w.roles = nil
	w.joinedRoles = nil
	w.constraints.ForgetTargets()
}

// EndEntry drops all references to the log entry and to the data that its commands have loaded. It
// keeps only the small buffers that the write of one entity needs.
func (w *Writer) EndEntry() {
	w.commandState = commandState{}
	w.revision = revision.Writer{}
	w.host = host{}
	w.plan = entity.IndexPlan{}
	w.copied.Reset()
	if d := w.spare; d != nil {
		d.before.Reset()
		d.after.Reset()
		*d = Draft{before: d.before, after: d.after}
	}
}

// InBatch calls run, which applies the n operations of a batch or of a mutation.
func (w *Writer) InBatch(n int, run func() error) error {
	w.batch = &batch{cleanup: edges.CleanupQuota()}
	w.verdicts.StartBatch(n)
	err := run()
	w.verdicts.EndBatch()
	w.batch = nil
	return err
}

// Draft is a write that has passed its checks, and whose work has been charged. It must be
// committed before the next write to its collection, or be dropped.
type Draft struct {
	policy     Policy
	collection *catalog.Collection
	old        *entity.Entity // stored version; nil for a new entity
	next       entity.Entity  // new version; unused in a deletion

	// before and after hold the index entries of old and next. Both may lack the entries that an
	// update does not change.
	before, after index.Set
	indexing      indexing
	constraints   constraints.Plan
	targets       targetEffects

	credentials []command.Credential // those of a new entity
	account     *stored.Writes       // changes that accompany the update of an account, or nil
	suspension  suspensionChange
}

// Size returns the size of the new version's properties, in bytes.
func (d *Draft) Size() int { return len(d.next.JSON) }

// newDraft returns a draft that reuses the buffers of the last one that was released.
func (w *Writer) newDraft(p Policy, c *catalog.Collection, old *entity.Entity) *Draft {
	if w.OnWrite != nil {
		w.OnWrite(p)
	}
	d := w.spare
	w.spare = nil
	if d == nil {
		d = new(Draft)
	}
	*d = Draft{policy: p, collection: c, old: old, before: d.before, after: d.after}
	return d
}

// release makes the buffers of a draft available to the next write.
func (w *Writer) release(d *Draft) { w.spare = d }

// result returns d if its checks have succeeded. Otherwise it releases d and returns their error.
func (w *Writer) result(d *Draft, err error) (*Draft, error) {
	if err != nil {
		w.release(d)
		return nil, err
	}
	return d, nil
}
