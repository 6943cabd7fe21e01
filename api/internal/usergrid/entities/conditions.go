package entities

import (
	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
)

// Conditions contains the preconditions for a write to one entity, along with any increments to
// apply to its numeric properties.
type Conditions struct {
	wire.Condition
	If  string // a condition in the encoding of row-level rules, or empty; it must not refer to the caller
	Add []command.Addend
}

// requireEntity reports whether the conditions can be satisfied only by an existing entity.
func (w *Conditions) requireEntity() bool { return w.Exists || len(w.Versions) > 0 || w.If != "" }

// wrap returns a command that applies op only if the conditions are satisfied. It returns an
// IllegalArgument error unless op updates or deletes a single entity.
func (w *Conditions) wrap(op command.Op) (command.Op, error) {
	when := command.When{Absent: w.Absent, Versions: w.Versions, If: w.If, Add: w.Add, Exact: len(w.Add) > 0}
	needed := w.Absent || len(w.Versions) > 0 || w.If != "" || len(w.Add) > 0
	switch o := op.(type) {
	case command.Together:
		var err error
		o.First, err = w.wrap(o.First)
		return o, err
	case command.UpdateEntity:
		if w.requireEntity() {
			o.Create = nil
		}
		if !needed && len(o.Patch) > 0 {
			return o, nil
		}
		when.Op = o
	case command.DeleteEntity:
		if !needed {
			return o, nil
		}
		when.Op = o
	default:
		return nil, fault.New(fault.IllegalArgument, "conditional request must update or delete a single entity; nothing was changed")
	}
	return when, nil
}

// validateConditional returns an error if a write has a precondition, such as If-Match, but its
// path does not identify a single entity. It does not evaluate the precondition; see
// [withCondition].
func validateConditional(c *Call) error {
	if !c.Req.Conditional() {
		return nil
	}
	hasEntityPath := len(c.Segments()) == 2 && len(c.CollectionParams()) == 0 && !c.DataOnly()
	if !hasEntityPath || !c.namesOneEntity(c.Segments()[1]) {
		return c.Req.RejectConditional()
	}
	cond, err := c.Req.Condition()
	if err != nil {
		return err
	}
	if cond.Absent && c.Req.Method() != "PUT" {
		return fault.New(fault.IllegalArgument, "If-None-Match is allowed only with PUT; nothing was changed")
	}
	return nil
}

// authorizeCondition rejects a request whose condition depends on an entity that the caller may not
// read.
func authorizeCondition(c *Call) error {
	exists, err := conditionRequiresEntity(c)
	if err != nil {
		return err
	}
	if !exists {
		return nil
	}
	return requireReadable(c)
}

// requireReadable returns a not-found error if the caller may not read the entity. Without this
// check, a caller with only write access could learn about the entity from the result of a
// condition.
func requireReadable(c *Call) error {
	if c.targetsCaller() {
		return nil
	}
	granted, err := c.Permitted(auth.Get)
	if err != nil {
		return err
	}
	if !granted {
		return NotFound()
	}
	return nil
}

// conditionRequiresEntity reports whether the request's condition requires the entity to exist,
// which rules out creating it.
func conditionRequiresEntity(c *Call) (bool, error) {
	if !c.Req.Conditional() {
		return false, nil
	}
	cond, err := c.Req.Condition()
	return (&Conditions{Condition: cond}).requireEntity(), err
}

// withCondition makes op, the request's first command, subject to the request's preconditions, if
// any.
func withCondition(c *Call, op command.Op) (command.Op, error) {
	if !c.Req.Conditional() {
		return op, nil
	}
	cond, err := c.Req.Condition()
	if err != nil {
		return nil, err
	}
	op, err = (&Conditions{Condition: cond}).wrap(op)
	if err == nil {
		c.Req.MarkConditionHandled()
	}
	return op, err
}

// checkEvaluable applies [model.Check] to the value of [Conditions.If], which may be
// empty.
func checkEvaluable(c *Call, tree string) error {
	if tree == "" {
		return nil
	}
	r, err := rule.Decode(tree)
	if err != nil {
		return err
	}
	settings, err := c.CurrentSettings()
	if err != nil {
		return err
	}
	return model.Check(model.InBatch, &ql.Query{Where: r.Root(), Exact: true}, &settings, c.Type)
}
