package entity

import (
	"slices"

	"github.com/trellisdb/trellis/storage/record"
)

// Fields encodes or decodes the settings. Lists and strings are length-prefixed, and numbers are
// uvarints unless noted. The layout is:
//
//   - a version byte;
//   - a byte of seven flags: Declared, whether Rules and Stamp are present, HasPartialEntities,
//     whether Schema is present, whether data modeling settings are present, whether there are
//     dependents, and whether any of them is Listed;
//   - Composites, Updated (varint), Reindexed (varint) and Job (16 bytes);
//   - UpdatedBy, QueueIndex, IndexConsistency and Region;
//   - the list of unique properties, each as an ID and a name;
//   - the list of index plans, starting with the current plan;
//   - Rules and Stamp, if present;
//   - Schema, if present;
//   - the data modeling settings, if present;
//   - the list of dependents, if any, each as a name, a list of properties and, if any is Listed,
//     that flag and the list of paths.
func (s *Settings) Fields(c *record.Codec) {
	c.Version(2)
	hasRules := s.HasRules()
	schema := s.Schema != ""
	modeled := s.hasModelFields()
	hasDependents := len(s.Dependents) > 0
	hasPaths := slices.ContainsFunc(s.Dependents, func(d Dependent) bool { return d.Listed })
	c.Flags(&s.Declared, &hasRules, &s.HasPartialEntities, &schema, &modeled, &hasDependents, &hasPaths)
	c.Uvarint32(&s.Composites)
	c.Varint(&s.Updated, &s.Reindexed)
	c.Fixed(s.Job[:])
	c.Text(&s.UpdatedBy, &s.QueueIndex, &s.IndexConsistency, &s.Region)
	for i := range record.List(c, &s.Unique, 2) {
		c.Uvarint32((*uint32)(&s.Unique[i].ID))
		c.Text(&s.Unique[i].Name)
	}
	plans := append([]IndexPlan{s.Plan}, s.Older...)
	for i := range record.List(c, &plans, minPlan) {
		plans[i].fields(c)
	}
	c.Check(len(plans) > 0 && plans[0].Generation > 0)
	if c.Reading() && len(plans) > 0 {
		s.Plan, s.Older = plans[0], append(s.Older, plans[1:]...)
	}
	if hasRules {
		s.Rules.Fields(c)
		c.Text(&s.Stamp)
	}
	if schema {
		c.Text(&s.Schema)
	}
	if modeled {
		s.modelFields(c)
	}
	if hasDependents {
		for i := range record.List(c, &s.Dependents, 2) {
			c.Text(&s.Dependents[i].Collection)
			c.TextList(&s.Dependents[i].Required)
			if hasPaths {
				s.Dependents[i].pathFields(c)
			}
		}
		c.Check(len(s.Dependents) > 0)
	}
}

func (d *Dependent) pathFields(c *record.Codec) {
	c.Bool(&d.Listed)
	for i := range record.List(c, &d.Paths, 3) {
		p := &d.Paths[i]
		c.Text(&p.Path)
		c.Byte(&p.Rule)
		inElement := p.ElementDepth > 0
		c.Flags(&p.Single, &inElement)
		if inElement {
			c.Count(&p.ElementDepth)
			c.Check(p.ElementDepth > 0)
		}
		c.Check(p.Rule <= RuleDelete)
	}
}

// Fields encodes or decodes the Text and Tree fields of each rule.
func (r *RowRules) Fields(c *record.Codec) {
	for i := range r {
		c.Text(&r[i].Text, &r[i].Tree)
	}
}

// minPlan is the minimum encoded size of an index plan, in bytes.
const minPlan = 6

// fields encodes or decodes an index plan: Generation; a flags byte (None, All, has Required, has
// Constraints, OrdinaryName, MarksRepeats, GeoJSON, Words.Limited); the string lists Fields,
// Declared, Stamped and, if flagged, Required; the list of composite indexes; and, if flagged, the
// list of constraints and Words.Paths. Each composite index is its number followed by a list of
// keys, each with a property name and a direction byte.
func (p *IndexPlan) fields(c *record.Codec) {
	c.Uvarint32(&p.Generation)
	hasRequired := len(p.Required) > 0
	hasConstraints := len(p.Constraints) > 0
	c.Flags(&p.None, &p.All, &hasRequired, &hasConstraints, &p.OrdinaryName, &p.MarksRepeats, &p.GeoJSON, &p.Words.Limited)
	c.TextList(&p.Fields, &p.Declared, &p.Stamped)
	if hasRequired {
		c.TextList(&p.Required)
		c.Check(len(p.Required) > 0)
	}
	for i := range record.List(c, &p.Composites, 2) {
		composite := &p.Composites[i]
		c.Uvarint32(&composite.Number)
		for k := range record.List(c, &composite.Keys, 2) {
			key := &composite.Keys[k]
			c.Text(&key.Property)
			c.Bool(&key.Desc)
		}
	}
	if hasConstraints {
		for i := range record.List(c, &p.Constraints, 5) {
			p.Constraints[i].fields(c)
		}
		c.Check(len(p.Constraints) > 0)
	}
	if p.Words.Limited {
		c.TextList(&p.Words.Paths)
	}
}

// AppendSettings appends the encoding of s to dst.
func AppendSettings(dst []byte, s *Settings) []byte { return record.Append(dst, s) }

// DecodeSettings decodes a record written by [AppendSettings]. It returns a Corrupt error if b is
// malformed.
func DecodeSettings(b []byte) (s Settings, err error) {
	r := record.Reader(b)
	s.Fields(&r)
	if !r.Done() {
		return Settings{}, errCorrupt("settings record")
	}
	return s, nil
}
