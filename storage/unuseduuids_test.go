package storage_test

import (
	"testing"

	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/storagetest"
)

func TestBatchFindsUUIDsAfterManyMisses(t *testing.T) {
	state := storagetest.Open(t, storagetest.NewDisk()).State()
	key := func(n byte) []byte { return keys.AppendUUID(nil, 2, 1, entity.ID{15: n}) }
	stored := map[byte]bool{}
	commit := func(b *storage.Batch, n byte) {
		b.Set(key(n), keys.AppendEnd(nil, entity.End{Collection: 1, Seq: entity.Seq(n)}))
		if err := b.Commit(); err != nil {
			t.Fatal(err)
		}
		b.Reset()
		stored[n] = true
	}
	b := state.NewBatch(2)
	check := func() {
		t.Helper()
		for n := range byte(100) {
			_, found, err := b.Get(nil, key(n))
			if err != nil {
				t.Fatal(err)
			}
			if found != stored[n] {
				t.Fatalf("UUID %d: found is %t, want %t", n, found, stored[n])
			}
		}
	}
	commit(b, 2)
	commit(b, 80)
	check()
	check()
	commit(b, 60)
	check()
	commit(state.NewBatch(2), 40)
	check()
}
