package usergrid_test

import (
	"bytes"
	"context"
	"crypto/md5"
	"fmt"
	"io"
	"math/rand/v2"
	"mime/multipart"
	"net/http"
	"net/textproto"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/raftfsm/verify"
	"github.com/trellisdb/trellis/storage/entity"
)

// jpeg returns size bytes of random data that start with a JPEG signature.
func jpeg(size int) []byte {
	rng := rand.NewChaCha8([32]byte{byte(size)})
	b := make([]byte, size)
	_, _ = rng.Read(b)
	copy(b, "\xff\xd8\xff\xe0\x00\x10JFIF\x00\x01")
	return b
}

// part is one part of a multipart form.
type part struct {
	name, file, kind string // form field name, optional file name and optional media type
	content          []byte
}

func encodeForm(t testing.TB, parts ...part) (contentType string, body []byte) {
	t.Helper()
	var buf bytes.Buffer
	w := multipart.NewWriter(&buf)
	for _, p := range parts {
		h := textproto.MIMEHeader{}
		disposition := fmt.Sprintf("form-data; name=%q", p.name)
		if p.file != "" {
			disposition += fmt.Sprintf("; filename=%q", p.file)
		}
		h.Set("Content-Disposition", disposition)
		if p.kind != "" {
			h.Set("Content-Type", p.kind)
		}
		to, err := w.CreatePart(h)
		if err == nil {
			_, err = to.Write(p.content)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return w.FormDataContentType(), buf.Bytes()
}

// upload sends a multipart form to a path in the sandbox application.
func (r *assetClient) upload(method, path string, parts ...part) apitest.Response {
	r.Helper()
	kind, body := encodeForm(r, parts...)
	return r.bytes(method, path, body, "Content-Type", kind)
}

// bytes sends a raw body with the given headers to a path in the sandbox application.
func (r *assetClient) bytes(method, path string, body []byte, headers ...string) apitest.Response {
	r.Helper()
	req, err := http.NewRequest(method, r.URL+r.App+path, bytes.NewReader(body))
	if err != nil {
		r.Fatal(err)
	}
	if body == nil {
		req.Body, req.ContentLength = nil, 0
	}
	for i := 0; i+1 < len(headers); i += 2 {
		req.Header.Set(headers[i], headers[i+1])
	}
	if r.Token != "" {
		req.Header.Set("Authorization", "Bearer "+r.Token)
	}
	a, err := r.Send(req)
	if err != nil {
		r.Fatal(err)
	}
	return a
}

// get sends a GET request with the given Accept header to a path in the sandbox application.
func (r *assetClient) get(path, accept string, headers ...string) apitest.Response {
	r.Helper()
	if accept != "" {
		headers = append(headers, "Accept", accept)
	}
	return r.bytes("GET", path, nil, headers...)
}

// wantBytes checks that a response has exactly the given body and media type.
func (r *assetClient) wantBytes(a apitest.Response, want []byte, kind string) {
	r.Helper()
	if a.Status != 200 || a.Body != string(want) || a.Header.Get("Content-Type") != kind || a.Header.Get("Content-Length") != fmt.Sprint(len(want)) {
		r.Errorf("%d, %d bytes, %v; want %d bytes of %s; %.300s", a.Status, len(a.Body), a.Header, len(want), kind, a.Body[:min(len(a.Body), 300)])
	}
	if a.Header.Get("ETag") != fmt.Sprintf(`"%x"`, md5.Sum(want)) || a.Header.Get("Accept-Ranges") != "bytes" || a.Header.Get("X-Content-Type-Options") != "nosniff" ||
		a.Header.Get("Content-Security-Policy") != "sandbox" || a.Header.Get("Content-Encoding") != "" {
		r.Errorf("headers %v", a.Header)
	}
}

// meta returns the file-metadata property of an entity.
func meta(e map[string]any) map[string]any {
	m, _ := e["file-metadata"].(map[string]any)
	return m
}

func (r *assetClient) wantMeta(e map[string]any, kind string, content []byte) {
	r.Helper()
	m, sum := meta(e), fmt.Sprintf("%x", md5.Sum(content))
	if m["content-type"] != kind || apitest.Number(m["content-length"]) != int64(len(content)) || m["checksum"] != sum || m["etag"] != `"`+sum+`"` ||
		apitest.Number(m["last-modified"]) < time.Now().Add(-time.Minute).UnixMilli() {
		r.Errorf("file-metadata %v, want %s of %d bytes", m, kind, len(content))
	}
}

// report returns the result of "trellis check" for the partition of the sandbox application.
func (r *assetClient) report() verify.Report {
	r.Helper()
	v, err := r.Node.View(context.Background(), entity.FirstApp)
	if err != nil {
		r.Fatal(err)
	}
	rep, err := verify.Partition(context.Background(), v)
	if err != nil {
		r.Fatal(err)
	}
	if err := v.Close(); err != nil {
		r.Fatal(err)
	}
	return rep
}

// checkIntegrity fails the test if "trellis check" finds a problem or the number of stored blobs is
// not as expected. It returns the number of tasks.
func (r *assetClient) checkIntegrity(blobs uint64) (tasks uint64) {
	r.Helper()
	if r.Cluster != nil { // Do not count the blobs, because other tests store blobs in the same cluster.
		r.CheckConsistency()
		return 0
	}
	rep := r.report()
	for _, problem := range rep.Problems {
		r.Errorf("%s", problem)
	}
	if rep.Blobs != blobs {
		r.Errorf("got %d stored blobs, want %d", rep.Blobs, blobs)
	}
	if used := r.Assets.Spool().Used(); used != 0 {
		r.Errorf("%d bytes are left in the spool", used)
	}
	return rep.Tasks
}

func TestUploadAndDownload(t *testing.T) { runAssetTest(t, uploadAndDownload) }

func uploadAndDownload(t *testing.T, r *assetClient) {
	image := jpeg(7979)
	r.OK("POST", "/items", `{"name":"cat"}`)
	a := r.upload("PUT", "/items/cat", part{"file", "cat.jpg", "multipart/form-data", image})
	if a.Status != 200 || len(a.Entities()) != 1 {
		t.Fatalf("%d %s", a.Status, a.Body)
	}
	id := fmt.Sprint(a.Entity()["uuid"])
	r.wantMeta(a.Entity(), "image/jpeg", image)
	for _, path := range []string{"/items/cat", "/items/" + id, "/items/CAT", "/items?ql=name='cat'"} {
		for _, accept := range []string{"image/jpeg", "application/octet-stream", "image/avif,image/webp,*/*;q=0.8", "text/plain"} {
			r.wantBytes(r.get(path, accept), image, "image/jpeg")
		}
		for _, accept := range []string{"", "*/*", "application/json", "text/html,application/xhtml+xml,image/webp;q=0.9", "application/json, text/plain, */*", "application/vnd.x+json"} {
			if a := r.get(path, accept); a.Status != 200 || a.Entity()["name"] != "cat" {
				t.Errorf("%s as %q: %d %.200s", path, accept, a.Status, a.Body)
			}
		}
	}
	r.wantMeta(r.OK("GET", "/items/cat", "").Entity(), "image/jpeg", image)
	// The file metadata is managed by the server. A JSON update changes neither the metadata nor
	// the file.
	e := r.OK("PUT", "/items/cat", `{"file-metadata":{"content-type":"text/html"},"File-Metadata":null,"n":1}`).Entity()
	r.wantMeta(e, "image/jpeg", image)
	r.wantBytes(r.get("/items/cat", "image/jpeg"), image, "image/jpeg")
	if e := r.OK("POST", "/items", `{"name":"dog","file-metadata":{"content-type":"x"}}`).Entity(); meta(e) != nil {
		t.Errorf("%v", e)
	}
	if a := r.get("/items/dog", "image/jpeg"); a.Status != 404 || a.Code() != "entity_not_found" {
		t.Errorf("entity without a file: got %d %s, want 404", a.Status, a.Body)
	}
	for _, path := range []string{"/items/dog", "/items", "/items?ql=name='dog'"} {
		if a := r.get(path, "text/plain, */*"); a.Status != 200 || len(a.Entities()) == 0 || a.Entity()["name"] != "dog" {
			t.Errorf("%s without a file, accepting */*: got %d %s, want the entity", path, a.Status, a.Body)
		}
	}
	if a := r.get("/items", "image/jpeg"); a.Status != 406 || a.Code() != "not_acceptable" {
		t.Errorf("file request for several entities: got %d %s, want 406", a.Status, a.Body)
	}
	if list := r.OK("GET", "/items?ql="+"select+*+where+file-metadata.content-length+=+7979", ""); apitest.Names(list) != "cat" {
		t.Errorf("query by file metadata: %s", apitest.Names(list))
	}
	r.OK("DELETE", "/items/cat", "")
	r.checkIntegrity(0)
	if a := r.get("/items/cat", "image/jpeg"); a.Status != 404 {
		t.Errorf("deleted: %d", a.Status)
	}
}

// TestReplaceFile verifies that each upload updates the file metadata and the "file" property.
func TestReplaceFile(t *testing.T) { runAssetTest(t, replaceFile) }

func replaceFile(t *testing.T, r *assetClient) {
	image, text := jpeg(300), []byte("This is a text, für alle.")
	a := r.upload("POST", "/items", part{"file", "a.jpg", "image/jpeg", image}, part{name: "name", content: []byte("clouds")}, part{"n", "", "text/plain", []byte("7")},
		part{"raw", "b.bin", "application/octet-stream", []byte("ignored")}, part{"json", "", "application/json", []byte(`{"a":1}`)})
	if a.Status != 200 {
		t.Fatalf("%d %s", a.Status, a.Body)
	}
	e := a.Entity()
	if e["name"] != "clouds" || e["n"] != "7" || e["raw"] != nil || e["json"] != nil || e["file"] != nil {
		t.Errorf("%s", apitest.Props(e))
	}
	before := apitest.Number(meta(e)["last-modified"])
	// Repeat the upload until the file's "last-modified" timestamp changes.
	for apitest.Number(meta(e)["last-modified"]) == before {
		e = r.upload("PUT", "/items/clouds", part{"file", "a.txt", "text/plain", text}, part{name: "color", content: []byte("gray")}).Entity()
	}
	r.wantMeta(e, "text/plain", text)
	if e["file"] != string(text) || e["color"] != "gray" || e["n"] != "7" {
		t.Errorf("%s", apitest.Props(e))
	}
	r.wantBytes(r.get("/items/clouds", "text/plain"), text, "text/plain; charset=utf-8")
	e = r.upload("POST", "/items/clouds", part{"file", "a.jpg", "", image}, part{name: "color", content: []byte("white")}).Entity()
	r.wantMeta(e, "image/jpeg", image)
	if e["file"] != nil || e["color"] != "white" {
		t.Errorf("%s", apitest.Props(e))
	}
	// A form without a file changes only the properties.
	e = r.upload("PUT", "/items/clouds", part{name: "color", content: []byte("")}, part{name: "n", content: []byte("8")}).Entity()
	r.wantMeta(e, "image/jpeg", image)
	if e["color"] != nil || e["n"] != "8" {
		t.Errorf("%s", apitest.Props(e))
	}
	// PUT creates a missing entity, but POST does not.
	e = r.upload("PUT", "/items/sky", part{"file", "", "image/jpeg", image}).Entity()
	if e["name"] != "sky" {
		t.Errorf("%s", apitest.Props(e))
	}
	if a := r.upload("POST", "/items/nobody", part{"file", "", "image/jpeg", image}); a.Status != 404 {
		t.Errorf("%d %s", a.Status, a.Body)
	}
	if a := r.upload("POST", "/items", part{"file", "", "image/jpeg", image}, part{name: "name", content: []byte("sky")}); a.Code() != "duplicate_unique_property_exists" {
		t.Errorf("%d %s", a.Status, a.Body)
	}
	// An empty file is stored with length zero.
	e = r.upload("PUT", "/items/sky", part{"file", "a.txt", "text/plain", nil}).Entity()
	if apitest.Number(meta(e)["content-length"]) != 0 || e["file"] != nil {
		t.Errorf("%v", e)
	}
	if a := r.get("/items/sky", "text/plain"); a.Status != 200 || a.Body != "" || a.Header.Get("Content-Length") != "0" {
		t.Errorf("%d %q %v", a.Status, a.Body, a.Header)
	}
	if tasks := r.checkIntegrity(2); tasks != r.checkIntegrity(2) {
		t.Errorf("%d tasks", tasks)
	}
}

// TestRawUploads verifies that a body that is neither JSON nor a URL-encoded form is stored as the
// entity's file, and that the response is empty.
func TestRawUploads(t *testing.T) { runAssetTest(t, rawUploads) }

func rawUploads(t *testing.T, r *assetClient) {
	r.OK("POST", "/items", `{"name":"a","file":"mine"}`)
	content := jpeg(1000)
	for _, kind := range []string{"application/octet-stream", "image/png", "text/plain", ""} {
		for _, method := range []string{"POST", "PUT"} {
			content[500]++
			a := r.bytes(method, "/items/a", content, "Content-Type", kind)
			if a.Status != 200 || a.Body != "" {
				t.Fatalf("%s %q: %d %s", method, kind, a.Status, a.Body)
			}
			r.wantBytes(r.get("/items/a", "image/*"), content, "image/jpeg")
		}
	}
	if e := r.OK("GET", "/items/a", "").Entity(); e["file"] != "mine" {
		t.Errorf("%s", apitest.Props(e))
	}
	// JSON sent with a binary content type is stored as a file.
	r.bytes("PUT", "/items/a", []byte(`{"name":"b"}`), "Content-Type", "application/octet-stream")
	r.wantBytes(r.get("/items/a", "image/*"), []byte(`{"name":"b"}`), "application/json")
	// The following requests must not be treated as file uploads.
	for _, tc := range []struct {
		method, path, kind, body string
		status                   int
		code                     string
	}{
		{"PUT", "/items/a", "text/plain", ` {"n":1}`, 200, ""},
		{"PUT", "/items/a", "", `[1]`, 400, "json_mapping"},
		{"PUT", "/items/a", "application/json", `nonsense`, 400, "json_parse"},
		{"PUT", "/items/a", "application/x-www-form-urlencoded", `a=b`, 415, "not_supported"},
		{"PUT", "/items/a", "multipart/mixed; boundary=x", `a=b`, 415, "not_supported"},
		{"POST", "/items", "text/plain", `nonsense`, 415, "not_supported"},
		{"POST", "/items", "image/jpeg", `nonsense`, 415, "not_supported"},
		{"PUT", "/items/a/likes/x", "image/jpeg", `nonsense`, 405, "unsupported_service_operation"},
		{"POST", "/items/a/likes/x", "image/jpeg", `nonsense`, 415, "not_supported"},
		{"POST", "/items/a/likes/x", "multipart/form-data; boundary=x", `nonsense`, 415, "not_supported"},
		{"PUT", "/items/nobody", "image/jpeg", `nonsense`, 404, "service_resource_not_found"},
		{"POST", "/items/nobody", "image/jpeg", `nonsense`, 404, "service_resource_not_found"},
		{"POST", "/items/a", "multipart/form-data", `nonsense`, 400, "bad_request"},
		{"POST", "/items/a", "multipart/form-data; boundary=x", `nonsense`, 400, "bad_request"},
		{"POST", "/items/a", "multipart/form-data; boundary=x", "--x\r\nContent-Disposition: form-data; name=file\r\n\r\nabc", 400, "bad_request"},
	} {
		a := r.bytes(tc.method, tc.path, []byte(tc.body), "Content-Type", tc.kind)
		if a.Status != tc.status || a.Code() != tc.code {
			t.Errorf("%s %s %s %q: %d %s", tc.method, tc.path, tc.kind, tc.body, a.Status, a.Body)
		}
	}
	r.wantBytes(r.get("/items/a", "image/*"), []byte(`{"name":"b"}`), "application/json")
	r.checkIntegrity(1)
}

// TestRemoveFile verifies that the file of any kind of entity can be removed without deleting the
// entity.
func TestRemoveFile(t *testing.T) { runAssetTest(t, removeFile) }

func removeFile(t *testing.T, r *assetClient) {
	device := fmt.Sprint(r.OK("POST", "/devices", `{"name":"phone"}`).Entity()["uuid"])
	owner := fmt.Sprint(r.OK("POST", "/users", `{"username":"ana"}`).Entity()["uuid"])
	r.OK("POST", "/assets", `{"name":"cat.jpg","owner":"`+owner+`","path":"/pics/cat.jpg"}`)
	r.OK("POST", "/items", `{"name":"cat","file":"mine"}`)
	for _, path := range []string{"/items/cat", "/users/ana", "/devices/" + device, "/assets/pics/cat.jpg"} {
		r.Fails("DELETE", path+"/data", "", 404, "entity_not_found")
		for _, size := range []int{10, 700 << 10} {
			if a := r.bytes("PUT", path, jpeg(size), "Content-Type", "image/jpeg"); a.Status != 200 {
				t.Fatalf("%s: %d %s", path, a.Status, a.Body)
			}
			left := r.OK("DELETE", path+"/data", "").Entity()
			if now := r.OK("GET", path, "").Entity(); left["file-metadata"] != nil || now["file-metadata"] != nil || now["uuid"] != left["uuid"] {
				t.Errorf("%s: %s", path, apitest.Props(now))
			}
			if a := r.get(path, "image/jpeg"); a.Status != 404 {
				t.Errorf("%s still has a file: %d", path, a.Status)
			}
		}
		r.Fails("DELETE", path+"/data", "", 404, "entity_not_found")
	}
	r.bytes("PUT", "/items/cat", jpeg(10), "Content-Type", "image/jpeg")
	for range 2 { // The second request reuses the idempotency key, so it must get the same response.
		if status, _, text := r.Exchange("DELETE", r.App+"/items/cat/data", "", "Idempotency-Key", "once", "Authorization", "Bearer "+r.Token); status != 200 || !strings.Contains(text, `"name":"cat"`) {
			t.Errorf("%d %s", status, text)
		}
	}
	if e := r.OK("GET", "/items/cat", "").Entity(); e["file"] != "mine" {
		t.Errorf("a property unrelated to the file's content was changed: %s", apitest.Props(e))
	}
	r.upload("PUT", "/items/note", part{"file", "a.txt", "text/plain", []byte("secret")})
	if e := r.OK("DELETE", "/items/note/data", "").Entity(); e["file"] != nil {
		t.Errorf("the file's content property was not removed: %s", apitest.Props(e))
	}
	// A connection named "data" must not be confused with the /data path of an entity's file.
	r.OK("POST", "/items/cat/data/items/note", "")
	r.Fails("DELETE", "/items/cat/data", "", 404, "entity_not_found")
	if got := apitest.Names(r.OK("DELETE", "/items/cat/data?ql=", "")); got != "note" {
		t.Errorf("disconnected %s", got)
	}
	for _, path := range []string{"/items/*/data", "/items/nobody/data", "/items/_settings/data"} {
		if a := r.Request("DELETE", path, ""); a.Status < 400 {
			t.Errorf("%s: %s", path, a.Body)
		}
	}
	if got := len(r.OK("GET", "/items", "").Entities()); got != 2 {
		t.Errorf("%d items are left", got)
	}
}

// TestAssetData covers access to an asset's file by UUID and by path, as well as folders.
func TestAssetData(t *testing.T) { runAssetTest(t, assetData) }

func assetData(t *testing.T, r *assetClient) {
	owner := fmt.Sprint(r.OK("POST", "/users", `{"username":"ana"}`).Entity()["uuid"])
	r.Fails("POST", "/assets", `{"name":"cat.jpg","path":"/pics/cat.jpg"}`, 400, "required_property_not_found")
	r.Fails("POST", "/assets", `{"name":"cat.jpg","owner":"`+owner+`"}`, 400, "required_property_not_found")
	r.Fails("POST", "/assets", `{"owner":"ana","path":"/pics/cat.jpg"}`, 400, "property_type_conversion")
	r.Fails("POST", "/assets", `{"owner":"`+owner+`","path":"//"}`, 400, "illegal_argument")
	e := r.OK("POST", "/assets", `{"name":"cat.jpg","owner":"`+owner+`","path":"/pics//cat.jpg"}`).Entity()
	if e["path"] != "/pics/cat.jpg" || e["type"] != "asset" {
		t.Errorf("%s", apitest.Props(e))
	}
	id := fmt.Sprint(e["uuid"])
	for _, path := range []string{"/pics/cat.jpg", "pics/cat.jpg", "PICS/cat.jpg"} {
		r.Fails("POST", "/assets", `{"owner":"`+owner+`","path":"`+path+`"}`, 400, "duplicate_unique_property_exists")
	}
	for _, path := range []string{"/assets/pics/cat.jpg", "/assets/" + id, "/asset/pics/cat.jpg", "/file/pics/cat.jpg", "/assets//pics/CAT.jpg"} {
		if got := r.OK("GET", path, "").Entity(); got["uuid"] != id {
			t.Errorf("%s: %v", path, got)
		}
	}
	if a := r.get("/assets/"+id+"/data", ""); a.Status != 404 || a.Code() != "entity_not_found" {
		t.Errorf("download before the upload: got %d %s, want 404", a.Status, a.Body)
	}
	image := jpeg(700 << 10) // The file spans multiple chunks.
	if a := r.bytes("POST", "/assets/"+id+"/data", image, "Content-Type", "application/octet-stream"); a.Status != 200 || a.Body != "" {
		t.Fatalf("%d %s", a.Status, a.Body)
	}
	for _, path := range []string{"/assets/" + id + "/data", "/assets/pics/cat.jpg/data", "/file/" + id + "/data"} {
		for _, accept := range []string{"", "*/*", "application/json", "image/png"} {
			r.wantBytes(r.get(path, accept), image, "image/jpeg")
		}
	}
	r.wantMeta(r.OK("GET", "/assets/"+id, "").Entity(), "image/jpeg", image)
	// A body sent to an asset's /data path is stored as the asset's file, regardless of its content
	// type.
	for _, kind := range []string{"application/json", "", "application/x-www-form-urlencoded", "text/css"} {
		text := []byte(`{"kind":"` + kind + `"}`)
		if a := r.bytes("PUT", "/assets/"+id+"/data", text, "Content-Type", kind); a.Status != 200 || a.Body != "" {
			t.Errorf("%d %s", a.Status, a.Body)
		}
		r.wantBytes(r.get("/assets/"+id+"/data", ""), text, "application/json")
	}
	if a := r.upload("POST", "/assets/"+id+"/data", part{"file", "a.jpg", "", image}); a.Status != 200 || len(a.Entities()) != 1 {
		t.Errorf("%d %s", a.Status, a.Body)
	}
	if a := r.upload("POST", "/assets/"+id+"/data", part{name: "n", content: []byte("1")}); a.Status != 400 || a.Fields["error_description"] != "File Not Found" {
		t.Errorf("%d %s", a.Status, a.Body)
	}
	// DELETE requests to these paths must be rejected.
	for _, path := range []string{"/assets/*/data", "/assets/all/data", "/assets;limit=1/" + id + "/data"} {
		r.Fails("DELETE", path, "", 405, "unsupported_service_operation")
	}
	if a := r.bytes("PUT", "/assets/nobody/data", image); a.Status != 404 {
		t.Errorf("%d %s", a.Status, a.Body)
	}
	r.wantBytes(r.get("/assets/"+id+"/data", ""), image, "image/jpeg")
	// A PUT to an unknown path creates an asset. A later PUT may add or remove the leading slash of
	// the "path" property.
	e = r.OK("PUT", "/assets/pics/dog.jpg", `{"owner":"`+owner+`","path":"/pics/dog.jpg"}`).Entity()
	if e["path"] != "/pics/dog.jpg" {
		t.Errorf("%s", apitest.Props(e))
	}
	e = r.OK("PUT", "/assets/pics/dog.jpg", `{"path":"pics/dog.jpg"}`).Entity()
	if e["path"] != "pics/dog.jpg" {
		t.Errorf("%s", apitest.Props(e))
	}
	r.Fails("PUT", "/assets/pics/dog.jpg", `{"path":"pics/cat.jpg"}`, 400, "duplicate_unique_property_exists")

	r.OK("POST", "/folders", `{"name":"f","owner":"`+owner+`","path":"/my/folder"}`)
	r.OK("POST", "/folders/my/folder/assets/"+id, "")
	for _, path := range []string{"/folders/my/folder/assets", "/folders/my/folder/file"} {
		if list := r.OK("GET", path, "").Entities(); len(list) != 1 || list[0]["uuid"] != id {
			t.Errorf("%s: %v", path, list)
		}
	}
	r.wantBytes(r.get("/folders/my/folder/assets/"+id, "image/jpeg"), image, "image/jpeg")
	r.wantBytes(r.get("/folders/my/folder/assets", "image/jpeg"), image, "image/jpeg")
	r.OK("DELETE", "/folders/my/folder/assets/"+id, "")
	if list := r.OK("GET", "/folders/my/folder/assets", "").Entities(); len(list) != 0 {
		t.Errorf("%v", list)
	}
	if a := r.get("/folders/my/folder/assets", "image/jpeg"); a.Status != 406 {
		t.Errorf("file request for an empty list: got status %d, want 406", a.Status)
	}
	// The asset was removed from the folder but not deleted.
	r.wantBytes(r.get("/assets/"+id+"/data", ""), image, "image/jpeg")
	r.OK("POST", "/users/ana/avatar/"+id, "")
	r.wantBytes(r.get("/users/ana/avatar/"+id, "image/jpeg"), image, "image/jpeg")
	r.OK("DELETE", "/assets/"+id, "")
	r.checkIntegrity(0)
}

// TestOversizedUploadKeepsExistingFile verifies that an upload over the size limit is reported to
// the client and leaves the existing file intact.
func TestOversizedUploadKeepsExistingFile(t *testing.T) {
	if testing.Short() {
		t.Skip("uploads files that exceed the size limit")
	}
	runAssetTest(t, tooLarge)
}

func tooLarge(t *testing.T, r *assetClient) {
	limit := assets.MinFileBytes
	fits, over := jpeg(limit), jpeg(limit+1)
	want := fmt.Sprintf("Asset size %d is larger than max size of %d", limit+1, limit)
	r.OK("POST", "/items", `{"name":"a"}`)
	if a := r.bytes("PUT", "/items/a", fits, "Content-Type", "image/jpeg"); a.Status != 200 {
		t.Fatalf("%d %s", a.Status, a.Body)
	}
	r.wantBytes(r.get("/items/a", "image/jpeg"), fits, "image/jpeg")
	if a := r.bytes("PUT", "/items/a", over, "Content-Type", "image/jpeg"); a.Status != 200 {
		t.Fatalf("%d %s", a.Status, a.Body)
	}
	e := r.OK("GET", "/items/a", "").Entity()
	if r.wantMeta(e, "image/jpeg", fits); meta(e)["error"] != want {
		t.Errorf("%v", meta(e))
	}
	r.wantBytes(r.get("/items/a", "image/jpeg"), fits, "image/jpeg")
	e = r.upload("PUT", "/items/a", part{"file", "a.jpg", "", over}, part{name: "n", content: []byte("1")}).Entity()
	if r.wantMeta(e, "image/jpeg", fits); meta(e)["error"] != want || e["n"] != "1" {
		t.Errorf("%v", e)
	}
	e = r.upload("POST", "/items", part{"file", "a.jpg", "", over}, part{name: "name", content: []byte("b")}).Entity()
	if e["name"] != "b" || len(meta(e)) != 1 || meta(e)["error"] != want {
		t.Errorf("%v", e)
	}
	if a := r.get("/items/b", "image/jpeg"); a.Status != 404 {
		t.Errorf("%d", a.Status)
	}
	if e := r.upload("PUT", "/items/a", part{"file", "a.jpg", "", fits[:100]}).Entity(); meta(e)["error"] != nil {
		t.Errorf("%v", meta(e))
	}
	r.checkIntegrity(1)
}

// TestRangesAndConditions verifies the responses to range requests and conditional requests.
func TestRangesAndConditions(t *testing.T) { runAssetTest(t, rangesAndConditions) }

func rangesAndConditions(t *testing.T, r *assetClient) {
	data := jpeg(1300 << 10) // The file spans multiple chunks.
	byID := "/items/" + apitest.UUIDOf(t, r.OK("POST", "/items", `{"name":"a"}`))
	if a := r.bytes("PUT", "/items/a", data, "Content-Type", "image/jpeg"); a.Status != 200 {
		t.Fatalf("%d %s", a.Status, a.Body)
	}
	rng := rand.New(rand.NewPCG(1, 2))
	size := len(data)
	for range 60 {
		from, to := rng.IntN(size+100), rng.IntN(size+100)
		switch rng.IntN(4) {
		case 0:
			to = from + rng.IntN(100)
		case 1:
			from, to = 512<<10-rng.IntN(10), 512<<10+rng.IntN(10) // The range crosses a chunk boundary.
		}
		header := fmt.Sprintf("bytes=%d-%d", from, to)
		begin, end := from, min(to+1, size)
		switch rng.IntN(4) {
		case 0:
			header, end = fmt.Sprintf("bytes=%d-", from), size
		case 1:
			header, begin, end = fmt.Sprintf("bytes=-%d", to), max(0, size-to), size
		}
		a := r.get("/items/a", "image/jpeg", "Range", header)
		switch {
		case strings.HasPrefix(header, fmt.Sprintf("bytes=%d-%d", from, to)) && to < from:
			if a.Status != 200 || a.Body != string(data) {
				t.Errorf("%s: %d", header, a.Status)
			}
		case begin >= size:
			if a.Status != 416 || a.Header.Get("Content-Range") != fmt.Sprintf("bytes */%d", size) {
				t.Errorf("%s: %d %v", header, a.Status, a.Header)
			}
		default:
			if a.Status != 206 || a.Body != string(data[begin:end]) || a.Header.Get("Content-Range") != fmt.Sprintf("bytes %d-%d/%d", begin, end-1, size) {
				t.Errorf("%s: %d, %d bytes, %v", header, a.Status, len(a.Body), a.Header)
			}
		}
	}
	whole := r.get("/items/a", "image/jpeg")
	r.wantBytes(whole, data, "image/jpeg")
	etag, modified := whole.Header.Get("ETag"), whole.Header.Get("Last-Modified")
	then, err := http.ParseTime(modified)
	if err != nil {
		t.Fatal(err)
	}
	earlier := then.Add(-time.Second).UTC()
	for _, tc := range []struct {
		header, value string
		status        int
	}{
		{"If-None-Match", etag, 304}, {"If-None-Match", "W/" + etag, 304}, {"If-None-Match", `"x", ` + etag, 304}, {"If-None-Match", "*", 304}, {"If-None-Match", `"x"`, 200},
		{"If-Modified-Since", modified, 304}, {"If-Modified-Since", then.UTC().Format(time.RFC850), 304}, {"If-Modified-Since", then.UTC().Format(time.ANSIC), 304},
		{"If-Modified-Since", earlier.Format(http.TimeFormat), 200}, {"If-Modified-Since", "yesterday", 200},
	} {
		a := r.get(byID, "image/jpeg", tc.header, tc.value)
		if a.Status != tc.status || a.Header.Get("ETag") != etag || tc.status == 304 && a.Body != "" {
			t.Errorf("%s: %s: %d, %d bytes, %v", tc.header, tc.value, a.Status, len(a.Body), a.Header)
		}
	}
	if a := r.get("/items/a", "image/jpeg", "Range", "bytes=0-9", "If-Range", `"x"`); a.Status != 200 {
		t.Errorf("If-Range with another ETag: got status %d, want 200", a.Status)
	}
	if a := r.get("/items/a", "image/jpeg", "Range", "bytes=0-9", "If-Range", etag); a.Status != 206 {
		t.Errorf("If-Range: %d", a.Status)
	}
	if a := r.get("/items/a", "image/jpeg", "Range", "bytes=0-1,5-6"); a.Status != 200 || len(a.Body) != size {
		t.Errorf("two ranges: %d", a.Status)
	}
	a := r.bytes("HEAD", "/items/a", nil, "Accept", "image/jpeg", "Range", "bytes=0-9")
	if a.Status != 200 || a.Body != "" || a.Header.Get("Content-Length") != fmt.Sprint(size) || a.Header.Get("ETag") != etag {
		t.Errorf("HEAD: %d %v", a.Status, a.Header)
	}
	a = r.get("/items/a", "image/jpeg", "Accept-Encoding", "gzip")
	r.wantBytes(a, data, "image/jpeg")
}

// TestUploadIsIdempotent verifies that repeating an upload with the same idempotency key replays
// the first response and stores no second copy. A different file with that key is rejected and
// leaves no data behind.
func TestUploadIsIdempotent(t *testing.T) { runAssetTest(t, uploadIsIdempotent) }

func uploadIsIdempotent(t *testing.T, r *assetClient) {
	for _, size := range []int{1000, 600 << 10} {
		kind, form := encodeForm(t, part{"file", "a.jpg", "", jpeg(size)})
		first := r.bytes("POST", "/items", form, "Content-Type", kind, "Idempotency-Key", fmt.Sprint(size))
		again := r.bytes("POST", "/items", form, "Content-Type", kind, "Idempotency-Key", fmt.Sprint(size))
		kind, form = encodeForm(t, part{"file", "a.jpg", "", jpeg(size + 1)})
		other := r.bytes("POST", "/items", form, "Content-Type", kind, "Idempotency-Key", fmt.Sprint(size))
		id := first.Entity()["uuid"]
		if id == nil || again.Entity()["uuid"] != id || other.Status != 422 || other.Code() != "idempotency_key_reused" {
			t.Errorf("%d %s\n%s\n%s", first.Status, first.Body, again.Body, other.Body)
		}
	}
	before := r.checkIntegrity(2)
	if r.OK("DELETE", "/items?limit=1000&ql=", ""); r.checkIntegrity(0) != before {
		t.Error("background tasks were left behind")
	}
}

// TestFilePermissions verifies that a caller who may not read or update an entity cannot read or
// update its file either, and learns nothing about the file.
func TestFilePermissions(t *testing.T) { runAssetTest(t, filePermissions) }

func filePermissions(t *testing.T, r *assetClient) {
	r.OK("POST", "/items", `{"name":"a"}`)
	r.upload("PUT", "/items/a", part{"file", "a.jpg", "", jpeg(100)})
	admin := r.as(r.Admin)
	for _, role := range []string{"guest", "default"} {
		for _, p := range []string{"get,post,put,delete:/**"} {
			admin.OK("DELETE", "/roles/"+role+"/permissions?permission="+p, "")
		}
		admin.OK("POST", "/roles/"+role+"/permissions", `{"permission":"get:/open/**"}`)
	}
	for _, path := range []string{"/items/a", "/items/nobody", "/assets/nobody/data"} {
		if a := r.get(path, "image/jpeg"); a.Status != 401 {
			t.Errorf("GET %s: %d %s", path, a.Status, a.Body)
		}
		if a := r.bytes("PUT", path, jpeg(10), "Content-Type", "image/jpeg"); a.Status != 401 {
			t.Errorf("PUT %s: %d %s", path, a.Status, a.Body)
		}
		if a := r.upload("POST", path, part{"file", "", "", jpeg(10)}); a.Status != 401 {
			t.Errorf("POST %s: %d %s", path, a.Status, a.Body)
		}
	}
	admin.OK("POST", "/opens", `{"name":"a"}`)
	admin.bytes("PUT", "/opens/a", jpeg(10), "Content-Type", "image/jpeg")
	r.wantBytes(r.get("/open/a", "image/jpeg"), jpeg(10), "image/jpeg")
	if a := r.bytes("PUT", "/open/a", jpeg(11), "Content-Type", "image/jpeg"); a.Status != 401 {
		t.Errorf("%d %s", a.Status, a.Body)
	}
	r.wantBytes(admin.get("/items/a", "image/jpeg"), jpeg(100), "image/jpeg")
}

// TestInterruptedUploadLeavesNothing verifies that a client disconnect during an upload leaves no
// temporary file or storage key behind, and that the entity keeps its previous file.
func TestInterruptedUploadLeavesNothing(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s, err := apitest.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	apitest.Cleanup(t, func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	r := assetClientFor(t, s, "")
	r.OK("POST", "/items", `{"name":"a"}`)
	r.bytes("PUT", "/items/a", jpeg(100), "Content-Type", "image/jpeg")
	before := r.checkIntegrity(1)
	kind, form := encodeForm(t, part{"file", "a.jpg", "", jpeg(3 << 20)})
	for name, head := range map[string]string{
		"raw":     fmt.Sprintf("PUT %s/items/a HTTP/1.1\r\nHost: x\r\nContent-Type: image/jpeg\r\nContent-Length: %d\r\n\r\n", r.App, len(form)),
		"form":    fmt.Sprintf("PUT %s/items/a HTTP/1.1\r\nHost: x\r\nContent-Type: %s\r\nContent-Length: %d\r\n\r\n", r.App, kind, len(form)),
		"chunked": fmt.Sprintf("PUT %s/items/a HTTP/1.1\r\nHost: x\r\nContent-Type: image/jpeg\r\nTransfer-Encoding: chunked\r\n\r\n%x\r\n", r.App, len(form)),
	} {
		t.Run(name, func(t *testing.T) {
			conn, err := r.Dial(r.Context(), nil)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := io.WriteString(conn, head); err != nil {
				t.Fatal(err)
			}
			if _, err := conn.Write(form[:2<<20]); err != nil {
				t.Fatal(err)
			}
			waittest.Until(t, "it arrives", func() bool { return r.Assets.Spool().Used() > 0 })
			if err := conn.(interface{ CloseWrite() error }).CloseWrite(); err != nil {
				t.Fatal(err)
			}
			resp, err := io.ReadAll(conn)
			if err != nil || !strings.HasPrefix(string(resp), "HTTP/1.1 400 ") {
				t.Errorf("%v %s", err, resp)
			}
			if err := conn.Close(); err != nil {
				t.Fatal(err)
			}
			// Poll, because a node that forwards the upload may respond before the node that stores
			// the file has noticed the disconnect.
			waittest.Until(t, "the spool is empty", func() bool {
				left, err := os.ReadDir(filepath.Join(dir, "uploads"))
				return err == nil && len(left) == 0 && r.Assets.Spool().Used() == 0
			})
		})
	}
	if r.checkIntegrity(1) != before {
		t.Error("background tasks were left behind")
	}
	r.wantBytes(r.get("/items/a", "image/jpeg"), jpeg(100), "image/jpeg")
}

func TestDeclaredFileTypeIsNotParsedAsJSON(t *testing.T) {
	r := apitest.NewSharedRest(t)
	r.OK("POST", "/items", `{"name":"a"}`)
	path := r.App + "/items/a"
	for declared, content := range map[string]string{
		"image/jpeg": "{\xff\xd8", "IMAGE/PNG; x=1": `{"parsed":true}`, "audio/mpeg": "\n[\x00", "video/mp4": "  ",
		"application/rtf": `{\rtf1}`, "text/markdown": "[link](x)", "application/x-ndjson": "{}\n{}\n",
	} {
		for _, method := range []string{"POST", "PUT"} {
			status, _, text := r.Exchange(method, path, content, "Content-Type", declared)
			if _, _, stored := r.Exchange("GET", path, "", "Accept", "application/octet-stream"); status != 200 || stored != content {
				t.Errorf("%s as %s: got %d %s and the file %q, want %q", method, declared, status, text, stored, content)
			}
		}
	}
	for _, declared := range []string{"", "*/*", "text/plain", "text/json", "json", "application/x-www-form-urlencoded"} {
		body := `{"sent":"as ` + declared + `"}`
		if _, _, text := r.Exchange("PUT", path, body, "Content-Type", declared); !strings.Contains(text, body[1:len(body)-1]) {
			t.Errorf("JSON as %q was not merged: %s", declared, text)
		}
	}
}
