package revision

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// Sums applies the increments of a [command.When] whose Exact field is set to an entity's
// properties, which are those of a new entity unless found is true. It returns the sums and a patch
// with the top-level properties that contain them. The caller adds that patch to the write with
// [Writer.WithSums], so protection, rules and the schema all apply.
func (w *Writer) Sums(object []byte, add []command.Addend, found bool) (sums []string, patch []byte, err error) {
	if !found && w.Settings.Modeled { // A new entity starts from its default values.
		if object, err = w.Model.WithDefaults(w.Meter, object); err != nil {
			return nil, nil, rejection(err)
		}
	}
	var names []string // for each addend, its whole property name and the part before the first dot
	for i := range add {
		if err := charge(w.Meter, priceIncrement+work.Of(2*len(add[i].Path()), priceFoldByte)); err != nil {
			return nil, nil, err
		}
		name := casefold.String(add[i].Property)
		first, _, _ := strings.Cut(name, ".")
		names = append(names, name, first)
	}
	stored, err := index.Values(w.Meter, object, names...)
	if err != nil {
		return nil, nil, err
	}
	var changed []jsontext.Member
	positions := map[string]int{} // index into changed by case-folded name
	for i := range add {
		a := &add[i]
		path, top := []string{a.Property}, 2*i
		if stored[top] == nil {
			path = strings.Split(a.Property, ".")
			top++
		}
		path = append(path, a.Nested...)
		if len(path) > command.MaxAddendDepth {
			return nil, nil, command.RejectProperty(a.Path(), fault.IllegalArgument, "cannot increment property %s: it is nested too deeply", command.Excerpt(a.Path()))
		}
		at, seen := positions[names[top]]
		if !seen {
			at, positions[names[top]] = len(changed), len(changed)
			changed = append(changed, jsontext.Member{Key: model.Quote(path[0]), Value: stored[top]})
		}
		var sum string
		if changed[at].Value, sum, err = w.increment(changed[at].Value, path[1:], a); err != nil {
			return nil, nil, err
		}
		sums = append(sums, sum)
	}
	if !found { // A default keeps its spelling, like a stored property.
		for member := range jsontext.Members([]byte(w.Settings.Model.Defaults)) {
			if at, ok := positions[member.Folded()]; ok {
				changed[at].Key = member.Key
			}
		}
	}
	patch = jsontext.ObjectOf(changed...)
	return sums, patch, w.checkIncrementable(object, patch, found)
}

// checkIncrementable rejects a user's increments of protected properties. The usual check is not
// enough, because it drops a sum that differs from the current value by less than the precision of
// a float64, and the increment would then appear to succeed.
func (w *Writer) checkIncrementable(object, patch []byte, found bool) (err error) {
	if !w.By.SubjectToRules || !w.Settings.Modeled {
		return nil
	}
	var kept []byte
	if found {
		kept, err = w.Model.CheckPatch(w.Meter, object, patch, nil)
	} else {
		kept, err = w.Model.CheckCreate(w.Meter, patch)
	}
	if err == nil && len(kept) != len(patch) {
		return command.Reject(fault.Unauthorized, "protected properties cannot be incremented by users")
	}
	return rejection(err)
}

// increment adds an amount to the number at the given path within a JSON value, which is nil if it
// is missing. It returns the new value and the sum.
func (w *Writer) increment(value []byte, path []string, a *command.Addend) (updated []byte, sum string, err error) {
	missing := value == nil || jsontext.IsEmpty(value)
	if len(path) == 0 {
		if missing {
			value = []byte("0")
		}
		sum, err = w.exactSum(value, a)
		return []byte(sum), sum, err
	}
	if missing {
		value = []byte("{}")
	}
	if value[0] != '{' {
		return nil, "", errCannotIncrement(a, "its parent is not an object")
	}
	cost, err := measure(w.Meter, value)
	if err == nil {
		err = charge(w.Meter, priceIncrement+cost.Find(3)+work.Of(len(value), priceCopyByte))
	}
	if err != nil {
		return nil, "", err
	}
	// A nested object can have names that differ only in case, so prefer the exact spelling.
	members := slices.Collect(jsontext.Members(value))
	folded := casefold.String(path[0])
	at := slices.IndexFunc(members, func(o jsontext.Member) bool { return o.IsExactly(path[0]) })
	if at < 0 {
		at = slices.IndexFunc(members, func(o jsontext.Member) bool { return o.Is(folded) })
	}
	if at < 0 {
		at, members = len(members), append(members, jsontext.Member{Key: model.Quote(path[0])})
	}
	if members[at].Value, sum, err = w.increment(members[at].Value, path[1:], a); err != nil {
		return nil, "", err
	}
	return jsontext.ObjectOf(members...), sum, nil
}

// exactSum adds an amount to a JSON value and returns the sum as a JSON number.
func (w *Writer) exactSum(value []byte, a *command.Addend) (string, error) {
	if first := value[0]; first != '-' && (first < '0' || first > '9') {
		return "", errCannotIncrement(a, "its value is not a number")
	}
	if err := charge(w.Meter, work.Of(len(value)+len(a.Amount), priceDigit)); err != nil {
		return "", err
	}
	x, validValue := command.ParseDecimal(string(value), command.MaxSumDigits)
	y, validAmount := command.ParseDecimal(a.Amount, command.MaxAmountDigits)
	if !validValue || !validAmount {
		return "", errCannotIncrement(a, "its value or the increment has too many digits")
	}
	sum := x.Add(y).String()
	if _, finite := entity.ParseNumber(sum); !finite {
		return "", errCannotIncrement(a, "the result is out of range")
	}
	// A decimal amount gives a decimal sum, to which the range of integers does not apply.
	if !w.AnyIntegers && strings.ContainsAny(a.Amount, ".eE") && entity.IsAmbiguousInteger(sum) {
		sum += ".0"
	}
	return sum, charge(w.Meter, work.Of(len(sum), priceDigit))
}

func errCannotIncrement(a *command.Addend, reason string) error {
	return command.RejectProperty(a.Path(), fault.PropertyTypeConversion, "cannot increment property %s: %s", command.Excerpt(a.Path()), reason)
}

// WithSums returns a change whose patch, or whose new entity unless found is true, includes the
// patch that [Writer.Sums] has returned.
func (w *Writer) WithSums(change command.UpdateEntity, sums []byte, found bool) (_ command.UpdateEntity, err error) {
	into := &change.Patch
	if !found {
		created := *change.Create
		change.Create = &created
		into = &created.JSON
	}
	if len(*into) == 0 {
		*into = []byte("{}")
	}
	*into, err = Merge(w.Meter, w.Merger, *into, sums)
	return change, err
}
