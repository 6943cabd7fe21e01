package verify

import (
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// journal checks the header of a change journal.
func (c *checker) journal(k []byte, app entity.AppID, id entity.CollectionID, _ *entity.Journal) error {
	_, ok, err := storage.ReadCounters(c.view, app, id)
	if err != nil {
		return err
	}
	if !ok && !c.isIncoming(app) {
		c.problem(k, "journal belongs to collection %d of application %d, which does not exist", id, app)
	}
	return nil
}

// change checks one journal entry.
func (c *checker) change(k, v []byte) error {
	id, at, ok := keys.DecodeChange(k)
	if !ok {
		c.problem(k, "malformed journal entry key")
		return nil
	}
	head, ok, err := tables.Journals.Of(c.app).Get(c.view, id)
	switch {
	case err != nil:
		return err
	case !ok:
		c.problem(k, "journal entry belongs to collection %d, which has no journal", id)
		return nil
	case at.Index < head.Floor:
		c.problem(k, "journal entry at index %d precedes the journal's floor %d", at.Index, head.Floor)
	case at.Index > c.report.Applied+c.residences[c.app].Offset:
		c.problem(k, "journal entry at index %d is beyond the applied index %d", at.Index, c.report.Applied+c.residences[c.app].Offset)
	}
	r, err := entity.DecodeJournalEntry(v)
	if err == nil && len(r.Former) > 0 {
		var former entity.Entity
		if former, err = entity.DecodeRecord(r.Former); err == nil && former.Seq != r.Seq {
			c.problem(k, "journal entry is for entity %d, but its previous version is entity %d", r.Seq, former.Seq)
		}
	}
	if err != nil {
		c.problem(k, "%v", err)
	}
	return nil
}
