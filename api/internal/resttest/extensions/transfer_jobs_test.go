package extensions_test

import (
	"io"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api"
	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/storage/entity"
)

// uploadBody starts an import that waits for its file.
const uploadBody = `{"collection":"items","format":"csv","size":4}`

// TestJobCreationIsIdempotent verifies that repeating a request with the same Idempotency-Key
// returns the same job.
func TestJobCreationIsIdempotent(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	envFor(w, "shop", "POST", "/items", `{"name":"a"}`)
	r := &apitest.Rest{T: t, Server: w.Server}
	for path, body := range map[string]string{"/exports": `{"collection":"items","format":"csv"}`, "/imports": uploadBody} {
		first := ""
		for range 2 {
			_, _, text := r.Exchange("POST", resttest.ShopManagement+path, body,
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

var jobID = regexp.MustCompile(`"uuid":"[0-9a-f-]{36}"`)

// TestCancelImport verifies that an import can be canceled while it waits for its file.
func TestCancelImport(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	path := "/management/orgs/acme/apps/shop"
	id, _ := w.Must("POST", path+"/imports", w.Admin, uploadBody).Entity()["uuid"].(string)
	task, _ := w.Must("GET", path+"/tasks/"+id, w.Admin, "").Fields["data"].(map[string]any)
	if task["kind"] != "import-file" || task["cancellable"] != true {
		t.Errorf("task: %v", task)
	}
	w.Must("DELETE", path+"/tasks/"+id, w.Admin, "")
	if job := waitForJob(w, path+"/imports/"+id); job.State != "FAILED" || job.Message != "cancelled" {
		t.Errorf("job: %v", job)
	}
	if a, err := w.Do("GET", path+"/tasks/"+id, w.Admin, ""); err != nil || a.Status != 404 {
		t.Errorf("task: %v %d", err, a.Status)
	}
	// If an operator cancels the task directly, the job is reported as failed rather than running
	// forever.
	text, _ := w.Must("POST", path+"/imports", w.Admin, uploadBody).Entity()["uuid"].(string)
	other, ok := entity.ParseID(text)
	if !ok {
		t.Fatalf("import %q", text)
	}
	var errs []error
	for p := range entity.Partition(3) { // The task's partition is unknown, so try all of them.
		errs = append(errs, w.Node.CancelTask(t.Context(), p, other))
	}
	if job := waitForJob(w, path+"/imports/"+text); job.State != "FAILED" || job.Message != "cancelled" {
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

func TestTransfersRejectInapplicableOptions(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	const imports = "/management/orgs/acme/apps/shop/imports"
	wantFailure(w, 400, "json, csv or xlsx", "GET", "/acme/shop/export?format=ndjson&collection=items&ql=x=1", "")
	wantFailure(w, 400, "password hashes", "POST", imports+"?credentials=true", uploadBody)
	wantFailure(w, 400, "to update entities", "POST", imports, `{"collection":"items","format":"csv","size":1,"replace":true}`)
}

func TestExportOfMissingCollectionFails(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	envFor(w, "shop", "POST", "/items", `{"name":"a"}`)
	envFor(w, "shop", "DELETE", "/items/a", "")
	for _, format := range []string{"zip", "ndjson"} {
		path := "/acme/shop/export?format=" + format + "&collection="
		wantFailure(w, 404, "has no collection", "GET", path+"imets", "")
		w.Must("GET", path+"items", w.Admin, "")   // It exists, but is empty.
		w.Must("GET", path+"folders", w.Admin, "") // It is built in.
	}
}

func TestImportRejectsUnsupportedVersion(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	for _, part := range []string{"entities", "edges"} {
		wantFailure(w, 400, "version 99", "POST", "/management/orgs/acme/apps/shop/import?part="+part, `{"kind":"header","format":"trellis-export","version":99}`)
	}
}
