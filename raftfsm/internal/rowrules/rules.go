package rowrules

import (
	"errors"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/lookup"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/revision"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// CheckRead rejects the command with [lookup.ErrNoSuchEntity] if the caller may not read a stored
// entity. Application users may always read their own account.
func (r *Checker) CheckRead(c *catalog.Collection, e *entity.Entity) error {
	return r.checkStored(c, e, entity.RuleRead)
}

// CanRead is like [Checker.CheckRead], but reports a denial as false. It still returns
// [txn.ErrOverBudget] and the conflict of a subquery as errors.
func (r *Checker) CanRead(c *catalog.Collection, e *entity.Entity) (bool, error) {
	err := r.CheckRead(c, e)
	cause := command.RejectionCause(err)
	if cause != nil && cause.Code != fault.Conflict && !txn.IsOverBudget(err) {
		return false, nil
	}
	return err == nil, err
}

// CheckUpdate rejects the command unless the caller may both read and update a stored entity. It
// also rejects changes to a collection that is being dropped, and a user's changes to a team.
func (r *Checker) CheckUpdate(c *catalog.Collection, e *entity.Entity) error {
	return r.checkChange(c, e, entity.RuleUpdate)
}

// CheckDelete is like [Checker.CheckUpdate] for a deletion.
func (r *Checker) CheckDelete(c *catalog.Collection, e *entity.Entity) error {
	return r.checkChange(c, e, entity.RuleDelete)
}

func (r *Checker) checkChange(c *catalog.Collection, e *entity.Entity, which int) error {
	if err := lookup.CheckNotDropping(c); err != nil {
		return err
	}
	if r.IsTeamAdminOf(e.ID) {
		return nil
	}
	if err := r.checkStored(c, e, which); err != nil {
		return err
	}
	return r.CheckNotTeam(c, e.ID)
}

// IsTeamAdminOf reports whether id is the team that was passed to [Checker.AdmitTeamAdmin].
func (r *Checker) IsTeamAdminOf(id entity.ID) bool { return id == r.caller.team }

// CheckDeleteRule is like [Checker.CheckDelete], but evaluates only the read and delete rules.
func (r *Checker) CheckDeleteRule(c *catalog.Collection, e *entity.Entity) error {
	return r.checkStored(c, e, entity.RuleDelete)
}

// AllowsErasure reports whether a stored entity satisfies the read, update and delete rules for a
// deleted user who still has links to groups. A rule that cannot be evaluated denies access, as
// does one that reads the user's properties or team roles.
func (r *Checker) AllowsErasure(user entity.End, id entity.ID, c *catalog.Collection, e *entity.Entity) (bool, error) {
	rules, err := c.Rules()
	if err != nil {
		return false, err
	}
	if rules == nil {
		return true, nil
	}
	original := r.caller
	defer func() { r.caller = original }()
	r.caller = caller{identity: rule.Caller{User: id}, deleted: &user}
	for _, which := range []int{entity.RuleRead, entity.RuleUpdate, entity.RuleDelete} {
		allowed, err := r.allows(c, rules.Rows[which], e, rule.Stored)
		if command.RejectionCause(err) != nil && !txn.IsOverBudget(err) {
			return false, nil
		}
		if err != nil || !allowed {
			return false, err
		}
	}
	return true, nil
}

// CheckNotTeam rejects a user's command that joins, changes or deletes a team as if it were an
// ordinary group. The read is not metered, because released protocols fix the price of such
// commands.
func (r *Checker) CheckNotTeam(c *catalog.Collection, id entity.ID) error {
	if !r.tx.By.SubjectToRules || c.Name != txn.Groups {
		return nil
	}
	_, isTeam, err := tables.Teams.In(c.App).Get(r.tx.Unmetered, id)
	if err != nil {
		return err
	}
	if isTeam {
		return command.Reject(fault.Unauthorized, "users can manage a team only through /_teams and join it only by invitation")
	}
	return nil
}

// CheckWritten rejects the command unless a new version of an entity satisfies a rule, which is
// [entity.RuleCreate] or [entity.RuleUpdate].
func (r *Checker) CheckWritten(c *catalog.Collection, e *entity.Entity, which int) error {
	rules, err := r.rulesFor(c, e.ID)
	if err != nil {
		return err
	}
	if rules == nil {
		return nil
	}
	if which == entity.RuleUpdate && r.IsTeamAdminOf(e.ID) {
		return nil
	}
	return r.checkRule(c, rules, which, e, rule.Written)
}

// Stamp returns the stamp that applies to the caller's write of an entity, or nil.
func (r *Checker) Stamp(c *catalog.Collection, id entity.ID) (*rule.Stamp, error) {
	rules, err := r.rulesFor(c, id)
	if err != nil {
		return nil, err
	}
	if rules == nil {
		return nil, nil
	}
	return rules.Stamp, nil
}

// IsDenial reports whether err is a rejection by row-level rules, in which case a bulk command
// skips the entity. Property protection is the only other cause of these error codes, and it fails
// the command instead.
func IsDenial(err error) bool {
	if lookup.IsNotFound(err) {
		return true
	}
	cause := command.RejectionCause(err)
	return cause != nil && cause.Code == fault.Unauthorized && !revision.IsProtected(err)
}

// rulesFor returns the rules that apply to the caller's access to an entity, or nil if none apply.
func (r *Checker) rulesFor(c *catalog.Collection, id entity.ID) (*catalog.Rules, error) {
	if !r.tx.By.SubjectToRules || r.tx.By.BypassRules || slices.Contains(r.caller.exempt, id) {
		return nil, nil
	}
	rules, err := c.Rules()
	if err != nil {
		return nil, err
	}
	if rules == nil {
		return nil, nil
	}
	if err := r.checkCallerExists(); err != nil {
		return nil, err
	}
	return rules, nil
}

// checkStored checks a stored entity against the read rule, and then against the given rule. It
// treats a hidden orphan as unreadable.
func (r *Checker) checkStored(c *catalog.Collection, e *entity.Entity, which int) error {
	hidden, err := r.finder.IsHiddenOrphan(c, e)
	if err != nil {
		return err
	}
	if hidden {
		return lookup.ErrNoSuchEntity(c.Name)
	}
	rules, err := r.rulesFor(c, e.ID)
	if err != nil {
		return err
	}
	if rules == nil {
		return nil
	}
	if r.IsUpgrading(e.ID) {
		return nil
	}
	isOwnAccount := c.Name == txn.Users && e.ID == r.tx.By.User
	if !isOwnAccount {
		readable, err := r.allows(c, rules.Rows[entity.RuleRead], e, rule.Stored)
		if err != nil {
			return err
		}
		if !readable {
			return lookup.ErrNoSuchEntity(c.Name)
		}
	}
	if which == entity.RuleRead {
		return nil
	}
	return r.checkRule(c, rules, which, e, rule.Stored)
}

// checkRule rejects the command if an entity does not satisfy the selected rule. The error reveals
// that the entity exists, so the caller must be allowed to read the entity, or must be writing it.
func (r *Checker) checkRule(c *catalog.Collection, rules *catalog.Rules, which int, e *entity.Entity, v rule.Version) error {
	allowed, err := r.allows(c, rules.Rows[which], e, v)
	if err != nil {
		return err
	}
	if !allowed {
		return command.Reject(fault.Unauthorized, "access denied by the %q rule of collection %s", entity.RuleNames[which], c.Name)
	}
	return nil
}

// allows is like [Checker.matches] for a rule of collection c, but applies
// [rule.Rule.DeniesOrphans]. A nil rule allows every entity.
func (r *Checker) allows(c *catalog.Collection, condition *rule.Rule, e *entity.Entity, v rule.Version) (bool, error) {
	if condition == nil {
		return true, nil
	}
	r.ruleStart = r.tx.Meter.Used()
	if r.limitsProbes() && len(condition.Subqueries()) > 1 {
		r.probes = map[probeKey]bool{}
	}
	matches, err := r.matches(condition, e, v)
	r.probes = nil // The command may write before it evaluates the next rule.
	if err != nil {
		return false, err
	}
	if !matches {
		return false, nil
	}
	if v == rule.Written || !condition.DeniesOrphans(&c.Settings) {
		return true, nil
	}
	orphan, err := r.finder.IsOrphan(c, e)
	if err != nil {
		return false, err
	}
	return !orphan, nil
}

// matches reports whether an entity satisfies a condition for the caller. A nil condition matches
// every entity.
func (r *Checker) matches(condition *rule.Rule, e *entity.Entity, v rule.Version) (bool, error) {
	if condition == nil {
		return true, nil
	}
	if err := r.loadCaller(condition); err != nil {
		return false, err
	}
	r.tx.Volume.Read += len(e.JSON)
	matches, err := condition.MatchesMetered(r.tx.Meter, &r.caller.identity, e, v)
	return matches, EvaluationError(err)
}

// probeError carries a rejection or a storage error through the evaluation of a rule, so that
// [EvaluationError] does not mistake corrupt storage for a malformed entity.
type probeError struct{ error }

// maxRuleWork is the work after which the remaining probes of a rule are unknown for one entity. It
// is below [command.DefaultBudget], so that the command is denied like any other, instead of
// revealing the entity by exceeding its budget. It is part of the replication protocol.
const maxRuleWork = 200 * work.Millisecond

// limitsProbes reports whether probes have their own limits, in addition to the command's budget.
func (r *Checker) limitsProbes() bool { return r.tx.Has(protocol.ProbeLimits) }

// exceedsRuleWork reports whether the current rule has reached [maxRuleWork].
func (r *Checker) exceedsRuleWork() bool {
	return r.limitsProbes() && r.tx.Meter.Used()-r.ruleStart > maxRuleWork
}

// probeKey identifies a probe within the evaluation of one rule.
type probeKey struct {
	subquery *rule.Subquery
	value    entity.ID
}

// probe implements [rule.Caller.Probe]. It does not repeat a probe, because nested lists of
// references would otherwise multiply the work at each level.
func (r *Checker) probe(identity *rule.Caller, s *rule.Subquery, value entity.ID) (bool, error) {
	if r.exceedsRuleWork() {
		return false, rule.ErrProbeLimit
	}
	key := probeKey{s, value}
	if found, ok := r.probes[key]; ok {
		return found, nil
	}
	source := r.finder.RuleSource()
	if r.limitsProbes() {
		source.MaxCandidates = rule.MaxCandidates
	}
	found, err := source.FindForRule(s, identity.User, value, func(e *entity.Entity) (bool, error) {
		if r.exceedsRuleWork() {
			return false, rule.ErrProbeLimit
		}
		return r.matches(s.Inner, e, rule.Stored)
	})
	if errors.Is(err, rule.ErrProbeLimit) {
		return false, err
	}
	if fault.Is(err, fault.Conflict) {
		err = command.RejectWith(err)
	}
	if err != nil {
		return false, probeError{txn.OverBudget(err)}
	}
	if r.probes != nil {
		r.probes[key] = found
	}
	return found, nil
}

// EvaluationError converts the error of a rule or condition, which may be nil, to a rejection. The
// evaluation depends only on the entity's JSON, so halting would stop every replica, and again
// after each restart.
func EvaluationError(err error) error {
	if err == nil {
		return nil
	}
	if failed, ok := errors.AsType[probeError](err); ok {
		return failed.error
	}
	if errors.Is(err, rule.ErrUnresolved) {
		return command.RejectWith(err)
	}
	if fault.Is(err, fault.Corrupt) {
		return command.Reject(fault.IllegalArgument, "cannot evaluate a rule or condition: entity is malformed or nested too deeply")
	}
	return txn.OverBudget(err)
}
