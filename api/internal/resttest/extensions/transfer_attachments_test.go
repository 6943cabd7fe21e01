package extensions_test

import (
	"context"
	"encoding/base64"
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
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
			{"POST", "/management/orgs/acme/apps/shop/export", storeJobBody},
			{"POST", "/management/orgs/acme/apps/shop/imports", uploadBody},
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

// TestClientDisconnectDuringExport verifies that an interrupted export releases its resources, so
// that other exports can run.
func TestClientDisconnectDuringExport(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	fillContents(w, "shop")
	for range 8 {
		if a, err := w.Do("HEAD", "/acme/shop/export", w.Admin, ""); err != nil || a.Status >= 500 && a.Status != 503 {
			t.Errorf("HEAD: %v %d", err, a.Status)
		}
		ctx, cancel := context.WithCancel(w.Context())
		abortExport(ctx, w, cancel)
	}
	waittest.Until(t, "the memory is returned", func() bool { return w.Resources.Memory.Used() == 0 })
}
