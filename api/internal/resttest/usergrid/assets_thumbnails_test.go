package usergrid_test

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"image"
	imagejpeg "image/jpeg"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/objects"
	"github.com/trellisdb/trellis/internal/objects/objectstest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/storage/storagetest"
)

func (r *assetClient) wantDimensions(path, want string) {
	r.Helper()
	m := meta(r.OK("GET", path, "").Entity())
	if got := fmt.Sprint(m["width"], " ", m["height"]); got != want {
		r.Errorf("%s has the dimensions %s, want %s", path, got, want)
	}
}

func TestImageDimensions(t *testing.T) {
	runAssetTest(t, func(_ *testing.T, r *assetClient) {
		file := photo(r.T, 40, 30)
		r.upload("POST", "/pics", file, part{name: "name", content: []byte("p")})
		r.wantDimensions("/pics/p", "40 30")
		r.OK("PUT", "/pics/p", `{"file-metadata":{"width":1,"height":1}}`)
		r.Fails("PUT", "/pics/p", `{"file-metadata.width":1}`, 400, "illegal_argument")
		r.wantDimensions("/pics/p", "40 30")
		if got := apitest.Names(r.Query("/pics", "file-metadata.width > 39")); got != "p" {
			r.Errorf("query returned %q", got)
		}

		const rotation = "\xff\xe1\x00\x1eExif\x00\x00MM\x00*\x00\x00\x00\x08\x00\x01\x01\x12\x00\x03\x00\x00\x00\x01\x00\x06\x00\x00"
		r.bytes("PUT", "/pics/p", slices.Concat(file.content[:2], []byte(rotation), file.content[2:]), "Content-Type", "application/octet-stream")
		r.wantDimensions("/pics/p", "30 40")

		forged := part{name: "properties", content: []byte(`{"a":1,"file-metadata":{"width":1,"height":1}}`)}
		r.upload("PUT", "/pics/p", part{"file", "a.jpg", "image/jpeg", file.content[:50]}, part{name: "file-metadata", content: []byte(`{"width":1}`)})
		r.wantDimensions("/pics/p", "<nil> <nil>")
		r.upload("PUT", "/pics/p?strict=true", part{"file", "a.txt", "", []byte("text")}, forged)
		r.wantDimensions("/pics/p", "<nil> <nil>")
	})
}

func TestImportKeepsImageDimensions(t *testing.T) {
	apitest.RequireExtension(t, "transfer")
	t.Parallel()
	r := newClientWithOptions(t, apitest.Options{})
	r.upload("PUT", "/pics/p", photo(t, 40, 30))
	const app = "/management/orgs/acme/apps/sandbox"
	export, err := r.Do("GET", r.App+"/export?format=ndjson", r.Admin, "")
	if err != nil || export.Status != 200 {
		t.Fatal(export.Body, err)
	}
	for width, want := range map[string]string{"40": "40 30", "-40": "<nil> <nil>", `"40"`: "<nil> <nil>"} {
		r.OK("DELETE", "/pics/p", "")
		lines := strings.ReplaceAll(export.Body, `"width":40`, `"width":`+width)
		if a, err := r.Do("POST", app+"/import?part=entities", r.Admin, lines); err != nil || a.Status != 200 {
			t.Fatal(a.Body, err)
		}
		if a, err := r.Do("POST", app+"/import?part=edges", r.Admin, lines); err != nil || a.Status != 200 {
			t.Fatal(a.Body, err)
		}
		r.wantStatus(200, "/pics/p/_file")
		r.wantDimensions("/pics/p", want)
	}
}

func (r *assetClient) thumbnailsCreated() float64 {
	return r.Metric(r.T, `trellis_thumbnails_total{result="created"}`)
}

func TestThumbnailsOnDisk(t *testing.T) {
	apitest.RequireExtension(t, "thumbnail")
	t.Parallel()
	dir, disk := t.TempDir(), storagetest.NewDisk()
	var free atomic.Uint64
	free.Store(1 << 40)
	var reserve uint64
	start := func(isRestart bool, sweepInterval time.Duration) *assetClient {
		s, err := apitest.OpenWith(dir, apitest.Options{Direct: true, Empty: isRestart, Config: func(c *server.Config) {
			c.Node.Storage.FS = storagetest.WithFreeSpace(disk, &free)
			c.Node.SpaceInterval = 20 * time.Millisecond
			c.Thumbnails.SweepInterval = sweepInterval
			reserve = c.Node.MinFreeBytes
		}})
		if err != nil {
			t.Fatal(err)
		}
		apitest.Cleanup(t, func() { s.Close() })
		return assetClientFor(t, s, "")
	}
	cached := func() []string {
		files, _ := filepath.Glob(filepath.Join(dir, "thumbnails", "*-*", "*"))
		return files
	}
	r := start(false, time.Hour)
	r.as(r.Admin).OK("PUT", "/pics/_settings", `{"thumbnails":["8x8"]}`)
	for _, name := range []string{"kept", "replaced", "deleted"} {
		r.upload("PUT", "/pics/"+name, photo(t, 16, 16))
		r.wantThumbnail("/pics/"+name+"/_file?thumb=8x8", 8, 8)
	}
	if err := r.Close(); err != nil {
		t.Fatal(err)
	}

	const kept = "/pics/kept/_file?thumb=8x8"
	r = start(true, 50*time.Millisecond)
	r.wantThumbnail(kept, 8, 8)
	r.upload("PUT", "/pics/replaced", photo(t, 16, 16))
	r.OK("DELETE", "/pics/deleted", "")
	r.wantStatus(404, "/pics/deleted/_file?thumb=8x8")
	waittest.Until(t, "the sweep leaves one thumbnail", func() bool { return len(cached()) == 1 })
	r.wantThumbnail(kept, 8, 8)
	if n := r.thumbnailsCreated(); n != 0 {
		t.Errorf("%v thumbnails were created after a restart", n)
	}

	if err := os.Truncate(cached()[0], 100); err != nil {
		t.Fatal(err)
	}
	r.wantThumbnail(kept, 8, 8)
	r.wantThumbnail(kept, 8, 8)
	if n := r.thumbnailsCreated(); n != 1 {
		t.Errorf("a corrupt thumbnail was created %v times, want 1", n)
	}

	free.Store(reserve / 2 * 3)
	waittest.Until(t, "low disk space empties the cache", func() bool { return len(cached()) == 0 })
	r.wantThumbnail(kept, 8, 8)
}

func TestThumbnailChecksFormatBeforeSize(t *testing.T) {
	apitest.RequireExtension(t, "thumbnail")
	t.Parallel()
	r := newClientWithOptions(t, apitest.Options{Direct: true, Config: func(c *server.Config) { c.Thumbnails.MemoryBytes = 1 << 20 }})
	r.as(r.Admin).OK("PUT", "/pics/_settings", `{"thumbnails":["8x8"]}`)
	for head, status := range map[string]int{"\x00\x00\x00\x18ftypmp42": 415, "\x00\x00\x00\x18ftypheic": 415, "\xff\xd8\xff\xe0": 400} {
		r.upload("PUT", "/pics/p", part{"file", "large", "", append([]byte(head), make([]byte, 200<<10)...)})
		r.wantStatus(status, "/pics/p/_file?thumb=8x8")
	}
}

// gatedBucket is an object store that reports the size of each read, and then waits for a permit.
type gatedBucket struct {
	assets.Bucket
	started chan int64
	proceed chan struct{}
}

// Get implements assets.Objects.
func (b gatedBucket) Get(ctx context.Context, key string, offset, size int64) (io.ReadCloser, error) {
	b.started <- size
	<-b.proceed
	return b.Bucket.Get(context.WithoutCancel(ctx), key, offset, size)
}

func TestThumbnailsAreCreatedInOrder(t *testing.T) {
	apitest.RequireExtension(t, "thumbnail")
	t.Parallel()
	client, err := objects.Open(objectstest.Start(t, "data").Config("data"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	const slots, photos, firstSize = 2, 7, 300 << 10
	bucket := gatedBucket{assets.Bucket{Client: client}, make(chan int64, 2*photos), make(chan struct{})}
	r := newClientWithOptions(t, apitest.Options{Direct: true, Config: func(c *server.Config) {
		c.NewObjects = true
		c.Objects = bucket
		c.MemoryBytes = 256 << 20 // results in two CPU slots on every machine
	}})
	openGate := sync.OnceFunc(func() { close(bucket.proceed) })
	defer openGate()
	r.as(r.Admin).OK("PUT", "/pics/_settings", `{"thumbnails":["8x8"]}`)
	for i := range photos {
		file := photo(t, 16, 16)
		file.content = append(file.content, make([]byte, firstSize+i-len(file.content))...)
		r.upload("PUT", fmt.Sprint("/pics/p", i), file)
	}
	path := func(i int) string { return fmt.Sprintf("/pics/p%d/_file?thumb=8x8", i) }
	request := func(from net.IP, i int) net.Conn {
		conn, err := r.Dial(t.Context(), from)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		fmt.Fprintf(conn, "GET %s%s HTTP/1.1\r\nHost: localhost\r\n\r\n", r.App, path(i))
		return conn
	}
	wantStarted := func(want int) {
		t.Helper()
		waittest.Until(t, "a rendering starts", func() bool { return len(bucket.started) > 0 })
		if got := int(<-bucket.started - firstSize); got != want {
			t.Fatalf("photo %d has started, want %d", got, want)
		}
	}

	var conns []net.Conn
	for i := range photos - 1 {
		conns = append(conns, request(nil, i))
		if i < slots {
			wantStarted(i)
			continue
		}
		waittest.Until(t, "the request waits", func() bool { return int(r.Metric(t, "trellis_thumbnails_waiting")) == i+1-slots })
	}
	conns[0].Close()
	for i := slots; i < photos-2; i++ {
		bucket.proceed <- struct{}{}
		wantStarted(i)
	}
	// Another client does not wait for the remaining request of the first.
	conns = append(conns, request(net.IPv4(127, 0, 0, 2), photos-1))
	wantStarted(photos - 1)
	openGate()
	for _, conn := range conns[1:] {
		resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil || resp.StatusCode != 200 {
			t.Fatal(resp, err)
		}
	}
	waittest.Until(t, "the abandoned thumbnail is created too", func() bool { return r.thumbnailsCreated() == photos })
	r.wantThumbnail(path(0), 8, 8)
	if r.thumbnailsCreated() != photos {
		t.Error("the abandoned thumbnail was not stored")
	}
}

// BenchmarkGallery requests thumbnails of 20 photos of 12 megapixels concurrently. It reports the
// time of the second response as a percentage of the total, which should be below 25 on two cores.
func BenchmarkGallery(b *testing.B) {
	s := apitest.StartWith(b, apitest.Options{Direct: true})
	send := func(method, path, mediaType string, body []byte) {
		req, _ := http.NewRequest(method, s.URL+s.App+path, bytes.NewReader(body))
		req.Header.Set("Authorization", "Bearer "+s.Admin)
		req.Header.Set("Content-Type", mediaType)
		if a, err := s.Send(req); err != nil || a.Status != 200 {
			b.Errorf("%s %s: %d %.200s %v", method, path, a.Status, a.Body, err)
		}
	}
	m := image.NewYCbCr(image.Rect(0, 0, 4000, 3000), image.YCbCrSubsampleRatio420)
	for i := range m.Y {
		m.Y[i] = byte(i%4000/20 + rand.N(20)) // The noise gives the file the size of a real photo.
	}
	var file bytes.Buffer
	if err := imagejpeg.Encode(&file, m, &imagejpeg.Options{Quality: 85}); err != nil {
		b.Fatal(err)
	}
	send("PUT", "/pics/_settings", "application/json", []byte(`{"thumbnails":["200x200"]}`))
	var secondShare float64
	for b.Loop() {
		b.StopTimer()
		finished := make([]time.Duration, 20)
		for i := range finished {
			send("PUT", fmt.Sprint("/pics/p", i), "application/json", []byte(`{"a":1}`))
			send("PUT", fmt.Sprint("/pics/p", i), "image/jpeg", file.Bytes())
		}
		b.StartTimer()
		start := time.Now()
		var requests sync.WaitGroup
		for i := range finished {
			requests.Go(func() {
				send("GET", fmt.Sprintf("/pics/p%d/_file?thumb=200x200", i), "", nil)
				finished[i] = time.Since(start)
			})
		}
		requests.Wait()
		slices.Sort(finished)
		secondShare = max(secondShare, finished[1].Seconds()/slices.Max(finished).Seconds())
	}
	b.ReportMetric(100*secondShare, "%-until-second")
}
