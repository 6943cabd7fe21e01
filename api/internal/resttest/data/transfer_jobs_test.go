package data_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/trellisdb/trellis/api"
	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/objects"
	"github.com/trellisdb/trellis/storage/objects/objectstest"
	"github.com/trellisdb/trellis/storage/waittest"
)

const bucketName = "exports"

// storeEnv is a test environment with an object store.
type storeEnv struct {
	*resttest.TransferEnv
	store  *objectstest.Server
	bucket *objects.Bucket
}

func newStoreEnv(t *testing.T, slice int) *storeEnv {
	store := objectstest.Start(t, bucketName)
	server, err := apitest.OpenWith(t.TempDir(), apitest.Options{Config: func(c *server.Config) {
		c.Transfer.Endpoint, c.Transfer.Region, c.Transfer.PathStyle, c.Transfer.FileBytes = store.URL, objectstest.Region, true, slice
	}})
	apitest.Cleanup(t, func() {
		if err := server.Close(); err != nil {
			t.Errorf("close server: %v", err)
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	bucket, err := objects.Open(objects.Config{
		Endpoint: store.URL, Region: objectstest.Region, Bucket: bucketName, AccessKey: objectstest.AccessKey, SecretKey: objectstest.SecretKey, PathStyle: true,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(bucket.Close)
	w := &resttest.TransferEnv{Server: server, T: t}
	w.NewApp("shop")
	return &storeEnv{TransferEnv: w, store: store, bucket: bucket}
}

// files returns the contents of the objects with the given key prefix, by key.
func (w *storeEnv) files(prefix string) map[string]string {
	w.Helper()
	list, err := w.bucket.List(context.Background(), prefix, "", 1000)
	if err != nil {
		w.Fatal(err)
	}
	found := map[string]string{}
	for _, o := range list {
		r, err := w.bucket.Get(context.Background(), o.Key, 0, -1)
		if err != nil {
			w.Fatal(err)
		}
		text, err := io.ReadAll(r)
		if err != nil || r.Close() != nil {
			w.Fatal(err)
		}
		found[o.Key] = string(text)
	}
	return found
}

func (w *storeEnv) put(key, text string) {
	w.Helper()
	if err := w.bucket.Put(context.Background(), key, strings.NewReader(text), int64(len(text))); err != nil {
		w.Fatal(err)
	}
}

// waitForJobEnd waits until a job has finished or failed, and returns it.
func (w *storeEnv) waitForJobEnd(path string) (job map[string]any) {
	w.Helper()
	waittest.Until(w, "job "+path+" has completed", func() bool {
		job = w.Must("GET", path, w.Admin, "").Entity()
		return job["state"] == "FINISHED" || job["state"] == "FAILED"
	}, &job)
	return job
}

// runExport runs an export to completion and returns its job.
func (w *storeEnv) runExport(path, target string) map[string]any {
	w.Helper()
	a, err := w.Do("POST", "/management/orgs/acme"+path, w.Admin, resttest.JobRequestBody(target))
	id, _ := a.Fields["Export Entity"].(string)
	if err != nil || a.Status != 202 || id == "" {
		w.Fatalf("export%s: %v %d %s", path, err, a.Status, a.Body)
	}
	return w.waitForJobEnd("/management/orgs/acme/export/" + id)
}

// runImport runs an import to completion and returns its job and files.
func (w *storeEnv) runImport(app, target string) (map[string]any, []map[string]any) {
	w.Helper()
	path := "/management/orgs/acme/apps/" + app + "/imports"
	id, _ := w.Must("POST", path, w.Admin, resttest.JobRequestBody(target)).Entity()["uuid"].(string)
	job := w.waitForJobEnd(path + "/" + id)
	return job, w.Must("GET", path+"/"+id+"/files", w.Admin, "").Entities()
}

// TestStoreRoundTrip verifies that an application is unchanged after a multi-file export to an
// object store and an import.
func TestStoreRoundTrip(t *testing.T) {
	t.Parallel()
	w := newStoreEnv(t, 500)
	populate(w.TransferEnv, "shop")
	for i := range 50 {
		envFor(w.TransferEnv, "shop", "POST", "/items", fmt.Sprintf(`{"name":"n%d"}`, i))
	}
	before := w.Export("shop", w.Admin, "")
	if job := w.runExport("/apps/shop/export", bucketName+"/daily"); job["state"] != "FINISHED" || job["target"] != bucketName+"/daily" {
		t.Fatalf("export: %v", job)
	}
	files := w.files("daily/acme/shop/")
	if len(files) < 10 {
		t.Errorf("%d files", len(files))
	}
	w.NewApp("copy")
	job, list := w.runImport("copy", bucketName+"/daily/")
	if job["state"] != "FINISHED" || len(list) != len(files) {
		t.Fatalf("import: %v, %d files", job, len(list))
	}
	for _, f := range list {
		if f["state"] != "FINISHED" || f["failedLineCount"] != json.Number("0") || f["position"] == json.Number("0") {
			t.Errorf("file: %v", f)
		}
	}
	if d := cmp.Diff(strings.Split(resttest.WithoutHeaderAndTrailer(before), "\n"), strings.Split(resttest.WithoutHeaderAndTrailer(w.Export("copy", w.Admin, "")), "\n")); d != "" {
		t.Errorf("export of the copy (-want +got):\n%s", d)
	}
	// No response contains the object store credentials.
	for _, path := range []string{"/management/orgs/acme/apps/copy/imports", "/management/orgs/acme/apps/copy/tasks", "/management/orgs/acme/tasks"} {
		if a := w.Must("GET", path, w.Admin, ""); strings.Contains(a.Body, objectstest.SecretKey) || strings.Contains(a.Body, objectstest.AccessKey) {
			t.Errorf("GET %s: %s", path, a.Body)
		}
	}
}

// TestExportOrganization covers exporting all applications of an organization and exporting a
// single collection.
func TestExportOrganization(t *testing.T) {
	t.Parallel()
	w := newStoreEnv(t, 1<<20)
	populate(w.TransferEnv, "shop")
	envFor(w.TransferEnv, "sandbox", "POST", "/items", `{"name":"sand"}`)
	if job := w.runExport("/export", bucketName+"/all"); job["state"] != "FINISHED" || job["files"] != json.Number("2") {
		t.Fatalf("export: %v", job)
	}
	if files := w.files("all/"); len(files) != 2 {
		t.Errorf("files: %v", files)
	}
	if job := w.runExport("/apps/shop/collection/item/export", bucketName+"/one"); job["state"] != "FINISHED" || job["collection"] != "items" {
		t.Fatalf("export: %v", job)
	}
	for key, text := range w.files("one/") {
		if !strings.Contains(text, "milk") || strings.Contains(text, "ann") {
			t.Errorf("%s:\n%s", key, text)
		}
	}
}

// TestJobCreationIsIdempotent verifies that repeating a request with the same Idempotency-Key
// returns the same job.
func TestJobCreationIsIdempotent(t *testing.T) {
	t.Parallel()
	w := newStoreEnv(t, 1<<20)
	r := &apitest.Rest{T: t, Server: w.Server}
	for _, path := range []string{"/export", "/apps/shop/export", "/apps/shop/imports"} {
		first := ""
		for range 2 {
			_, _, text := r.Exchange("POST", "/management/orgs/acme"+path, resttest.JobRequestBody(bucketName+"/again"),
				"Authorization", "Bearer "+w.Admin, "Content-Type", "application/json", "Idempotency-Key", "once"+path)
			id := jobID.FindString(text)
			if first == "" {
				first = id
			}
			if id == "" || id != first {
				t.Errorf("%s: %s, first %s", path, text, first)
			}
		}
	}
}

var jobID = regexp.MustCompile(`"(Export Entity|uuid)":"[0-9a-f-]{36}"`)

// TestImportSkipsCorruptFiles verifies that an import takes nothing from corrupt files, reports an
// error for each, and continues with the other files.
func TestImportSkipsCorruptFiles(t *testing.T) {
	t.Parallel()
	w := newStoreEnv(t, 1<<20)
	populate(w.TransferEnv, "shop")
	whole := w.Export("shop", w.Admin, "")
	w.put("in/a.json", whole[:len(whole)/2])
	w.put("in/b.json", strings.Replace(whole, "milk", "silk", 1))
	w.put("in/c.json", "hello")
	w.put("in/d.ndjson", `{"uuid":"10000000-0000-4000-8000-000000000001","type":"item","name":"fine","created":5}`+"\n{\"uuid\":1}")
	w.put("in/readme.txt", "no file of ours")
	w.NewApp("copy")
	job, files := w.runImport("copy", bucketName+"/in/")
	if job["state"] != "FAILED" || len(files) != 4 {
		t.Fatalf("import: %v %v", job, files)
	}
	for i, want := range []string{"FAILED", "FAILED", "FAILED", "FINISHED"} {
		if files[i]["state"] != want || (want == "FAILED") != (files[i]["errorMessage"] != nil) {
			t.Errorf("file %d: %v", i, files[i])
		}
	}
	path := fmt.Sprintf("/management/orgs/acme/apps/copy/imports/%s/files/%s", job["uuid"], files[3]["uuid"])
	if f := w.Must("GET", path, w.Admin, "").Entity(); f["importedEntityCount"] != json.Number("1") || f["failedLineCount"] != json.Number("1") {
		t.Errorf("the file: %v", f)
	}
	if errs := w.Must("GET", path+"/errors", w.Admin, "").Entities(); len(errs) != 1 || errs[0]["line"] != json.Number("2") || errs[0]["error"] != "illegal_argument" {
		t.Errorf("errors: %v", errs)
	}
	if n := len(w.Must("GET", "/acme/copy/items", w.Admin, "").Entities()); n != 1 {
		t.Errorf("%d entities", n)
	}
	if job, _ := w.runImport("copy", bucketName+"/nothing/"); job["state"] != "FAILED" || !strings.Contains(fmt.Sprint(job["errorMessage"]), "no file") {
		t.Errorf("import from a prefix without files: got %v, want FAILED", job)
	}
}

// TestJobRequests verifies that an incomplete import or export request fails with an error that
// names the missing property, and that a request cannot specify its own object store.
func TestJobRequests(t *testing.T) {
	t.Parallel()
	w := newStoreEnv(t, 1<<20)
	whole := resttest.JobRequestBody(bucketName)
	for _, path := range []string{"/export", "/apps/shop/export", "/apps/shop/collection/items/export", "/apps/shop/imports"} {
		for _, name := range []string{"properties", "storage_provider", "storage_info", "bucket_location", "s3_access_id", "s3_key"} {
			a, err := w.Do("POST", "/management/orgs/acme"+path, w.Admin, strings.Replace(whole, `"`+name+`"`, `"other"`, 1))
			if err != nil || a.Status != 400 || a.Code() != "null_argument" || !strings.Contains(a.Body, name) {
				t.Errorf("%s without %s: %v %d %s", path, name, err, a.Status, a.Body)
			}
		}
		for _, body := range []string{
			strings.Replace(whole, `"s3_key"`, `"s3_endpoint":"http://169.254.169.254","s3_key"`, 1), strings.Replace(whole, `"s3"`, `"gcs"`, 1), "[]", "",
		} {
			if a, err := w.Do("POST", "/management/orgs/acme"+path, w.Admin, body); err != nil || a.Status != 400 {
				t.Errorf("%s with %s: %v %d %s", path, body, err, a.Status, a.Body)
			}
		}
	}
	if job := w.runExport("/apps/shop/export", "another-bucket"); job["state"] != "FAILED" {
		t.Errorf("export to a nonexistent bucket: got %v, want FAILED", job)
	}
	// Only members of an organization can see its jobs.
	done := w.runExport("/apps/shop/export", bucketName)
	w.Must("POST", "/management/orgs", "", `{"organization":"other","username":"eve","email":"eve@example.test","password":"eve-secret"}`)
	eve, _ := w.Must("POST", "/management/token", "", `{"grant_type":"password","username":"eve","password":"eve-secret"}`).Fields["access_token"].(string)
	for _, path := range []string{"/management/orgs/acme/export/", "/management/orgs/other/export/"} {
		if a, err := w.Do("GET", path+fmt.Sprint(done["uuid"]), eve, ""); err != nil || a.Status != 401 && a.Status != 404 {
			t.Errorf("GET %s: %v %d", path, err, a.Status)
		}
	}
}

// TestCancelImport verifies that an import can be canceled while the object store is unresponsive.
func TestCancelImport(t *testing.T) {
	t.Parallel()
	w := newStoreEnv(t, 1<<20)
	w.store.SetDown(true)
	defer w.store.SetDown(false)
	path := "/management/orgs/acme/apps/shop"
	id, _ := w.Must("POST", path+"/imports", w.Admin, resttest.JobRequestBody(bucketName)).Entity()["uuid"].(string)
	task, _ := w.Must("GET", path+"/tasks/"+id, w.Admin, "").Fields["data"].(map[string]any)
	if task["kind"] != "import" || task["cancellable"] != true {
		t.Errorf("task: %v", task)
	}
	w.Must("DELETE", path+"/tasks/"+id, w.Admin, "")
	if job := w.waitForJobEnd(path + "/imports/" + id); job["state"] != "FAILED" || job["errorMessage"] != "cancelled" {
		t.Errorf("job: %v", job)
	}
	if a, err := w.Do("GET", path+"/tasks/"+id, w.Admin, ""); err != nil || a.Status != 404 {
		t.Errorf("task: %v %d", err, a.Status)
	}
	// If an operator cancels the task directly, the job is reported as failed rather than running
	// forever.
	text, _ := w.Must("POST", path+"/imports", w.Admin, resttest.JobRequestBody(bucketName)).Entity()["uuid"].(string)
	other, ok := entity.ParseID(text)
	if !ok {
		t.Fatalf("import %q", text)
	}
	var errs []error
	for p := range entity.Partition(3) { // The task's partition is unknown, so try all of them.
		errs = append(errs, w.Node.CancelTask(t.Context(), p, other))
	}
	if job := w.waitForJobEnd(path + "/imports/" + text); job["state"] != "FAILED" || job["errorMessage"] != "cancelled" {
		t.Errorf("job: %v, canceled: %v", job, errs)
	}
}

// TestSlowChunkIsStored verifies that the time spent receiving a chunk does not count toward the
// timeout for storing it.
func TestSlowChunkIsStored(t *testing.T) {
	t.Parallel()
	apitest.Simulate(t, func(t *testing.T) {
		timeout := api.DefaultConfig().RequestTimeout
		s := apitest.StartWith(t, apitest.Options{Simulated: true})
		w := &resttest.TransferEnv{Server: s, T: t}
		job := startJob(w, "/management/orgs/acme/apps/sandbox/imports", `{"collection":"items","format":"csv","size":4}`)
		late, send := io.Pipe()
		time.AfterFunc(timeout+timeout/4, func() { _ = send.Close() }) // Closing a pipe always returns nil.
		putBytes(w, job+"/data", io.MultiReader(strings.NewReader("n\n1\n"), late))
	})
}

func TestImportPrefixExcludesSiblingDirectories(t *testing.T) {
	t.Parallel()
	w := newStoreEnv(t, 1<<20)
	for _, key := range []string{"acme/shop/job.0.json", "acme/shop-staging/job.0.json"} {
		w.put(key, `{"uuid":"10000000-0000-4000-8000-000000000001","type":"item"}`)
	}
	for _, prefix := range []string{"/acme/shop", "/acme/shop/job"} {
		if _, files := w.runImport("shop", bucketName+prefix); len(files) != 1 || files[0]["fileName"] != "acme/shop/job.0.json" {
			t.Errorf("import from %s read %v", prefix, files)
		}
	}
}

func TestTransfersRejectInapplicableOptions(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	const imports = "/management/orgs/acme/apps/shop/imports"
	wantFailure(w, 400, "json or csv", "GET", "/acme/shop/export?format=ndjson&collection=items&ql=x=1", "")
	wantFailure(w, 400, "password hashes", "POST", imports+"?credentials=true", resttest.JobRequestBody(bucketName))
	wantFailure(w, 400, "one collection", "POST", imports, `{"collection":"items","replace":true,"properties":{}}`)
	wantFailure(w, 400, "new entities", "POST", imports, `{"collection":"items","format":"csv","size":1,"replace":true}`)
}

func TestExportOfMissingCollectionFails(t *testing.T) {
	t.Parallel()
	w := newStoreEnv(t, 1<<20)
	envFor(w.TransferEnv, "shop", "POST", "/items", `{"name":"a"}`)
	envFor(w.TransferEnv, "shop", "DELETE", "/items/a", "")
	for _, format := range []string{"zip", "ndjson"} {
		path := "/acme/shop/export?format=" + format + "&collection="
		wantFailure(w.TransferEnv, 404, "has no collection", "GET", path+"imets", "")
		w.Must("GET", path+"items", w.Admin, "")   // It exists, but is empty.
		w.Must("GET", path+"folders", w.Admin, "") // It is built in.
	}
	if job := w.runExport("/apps/shop/collection/imets/export", bucketName+"/one"); job["state"] != "FAILED" {
		t.Errorf("got job %v, want the state FAILED", job)
	}
}

func TestImportJobReportsWarnings(t *testing.T) {
	t.Parallel()
	w := newStoreEnv(t, 1<<20)
	envFor(w.TransferEnv, "shop", "POST", "/cubes", `{"n":1}`)
	w.runExport("/apps/shop/export", bucketName+"/all")
	const functions = "/management/orgs/acme/apps/sandbox/functions"
	w.Must("PUT", functions, w.Admin, fmt.Sprintf(`{"code":%q}`, resttest.Prelude+resttest.DoubleCode))
	waittest.Until(t, "the migration has finished", func() bool {
		return strings.Contains(w.Must("GET", functions+"/migrations", w.Admin, "").Body, `"state":"finished"`)
	})
	if _, files := w.runImport("sandbox", bucketName+"/all"); !strings.Contains(fmt.Sprint(files), "predates migration double") {
		t.Errorf("got files %v, want a warning about the migration", files)
	}
}

func TestImportRejectsUnsupportedVersion(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	for _, part := range []string{"entities", "edges"} {
		wantFailure(w, 400, "version 99", "POST", "/management/orgs/acme/apps/shop/import?part="+part, `{"kind":"header","format":"trellis-export","version":99}`)
	}
}

func TestStoreExportOfCollectionIncludesConnections(t *testing.T) {
	t.Parallel()
	w := newStoreEnv(t, 1<<20)
	envFor(w.TransferEnv, "shop", "POST", "/items", `[{"name":"a"},{"name":"b"}]`)
	envFor(w.TransferEnv, "shop", "POST", "/items/a/likes/items/b", "")
	w.runExport("/apps/shop/collection/items/export?connections=true", bucketName+"/one")
	if got := fmt.Sprint(w.files("one/")); !strings.Contains(got, `"likes"`) {
		t.Errorf("the export lacks the connection: %s", got)
	}
}
