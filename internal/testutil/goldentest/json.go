package goldentest

import (
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// CompareJSON verifies that the JSON encoding of the given types has not changed. Use it for types
// that are stored or sent between nodes. Each map entry consists of a label, which appears in the
// golden file, and a zero value of one type.
//
// CompareJSON sets every field of each type to a sample value and passes the encodings to
// [Compare]. It also fails the test if a field has no JSON name in its tag, because renaming that
// field would change the format.
func CompareJSON(tb testing.TB, name string, types map[string]any) {
	tb.Helper()
	var out strings.Builder
	for _, label := range slices.Sorted(maps.Keys(types)) {
		value := reflect.New(reflect.TypeOf(types[label]))
		(&sampler{tb: tb}).fill(value.Elem())
		text, err := json.Marshal(value.Interface())
		if err != nil {
			tb.Fatalf("encode %s: %v", label, err)
		}
		fmt.Fprintf(&out, "%s: %s\n", label, text)
	}
	Compare(tb, name, out.String())
}

// sampler generates distinct nonzero field values, so that swapping two fields changes the encoded
// output.
type sampler struct {
	tb    testing.TB
	count int
}

func (s *sampler) next() int {
	s.count++
	return s.count
}

func (s *sampler) fill(v reflect.Value) {
	switch kind := v.Kind(); {
	case kind == reflect.Bool:
		v.SetBool(true)
	case kind == reflect.String:
		v.SetString(fmt.Sprint("s", s.next()))
	case v.CanInt(), v.CanUint(), v.CanFloat():
		v.Set(reflect.ValueOf(s.next()).Convert(v.Type()))
	case kind == reflect.Array:
		s.fill(v.Index(0))
	case kind == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		s.fill(v.Index(0))
	case kind == reflect.Map:
		key := reflect.New(v.Type().Key()).Elem()
		element := reflect.New(v.Type().Elem()).Elem()
		s.fill(key)
		s.fill(element)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(key, element)
	case kind == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		s.fill(v.Elem())
	case kind == reflect.Struct:
		s.fillStruct(v)
	default:
		s.tb.Fatalf("cannot generate a sample of type %v", v.Type())
	}
}

func (s *sampler) fillStruct(v reflect.Value) {
	for field, value := range v.Fields() {
		tag := field.Tag.Get("json")
		if (!field.IsExported() && !field.Anonymous) || tag == "-" {
			continue
		}
		if name, _, _ := strings.Cut(tag, ","); name == "" && !field.Anonymous {
			s.tb.Errorf("%v.%s must have a JSON name in its tag", v.Type(), field.Name)
		}
		s.fill(value)
	}
}
