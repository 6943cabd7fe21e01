package server

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/objects"
	"github.com/trellisdb/trellis/internal/objects/objectstest"
)

func TestPausedClusterChangesOnlyItsOwnObjects(t *testing.T) {
	store := objectstest.Start(t, "data")
	client, err := objects.Open(store.Config("data"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	store.PutObject(t, "data", "app/file", []byte("original"))
	paused := true
	var log strings.Builder
	b := &guardedBucket{
		Objects: assets.Bucket{Client: client}, cluster: "copy", paused: func() bool { return paused },
		log: slog.New(slog.NewTextHandler(&log, nil)),
	}
	ctx := t.Context()
	put := func(key string) error { return b.Put(ctx, key, strings.NewReader("x"), 1) }
	_, startErr := b.StartUpload(ctx, "app/file")
	_, partErr := b.PutPart(ctx, "app/file", "id", 1, strings.NewReader("x"), 1)
	_, deleteErr := b.DeleteAll(ctx, "app/")
	for i, err := range []error{
		put("app/file"), b.Delete(ctx, "app/file"), b.CompleteUpload(ctx, "app/file", "id", nil), b.AbortUploads(ctx, "app/"),
		startErr, partErr, deleteErr,
	} {
		if !fault.Is(err, fault.Conflict) {
			t.Errorf("change %d: got %v, want a conflict", i, err)
		}
	}
	if got := string(store.Object(t, "data", "app/file")); got != "original" {
		t.Errorf("object contains %q", got)
	}
	for i, err := range []error{put("app/new"), put("app/copy"), put("app/copy"), b.Delete(ctx, "app/copy")} {
		if err != nil {
			t.Errorf("own change %d: %v", i, err)
		}
	}
	paused = false
	if err := b.Delete(ctx, "app/file"); err != nil {
		t.Errorf("deletion after the pause: %v", err)
	}

	for range 2 {
		if put("") == nil {
			t.Error("object without a name was stored")
		}
	}
	if n := strings.Count(log.String(), "request to the object store failed"); n != 1 {
		t.Errorf("got %d entries for two failures, want 1: %s", n, &log)
	}
}
