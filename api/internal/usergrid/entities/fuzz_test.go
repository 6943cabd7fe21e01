package entities

import (
	"encoding/json"
	"testing"

	"github.com/trellisdb/trellis/api/internal/base/wire"
)

// FuzzParams verifies that parsing a segment with parameters never panics and does not lose any
// part of the segment.
func FuzzParams(f *testing.F) {
	for _, s := range []string{"likes", "users;ql=age>20;limit=100", `{"ql":"age > 20","limit":5}`, ";ql=;limit=", `{"limit":{}}`, "a%2Bb;ql=x='a;b'"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, path string) {
		segments, err := wire.SplitPath(path)
		if err != nil || len(segments) == 0 {
			return
		}
		segment := segments[0]
		name, own := CutParams(segment)
		size := len(name)
		for _, p := range own {
			size += len(p.Name) + len(p.Value) + 2
		}
		if size != len(segment) {
			t.Errorf("%q became %q and %v", segment, name, own)
		}
		list, err := jsonParams(segment)
		if err == nil && !json.Valid([]byte(segment)) {
			t.Errorf("invalid JSON %q was accepted", segment)
		}
		for _, p := range []Params{{Segment: own}, {Segment: list}} {
			if q, err := p.Query(); err == nil {
				_ = warnings(q)
			}
			_ = LimitOf(p.First("limit"), DefaultLimit)
		}
	})
}
