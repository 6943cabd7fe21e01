package storage_test

import (
	"bytes"
	"errors"
	"reflect"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/storagetest"
)

// blockMemory returns a function that reports the size of the blocks of all Pebble databases in the
// process. Blocks are not on the Go heap, and Pebble exports no metric for those outside its cache.
func blockMemory(t *testing.T) func() int {
	db, err := pebble.Open("", &pebble.Options{FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = db.Close() })
	const blockCacheData = 3 // value of manual.BlockCacheData in Pebble
	return func() int {
		return int(reflect.ValueOf(db.Metrics()).Elem().FieldByName("manualMemory").Index(blockCacheData).Field(0).Uint())
	}
}

// TestIteratorRetainsOneBlobValue scans values that are each in a different blob file. It must not
// run in parallel with other tests, because it measures the whole process.
func TestIteratorRetainsOneBlobValue(t *testing.T) {
	const count, size = 6, 2 << 20
	store, used := storagetest.Open(t, storagetest.NewDisk()), blockMemory(t)
	for n := range count {
		commit(t, store, func(b *storage.Batch) { b.Set(appKey(n), randomBytes(n, size)) })
	}
	view, before := store.State().View(1), used()
	it, err := view.Scan(appKey(0), appKey(count))
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := errors.Join(it.Close(), view.Close()); err != nil {
			t.Error(err)
		}
	}()
	check := func(ok bool, n int) {
		t.Helper()
		if !ok || !bytes.Equal(it.Value(), randomBytes(n, size)) || !bytes.Equal(it.Key(), appKey(n)) {
			t.Fatalf("value %d is missing or wrong (error: %v)", n, it.Err())
		}
	}
	check(it.First(), 0)
	for n := 1; n < count; n++ {
		check(it.Next(), n)
	}
	for n := count - 2; n >= 0; n-- {
		check(it.Prev(), n)
	}
	// A compaction can hold blocks temporarily, and the cache can hold one more.
	waittest.Until(t, "the iterator retains only its current value", func() bool { return used()-before < 3*size })
}
