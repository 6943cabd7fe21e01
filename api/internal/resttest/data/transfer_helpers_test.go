package resttest_test

import (
	"archive/zip"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/storage/transfer"
)

// testEnv is a test server with the organization "acme" and the application "shop".
type testEnv struct {
	*apitest.Server
	*testing.T
	super string
}

func newTestEnv(t *testing.T) *testEnv {
	w := &testEnv{Server: apitest.Start(t), T: t}
	a := w.must("POST", "/management/token", "", `{"grant_type":"password","username":"`+apitest.SuperuserName+`","password":"`+apitest.SuperuserPassword+`"}`)
	w.super, _ = a.Fields["access_token"].(string)
	w.newApp("shop")
	return w
}

func (w *testEnv) newApp(name string) {
	w.Helper()
	w.must("POST", "/management/orgs/acme/apps", w.Admin, `{"name":"`+name+`"}`)
}

// must sends a request and fails the test unless it succeeds.
func (w *testEnv) must(method, path, token, body string) apitest.Response {
	w.Helper()
	a, err := w.Do(method, path, token, body)
	if err != nil || a.Status != 200 {
		w.Fatalf("%s %s: %v %d %.500s", method, path, err, a.Status, a.Body)
	}
	return a
}

func (w *testEnv) in(app, method, path, body string) string {
	w.Helper()
	id, _ := w.must(method, "/acme/"+app+path, w.Admin, body).Entity()["uuid"].(string)
	return id
}

// export returns the lines of an export and checks that the export is complete.
func (w *testEnv) export(app, token, query string) string {
	w.Helper()
	a := w.must("GET", "/acme/"+app+"/export?format=ndjson"+query, token, "")
	if _, _, err := transfer.Verify(strings.NewReader(a.Body)); err != nil {
		w.Fatalf("export of %s: %v\n%.2000s", app, err, a.Body)
	}
	return a.Body
}

// withoutHeaderAndTrailer returns an export without its first and last lines.
func withoutHeaderAndTrailer(text string) string {
	_, rest, _ := strings.Cut(text, "\n")
	return rest[:strings.LastIndexByte(strings.TrimSuffix(rest, "\n"), '\n')+1]
}

type importTotals struct {
	Imported, Existing, Linked, Attached, Had, Listed, Counted, Failed int
	Errors                                                             []struct {
		Line  int
		Error string
	}
}

// load imports lines in two passes: entities, then edges.
func (w *testEnv) load(app, token, lines, query string) (sum importTotals) {
	w.Helper()
	for _, part := range []string{"entities", "edges"} {
		a := w.must("POST", "/management/orgs/acme/apps/"+app+"/import?part="+part+query, token, lines)
		var response struct{ Data importTotals }
		if err := json.Unmarshal([]byte(a.Body), &response); err != nil {
			w.Fatal(err)
		}
		sum.Imported += response.Data.Imported
		sum.Existing += response.Data.Existing
		sum.Linked += response.Data.Linked
		sum.Attached += response.Data.Attached
		sum.Had += response.Data.Had
		sum.Listed += response.Data.Listed
		sum.Counted += response.Data.Counted
		sum.Failed += response.Data.Failed
		sum.Errors = append(sum.Errors, response.Data.Errors...)
	}
	return sum
}

func (c importTotals) String() string {
	return fmt.Sprintf("imported %d existing %d linked %d attached %d had %d listed %d counted %d failed %d %v",
		c.Imported, c.Existing, c.Linked, c.Attached, c.Had, c.Listed, c.Counted, c.Failed, c.Errors)
}

// unzip returns the content of the only file in a zip archive.
func unzip(t *testing.T, b []byte) string {
	t.Helper()
	z, err := zip.NewReader(bytes.NewReader(b), int64(len(b)))
	if err != nil || len(z.File) != 1 {
		t.Fatalf("zip: %v", err)
	}
	f, err := z.File[0].Open()
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	text, err := io.ReadAll(f)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// abortExport starts an export and disconnects after reading a few bytes.
func (w *testEnv) abortExport(ctx context.Context, cancel func()) {
	w.Helper()
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, w.URL+"/acme/shop/export?format=ndjson", nil)
	if err != nil {
		w.Fatal(err)
	}
	req.Header.Set("Authorization", "Bearer "+w.Admin)
	transport := apitest.NewTransport()
	transport.DisableKeepAlives = true
	client := &http.Client{Transport: transport}
	resp, err := client.Do(req)
	if err != nil {
		w.Fatal(err)
	}
	if _, err := io.ReadFull(resp.Body, make([]byte, 100)); err != nil && resp.StatusCode == 200 {
		w.Error(err)
	}
	cancel()
	_ = resp.Body.Close() // The error is irrelevant because the response was aborted.
}
