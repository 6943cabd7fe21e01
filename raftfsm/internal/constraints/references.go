package constraints

import (
	"cmp"
	"slices"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/account/stored"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/lookup"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// maxTargetBytes is the maximum total size of the reference targets that one command reads.
const maxTargetBytes = 64 << 20

// targetCache holds the reference targets that the current command has read, so that it reads each
// of them once.
type targetCache struct {
	byID  map[entity.ID]*target
	bytes int
}

// target is the target of a reference.
type target struct {
	lookup.Located
	readable bool              // whether the caller may refer to the entity
	values   map[string][]byte // the matched properties that have been looked up, by case-folded name
}

// ForgetTarget must be called when an entity is changed or deleted.
func (k *Checker) ForgetTarget(id entity.ID) { delete(k.targets.byID, id) }

// ForgetTargets must be called when the command's writes are reverted.
func (k *Checker) ForgetTargets() { k.targets = targetCache{} }

// CheckReferences checks each reference that a write sets or changes, or whose matched properties
// it changes. old is nil for a new entity. If allowSelf is set, the entity can be its own target
// although it is not stored yet.
func (k *Checker) CheckReferences(c *catalog.Collection, old, next *entity.Entity, allowSelf bool) error {
	if len(c.Settings.Model.References) == 0 {
		return nil
	}
	for i := range c.Model().References {
		if err := k.checkReference(c, old, next, &c.Model().References[i], allowSelf); err != nil {
			return err
		}
	}
	return nil
}

func (k *Checker) checkReference(c *catalog.Collection, old, next *entity.Entity, r *model.Reference, allowSelf bool) error {
	names := append([]string{r.Property}, r.Match...)
	if r.MemberOf != "" {
		names = append(names, r.MemberOf)
	}
	values, err := k.tx.PropertyValues(next.JSON, names...)
	if err != nil {
		return err
	}
	if values[0] == nil {
		return nil
	}
	ids, wellFormed, err := k.TargetsOf(r, values[0])
	if err != nil {
		return err
	}
	if old != nil {
		var changed bool
		ids, changed, err = k.changedTargets(c, old, next, r, names[1:], ids)
		if err != nil {
			return err
		}
		if !changed {
			return nil
		}
	}
	if !wellFormed {
		return errInvalidReference(r)
	}
	for _, id := range ids {
		isSelf := id == next.ID && r.Collection == c.Name && r.MemberOf == ""
		switch {
		case isSelf && k.tx.Has(protocol.SelfReferences):
			err = k.checkSelf(r, id, values[1:], allowSelf && old == nil)
		case isSelf && allowSelf: // Protocol 13 does not check the matched properties.
		default:
			err = k.checkTarget(r, id, values[1:])
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// checkSelf is like [Checker.checkTarget] for an entity that refers to itself. The target is the
// new version, so each matched property only has to be present. If isImported is set, the entity
// need not be stored yet.
func (k *Checker) checkSelf(r *model.Reference, id entity.ID, matched [][]byte, isImported bool) error {
	isMissing := func(value []byte) bool { return value == nil }
	if i := slices.IndexFunc(matched, isMissing); i >= 0 {
		return command.RejectProperty(r.Name, fault.InvalidReference, "property %s must have a value, because the reference %s must match it", r.Match[i], r.Name)
	}
	if isImported {
		return nil
	}
	unmatched := *r
	unmatched.Match = nil
	return k.checkTarget(&unmatched, id, nil)
}

// checkTarget rejects a target of a reference that is invalid, or that a cascade will delete.
func (k *Checker) checkTarget(r *model.Reference, id entity.ID, matched [][]byte) error {
	valid, err := k.isValidTarget(r, id, matched)
	if err != nil {
		return err
	}
	if !valid {
		return errInvalidReference(r)
	}
	t := k.targets.byID[id]
	orphan, err := k.finder.IsOrphan(t.Collection, &t.Entity)
	if err != nil {
		return err
	}
	if orphan {
		return errInvalidReference(r)
	}
	return nil
}

// CheckAccessible rejects the command unless the caller may refer to a target of r.
func (k *Checker) CheckAccessible(r *model.Reference, id entity.ID) error {
	t, err := k.readTarget(r.Collection, id)
	if err != nil {
		return err
	}
	if t == nil || !t.readable {
		return errInvalidReference(r)
	}
	return nil
}

// errInvalidReference covers all causes, so that it reveals nothing about the target.
func errInvalidReference(r *model.Reference) error {
	return command.RejectProperty(r.Name, fault.InvalidReference, "property %s must be %s of a matching, accessible entity in collection %s",
		r.Name, model.ExpectedValue(&r.Reference), r.Collection)
}

// TargetsOf returns the UUIDs in the value of a reference; see [index.Targets].
func (k *Checker) TargetsOf(r *model.Reference, value []byte) (ids []entity.ID, wellFormed bool, err error) {
	ids, wellFormed, err = index.Targets(k.tx.Meter, value, r.List)
	return ids, wellFormed, txn.OverBudget(err)
}

// StoredTargets returns the UUIDs that an entity refers to with r, and the value that holds them.
func (k *Checker) StoredTargets(e *entity.Entity, r *model.Reference) (ids []entity.ID, value []byte, err error) {
	values, err := k.tx.PropertyValues(e.JSON, r.Property)
	if err != nil {
		return nil, nil, err
	}
	ids, _, err = k.TargetsOf(r, values[0])
	return ids, values[0], err
}

// changedTargets reports whether an update changes a reference or its matched properties, and
// returns those of its targets ids that must then be checked.
func (k *Checker) changedTargets(c *catalog.Collection, old, next *entity.Entity, r *model.Reference, matched []string, ids []entity.ID) (_ []entity.ID, changed bool, err error) {
	retargeted, err := k.Differ(old, next, []string{r.Property})
	if err != nil {
		return nil, false, err
	}
	if !retargeted {
		rematched, err := k.Differ(old, next, matched)
		return ids, rematched, err
	}
	if !r.List {
		return ids, true, k.checkMove(c, old, r)
	}
	// Protocol 13 charges for the comparison even if listing the targets exceeds the budget.
	added, addedErr := k.addedTargets(old, r, ids)
	rematched, matchErr := k.Differ(old, next, matched)
	if err := cmp.Or(addedErr, matchErr); err != nil {
		return nil, false, err
	}
	if !rematched {
		ids = added
	}
	if len(added) == 0 {
		return ids, true, nil
	}
	return ids, true, k.checkMove(c, old, r)
}

// addedTargets returns the elements of ids that the stored version of a list lacks.
func (k *Checker) addedTargets(old *entity.Entity, r *model.Reference, ids []entity.ID) ([]entity.ID, error) {
	former, _, err := k.StoredTargets(old, r)
	if err != nil {
		return nil, err
	}
	isFormer := make(map[entity.ID]bool, len(former))
	for _, id := range former {
		isFormer[id] = true
	}
	return slices.DeleteFunc(slices.Clone(ids), func(id entity.ID) bool { return isFormer[id] }), nil
}

// checkMove checks a caller who gives a reference a new target. If the reference cascades, the
// caller must be allowed to delete the entity, because deleting the target would.
func (k *Checker) checkMove(c *catalog.Collection, e *entity.Entity, r *model.Reference) error {
	if r.OnDelete != entity.Cascade || k.rules.IsTeamAdminOf(e.ID) {
		return nil
	}
	// Protocol 13 charges for both checks even if the first one fails.
	ruleErr := k.rules.CheckDeleteRule(c, e)
	accountErr := k.checkAccountMove(c, e, r)
	return cmp.Or(ruleErr, accountErr)
}

// checkAccountMove restricts a user who gives the cascading reference r of an account a new target.
// Deleting that target would bypass the path permission and the second factor of the account.
func (k *Checker) checkAccountMove(c *catalog.Collection, e *entity.Entity, r *model.Reference) error {
	tx := k.tx
	if c.Name != txn.Users || !tx.By.SubjectToRules || k.rules.IsUpgrading(e.ID) {
		return nil
	}
	if err := tx.ChargeFind(e.JSON, 2); err != nil {
		return err
	}
	account, err := stored.Load(tx.Batch, c.App, e)
	if err != nil {
		return err
	}
	if e.ID != tx.By.User || account.HasFactor {
		return command.RejectProperty(r.Name, fault.Unauthorized,
			"users can change the cascading reference %s only in their own account, and only if it has no second factor; use a mutation", r.Name)
	}
	return nil
}

// isValidTarget checks one target of a reference. matched holds the JSON values of the reference's
// matched properties, or that of its MemberOf property.
func (k *Checker) isValidTarget(r *model.Reference, id entity.ID, matched [][]byte) (bool, error) {
	if r.List { // The target may be cached, but comparing the matched properties takes time.
		for _, value := range matched {
			k.tx.Meter.Add(work.Of(len(value), txn.PriceFindByte))
		}
		if err := k.tx.CheckBudget(); err != nil {
			return false, err
		}
	}
	t, err := k.readTarget(r.Collection, id)
	if err != nil {
		return false, err
	}
	if t == nil || !t.readable {
		return false, nil
	}
	if r.MemberOf != "" {
		group, _ := index.Target(matched[0])
		return k.isKnownMember(id, group)
	}
	return k.hasValues(t, r.Match, matched)
}

// isKnownMember reports whether a user belongs to a group. Only members may learn who else is one.
func (k *Checker) isKnownMember(user, group entity.ID) (bool, error) {
	if k.tx.By.SubjectToRules {
		callerIsMember, err := k.isMember(k.tx.By.User, group)
		if err != nil {
			return false, err
		}
		if !callerIsMember {
			return false, nil
		}
	}
	return k.isMember(user, group)
}

func (k *Checker) isMember(user, group entity.ID) (bool, error) {
	role, err := storage.RoleIn(k.tx.Batch, k.tx.App, user, group)
	return role != "", err
}

// hasValues reports whether the named properties of a target have the given JSON values. A missing
// value matches nothing.
func (k *Checker) hasValues(t *target, names []string, values [][]byte) (bool, error) {
	for i, name := range names {
		if _, known := t.values[name]; !known {
			found, err := k.tx.PropertyValues(t.JSON, name)
			if err != nil {
				return false, err
			}
			t.values[name] = found[0]
		}
		same, err := model.Equal(k.tx.Meter, values[i], t.values[name])
		if err != nil {
			return false, txn.OverBudget(err)
		}
		if !same || values[i] == nil {
			return false, nil
		}
	}
	return true, nil
}

// readTarget returns the entity with the given ID in a collection, or nil if there is none. It does
// not use the buffer of [lookup.Finder.Find], because that holds the entity that is being updated.
func (k *Checker) readTarget(collection string, id entity.ID) (*target, error) {
	c, err := k.tx.Peek(collection)
	if err != nil {
		return nil, err
	}
	if known := k.targets.byID[id]; known != nil && known.Collection == c {
		return known, k.refreshAccess(known)
	}
	end, found, err := k.finder.Locate(id)
	if err != nil {
		return nil, err
	}
	if !found || end.Collection != c.ID {
		return nil, nil
	}
	if k.targets.bytes > maxTargetBytes {
		return nil, txn.ErrOverBudget
	}
	e, found, err := k.finder.EntityAt(c.ID, end.Seq)
	if err != nil || !found {
		return nil, err
	}
	k.targets.bytes += len(e.JSON)
	t := &target{Located: lookup.Located{Collection: c, Entity: e}, values: map[string][]byte{}}
	t.readable, err = k.mayReferTo(t)
	if err != nil {
		return nil, err
	}
	if k.targets.byID == nil {
		k.targets.byID = make(map[entity.ID]*target)
	}
	k.targets.byID[id] = t
	return t, k.tx.CheckBudget()
}

func (k *Checker) mayReferTo(t *target) (bool, error) {
	if !k.tx.By.SubjectToRules {
		return true, nil
	}
	if t.Collection.Name == txn.Groups {
		return k.isMember(k.tx.By.User, t.ID)
	}
	return k.rules.CanRead(t.Collection, &t.Entity)
}

// refreshAccess evaluates the read rule of a cached target again if it has a subquery, because an
// earlier write of the command may have changed its result.
func (k *Checker) refreshAccess(t *target) error {
	rules, err := t.Collection.Rules()
	if err != nil {
		return err
	}
	if rules == nil {
		return nil
	}
	if !rules.ReadHasSubqueries() || t.Collection.Name == txn.Groups {
		return nil
	}
	t.readable, err = k.rules.CanRead(t.Collection, &t.Entity)
	return err
}

// Differ reports whether two versions of an entity differ in any of the named properties.
func (k *Checker) Differ(old, next *entity.Entity, names []string) (bool, error) {
	if len(names) == 0 {
		return false, nil
	}
	before, err := k.tx.PropertyValues(old.JSON, names...)
	if err != nil {
		return false, err
	}
	after, err := k.tx.PropertyValues(next.JSON, names...)
	if err != nil {
		return false, err
	}
	for i := range names {
		same, err := model.Equal(k.tx.Meter, before[i], after[i])
		if err != nil {
			return true, txn.OverBudget(err)
		}
		if !same {
			return true, nil
		}
	}
	return false, nil
}
