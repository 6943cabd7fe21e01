package entity

import "github.com/trellisdb/trellis/storage/record"

// Verification is the system partition's record of the comparisons of a partition's replicas.
type Verification struct {
	Partition Partition `json:"-"`
	Version   uint64    `json:"-"` // incremented on every change
	// Agreed is the latest log index at which all remaining voters had the same state.
	Agreed uint64 `json:"-"`
	// Disputed lists the replicas that have differed from another one and have not been confirmed
	// since. It includes replicas that were replaced while down, which must still save their state.
	Disputed []string `json:"-"`

	Time       int64    `json:"time" doc:"end of the last comparison, in milliseconds since the Unix epoch"`
	Index      uint64   `json:"index" doc:"log index of the last comparison"`
	Complete   bool     `json:"complete" doc:"whether every replica returned a hash"`
	NoMajority bool     `json:"noMajority" doc:"whether the replicas differ, and an operator must choose the state to keep"`
	Rejected   []string `json:"rejected,omitempty" doc:"replicas that must stop because their state differs"`
	Mismatches uint64   `json:"mismatches" doc:"number of comparisons that have found different states"`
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
