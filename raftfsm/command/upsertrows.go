package command

import (
	"strings"

	"github.com/trellisdb/trellis/storage/record"
)

// KeyID is the only element of an [UpsertRows.Key] that matches rows by their UUID.
const KeyID = "uuid"

// UpsertRow is a row of a file that updates the entity with the same key, or else creates one. In
// both of its JSON objects, a name can be the path of a nested property; see [IsColumnPath].
type UpsertRow struct {
	// Create is the new entity. With [KeyID], its ID is also the key.
	Create NewEntity
	// CreateError, if not empty, is the reason why the row cannot create an entity.
	CreateError string
	Patch       []byte // includes the values of any other key
	Line        uint64 // line number in the file, for error messages
	Doubts      []CellDoubt
	// Lookalike, if not empty, is an object with the key in another Unicode normalization form. The
	// row cannot create an entity if one has that key. The proposer computes it, because
	// normalization depends on the Unicode version of the release.
	Lookalike []byte
}

// CellDoubt describes a cell of an [UpsertRow] whose meaning depends on the entity. If the entity
// has Value in the column, the cell is unedited and changes nothing. Otherwise, the row is rejected
// with Error, or the patch applies if Error is empty.
type CellDoubt struct {
	Column string
	Value  []byte // JSON
	Error  string
}

// ColumnModified is the column of a [CellDoubt] without an Error, whose Value is the modification
// time that the entity had when the row was exported, or null if that time was rounded. From
// protocol 15, such a row cannot overwrite a later change, and is not written if it changes
// nothing.
const ColumnModified = "modified"

// IsColumnPath reports whether the name of a column is a path, such as "address.city". A name with
// an empty segment, such as "No.", is not.
func IsColumnPath(name string) bool {
	return strings.Contains(name, ".") && !strings.Contains("."+name+".", "..")
}

// UpsertRows applies rows to one collection in order, each like an administrator's PUT. A rejected
// row does not affect the others.
//
// Outcome.Handled is the number of rows written, and Outcome.Errors reports the others. The job
// identified by Note counts created entities as Imported, and updated ones as Existing. The command
// is rejected with IllegalArgument if it has more than [MaxMany] rows, and with Conflict while the
// index of the key is being built.
type UpsertRows struct {
	Rules Rules
	// Key is [KeyID], one of Rules.Unique, or the case-folded properties of a declared unique key.
	Key []string
	// Fixed lists the case-folded properties that an update may repeat, but not change.
	Fixed []string
	Rows  []UpsertRow
	Note  JobNote
}

func (UpsertRows) kind() Kind { return KindUpsertRows }

func (o UpsertRows) fields(c *codec) Op {
	o.Rules.fields(c)
	c.TextList(&o.Key, &o.Fixed)
	o.Note.fields(c)
	for i := range record.List(&c.Codec, &o.Rows, minEntity+5) {
		row := &o.Rows[i]
		row.Create.fields(c)
		c.Text(&row.CreateError)
		c.Bytes(&row.Patch)
		c.Bytes(&row.Lookalike)
		c.Uvarint(&row.Line)
		for k := range record.List(&c.Codec, &row.Doubts, 3) {
			doubt := &row.Doubts[k]
			c.Text(&doubt.Column)
			c.Bytes(&doubt.Value)
			c.Text(&doubt.Error)
		}
	}
	return o
}

func (o UpsertRows) items() int { return len(o.Rows) }

func (o UpsertRows) only(from, to int) Op {
	o.Rows = o.Rows[from:to]
	return o
}
