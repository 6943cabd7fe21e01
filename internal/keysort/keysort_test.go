package keysort

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestSortMatchesStableComparisonSort(t *testing.T) {
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	r := rand.New(rand.NewPCG(seed, 0))
	var s Sorter
	for range 300 {
		// Extending a prefix of an earlier key yields duplicates, prefixes and deep branches.
		alphabet, keys := 1<<r.IntN(9), [][]byte{nil}
		for range r.IntN(1 << r.IntN(12)) {
			earlier := keys[len(keys)-1-r.IntN(min(len(keys), alphabet))]
			key := bytes.Clone(earlier[:max(0, len(earlier)-r.IntN(6))])
			for range r.IntN(8) {
				key = append(key, byte(r.IntN(alphabet)))
			}
			keys = append(keys, key)
		}
		var got []uint32
		for _, i := range r.Perm(len(keys))[1:] {
			got = append(got, uint32(i))
		}
		want := slices.Clone(got)
		slices.SortStableFunc(want, func(a, b uint32) int { return bytes.Compare(keys[a], keys[b]) })
		s.Sort(got, func(i uint32) []byte { return keys[i] })
		if !slices.Equal(got, want) {
			t.Fatalf("keys %x: got the order %v, want %v", keys, got, want)
		}
	}
}
