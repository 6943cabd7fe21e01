// Package verdicts applies the results of schemas and hooks to the writes of a command.
//
// Neither runs in the state machine. The proposing node runs them and attaches their results to the
// command; see [command.Validated]. A write without a result is rejected, and the outcome lists the
// versions that need one, so that the node can propose the command again.
package verdicts

import (
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/constraints"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
)

// Checker holds the results that the current command carries, and collects the versions that lack
// one. It is not safe for concurrent use.
type Checker struct {
	tx          *txn.Tx
	constraints *constraints.Checker

	schemas schemaState
	hooks   hookState
	numbers numberState
	inBatch bool
}

// New returns a Checker for the commands of tx.
func New(tx *txn.Tx, constraints *constraints.Checker) *Checker {
	return &Checker{tx: tx, constraints: constraints}
}

// Reset discards the state of the previous command.
func (v *Checker) Reset() { *v = Checker{tx: v.tx, constraints: v.constraints} }

// Load indexes the results of a command, or those of its effect if it is a task step.
func (v *Checker) Load(cmd *command.Command) {
	validated := cmd.Validated
	if step, ok := cmd.Op.(command.StepTask); ok && step.Validated != nil {
		validated = step.Validated
	}
	if validated == nil {
		return
	}
	v.schemas.results = make(map[[32]byte]*command.ValidationResult, len(validated.Results))
	for i := range validated.Results {
		v.schemas.results[validated.Results[i].Sum] = &validated.Results[i]
	}
	v.hooks.verdicts = make(map[[32]byte]*command.HookVerdict, len(validated.Verdicts))
	for i := range validated.Verdicts {
		v.hooks.verdicts[validated.Verdicts[i].Sum] = &validated.Verdicts[i]
	}
}

// StartOperation must be called before each of the command's operations, including nested ones.
func (v *Checker) StartOperation() { v.hooks.operation++ }

// StartBatch must be called before the n operations of a batch, and [Checker.EndBatch] after them.
func (v *Checker) StartBatch(n int) {
	v.inBatch = true
	// Without speculation, a chain of dependent writes would need one attempt for each write. Most
	// batches have no such chain, so an attempt without validation results avoids the extra work.
	v.schemas.speculates = n > 1 && len(v.schemas.results) > 0
}

// EndBatch ends the batch that [Checker.StartBatch] has started.
func (v *Checker) EndBatch() {
	v.inBatch = false
	v.schemas.speculates = false
	v.schemas.speculated = nil
}

// IsMissing reports whether err is [ErrUnvalidated] or [ErrUnhooked].
func IsMissing(err error) bool {
	cause := command.RejectionCause(err)
	return cause == ErrUnvalidated.Fault || cause == ErrUnhooked.Fault
}

// ReportMissing adds the versions that lack a result to the outcome of a rejected command.
func (v *Checker) ReportMissing(outcome *command.Outcome) {
	outcome.Unvalidated = v.schemas.missing
	outcome.Unhooked = v.hooks.missing
}
