package entity

import "github.com/trellisdb/trellis/storage/record"

// Verification is the system partition's record of the comparisons of a partition's replicas.
type Verification struct {
	Partition Partition `json:"-"`
	Version   uint64    `json:"-"` // incremented on every change
	// Agreed is the latest log index at which all remaining voters had the same state.
	Agreed uint64 `json:"-"`
	// Disputed is used only by release 0.3.
	Disputed []string `json:"-"`

	Time       int64    `json:"time" doc:"end of the last comparison, in milliseconds since the Unix epoch"`
	Index      uint64   `json:"index" doc:"log index of the last comparison"`
	Complete   bool     `json:"complete" doc:"whether every replica returned a hash"`
	NoMajority bool     `json:"noMajority" doc:"whether the replicas differ, and an operator must choose the state to keep"`
	Rejected   []string `json:"rejected,omitempty" doc:"replicas that must stop because their state differs"`
	Mismatches uint64   `json:"mismatches" doc:"number of comparisons that have found different states"`
}

// IsUnresolved reports whether the replicas differ without a majority, and no repair has chosen one
// of them since. p is the partition's current placement.
func (v Verification) IsUnresolved(p *Placement) bool {
	return v.NoMajority && v.Index >= p.Repair.Index
}

// Fields encodes or decodes the record.
func (v *Verification) Fields(c *record.Codec) {
	c.Version(1)
	c.Uvarint32((*uint32)(&v.Partition))
	c.Uvarint(&v.Version, &v.Agreed, &v.Index, &v.Mismatches)
	c.Varint(&v.Time)
	c.Flags(&v.Complete, &v.NoMajority)
	c.TextList(&v.Rejected, &v.Disputed)
}
