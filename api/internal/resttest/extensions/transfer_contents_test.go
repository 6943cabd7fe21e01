package extensions_test

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"mime/multipart"
	"net/http"
	"net/textproto"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/raftfsm/verify"
	"github.com/trellisdb/trellis/storage/entity"
)

// uploadFile attaches a file to an entity.
func uploadFile(w *resttest.TransferEnv, app, path, kind string, data []byte) {
	w.Helper()
	var body bytes.Buffer
	form := multipart.NewWriter(&body)
	part, err := form.CreatePart(textproto.MIMEHeader{"Content-Disposition": {`form-data; name="file"; filename="Größe"`}, "Content-Type": {kind}})
	if err == nil {
		_, err = part.Write(data)
	}
	req, failed := http.NewRequest("PUT", w.URL+"/acme/"+app+path, &body)
	if err = errors.Join(err, failed, form.Close()); err != nil {
		w.Fatal(err)
	}
	req.Header.Set("Content-Type", form.FormDataContentType())
	req.ContentLength = int64(body.Len())
	req.Header.Set("Authorization", "Bearer "+w.Admin)
	if a, err := w.Send(req); err != nil || a.Status != 200 {
		w.Fatalf("upload to %s: %v %d %s", path, err, a.Status, a.Body)
	}
}

// downloadFile returns the checksum and headers of an entity's file, or the HTTP status on failure.
func downloadFile(w *resttest.TransferEnv, app, path string) string {
	w.Helper()
	req, err := http.NewRequest("GET", w.URL+"/acme/"+app+path, nil)
	if err != nil {
		w.Fatal(err)
	}
	req.Header.Set("Accept", "application/octet-stream")
	req.Header.Set("Authorization", "Bearer "+w.Admin)
	a, err := w.Send(req)
	if err != nil {
		w.Fatal(err)
	}
	if a.Status != 200 {
		return fmt.Sprint(a.Status)
	}
	// Last-Modified can still change just after a replacement.
	metadata, _ := w.Must("GET", req.URL.Path, w.Admin, "").Entity()["file-metadata"].(map[string]any)
	return fmt.Sprintf("%x %d %s %s %v %s", sha256.Sum256([]byte(a.Body)), len(a.Body), a.Header.Get("Content-Type"), a.Header.Get("ETag"), metadata["last-modified"], a.Header.Get("Content-Disposition"))
}

// fillContents populates an application with attached files, feeds and counters.
func fillContents(w *resttest.TransferEnv, app string) {
	w.Helper()
	for i, n := range []int{0, 1, 1000, 256 << 10, 512 << 10, 512<<10 + 1, testscale.Pick(1<<20+1, 3<<20)} {
		envFor(w, app, "POST", "/files", fmt.Sprintf(`{"name":"f%d","n":%d}`, i, n))
		uploadFile(w, app, fmt.Sprintf("/files/f%d", i), "application/x-noise", resttest.RandomBytes(uint64(i), n))
	}
	uploadFile(w, app, "/files/f2", "text/plain", []byte("another text"))
	envFor(w, app, "PUT", "/files/f2", `{"later":true}`)
	for _, name := range []string{"una", "dua", "tria"} {
		envFor(w, app, "POST", "/users", `{"username":"`+name+`"}`)
	}
	post := func(path, text string, at int) string {
		return envFor(w, app, "POST", path+"/activities", fmt.Sprintf(
			`{"verb":"post","content":"%s","published":%d,"actor":{"displayName":"una","username":"una"}}`, text, at))
	}
	first := post("/users/una", "before", 1500000000000)
	envFor(w, app, "POST", "/users/dua/following/users/una", "")
	second := post("/users/una", "while", 1500000000500)
	post("/users/una", "older", 1400000000000)
	envFor(w, app, "DELETE", "/users/dua/feed/"+first, "")
	envFor(w, app, "DELETE", "/users/dua/following/users/una", "")
	post("/users/una", "after", 1600000000000)
	envFor(w, app, "POST", "/users/tria/following/users/una", "")
	envFor(w, app, "DELETE", "/users/una/activities/"+second, "")
	envFor(w, app, "POST", "/groups", `{"path":"them"}`)
	envFor(w, app, "POST", "/groups/them/users/dua", "")
	post("/groups/them", "to all", 1550000000000)
	una, _ := w.Must("GET", "/acme/"+app+"/users/una", w.Admin, "").Entity()["uuid"].(string)
	for i := range 40 {
		envFor(w, app, "POST", "/events", fmt.Sprintf(`{"timestamp":%d,"category":"ads","user":"%s","counters":{"clicks.top":%d,"Shown":1,"odd.%d":-3}}`,
			1500000000000+int64(i)*7_000_000, una, i, i%3))
	}
	envFor(w, app, "POST", "/events", `{"timestamp":1500000000000,"counters":{"shown":0}}`)
	envFor(w, app, "POST", "/events", `{"timestamp":1500000060000,"category":"ads","counters":{"shown":9}}`)
}

// contentResponses returns API responses that can be compared to check that two applications have
// the same files, feeds and counters.
func contentResponses(w *resttest.TransferEnv, app string) (all []string) {
	w.Helper()
	for i := range 7 {
		all = append(all, fmt.Sprintf("f%d ", i)+downloadFile(w, app, fmt.Sprintf("/files/f%d", i)))
	}
	for _, path := range []string{"users/una/feed", "users/dua/feed", "users/tria/feed", "users/una/activities", "groups/them/feed", "groups/them/activities"} {
		text := path
		for _, e := range w.Must("GET", "/acme/"+app+"/"+path, w.Admin, "").Entities() {
			text += " " + fmt.Sprint(e["content"])
		}
		all = append(all, text)
	}
	for _, query := range []string{
		"counter=clicks&counter=clicks.top&counter=shown&counter=odd.2&counter=nothing", "counter=shown&resolution=week", "counter=shown&resolution=day",
		"counter=shown&resolution=half_hour&category=ads", "counter=clicks:*:*:ads&resolution=hour", "counter=odd:una&resolution=month", "counter=odd:una&resolution=minute",
	} {
		a := w.Must("GET", "/acme/"+app+"/counters?end_time=1600000000000&"+query, w.Admin, "")
		text, err := json.Marshal(a.Fields["counters"])
		if err != nil {
			w.Fatal(err)
		}
		all = append(all, query+" "+string(text))
	}
	return all
}

// canonical returns the lines of an export, without header and trailer, in a comparable form. It
// normalizes the property order of entities with files, because an import moves the file metadata
// to the end.
func canonical(t *testing.T, text string) []string {
	t.Helper()
	lines := strings.Split(resttest.WithoutHeaderAndTrailer(text), "\n")
	for i, line := range lines {
		if !strings.Contains(line, `"kind":"entity"`) || !strings.Contains(line, "file-metadata") {
			continue
		}
		var v any
		dec := json.NewDecoder(strings.NewReader(line))
		dec.UseNumber()
		if err := dec.Decode(&v); err != nil {
			t.Fatal(err)
		}
		b, err := json.Marshal(v)
		if err != nil {
			t.Fatal(err)
		}
		lines[i] = string(b)
	}
	return lines
}

// checkIntegrity runs the integrity check on all of the server's partitions.
func checkIntegrity(w *resttest.TransferEnv) {
	w.Helper()
	for p := range entity.Partition(1 + w.Node.Cluster().Partitions) { // Add 1 to include the system partition.
		view, err := w.Node.LocalView(p)
		if err != nil {
			w.Fatal(err)
		}
		report, err := verify.Partition(w.Context(), view)
		if err != nil {
			w.Fatal(err)
		}
		for _, problem := range report.Problems {
			w.Errorf("partition %d: %s", p, problem)
		}
		if err := view.Close(); err != nil {
			w.Fatal(err)
		}
	}
}

// TestContentsRoundTrip verifies that attached files, feeds and counters survive an export and
// import. Repeating the import, with or without replace=true, must not change any data or double
// any counter.
func TestContentsRoundTrip(t *testing.T) {
	if testing.Short() {
		t.Skip("exports files, feeds and counters, and imports them repeatedly")
	}
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	populate(w, "shop")
	fillContents(w, "shop")
	before := contentResponses(w, "shop")
	out := w.Export("shop", w.Admin, "")
	w.NewApp("copy")
	first := w.Load("copy", w.Admin, out, "")
	if first.Failed != 0 || first.Attached != 7 || first.Had != 0 || first.Listed == 0 || first.Counted == 0 {
		t.Errorf("first: %s", first)
	}
	same := func(when string) {
		t.Helper()
		if d := cmp.Diff(before, contentResponses(w, "copy")); d != "" {
			t.Errorf("%s (-want +got):\n%s", when, d)
		}
		if d := cmp.Diff(canonical(t, out), canonical(t, w.Export("copy", w.Admin, ""))); d != "" {
			t.Errorf("%s: export of the copy (-want +got):\n%.4000s", when, d)
		}
		checkIntegrity(w)
	}
	same("first")
	again := w.Load("copy", w.Admin, out, "")
	if again.Failed != 0 || again.Attached != 0 || again.Had != 7 || again.Listed != first.Listed || again.Counted != 0 || again.Imported != 0 {
		t.Errorf("repeated import: %s", again)
	}
	same("again")
	envFor(w, "copy", "PUT", "/files/f1", `{"other":1}`)
	uploadFile(w, "copy", "/files/f4", "text/plain", []byte("no noise"))
	envFor(w, "copy", "POST", "/events", `{"timestamp":1500000000000,"category":"ads","counters":{"clicks.top":1000}}`)
	kept := w.Load("copy", w.Admin, out, "")
	if kept.Failed != 0 || kept.Had != 7 || !strings.Contains(downloadFile(w, "copy", "/files/f4"), " 8 text/plain") {
		t.Errorf("modified file: %s, %s", kept, downloadFile(w, "copy", "/files/f4"))
	}
	replaced := w.Load("copy", w.Admin, out, "&replace=true")
	if replaced.Failed != 0 || replaced.Attached != 1 || replaced.Had != 6 {
		t.Errorf("replaced: %s", replaced)
	}
	checkIntegrity(w)
	after := contentResponses(w, "copy")
	if d := cmp.Diff(before[:13], after[:13]); d != "" {
		t.Errorf("replaced (-want +got):\n%s", d)
	}
	if d := cmp.Diff(before[13:], after[13:]); d != "" {
		t.Errorf("replaced (-want +got):\n%s", d)
	}
	small := w.Export("shop", w.Admin, "&data=false")
	if strings.Contains(small, `"kind":"data"`) || !strings.Contains(small, `"noData":true`) {
		t.Errorf("without data:\n%.1000s", small)
	}
	w.NewApp("bare")
	if sum := w.Load("bare", w.Admin, small, ""); sum.Failed != 0 || sum.Attached != 0 {
		t.Errorf("without data: %s", sum)
	}
	if got := downloadFile(w, "bare", "/files/f3"); got != "404" {
		t.Errorf("without data: %s", got)
	}
	if e := w.Must("GET", "/acme/bare/files/f3", w.Admin, "").Entity(); e["file-metadata"] != nil {
		t.Errorf("entity without a file has file metadata: %v", e)
	}
}
