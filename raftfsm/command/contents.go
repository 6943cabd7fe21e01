package command

import (
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
)

// MaxCells is the maximum number of counter buckets in an [ImportCounters] operation.
const MaxCells = 5000

// ImportData imports one chunk of an entity's file, or the whole file if it has been uploaded to
// the object store under the ID Blob. Chunk 0 creates the blob. When the last missing chunk
// arrives, the blob replaces the entity's previous blob and Metadata is stored, but the entity's
// timestamps do not change.
//
// A chunk has no effect if it already exists, if the entity already has this blob, or if the entity
// has another blob and Replace is not set. A task removes an incomplete blob after Expires.
//
// Outcome.Handled is 1 if the chunk was accepted. The result is also recorded in the job identified
// by Note. On failure, Outcome.Errors contains EntityTooLarge, IllegalArgument or one of these
// errors:
//   - ServiceResourceNotFound if the entity does not exist;
//   - EntityNotFound if the first chunk is missing or has expired;
//   - Conflict if the blob belongs to another entity or is not open for writing;
//   - TooManyRequests if the application has too many tasks to track another incomplete blob.
type ImportData struct {
	Owner  Ref
	Blob   entity.ID
	Object bool // whether the file is in the object store, in which case the command carries no chunk
	// Staged, if nonzero, is the ID of a temporary blob that held the file's chunks until they were
	// uploaded to the object store. The operation removes the temporary blob.
	Staged   entity.ID
	Size     uint64
	Chunk    uint64 // size of every chunk except the last, in bytes
	Number   uint32 // zero-based chunk number
	Bytes    []byte // contents of the chunk
	Metadata []byte // the entity's file metadata, as a JSON object
	Expires  int64  // expiration time of an incomplete blob, in milliseconds since the epoch
	Replace  bool
	Line     uint64
	Note     JobNote
}

func (ImportData) kind() Kind { return KindImportData }

func (o ImportData) fields(c *codec) Op {
	o.Owner.fields(c)
	c.Fixed(o.Blob[:])
	c.Bool(&o.Object)
	c.Fixed(o.Staged[:])
	c.Uvarint(&o.Size, &o.Chunk)
	c.Uvarint32(&o.Number)
	c.Bytes(&o.Bytes, &o.Metadata)
	c.Varint(&o.Expires)
	c.Bool(&o.Replace)
	c.Uvarint(&o.Line)
	o.Note.fields(c)
	return o
}

// FeedPart is a subset of the activities in the feed or outbox of a user or group.
type FeedPart struct {
	Owner      Ref
	List       byte // either keys.Outbox or keys.Feed
	Activities []entity.ID
	Line       uint64
}

// ImportFeeds adds activities to feeds and outboxes. Each element of Parts names one such list and
// the activities to add to it. An activity that is already in its list keeps its position. The
// command may contain at most [MaxDelivered] activities in total.
//
// Outcome.Handled is the number of the given activities that are now in their lists. Outcome.Errors
// reports IllegalArgument for an invalid list, and ServiceResourceNotFound for a missing list owner
// or activity. A missing activity does not prevent the others from being added. The results are
// also recorded in the job identified by Note.
type ImportFeeds struct {
	Parts []FeedPart
	Note  JobNote
}

func (ImportFeeds) kind() Kind { return KindImportFeeds }

func (o ImportFeeds) fields(c *codec) Op {
	o.Note.fields(c)
	for i := range record.List(&c.Codec, &o.Parts, minRef+3) {
		p := &o.Parts[i]
		p.Owner.fields(c)
		c.Byte(&p.List)
		c.ids(&p.Activities)
		c.Uvarint(&p.Line)
	}
	return o
}

// CounterPart is a subset of a counter's buckets for one combination of dimensions.
//
// If the counter was never reset, Cells contains the minute buckets of a single day, and the import
// computes the coarser buckets. Otherwise Cells contains buckets of all resolutions exactly as they
// were stored.
type CounterPart struct {
	Name string // case-folded counter name
	// Named reports whether the counter was ever incremented directly. It is false for a counter
	// such as "a" that changed only because its child "a.b" was incremented.
	Named      bool
	Resets     uint64 // number of times the counter was reset
	Dimensions entity.Dimensions
	Cells      []entity.CounterCell
	Line       uint64
}

func (p *CounterPart) fields(c *codec) {
	c.Text(&p.Name)
	c.Bool(&p.Named)
	c.Uvarint(&p.Resets)
	c.dimensions(&p.Dimensions)
	for i := range record.List(&c.Codec, &p.Cells, 5) {
		cell := &p.Cells[i]
		c.Byte((*byte)(&cell.Resolution))
		c.Varint(&cell.Bucket, &cell.Value)
		c.Uvarint(&cell.Reset)
		c.Bool(&cell.Clears)
	}
	c.Uvarint(&p.Line)
}

// ImportCounters imports counter values. Existing values are kept unless Replace is set. Values are
// replaced one day at a time or, for a counter that has been reset, one bucket at a time. An
// existing counter is never modified if the number of times that it was reset differs from
// [CounterPart.Resets].
//
// Outcome.Handled is the number of elements of Parts that changed a counter. Outcome.Errors reports
// IllegalArgument for a reserved name, invalid buckets or too many counters. If Replace is set, it
// also reports Conflict for a counter whose number of resets differs. The results are also recorded
// in the job identified by Note. The command is rejected with IllegalArgument if it has more than
// [MaxCells] buckets.
type ImportCounters struct {
	Parts   []CounterPart
	Replace bool
	Note    JobNote
}

func (ImportCounters) kind() Kind { return KindImportCounters }

func (o ImportCounters) fields(c *codec) Op {
	o.Note.fields(c)
	c.Bool(&o.Replace)
	for i := range record.List(&c.Codec, &o.Parts, minCounterDelta+3) {
		o.Parts[i].fields(c)
	}
	return o
}

// Valid returns an IllegalArgument error if the part has an invalid name, category or bucket.
func (p *CounterPart) Valid() error {
	bad := func(format string, args ...any) error {
		return fault.Replicated(fault.IllegalArgument, format, args...)
	}
	switch {
	case !ValidCounterName(p.Name):
		return bad("invalid counter name %.60q", p.Name)
	case p.Name == "application" || strings.HasPrefix(p.Name, "application.") || p.Name == "system":
		return bad("counter name %.60q is reserved", p.Name)
	case len(p.Dimensions.Category) > MaxCategory:
		return bad("counter category is too long: %d bytes", len(p.Dimensions.Category))
	}
	for i := range p.Cells {
		c := &p.Cells[i]
		switch {
		case c.Resolution >= entity.Resolutions || c.Bucket < 0 || c.Resolution.Bucket(c.Bucket) != c.Bucket:
			return bad("counter %.60q has an invalid bucket start time %d", p.Name, c.Bucket)
		case c.Reset > p.Resets || (c.Clears && c.Reset == 0):
			return bad("counter %.60q has %d resets, but a bucket has the invalid reset number %d", p.Name, p.Resets, c.Reset)
		case p.Resets == 0 && (c.Resolution != entity.Minute || entity.Day.Bucket(c.Bucket) != entity.Day.Bucket(p.Cells[0].Bucket)):
			return bad("buckets of counter %.60q must be one-minute buckets within a single day", p.Name)
		case p.Resets == 0 && i > 0 && c.Bucket <= p.Cells[i-1].Bucket:
			return bad("buckets of counter %.60q must be in ascending order", p.Name)
		}
	}
	return nil
}
