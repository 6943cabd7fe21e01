package data

import (
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// listGuestRead updates [entity.AppModel.GuestRead] for a change of a collection's setting. The
// setting is never true before protocol 15, so earlier logs do no additional work.
func listGuestRead(tx *Tx, collection string, before, after bool) error {
	if before == after {
		return nil
	}
	a, err := tx.Finder.AppModel()
	if err != nil {
		return err
	}
	if err := tx.Charge(work.Of(1+len(a.GuestRead), priceDeclaration)); err != nil {
		return err
	}
	a.GuestRead = slices.DeleteFunc(a.GuestRead, func(name string) bool { return name == collection })
	if after {
		a.GuestRead = sortedSet(append(a.GuestRead, collection))
	}
	if len(a.GuestRead) > entity.MaxGuestRead {
		return command.Reject(fault.IllegalArgument, "at most %d collections can have the setting guestRead; "+
			"give the role guest a permission instead", entity.MaxGuestRead)
	}
	putAppModel(tx, &a)
	tx.TouchGrants()
	return nil
}
