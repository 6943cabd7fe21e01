package extensions_test

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"os"
	"path"
	"path/filepath"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/node/recovery"
	"github.com/trellisdb/trellis/raftfsm"
	"github.com/trellisdb/trellis/raftfsm/raftlog"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/storagetest"
)

// TestInterruptedUpgradeResumes kills the upgrade of a node of 0.2, or cuts its power, before disk
// operations. A node whose disk is full halts in the same way.
func TestInterruptedUpgradeResumes(t *testing.T) {
	t.Parallel()
	f := thaw(t, 11, "node.json")
	disk := f.loadDisk("stopped")
	var mu sync.Mutex
	var crashed []*storagetest.Disk
	rng := rand.New(rand.NewPCG(1, 2))
	want := f.upgrade(storagetest.Watched(disk, func() {
		mu.Lock()
		defer mu.Unlock()
		if rng.IntN(testscale.Pick(4, 1)) == 0 {
			crashed = append(crashed, storagetest.CutPower(disk, 50*rng.IntN(3), rng))
		}
	}))
	for i, d := range crashed {
		if got := f.upgrade(d); got != want {
			t.Errorf("crash %d of %d: the state differs from that of an uninterrupted upgrade", i, len(crashed))
		}
	}
	if len(crashed) < 10 {
		t.Errorf("only %d crashes were tried", len(crashed))
	}
}

// loadDisk copies a data directory to a simulated disk, and syncs it.
func (f *frozen) loadDisk(name string) *storagetest.Disk {
	disk := storagetest.NewDisk()
	dirs := []string{"."}
	f.must(fs.WalkDir(os.DirFS(f.path(name)), ".", func(file string, entry fs.DirEntry, err error) error {
		f.must(err)
		target := path.Join(storagetest.Dir, file)
		if entry.IsDir() {
			dirs = append(dirs, target)
			return disk.MkdirAll(target, 0o700)
		}
		created, err := disk.Create(target, vfs.WriteCategoryUnspecified)
		f.must(err)
		_, err = created.Write(f.read(path.Join(name, file)))
		return errors.Join(err, created.Sync(), created.Close())
	}))
	for _, dir := range dirs {
		opened, err := disk.OpenDir(dir)
		f.must(err)
		f.must(errors.Join(opened.Sync(), opened.Close()))
	}
	return disk
}

// upgrade upgrades the store on a disk, and returns its state without the applied indexes, which
// each attempt raises.
func (f *frozen) upgrade(disk storage.FS) (state string) {
	cfg, _ := storagetest.Config(disk)
	cfg.NodeName = ""
	store, err := storage.Open(cfg)
	f.must(err)
	f.must(recovery.Upgrade(store, slog.New(slog.DiscardHandler)))
	if old, err := raftfsm.CheckStore(store); err != nil || old != 0 {
		f.Errorf("the store is still old: %v", err)
	}
	for p := range entity.Partition(3) {
		_, err := raftlog.Open(store, p)
		f.must(err)
		if first := store.Log().First(p); first != 0 {
			f.Errorf("partition %d still has the log entry %d", p, first)
		}
		view := store.State().View(p)
		lower, _ := keys.AppRange(p, entity.Management)
		_, upper := keys.PartitionRange(p)
		hash := crc32.NewIEEE()
		err = view.While(lower, upper, func(key, value []byte) (bool, error) {
			_, err := fmt.Fprintf(hash, "%q %q", key, value)
			return true, err
		})
		f.must(errors.Join(err, view.Close()))
		state += fmt.Sprint(" ", hash.Sum32())
	}
	f.must(store.Close())
	return state
}

func TestCorruptOldNodeIsNotConverted(t *testing.T) {
	for name, pattern := range map[string]string{"table": "state/*.sst", "blob": "state/*.blob"} {
		for _, percent := range []int{0, 50} {
			t.Run(fmt.Sprint(name, percent), func(t *testing.T) {
				simulateFrozen(t, 12, "node.json", func(f *frozen) {
					paths, _ := filepath.Glob(f.path("stopped/" + pattern))
					last := paths[len(paths)-1]
					data, err := os.ReadFile(last)
					f.must(err)
					data[len(data)*percent/100] ^= 0xff
					f.must(os.WriteFile(last, data, 0o600))
					f.wantRejected("stopped", 12, "restore a backup")
				})
			})
		}
	}
}
