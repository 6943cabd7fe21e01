package storage_test

import (
	"errors"
	"testing"

	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/storagetest"
)

func TestLogGetFailsAfterClose(t *testing.T) {
	store := storagetest.Open(t, storagetest.NewDisk())
	if err := store.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := store.Log().Get(nil, 1, 1); err == nil || errors.Is(err, storage.ErrNoEntry) {
		t.Errorf("got %v, want an error that reports the closed store", err)
	}
}
