package storage_test

import (
	"bytes"
	"crypto/rand"
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// TestPebbleWorksWithZstdAdapter covers storage/internal/zstd, which go.work substitutes for the C
// version of zstd.
func TestPebbleWorksWithZstdAdapter(t *testing.T) {
	options := &pebble.Options{FS: vfs.NewMem()}
	options.Levels[0].Compression = func() *sstable.CompressionProfile { return sstable.ZstdCompression }
	db, err := pebble.Open("", options)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	random := make([]byte, 200_000)
	_, _ = rand.Read(random)
	for key, want := range map[string][]byte{"random": random, "zeros": make([]byte, 200_000)} {
		if err := errors.Join(db.Set([]byte(key), want, nil), db.Flush()); err != nil {
			t.Fatal(err)
		}
		got, closer, err := db.Get([]byte(key))
		if err != nil || !bytes.Equal(got, want) {
			t.Fatalf("%s: got %d bytes, %v; want the stored value", key, len(got), err)
		}
		_ = closer.Close()
	}
}
