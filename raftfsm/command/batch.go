package command

import (
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
)

// Limits on a [Batch]. They are not configurable because all replicas must reach the same decision.
const (
	MaxBatch        = 500     // maximum number of operations
	MaxBatchEntries = 100_000 // maximum number of index entries in the old and new versions of all entities
	MaxBatchBytes   = 8 << 20 // maximum total size of the entities written, in bytes
	// MaxBatchRead is the maximum total size of the entities that a batch reads, in bytes. An
	// entity counts again each time it is read or tested against a rule or condition.
	MaxBatchRead = 64 << 20
)

// When is a conditional write. It applies Op only if the target entity satisfies all of the given
// conditions at the time the command is applied, and it returns the outcome of Op.
//
// Op must be an [UpdateEntity] or a [DeleteEntity]. If Op is an UpdateEntity whose Patch and Create
// fields are empty, and Add is also empty, the command only checks the conditions and changes
// nothing.
//
// In addition to the errors of Op, the command is rejected with:
//   - PreconditionFailed if a condition is not satisfied;
//   - ServiceResourceNotFound if the entity to compare does not exist or the caller may not read
//     it;
//   - PropertyTypeConversion if Add refers to a non-numeric property or a sum is not finite.
type When struct {
	// Absent, if true, requires that the entity does not exist yet, in which case Op creates it.
	Absent bool
	// Versions, if not empty, requires the entity to have one of these versions. The zero ETag
	// matches no entity.
	Versions []entity.ETag
	// The If field is a condition that the entity must satisfy, in the encoding defined by package
	// rule. The condition may use any property, indexed or not, but must not refer to the caller.
	// If the field is empty, there is no condition.
	If string
	// Add increments numeric properties of the entity that Op updates or creates. Op must not set
	// the same properties.
	Add []Addend
	// Exact selects decimal arithmetic and nested properties for Add. It makes the operation a
	// [KindWhenExact]. It only selects the encoding; see [When.AsExact].
	Exact bool
	Op    Op
}

// MaxAddendDepth is the maximum number of names in the path of an [Addend].
const MaxAddendDepth = 16

// Addend is an increment for a property. A missing property counts as 0.
//
// Unless When.Exact is set, By is the increment; see [When.AsExact].
//
// If When.Exact is set, Amount is the increment and the sum is exact. Dots in Property separate the
// names of nested properties, unless the entity has a top-level property with that whole name.
// Missing objects are created, and a new entity starts from its collection's default values.
type Addend struct {
	Property string
	By       entity.Number
	Nested   []string // names of the properties below Property, in which dots have no meaning
	Amount   string   // JSON number; see [MaxAmountDigits]
}

// Path returns the property's path in the dot notation of queries.
func (a *Addend) Path() string { return strings.Join(append([]string{a.Property}, a.Nested...), ".") }

// IsCheckOnly reports whether the operation only checks its conditions without modifying the
// entity.
func (o *When) IsCheckOnly() bool {
	change, ok := o.Op.(UpdateEntity)
	return ok && len(change.Patch) == 0 && change.Create == nil && len(o.Add) == 0
}

// AsExact returns the operation with its increments converted to exact ones. The state machine
// applies every When in this form.
func (o When) AsExact() When {
	if o.Exact || len(o.Add) == 0 {
		return o
	}
	o.Exact, o.Add = true, slices.Clone(o.Add)
	for i, a := range o.Add {
		o.Add[i] = Addend{Property: a.Property, Amount: strconv.FormatFloat(a.By.Float, 'f', -1, 64)}
		if n, ok := a.By.Int(); ok {
			o.Add[i].Amount = strconv.FormatInt(n, 10)
		}
	}
	return o
}

func (o When) kind() Kind {
	if o.Exact {
		return KindWhenExact
	}
	return KindWhen
}

func (o When) fields(c *codec) Op {
	c.Bool(&o.Absent)
	for i := range record.List(&c.Codec, &o.Versions, 2) {
		c.etag(&o.Versions[i])
	}
	c.Text(&o.If)
	for i := range record.List(&c.Codec, &o.Add, 3) {
		a := &o.Add[i]
		c.Text(&a.Property)
		if o.Exact {
			c.TextList(&a.Nested)
			c.Text(&a.Amount)
		} else {
			a.By.Fields(&c.Codec)
		}
	}
	c.nestedOp(&o.Op, func(k Kind) bool { return k == KindUpdateEntity || k == KindDeleteEntity })
	return o
}

func (c *codec) etag(t *entity.ETag) {
	c.Uvarint((*uint64)(&t.Rev))
	c.Varint(&t.Modified)
}

// Batch applies operations in order and atomically. Later operations see the effects of earlier
// ones. Every operation must satisfy [Kind.MayBatch]; otherwise the log entry cannot be decoded. A
// CreateEntities must have exactly one item, and a Disconnect exactly one target.
//
// Outcome.Steps contains the result of each operation. If an operation is rejected, Outcome.Fault
// is its error and Outcome.Handled is its 1-based position.
// The position is 0 if the batch as a whole was rejected.
//
// A batch is rejected with IllegalArgument if it is empty or has more than [MaxBatch] operations. A
// batch with several operations is rejected with RequestTooLarge if it exceeds [MaxBatchEntries],
// [MaxBatchBytes] or [MaxBatchRead].
type Batch struct {
	Ops []Op
	// Returning fills Outcome.Entities with the entity of each operation, except those that change
	// connections. Entities beyond [MaxBatchBytes] are truncated. It makes the operation a
	// [KindReturningBatch], which may also contain an [Unlist] of one activity.
	Returning bool
}

func (o Batch) kind() Kind {
	if o.Returning {
		return KindReturningBatch
	}
	return KindBatch
}

func (o Batch) fields(c *codec) Op {
	for i := range record.List(&c.Codec, &o.Ops, 2) {
		c.nestedOp(&o.Ops[i], func(k Kind) bool { return k.MayBatch() || (o.Returning && k == KindUnlist) })
	}
	return o
}

// Step is the result of one operation in a [Batch].
type Step struct {
	Action Action
	ID     entity.ID // ID of the affected entity; for Connect and Disconnect, the ID of the target
	// ETag is the version of the entity after the operation. It is set only if the operation
	// created the entity, updated it, or checked conditions on it.
	ETag entity.ETag
	// Added contains the new value of each property that When.Add incremented, in order, as JSON
	// numbers.
	Added []string
}

// Action identifies the effect of an operation in a [Batch].
type Action byte

// Actions reported in a [Step].
const (
	Created Action = 1 + iota
	Changed
	Deleted
	Checked // The conditions were satisfied, and nothing was modified.
	Connected
	Disconnected
	Skipped // An increment of a [Commit] did not find its UUID. Protocol 13 rejects the commit instead.
)

// minStep is the minimum encoded size of a Step, in bytes.
const minStep = 1 + 16 + 1 + 1 + 1

func (s *Step) fields(c *record.Codec) {
	c.Byte((*byte)(&s.Action))
	c.Fixed(s.ID[:])
	c.Uvarint((*uint64)(&s.ETag.Rev))
	c.Varint(&s.ETag.Modified)
	c.TextList(&s.Added)
}
