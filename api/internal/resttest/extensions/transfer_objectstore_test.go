package extensions_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/objects"
	"github.com/trellisdb/trellis/internal/objects/objectstest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// TestFilesInObjectStoreAreCopied verifies that an export and import give the destination
// application its own copy of each object, and that staged chunks are removed afterward.
func TestFilesInObjectStoreAreCopied(t *testing.T) {
	if testing.Short() {
		t.Skip("imports attached files into an object store repeatedly")
	}
	t.Parallel()
	store := objectstest.Start(t, "data")
	bucket, err := objects.Open(store.Config("data"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(bucket.Close)
	server, err := apitest.OpenWith(t.TempDir(), apitest.Options{Config: func(c *server.Config) {
		c.Objects, c.NewObjects = assets.Bucket{Client: bucket}, true
	}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := server.Close(); err != nil {
			t.Error(err)
		}
	})
	w := &resttest.TransferEnv{Server: server, T: t}
	w.NewApp("shop")
	w.NewApp("copy")
	fillContents(w, "shop")
	before := contentResponses(w, "shop")
	out := w.Export("shop", w.Admin, "")
	lines := strings.SplitAfter(out, "\n")
	w.Load("copy", w.Admin, strings.Join(lines[:len(lines)*2/3], ""), "")
	store.SetDown(true)
	if a, err := w.Do("POST", "/management/orgs/acme/apps/copy/import?part=edges&replace=true", w.Admin, out); err != nil || a.Status == 200 && !strings.Contains(a.Body, `"attached":0`) {
		t.Errorf("without the store: %v %d %s", err, a.Status, a.Body)
	}
	store.SetDown(false)
	if sum := w.Load("copy", w.Admin, out, ""); sum.Failed != 0 || sum.Attached+sum.Had != 7 {
		t.Errorf("import: %s", sum)
	}
	if d := cmp.Diff(before, contentResponses(w, "copy")); d != "" {
		t.Errorf("the copy (-want +got):\n%s", d)
	}
	checkIntegrity(w)
	if sum := w.Load("copy", w.Admin, out, "&replace=true"); sum.Failed != 0 || sum.Had != 7 {
		t.Errorf("repeated import: %s", sum)
	}
	// Wait until the replaced files have been deleted from the object store, which leaves seven
	// objects for each of the two applications.
	waittest.Until(t, "the bucket has 14 objects", func() bool { return len(store.Keys(t, "data")) == 14 })
	for _, app := range []string{"shop", "copy"} {
		a := w.Must("GET", "/management/orgs/acme/apps/"+app+"/tasks", w.Admin, "")
		if fmt.Sprint(a.Fields["count"]) != "0" {
			t.Errorf("tasks of %s: %s", app, a.Body)
		}
	}
}

func TestExportReportsMissingFiles(t *testing.T) {
	t.Parallel()
	store := objectstest.Start(t, "data")
	bucket, err := objects.Open(store.Config("data"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(bucket.Close)
	w := resttest.NewTransferEnv(t)
	w.Assets.WithObjects(assets.Bucket{Client: bucket}, true)
	w.Must("POST", "/acme/shop/items", w.Admin, `{"name":"a"}`)
	uploadFile(w, "shop", "/items/a", "text/plain", []byte("contents"))
	for _, key := range store.Keys(t, "data") {
		if err := bucket.Delete(t.Context(), key); err != nil {
			t.Fatal(err)
		}
	}
	if got := w.Export("shop", w.Admin, ""); !strings.Contains(got, `"missingFiles":{"count":1,"entities":["items/`) {
		t.Errorf("the export does not list the missing file:\n%s", got)
	}
}
