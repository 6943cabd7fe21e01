// Package data applies the commands that change entities, together with their index entries,
// connections, files and permissions. It also enforces everything that constrains such a change:
// row-level rules, schemas, hooks, unique keys, references, sequence numbers and teams. These parts
// share a package because they call each other.
//
// Each entity record identifies the index plan that produced its index entries, so an update can
// determine which entries to remove. Changing the index settings creates a new plan, and a
// background task migrates the entities to that plan.
package data

import (
	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/revision"
	"github.com/trellisdb/trellis/storage/entity"
)

// Tx extends [txn.Tx] with the private state that is needed to write entities.
type Tx struct {
	*txn.Tx
	*buffers

	request        entity.ID
	pauseErr       error // see [Tx.PauseError]
	caller         caller
	accounts       accountEvidence
	validation     schemaValidation
	indexing       ruleIndexing
	referenced     referenceCache
	batchUsage     batchUsage
	builder        *builder // nil unless the command changes the pending deployment
	deploying      deploying
	strict         bool // see command.Command.Strict
	noTriggers     bool // whether the command bypasses hooks and triggers
	restoring      bool // whether the current operation restores an export; see command.ImportEntities.Restore
	cascading      bool // whether the current operation is a command.Cascade
	addsCollection bool // whether the command may create a collection that counts toward a share
	// imported is the current operation if it imports entities, and otherwise nil.
	imported *command.ImportEntities
	// dropQuota limits how many more edges of deleted entities the operations of the current Batch
	// may remove in total. It is nil outside a Batch.
	dropQuota *dropQuota
	returned  *txn.Result // result of the current Batch if it returns entities, otherwise nil
}

// buffers is scratch space that is reused across commands.
type buffers struct {
	writer revision.Writer
	host   writerHost
	merger jsontext.Merger
	before index.Set // index entries of the entity being modified
	copied index.Set // index entries of an entity in the copy of a build
	drafts []draft
	stored []byte // stored record of the entity being modified
	former []byte // previous version of an entity that is being journaled
}

// NewTx returns a Tx that extends base.
func NewTx(base *txn.Tx) *Tx { return &Tx{Tx: base, buffers: new(buffers)} }

// Begin starts the transaction of a decoded command, and discards the state of the previous one.
func (tx *Tx) Begin(cmd *command.Command) {
	tx.Tx.Begin(cmd)
	*tx = Tx{
		Tx: tx.Tx, buffers: tx.buffers, request: entity.ID(cmd.Request), accounts: accountEvidence{op: cmd.Op, session: cmd.Session},
		caller: callerOf(cmd.By), validation: validationOf(cmd), strict: cmd.Strict, noTriggers: skipsTriggers(cmd.Op),
	}
	tx.merger.Bounded = true
}

// EndEntry drops all references to the log entry and to the data that its commands have loaded. It
// keeps only the small buffers that the write of one entity needs.
func (tx *Tx) EndEntry() {
	*tx = Tx{Tx: tx.Tx, buffers: tx.buffers}
	tx.writer, tx.host = revision.Writer{}, writerHost{}
	tx.before.Reset()
	tx.copied.Reset()
	if len(tx.drafts) == 1 {
		d := &tx.drafts[0]
		d.entries.Reset()
		*d = draft{entries: d.entries, modelWrites: d.modelWrites[:0]}
	} else {
		tx.drafts = nil
	}
	if max(cap(tx.stored), cap(tx.Value)) > txn.MaxBuffer {
		tx.stored, tx.Value = nil, nil
	}
}

// checkBudget stops a loop whose reads have exhausted the budget.
func checkBudget(tx *Tx) error {
	return tx.Charge(0)
}

// StartOperation must be called before each of the command's operations, including nested ones.
func (tx *Tx) StartOperation() { tx.validation.hooks.operation++ }

// Finish completes the result of the command's handler. It converts a rejection to an outcome, and
// returns any other error unchanged.
func (tx *Tx) Finish(res txn.Result, err error) (txn.Result, error) {
	if err == nil {
		recordReplaced(tx, &res)
		return res, nil
	}
	rejected, ok := command.RejectedOutcome(err)
	if !ok {
		return txn.Result{}, err
	}
	if isUnvalidated(err) {
		rejected.Unvalidated, rejected.Unhooked = tx.validation.unvalidated, tx.validation.hooks.missing
	}
	return txn.Result{Outcome: rejected}, nil
}
