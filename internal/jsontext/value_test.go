package jsontext

import (
	"encoding/json"
	"reflect"
	"testing"
)

func TestValueText(t *testing.T) {
	for text, want := range map[string]string{
		`"a\n\u00e4\/"`:   "a\n\u00e4/",
		`"\ud83c\udff4"`:  "\U0001f3f4",
		`"\\ud800"`:       `\ud800`,
		`"a\uD800b"`:      `a\uD800b`,
		`"\udc00\n"`:      "\\udc00\n",
		`"\ud800\u0041b"`: "\ufffdb",
	} {
		if got, ok := Value(text).Text(); !ok || got != want {
			t.Errorf("Text of %s = %q, %t; want %q", text, got, ok, want)
		}
	}
}

func TestValueGetReturnsFirstExactMatch(t *testing.T) {
	v := Value(` {"A":1, "\u0061":{"b":true}, "a":3} `)
	if value, ok := v.Get("a").Get("b").Bool(); !value || !ok {
		t.Errorf("a.b = %t, %t; want true", value, ok)
	}
	if got := v.Get("missing").Get("b"); got != nil {
		t.Errorf("missing.b = %s, want nil", got)
	}
}

func FuzzAppendString(f *testing.F) {
	f.Add("a\"\\\x00\xff\u2028<")
	f.Fuzz(func(t *testing.T, s string) {
		var back string
		if err := json.Unmarshal(AppendString(nil, s), &back); err != nil {
			t.Fatalf("%q: %v", s, err)
		}
		if want := string([]rune(s)); back != want {
			t.Fatalf("%q came back as %q", s, back)
		}
	})
}

// TestAppendValue verifies that the output is valid JSON with the same meaning as the input.
func TestAppendValue(t *testing.T) {
	for _, text := range []string{
		`{}`, `[]`, `null`, `true`, `-1.50e+10`, `9223372036854775807`, `""`, `{"a":[1,{"b":[]},"x"],"a":2,"":null}`,
		`"\u0000\u0001\u001f\t\n\"\\\u007f\u2028"`, `{"\"\u0001\udb40\udc67":"\"\udb40\udc67 \ud83c\udff4"}`,
	} {
		got := AppendValue([]byte("x"), Value(text))[1:]
		var had, has any
		if err := json.Unmarshal([]byte(text), &had); err != nil {
			t.Fatal(err)
		}
		if err := json.Unmarshal(got, &has); err != nil {
			t.Errorf("%s became %s: %v", text, got, err)
			continue
		}
		if !reflect.DeepEqual(had, has) {
			t.Errorf("%s became %s", text, got)
		}
	}
}
