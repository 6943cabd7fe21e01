package command

import "github.com/trellisdb/trellis/storage/entity"

// ResumeCluster ends the pause of a restored cluster. It has no effect if the cluster is not
// paused.
type ResumeCluster struct{}

func (ResumeCluster) kind() Kind { return KindResumeCluster }

func (o ResumeCluster) fields(*codec) Op { return o }

// MoveBlob records that the contents of an attached blob have been copied to an object, and deletes
// the blob's chunks. Repeating it has no effect.
//
// It is rejected with IllegalArgument if the object name is invalid, with EntityNotFound if the
// blob does not exist, and with Conflict if the blob is not attached, has another size or is stored
// in another object.
type MoveBlob struct {
	Blob   entity.ID
	Size   uint64 // size of the object, in bytes
	Object string
}

func (MoveBlob) kind() Kind { return KindMoveBlob }

func (o MoveBlob) fields(c *codec) Op {
	c.Fixed(o.Blob[:])
	c.Uvarint(&o.Size)
	c.Text(&o.Object)
	return o
}
