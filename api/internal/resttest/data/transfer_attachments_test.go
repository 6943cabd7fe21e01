package data_test

import (
	"context"
	"encoding/base64"
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/internal/transfer"
	"github.com/trellisdb/trellis/storage/waittest"
)

// TestInvalidContentLinesAreRejected verifies that invalid lines are reported by line number and
// that the other lines are imported.
func TestInvalidContentLinesAreRejected(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	const a, b, c = "10000000-0000-4000-8000-000000000001", "10000000-0000-4000-8000-000000000002", "10000000-0000-4000-8000-000000000003"
	items := `{"kind":"entity","collection":"items","uuid":"` + a + `","created":1000,"data":{"name":"milk"}}` + "\n" +
		`{"kind":"entity","collection":"users","uuid":"` + b + `","created":1000,"data":{"username":"ann"}}` + "\n"
	data := func(owner, blob string, size, chunk, offset int, text string) string {
		return fmt.Sprintf(`{"kind":"data","collection":"items","uuid":"%s","blob":"%s","size":%d,"chunk":%d,"offset":%d,"bytes":"%s"}`,
			owner, blob, size, chunk, offset, base64.StdEncoding.EncodeToString([]byte(text)))
	}
	for _, tc := range []struct{ line, code string }{
		{data(c, c, 2, 4, 0, "ab"), "service_resource_not_found"},
		{data(a, c, 5, 3, 3, "ab"), "entity_not_found"}, // The first chunk is missing.
		{data(a, c, 5, 3, 1, "abc"), "illegal_argument"},
		{data(a, c, 5, 3, 0, "ab"), "illegal_argument"},
		{data(a, c, 5, 1, 0, "a"), "illegal_argument"},
		{data(a, c, 5, 0, 0, "abcde"), "illegal_argument"},
		{data(a, "x", 2, 4, 0, "ab"), "illegal_argument"},
		{data(a, c, 6<<20, 1<<20, 0, strings.Repeat("a", 1<<20)), "request_too_large"},
		{data(a, c, 2, 4, 0, "a") + "\n" + data(a, c, 2, 4, 0, "ab"), "illegal_argument"},
		{strings.Replace(data(a, c, 2, 4, 0, "ab"), `"bytes":"`, `"bytes":"!`, 1), "json_parse"},
		{`{"kind":"feed","collection":"users","uuid":"` + b + `","list":"feed","activities":["` + c + `"]}`, "service_resource_not_found"},
		{`{"kind":"feed","collection":"users","uuid":"` + c + `","list":"feed","activities":[]}`, "service_resource_not_found"},
		{`{"kind":"feed","collection":"items","uuid":"` + a + `","list":"feed","activities":[]}`, "illegal_argument"},
		{`{"kind":"feed","collection":"users","uuid":"` + b + `","list":"other","activities":[]}`, "illegal_argument"},
		{`{"kind":"counter","name":"application.entities","day":0,"minutes":[[0,1]]}`, "illegal_argument"},
		{`{"kind":"counter","name":"a..b","day":0,"minutes":[[0,1]]}`, "illegal_argument"},
		{`{"kind":"counter","name":"a","day":5,"minutes":[[0,1]]}`, "illegal_argument"},
		{`{"kind":"counter","name":"a","day":0,"minutes":[[1440,1]]}`, "illegal_argument"},
		{`{"kind":"counter","name":"a","day":0,"minutes":[[1,1],[1,1]]}`, "illegal_argument"},
		{`{"kind":"counter","name":"a","day":0,"minutes":[[1,1.5]]}`, "json_parse"},
		{`{"kind":"counter","name":"a","resets":1,"buckets":[["hour",1,1,1]]}`, "illegal_argument"},
		{`{"kind":"counter","name":"a","resets":1,"buckets":[["hour",0,1,2]]}`, "illegal_argument"},
		{`{"kind":"counter","name":"a","resets":1,"buckets":[["eon",0,1,1]]}`, "illegal_argument"},
		{`{"kind":"counter","name":"a","user":"x","day":0,"minutes":[]}`, "illegal_argument"},
	} {
		sum := w.Load("shop", w.Admin, items+"{}\n"+tc.line+"\n", "")
		var codes []string
		for _, e := range sum.Errors {
			codes = append(codes, fmt.Sprintf("%d %s", e.Line, e.Error))
		}
		if got, want := strings.Join(codes, ", "), "4 "+tc.code; got != want {
			t.Errorf("%.200s\n%s, want %s", tc.line, sum, want)
		}
	}
	checkIntegrity(w)
	// Two entities cannot share the same blob.
	w.Must("DELETE", "/acme/shop/items/milk", w.Admin, "")
	other := strings.Replace(strings.Replace(items, a, c, 1), "milk", "bread", 1)
	if sum := w.Load("shop", w.Admin, items+other+data(a, b, 2, 4, 0, "ab")+"\n"+data(c, b, 2, 4, 0, "ab"), ""); sum.Failed != 1 || sum.Errors[0].Error != "conflict" || sum.Attached != 1 {
		t.Errorf("blob shared by two entities: got %s, want one conflict", sum)
	}
	// Metadata values that are invalid in HTTP headers are dropped.
	line := strings.Replace(data(c, c, 2, 4, 0, "ab"), `"bytes"`, `"metadata":{"content-type":"a/b\r\nX: y","etag":"\"e\"","last-modified":99999999999999,"more":1},"bytes"`, 1)
	if sum := w.Load("shop", w.Admin, line, ""); sum.Attached != 1 {
		t.Errorf("metadata: %s", sum)
	}
	e, _ := w.Must("GET", "/acme/shop/items/bread", w.Admin, "").Entity()["file-metadata"].(map[string]any)
	if len(e) != 3 || e["etag"] != `"e"` || fmt.Sprint(e["content-length"]) != "2" {
		t.Errorf("metadata: %v", e)
	}
	checkIntegrity(w)
}

// TestContentsRequireMembership verifies that only members of an application's organization can
// export or import its contents.
func TestContentsRequireMembership(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	fillContents(w, "shop")
	out := w.Export("shop", w.Admin, "")
	w.Must("POST", "/management/orgs", "", `{"organization":"other","username":"eve","email":"eve@example.test","password":"eve-secret"}`)
	eve, _ := w.Must("POST", "/management/token", "", `{"grant_type":"password","username":"eve","password":"eve-secret"}`).Fields["access_token"].(string)
	user, _ := w.Must("POST", "/acme/shop/users", w.Admin, `{"username":"kim","password":"kim-secret"}`).Entity()["uuid"].(string)
	kim, _ := w.Must("POST", "/acme/shop/token", "", `{"grant_type":"password","username":"kim","password":"kim-secret"}`).Fields["access_token"].(string)
	if user == "" || kim == "" || eve == "" {
		t.Fatal("sign-in failed")
	}
	for _, token := range []string{eve, kim, ""} {
		for _, req := range [][3]string{
			{"GET", "/acme/shop/export?format=ndjson", ""},
			{"POST", "/management/orgs/acme/apps/shop/import?part=edges&replace=true", out},
			{"POST", "/management/orgs/acme/apps/shop/export", resttest.JobRequestBody("b")},
			{"POST", "/management/orgs/acme/apps/shop/imports", resttest.JobRequestBody("b")},
		} {
			if a, err := w.Do(req[0], req[1], token, req[2]); err != nil || a.Status != 401 || a.Code() == "" {
				t.Errorf("%s %s: %v %d %.200s", req[0], req[1], err, a.Status, a.Body)
			}
		}
	}
	// The owner of another organization cannot reach the application by using their own
	// organization's name in the path.
	if a, err := w.Do("POST", "/management/orgs/other/apps/shop/import?part=edges", eve, out); err != nil || a.Status == 200 {
		t.Errorf("through another organization: %v %d %.200s", err, a.Status, a.Body)
	}
}

// TestCancelExport verifies that an export can be canceled while the object store is unresponsive,
// and that one application of a multi-application export can be canceled.
func TestCancelExport(t *testing.T) {
	t.Parallel()
	w := newStoreEnv(t, 1<<20)
	w.NewApp("other")
	fillContents(w.TransferEnv, "shop")
	w.store.SetDown(true)
	defer w.store.SetDown(false)
	a, err := w.Do("POST", "/management/orgs/acme/apps/shop/export", w.Admin, resttest.JobRequestBody(bucketName))
	job, _ := a.Fields["Export Entity"].(string)
	if err != nil || a.Status != 202 || job == "" {
		t.Fatalf("export: %v %d %s", err, a.Status, a.Body)
	}
	w.cancel("shop", job)
	if e := w.waitForJobEnd("/management/orgs/acme/export/" + job); e["state"] != "FAILED" {
		t.Errorf("job: %v", e)
	}
	files := w.Must("GET", "/management/orgs/acme/export/"+job+"/files", w.Admin, "").Entities()
	if len(files) != 1 || files[0]["state"] != "FAILED" || files[0]["errorMessage"] != "cancelled" {
		t.Errorf("files: %v", files)
	}
	a, err = w.Do("POST", "/management/orgs/acme/export", w.Admin, resttest.JobRequestBody(bucketName+"/all"))
	if job, _ = a.Fields["Export Entity"].(string); err != nil || job == "" {
		t.Fatalf("export: %v %d %s", err, a.Status, a.Body)
	}
	w.cancel("shop", job)
	w.store.SetDown(false)
	if e := w.waitForJobEnd("/management/orgs/acme/export/" + job); e["state"] != "FAILED" || e["errorMessage"] != "1 of 3 files failed" {
		t.Errorf("organization export = %v, want 1 of 3 files failed", e)
	}
	// The complete export has several files. A running step is stopped asynchronously, so an upload
	// that was in flight during the cancellation can still succeed.
	if n := len(w.files("all/acme/shop/")); n > 1 {
		t.Errorf("canceled export wrote %d files", n)
	}
	if n := len(w.files("all/acme/other/")); n != 1 {
		t.Errorf("the other application has %d files, want 1", n)
	}
	w.runExport("/apps/shop/export", bucketName+"/complete")
	if n := len(w.files("complete/acme/shop/")); n < 2 {
		t.Errorf("complete export wrote %d files, want at least 2", n)
	}
}

// cancel waits for the task that exports an application and cancels it.
func (w *storeEnv) cancel(app, job string) {
	w.Helper()
	path := "/management/orgs/acme/apps/" + app + "/tasks"
	waittest.Until(w, "job "+job+" has a task", func() bool {
		list, _ := w.Must("GET", path, w.Admin, "").Fields["data"].([]any)
		for _, one := range list {
			task, _ := one.(map[string]any)
			if task["kind"] != "export" {
				continue
			}
			if task["cancellable"] != true {
				w.Errorf("task: %v", task)
			}
			w.Must("DELETE", fmt.Sprint(path, "/", task["uuid"]), w.Admin, "")
			return true
		}
		return false
	})
}

// TestClientDisconnectDuringExport verifies that an interrupted export releases its resources, so
// that other exports can run.
func TestClientDisconnectDuringExport(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	fillContents(w, "shop")
	for range 2 * transfer.DefaultConfig().MaxExports {
		if a, err := w.Do("HEAD", "/acme/shop/export", w.Admin, ""); err != nil || a.Status >= 500 && a.Status != 503 {
			t.Errorf("HEAD: %v %d", err, a.Status)
		}
		ctx, cancel := context.WithCancel(w.Context())
		abortExport(w, ctx, cancel)
	}
	waittest.Until(t, "others can export", func() bool {
		a, err := w.Do("GET", "/acme/shop/export?format=ndjson", w.Admin, "")
		return err == nil && a.Status == 200
	})
}
