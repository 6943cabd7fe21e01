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

// DetailsHead describes the current generation of an application's [Details]. Only the current and
// the previous generation exist.
type DetailsHead struct {
	Generation uint64
	Started    int64  // time at which the generation started, in Unix milliseconds
	Bytes      uint64 // size of the generation
}

// Fields encodes or decodes the header: a version byte, Generation (uvarint), Started (varint) and
// Bytes (uvarint).
func (h *DetailsHead) Fields(c *record.Codec) {
	c.Version(1)
	c.Uvarint(&h.Generation)
	c.Varint(&h.Started)
	c.Uvarint(&h.Bytes)
}

// Details holds the large parts of a command's outcome, which its record omits.
type Details struct {
	Entities [][]byte // properties of each entity; empty for an entity that was not kept
	Result   []byte   // result of a mutation
	Errors   []string // message of each skipped item
}

// Size returns the approximate size of the encoded details, in bytes. It is 0 if they are empty.
func (d *Details) Size() int {
	size := len(d.Result)
	for _, properties := range d.Entities {
		size += 1 + len(properties)
	}
	for _, message := range d.Errors {
		size += 1 + len(message)
	}
	return size
}

// Fields encodes or decodes the details: a version byte, Entities, Result and Errors. Each list and
// each string is prefixed with its length (uvarint).
func (d *Details) Fields(c *record.Codec) {
	c.Version(1)
	for i := range record.List(c, &d.Entities, 1) {
		c.Bytes(&d.Entities[i])
	}
	c.Bytes(&d.Result)
	c.TextList(&d.Errors)
}
