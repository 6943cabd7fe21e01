package extensions_test

import (
	"context"
	"io"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/objects"
	"github.com/trellisdb/trellis/internal/objects/objectstest"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/storagetest"
)

// interceptedBucket is an object store that calls a function instead of storing an object.
type interceptedBucket struct {
	assets.Bucket
	put func()
}

// Put implements assets.Objects.
func (b interceptedBucket) Put(context.Context, string, io.Reader, int64) error {
	b.put()
	return nil
}

// TestFailedUploadReleasesItsReservation fills the disk after a file has been stored and before it
// is attached to its entity.
func TestFailedUploadReleasesItsReservation(t *testing.T) {
	bucket, err := objects.Open(objectstest.Start(t, "data").Config("data"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(bucket.Close)
	const size = 300 << 10
	var free, freeAfterPut atomic.Uint64
	free.Store(1 << 40)
	var c quotaClient
	setFree := func(n uint64) {
		free.Store(n)
		for c.Node.DiskSpace().Free != n && t.Context().Err() == nil {
			time.Sleep(time.Millisecond)
		}
	}
	c = openQuotaClient(t, func(cfg *server.Config) {
		cfg.Node.Storage.FS = storagetest.WithFreeSpace(storagetest.NewDisk(), &free)
		cfg.Node.SpaceInterval = 20 * time.Millisecond
		cfg.Objects, cfg.NewObjects = interceptedBucket{Bucket: assets.Bucket{Client: bucket}, put: func() { setFree(freeAfterPut.Load()) }}, true
	})
	c.OK("POST", "/items", `{"name":"a"}`)
	c.allow(10 * size)
	before := c.used()

	freeAfterPut.Store(256 << 20) // Deletes are accepted.
	c.upload(c.Token, "/items/a", size, 503)
	setFree(1 << 40)
	if used := c.used(); used != before {
		t.Errorf("usage after the failed upload is %d, want %d", used, before)
	}

	freeAfterPut.Store(1 << 20) // Nothing is accepted, so only the cleanup task can release the space.
	c.upload(c.Token, "/items/a", size, 503)
	setFree(1 << 40)
	app, err := c.Directory.Application(t.Context(), "acme", "sandbox")
	if err != nil {
		t.Fatal(err)
	}
	v, err := c.Node.View(t.Context(), app.Number)
	if err != nil {
		t.Fatal(err)
	}
	defer v.Close()
	tasks, _, err := storage.TasksOf(v, app.Number, 100)
	if err != nil {
		t.Fatal(err)
	}
	cleanups := 0
	for _, task := range tasks {
		if task.Kind == entity.TaskDropBlob {
			cleanups++
			if ttl := time.Duration(task.NotBefore-task.Created) * time.Millisecond; ttl > 4*time.Minute {
				t.Errorf("blob of the failed upload expires after %s", ttl)
			}
		}
	}
	if cleanups == 0 {
		t.Error("the failed upload has no cleanup task")
	}
}
