package jsontext

import (
	"bytes"
	"encoding/json"
	"slices"
	"testing"
)

func TestBuilderWritesEveryTypeWithoutAllocating(t *testing.T) {
	got := append(make([]byte, 0, 128), 'x')
	allocations := testing.AllocsPerRun(1, func() {
		b := BuildArray(got[:1])
		b.StartObject()
		b.Name("<").Text("{")
		b.Key([]byte(`"<"`)).StartArray()
		b.Int(-1)
		b.Uint(1 << 63)
		b.Bool(true)
		b.Null()
		b.EndArray()
		b.EndObject()
		b.Quoted(func(dst []byte) []byte { return append(dst, ':') })
		b.Raw([]byte("1.0"))
		got = b.Finish()
	})
	const want = `x[{"\u003c":"{","<":[-1,9223372036854775808,true,null]},":",1.0]`
	if string(got) != want || allocations != 0 {
		t.Errorf("got %s with %v allocations, want %s with none", got, allocations, want)
	}
}

func TestFieldsReturnTheFirstMatch(t *testing.T) {
	fields, err := ParseFields([]byte(` {"A":1, "\u0061":2, "a":3} `))
	if err != nil || string(fields.Get("a")) != "2" || string(fields.GetFold("a")) != "1" || fields.Get("b") != nil {
		t.Errorf("wrong lookups in %s (error: %v)", fields, err)
	}
}

// FuzzBuilder verifies that an object can be rebuilt from its members, and that extending it adds
// one member and leaves the original unchanged.
func FuzzBuilder(f *testing.F) {
	for _, seed := range []string{`{}`, `{"a":"{","\u0061":[{}],":":null}`, `[]`, `{"a":1}x`} {
		f.Add([]byte(seed), "\"<\xff")
	}
	f.Fuzz(func(t *testing.T, text []byte, name string) {
		before, err := ParseFields(text)
		if err != nil {
			return
		}
		var compact bytes.Buffer
		if err := json.Compact(&compact, text); err != nil {
			t.Fatal(err)
		}
		object := ObjectOf(slices.Collect(Members(compact.Bytes()))...)
		b := Extend(object)
		if b.IsEmpty() != (len(before) == 0) {
			t.Fatalf("IsEmpty is %t for %s", b.IsEmpty(), object)
		}
		b.Name(name).Null()
		after, err := ParseFields(b.Finish())
		if err != nil || len(after) != len(before)+1 || after[len(before)].Name != string([]rune(name)) {
			t.Fatalf("adding %q to %s gave %s (error: %v)", name, text, after, err)
		}
		if !bytes.Equal(object, compact.Bytes()) {
			t.Fatalf("%s became %s", text, object)
		}
	})
}
