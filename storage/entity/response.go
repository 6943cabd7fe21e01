package entity

import "github.com/trellisdb/trellis/storage/record"

// ResponseTable is the header of a table of responses that an application has recorded for requests
// with an idempotency key. The responses are numbered consecutively, in the order of their commands
// in the Raft log.
type ResponseTable struct {
	First uint64 // number of the oldest response
	Next  uint64 // number to assign to the next response
	Bytes uint64 // total size of the recorded responses
}

// Fields encodes or decodes the header: a version byte followed by First, Next and Bytes as
// uvarints.
func (a *ResponseTable) Fields(c *record.Codec) {
	c.Version(1)
	c.Uvarint(&a.First, &a.Next, &a.Bytes)
	c.Check(a.First <= a.Next)
}

// ResponseRef is an entry in a [ResponseTable]. It identifies the request that a recorded response
// belongs to.
type ResponseRef struct {
	Request [16]byte // idempotency key or request ID
	Time    int64    // time of the command, in Unix milliseconds
	Bytes   uint64   // size of the recorded response
}

// Fields encodes or decodes the reference: a version byte, Request (16 bytes), Time (varint) and
// Bytes (uvarint).
func (a *ResponseRef) Fields(c *record.Codec) {
	c.Version(1)
	c.Fixed(a.Request[:])
	c.Varint(&a.Time)
	c.Uvarint(&a.Bytes)
}
