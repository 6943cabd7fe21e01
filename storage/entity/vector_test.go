package entity_test

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/storage/entity"
)

func FuzzParseVector(f *testing.F) {
	for _, text := range []string{"AQI", "AAA", "AQ\nID", "AQJ", "gICAgICAgICAgICA", strings.Repeat("gICA", 1365) + "gA"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		v, err := entity.ParseVector(nil, text)
		if err == nil && (v.String() != text || v.Distance(v) != 0) {
			t.Errorf("%q is formatted as %q, and is %v from itself", text, v, v.Distance(v))
		}
	})
}
