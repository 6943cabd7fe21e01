package data

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/account/stored"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/constraints"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
)

// checkAddressOwner rejects a patch that changes a protected property of an account if the row has
// matched an address that anyone could have registered.
func (u *rowUpsert) checkAddressOwner(old *entity.Entity, patch []byte) error {
	isUnproven, err := u.matchesUnprovenAddress(old)
	if err != nil {
		return err
	}
	if !isUnproven {
		return nil
	}
	if err := u.tx.ChargeFind(patch, 2); err != nil {
		return err
	}
	for m := range jsontext.Members(patch) {
		root, _, _ := strings.Cut(m.Folded(), ".")
		if !u.collection.Model().IsProtected(root) {
			continue
		}
		current, err := u.tx.PropertyValues(old.JSON, m.Folded())
		if err != nil {
			return err
		}
		isUnchanged, err := model.Equal(u.tx.Meter, current[0], m.Value)
		if err != nil {
			return txn.OverBudget(err)
		}
		if !isUnchanged {
			return command.Reject(fault.Conflict, "cannot change the protected property %s, because user %s has not proven its email address; "+
				"have the user prove it, or check the account and import by uuid", command.Excerpt(m.Name()), old.ID)
		}
	}
	return nil
}

// matchesUnprovenAddress reports whether the key contains an email address of an account that is
// neither proven nor assigned by an administrator. A username can also be an address.
func (u *rowUpsert) matchesUnprovenAddress(e *entity.Entity) (bool, error) {
	byEmail := slices.Contains(u.Key, "email")
	byUsername := slices.Contains(u.Key, "username")
	if !constraints.HoldsAccounts(u.collection) || (!byEmail && !byUsername) {
		return false, nil
	}
	if err := u.tx.ChargeFind(e.JSON, 2); err != nil {
		return false, err
	}
	a, err := stored.Load(u.tx.Batch, u.collection.App, e)
	if err != nil {
		return false, err
	}
	isUnproven := func(name string) bool { return account.IsAddress(name) && a.Releases(name) }
	return (byEmail && isUnproven(a.Email)) || (byUsername && isUnproven(a.Username)), nil
}
