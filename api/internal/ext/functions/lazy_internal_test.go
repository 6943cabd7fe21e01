package functions

import (
	"encoding/json"
	"reflect"
	"testing"
)

// FuzzAppendLazy has seeds for text that writes do not store, which the REST tests cannot cover.
func FuzzAppendLazy(f *testing.F) {
	for text, want := range map[string]string{
		`{"a":{"a":1.50,"b":"\"\n"},"b":[{"a":-1},0.0]}`: `{"a":{"a":1.5,"b":"\"\n"},"b":[{"a":-1},0]}`,
		`{"a":{"b":1},"a":2}`:                            "",
		`{"a":[{"b":1,"b":2}]}`:                          "",
		`{"a" :1}`:                                       "",
		`{"a":1 }`:                                       "",
		`{"a":1e999}`:                                    "",
		"{\"a\":\"\xff\"}":                               "",
		`{"metadata":{"truncated":1}}`:                   "",
		`[{"a":1},["number",0]]`:                         "",
	} {
		if got := appendLazy(nil, []byte(text)); string(got) != want {
			f.Errorf("%s: got %q, want %q", text, got, want)
		}
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		var want, got any
		if json.Unmarshal(text, &want) != nil {
			return
		}
		lazy := appendLazy(nil, text)
		if len(lazy) > 0 && (json.Unmarshal(lazy, &got) != nil || !reflect.DeepEqual(got, want)) {
			t.Errorf("%s became %s", text, lazy)
		}
	})
}
