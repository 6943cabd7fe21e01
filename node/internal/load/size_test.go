package load

import (
	"crypto/rand"
	"errors"
	"testing"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/storagetest"
)

func TestFileEstimateCountsOnlyChunks(t *testing.T) {
	const valueBytes, chunks = 64 << 10, 32
	state := storagetest.Open(t, storagetest.NewDisk()).State()
	batch, value := state.NewBatch(1), make([]byte, valueBytes)
	for i := range uint32(chunks) {
		rand.Read(value)
		batch.Set(keys.AppendChunk(nil, 1, entity.FirstApp+entity.AppID(i%2*5), entity.ID{}, i), value)
		batch.Set(keys.AppendEntity(nil, 1, entity.FirstApp+entity.AppID(i), 1, 1), value)
	}
	batch.SetApplied(1)
	if err := errors.Join(batch.Commit(), batch.Close(), state.Flush()); err != nil {
		t.Fatal(err)
	}
	view := state.View(1)
	got, err := estimateFiles(view)
	err = errors.Join(err, view.Close())
	if want := uint64(valueBytes * chunks); err != nil || got < want*3/4 || got > want*5/4 {
		t.Errorf("got %d bytes, %v, want about %d", got, err, want)
	}
}
