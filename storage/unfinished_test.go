package storage_test

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/storagetest"
)

// TestOpenRejectsUnfinishedStore verifies that no other operation can open a store while a restore
// is incomplete, even after a power loss.
func TestOpenRejectsUnfinishedStore(t *testing.T) {
	disk := storagetest.NewDisk()
	cfg, _ := storagetest.Config(disk)
	cfg.New = &storage.Work{Name: "restore", Cluster: entity.NewID()}
	s, err := storage.Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	if err := apply(s.State(), 1, 1, 20); err != nil {
		t.Fatal(err)
	}
	other, _ := storagetest.Config(storagetest.CutPower(disk, 0, nil))
	for _, existing := range []bool{false, true} {
		other.Existing = existing
		if _, err := storage.Open(other); err == nil || !strings.Contains(err.Error(), "contains an unfinished") {
			t.Errorf("Open of an unfinished store: got %v, want an error that reports the unfinished work", err)
		}
	}
	other.New = cfg.New
	if _, err := storage.Open(other); err == nil {
		t.Error("existing directory was accepted for a new store")
	}
	if err := s.FinishWork(); err != nil {
		t.Fatal(err)
	}
	cut := storagetest.CutPower(disk, 0, nil)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	s = storagetest.Open(t, cut)
	if applied, err := s.State().Applied(1); err != nil || applied == 0 || s.Identity().Cluster != cfg.New.Cluster {
		t.Errorf("after finishing: applied index %d, cluster %s, error %v", applied, s.Identity().Cluster, err)
	}
}

func FuzzWork(f *testing.F) {
	f.Add(storage.AppendWork(nil, storage.Work{Name: "restore", Cluster: entity.ID{1}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		if w, err := storage.DecodeWork(b); err == nil && string(storage.AppendWork(nil, w)) != string(b) {
			t.Errorf("%q was read as %+v", b, w)
		}
	})
}
