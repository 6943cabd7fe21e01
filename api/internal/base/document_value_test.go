package base_test

import (
	"bytes"
	"encoding/json"
	"reflect"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/wire"
)

// FuzzAppendValue verifies that encoding/json decodes the stored form and the input to the same
// value. Like AppendValue, encoding/json keeps the last value of a repeated key.
func FuzzAppendValue(f *testing.F) {
	f.Add(` { "a" : [ 1 , { } , [ ] ] , "b" : { "c" : 1 , "d" : "}" , "\u0063" : { "e":1,"e":[2] } } , "a" : null } `)
	f.Add(`[[{"":0,"":1}],"\"",-1e3,true]`)
	f.Fuzz(func(t *testing.T, text string) {
		stored := document.AppendValue([]byte("["), []byte(text), "") // AppendValue must not panic, even on invalid input.
		if wire.CheckJSON([]byte(text)) != nil || bytes.Contains(stored, []byte("latitude")) {
			return
		}
		var want, got any
		if err := json.Unmarshal([]byte(text), &want); err != nil {
			t.Fatal(err)
		}
		if err := json.Unmarshal(stored[1:], &got); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s is stored as %s (%v)", text, stored[1:], err)
		}
	})
}

func TestAppendValueAllocatesLittleForNestedObjects(t *testing.T) {
	text := []byte(strings.Repeat(`{"b":0,"b":0,"a":`, 95) + "[" + strings.Repeat(`{"key":0},`, 1000) + "0]" + strings.Repeat("}", 95))
	if allocations := testing.AllocsPerRun(1, func() { document.AppendValue(nil, text, "") }); allocations > 20 {
		t.Errorf("%v allocations", allocations)
	}
}
