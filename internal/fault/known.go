package fault

import (
	"slices"
	"strings"
)

// CheckKnown returns an IllegalArgument error if a client-supplied name is not one of the known
// names. The message suggests a similar name or lists the valid names. The noun argument describes
// the kind of name, such as "setting".
func CheckKnown(noun, name string, known ...string) error {
	if slices.Contains(known, name) {
		return nil
	}
	if suggestion := Nearest(name, max(1, len(name)/3), known); suggestion != "" {
		return errDidYouMean(noun, name, suggestion)
	}
	if len(known) == 0 {
		return New(IllegalArgument, "unknown %s %q", noun, Ellipsize(name, 100))
	}
	return New(IllegalArgument, "unknown %s %q; must be one of: %s", noun, Ellipsize(name, 100), strings.Join(known, ", "))
}

// CheckSpelling returns an IllegalArgument error if name is a likely misspelling of one of the
// known names. Use it where arbitrary names are allowed but a typo would otherwise be ignored
// silently.
func CheckSpelling(noun, name string, known ...string) error {
	if slices.Contains(known, name) {
		return nil
	}
	if suggestion := Nearest(name, min(2, len(name)/4), known); suggestion != "" {
		return errDidYouMean(noun, name, suggestion)
	}
	return nil
}

func errDidYouMean(noun, name, suggestion string) error {
	return New(IllegalArgument, "unknown %s %q; did you mean %q?", noun, Ellipsize(name, 100), suggestion)
}

// Nearest returns the known name with the smallest case-insensitive edit distance from the given
// name. It returns "" if no name is within maxDistance.
func Nearest(name string, maxDistance int, known []string) (found string) {
	for _, k := range known {
		if d := editDistance(strings.ToLower(name), strings.ToLower(k), maxDistance+1); d <= maxDistance {
			maxDistance, found = d-1, k
		}
	}
	return found
}

// editDistance returns the Levenshtein distance between a and b in bytes, capped at limit.
func editDistance(a, b string, limit int) int {
	if len(a)-len(b) >= limit || len(b)-len(a) >= limit {
		return limit
	}
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			cost := diagonal
			if a[i] != b[j] {
				cost = 1 + min(diagonal, row[j], row[j+1])
			}
			diagonal, row[j+1] = row[j+1], cost
		}
	}
	return min(row[len(b)], limit)
}
