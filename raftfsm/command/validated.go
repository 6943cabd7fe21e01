package command

import (
	"crypto/sha256"
	"encoding/binary"

	"github.com/trellisdb/trellis/storage/record"
)

// Validated applies Op with the schema validation results for the entities that Op writes, and
// returns the outcome of Op. The proposer performs the validation because the state machine must
// not depend on the behavior of a third-party library.
//
// Op is rejected if it would write an entity version for which there is no validation result.
// [Outcome.Unvalidated] then lists all such versions, so that the proposer can validate them and
// retry. This guarantees that every stored version was validated, even if entities change between
// attempts. If a version violates its schema, Op is rejected with IllegalArgument and the result's
// Violation as the message.
//
// Hooks work in the same way: a write to a hooked collection needs an element of Verdicts, and
// [Outcome.Unhooked] lists the versions that lack one. The schema applies to the hook's result. A
// command must not write the same entity of a hooked collection in two operations. Imports,
// [ClearStep], [ReindexStep], [Cascade] and [Commit] need no verdicts.
type Validated struct {
	Results []ValidationResult
	// Hooked must be set if there are Verdicts. It makes the operation a [KindHooked].
	Hooked   bool
	Verdicts []HookVerdict
	Op       Op
}

func (o Validated) kind() Kind {
	if o.Hooked {
		return KindHooked
	}
	return KindValidated
}

func (o Validated) fields(c *codec) Op {
	for i := range record.List(&c.Codec, &o.Results, 33) {
		c.Fixed(o.Results[i].Sum[:])
		c.Text(&o.Results[i].Violation)
	}
	if o.Hooked {
		for i := range record.List(&c.Codec, &o.Verdicts, 32+4) {
			o.Verdicts[i].fields(&c.Codec)
		}
	}
	c.nestedOp(&o.Op, func(k Kind) bool { return k != KindIdempotent && k != KindValidated && k != KindHooked })
	return o
}

// ValidationResult reports whether an entity version conforms to a schema.
type ValidationResult struct {
	Sum       [32]byte // [ValidationSum] of the schema and the entity
	Violation string   // description of the schema violation; empty if the entity is valid
}

// Unvalidated is an entity version that has not been validated against its collection's schema.
type Unvalidated struct {
	Collection string
	Schema     string
	JSON       []byte
}

// ValidationSum returns a hash that identifies a schema together with an entity's JSON.
func ValidationSum(schema string, json []byte) (sum [32]byte) {
	h := sha256.New()
	var size [8]byte
	binary.BigEndian.PutUint64(size[:], uint64(len(schema)))
	h.Write(size[:]) // hash.Write never returns an error.
	h.Write([]byte(schema))
	h.Write(json)
	h.Sum(sum[:0])
	return sum
}
