package command

import (
	"crypto/sha256"
	"encoding/binary"

	"github.com/trellisdb/trellis/storage/record"
)

// Validated holds the schema validation results for the entities that an operation writes. The
// proposer performs the validation because the state machine must not depend on the behavior of a
// third-party library.
//
// The operation is rejected if it would write an entity version for which there is no validation
// result. [Outcome.Unvalidated] then lists all such versions, so that the proposer can validate
// them and retry. This guarantees that every stored version was validated, even if entities change
// between attempts. If a version violates its schema, the operation is rejected with
// IllegalArgument and the result's Violation as the message.
//
// Hooks work in the same way: a write to a hooked collection needs an element of Verdicts, and
// [Outcome.Unhooked] lists the versions that lack one. The schema applies to the hook's result. A
// command must not write the same entity of a hooked collection in two operations. [ClearStep],
// [ReindexStep], [Cascade], [Commit] and imports without [ImportEntities.Hooked] need no verdicts.
type Validated struct {
	Results  []ValidationResult
	Verdicts []HookVerdict
}

// wireKind returns the kind that starts the encoding of op with the results in v. Either may be
// nil.
func (v *Validated) wireKind(op Op) Kind {
	switch {
	case op == nil:
		return 0
	case v == nil:
		return op.kind()
	case len(v.Verdicts) > 0:
		return KindHooked
	}
	return KindValidated
}

// validatedOp encodes or decodes an operation and its optional validation results, whose
// [Validated.wireKind] is given. The kind of the operation itself must satisfy allowed.
func (c *codec) validatedOp(validated **Validated, op *Op, kind Kind, allowed func(Kind) bool) {
	if kind != KindValidated && kind != KindHooked {
		c.op(op, kind, allowed(kind))
		return
	}
	if c.Reading() {
		*validated = new(Validated)
	}
	v := *validated
	for i := range record.List(&c.Codec, &v.Results, 33) {
		c.Fixed(v.Results[i].Sum[:])
		c.Text(&v.Results[i].Violation)
		c.errorProperty(&v.Results[i].Property, v.Results[i].Violation != "")
	}
	if kind == KindHooked {
		for i := range record.List(&c.Codec, &v.Verdicts, 32+4) {
			v.Verdicts[i].fields(&c.Codec)
			c.errorProperty(&v.Verdicts[i].Property, v.Verdicts[i].Action >= HookReject)
		}
	}
	c.nestedOp(op, allowed)
}

// ValidationResult reports whether an entity version conforms to a schema.
type ValidationResult struct {
	Sum       [32]byte // [ValidationSum] of the schema and the entity
	Violation string   // description of the schema violation; empty if the entity is valid
	Property  string   // see [fault.Error.Property]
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
