package tables

import (
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
)

// zeroID is the encoding of the zero [entity.ID].
var zeroID = string(make([]byte, len(entity.ID{})))

// AuditPool identifies a pool of an organization's audit events.
type AuditPool struct {
	Organization entity.ID
	Pool         entity.AuditPool
}

// PoolOf returns the pool of an audit event.
func PoolOf(e *entity.AuditEvent) AuditPool { return AuditPool{e.Organization, e.Pool} }

// Constraint identifies a unique key or a sequence of a collection.
type Constraint struct {
	Collection entity.CollectionID
	Number     uint32
}

// JobFile identifies a file of a job.
type JobFile struct {
	Job    entity.ID
	Number uint32
}

// Route is the location and identity of an application.
type Route struct {
	Partition entity.Partition
	ID        entity.ID
	Attempt   uint32 // attempt that has moved the application to Partition, or 0
}

// IsServedBy reports whether a replica of the route's partition with the given residence serves the
// application. A lagging replica of a move's target may not have a record yet.
func (r *Route) IsServedBy(residence entity.Residence) bool {
	return residence.IsActive() && residence.Activated >= r.Attempt
}

// Fields implements [record.Record].
func (r *Route) Fields(c *record.Codec) {
	c.Uint32((*uint32)(&r.Partition))
	c.Fixed(r.ID[:])
	if r.Attempt != 0 || (c.Reading() && !c.Done()) {
		c.Uvarint32(&r.Attempt)
		c.Check(r.Attempt != 0)
	}
}

// keyFields encodes or decodes the group or key that p points to, so that the encodings sort like
// the values. A string extends to the end of the stored key, so it cannot be a group.
//
// It uses a type switch instead of an interface, because a key then stays on the caller's stack.
func keyFields(c *record.Codec, p any) {
	switch p := p.(type) {
	case nil, *struct{}:
	case *string:
		c.RestText(p)
	case *entity.NodeID:
		c.RestText((*string)(p))
	case *byte:
		c.Byte(p)
	case *entity.CallState:
		c.Byte((*byte)(p))
	case *uint32:
		c.Uint32(p)
	case *entity.Partition:
		c.Uint32((*uint32)(p))
	case *entity.AppID:
		c.Uint32((*uint32)(p))
	case *entity.CollectionID:
		c.Uint32((*uint32)(p))
	case *uint64:
		c.Uint64(p)
	case *entity.Seq:
		c.Uint64((*uint64)(p))
	case *entity.ID:
		c.Fixed(p[:])
	case *entity.AddressHash:
		c.Fixed(p[:])
	case *[16]byte:
		c.Fixed(p[:])
	case *[32]byte:
		c.Fixed(p[:])
	case *entity.End:
		c.Uint32((*uint32)(&p.Collection))
		c.Uint64((*uint64)(&p.Seq))
	case *entity.SessionDevice:
		c.Fixed(p.Session[:])
		c.Uint32((*uint32)(&p.Device.Collection))
		c.Uint64((*uint64)(&p.Device.Seq))
	case *entity.CallPosition:
		c.Uint64(&p.Order)
		c.Fixed(p.ID[:])
	case *entity.UploadPosition:
		c.Uint64(&p.Expires)
		c.Fixed(p.ID[:])
	case *AuditPool:
		c.Fixed(p.Organization[:])
		c.Byte((*byte)(&p.Pool))
	case *Constraint:
		c.Uint32((*uint32)(&p.Collection))
		c.Uint32(&p.Number)
	case *JobFile:
		c.Fixed(p.Job[:])
		c.Uint32(&p.Number)
	default:
		panic("tables: a declaration uses a type that keyFields does not support")
	}
}

// valueFields encodes or decodes the value that p points to. Plain integers are varints, and any
// type without a case is encoded as it is in a key.
func valueFields(c *record.Codec, p any) {
	switch p := p.(type) {
	case record.Record:
		p.Fields(c)
	case *[]byte:
		c.Rest(p)
	case *uint32:
		c.Uvarint32(p)
	case *uint64:
		c.Uvarint(p)
	case *int64:
		c.Varint(p)
	default:
		keyFields(c, p)
	}
}
