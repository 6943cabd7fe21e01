package assets

import (
	"context"
	"mime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf8"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/ext/thumbnail"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

func FuzzFileName(f *testing.F) {
	for _, seed := range []string{`attachment; filename="a\"b.pdf"`, `filename*=UTF-8''%E2%82%AC%0D%0A`, "filename=a b;", "filename=" + strings.Repeat("é", 200) + ".pdf"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, header string) {
		name := document.CleanFileName(fileNameIn(header))
		if len(name) > 255 || !utf8.ValidString(name) || strings.ContainsAny(name, "/\\\r\n\x00") || document.CleanFileName(name) != name {
			t.Fatalf("unsafe name %q", name)
		}
		if _, params, err := mime.ParseMediaType(contentDisposition(true, name)); err != nil || params["filename"] != name {
			t.Errorf("header for %q contains %q: %v", name, params["filename"], err)
		}
	})
}

func FuzzSignature(f *testing.F) {
	keys, signed := auth.SigningKeys{{1}}, grant{app: entity.ID{1}, collection: "items", name: "a", blob: entity.ID{2}, expires: 3}
	valid := signed.sign(&keys[0])
	for _, seed := range []string{valid, valid + "\n", valid[1:], "B" + valid[1:], ""} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, signature string) {
		g, otherApp := signed, signed
		otherApp.app = entity.ID{9}
		if g.verify(keys, signature) != (signature == valid) || otherApp.verify(keys, signature) || g.verify(auth.SigningKeys{{2}}, signature) {
			t.Errorf("wrong result for %q", signature)
		}
	})
}

func TestURLIsStableWithinAWindow(t *testing.T) {
	start := time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)
	for after, want := range map[time.Duration]time.Duration{0: 30, 14 * time.Minute: 30, 15 * time.Minute: 45} {
		if got := expiryFor(start.Add(after), defaultURLLifetime); got != start.Add(want*time.Minute).UnixMilli() {
			t.Errorf("after %v: expires at %v", after, time.UnixMilli(got).UTC())
		}
	}
}

func TestThumbnailCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, calls := newThumbnailCache(4*(cacheEntryBytes+100)), 0
		get := func(id byte, failure error) {
			admit := func() (func(), error) { return func() {}, nil }
			_, _ = c.get(context.Background(), thumbnailKey{blob: entity.ID{id}}, admit, func() (thumbnail.Image, error) {
				calls++
				time.Sleep(time.Second)
				return thumbnail.Image{Data: make([]byte, 100)}, failure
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
