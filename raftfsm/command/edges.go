package command

import (
	"bytes"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
)

// MaxMany is the maximum number of entities or edges in one bulk command.
const MaxMany = 1000

// MaxManyBytes is the maximum amount of entity JSON, in bytes, that one bulk command processes. The
// first entity is always processed, and entities beyond the limit require another command. The
// limit bounds the size of the storage batch, the outcome and the deduplication record.
const MaxManyBytes = 1 << 20

// MaxMembers is the maximum number of JSON object members (key-value pairs) in a log entry that has
// more than one command. Limiting the entry's size in bytes would not bound the time to apply it,
// because each member may introduce a new property name, and registering a name is expensive.
const MaxMembers = 8192

// Members estimates the number of JSON object members in b, which is either JSON or an encoded
// command.
func Members(b []byte) int { return bytes.Count(b, []byte(`":`)) }

// Ref identifies an existing entity in a collection. If Any is set, Target.ID may refer to an
// entity in any collection of the application. Collection is then optional and names the collection
// to search first.
type Ref struct {
	Collection string
	Any        bool
	Target     Target
}

// minRef is the minimum encoded size of a Ref, in bytes.
const minRef = 1 + 1 + 16 + 1

func (r *Ref) fields(c *codec) {
	c.Text(&r.Collection)
	c.Bool(&r.Any)
	r.Target.fields(c)
}

// Connect creates an edge from Source to Target. Creating the edge does not itself modify either
// entity. If the edge already exists, it becomes the newest edge with its verb, unless Keep is set.
//
// The operation can also update or create the target, which must then belong to Rules.Collection.
// If the target exists and Patch is not empty, the target is first updated as by [UpdateEntity]. If
// Create is not nil and Target matches no entity, the target is created and Outcome.Created is set.
// The whole operation is atomic.
//
// Outcome.Entities contains the target, Outcome.Collections its collection, and Outcome.Source the
// ID of the source.
//
// In addition to the errors of UpdateEntity, the operation is rejected with IllegalArgument if the
// verb is invalid. It is rejected with ServiceResourceNotFound if the source does not exist, if the
// target does not exist and Create is nil, or if the target's ID belongs to another collection.
type Connect struct {
	Source Ref
	Verb   string // connection name; case-insensitive
	Target Ref
	Keep   bool
	Rules  Rules
	Patch  []byte
	Create *NewEntity
}

func (Connect) kind() Kind { return KindConnect }

func (o Connect) fields(c *codec) Op {
	o.Source.fields(c)
	c.Text(&o.Verb)
	o.Target.fields(c)
	c.Bool(&o.Keep)
	o.Rules.fields(c)
	c.Bytes(&o.Patch)
	c.optionalEntity(&o.Create)
	return o
}

// Disconnect removes the edges with the given verb from Source to at most [MaxMany] targets. It
// skips targets that do not exist and, if Strict is set, targets that are not connected. It is
// rejected with ServiceResourceNotFound if the source does not exist or all targets are skipped.
//
// Outcome.Entities contains the targets that were not skipped, Outcome.Collections their
// collections, and Outcome.Source the ID of the source. Outcome.Handled is the number of targets
// processed, which [MaxManyBytes] may limit.
type Disconnect struct {
	Source  Ref
	Verb    string
	Strict  bool
	Targets []Ref
}

func (Disconnect) kind() Kind { return KindDisconnect }

func (o Disconnect) fields(c *codec) Op {
	o.Source.fields(c)
	c.Text(&o.Verb)
	c.Bool(&o.Strict)
	for i := range record.List(&c.Codec, &o.Targets, minRef) {
		o.Targets[i].fields(c)
	}
	return o
}

// DropEdges cleans up after the deleted entities in Ends by removing their edges and their entries
// in feeds and outboxes. It removes at most Limit items in total, and skips entities that still
// exist. Each step of an [entity.TaskDropEdges] task applies this operation. The task's body is the
// list of entities, encoded by [AppendEnds].
type DropEdges struct {
	Ends  []entity.End
	Limit uint32
}

func (DropEdges) kind() Kind { return KindDropEdges }

func (o DropEdges) fields(c *codec) Op {
	codeEnds(&c.Codec, &o.Ends)
	c.Uvarint32(&o.Limit)
	return o
}

// DropEndedLinks examines the newest of the selected links, and removes those whose session has
// been revoked. Each step of an [entity.TaskDropEndedLinks] task applies this operation.
type DropEndedLinks struct{ Links entity.DeviceLinks }

func (DropEndedLinks) kind() Kind { return KindDropEndedLinks }

func (o DropEndedLinks) fields(c *codec) Op {
	o.Links.Fields(&c.Codec)
	return o
}

// UnlinkDevices removes some of the selected links. Each step of an [entity.TaskUnlinkDevices] task
// applies this operation.
type UnlinkDevices struct{ Links entity.DeviceLinks }

func (UnlinkDevices) kind() Kind { return KindUnlinkDevices }

func (o UnlinkDevices) fields(c *codec) Op {
	o.Links.Fields(&c.Codec)
	return o
}

// DeleteEntities deletes at most [MaxMany] entities from one collection like [DeleteEntity],
// skipping entities that no longer exist. Outcome.Entities contains their final states, in the same
// order as the IDs field. Outcome.Handled is the number of IDs processed, which may be fewer than
// requested because of [MaxManyBytes].
type DeleteEntities struct {
	Collection string
	IDs        []entity.ID
}

func (DeleteEntities) kind() Kind { return KindDeleteEntities }

func (o DeleteEntities) fields(c *codec) Op {
	c.Text(&o.Collection)
	c.ids(&o.IDs)
	return o
}

// UpdateEntities applies one patch to at most [MaxMany] entities of one collection like
// [UpdateEntity], skipping entities that no longer exist. Outcome.Entities contains the updated
// entities, in the same order as the IDs field. Outcome.Handled is the number of IDs processed,
// which may be fewer than requested because of [MaxManyBytes].
//
// If any update fails, for example with EntityTooLarge, the whole command is rejected. It is
// rejected with Duplicate if a unique value is in use or the patch would give the same unique value
// to several entities.
type UpdateEntities struct {
	Rules Rules
	IDs   []entity.ID
	Patch []byte
}

func (UpdateEntities) kind() Kind { return KindUpdateEntities }

func (o UpdateEntities) fields(c *codec) Op {
	o.Rules.fields(c)
	c.ids(&o.IDs)
	c.Bytes(&o.Patch)
	return o
}

// codeEnds encodes or decodes a list of edge endpoints. The layout is a uvarint count followed by
// the collection ID and sequence number of each endpoint, both as uvarints.
func codeEnds(c *record.Codec, ends *[]entity.End) {
	for i := range record.List(c, ends, 2) {
		(*ends)[i].Fields(c)
	}
}

// AppendEnds appends the encoding of a list of edge endpoints to dst.
func AppendEnds(dst []byte, ends []entity.End) []byte {
	c := record.Writer(dst)
	codeEnds(&c, &ends)
	return c.Written()
}

// DecodeEnds decodes the output of [AppendEnds]. It returns a Corrupt error if b is malformed.
func DecodeEnds(b []byte) (ends []entity.End, err error) {
	c := record.Reader(b)
	codeEnds(&c, &ends)
	if !c.Done() {
		return nil, corrupt("malformed endpoint list")
	}
	return ends, nil
}
