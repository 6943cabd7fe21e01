package index

import (
	"crypto/sha256"
	"encoding/binary"
	"strings"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// KeyState describes whether an entity takes part in a unique key.
type KeyState byte

// Key states.
const (
	KeyPresent KeyState = iota
	KeyAbsent           // the entity lacks a property, so it is exempt from the key
	KeyInvalid          // a property is an array or an object
)

// Values returns the JSON values of the named top-level properties of an object, in the order of
// names, which must be case-folded. The value of a missing property is nil. Values returns
// [work.ErrExceeded] if meter, which may be nil, reaches its limit.
func Values(meter *work.Meter, object []byte, names ...string) ([][]byte, error) {
	values := make([][]byte, len(names))
	for m := range jsontext.Members(object) {
		if cost := m.Cost(); !meter.Charge(cost.Scan + work.Of(len(names), cost.Compare)) {
			return nil, work.ErrExceeded
		}
		for i, name := range names {
			if m.Is(name) && !jsontext.IsEmpty(m.Value) {
				values[i] = m.Value
			}
		}
	}
	return values, nil
}

// Target returns the UUID in the JSON value of a reference. It returns false if the value is nil or
// not a UUID.
func Target(value []byte) (entity.ID, bool) {
	const maxEscaped = 2 + 6*36 // length of a quoted UUID in which every character is escaped
	if len(value) < 2 || len(value) > maxEscaped || value[0] != '"' {
		return entity.ID{}, false
	}
	return entity.ParseID(jsontext.Unquote(value))
}

// Targets returns the UUIDs in the JSON value of a reference or of a list of references, and
// reports whether the value is nil or has the declared form. It fails only if meter, which may be
// nil, reaches its limit.
func Targets(meter *work.Meter, value []byte, list bool) (ids []entity.ID, wellFormed bool, err error) {
	if id, ok := Target(value); ok {
		return []entity.ID{id}, !list, nil
	}
	if !list || jsontext.First(value) != '[' {
		return nil, value == nil, nil
	}
	wellFormed = true
	for element := range jsontext.Elements(value) {
		if !meter.Charge(elementCost(element)) {
			return nil, false, work.ErrExceeded
		}
		id, ok := Target(element)
		if ok {
			ids = append(ids, id)
		}
		wellFormed = wellFormed && ok
	}
	return ids, wellFormed, nil
}

// AppendComparable appends an encoding of a JSON scalar in which values are equal exactly if they
// are equal in a unique key. Strings are trimmed and case-folded, and numbers compare by value. It
// returns false for an array or an object.
func AppendComparable(dst, value []byte) ([]byte, bool) {
	if len(value) == 0 {
		return append(dst, keys.ClassMissing), true
	}
	switch value[0] {
	case '{', '[':
		return dst, false
	case '"':
		folded := casefold.String(strings.TrimSpace(jsontext.Unquote(value)))
		return appendKeyString(dst, folded), true
	case 't', 'f':
		return append(dst, keys.ClassBool, value[0]), true
	}
	n, ok := entity.ParseNumber(string(value))
	if n.Float == 0 {
		n = entity.Int(0) // Negative zero equals zero.
	}
	return keys.AppendNumber(dst, n), ok
}

func appendKeyString(dst []byte, text string) []byte {
	return append(binary.AppendUvarint(append(dst, keys.ClassString), uint64(len(text))), text...)
}

// KeyOf returns the hash of an object's values for a unique key. The hash is meaningful only if the
// state is [KeyPresent]. KeyOf returns [work.ErrExceeded] if meter, which may be nil, reaches its
// limit.
func KeyOf(meter *work.Meter, key *entity.Constraint, object []byte) (hash keys.KeyHash, state KeyState, err error) {
	values, err := Values(meter, object, key.Properties...)
	if err != nil {
		return hash, KeyAbsent, err
	}
	return HashKey(meter, key, values)
}

// HashKey is like [KeyOf], but takes the JSON value of each property of the key.
func HashKey(meter *work.Meter, key *entity.Constraint, values [][]byte) (hash keys.KeyHash, state KeyState, err error) {
	var encoded []byte
	for i, value := range values {
		if !meter.Charge(priceToken + foldCost(value) + work.Of(len(value), priceEntryByte)) {
			return hash, KeyAbsent, work.ErrExceeded
		}
		if key.Exact && jsontext.First(value) == '"' {
			encoded = appendKeyString(encoded, jsontext.Unquote(value))
			continue
		}
		var ok bool
		if encoded, ok = AppendComparable(encoded, value); !ok {
			return hash, KeyInvalid, nil
		}
		if value == nil && (!key.NameKey || key.Properties[i] != "owner") {
			state = KeyAbsent
		}
	}
	return sha256.Sum256(encoded), state, nil
}

// InvalidKey returns the first unique key for which the entity has an array or an object, or nil if
// there is none. The entity has no index entry for such a key, except under [ExemptValue].
func (s *Set) InvalidKey() *entity.Constraint { return s.invalidKey }

// addConstraints adds the entries for the plan's constraints. They are written regardless of the
// plan's fields and of the entity's size.
func (s *Set) addConstraints(c *Collection, plan *entity.IndexPlan, e *entity.Entity) error {
	for i := range plan.Constraints {
		var err error
		switch k := &plan.Constraints[i]; {
		case k.Kind == entity.KeyConstraint:
			err = s.addKey(c, k, e)
		case k.Kind == entity.ReferenceConstraint:
			err = s.addReference(c, k, e)
		case k.Kind == entity.LookupConstraint:
			err = s.addLookup(c, k, e)
		case k.Kind == entity.VectorConstraint:
			err = s.addVector(c, k, e)
		case k.Kind != entity.SearchConstraint:
		case !k.AllScripts:
			err = ErrOldSearch
		case c.Changes != nil && !c.Changes.affects([]byte(k.Properties[0])):
			err = s.skipSearch(c, k, e)
		default:
			err = s.addSearch(c, k, e)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// ExemptValue returns the value under which a key with [entity.Constraint.ListsExempt] lists the
// entities whose state is [KeyInvalid]. Its length distinguishes it from a hash.
func ExemptValue() []byte { return make([]byte, len(keys.KeyHash{})/2) }

func (s *Set) addKey(c *Collection, k *entity.Constraint, e *entity.Entity) error {
	hash, state, err := KeyOf(c.Meter, k, e.JSON)
	if state == KeyInvalid && s.invalidKey == nil {
		s.invalidKey = k
	}
	if state == KeyInvalid && k.ListsExempt {
		return s.addConstraintEntry(c, k, e, ExemptValue())
	}
	if err != nil {
		return err
	}
	if state != KeyPresent {
		return nil
	}
	return s.addConstraintEntry(c, k, e, hash[:])
}

func (s *Set) addReference(c *Collection, k *entity.Constraint, e *entity.Entity) error {
	values, err := Values(c.Meter, e.JSON, k.Properties[0])
	if err != nil {
		return err
	}
	ids, _, err := Targets(c.Meter, values[0], k.List)
	if err != nil {
		return err
	}
	for i := range ids {
		if err := s.addConstraintEntry(c, k, e, ids[i][:]); err != nil {
			return err
		}
	}
	return nil
}

func (s *Set) addConstraintEntry(c *Collection, k *entity.Constraint, e *entity.Entity, value []byte) error {
	if !c.Meter.Charge(priceEntry) {
		return work.ErrExceeded
	}
	start := len(s.arena)
	s.arena = keys.AppendTail(keys.AppendConstraint(s.arena, c.Partition, c.App, c.Storage, k.Number, value), e.Seq)
	s.add(start, len(s.arena))
	return nil
}
