package keys_test

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/trellisdb/trellis/storage/keys"
)

// Keys grow from prefixes of each other, so that many are equal, empty, or end where others go on.
func TestSorterAgreesWithComparisons(t *testing.T) {
	var sorter keys.Sorter
	for seed := range uint64(1000) {
		rng := rand.New(rand.NewPCG(seed, 0))
		var buf []byte
		var spans []keys.Span
		for i := range rng.Uint32N(300) {
			start := uint32(len(buf))
			if i > 0 {
				other := spans[rng.Uint32N(i)]
				buf = append(buf, buf[other.Start:other.End-min(rng.Uint32N(12), other.End-other.Start)]...)
			}
			for range rng.IntN(4) * rng.IntN(9) {
				buf = append(buf, []byte{0, 1, 62, 63, 0xfe, 0xff}[rng.IntN(6)])
			}
			spans = append(spans, keys.Span{Start: start, End: uint32(len(buf)), Item: i})
		}
		want := slices.Clone(spans)
		slices.SortStableFunc(want, func(a, b keys.Span) int { return bytes.Compare(buf[a.Start:a.End], buf[b.Start:b.End]) })
		if sorter.Sort(buf, spans); !slices.Equal(spans, want) {
			t.Fatalf("seed %d: got %v, want %v", seed, spans, want)
		}
	}
}
