package thumbnail

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// slowAttempt takes a second of simulated time to create an image or to fail.
type slowAttempt struct {
	calls   *atomic.Int64
	failure error
}

func (slowAttempt) reserve(int) error           { return nil }
func (slowAttempt) admit(context.Context) error { return nil }
func (slowAttempt) park() error                 { return nil }
func (slowAttempt) release()                    {}

func (a slowAttempt) create() (Image, error) {
	a.calls.Add(1)
	time.Sleep(time.Second)
	return Image{Data: []byte("image")}, a.failure
}

// testDisk is a diskCache with space for 20 small thumbnails.
type testDisk struct {
	*diskCache
	low atomic.Bool
}

func openTestDisk(dir string) *testDisk {
	d := new(testDisk)
	d.diskCache = newDiskCache(dir, 20*blockBytes, d.low.Load, slog.New(slog.DiscardHandler), nil)
	return d
}

func keyOf(organization, blob byte) thumbnailKey {
	return thumbnailKey{organization: entity.ID{organization}, blob: blobRef{app: 7, id: entity.ID{blob}}, size: entity.ThumbnailSize{Width: 1, Height: 1}}
}

// add stores thumbnails that were last used in the order of their numbers, long ago.
func (d *testDisk) add(t *testing.T, organization, first, last byte) {
	t.Helper()
	for blob := first; blob <= last; blob++ {
		key, used := keyOf(organization, blob), time.Unix(int64(blob), 0)
		d.write(key, Image{Data: []byte("image")})
		if err := os.Chtimes(d.path(key), used, used); err != nil {
			t.Fatal(err)
		}
	}
}

func (d *testDisk) has(key thumbnailKey) bool {
	image, found, err := d.read(key, func(int) error { return nil })
	return err == nil && found && string(image.Data) == "image"
}

func (d *testDisk) want(t *testing.T, organization byte, want ...byte) {
	t.Helper()
	var got []byte
	for blob := range byte(30) {
		if _, err := os.Stat(d.path(keyOf(organization, blob))); err == nil {
			got = append(got, blob)
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("organization %d has the thumbnails %v, want %v", organization, got, want)
	}
}

func TestConcurrentRequestsShareAResult(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newThumbnailCache(openTestDisk(t.TempDir()).diskCache)
		for i, tc := range []struct {
			failure error
			calls   int64
		}{{nil, 1}, {fault.New(fault.IllegalArgument, "corrupt"), 1}, {errThumbnailsBusy(), 6}} {
			a := slowAttempt{new(atomic.Int64), tc.failure}
			get := func() {
				if _, err := c.get(t.Context(), keyOf(1, byte(i)), a); !errors.Is(err, tc.failure) {
					t.Errorf("got %v, want %v", err, tc.failure)
				}
			}
			var requests sync.WaitGroup
			for range 5 {
				requests.Go(get)
			}
			requests.Wait()
			get()
			if a.calls.Load() != tc.calls {
				t.Errorf("result %v was computed %d times, want %d", tc.failure, a.calls.Load(), tc.calls)
			}
		}
	})
}

func TestStartedRenderingOutlivesTheWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := openTestDisk(t.TempDir())
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		_, err := newThumbnailCache(d.diskCache).get(ctx, keyOf(1, 1), slowAttempt{calls: new(atomic.Int64)})
		if err != nil || !d.has(keyOf(1, 1)) {
			t.Errorf("thumbnail was not stored: %v", err)
		}
	})
}

func TestCorruptFilesAreMissing(t *testing.T) {
	d := openTestDisk(t.TempDir())
	d.add(t, 1, 1, 2)
	valid, _ := os.ReadFile(d.path(keyOf(1, 1)))
	other, _ := os.ReadFile(d.path(keyOf(1, 2)))
	for _, content := range []string{"", "ima", string(valid[:len(valid)-1]), "I" + string(valid[1:]), string(other)} {
		os.WriteFile(d.path(keyOf(1, 1)), []byte(content), 0o600)
		if _, found, err := d.read(keyOf(1, 1), func(int) error { return nil }); err != nil || found {
			t.Errorf("%q: got %v, %v", content, found, err)
		}
	}
	d.add(t, 1, 1, 1)
	if !d.has(keyOf(1, 1)) {
		t.Error("corrupt file was not replaced")
	}
}

func TestMaintenance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		d := openTestDisk(dir)
		d.add(t, 1, 1, 3)
		d.add(t, 2, 4, 18)
		leftovers := []string{filepath.Join(dir, tempName, "1"), strings.TrimSuffix(d.path(keyOf(1, 1)), Revision) + "0"}
		for _, path := range leftovers {
			os.WriteFile(path, nil, 0o600)
		}

		d = openTestDisk(dir)
		var unavailable atomic.Bool
		go d.maintain(t.Context(), time.Hour, func([]blobRef) (map[blobRef]bool, error) {
			if unavailable.Load() {
				return nil, errors.New("replica is unavailable")
			}
			return map[blobRef]bool{keyOf(1, 2).blob: true}, nil
		})
		synctest.Wait()
		for _, path := range leftovers {
			if _, err := os.Stat(path); err == nil {
				t.Errorf("%s exists after a restart", path)
			}
		}
		if used := d.used.Load(); used != 18*blockBytes || !d.has(keyOf(2, 4)) {
			t.Errorf("cache has %d bytes after a restart", used)
		}

		// The larger organization loses its oldest thumbnails, except for the one that was just read.
		d.write(keyOf(2, 19), Image{Data: []byte("image")})
		synctest.Wait()
		d.want(t, 1, 1, 2, 3)
		d.want(t, 2, 4, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19)

		unavailable.Store(true)
		time.Sleep(time.Hour)
		d.want(t, 1, 1, 2, 3)
		unavailable.Store(false)
		time.Sleep(time.Hour)
		d.want(t, 1, 2)
		d.want(t, 2)

		d.low.Store(true)
		time.Sleep(2 * spaceInterval)
		d.write(keyOf(1, 3), Image{Data: []byte("image")})
		d.want(t, 1)
		if used := d.used.Load(); used != 0 {
			t.Errorf("empty cache has %d bytes", used)
		}
	})
}

func TestWritesStopAtTheLimit(t *testing.T) {
	d := openTestDisk(t.TempDir())
	d.write(keyOf(1, 0), Image{Data: make([]byte, 3*blockBytes)})
	d.want(t, 1)
	d.add(t, 2, 1, 20)
	d.write(keyOf(1, 1), Image{Data: []byte("image")})
	d.want(t, 1)
}
