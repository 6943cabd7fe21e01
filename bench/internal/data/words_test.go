package data

import (
	"strings"
	"testing"
)

func TestWordsDiffer(t *testing.T) {
	seen := make(map[string]int)
	for i := range Vocabulary {
		w := Word(i)
		if was, twice := seen[w]; twice || len(w) != 6 || strings.ContainsAny(w, "cjqwxyz") {
			t.Errorf("Word(%d) = %q, which is malformed or duplicates word %d", i, w, was)
		}
		seen[w] = i
	}
}
