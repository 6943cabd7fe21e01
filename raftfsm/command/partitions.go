package command

import (
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
)

// MaxPartitions is the maximum number of application partitions.
const MaxPartitions = 1024

// AddPartitions raises the number of application partitions, and marks the new ones as pending. It
// is rejected with Conflict unless their numbers continue those of the existing partitions.
type AddPartitions struct {
	Placements []entity.Placement
	// For, if not zero, is the application to which the last partition is dedicated. The command then
	// includes a [MoveRequest], and has its outcome.
	For entity.AppID
}

func (AddPartitions) kind() Kind { return KindAddPartitions }

func (o AddPartitions) fields(c *codec) Op {
	for i := range record.List(&c.Codec, &o.Placements, 1) {
		c.Nested(func() { o.Placements[i].Fields(&c.Codec) })
	}
	c.Uvarint32((*uint32)(&o.For))
	return o
}

// OpenPartitions allows pending partitions to receive new applications.
type OpenPartitions struct{ Partitions []entity.Partition }

func (OpenPartitions) kind() Kind { return KindOpenPartitions }

func (o OpenPartitions) fields(c *codec) Op {
	for i := range record.List(&c.Codec, &o.Partitions, 1) {
		c.Uvarint32((*uint32)(&o.Partitions[i]))
	}
	return o
}
