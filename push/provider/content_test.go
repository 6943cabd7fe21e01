package provider

import (
	"encoding/json"
	"reflect"
	"testing"
)

// FuzzParseContent verifies that accepted content survives its encoding for a browser.
func FuzzParseContent(f *testing.F) {
	f.Add(`{"title":"a","body":"b","url":"/c","data":{"d":[1]}}`)
	f.Add(`{"BODY":"\ud800","url":"app://x","data":{}}`)
	f.Add(`{"title":"a","url":"/\\evil"}`)
	f.Fuzz(func(t *testing.T, text string) {
		if !json.Valid([]byte(text)) || !IsObject([]byte(text)) {
			return
		}
		c, err := ParseContent([]byte(text))
		if err != nil {
			return
		}
		if len(text) > maxContentValue/6 {
			return
		}
		again, err := ParseContent(Marshal(c))
		if err != nil || !reflect.DeepEqual(again, c) {
			t.Errorf("got %+v, %v; want %+v", again, err, c)
		}
	})
}
