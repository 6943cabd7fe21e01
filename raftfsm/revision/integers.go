package revision

import (
	"bytes"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// priceLongNumberByte is the price per byte of checking a number that may exceed int64.
const priceLongNumberByte work.Units = 20

// checkIntegers rejects the numbers for which [entity.IsAmbiguousInteger] is true, because keys,
// queries and rules would confuse them with others. It accepts those that former, which may be nil,
// already has, so that the entities of earlier releases remain writable.
func (w *Writer) checkIntegers(former, next *entity.Entity) error {
	if w.AnyIntegers || !hasLongDigitRun(next.JSON) {
		return nil
	}
	stored := map[string]bool{}
	if former != nil {
		for _, digits := range jsontext.Numbers(former.JSON) {
			if len(digits) >= entity.Int64Digits {
				stored[string(digits)] = true
			}
		}
	}
	for m := range jsontext.Members(next.JSON) {
		for at, text := range jsontext.Numbers(m.Value) {
			if len(text) < entity.Int64Digits || bytes.ContainsAny(text, ".eE") || stored[string(text)] {
				continue
			}
			if err := charge(w.Meter, work.Of(len(text), priceLongNumberByte)); err != nil {
				return err
			}
			if at > 0 && m.Value[at-1] == '-' {
				text = m.Value[at-1 : at+len(text)]
			}
			if entity.IsAmbiguousInteger(string(text)) {
				return command.RejectProperty(m.Name(), fault.IllegalArgument,
					"integer in property %s must be between -2^63 and 2^63-1 to be compared exactly; store it as a string", command.Excerpt(m.Name()))
			}
		}
	}
	return nil
}

// hasLongDigitRun reports whether text has enough consecutive digits to exceed int64.
func hasLongDigitRun(text []byte) bool {
	run := 0
	for _, c := range text {
		run++
		if c < '0' || c > '9' {
			run = 0
		} else if run == entity.Int64Digits {
			return true
		}
	}
	return false
}
