package rows

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

func TestDateShortcutsMatchThePatterns(t *testing.T) {
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	r := rand.New(rand.NewPCG(seed, 0))
	samples := []string{
		"2026-01-02T03:04:05Z", "2026-12-31T23:59:59.123456780Z", "2026-01-02T03:04:05+01:00", "1/2/26 3:04 PM", "2026年1月2日",
		"Mon, 2nd Jan 2026", "1er janvier 2026", "Jan-3rd-26", "March 4, 2026", "21st May 2026", "4th-May-26", "2. 3. 2026",
	}
	alphabet := []rune("0123456789-/.,: TZe")
	for range 20_000 {
		text := []rune(samples[r.IntN(len(samples))])
		for range r.IntN(3) {
			at := r.IntN(len(text))
			inserted := alphabet[r.IntN(len(alphabet)):][:r.IntN(2)]
			text = slices.Replace(text, at, at+r.IntN(2), inserted...)
		}
		cell := string(text)
		if len(cell) <= len(time.DateOnly) || cell[len(cell)-1] == ' ' {
			continue // The shortcut for a day also sets isISO, and cells are trimmed.
		}
		got, isDate := parseDate(cell)
		want, matches := matchDate(cell)
		if isDate != matches || (isDate && got != want) {
			t.Fatalf("%q: got %+v, %t; want %+v, %t", cell, got, isDate, want, matches)
		}
	}
}
