package thumbnail

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestThumbnailCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, calls := newThumbnailCache(4*(cacheEntryBytes+100)), 0
		get := func(id byte, failure error) {
			admit := func() (func(), error) { return func() {}, nil }
			_, _ = c.get(context.Background(), thumbnailKey{blob: entity.ID{id}}, admit, func() (Image, error) {
				calls++
				time.Sleep(time.Second)
				return Image{Data: make([]byte, 100)}, failure
			})
		}
		for i, tc := range []struct {
			failure error
			calls   int
		}{{nil, 1}, {fault.New(fault.IllegalArgument, "corrupt"), 1}, {errThumbnailsBusy(), 6}} {
			calls = 0
			var requests sync.WaitGroup
			for range 5 {
				requests.Go(func() { get(byte(i), tc.failure) })
			}
			requests.Wait()
			if get(byte(i), tc.failure); calls != tc.calls {
				t.Errorf("result %v was computed %d times, want %d", tc.failure, calls, tc.calls)
			}
		}
		calls = 0
		for _, id := range []byte{10, 11, 12, 13, 10, 14, 10, 11} {
			get(id, nil)
		}
		if calls != 6 || c.finished.Bytes() != c.finished.Limit() {
			t.Errorf("got %d computations and %d bytes, want 6 and %d", calls, c.finished.Bytes(), c.finished.Limit())
		}
	})
}
