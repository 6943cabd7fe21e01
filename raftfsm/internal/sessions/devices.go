package sessions

import (
	"bytes"
	"slices"

	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// A link to a device ends when its record in [tables.SessionDevices] is deleted. These functions do
// not check the protocol, because a command of any protocol can follow one that has stored such a
// record. They cost nothing if there is none.

// maxSingleDeletions is the number of records above which they are deleted as a range.
const maxSingleDeletions = 64

// endLinks ends the links to devices that one session has created, or may have created.
func endLinks(tx *txn.Tx, user, session entity.ID) error {
	for _, id := range []entity.ID{session, entity.ImportedSession} {
		lower, upper := linkRange(tx, user, id)
		if err := endLinksIn(tx, user, lower, upper); err != nil {
			return err
		}
	}
	return nil
}

// endOtherLinks ends the links to devices that all other sessions of a user have created, including
// sessions that have expired.
func endOtherLinks(tx *txn.Tx, user, kept entity.ID) error {
	lower, upper := tables.SessionDevices.In(tx.App).Of(user).Range(tx.Partition)
	keptLower, keptUpper := linkRange(tx, user, kept)
	if err := endLinksIn(tx, user, lower, keptLower); err != nil {
		return err
	}
	return endLinksIn(tx, user, keptUpper, upper)
}

func linkRange(tx *txn.Tx, user, session entity.ID) (lower, upper []byte) {
	prefix, _ := tables.SessionDevices.In(tx.App).Of(user).Range(tx.Partition)
	lower = append(bytes.Clone(prefix), session[:]...)
	return lower, keys.Successor(lower)
}

func endLinksIn(tx *txn.Tx, user entity.ID, lower, upper []byte) error {
	var found [][]byte
	err := tx.Unmetered.Scan(lower, upper, func(key, _ []byte) bool {
		found = append(found, bytes.Clone(key))
		return len(found) <= maxSingleDeletions
	})
	if err != nil {
		return err
	}
	if len(found) == 0 {
		return nil
	}
	if !slices.Contains(tx.Unlinked, user) {
		tx.Unlinked = append(tx.Unlinked, user)
	}
	if len(found) > maxSingleDeletions {
		tx.Batch.DeleteRange(lower, upper)
		return nil
	}
	for _, key := range found {
		tx.Batch.Delete(key)
	}
	return nil
}
