// Package rowrules evaluates row-level rules for the caller of the command that is being applied
// (docs/design/access-control.md).
package rowrules

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/lookup"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// Checker decides what the caller, [txn.Tx.By], may do with an entity. It is not safe for
// concurrent use.
type Checker struct {
	tx     *txn.Tx
	finder *lookup.Finder
	caller caller
	// ruleStart is the work that the command had done when the evaluation of the current rule started.
	ruleStart work.Units
	// probes holds the results of the current rule's probes. It is nil unless they can repeat.
	probes map[probeKey]bool
}

// caller holds what is known about the caller. The account and the groups are read when a rule
// first needs them.
type caller struct {
	identity     rule.Caller
	exists       bool // whether the caller's account is known to exist
	groupsLoaded bool // whether identity.Groups has been loaded

	exempt    []entity.ID // see [Checker.Exempt]
	team      entity.ID   // see [Checker.AdmitTeamAdmin]
	upgrading entity.ID   // see [Checker.AsSignUp]
	deleted   *entity.End // see [Checker.AllowsErasure]
}

// New returns a Checker for the commands of tx.
func New(tx *txn.Tx, finder *lookup.Finder) *Checker { return &Checker{tx: tx, finder: finder} }

// Reset forgets what has been read about the caller, and all exemptions. Call it before each
// command, and after an operation that may have changed the caller's groups.
func (r *Checker) Reset() { r.caller = caller{identity: rule.Caller{User: r.tx.By.User}} }

// AsServer calls run with the rights of the server instead of those of the caller.
func (r *Checker) AsServer(run func() error) error {
	by, original := r.tx.By, r.caller
	hidesOrphans := r.tx.HidesOrphans
	r.tx.By = command.Unrestricted()
	r.tx.HidesOrphans = false
	r.Reset()
	err := run()
	r.tx.By, r.caller = by, original
	r.tx.HidesOrphans = hidesOrphans
	return err
}

// AsSignUp calls run, which writes the caller's new account. upgrading is the anonymous user that
// run upgrades, or zero. An upgrade is a sign-up, so only the create rule applies to that user.
func (r *Checker) AsSignUp(upgrading entity.ID, run func() error) error {
	original := r.caller
	r.caller.upgrading = upgrading
	err := run()
	r.caller = original
	return err
}

// IsUpgrading reports whether id is the user that [Checker.AsSignUp] upgrades.
func (r *Checker) IsUpgrading(id entity.ID) bool { return id == r.caller.upgrading }

// AdmitTeamAdmin records that the caller has been verified as an admin of a team. The update and
// delete rules then do not apply to the team's group.
func (r *Checker) AdmitTeamAdmin(team entity.ID) { r.caller.team = team }

// Exempt records that the command has created or updated an entity. Its later operations may use
// the entity without further checks, because the caller was authorized to write it.
func (r *Checker) Exempt(id entity.ID) { r.caller.exempt = append(r.caller.exempt, id) }

// account returns the position of the caller's account.
func (r *Checker) account() (end entity.End, found bool, err error) {
	if r.caller.deleted != nil {
		return *r.caller.deleted, true, nil
	}
	tx := r.tx
	// Opening the collection would discard the state that the command has prepared for it.
	c := tx.Catalog.Cached(tx.App, txn.Users)
	if c == nil {
		c, err = tx.Catalog.Read(tx.App, txn.Users)
		if err != nil {
			return end, false, err
		}
	}
	if !c.Exists {
		return end, false, nil
	}
	end, found, err = r.finder.Locate(tx.By.User)
	return end, found && end.Collection == c.ID, err
}

// checkCallerExists rejects the command if the calling user has been deleted.
func (r *Checker) checkCallerExists() error {
	if r.caller.exists || r.tx.By.User.IsZero() {
		return nil
	}
	_, found, err := r.account()
	if err != nil {
		return err
	}
	if !found {
		return command.Reject(fault.Unauthorized, "user no longer exists")
	}
	r.caller.exists = true
	return nil
}

// loadCaller reads the attributes of the caller that a rule uses.
func (r *Checker) loadCaller(condition *rule.Rule) error {
	identity := &r.caller.identity
	if r.caller.deleted != nil && (condition.UsesRoles() || condition.UsesCallerProperties()) {
		return command.Reject(fault.Unauthorized, "user no longer exists")
	}
	if condition.UsesGroups() {
		if err := r.loadGroups(); err != nil {
			return err
		}
	}
	if condition.UsesRoles() {
		if err := r.loadTeamRoles(); err != nil {
			return err
		}
	}
	if condition.UsesCallerProperties() {
		if err := model.LoadCallerValues(r.finder.RuleSource(), identity, condition); err != nil {
			return txn.OverBudget(err)
		}
	}
	identity.Now = r.tx.Time
	identity.Protocol13 = !r.tx.Has(protocol.RuleTimes)
	if len(condition.Subqueries()) > 0 && identity.Probe == nil {
		identity.Probe = r.probe
	}
	return nil
}

// loadGroups loads the caller's groups. It rejects the command if the caller belongs to more than
// [rule.MaxGroups] groups.
func (r *Checker) loadGroups() error {
	tx, identity := r.tx, &r.caller.identity
	if r.caller.groupsLoaded || identity.User.IsZero() {
		return nil
	}
	self, found, err := r.account()
	if err != nil || !found {
		return err
	}
	// The read bypasses the meter, because released protocols fix the price of loading groups.
	anonymous, err := storage.IsAnonymous(tx.Unmetered, tx.App, identity.User)
	if err != nil {
		return err
	}
	identity.Registered = !anonymous
	if anonymous {
		identity.Groups = []entity.ID{entity.AnonymousGroup}
	}
	verb, known, err := tx.Catalog.Verb(tx.App, entity.VerbGroups)
	if err != nil || !known {
		return err
	}
	ends, err := r.listGroups(self, verb)
	if err != nil {
		return err
	}
	for _, end := range ends {
		if err := tx.CheckBudget(); err != nil {
			identity.Groups = nil
			return err
		}
		group, found, err := r.finder.EntityAt(end.Collection, end.Seq)
		if err != nil {
			return err
		}
		if found {
			identity.Groups = append(identity.Groups, group.ID)
		}
	}
	r.caller.groupsLoaded = true
	return nil
}

// listGroups returns the positions of a user's groups.
func (r *Checker) listGroups(user entity.End, verb entity.VerbID) ([]entity.End, error) {
	var ends []entity.End
	lower, upper := keys.EdgeRange(r.tx.Partition, r.tx.App, keys.Outbound, user, verb)
	err := r.tx.Batch.While(lower, upper, func(key, _ []byte) (bool, error) {
		_, _, _, _, group, ok := keys.DecodeEdge(key)
		if !ok {
			return false, fault.New(fault.Corrupt, "malformed edge key %x", key)
		}
		ends = append(ends, group)
		return len(ends) <= rule.MaxGroups, nil
	})
	if err != nil {
		return nil, err
	}
	if len(ends) > rule.MaxGroups {
		return nil, command.Reject(fault.IllegalArgument, "cannot evaluate a rule that uses groups: user belongs to more than %d groups", rule.MaxGroups)
	}
	return ends, nil
}

func (r *Checker) loadTeamRoles() error {
	identity := &r.caller.identity
	if identity.Roles != nil || identity.User.IsZero() {
		return nil
	}
	self, found, err := r.account()
	if err != nil || !found {
		return err
	}
	roles, err := r.finder.TeamRoles(self)
	if err != nil {
		return err
	}
	identity.Roles = make(map[entity.ID]string, len(roles))
	for _, role := range roles {
		identity.Roles[role.Team] = role.Role
	}
	return nil
}
