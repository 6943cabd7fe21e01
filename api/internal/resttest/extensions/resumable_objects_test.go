package extensions_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/objects"
	"github.com/trellisdb/trellis/internal/objects/objectstest"
	"github.com/trellisdb/trellis/node/recovery"
	"github.com/trellisdb/trellis/storage"
)

func TestRestoredClusterCannotContinueTheUploadsOfItsOriginal(t *testing.T) {
	var bucket server.Objects
	e := openUploadEnv(t, true, func(c *server.Config) { bucket = c.Objects })
	u := e.create(e.Rest, "original")
	backup, err := e.Node.Backup(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(t.TempDir(), "restored")
	_, err = recovery.Restore(t.Context(), recovery.Config{Storage: storage.DefaultConfig(dir), Version: "test"}, backup)
	if err = errors.Join(err, backup.Close()); err != nil {
		t.Fatal(err)
	}
	id := u.Resume()["uuid"].(string)

	s, err := apitest.OpenWith(dir, apitest.Options{Empty: true, Direct: true, Config: func(c *server.Config) {
		c.Objects, c.NewObjects = bucket, true
	}})
	if err != nil {
		t.Fatal(err)
	}
	apitest.Cleanup(t, func() { _ = s.Close() })
	restored := &apitest.Rest{T: t, Server: s, Token: e.Token}
	copied := resttest.Upload{Rest: restored, Path: u.Path, Content: "replaced"}
	wantStatus(t, "paused copy", copied.Patch(0, 8), 404, "expired")
	own := resttest.CreateUpload(restored, e.App+"/clips", "hello")
	own.Store(0, 2)
	own.Resume()
	e.awaitObjects(2)
	if err := s.Node.Resume(t.Context()); err != nil {
		t.Fatal(err)
	}
	wantStatus(t, "resumed copy", copied.Patch(0, 8), 404, "expired")
	wantStatus(t, "original", resttest.Tus(e.Rest, "GET", e.App+"/clips/"+id+"/_file", ""), 200, "original")
}

// s3Failure is an error response of an object store.
type s3Failure struct {
	status int
	body   string
}

func s3Error(status int, code string) s3Failure {
	return s3Failure{status, "<Error><Code>" + code + "</Code></Error>"}
}

// openFailingBucket returns a bucket whose requests get *failure while that is not nil.
func openFailingBucket(t *testing.T, failure *atomic.Pointer[s3Failure]) server.Objects {
	cfg := objectstest.Start(t, "data").Config("data")
	target, err := url.Parse(cfg.Endpoint)
	if err != nil {
		t.Fatal(err)
	}
	store := httputil.NewSingleHostReverseProxy(target)
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if f := failure.Load(); f != nil {
			w.WriteHeader(f.status)
			io.WriteString(w, f.body)
			return
		}
		store.ServeHTTP(w, r)
	}))
	t.Cleanup(proxy.Close)
	cfg.Endpoint = proxy.URL
	client, err := objects.Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	return assets.Bucket{Client: client}
}

func TestErrorOfTheObjectStoreIsNeitherTheClientsNorPermanent(t *testing.T) {
	var failure atomic.Pointer[s3Failure]
	bucket := openFailingBucket(t, &failure)
	e := openUploadEnv(t, false, func(c *server.Config) { c.Objects, c.NewObjects = bucket, true })
	e.OK("PUT", "/clips/_settings", `{"thumbnails":["1x1"]}`)
	for f, status := range map[s3Failure]int{
		s3Error(400, "RequestTimeout"): 503, {408, ""}: 503,
		s3Error(400, "InvalidRequest"): 500, s3Error(404, "NoSuchBucket"): 500, {404, "<html>no backend</html>"}: 500,
	} {
		thumbnail := fmt.Sprint(e.App, "/clips/", e.create(e.Rest, tinyGIF).Resume()["uuid"], "/_file?thumb=1x1")
		u := e.create(e.Rest, "hello")
		u.Store(0, 2)
		failure.Store(&f)
		wantStatus(t, fmt.Sprint("thumbnail with ", f), resttest.Tus(e.Rest, "GET", thumbnail, ""), status, "")
		wantStatus(t, fmt.Sprint("PATCH with ", f), u.Patch(2, 5), 503, "resume it later")
		failure.Store(nil)
		wantStatus(t, fmt.Sprint("thumbnail after ", f), resttest.Tus(e.Rest, "GET", thumbnail, ""), 200, "")
		u.Resume()
	}
}

// meteredBucket counts the bytes of whole objects that are read and written.
type meteredBucket struct {
	server.Objects
	bytes *atomic.Int64
}

func (b meteredBucket) Get(ctx context.Context, key string, offset, size int64) (io.ReadCloser, error) {
	b.bytes.Add(size)
	return b.Objects.Get(ctx, key, offset, size)
}

func (b meteredBucket) Put(ctx context.Context, key string, body io.Reader, size int64) error {
	b.bytes.Add(size)
	return b.Objects.Put(ctx, key, body, size)
}

func TestSmallPatchesDoNotCopyTheTail(t *testing.T) {
	var transferred atomic.Int64
	e := openUploadEnv(t, true, func(c *server.Config) { c.Objects = meteredBucket{c.Objects, &transferred} })
	const start, patches = 100_000, 40
	u := e.create(e.Rest, randomText(objects.MinPart+10))
	u.Store(0, start)
	transferred.Store(0)
	for offset := start; offset < start+patches; offset++ {
		u.Store(offset, offset+1)
		u.Store(offset+1, offset+1)
	}
	if n := transferred.Load(); n > 10*patches {
		t.Errorf("%d bytes have caused the transfer of %d", patches, n)
	}
	tails := slices.DeleteFunc(e.store.Keys(t, "data"), func(key string) bool { return !strings.Contains(key, ".tail") })
	if len(tails) > 6 {
		t.Errorf("tail has %d objects, want at most 6", len(tails))
	}
	u.Resume()
	e.awaitObjects(1)
	e.check()
}
