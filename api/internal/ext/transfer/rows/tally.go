package rows

import (
	"encoding/json"
	"slices"
)

// maxKinds is the number of kinds after which a tally distinguishes only types.
const maxKinds = 6

// tally summarizes the cells of a column.
type tally struct {
	seen  evidence
	kinds []kindCount // in the order of their first cells
}

// kindCount counts the cells of one kind; see [evidence.kind].
type kindCount struct {
	kind    evidence
	count   uint64
	example Position // start of the row with the first such cell, or the first ambiguous one
}

// add records the evidence of a cell in the row that starts at the given position.
func (t *tally) add(e evidence, row Position) {
	const ambiguous = sawAmbiguousPoint | sawAmbiguousComma | sawUnordered
	isFirstDoubt := e&ambiguous != 0 && t.seen&ambiguous == 0
	t.seen |= e &^ e.unit()
	if e&sawValue == 0 {
		return
	}
	i := slices.IndexFunc(t.kinds, func(k kindCount) bool { return k.kind == e.kind() })
	switch {
	case i < 0 && len(t.kinds) >= maxKinds && t.count(e&sawValue) > 0: // It is yet another currency.
		t.find(func(kind evidence) bool { return kind&e&sawValue != 0 }).count++
	case i < 0:
		t.kinds = append(t.kinds, kindCount{e.kind(), 1, row})
	case isFirstDoubt:
		t.kinds[i].example = row
		t.kinds[i].count++
	default:
		t.kinds[i].count++
	}
}

// count returns the number of values that have any of the given evidence.
func (t *tally) count(e evidence) (n uint64) {
	for _, k := range t.kinds {
		if k.kind&e != 0 {
			n += k.count
		}
	}
	return n
}

// find returns the first kind that satisfies a condition, or nil.
func (t *tally) find(matches func(kind evidence) bool) *kindCount {
	for i := range t.kinds {
		if matches(t.kinds[i].kind) {
			return &t.kinds[i]
		}
	}
	return nil
}

// isNumeric reports whether all values are numbers.
func (t *tally) isNumeric() bool {
	return t.seen&sawValue == sawNumber && t.seen&(sawSpaced|sawFraction) != sawSpaced
}

// inference is the type that the cells of a column suggest.
type inference struct {
	typ Type
	// odd, if not nil, is a kind of cells that contradicts the type, but is too rare to prove that
	// the column contains text.
	odd *kindCount
	// lost is the type of at least half of the values of a column of strings, or zero.
	lost Type
}

// typeEvidence maps the types that can be inferred to their evidence.
var typeEvidence = []struct {
	typ  Type
	seen evidence
}{{Number, sawNumber}, {Boolean, sawBoolean}, {Date, sawDate}, {Structured, sawStructured}}

func (t *tally) infer() inference {
	values := t.count(sawValue)
	for _, candidate := range typeEvidence {
		n := t.count(candidate.seen)
		if n == 0 || 2*n < values {
			continue
		}
		odd := t.find(func(kind evidence) bool { return kind&candidate.seen == 0 })
		switch {
		case candidate.typ == Number && t.hasCodes():
			return inference{typ: String, lost: Number}
		case candidate.typ == Date && odd != nil && t.seen&sawRewritten == 0:
			return inference{typ: String} // The dates are stored as they are written.
		case odd == nil && candidate.typ == Number:
			return inference{typ: Number, odd: t.oddUnit()}
		case 3*n >= 2*values:
			return inference{typ: candidate.typ, odd: odd}
		}
		return inference{typ: String, lost: candidate.typ}
	}
	return inference{typ: String}
}

// hasCodes reports whether the integers of a column are postal codes, phone numbers or the like.
func (t *tally) hasCodes() bool {
	const numbersPerCode = 20
	if t.seen&(sawFraction|sawCurrency|sawPercent) != 0 {
		return false
	}
	return t.seen&sawSpaced != 0 || (t.seen&sawCode != 0 && numbersPerCode*t.count(sawCode) >= t.count(sawNumber))
}

// oddUnit returns a kind of numbers that cannot be compared with the first ones, or nil. A number
// without a unit can accompany a currency, but not a percentage.
func (t *tally) oddUnit() *kindCount {
	if t.seen&sawPercent != 0 {
		return t.find(func(kind evidence) bool { return kind != t.kinds[0].kind })
	}
	first := t.find(func(kind evidence) bool { return kind.unit() != 0 })
	return t.find(func(kind evidence) bool { return kind.unit() != 0 && kind != first.kind })
}

// isText reports whether a reader would import every cell as it is written, without a question.
func (t *tally) isText() bool {
	inferred := t.infer()
	isPlainDate := inferred.typ == Date && t.seen&(sawRewritten|sawMissing) == 0
	return inferred.odd == nil && (inferred.typ == String || isPlainDate)
}

// MarshalJSON encodes a tally as an array, because a task has little space for 1,000 columns.
func (t tally) MarshalJSON() ([]byte, error) {
	numbers := []uint64{uint64(t.seen)}
	for _, k := range t.kinds {
		numbers = append(numbers, uint64(k.kind), k.count, uint64(k.example.Offset), k.example.Line) // #nosec G115 -- not negative
	}
	return json.Marshal(numbers)
}

// UnmarshalJSON implements [json.Unmarshaler].
func (t *tally) UnmarshalJSON(data []byte) error {
	var numbers []uint64
	if err := json.Unmarshal(data, &numbers); err != nil {
		return err
	}
	*t = tally{seen: evidence(numbers[0])} // #nosec G115 -- see MarshalJSON
	for n := range slices.Chunk(numbers[1:], 4) {
		t.kinds = append(t.kinds, kindCount{evidence(n[0]), n[1], Position{Offset: int64(n[2]), Line: n[3]}}) // #nosec G115 -- see MarshalJSON
	}
	return nil
}
