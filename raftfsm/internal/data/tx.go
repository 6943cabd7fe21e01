// Package data applies the commands that change entities, together with their connections, files,
// permissions and settings. A handler finds its targets, chooses a [write.Policy], and builds the
// result; package write runs the steps of each write. The handlers share a package because teams,
// connections, settings and imports call each other.
package data

import (
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/constraints"
	"github.com/trellisdb/trellis/raftfsm/internal/edges"
	"github.com/trellisdb/trellis/raftfsm/internal/functions"
	"github.com/trellisdb/trellis/raftfsm/internal/lookup"
	"github.com/trellisdb/trellis/raftfsm/internal/rowrules"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/internal/verdicts"
	"github.com/trellisdb/trellis/raftfsm/internal/write"
	"github.com/trellisdb/trellis/raftfsm/internal/writepause"
)

// Tx extends [txn.Tx] with the components that write entities, and with the context of one
// operation. An operation that encloses others gives them a modified copy; see [Tx.withPolicy].
type Tx struct {
	*txn.Tx

	Finder      *lookup.Finder
	Writer      *write.Writer
	rules       *rowrules.Checker
	constraints *constraints.Checker
	verdicts    *verdicts.Checker
	pause       *writepause.Guard
	edges       *edges.Store
	dispatch    func(*Tx, command.Op) (txn.Result, error)

	// policy applies to the entities that the operation writes on behalf of its proposer.
	policy write.Policy
	trial  *trial // deployment whose operations are being applied, or nil
}

// NewTx returns a Tx that extends base. dispatch must call the handler of an operation.
func NewTx(base *txn.Tx, dispatch func(*Tx, command.Op) (txn.Result, error)) *Tx {
	tx := &Tx{Tx: base, dispatch: dispatch, policy: write.Client}
	tx.Finder = lookup.New(base)
	tx.rules = rowrules.New(base, tx.Finder)
	tx.constraints = constraints.New(base, tx.Finder, tx.rules)
	tx.verdicts = verdicts.New(base, tx.constraints)
	tx.pause = writepause.New(base)
	tx.Writer = write.New(base, tx.Finder, tx.rules, tx.constraints, tx.verdicts, tx.pause)
	tx.edges = tx.Writer.Edges()
	return tx
}

// Apply is like [txn.State.Apply], but the operation inherits the context of tx.
func (tx *Tx) Apply(op command.Op) (txn.Result, error) { return tx.dispatch(tx, op) }

// withPolicy returns a Tx for operations that write under policy p.
func (tx *Tx) withPolicy(p write.Policy) *Tx {
	inner := *tx
	inner.policy = p
	return &inner
}

// Begin starts the transaction of a decoded command, and discards the state of the previous one.
func (tx *Tx) Begin(cmd *command.Command) {
	tx.Tx.Begin(cmd)
	tx.reset()
	tx.verdicts.Load(cmd)
	tx.Writer.Begin(cmd)
}

func (tx *Tx) reset() {
	tx.rules.Reset()
	tx.constraints.Reset()
	tx.verdicts.Reset()
	tx.pause.Reset()
}

// EndEntry drops all references to the log entry and to the data that its commands have loaded.
func (tx *Tx) EndEntry() {
	tx.reset()
	tx.Finder.EndEntry()
	tx.Writer.EndEntry()
	tx.ReleaseLargeValue()
}

// StartOperation must be called before each of the command's operations, including nested ones.
func (tx *Tx) StartOperation() { tx.verdicts.StartOperation() }

// Run applies the operation of a command, and then runs the steps that depend on all of its writes.
// The caller must revert the command if Run returns an error.
func (tx *Tx) Run(cmd *command.Command) (txn.Result, error) {
	if err := checkSession(tx, cmd.Session); err != nil {
		return txn.Result{}, err
	}
	res, err := tx.Tx.Apply(cmd.Op)
	if err := tx.verdicts.CheckNumbers(err); err != nil {
		return txn.Result{}, err
	}
	if err := dropLinksOfRevokedSessions(tx); err != nil {
		return txn.Result{}, err
	}
	if err := replanOutdated(tx); err != nil {
		return txn.Result{}, err
	}
	if err := tx.pause.Err(); err != nil {
		return txn.Result{}, err
	}
	if err := resolveRoleConflicts(tx, cmd); err != nil {
		return txn.Result{}, err
	}
	if err := updateBuild(tx, cmd.Op); err != nil {
		return txn.Result{}, err
	}
	if err := tx.constraints.CheckCollections(); err != nil {
		return txn.Result{}, err
	}
	return res, functions.CheckShare(tx.Tx)
}

// Finish completes the result of the command's handler. It converts a rejection to an outcome, and
// returns any other error unchanged.
func (tx *Tx) Finish(res txn.Result, err error) (txn.Result, error) {
	if err == nil {
		tx.verdicts.CopyPatched(&res)
		return res, nil
	}
	rejected, ok := command.RejectedOutcome(err)
	if !ok {
		return txn.Result{}, err
	}
	if verdicts.IsMissing(err) {
		tx.verdicts.ReportMissing(&rejected)
	}
	return txn.Result{Outcome: rejected}, nil
}
