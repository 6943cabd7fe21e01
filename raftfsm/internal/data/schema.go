package data

import (
	"bytes"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
)

// schemaValidation holds the schema validation results for the entities that the current command
// writes.
type schemaValidation struct {
	// known holds the validation results, keyed by a hash of the schema and the entity's JSON.
	known       map[[32]byte]*command.ValidationResult
	unvalidated []command.Unvalidated // entity versions encountered that have no validation result
	bytes       int                   // total size of the unvalidated versions, in bytes
	hooks       hookState

	// speculate allows writes of unvalidated versions, so that the later operations of a batch can
	// build on them. Such versions are added to speculated, and the batch must then be reverted.
	speculate  bool
	speculated map[[32]byte]bool
}

// errUnvalidated rejects a write of an entity version that has not been validated against its
// schema.
var errUnvalidated = command.Rejection{Fault: fault.Replicated(fault.Conflict, "entity was not validated against the collection's schema")}

// isUnvalidated reports whether err means that a write lacks a schema result or a hook's verdict.
func isUnvalidated(err error) bool {
	f := command.RejectionCause(err)
	return f == errUnvalidated.Fault || f == errUnhooked.Fault
}

// validationOf indexes the validation results of a command, or of its effect if it is a task step.
func validationOf(cmd *command.Command) (f schemaValidation) {
	validated := cmd.Validated
	if step, ok := cmd.Op.(command.StepTask); ok && step.Validated != nil {
		validated = step.Validated
	}
	if validated == nil {
		return f
	}
	f.known = make(map[[32]byte]*command.ValidationResult, len(validated.Results))
	for i := range validated.Results {
		f.known[validated.Results[i].Sum] = &validated.Results[i]
	}
	f.hooks.verdicts = make(map[[32]byte]*command.HookVerdict, len(validated.Verdicts))
	for i := range validated.Verdicts {
		f.hooks.verdicts[validated.Verdicts[i].Sum] = &validated.Verdicts[i]
	}
	return f
}

// checkSchema rejects the command if the entity violates its collection's schema or has not been
// validated against that schema. For the one exception, see schemaValidation.speculate.
func checkSchema(tx *Tx, c *catalog.Collection, json []byte) error {
	schema := c.Settings.Schema
	if schema == "" || tx.restoring || tx.deploying.active { // A deployment creates only empty groups.
		return nil
	}
	json, err := model.ForSchema(&tx.Meter, &c.Settings, json)
	if err != nil {
		return txn.OverBudget(err)
	}
	if err := tx.Charge(work.Of(len(schema)+len(json), txn.PriceHashByte)); err != nil {
		return err
	}
	sum := command.ValidationSum(schema, json)
	result, known := tx.validation.known[sum]
	switch {
	case known && result.Violation == "", tx.validation.speculated[sum]:
		return nil
	case known:
		return command.RejectProperty(result.Property, fault.IllegalArgument, "%s", result.Violation)
	}
	// The outcome includes a copy of the schema for each unvalidated entity, so count the schema
	// toward the outcome's size limit.
	tx.validation.bytes += len(schema) + len(json)
	if tx.validation.bytes <= command.MaxManyBytes || len(tx.validation.unvalidated) == 0 {
		tx.validation.unvalidated = append(tx.validation.unvalidated, command.Unvalidated{Collection: c.Name, Schema: schema, JSON: bytes.Clone(json)})
	}
	if !tx.validation.speculate {
		return errUnvalidated
	}
	if tx.validation.speculated == nil {
		tx.validation.speculated = map[[32]byte]bool{}
	}
	tx.validation.speculated[sum] = true
	return nil
}

// precheckSchema rejects the command if any new entity lacks a schema result or a hook's verdict,
// and reports all such entities. The check runs before any item is written, because a command must
// not be rejected after it has written some of its items.
//
// precheckSchema returns the number of items that it examined; the caller must not write any later
// items. It can examine fewer than all items only if the partial argument is true and the command
// is allowed to leave items for a later command.
func precheckSchema(tx *Tx, c *catalog.Collection, items []command.NewEntity, partial bool) (examined int, err error) {
	hook, _, err := hookOf(tx, c)
	if err != nil || c.Settings.Schema == "" && hook == "" {
		return len(items), err
	}
	defer func(limit work.Units) { tx.Meter.Limit = limit }(tx.Meter.Limit)
	numbers := &tx.validation.hooks.numbers
	numbers.prechecking = true
	defer func() { numbers.prechecking = false }()
	var unvalidated error
	for i := range items {
		if i > 0 && partial && tx.MayStop {
			// Limit this check to a quarter of the allowed work, leaving the rest for writing the
			// entities.
			tx.Meter.Limit = tx.Slice / 4
		}
		e := entity.Entity{ID: items[i].ID, JSON: items[i].JSON}
		if hook != "" {
			e.Created, e.Modified = items[i].Created, max(items[i].Created, items[i].Modified)
		}
		switch err := completeNew(tx, c, &e); {
		case isUnhooked(err) && unvalidated == nil && len(tx.validation.hooks.verdicts) > 0 && i > 0 && partial && tx.MayStop:
			numbers.reserved = nil
			return i, nil // Create the items that have verdicts, so that the verdicts of one command stay bounded.
		case isUnhooked(err) && tx.validation.hooks.full:
			return i, err
		case isUnvalidated(err):
			unvalidated = err
		case partial && tx.StopsAt(i, err):
			return i, unvalidated
		case err != nil && command.RejectionCause(err) == nil, txn.IsOverBudget(err) && !(partial && tx.MayStop):
			return 0, err
		}
	}
	return len(items), unvalidated
}
