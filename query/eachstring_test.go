package query

import (
	"strings"
	"testing"
)

// TestEachStringScansNestedValuesOnce would scan 400 GB if each level scanned its contents.
func TestEachStringScansNestedValuesOnce(t *testing.T) {
	const depth = 50_000
	inner := `{"z":"` + strings.Repeat("x", 8<<20) + `","B":["k",["nested"],1,"l"]}`
	text := strings.Repeat(`{"a":`, depth) + inner + strings.Repeat("}", depth)
	var got []byte
	eachString([]byte(text), strings.Repeat("a.", depth)+"b", func(s []byte) { got = append(got, s...) })
	if string(got) != `"k""l"` {
		t.Errorf("got %.100s", got)
	}
}
