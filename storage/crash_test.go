package storage_test

import (
	"math/rand/v2"
	"sync"
	"testing"

	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/storagetest"
)

// TestAcknowledgedWritesSurviveCrash simulates a power loss at a random disk operation during
// appends, commits, flushes, marker updates, truncations and restores. All acknowledged writes must
// survive, and no deleted data may reappear.
func TestAcknowledgedWritesSurviveCrash(t *testing.T) {
	streams := makeStreams(t)
	for seed := range uint64(400 / stride()) {
		crashOnce(t, seed, []int{0, 50, 100}[seed%3], streams)
		if t.Failed() {
			t.Fatalf("seed %d", seed)
		}
	}
}

func crashOnce(t *testing.T, seed uint64, percent int, streams map[entity.Partition][]byte) {
	rng := rand.New(rand.NewPCG(seed, 1))
	disk := storagetest.NewDisk()
	s := newScript(rng, streams)

	var mu sync.Mutex // guards the following variables, which the callback for disk operations also uses
	countdown := -1
	var crashed *storagetest.Disk
	var before, after map[entity.Partition]partModel
	cut := rand.New(rand.NewPCG(seed, 2))
	fs := storagetest.Watched(disk, func() {
		mu.Lock()
		defer mu.Unlock()
		if countdown--; countdown == 0 {
			crashed = storagetest.CutPower(disk, percent, cut)
			before, after = s.before, s.after
		}
	})
	cfg, halts := storagetest.Config(fs)
	cfg.BlobRewriteAge = 0 // Power can then also fail while a blob file is rewritten.
	store, err := storage.Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	s.store = store
	mu.Lock()
	countdown = 1 + rng.IntN(600)
	mu.Unlock()
	for range 120 {
		p, next := s.plan()
		mu.Lock()
		s.expect(p, next.model)
		mu.Unlock()
		if err := next.do(); err != nil {
			t.Error(err)
			break
		}
		mu.Lock()
		s.before = s.after
		done := crashed != nil
		mu.Unlock()
		if done {
			break
		}
	}
	mu.Lock()
	if crashed == nil {
		crashed, before, after = storagetest.CutPower(disk, percent, cut), s.before, s.after
	}
	countdown = -1
	mu.Unlock()
	if err := store.Close(); err != nil {
		t.Error(err)
	}
	if err := halts.Err(); err != nil {
		t.Errorf("halted: %v", err)
	}

	again, halts := storagetest.Config(crashed)
	store, err = storage.Open(again)
	if err != nil {
		t.Errorf("open after the crash: %v", err)
		return
	}
	if err := verify(store, before, after); err != nil {
		t.Error(err)
	}
	if err := store.Close(); err != nil {
		t.Error(err)
	}
	if err := halts.Err(); err != nil {
		t.Errorf("halted after the crash: %v", err)
	}
}

// TestCrashDuringFirstStart simulates a power loss before each disk operation of the first start,
// and verifies that the next start succeeds.
func TestCrashDuringFirstStart(t *testing.T) {
	step := testscale.Pick(7, 1)
	for _, percent := range []int{0, 50, 100} {
		for at := 1 + percent/50%step; ; at += step {
			disk := storagetest.NewDisk()
			rng := rand.New(rand.NewPCG(uint64(at), uint64(percent)))
			var mu sync.Mutex
			var crashed *storagetest.Disk
			n := 0
			fs := storagetest.Watched(disk, func() {
				mu.Lock()
				defer mu.Unlock()
				if n++; n == at {
					crashed = storagetest.CutPower(disk, percent, rng)
				}
			})
			cfg, _ := storagetest.Config(fs)
			store, err := storage.Open(cfg)
			if err != nil {
				t.Fatal(err)
			}
			mu.Lock()
			after := crashed
			mu.Unlock()
			if err := store.Close(); err != nil {
				t.Fatal(err)
			}
			if after == nil {
				break // Open finished before the crash point, so every crash point has been tested.
			}
			cfg, _ = storagetest.Config(after)
			store, err = storage.Open(cfg)
			if err != nil {
				t.Fatalf("%d %% unsynced, power cut before operation %d: %v", percent, at, err)
			}
			if err := store.Close(); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// stride returns the step size that tests use to iterate over random seeds or injected faults. In
// the full test suite without -short it is 1, so that every case runs. Otherwise it is larger,
// because the race detector makes each case ten times slower. The step size is always odd, so that
// a test exercises both even-numbered and odd-numbered cases.
func stride() int64 {
	if testing.Short() {
		return testscale.Pick[int64](23, 7)
	}
	return testscale.Pick[int64](23, 1)
}
