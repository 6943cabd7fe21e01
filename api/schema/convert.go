package schema

import (
	"encoding/json"
	"math"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
)

// Convert converts a JSON value to the given class, which is the declared type of a property:
//   - For a string property, it converts numbers and booleans to strings.
//   - For an integer property, it converts numeric strings to numbers and truncates fractions.
//   - For a boolean property, it converts "true", "false", 1 and 0 to booleans.
//
// The raw argument must be valid JSON without surrounding white space. Convert returns raw itself
// if no change is needed, which is always the case for null and for undeclared properties. It
// returns a PropertyTypeConversion error if the value cannot be converted.
func Convert(property string, class Class, raw []byte) ([]byte, error) {
	if class == Undeclared || len(raw) == 0 || raw[0] == 'n' {
		return raw, nil
	}
	kind := raw[0]
	if class == Label {
		if kind == '{' || kind == '[' {
			return raw, nil
		}
		class = String
	}
	switch {
	case class == String && kind == '"':
		return raw, nil
	case class == String && (startsNumber(kind) || kind == 't' || kind == 'f'):
		return append(append([]byte{'"'}, raw...), '"'), nil
	case class == Integer && startsNumber(kind):
		return toInteger(property, string(raw), raw)
	case class == Boolean && (kind == 't' || kind == 'f'):
		return raw, nil
	case class == Boolean && startsNumber(kind):
		return toBoolean(property, string(raw))
	case class != String && kind == '"':
		var text string
		if err := json.Unmarshal(raw, &text); err != nil {
			return nil, fault.Wrap(err, fault.JSONParse, "property %q is not valid JSON", property)
		}
		text = strings.TrimSpace(text)
		switch {
		case text == "": // An empty string is a request to remove the property, so it is valid for every declared type.
			return raw, nil
		case class == Integer:
			return toInteger(property, text, nil)
		}
		return toBoolean(property, text)
	}
	return nil, notConvertible(property, class)
}

func startsNumber(first byte) bool { return first == '-' || (first >= '0' && first <= '9') }

// toBoolean converts "true", "false", "1" or "0" to a JSON boolean, ignoring case.
func toBoolean(property, text string) ([]byte, error) {
	switch strings.ToLower(text) {
	case "true", "1":
		return []byte("true"), nil
	case "false", "0":
		return []byte("false"), nil
	}
	return nil, notConvertible(property, Boolean)
}

// toInteger converts the number in text to a JSON integer, truncating any fraction. If the caller
// already has the number's JSON encoding, it may pass that as the last argument, which toInteger
// returns unchanged if the number is an integer.
func toInteger(property, text string, original []byte) ([]byte, error) {
	if n, err := strconv.ParseInt(text, 10, 64); err == nil {
		if original != nil {
			return original, nil
		}
		return strconv.AppendInt(nil, n, 10), nil
	}
	f, err := strconv.ParseFloat(text, 64)
	if err != nil || !(math.Abs(f) < 1<<63) {
		return nil, notConvertible(property, Integer)
	}
	return strconv.AppendInt(nil, int64(f), 10), nil
}

func notConvertible(property string, class Class) error {
	want := map[Class]string{String: "a string", Integer: "an integer", Boolean: "a boolean"}[class]
	return fault.New(fault.PropertyTypeConversion, "value of property %q cannot be converted to %s", property, want).WithProperty(property)
}
