package data

import (
	"fmt"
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

// checkKeyOwner rejects a patch that changes a protected property of an account if the row has
// matched a key that any user could have claimed.
func (u *rowUpsert) checkKeyOwner(old *entity.Entity, patch []byte) error {
	doubt, err := u.doubtAboutKey(old)
	if err != nil {
		return err
	}
	if doubt == "" {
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
			return command.Reject(fault.Conflict, "cannot change the protected property %s, because %s, or check the account and import by uuid",
				command.Excerpt(m.Name()), doubt)
		}
	}
	return nil
}

// doubtAboutKey explains why the key does not identify the holder of an account, and names a
// remedy. It returns "" if the key does, or if e is not an account.
func (u *rowUpsert) doubtAboutKey(e *entity.Entity) (string, error) {
	if !constraints.HoldsAccounts(u.collection) {
		return "", nil
	}
	for _, name := range u.Key {
		isBuiltIn := slices.Contains([]string{"uuid", "username", "email"}, name)
		if !isBuiltIn && model.IsWritableInAccount(&u.collection.Settings, name) {
			return fmt.Sprintf("users can choose their %s; review its values and make it readOnly", command.Excerpt(name)), nil
		}
	}
	isUnproven, err := u.matchesUnprovenAddress(e)
	if err != nil {
		return "", err
	}
	if isUnproven {
		return fmt.Sprintf("user %s has not proven its email address; have the user prove it", e.ID), nil
	}
	return "", nil
}

// matchesUnprovenAddress reports whether the key contains an email address of an account that is
// neither proven nor assigned by an administrator. A username can also be an address.
func (u *rowUpsert) matchesUnprovenAddress(e *entity.Entity) (bool, error) {
	byEmail := slices.Contains(u.Key, "email")
	byUsername := slices.Contains(u.Key, "username")
	if !byEmail && !byUsername {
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
