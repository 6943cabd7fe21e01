package storage_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/storagetest"
)

// containmentTest is a store with two partitions that contains corruption.
type containmentTest struct {
	*storage.Store
	t     *testing.T
	disk  *storagetest.Disk
	cfg   storage.Config
	halts *storagetest.Halts
	file  storagetest.File // a file of partition 1
}

func newContainmentTest(t *testing.T, suffix string) *containmentTest {
	c := &containmentTest{t: t, disk: storagetest.NewDisk()}
	c.cfg, c.halts = storagetest.Config(c.disk)
	c.cfg.ContainCorruption, c.cfg.StateMemtableBytes, c.cfg.BlobRewriteAge = true, 16<<20, time.Nanosecond
	c.reopen()
	t.Cleanup(func() { c.must(errors.Join(c.Close(), c.halts.Err())) })
	c.must(errors.Join(c.Adopt(1, 1), c.Adopt(2, 1)))
	c.fill(1, map[string]int{".sst": 4 << 10, ".blob": 40 << 10}[suffix])
	for _, f := range storagetest.Files(t, c.disk) {
		if strings.Contains(f.Path, "state") && strings.HasSuffix(f.Path, suffix) {
			c.file = f
		}
	}
	c.fill(2, 100)
	return c
}

func (c *containmentTest) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *containmentTest) reopen() {
	if c.Store != nil {
		c.must(c.Close())
	}
	store, err := storage.Open(c.cfg)
	c.must(err)
	c.Store = store
}

func (*containmentTest) key(p entity.Partition, i uint32) []byte {
	return keys.AppendChunk(nil, p, 16, entity.ID{1}, i)
}

func (c *containmentTest) fill(p entity.Partition, size int) {
	b, value, random := c.State().NewBatch(p), make([]byte, size), rand.NewChaCha8([32]byte{})
	for i := range uint32(20) {
		random.Read(value)
		b.Set(c.key(p, i), value)
	}
	b.SetApplied(0)
	c.must(errors.Join(b.Commit(), c.State().Flush()))
}

func (c *containmentTest) verify(p entity.Partition) error {
	view := c.State().LongView(p)
	defer view.Close()
	_, err := view.Verify(c.t.Context())
	return err
}

// checkRebuild verifies that only partition 1 is corrupt, and that dropping it deletes the file.
func (c *containmentTest) checkRebuild() {
	c.reopen()
	if got := c.Corrupt(); len(got) != 1 || got[1] == "" {
		c.t.Fatalf("after a restart, the corrupt partitions are %v, want only 1", got)
	}
	c.fill(2, 200)
	c.must(errors.Join(c.verify(2), c.Drop(c.t.Context(), 1)))
	waittest.Until(c.t, "the file is deleted", func() bool { return !slices.Contains(storagetest.Files(c.t, c.disk), c.file) })
	c.must(c.Adopt(1, 2))
	if c.reopen(); len(c.Corrupt()) > 0 {
		c.t.Errorf("the new replica is listed as corrupt: %v", c.Corrupt())
	}
}

func TestCorruptFileAffectsOnePartition(t *testing.T) {
	finders := map[string]func(*containmentTest) error{
		"verification of cached blocks": func(c *containmentTest) error { return c.verify(1) },
		"snapshot": func(c *containmentTest) error {
			c.reopen()
			_, err := c.State().Spool(c.t.Context(), 1, c.SpoolDir()+"/test")
			return err
		},
		"seeks": func(c *containmentTest) error {
			c.reopen()
			view := c.State().View(1)
			defer view.Close()
			it, err := view.Scan(nil, nil)
			c.must(err)
			for i := range uint32(20) { // A successful seek must not hide an earlier error.
				if it.SeekGE(c.key(1, i)) {
					it.Value()
				}
			}
			return it.Close()
		},
	}
	for name, find := range finders {
		for _, suffix := range []string{".sst", ".blob"} {
			for half := range int64(3) {
				t.Run(fmt.Sprint(name, suffix, half), func(t *testing.T) {
					t.Parallel()
					c := newContainmentTest(t, suffix)
					c.must(c.verify(1))
					storagetest.Flip(t, c.disk, c.file.Path, (c.file.Size-1)*half/2, 0)
					if err := find(c); !fault.Is(err, fault.Corrupt) {
						t.Fatalf("got %v, want a Corrupt error", err)
					}
					c.checkRebuild()
				})
			}
		}
	}
}

func TestCompactionOfCorruptFileDoesNotHalt(t *testing.T) {
	for _, suffix := range []string{".sst", ".blob"} {
		t.Run(suffix, func(t *testing.T) {
			c := newContainmentTest(t, suffix)
			storagetest.Flip(t, c.disk, c.file.Path, c.file.Size*3/4, 0)
			b := c.State().NewBatch(1)
			b.DeleteRange(c.key(1, 0), c.key(1, 10))
			c.must(b.Commit())
			waittest.Until(t, "a compaction or a rewrite reads the file", func() bool {
				c.Reclaim(t.Context(), true)
				return len(c.Corrupt()) > 0
			})
			c.checkRebuild()
		})
	}
}

func TestVerificationClearsTransientCorruption(t *testing.T) {
	c := newContainmentTest(t, ".sst")
	for _, want := range []int{1, 0} {
		storagetest.Flip(t, c.disk, c.file.Path, c.file.Size/2, 0)
		if err := c.verify(1); len(c.Corrupt()) != want {
			t.Errorf("got corrupt partitions %v after error %v, want %d", c.Corrupt(), err, want)
		}
	}
}

func TestViewOfReplacedPartitionHasNoDigest(t *testing.T) {
	c := newContainmentTest(t, ".sst")
	spool, err := c.State().Spool(t.Context(), 1, c.SpoolDir()+"/test")
	c.must(err)
	snapshot, err := spool.Open()
	b := c.State().NewBatch(1)
	b.Set(c.key(1, 99), nil) // Make the view depend on the memtable.
	c.must(errors.Join(err, b.Commit()))
	view := c.State().LongView(1)
	defer view.Close()
	c.must(errors.Join(c.State().Restore(t.Context(), 1, snapshot), snapshot.Close()))
	if _, err := view.Verify(t.Context()); !fault.Is(err, fault.NoQuorum) {
		t.Errorf("got %v, want a NoQuorum error", err)
	}
}
