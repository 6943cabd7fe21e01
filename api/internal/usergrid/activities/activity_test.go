package activities

import (
	"runtime"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/internal/base/document"
)

func TestNestedObjectsAreCopiedOnce(t *testing.T) {
	nest := func(s string) string {
		return strings.Repeat(`{"author":{"attachments":[1,`, 30) + s + strings.Repeat("]}}", 30)
	}
	large := `"z":"` + strings.Repeat("x", 1<<20) + `"`
	doc := &document.Document{Properties: []document.Property{{Key: "object", Value: []byte(nest(`{"n":null,"icon":{},` + large + `}`))}}}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	err := normalizeActivity(doc)
	runtime.ReadMemStats(&after)
	if got := string(doc.Properties[0].Value); err != nil || got != nest(`{"icon":{"duration":0,"height":0,"width":0},`+large+`}`) {
		t.Errorf("got %.1000s, %v", got, err)
	}
	if allocated := after.TotalAlloc - before.TotalAlloc; allocated > 8<<20 {
		t.Errorf("allocated %d bytes for a value of 1 MiB", allocated)
	}
}
