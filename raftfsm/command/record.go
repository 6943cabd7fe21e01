package command

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
)

const recordVersion = 1

// Record is a command's outcome as it is stored for detecting and responding to retries of the
// command. It omits everything that can be large; see [Record.Reduce]. The records of release 0.2
// omit only the entity JSON that can be read from the partition's state.
type Record struct {
	App  entity.AppID // application of the command
	Kind Kind         // kind of the command
	// Outcome is the command's outcome. The JSON of Outcome.Entities[i] is omitted if
	// Collections[i] is nonzero.
	Outcome Outcome
	// Collections has one element per entity in Outcome.Entities: the ID of the entity's
	// collection, or 0 if the record contains the whole entity.
	Collections []entity.CollectionID
}

// maxRecordedResult is the maximum size of a mutation's result in a reduced record, in bytes.
const maxRecordedResult = 1 << 10

// Reduce removes a large result of a mutation and the messages of skipped items from the record,
// and returns them. It does not modify the data that the record shares with an outcome.
func (r *Record) Reduce() (d entity.Details) {
	o := &r.Outcome
	if o.Function != nil && len(o.Function.JSON) > maxRecordedResult {
		d.Result = o.Function.JSON
		o.Function = &FunctionResult{}
	}
	o.Errors = slices.Clone(o.Errors)
	for i := range o.Errors {
		d.Errors, o.Errors[i].Message = append(d.Errors, o.Errors[i].Message), ""
	}
	return d
}

// Restore completes the outcome of a decoded record from its details, which may be empty. The
// function stored returns the entity at a position, or the zero value.
//
// An entity gets the stored properties if it still has the recorded version, and otherwise its
// copy in the details. Without either, it is [entity.Entity.Truncated].
func (r *Record) Restore(d *entity.Details, stored func(entity.End) (entity.Entity, error)) error {
	o := &r.Outcome
	if o.Function != nil && o.Function.IsTruncated() { // Otherwise, d may belong to an expired use of the key.
		o.Function.JSON = d.Result
	}
	for i := range o.Errors {
		if i < len(d.Errors) {
			o.Errors[i].Message = d.Errors[i]
		} else if o.Errors[i].Message == "" {
			o.Errors[i].Message = "an earlier attempt of the request rejected this element; its description is no longer available"
		}
	}
	for i, c := range r.Collections {
		e := &o.Entities[i]
		if c == 0 {
			continue
		}
		current, err := stored(entity.End{Collection: c, Seq: e.Seq})
		if err != nil {
			return err
		}
		switch {
		case current.ID == e.ID && current.ETag() == e.ETag():
			e.JSON = current.JSON
		case i < len(d.Entities) && len(d.Entities[i]) > 0:
			e.JSON = d.Entities[i]
		default:
			e.Truncate()
		}
	}
	return nil
}

// minRecorded is the minimum encoded size of an entity in a Record, in bytes.
const minRecorded = 1 + 1 + 18 + 5

// Fields encodes or decodes the record. Brackets mark sections that are present only if the
// corresponding flag is set.
//
//	version (1 byte) · kind (1)
//	flags (1): rejected, created, more, steps, unvalidated, stopped, throttled, function
//	application (uvarint) · [code · message]
//	entities: count (uvarint), each collection (uvarint) · size (uvarint) · record
//	item errors: count (uvarint), each index (uvarint) · code · message
//	[source (16) · collections: count (uvarint), each a string · handled (uvarint) ·
//	    for SubmitDeployment, the deployment (uvarint)]
//	[steps: count (uvarint), each action (1) · ID (16) · revision (uvarint) ·
//	    modified (varint) · sums: count (uvarint), each a string]
//	[unvalidated: count (uvarint), each collection · schema · JSON]
//	[remaining (uvarint)]
//	[optional function result · optional conflict: cause (1) · read (uvarint) ·
//	    if both are absent, the writes that lack the verdict of a hook]
//
// A reason follows the message of an error whose code is fault.Rejected. If an error names a
// property, its code has the form CODE:PROPERTY.
func (r *Record) Fields(c *record.Codec) {
	o := &r.Outcome
	rejected, more := o.Fault != nil, !o.Source.IsZero() || len(o.Collections) > 0 || o.Handled != 0 || o.Deployment != 0
	hasSteps := len(o.Steps) > 0
	unvalidated := len(o.Unvalidated) > 0
	stopped := o.Remaining > 0
	function := o.Function != nil || o.Conflict != nil || len(o.Unhooked) > 0
	c.Version(recordVersion)
	c.Byte((*byte)(&r.Kind))
	c.Flags(&rejected, &o.Created, &more, &hasSteps, &unvalidated, &stopped, &o.Throttled, &function)
	c.Uvarint32((*uint32)(&r.App))
	if rejected {
		if c.Reading() {
			o.Fault = new(fault.Error)
		}
		codeError(c, &o.Fault.Code, &o.Fault.Message, &o.Fault.Reason, &o.Fault.Property)
	}
	list := record.List(c, &o.Entities, minRecorded)
	if c.Reading() && len(list) > 0 {
		r.Collections = make([]entity.CollectionID, len(list))
	}
	for i := range list {
		c.Uvarint32((*uint32)(&r.Collections[i]))
		codeEntity(c, &list[i], r.Collections[i] == 0)
	}
	for i := range record.List(c, &o.Errors, 3) {
		e := &o.Errors[i]
		c.Count(&e.Index)
		codeError(c, &e.Code, &e.Message, &e.Reason, &e.Property)
	}
	if more {
		c.Fixed(o.Source[:])
		c.TextList(&o.Collections)
		c.Count(&o.Handled)
		if r.Kind == KindSubmitDeployment {
			c.Uvarint(&o.Deployment)
		}
	}
	if hasSteps {
		for i := range record.List(c, &o.Steps, minStep) {
			o.Steps[i].fields(c)
		}
	}
	// Outcomes with unvalidated entities are never stored, so the following list appears only in
	// records that are sent between nodes.
	if unvalidated {
		for i := range record.List(c, &o.Unvalidated, 3) {
			c.Text(&o.Unvalidated[i].Collection, &o.Unvalidated[i].Schema)
			c.Bytes(&o.Unvalidated[i].JSON)
		}
	}
	if stopped {
		c.Count(&o.Remaining)
	}
	if function {
		if result := record.Optional(c, &o.Function); result != nil {
			result.fields(c)
		}
		if conflict := record.Optional(c, &o.Conflict); conflict != nil {
			c.Byte((*byte)(&conflict.Cause))
			c.Count(&conflict.Read)
		}
		if o.Function == nil && o.Conflict == nil {
			codeUnhooked(c, &o.Unhooked)
		}
	}
}

// codeError encodes or decodes an error. Only the rejection by a hook has a reason.
func codeError(c *record.Codec, code *fault.Code, message, reason, property *string) {
	label := string(*code)
	if *property != "" {
		label += ":" + *property
	}
	c.Text(&label, message)
	if c.Reading() {
		name, path, found := strings.Cut(label, ":")
		c.Check(found == (path != ""))
		*code, *property = fault.Code(name), path
	}
	if *code == fault.Rejected {
		c.Text(reason)
	}
}

// codeEntity encodes or decodes an entity. The entity's JSON is omitted unless whole is set. A
// whole entity without JSON is [entity.Entity.Truncated].
func codeEntity(c *record.Codec, e *entity.Entity, whole bool) {
	if c.Reading() {
		var stored []byte
		c.Bytes(&stored)
		var err error
		*e, err = entity.DecodeRecord(stored)
		c.Check(err == nil && (whole || len(e.JSON) == 0))
		if !whole {
			e.JSON = nil
		} else if len(e.JSON) == 0 {
			e.Truncate()
		}
		return
	}
	stripped := *e
	if !whole || e.Truncated {
		stripped.JSON = nil
	}
	var buf [80]byte
	stored := entity.AppendRecord(buf[:0], &stripped)
	c.Bytes(&stored)
}

// AppendRecord appends the encoding of r to dst.
func AppendRecord(dst []byte, r *Record) []byte { return record.Append(dst, r) }

// DecodeRecord decodes the output of [AppendRecord]. Entity JSON in the result aliases b. It
// returns a Corrupt error if b is malformed.
func DecodeRecord(b []byte) (r Record, err error) {
	c := record.Reader(b)
	r.Fields(&c)
	if !c.Done() {
		return Record{}, corrupt("recorded outcome is malformed or has an unsupported version")
	}
	return r, nil
}
