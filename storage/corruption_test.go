package storage_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/storagetest"
)

// populatedDisk runs random store operations on a new disk and returns the disk together with a
// model of the acknowledged writes. If closed is true, the store is shut down cleanly; otherwise it
// is abandoned as if the process had been killed.
func populatedDisk(t *testing.T, seed uint64, steps int, closed bool) (*storagetest.Disk, map[entity.Partition]partModel) {
	t.Helper()
	disk := storagetest.NewDisk()
	cfg, halts := storagetest.Config(disk)
	store, err := storage.Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	s := newScript(rand.New(rand.NewPCG(seed, 3)), nil)
	s.store = store
	for range steps {
		if err := s.step(); err != nil {
			t.Fatal(err)
		}
	}
	running := storagetest.CutPower(disk, 100, rand.New(rand.NewPCG(0, 0)))
	if err := errors.Join(store.Close(), halts.Err()); err != nil {
		t.Fatal(err)
	}
	if closed {
		return disk, s.before
	}
	return running, s.before
}

// TestBitFlipIsDetectedOrHarmless flips bits throughout the files of a cleanly closed store and of
// a killed store. Reading must either fail or return entirely correct data.
func TestBitFlipIsDetectedOrHarmless(t *testing.T) {
	for _, closed := range []bool{true, false} {
		disk, acknowledged := populatedDisk(t, 11, 150, closed)
		rng := rand.New(rand.NewPCG(5, 5))
		if sizeOf(disk, "state", ".blob") == 0 || sizeOf(disk, "log", ".blob") == 0 {
			t.Errorf("closed %v: a database has no blob files to corrupt", closed)
		}
		detected, harmless := 0, 0
		for _, file := range storagetest.Files(t, disk) {
			for _, at := range positions(file, rng) {
				bit := uint(rng.IntN(8))
				corrupted := storagetest.CutPower(disk, 100, rng)
				storagetest.Flip(t, corrupted, file.Path, at, bit)
				err, wrong := readAll(corrupted, acknowledged)
				switch {
				case wrong != nil:
					t.Errorf("closed %v: flip of bit %d in byte %d of %s (%d bytes) was not detected: %v",
						closed, bit, at, file.Path, file.Size, wrong)
				case err != nil:
					detected++
				default:
					harmless++
				}
			}
		}
		t.Logf("closed %v: %d noticed, %d harmless", closed, detected, harmless)
		if detected == 0 {
			t.Errorf("closed %v: no bit flip was detected", closed)
		}
	}
}

// positions returns the offsets at which to corrupt a file. It returns more offsets for manifests
// and write-ahead logs than for other files.
func positions(f storagetest.File, rng *rand.Rand) []int64 {
	if f.Size == 0 {
		return nil
	}
	n := testscale.Pick(0, 25)
	if strings.Contains(path.Base(f.Path), "MANIFEST") || strings.HasSuffix(f.Path, ".log") {
		n = testscale.Pick(4, 60)
	}
	at := []int64{0, f.Size - 1, f.Size / 2}
	for range n {
		at = append(at, rng.Int64N(f.Size))
	}
	return at
}

// readAll opens a corrupted store and reads all of its data. The first result is the error that the
// store reported. The second describes any incorrect data that the store returned without an error.
func readAll(d *storagetest.Disk, acknowledged map[entity.Partition]partModel) (detected, wrong error) {
	cfg, halts := storagetest.Config(d)
	cfg.NodeName = ""
	cfg.BlobRewriteAge = time.Hour // Pebble crashes the process if it rewrites a corrupt blob file.
	type result struct{ detected, wrong error }
	done := make(chan result, 1)
	go func() {
		store, err := storage.Open(cfg)
		if err != nil {
			done <- result{detected: err}
			return
		}
		var r result
		found := make(map[entity.Partition]found)
		for _, p := range partitions {
			f, err := readPart(store, p)
			_, digest := store.State().Digest(context.Background(), p)
			r.detected = errors.Join(r.detected, err, digest)
			found[p] = f
		}
		if r.detected == nil {
			for _, p := range partitions {
				m := acknowledged[p]
				// Accept a state that is older than the acknowledged one, because the state DB
				// reverts to an earlier version if the end of its manifest is lost. This is
				// harmless as long as the state is not older than the snapshot marker, because the
				// log can be replayed from there. The earlier version may also contain the state of
				// a replica that was later dropped. That is harmless too, because such a state
				// reflects only committed entries of the same partition.
				m.durable, m.applied = m.marker, max(m.applied, found[p].applied)
				r.wrong = errors.Join(r.wrong, m.check(p, found[p]))
			}
		}
		if err := store.Close(); err != nil && r.wrong == nil {
			r.detected = errors.Join(r.detected, err)
		}
		done <- r
	}()
	select {
	case r := <-done:
		if err := halts.Err(); err != nil && r.detected == nil {
			return err, nil
		}
		return r.detected, r.wrong
	case <-halts.Done(): // Stop waiting, because a halted store may block the reading goroutine forever.
		return halts.Err(), nil
	}
}

// TestTornTailOpens truncates the newest WAL file of a killed store at random offsets past the
// synced data, and verifies that this is not treated as corruption.
func TestTornTailOpens(t *testing.T) {
	for seed := range testscale.Pick[uint64](5, 60) {
		disk, acknowledged := populatedDisk(t, 100+seed, 40, false)
		rng := rand.New(rand.NewPCG(seed, 7))
		for _, percent := range []int{0, 30, 70} {
			after := storagetest.CutPower(disk, percent, rng)
			if err, wrong := readAll(after, acknowledged); err != nil || wrong != nil {
				t.Fatalf("seed %d, %d %%: %v, %v", seed, percent, err, wrong)
			}
		}
	}
}

func TestOpenRejectsIncompleteStore(t *testing.T) {
	for _, name := range []string{"identity", "state", "log", "marks"} {
		disk, _ := populatedDisk(t, 3, 60, true)
		if err := disk.RemoveAll(disk.PathJoin(storagetest.Dir, name)); err != nil {
			t.Fatal(err)
		}
		cfg, _ := storagetest.Config(disk)
		if store, err := storage.Open(cfg); err == nil {
			t.Errorf("Open succeeded without %s", name)
			_ = store.Close()
		}
	}
}

// TestFailedDiskNeverAcknowledges verifies that every write that the store acknowledges survives a
// power loss, even if the disk reports errors. It runs a fixed sequence of store operations many
// times and makes a different disk operation fail each time. In some runs, all later writes also
// fail.
func TestFailedDiskNeverAcknowledges(t *testing.T) {
	streams := makeStreams(t)
	total := failOnce(t, -1, false, streams)
	t.Logf("the script has %d operations", total)
	if total < 200 {
		t.Fatalf("the script has only %d operations", total)
	}
	for index := int64(0); index < total; index += stride() {
		failOnce(t, index, index%2 == 0, streams)
		if t.Failed() {
			t.Fatalf("operation %d of %d failed", index, total)
		}
	}
}

func failOnce(t *testing.T, index int64, all bool, streams map[entity.Partition][]byte) int64 {
	disk := storagetest.NewDisk()
	cfg, halts := storagetest.Config(nil)
	fs, operations := storagetest.Failing(disk, index, all, halts)
	cfg.FS = fs
	s := newScript(rand.New(rand.NewPCG(21, 21)), streams)
	s.keepWAL = true
	var promise atomic.Pointer[[2]map[entity.Partition]partModel]
	note := func() { promise.Store(&[2]map[entity.Partition]partModel{s.before, s.after}) }
	note()
	stopped := make(chan error, 1)
	go func() {
		store, err := storage.Open(cfg)
		if err != nil {
			stopped <- err
			return
		}
		s.store = store
		for range 45 {
			p, next := s.plan()
			s.expect(p, next.model)
			note()
			if err := next.do(); err != nil {
				stopped <- errors.Join(err, closeUnlessHalted(store, halts))
				return
			}
			s.before = s.after
			note()
		}
		stopped <- closeUnlessHalted(store, halts)
	}()
	select {
	case err := <-stopped:
		if index < 0 && err != nil {
			t.Fatal(err)
		}
	case <-halts.Done(): // Stop waiting, because a call to a halted store may never return.
		if index < 0 {
			t.Fatal(halts.Err())
		}
	}
	known := *promise.Load()
	after := storagetest.CutPower(disk, 0, nil)
	clean, again := storagetest.Config(after)
	store, err := storage.Open(clean)
	if err != nil {
		t.Errorf("open after the failure: %v", err)
		return operations.Load()
	}
	if err := verify(store, known[0], known[1]); err != nil {
		t.Error(err)
	}
	if err := errors.Join(store.Close(), again.Err()); err != nil {
		t.Error(fmt.Errorf("after the failure: %w", err))
	}
	return operations.Load()
}

// closeUnlessHalted closes the store unless it has halted. A halted store is abandoned, as it would
// be when the process exits.
func closeUnlessHalted(store *storage.Store, halts *storagetest.Halts) error {
	if halts.Err() != nil {
		return nil
	}
	return store.Close()
}
