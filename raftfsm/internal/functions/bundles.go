// Package functions applies the commands that deploy server functions, store their secrets and
// maintain their queue of calls. Package data applies hooks, triggers and the writes of functions.
package functions

import (
	"bytes"
	"cmp"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
	"github.com/trellisdb/trellis/storage/tables"
)

// Deploy applies a [command.Deploy].
func Deploy(tx *txn.Tx, op *command.Deploy) (txn.Result, error) {
	if err := tx.CheckNotPurged(tx.App); err != nil {
		return txn.Result{}, err
	}
	manifest := record.Append(nil, &op.Manifest)
	bindings, err := checkDeployment(op, len(manifest))
	budgetErr := tx.Afford(work.Of(len(manifest)+len(op.Code)+len(op.SourceMap), txn.PriceWriteByte))
	if err := cmp.Or(err, budgetErr); err != nil {
		return txn.Result{}, err
	}
	old, _, err := tables.Bundle.In(tx.App).Get(tx.Batch)
	if err != nil {
		return txn.Result{}, err
	}
	d := entity.Bundle{Number: old.Number + 1, Time: tx.Time, Live: len(op.Code) > 0, Bindings: bindings}
	if err := deploySchedules(tx, op); err != nil {
		return txn.Result{}, err
	}
	tx.ForgetDeployed()
	tables.Bundle.In(tx.App).Put(tx.Batch, d)
	if !d.Live {
		manifest = nil
		tx.Notify(entity.CallsChanged) // Wake the subscribers of functions, as wakeCalls does.
	} else if err := wakeCalls(tx); err != nil {
		return txn.Result{}, err
	}
	setOrDelete(tx, tables.Manifest.In(tx.App).Key(tx.Partition), manifest)
	setOrDelete(tx, tables.Code.In(tx.App).Key(tx.Partition), op.Code)
	setOrDelete(tx, tables.SourceMap.In(tx.App).Key(tx.Partition), op.SourceMap)
	return txn.Result{Outcome: command.Outcome{Handled: int(d.Number)}}, nil
}

func setOrDelete(tx *txn.Tx, key, value []byte) {
	if len(value) == 0 {
		tx.Batch.Delete(key)
		return
	}
	tx.Batch.Set(key, value)
}

// checkDeployment rejects an invalid deployment, and returns its hooks and triggers.
func checkDeployment(op *command.Deploy, manifestSize int) (bindings []entity.Binding, err error) {
	functions := op.Manifest.Functions
	switch {
	case len(op.Code) > entity.MaxCode || len(op.SourceMap) > entity.MaxSourceMap || manifestSize > entity.MaxManifest:
		return nil, command.Reject(fault.RequestTooLarge, "deployment must have at most %d bytes of code, %d of source map and %d of function options", entity.MaxCode, entity.MaxSourceMap, entity.MaxManifest)
	case len(functions) > entity.MaxFunctions:
		return nil, command.Reject(fault.IllegalArgument, "deployment must have at most %d functions (got %d)", entity.MaxFunctions, len(functions))
	case len(op.Code) == 0 && len(functions)+len(op.SourceMap) > 0:
		return nil, command.Reject(fault.IllegalArgument, "missing code")
	case len(op.FirstDue) != len(functions):
		return nil, command.Reject(fault.IllegalArgument, "deployment must have one cron time for each function")
	}
	for i := range functions {
		f := &functions[i]
		bound := f.Kind == entity.FunctionBefore || f.Kind == entity.FunctionAfter
		problem := ""
		migrates := f.Kind == entity.FunctionMigration
		switch {
		case f.Name == "" || len(f.Name) > entity.MaxFunctionName || op.Manifest.Function(f.Name) != f:
			problem = "must have a unique name of 1 to 128 bytes"
		case f.Kind < entity.FunctionQuery || (f.Kind > entity.FunctionAfter && !migrates):
			problem = "has an unknown kind"
		case f.Allow > entity.AllowRoles || (f.Allow != entity.AllowRoles && len(f.Roles) > 0):
			problem = "has an invalid allow option"
		case (bound || migrates) != (f.Collection != "") || len(f.Collection) > catalog.MaxName:
			problem = "must name a valid collection if and only if it is a hook or a trigger"
		case f.Cron != "" && f.Kind != entity.FunctionMutation && f.Kind != entity.FunctionAction:
			problem = "must be a mutation or an action to have a cron schedule"
		case (f.Cron != "") != (op.FirstDue[i] > 0):
			problem = "must have a first cron time if and only if it has a schedule"
		case bound && slices.ContainsFunc(bindings, func(b entity.Binding) bool { return b.Kind == f.Kind && b.Collection == f.Collection }):
			problem = "exceeds the limit of one hook and one trigger per collection"
		case bound:
			bindings = append(bindings, entity.Binding{Collection: f.Collection, Kind: f.Kind, Function: f.Name})
		}
		if problem != "" {
			return nil, command.Reject(fault.IllegalArgument, "function %q %s", command.Excerpt(f.Name), problem)
		}
	}
	return bindings, nil
}

// deploySchedules removes the calls of obsolete cron schedules and queues the first call of each
// new schedule.
func deploySchedules(tx *txn.Tx, op *command.Deploy) error {
	old, _, err := tables.Manifest.In(tx.App).Get(tx.Batch)
	if err != nil {
		return err
	}
	previous := make(map[string]int64)
	for i := range old.Functions {
		f := &old.Functions[i]
		if next := op.Manifest.Function(f.Name); f.Cron == "" || (next != nil && next.Cron == f.Cron) {
			continue
		}
		s, _, err := tables.Schedules.In(tx.App).Get(tx.Batch, f.Name)
		if err != nil {
			return err
		}
		call, err := readCall(tx, s.Call)
		if err == nil {
			err = removeCall(tx, &call)
		}
		if err != nil {
			return err
		}
		previous[f.Name] = s.Previous
		tables.Schedules.In(tx.App).Delete(tx.Batch, f.Name)
	}
	for i := range op.Manifest.Functions {
		f := &op.Manifest.Functions[i]
		if former := old.Function(f.Name); f.Cron == "" || (former != nil && former.Cron == f.Cron) {
			continue
		}
		if err := queueCron(tx, f.Name, f.Cron, previous[f.Name], op.FirstDue[i]); err != nil {
			return err
		}
	}
	return nil
}

func isNotSecretNameRune(r rune) bool {
	return r != '_' && (r < '0' || r > '9') && (r < 'a' || r > 'z') && (r < 'A' || r > 'Z')
}

// SetSecret applies a [command.SetSecret].
func SetSecret(tx *txn.Tx, op *command.SetSecret) (txn.Result, error) {
	if err := tx.CheckNotPurged(tx.App); err != nil {
		return txn.Result{}, err
	}
	if op.Name == "" || len(op.Name) > entity.MaxSecretName || strings.ContainsFunc(op.Name, isNotSecretNameRune) {
		return txn.Result{}, command.Reject(fault.IllegalArgument, "secret name %q must be 1 to %d letters, digits or underscores", command.Excerpt(op.Name), entity.MaxSecretName)
	}
	key := tables.Secrets.In(tx.App).Key(tx.Partition, op.Name)
	stored, exists, err := tx.Get(key)
	switch {
	case err != nil:
		return txn.Result{}, err
	case len(op.Sealed) > entity.MaxSealedSecret:
		return txn.Result{}, command.Reject(fault.IllegalArgument, "secret %s must be at most %d bytes long", op.Name, entity.MaxSecret)
	case len(op.Expect) > 0 && (!exists || !bytes.Equal(stored, op.Expect)):
		return txn.Result{}, command.Reject(fault.Conflict, "secret %s was modified concurrently", op.Name)
	case !exists && len(op.Sealed) == 0:
		return txn.Result{}, command.Reject(fault.EntityNotFound, "secret %s not found", op.Name)
	case !exists:
		n, err := tables.Secrets.In(tx.App).Count(tx.Batch)
		if err != nil {
			return txn.Result{}, err
		}
		if n >= entity.MaxSecrets {
			return txn.Result{}, command.Reject(fault.IllegalArgument, "application must have at most %d secrets", entity.MaxSecrets)
		}
	}
	setOrDelete(tx, key, op.Sealed)
	return txn.Result{}, nil
}
