package storage

import (
	"errors"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// The walk has single steps in both directions, repeats and jumps, also out of the seeker's range.
func TestSeekerAgreesWithItsView(t *testing.T) {
	t.Parallel()
	const size = 300
	rng := rand.New(rand.NewPCG(1, 2))
	state := openSmall(t, vfs.NewMem()).State()
	commitChange(t, state, func(b *Batch) {
		for n := range size {
			b.Set(queueKey(n), queueKey(n))
		}
	})
	commitChange(t, state, func(b *Batch) {
		for range size / 2 {
			b.Delete(queueKey(rng.IntN(size)))
		}
	})
	view := state.View(1)
	seeker, err := view.Seeker(queueKey(50), queueKey(250))
	if err != nil {
		t.Fatal(err)
	}
	n := 0
	for range 20_000 {
		n = max(0, n+rng.IntN(5)-2)
		if rng.IntN(20) == 0 {
			n = rng.IntN(size)
		}
		got, found, err := seeker.Get(nil, queueKey(n))
		want, exists, viewErr := view.Get(nil, queueKey(n))
		if err := errors.Join(err, viewErr); err != nil {
			t.Fatal(err)
		}
		if found != exists || string(got) != string(want) {
			t.Fatalf("key %d: got %q, %t, want %q, %t", n, got, found, want, exists)
		}
	}
	if err := errors.Join(seeker.Close(), view.Close()); err != nil {
		t.Error(err)
	}
}
