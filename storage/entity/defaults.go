package entity

import (
	"slices"

	"github.com/trellisdb/trellis/storage/record"
)

// CollectionDefaults holds the row-level rules and server-assigned properties that an application's
// new collections start with. The zero value specifies neither.
type CollectionDefaults struct {
	Rules  RowRules
	Stamp  string
	Except []string // names of the collections that the defaults do not apply to
}

// IsZero reports whether the defaults specify no row-level rules and no server-assigned properties.
func (f *CollectionDefaults) IsZero() bool { return f.Rules == RowRules{} && f.Stamp == "" }

// ApplyTo copies the default Rules and Stamp fields into the settings of a new collection, unless
// the collection is listed in Except.
func (f *CollectionDefaults) ApplyTo(collection string, s *Settings) {
	if slices.Contains(f.Except, collection) == s.Model.Renamed { // A rename exchanges two names.
		s.Rules, s.Stamp = f.Rules, f.Stamp
	}
}

// Fields encodes or decodes the defaults: a version byte, Rules (encoded as in [Settings]), the
// Stamp string and the Except list.
func (f *CollectionDefaults) Fields(c *record.Codec) {
	c.Version(1)
	f.Rules.Fields(c)
	c.Text(&f.Stamp)
	c.TextList(&f.Except)
}
