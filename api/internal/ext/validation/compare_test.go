package validation

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"
	"unicode/utf8"
)

func FuzzEqualInJavaScript(f *testing.F) {
	values := []string{
		`0`, `-0.0`, `"0"`, `"\u0030"`, `""`, `null`, `true`, `false`, `[]`, `{}`, `[[],1]`, `[[1]]`, `[1,[]]`,
		`{"a":1,"b":[2]}`, ` { "b" : [ 2e0 ] , "a" : 0 , "a" : 1 } `, `{"b":1,"a":[2]}`, `9007199254740993`, `9007199254740992`,
	}
	for _, a := range values {
		for _, b := range values {
			f.Add([]byte(a), []byte(b))
		}
	}
	f.Fuzz(func(t *testing.T, a, b []byte) {
		var x, y any
		if !utf8.Valid(a) || !utf8.Valid(b) || json.Unmarshal(a, &x) != nil || json.Unmarshal(b, &y) != nil {
			return
		}
		if got := EqualInJavaScript(a, b); got != reflect.DeepEqual(x, y) {
			t.Errorf("EqualInJavaScript(%s, %s) = %t", a, b, got)
		}
	})
}

func TestRestoreDigitsBuildsNoTree(t *testing.T) {
	stored := []byte(`{"a":[` + strings.Repeat(`{"":{"":0}},`, 10_000) + `0]}`)
	allocations := testing.AllocsPerRun(1, func() {
		if _, err := RestoreDigits(stored, []byte(`{"a":[1e20]}`), nil); err != nil {
			t.Error(err)
		}
	})
	if allocations > 1000 {
		t.Errorf("got %v allocations, want at most 1000", allocations)
	}
}
