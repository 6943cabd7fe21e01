package data

import (
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/jsontext"
)

// resetConfirmed sets an account's "confirmed" property to false if a patch changes the email
// address and does not itself set "confirmed". This must happen in the state machine, because an
// API handler cannot know which address is stored when the write is applied, for example in a batch
// or an update by query.
func resetConfirmed(tx *Tx, c *catalog.Collection, stored, patch, patched []byte) ([]byte, error) {
	accounts := users
	if c.App == entity.Management {
		accounts = command.Admins().Collection
	}
	if tx.Protocol < 10 || c.Name != accounts {
		return patched, nil
	}
	// Searching the patch for "email" is not charged to the work budget, because it is cheap
	// compared with merging the patch.
	if _, sent := jsontext.Find(patch, "email"); !sent {
		return patched, nil
	}
	for _, object := range [][]byte{stored, patch, patched} {
		if err := tx.ChargeFind(object, 2); err != nil {
			return nil, err
		}
	}
	_, explicit := jsontext.Find(patch, "confirmed")
	confirmed, _ := jsontext.Find(stored, "confirmed")
	before, _ := jsontext.Find(stored, "email")
	after, _ := jsontext.Find(patched, "email")
	if explicit || string(confirmed.Value) != "true" || len(before.Value)+len(after.Value) == 0 || equalFoldStrings(before, after) {
		return patched, nil
	}
	return merge(tx, patched, []byte(`{"confirmed":false}`))
}
