package raftfsm

import (
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/fault"
)

// together applies an operation and then its follow-up operations. A rejected follow-up writes
// nothing and is skipped. If the operations exceed the budget, however, all of them are reverted,
// because the caller expects the follow-ups to run. The same applies if a follow-up fails in a
// hooked collection or finds the call queue full, or if a change of sign-in records is rejected.
func (m *Machine) together(cmd *command.Command, op *command.Together) (result, error) {
	if !m.metered() {
		return m.runTogether(cmd, op)
	}
	switch op.First.(type) {
	case command.PurgeApplication, command.ForgetAnswers:
		return result{}, command.Reject(fault.IllegalArgument, "operation of type %T cannot be combined with other operations", op.First)
	}
	return m.atomically(func() (result, error) { return m.runTogether(cmd, op) })
}

func (m *Machine) runTogether(cmd *command.Command, op *command.Together) (result, error) {
	if m.caller.subjectToRules {
		if err := m.checkFollowUps(cmd.App, op.Then); err != nil {
			return result{}, err
		}
	}
	single := *cmd
	single.Op = op.First
	res, err := m.dispatch(&single)
	if err != nil {
		return result{}, err
	}
	if m.caller.subjectToRules {
		m.exemptFromRules(op.First, &res)
	}
	where := m.where
	m.where = nil // The first operation's result aliases this buffer, so the follow-ups must not reuse it.

	// Only the email contains an invitation's token.
	_, invites := op.First.(command.InviteToTeam)
	for _, then := range op.Then {
		single.Op = then
		checks := m.validation.hooks.checks
		_, err := m.dispatch(&single)
		f, hooked := command.RejectionCause(err), m.validation.hooks.checks > checks
		if err != nil && (f == nil || m.metered() && (invites || hooked || single.Kind() == command.KindChangeAuthRecords || f == errQueueFull.Fault)) {
			return result{}, err
		}
		if m.meter.Exceeded {
			break
		}
	}
	if m.where = where; m.meter.Exceeded {
		return result{}, errOverBudget
	}
	return res, nil
}
