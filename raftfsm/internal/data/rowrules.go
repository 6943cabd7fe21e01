package data

import (
	"errors"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/revision"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// users is the name of the collection that stores application users. Row-level rules identify a
// caller by an entity in this collection.
const users = "users"

// caller describes the caller of the current command. The caller's account and groups are read
// lazily when a rule needs them, at most once per command.
type caller struct {
	subjectToRules bool // whether row-level rules apply to the caller
	identity       rule.Caller
	exists         bool // whether the caller's account is known to exist
	groupsLoaded   bool // whether identity.Groups has been loaded
	// exempt lists the entities that the command has already created or updated. Later operations
	// in the same command may use them without further rule checks.
	exempt []entity.ID
	// team is the team that the current operation manages. The caller is one of its admins, so
	// row-level rules do not apply to it.
	team entity.ID
	// upgrading is the anonymous user that the current operation upgrades. An upgrade is a sign-up,
	// so the create rule applies to that user instead of the other rules.
	upgrading entity.ID
}

func callerOf(by command.Caller) caller {
	return caller{subjectToRules: by.SubjectToRules, identity: rule.Caller{User: by.User}}
}

// rulesFor returns the row-level rules that apply to the caller's access to an entity, or nil if no
// rules apply. It rejects the command if the calling user no longer exists.
func rulesFor(tx *Tx, c *catalog.Collection, id entity.ID) (*catalog.Rules, error) {
	if !tx.caller.subjectToRules || slices.Contains(tx.caller.exempt, id) {
		return nil, nil
	}
	rules, err := c.Rules()
	if err != nil || rules == nil {
		return nil, err
	}
	if !tx.caller.exists && !tx.caller.identity.User.IsZero() {
		_, found, err := callerAccount(tx)
		if err == nil && !found {
			err = command.Reject(fault.Unauthorized, "user no longer exists")
		}
		if err != nil {
			return nil, err
		}
		tx.caller.exists = true
	}
	return rules, nil
}

// callerAccount returns the collection and sequence number of the caller's account.
func callerAccount(tx *Tx) (end entity.End, found bool, err error) {
	// Read the users collection directly, because Open would discard any uncommitted state that
	// the current command has prepared for it.
	c := tx.Catalog.Cached(tx.App, users)
	if c == nil {
		if c, err = tx.Catalog.Read(tx.App, users); err != nil {
			return end, false, err
		}
	}
	if !c.Exists {
		return end, false, nil
	}
	end, found, err = locate(tx, tx.caller.identity.User)
	return end, found && end.Collection == c.ID, err
}

// readGroups loads the caller's groups. It rejects the command if the caller belongs to more than
// [rule.MaxGroups] groups.
func readGroups(tx *Tx) error {
	if tx.caller.groupsLoaded || tx.caller.identity.User.IsZero() {
		return nil
	}
	self, found, err := callerAccount(tx)
	if err != nil || !found {
		return err
	}
	// The read bypasses the meter, because released protocols fix the price of loading groups.
	anonymous, err := storage.IsAnonymous(tx.Unmetered, tx.App, tx.caller.identity.User)
	if err != nil {
		return err
	}
	tx.caller.identity.Registered = !anonymous
	if anonymous {
		tx.caller.identity.Groups = []entity.ID{entity.AnonymousGroup}
	}
	verb, known, err := tx.Catalog.Verb(tx.App, entity.VerbGroups)
	if err != nil || !known {
		return err
	}
	var ends []entity.End
	lower, upper := keys.EdgeRange(tx.Partition, tx.App, keys.Outbound, self, verb)
	scanned := tx.Batch.Scan(lower, upper, func(key, _ []byte) bool {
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
		if err := tx.Charge(0); err != nil {
			tx.caller.identity.Groups = nil
			return err
		}
		e, ok, err := entityAt(tx, nil, g.Collection, g.Seq)
		if err != nil {
			return err
		}
		if ok {
			tx.caller.identity.Groups = append(tx.caller.identity.Groups, e.ID)
		}
	}
	tx.caller.groupsLoaded = true
	return nil
}

// matchesRule reports whether an entity satisfies a rule for the current caller. A nil rule matches
// every entity.
func matchesRule(tx *Tx, r *rule.Rule, e *entity.Entity, v rule.Version) (bool, error) {
	if r == nil {
		return true, nil
	}
	if r.UsesGroups() {
		if err := readGroups(tx); err != nil {
			return false, err
		}
	}
	if r.UsesRoles() {
		if err := readRoles(tx); err != nil {
			return false, err
		}
	}
	if r.UsesCallerProperties() {
		if err := readCallerValues(tx, r); err != nil {
			return false, err
		}
	}
	tx.caller.identity.Now = tx.Time
	if len(r.Subqueries()) > 0 && tx.caller.identity.Probe == nil {
		tx.caller.identity.Probe = tx.probe
	}
	tx.batchUsage.read += len(e.JSON)
	ok, err := r.MatchesMetered(&tx.Meter, &tx.caller.identity, e, v)
	return ok, evaluationError(err)
}

// allows is like [matchesRule] for a rule of collection c, but applies [rule.Rule.DeniesOrphans].
func allows(tx *Tx, c *catalog.Collection, r *rule.Rule, e *entity.Entity, v rule.Version) (bool, error) {
	ok, err := matchesRule(tx, r, e, v)
	if !ok || err != nil || r == nil || v == rule.Written || !r.DeniesOrphans(&c.Settings) {
		return ok, err
	}
	orphan, err := isOrphan(tx, c, e)
	return !orphan && err == nil, err
}

// evaluationError converts the error of a rule or condition to a rejection. The evaluation depends
// only on the entity's JSON, so halting would stop every replica, and again after each restart.
func evaluationError(err error) error {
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

// checkRead rejects the command with a not-found error if the caller may not read a stored entity.
// Application users may always read their own account.
func checkRead(tx *Tx, c *catalog.Collection, e *entity.Entity) error {
	return checkAccess(tx, c, e, entity.RuleRead)
}

// checkReadID is like checkRead for the entity with the given ID.
func checkReadID(tx *Tx, c *catalog.Collection, id entity.ID) error {
	if !tx.caller.subjectToRules {
		return nil
	}
	e, found, err := findID(tx, c, id)
	if err != nil || !found {
		return err
	}
	return checkRead(tx, c, &e)
}

// collectionByID returns the collection with the given ID, which must exist.
func collectionByID(tx *Tx, number entity.CollectionID) (*catalog.Collection, error) {
	name, err := tx.Catalog.NameOf(tx.App, number)
	if err != nil {
		return nil, err
	}
	return Open(tx, name, nil)
}

// isHiddenIn reports whether the entity exists in the given collection but is hidden from the
// caller by the collection's read rule.
func isHiddenIn(tx *Tx, number entity.CollectionID, id entity.ID) (bool, error) {
	if !tx.caller.subjectToRules {
		return false, nil
	}
	c, err := collectionByID(tx, number)
	if err != nil {
		return false, err
	}
	e, found, err := findID(tx, c, id)
	if err != nil || !found {
		return false, err
	}
	seen, err := canRead(tx, &locatedEntity{collection: c, Entity: e})
	return !seen, err
}

// checkUpdate rejects the command unless the caller may both read and update the stored entity.
func checkUpdate(tx *Tx, c *catalog.Collection, e *entity.Entity) error {
	return checkAccess(tx, c, e, entity.RuleUpdate)
}

// checkDelete rejects the command unless the caller may both read and delete the stored entity.
func checkDelete(tx *Tx, c *catalog.Collection, e *entity.Entity) error {
	if err := checkAccess(tx, c, e, entity.RuleDelete); err != nil {
		return err
	}
	return stepWrite(tx, c, e, nil)
}

// checkAccess checks a stored entity against the read rule and then against the rule with the given
// index, such as entity.RuleUpdate.
// It also rejects changes to a collection that is being dropped, and to a team.
func checkAccess(tx *Tx, c *catalog.Collection, e *entity.Entity, which int) error {
	if which == entity.RuleRead {
		return checkRules(tx, c, e, which)
	}
	if err := checkNotDropping(c); err != nil || e.ID == tx.caller.team {
		return err
	}
	if err := checkRules(tx, c, e, which); err != nil {
		return err
	}
	return checkNotTeam(tx, c, e.ID)
}

// checkRules implements the row-level checks of [checkAccess].
func checkRules(tx *Tx, c *catalog.Collection, e *entity.Entity, which int) error {
	rules, err := rulesFor(tx, c, e.ID)
	if err != nil || rules == nil || e.ID == tx.caller.upgrading {
		return err
	}
	if c.Name != users || e.ID != tx.caller.identity.User {
		readable, err := allows(tx, c, rules.Rows[entity.RuleRead], e, rule.Stored)
		if err == nil && !readable {
			err = errNoSuchEntity(c.Name)
		}
		if err != nil {
			return err
		}
	}
	if which == entity.RuleRead {
		return nil
	}
	return checkRule(tx, c, rules, which, e, rule.Stored)
}

// checkRule rejects the command if an entity does not satisfy the selected rule. The error reveals
// that the entity exists, so checkRule must be used only for an entity that the caller may read or
// is writing.
func checkRule(tx *Tx, c *catalog.Collection, rules *catalog.Rules, which int, e *entity.Entity, v rule.Version) error {
	ok, err := allows(tx, c, rules.Rows[which], e, v)
	if err == nil && !ok {
		err = command.Reject(fault.Unauthorized, "access denied by the %q rule of collection %s", entity.RuleNames[which], c.Name)
	}
	return err
}

// canRead reports whether the caller may read an entity. A denial is reported as false rather than
// as an error, but txn.ErrOverBudget and the conflict of a subquery are still returned.
func canRead(tx *Tx, p *locatedEntity) (bool, error) {
	err := checkRead(tx, p.collection, &p.Entity)
	if f := command.RejectionCause(err); f != nil && f.Code != fault.Conflict && !txn.IsOverBudget(err) {
		return false, nil
	}
	return err == nil, err
}

// isUpsertTarget reports whether a write that may create an entity applies to the stored entity e
// instead. Such a write treats a hidden entity as missing. It then fails in the same way as for an
// unused name, so a caller who may not create the entity learns nothing.
func isUpsertTarget(tx *Tx, c *catalog.Collection, e *entity.Entity, create *command.NewEntity) (bool, error) {
	if create == nil {
		return true, nil
	}
	err := checkRead(tx, c, e)
	if isNotFound(err) {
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
// bulk command skips the entity. Property protection is the only other cause of these error codes,
// and it fails the command instead.
func isDeniedByRules(err error) bool {
	f := command.RejectionCause(err)
	return isNotFound(err) || f != nil && f.Code == fault.Unauthorized && !revision.IsProtected(err)
}

// checkFollowUps rejects a [command.Together] if the caller may not create one of the connections
// in its follow-up operations. It runs before the first operation writes anything. Endpoints that
// do not exist yet are skipped, because the first operation creates them.
func checkFollowUps(tx *Tx, then []command.Op) error {
	for _, op := range then {
		link, ok := op.(command.Connect)
		if !ok {
			continue
		}
		for _, end := range [...]struct {
			ref   *command.Ref
			check func(*Tx, *catalog.Collection, *entity.Entity) error
		}{{&link.Source, checkUpdate}, {&link.Target, checkRead}} {
			p, found, err := resolve(tx, end.ref)
			if err == nil && found {
				err = end.check(tx, p.collection, &p.Entity)
			}
			if err == nil && found && link.Verb == entity.VerbGroups {
				err = checkNotTeam(tx, p.collection, p.ID)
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
func exemptFromRules(tx *Tx, first command.Op, res *txn.Result) {
	if link, ok := first.(command.Connect); ok && !res.Created && len(link.Patch) == 0 {
		// The Connect operation neither created nor updated its target entity. The caller's write
		// access to that entity was therefore never checked, so the entity must not be exempted.
		return
	}
	if when, ok := first.(command.When); ok && when.IsCheckOnly() {
		return
	}
	for i := range res.Entities {
		tx.caller.exempt = append(tx.caller.exempt, res.Entities[i].ID)
	}
	for i := range res.Steps {
		if did := res.Steps[i].Action; did == command.Created || did == command.Changed {
			tx.caller.exempt = append(tx.caller.exempt, res.Steps[i].ID)
		}
	}
}

// checkGroupLimit rejects the command if it would put a user other than the caller into more than
// [rule.MaxGroups] groups.
func checkGroupLimit(tx *Tx, source *locatedEntity, verb verbName, to *command.Ref) error {
	if !tx.caller.subjectToRules || verb.name != entity.VerbGroups || source.ID == tx.caller.identity.User {
		return nil
	}
	n, err := storage.EdgeCount(tx.Batch, tx.App, source.end(), keys.Outbound, verb.id)
	if err != nil || n < rule.MaxGroups {
		return err
	}
	group, member, err := resolve(tx, to)
	if err == nil && member {
		_, member, err = storage.Connected(tx.Batch, tx.App, source.end(), verb.id, group.end())
	}
	if err == nil && !member {
		err = command.Reject(fault.IllegalArgument, "user already belongs to %d groups; only that user or an administrator can add more", n)
	}
	return err
}
