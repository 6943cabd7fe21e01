package usergrid_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/objects"
	"github.com/trellisdb/trellis/internal/objects/objectstest"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
	"github.com/trellisdb/trellis/storage/transfer"
)

// TestFilesInObjectStore verifies that files are written to and read from a configured bucket,
// including range reads. The objects of replaced or deleted files are removed, and an entity keeps
// its file if an upload fails because the object store is unavailable.
func TestFilesInObjectStore(t *testing.T) {
	t.Parallel()
	store := objectstest.Start(t, "data")
	bucket, err := objects.Open(store.Config("data"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(bucket.Close)
	s := apitest.StartWith(t, apitest.Options{Config: func(c *server.Config) {
		c.Objects, c.NewObjects, c.Uploads.FileBytes = assets.Bucket{Client: bucket}, true, 20<<20
	}})
	r := assetClientFor(t, s, "")
	// waitForObjects waits until the bucket contains exactly n objects.
	waitForObjects := func(n int) (keys []string) {
		t.Helper()
		waittest.Until(t, fmt.Sprintf("the bucket has %d objects", n), func() bool {
			keys = store.Keys(t, "data")
			return len(keys) == n
		}, &keys)
		return keys
	}
	app := fmt.Sprint(r.OK("POST", "/items", `{"name":"a"}`).Fields["application"])
	largest := testscale.Pick(1<<20, 17<<20) // A 17 MiB file requires an S3 multipart upload.
	for _, size := range []int{100, 0, 700 << 10, largest} {
		data := jpeg(max(size, 20))[:size]
		a := r.upload("PUT", "/items/a", part{"file", "a.jpg", "image/jpeg", data})
		if a.Status != 200 {
			t.Fatalf("%d bytes: %d %s", size, a.Status, a.Body)
		}
		r.wantMeta(a.Entity(), "image/jpeg", data)
		key := waitForObjects(1)[0]
		if !strings.HasPrefix(key, app+"/") || !bytes.Equal(store.Object(t, "data", key), data) {
			t.Errorf("object %s has the wrong key prefix or contents", key)
		}
		r.wantBytes(r.get("/items/a", "image/jpeg"), data, "image/jpeg")
		if size > 1000 {
			if a := r.get("/items/a", "image/jpeg", "Range", "bytes=990-1009"); a.Status != 206 || a.Body != string(data[990:1010]) {
				t.Errorf("range: %d, %d bytes", a.Status, len(a.Body))
			}
		}
	}
	r.waitForCleanup(1, 0)

	store.SetDown(true)
	if a := r.bytes("PUT", "/items/a", jpeg(10), "Content-Type", "image/jpeg"); a.Status < 500 {
		t.Errorf("with the object store unavailable: %d %s", a.Status, a.Body)
	}
	if a := r.get("/items/a", "image/jpeg"); a.Status < 500 {
		t.Errorf("with the object store unavailable: %d", a.Status)
	}
	store.SetDown(false)
	r.wantBytes(r.get("/items/a", "image/jpeg"), jpeg(largest), "image/jpeg")
	r.OK("DELETE", "/items/a", "")
	waitForObjects(0)
	// The upload that failed while the object store was down leaves a blob and a cleanup task,
	// which remain until the blob expires.
	r.waitForCleanup(1, 1)
}

func TestMisconfiguredObjectStoreIsServerError(t *testing.T) {
	t.Parallel()
	store := objectstest.Start(t, "data")
	wrongKey := store.Config("data")
	wrongKey.SecretKey = "a guess"
	empty := httptest.NewServer(http.NotFoundHandler()) // Some real stores create a missing bucket.
	defer empty.Close()
	noBucket := store.Config("missing")
	noBucket.Endpoint = empty.URL
	r := newClientWithOptions(t, apitest.Options{Direct: true})
	for _, cfg := range []objects.Config{wrongKey, noBucket} {
		bucket, err := objects.Open(cfg)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(bucket.Close)
		r.Assets.WithObjects(assets.Bucket{Client: bucket}, true)
		if a := r.upload("PUT", "/items/a", part{"file", "a.jpg", "image/jpeg", jpeg(100)}); a.Status != 500 {
			t.Errorf("bucket %s: got %d %s, want 500", cfg.Bucket, a.Status, a.Body)
		}
	}
}

// TestFileIsMovedDeletedAndImportedAgain follows a file from the cluster to the object store, while
// it is being read, and then through a deletion, an import and the loss of its object.
func TestFileIsMovedDeletedAndImportedAgain(t *testing.T) {
	apitest.RequireExtension(t, "transfer")
	t.Parallel()
	store := objectstest.Start(t, "data")
	bucket, err := objects.Open(store.Config("data"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(bucket.Close)
	r := newClientWithOptions(t, apitest.Options{Direct: true, Config: func(c *server.Config) {
		c.Objects, c.NewObjects, c.Bucket.Keep = assets.Bucket{Client: bucket}, true, time.Second
	}})
	do := func(method, path, token, body string) string {
		t.Helper()
		a, err := r.Do(method, path, token, body)
		if err != nil || a.Status != 200 {
			t.Fatalf("%s %s: %v, %d %.300s", method, path, err, a.Status, a.Body)
		}
		return a.Body
	}
	const management = "/management/orgs/acme/apps/sandbox"
	data := jpeg(300 << 10)
	r.Assets.WithObjects(assets.Bucket{Client: bucket}, false)
	id := apitest.UUIDOf(t, r.OK("POST", "/items", `{"name":"a"}`))
	r.upload("PUT", "/items/a", part{"file", "a.jpg", "image/jpeg", data})
	r.Assets.WithObjects(assets.Bucket{Client: bucket}, true)

	blobID, blob := r.fileOf(id)
	download, err := r.Assets.Open(t.Context(), entity.FirstApp, blobID, &blob, 10, int64(len(data)-20))
	if err != nil {
		t.Fatal(err)
	}
	defer download.Close()
	head := make([]byte, 70<<10)
	if _, err := io.ReadFull(download, head); err != nil || blob.Object != "" {
		t.Fatalf("read the start of %+v: %v", blob, err)
	}
	super := (&apitest.World{T: t, Server: r.Server}).Login(apitest.SuperuserName, apitest.SuperuserPassword)
	do("POST", "/system/files/move", super, "")
	waittest.Until(t, "the file has been moved", func() bool { _, blob = r.fileOf(id); return blob.Object != "" })
	if tail, err := io.ReadAll(download); err != nil || !bytes.Equal(slices.Concat(head, tail), data[10:len(data)-10]) {
		t.Errorf("the download continued with %d bytes: %v", len(tail), err)
	}
	r.wantBytes(r.get("/items/a", "image/jpeg"), data, "image/jpeg")
	r.checkIntegrity(1)

	// Each import must use a new name, so that the previous tombstone does not apply to it.
	export := do("GET", r.App+"/export?format=ndjson", r.Admin, "")
	for range 2 {
		previous := blob.Object
		r.OK("DELETE", "/items/a", "")
		r.waitForCleanup(0, 0)
		do("POST", management+"/import?part=entities", r.Admin, export)
		do("POST", management+"/import?part=edges", r.Admin, export)
		if _, blob = r.fileOf(id); blob.Object == previous {
			t.Fatalf("the import reused the name %s", previous)
		}
	}
	waittest.Until(t, "the tombstones have expired", func() bool { return slices.Equal(store.Keys(t, "data"), []string{blob.Object}) })
	r.wantBytes(r.get("/items/a", "image/jpeg"), data, "image/jpeg")

	if err := bucket.Delete(t.Context(), blob.Object); err != nil {
		t.Fatal(err)
	}
	_, end, err := transfer.Verify(strings.NewReader(do("GET", r.App+"/export?format=ndjson", r.Admin, "")))
	if err != nil || end.Missing == nil || end.Missing.Count != 1 || !slices.Equal(end.Missing.Entities, []string{"items/" + id}) {
		t.Errorf("the export reports the missing files %+v: %v", end.Missing, err)
	}
}

// fileOf returns the blob of the entity with the given UUID in the collection "items".
func (r *assetClient) fileOf(uuid string) (entity.ID, entity.Blob) {
	r.Helper()
	v, err := r.Node.View(context.Background(), entity.FirstApp)
	if err != nil {
		r.Fatal(err)
	}
	id, _ := entity.ParseID(uuid)
	c, _, errCollection := storage.ReadCollectionID(v, entity.FirstApp, "items")
	e, _, errEntity := storage.ReadEntityByID(v, entity.FirstApp, c, id)
	b, found, err := tables.Blobs.In(entity.FirstApp).Get(v, e.Blob)
	if err = errors.Join(errCollection, errEntity, err, v.Close()); err != nil || !found {
		r.Fatalf("entity %s has no file: %v", uuid, err)
	}
	return e.Blob, b
}

// waitForCleanup waits until the given numbers of blobs and cleanup tasks remain, and then checks
// the integrity of the store.
func (r *assetClient) waitForCleanup(blobs, tasks uint64) {
	r.Helper()
	waittest.Until(r, fmt.Sprintf("%d blobs are left", blobs), func() bool { return r.report().Blobs == blobs })
	r.checkIntegrity(blobs)
	if got := r.report().Tasks; got < tasks {
		r.Errorf("got %d tasks, want at least %d", got, tasks)
	}
}
