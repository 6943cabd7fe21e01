package storage_test

import (
	"bytes"
	"errors"
	"math"
	"testing"

	"pgregory.net/rapid"

	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/storagetest"
)

func sumKey(counter entity.CounterID, at int64) []byte {
	return keys.AppendBucket(keys.AppendCounterSeries(nil, 2, 16, counter, &entity.Dimensions{}), entity.Minute, entity.Minute.Bucket(at))
}

// TestSumMergeIsDeterministic verifies that a bucket holds the total added since its last reset,
// regardless of batch boundaries and of the order in which Pebble merges operands.
func TestSumMergeIsDeterministic(t *testing.T) {
	a, b := storagetest.Open(t, storagetest.NewDisk()), storagetest.Open(t, storagetest.NewDisk())
	model := map[entity.CounterID]storage.Sum{}
	rapid.Check(t, func(t *rapid.T) {
		batches := [2]*storage.Batch{a.State().NewBatch(2), b.State().NewBatch(2)}
		commit := func(i int) {
			if err := batches[i].Commit(); err != nil {
				t.Fatal(err)
			}
			batches[i].Reset()
		}
		for range rapid.IntRange(1, 100).Draw(t, "changes") {
			counter := entity.CounterID(rapid.Uint32Range(1, 3).Draw(t, "counter"))
			was, want := model[counter], model[counter]
			change := storage.Sum{Reset: was.Reset, Value: rapid.SampledFrom([]int64{1, -1, 0, 700, math.MaxInt64, math.MinInt64}).Draw(t, "value")}
			switch rapid.IntRange(0, 20).Draw(t, "reset") {
			case 0:
				change.Reset++
				want = change
			case 1:
				change.Reset -= min(1, change.Reset)
				if change.Reset < was.Reset {
					break // An increment that predates the latest reset must not change the expected sum.
				}
				want.Value += change.Value
			default:
				want.Value += change.Value
			}
			model[counter] = want
			for i := range batches {
				batches[i].Merge(sumKey(counter, 0), storage.AppendSum(nil, change))
			}
			raw, ok, err := batches[1].Get(nil, sumKey(counter, 0))
			if got, valid := storage.DecodeSum(raw); err != nil || !ok || !valid || got != want {
				t.Fatalf("through the batch: %+v, want %+v; %v %v", got, want, ok, err)
			}
			if rapid.IntRange(0, 3).Draw(t, "commit") == 0 {
				commit(0)
			}
			if rapid.IntRange(0, 20).Draw(t, "flush") == 0 {
				if err := a.State().Flush(); err != nil {
					t.Fatal(err)
				}
			}
		}
		commit(0)
		commit(1)
		if first, second := digestOf(t, a.State()), digestOf(t, b.State()); first != second {
			t.Fatalf("digests %v and %v", first, second)
		}
		v := a.State().View(2)
		for counter, want := range model {
			raw, ok, err := v.Get(nil, sumKey(counter, 0))
			if got, valid := storage.DecodeSum(raw); err != nil || !ok || !valid || got != want {
				t.Fatalf("counter %d: %+v, want %+v; %v %v", counter, got, want, ok, err)
			}
		}
		if err := errors.Join(v.Close(), batches[0].Close(), batches[1].Close()); err != nil {
			t.Fatal(err)
		}
	})
}

// FuzzSum verifies that the encoding of sums is canonical: encoding a decoded sum reproduces the
// input.
func FuzzSum(f *testing.F) {
	f.Add(storage.AppendSum(nil, storage.Sum{}))
	f.Add(storage.AppendSum(nil, storage.Sum{Reset: 300, Value: math.MinInt64}))
	f.Add([]byte{0x80, 0, 0})
	f.Fuzz(func(t *testing.T, raw []byte) {
		if s, ok := storage.DecodeSum(raw); ok && !bytes.Equal(storage.AppendSum(nil, s), raw) {
			t.Errorf("%x became %+v", raw, s)
		}
		if c, ok := storage.DecodeCounter(raw); ok && !bytes.Equal(storage.AppendCounter(nil, &c), raw) {
			t.Errorf("%x became %+v", raw, c)
		}
	})
}

func TestSumMergeRejectsInvalidOperands(t *testing.T) {
	s := storagetest.Open(t, storagetest.NewDisk())
	for name, change := range map[string][2][]byte{
		"nothing":           {sumKey(1, 0), nil},
		"half a sum":        {sumKey(1, 0), {0}},
		"a longer form":     {sumKey(1, 0), {0x80, 0, 0}},
		"more than a sum":   {sumKey(1, 0), {0, 2, 0}},
		"the key of resets": {keys.AppendBucket(keys.AppendCounterResets(nil, 2, 16, 1), entity.Minute, 0), {0, 2}},
	} {
		b := s.State().NewBatch(2)
		func() {
			defer func() {
				if recover() == nil {
					t.Errorf("%s: invalid merge did not panic", name)
				}
			}()
			b.Merge(change[0], change[1])
		}()
		if err := b.Close(); err != nil {
			t.Error(err)
		}
	}
}
