package raftfsm

import (
	"errors"
	"slices"

	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
)

// users is the name of the collection that stores application users. Row-level rules identify a
// caller by an entity in this collection.
const users = "users"

// caller describes the caller of the current command. The caller's account and groups are read
// lazily when a rule needs them, at most once per command.
type caller struct {
	subjectToRules bool // whether row-level rules apply to the caller
	app            entity.AppID
	identity       rule.Caller
	exists         bool // whether the caller's account is known to exist
	groupsLoaded   bool // whether identity.Groups has been loaded
	// exempt lists the entities that the command has already created or updated. Later operations
	// in the same command may use them without further rule checks.
	exempt []entity.ID
	// team is the team that the current operation manages. The caller is one of its admins, so
	// row-level rules do not apply to it.
	team entity.ID
}

func callerOf(cmd *command.Command) caller {
	return caller{subjectToRules: cmd.By.SubjectToRules, app: cmd.App, identity: rule.Caller{User: cmd.By.User}}
}

// rulesFor returns the row-level rules that apply to the caller's access to an entity, or nil if no
// rules apply. It rejects the command if the calling user no longer exists.
func (m *Machine) rulesFor(c *catalog.Collection, id entity.ID) (*catalog.Rules, error) {
	if !m.caller.subjectToRules || slices.Contains(m.caller.exempt, id) {
		return nil, nil
	}
	rules, err := c.Rules()
	if err != nil || rules == nil {
		return nil, err
	}
	if !m.caller.exists && !m.caller.identity.User.IsZero() {
		_, found, err := m.callerAccount()
		if err == nil && !found {
			err = command.Reject(fault.Unauthorized, "user no longer exists")
		}
		if err != nil {
			return nil, err
		}
		m.caller.exists = true
	}
	return rules, nil
}

// callerAccount returns the collection and sequence number of the caller's account.
func (m *Machine) callerAccount() (end entity.End, found bool, err error) {
	// Read the users collection directly, because m.open would discard any uncommitted state that
	// the current command has prepared for it.
	c := m.catalog.Cached(m.caller.app, users)
	if c == nil {
		if c, err = m.catalog.Read(m.caller.app, users); err != nil {
			return end, false, err
		}
	}
	if !c.Exists {
		return end, false, nil
	}
	end, found, err = m.locate(m.caller.app, m.caller.identity.User)
	return end, found && end.Collection == c.ID, err
}

// readGroups loads the caller's groups. It rejects the command if the caller belongs to more than
// [rule.MaxGroups] groups.
func (m *Machine) readGroups() error {
	if m.caller.groupsLoaded || m.caller.identity.User.IsZero() {
		return nil
	}
	self, found, err := m.callerAccount()
	if err != nil || !found {
		return err
	}
	// The read bypasses the meter, because released protocols fix the price of loading groups.
	_, anonymous, err := m.batch.Batch.Get(nil, keys.AppendAuthRecord(nil, m.cfg.Partition, m.caller.app, entity.AnonymousRecord(m.caller.identity.User)))
	if err != nil {
		return err
	}
	if anonymous {
		m.caller.identity.Groups = []entity.ID{entity.AnonymousGroup}
	}
	verb, known, err := m.catalog.Verb(m.caller.app, entity.VerbGroups)
	if err != nil || !known {
		return err
	}
	var ends []entity.End
	lower, upper := keys.EdgeRange(m.cfg.Partition, m.caller.app, keys.Outbound, self, verb)
	scanned := m.batch.Scan(lower, upper, func(key, _ []byte) bool {
		_, _, _, _, far, ok := keys.DecodeEdge(key)
		if !ok {
			err = fault.New(fault.Corrupt, "malformed edge key %x", key)
			return false
		}
		ends = append(ends, far)
		return len(ends) <= rule.MaxGroups
	})
	switch {
	case err != nil:
		return err
	case scanned != nil:
		return scanned
	case len(ends) > rule.MaxGroups:
		return command.Reject(fault.IllegalArgument, "cannot evaluate a rule that uses groups: user belongs to more than %d groups", rule.MaxGroups)
	}
	for _, g := range ends {
		if err := m.charge(0); err != nil {
			m.caller.identity.Groups = nil
			return err
		}
		e, ok, err := m.entityAt(nil, m.caller.app, g.Collection, g.Seq)
		if err != nil {
			return err
		}
		if ok {
			m.caller.identity.Groups = append(m.caller.identity.Groups, e.ID)
		}
	}
	m.caller.groupsLoaded = true
	return nil
}

// matchesRule reports whether an entity satisfies a rule for the current caller. A nil rule matches
// every entity.
func (m *Machine) matchesRule(r *rule.Rule, e *entity.Entity, v rule.Version) (bool, error) {
	if r == nil {
		return true, nil
	}
	if r.UsesGroups() {
		if err := m.readGroups(); err != nil {
			return false, err
		}
	}
	if r.UsesRoles() {
		if err := m.readRoles(); err != nil {
			return false, err
		}
	}
	m.batchUsage.read += len(e.JSON)
	ok, err := r.MatchesMetered(&m.meter, &m.caller.identity, e, v)
	return ok, overBudget(err)
}

// checkRead rejects the command with a not-found error if the caller may not read a stored entity.
// Application users may always read their own account.
func (m *Machine) checkRead(c *catalog.Collection, e *entity.Entity) error {
	return m.checkAccess(c, e, entity.RuleRead)
}

// checkReadID is like checkRead for the entity with the given ID.
func (m *Machine) checkReadID(c *catalog.Collection, id entity.ID) error {
	if !m.caller.subjectToRules {
		return nil
	}
	e, found, err := m.findID(c, id)
	if err != nil || !found {
		return err
	}
	return m.checkRead(c, &e)
}

// collectionByID returns the collection with the given ID, which must exist.
func (m *Machine) collectionByID(number entity.CollectionID) (*catalog.Collection, error) {
	name, err := m.catalog.NameOf(m.caller.app, number)
	if err != nil {
		return nil, err
	}
	return m.open(m.caller.app, name, nil)
}

// isHiddenIn reports whether the entity exists in the given collection but is hidden from the
// caller by the collection's read rule.
func (m *Machine) isHiddenIn(number entity.CollectionID, id entity.ID) (bool, error) {
	if !m.caller.subjectToRules {
		return false, nil
	}
	c, err := m.collectionByID(number)
	if err != nil {
		return false, err
	}
	e, found, err := m.findID(c, id)
	if err != nil || !found {
		return false, err
	}
	seen, err := m.canRead(&locatedEntity{collection: c, Entity: e})
	return !seen, err
}

// checkUpdate rejects the command unless the caller may both read and update the stored entity.
func (m *Machine) checkUpdate(c *catalog.Collection, e *entity.Entity) error {
	return m.checkAccess(c, e, entity.RuleUpdate)
}

// checkDelete rejects the command unless the caller may both read and delete the stored entity.
func (m *Machine) checkDelete(c *catalog.Collection, e *entity.Entity) error {
	return m.checkAccess(c, e, entity.RuleDelete)
}

// checkAccess checks a stored entity against the read rule and then against the rule with the given
// index, such as entity.RuleUpdate.
// It also rejects changes to a collection that is being dropped, and to a team.
func (m *Machine) checkAccess(c *catalog.Collection, e *entity.Entity, which int) error {
	if which == entity.RuleRead {
		return m.checkRules(c, e, which)
	}
	if err := checkNotDropping(c); err != nil || e.ID == m.caller.team {
		return err
	}
	if err := m.checkRules(c, e, which); err != nil {
		return err
	}
	return m.checkNotTeam(c, e.ID)
}

// checkRules implements the row-level checks of [Machine.checkAccess].
func (m *Machine) checkRules(c *catalog.Collection, e *entity.Entity, which int) error {
	rules, err := m.rulesFor(c, e.ID)
	if err != nil || rules == nil {
		return err
	}
	if c.Name != users || e.ID != m.caller.identity.User {
		readable, err := m.matchesRule(rules.Rows[entity.RuleRead], e, rule.Stored)
		if err == nil && !readable {
			err = command.Reject(fault.ServiceResourceNotFound, "no such entity in collection %s", c.Name)
		}
		if err != nil {
			return err
		}
	}
	if which == entity.RuleRead {
		return nil
	}
	return m.checkRule(c, rules, which, e, rule.Stored)
}

// checkRule rejects the command if an entity does not satisfy the selected rule. The error reveals
// that the entity exists, so checkRule must be used only for an entity that the caller may read or
// is writing.
func (m *Machine) checkRule(c *catalog.Collection, rules *catalog.Rules, which int, e *entity.Entity, v rule.Version) error {
	ok, err := m.matchesRule(rules.Rows[which], e, v)
	if err == nil && !ok {
		err = command.Reject(fault.Unauthorized, "access denied by the %q rule of collection %s", entity.RuleNames[which], c.Name)
	}
	return err
}

// checkCreate adds the collection's server-assigned properties to a new entity, and rejects the
// command if the caller may not create the entity.
func (m *Machine) checkCreate(c *catalog.Collection, e *entity.Entity) error {
	if err := m.prepareNew(c, e); err != nil {
		return err
	}
	rules, err := m.rulesFor(c, e.ID)
	if err != nil || rules == nil {
		return err
	}
	if n := rules.Stamp.Len(); n > 0 {
		// Charge the work budget in advance for Stamp.Apply, which looks up each server-assigned
		// property and adds it to a copy of the entity.
		if err := m.chargeFind(e.JSON, 3*n); err != nil {
			return err
		}
	}
	if e.JSON, err = m.applyStamp(c, rules.Stamp, e.JSON); err != nil {
		return command.RejectWith(err)
	}
	if err := checkEntitySize(e.JSON); err != nil {
		return err
	}
	return m.checkRule(c, rules, entity.RuleCreate, e, rule.Written)
}

// applyStamp returns the JSON of a new entity with the server-assigned properties. A collection
// whose settings predate protocol 11 keeps the caller's spelling, as earlier releases do.
func (m *Machine) applyStamp(c *catalog.Collection, stamp *rule.Stamp, object []byte) ([]byte, error) {
	object, err := stamp.Apply(object, &m.caller.identity)
	if err == nil && c.Settings.Modeled {
		object = stamp.Respell(object)
	}
	return object, err
}

// checkNewVersion rejects an update that changes a server-assigned property or whose result
// violates the update rule.
func (m *Machine) checkNewVersion(c *catalog.Collection, old, e *entity.Entity) error {
	rules, err := m.rulesFor(c, e.ID)
	if err != nil || rules == nil {
		return err
	}
	if err := rules.Stamp.ValidateUpdate(old.JSON, e.JSON); err != nil {
		return command.RejectWith(err)
	}
	if e.ID == m.caller.team {
		return nil
	}
	return m.checkRule(c, rules, entity.RuleUpdate, e, rule.Written)
}

// canRead reports whether the caller may read an entity. A denial is reported as false rather than
// as an error, but errOverBudget is still returned.
func (m *Machine) canRead(p *locatedEntity) (bool, error) {
	err := m.checkRead(p.collection, &p.Entity)
	if command.RejectionCause(err) != nil && !isOverBudget(err) {
		return false, nil
	}
	return err == nil, err
}

// isNotFound reports whether err is a rejection for an entity that does not exist or that the
// caller may not read.
func isNotFound(err error) bool {
	f := command.RejectionCause(err)
	return f != nil && f.Code == fault.ServiceResourceNotFound
}

// isDeniedByRules reports whether err is a rejection caused by row-level rules, in which case a
// bulk command skips the entity. Property protection is the only other cause of these error codes.
func isDeniedByRules(err error) bool {
	f := command.RejectionCause(err)
	return isNotFound(err) || f != nil && f.Code == fault.Unauthorized && !errors.As(err, new(protectionError))
}

// checkFollowUps rejects a [command.Together] if the caller may not create one of the connections
// in its follow-up operations. It runs before the first operation writes anything. Endpoints that
// do not exist yet are skipped, because the first operation creates them.
func (m *Machine) checkFollowUps(app entity.AppID, then []command.Op) error {
	for _, op := range then {
		link, ok := op.(command.Connect)
		if !ok {
			continue
		}
		for _, end := range [...]struct {
			ref   *command.Ref
			check func(*catalog.Collection, *entity.Entity) error
		}{{&link.Source, m.checkUpdate}, {&link.Target, m.checkRead}} {
			p, found, err := m.resolve(app, end.ref)
			if err == nil && found {
				err = end.check(p.collection, &p.Entity)
			}
			if err == nil && found && link.Verb == entity.VerbGroups {
				err = m.checkNotTeam(p.collection, p.ID)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// exemptFromRules lets the follow-up operations of a [command.Together] use the entities that the
// first operation created or updated, because the caller was already authorized to write them.
func (m *Machine) exemptFromRules(first command.Op, res *result) {
	if link, ok := first.(command.Connect); ok && !res.Created && len(link.Patch) == 0 {
		// The Connect operation neither created nor updated its target entity. The caller's write
		// access to that entity was therefore never checked, so the entity must not be exempted.
		return
	}
	if when, ok := first.(command.When); ok && when.IsCheckOnly() {
		return
	}
	for i := range res.Entities {
		m.caller.exempt = append(m.caller.exempt, res.Entities[i].ID)
	}
	for i := range res.Steps {
		if did := res.Steps[i].Action; did == command.Created || did == command.Changed {
			m.caller.exempt = append(m.caller.exempt, res.Steps[i].ID)
		}
	}
}

// checkGroupLimit rejects the command if it would put a user other than the caller into more than
// [rule.MaxGroups] groups.
func (m *Machine) checkGroupLimit(source *locatedEntity, verb verbName, to *command.Ref) error {
	if !m.caller.subjectToRules || verb.name != entity.VerbGroups || source.ID == m.caller.identity.User {
		return nil
	}
	n, err := storage.EdgeCount(m.batch, m.caller.app, source.end(), keys.Outbound, verb.id)
	if err != nil || n < rule.MaxGroups {
		return err
	}
	group, member, err := m.resolve(m.caller.app, to)
	if err == nil && member {
		_, member, err = storage.Connected(m.batch, m.caller.app, source.end(), verb.id, group.end())
	}
	if err == nil && !member {
		err = command.Reject(fault.IllegalArgument, "user already belongs to %d groups; only that user or an administrator can add more", n)
	}
	return err
}
