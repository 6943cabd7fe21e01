package entity

import "github.com/trellisdb/trellis/storage/record"

// WritePause holds back the writes to the data that a mutation reads, so that the mutation can
// commit. An application has at most one pause at a time.
type WritePause struct {
	Request ID // request ID of the mutation
	// Subjects holds the sorted hashes of the paused data. It is empty once the pause has ended.
	Subjects []uint32
	// From and Until are the bounds of the pause or, once it has ended, of the interval in which no
	// other pause can start. They are in milliseconds since the epoch.
	From, Until int64
}

// Fields implements [record.Record].
func (p *WritePause) Fields(c *record.Codec) {
	c.Version(1)
	c.Fixed(p.Request[:])
	c.Varint(&p.From, &p.Until)
	for i := range record.List(c, &p.Subjects, 4) {
		c.Uint32(&p.Subjects[i])
	}
}
