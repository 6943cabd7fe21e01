package verify

import (
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// namedRecord checks that a named record either expires or is listed under an existing owner.
func (c *checker) namedRecord(k []byte, name string, r *entity.NamedRecord) error {
	if r.Revision.IsZero() || (r.Owner.IsZero() && r.Expires == 0) {
		c.problem(k, "malformed named record")
	}
	if r.Owner.IsZero() {
		return nil
	}
	listed, err := tables.OwnedRecords.In(c.app).Of(r.Owner).Has(c.view, name)
	if err != nil {
		return err
	}
	_, _, exists, err := storage.Locate(c.view, c.app, r.Owner)
	return c.require(listed && exists, err, k, "record is not listed under an existing owner")
}

// ownedRecord checks that an entry in an owner's list refers to a named record of that owner.
func (c *checker) ownedRecord(k []byte, owner entity.ID, name string, _ *struct{}) error {
	r, found, err := tables.Records.In(c.app).Get(c.view, name)
	return c.require(found && r.Owner == owner, err, k, "owner lists a record that it does not have")
}
