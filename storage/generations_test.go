package storage_test

import (
	"math/rand/v2"
	"sync/atomic"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/storagetest"
)

func TestPowerLossKeepsAnnouncedGenerations(t *testing.T) {
	type crash struct {
		announced storage.Generation
		disk      *storagetest.Disk
	}
	var watched atomic.Pointer[storage.Generations]
	disk, crashes := storagetest.NewDisk(), make(chan crash, 1000)
	cutPower := func() {
		if g := watched.Load(); g != nil {
			for _, percent := range []int{0, 50} {
				crashes <- crash{g.Current(), storagetest.CutPower(disk, percent, rand.New(rand.NewPCG(uint64(len(crashes)), 0)))}
			}
		}
	}
	s := storagetest.Open(t, storagetest.Watched(disk, cutPower))
	if err := s.SetCluster(entity.NewID()); err != nil {
		t.Fatal(err)
	}
	watched.Store(s.Generations())
	for range 2 {
		if err := s.Generations().Advance(); err != nil {
			t.Fatal(err)
		}
	}
	cutPower()
	watched.Store(nil)
	for len(crashes) > 0 {
		c := <-crashes
		g := storagetest.Open(t, c.disk).Generations()
		if g.Check(c.announced); g.IsRolledBack() {
			t.Errorf("generation %v was lost", c.announced)
		}
		if g.Check(storage.Generation{Count: 3, Run: c.announced.Run}); !g.IsRolledBack() {
			t.Error("a later generation was accepted")
		}
	}
}

func TestGenerationsOutliveManyRunsAndDetectCorruption(t *testing.T) {
	disk, cluster := storagetest.NewDisk(), entity.NewID()
	cfg, _ := storagetest.Config(disk)
	var announced []storage.Generation
	for run := range 260 { // The oldest runs are forgotten.
		s, err := storage.Open(cfg)
		if err != nil {
			t.Fatal(err)
		}
		g := s.Generations()
		s.SetCluster(cluster)
		g.Advance()
		announced = append(announced, g.Current())
		for _, old := range announced {
			g.Check(old)
		}
		if s.Close(); g.IsRolledBack() || g.Current().Count != uint64(run+1) {
			t.Fatalf("run %d has generation %v; rolled back: %v", run, g.Current(), g.IsRolledBack())
		}
	}
	storagetest.Flip(t, disk, storagetest.Dir+"/generations", 18, 0)
	if _, err := storage.Open(cfg); !fault.Is(err, fault.Corrupt) {
		t.Errorf("got %v, want Corrupt", err)
	}
}
