package extensions_test

import (
	"bytes"
	"fmt"
	"image"
	"image/png"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/objects"
	"github.com/trellisdb/trellis/internal/objects/objectstest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/storage/entity"
)

// uploadEnv is a server for resumable uploads. Its Rest field sends requests as an administrator.
type uploadEnv struct {
	quotaClient
	store *objectstest.Server // nil if files are stored in the cluster
}

func openUploadEnv(t *testing.T, remote bool, edit func(*server.Config)) uploadEnv {
	var e uploadEnv
	var bucket *objects.Bucket
	if remote {
		var err error
		e.store = objectstest.Start(t, "data")
		bucket, err = objects.Open(e.store.Config("data"))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(bucket.Close)
	}
	e.quotaClient = openQuotaClient(t, func(c *server.Config) {
		c.Uploads.FileBytes = 20 << 20
		if remote {
			c.Objects, c.NewObjects = assets.Bucket{Client: bucket}, true
		}
		if edit != nil {
			edit(c)
		}
	})
	return e
}

// withBothStores runs test for files in the cluster and in an object store.
func withBothStores(t *testing.T, test func(t *testing.T, remote bool)) {
	t.Run("cluster", func(t *testing.T) { test(t, false) })
	t.Run("s3", func(t *testing.T) { test(t, true) })
}

func (e uploadEnv) create(r *apitest.Rest, content string, metadata ...string) resttest.Upload {
	e.Helper()
	return resttest.CreateUpload(r, e.App+"/clips", content, metadata...)
}

func (e uploadEnv) signUp(name string) *apitest.Rest {
	e.OK("POST", "/users", `{"username":"`+name+`","password":"s3same-open"}`)
	return e.As(e.Login(e.App, name, "s3same-open"))
}

func (e uploadEnv) countClips() int { return len(e.OK("GET", "/clips?limit=1000", "").Entities()) }

// awaitObjects waits until the bucket has n objects and no multipart uploads.
func (e uploadEnv) awaitObjects(n int) {
	e.Helper()
	if e.store == nil {
		return
	}
	var got []string
	waittest.Until(e.T, fmt.Sprintf("the bucket has %d objects", n), func() bool {
		got = append(e.store.Keys(e.T, "data"), e.store.Uploads(e.T, "data")...)
		return len(got) == n
	}, &got)
}

func wantStatus(t *testing.T, what string, a apitest.Response, status int, text string) {
	t.Helper()
	if a.Status != status || !strings.Contains(a.Body, text) {
		t.Errorf("%s: got %d %.300s, want %d and %q", what, a.Status, a.Body, status, text)
	}
}

func randomText(n int) string { return string(resttest.RandomBytes(1, n)) }

func TestResumableUploadStoresEveryByte(t *testing.T) {
	withBothStores(t, func(t *testing.T, remote bool) {
		e := openUploadEnv(t, remote, nil)
		var picture bytes.Buffer
		png.Encode(&picture, image.NewGray(image.Rect(0, 0, 30, 20)))
		content := picture.String() + randomText(2*objects.MinPart)
		u := e.create(e.Rest, content, "filename", "../a.png", "filetype", "video/mp4", "properties", `{"n":3}`, "name", "b", "type", "a/b", "relativePath", "null")
		at := 0
		for _, end := range []int{0, 1, 100_000, objects.MinPart, objects.MinPart + 7, len(content) - 1} {
			if id := u.Store(at, end); id != "" || u.Offset() != end {
				t.Fatalf("after %d bytes: got offset %d and entity %q", end, u.Offset(), id)
			}
			at = end
		}
		if n := e.countClips(); n != 0 {
			t.Errorf("unfinished upload has created %d entities", n)
		}
		e.check()
		clip := u.Resume()
		got := clip["file-metadata"].(map[string]any)
		text := fmt.Sprint(clip["n"], " ", got["content-type"], " ", got["filename"], " ", got["width"], " ", got["height"], " ", apitest.Number(got["content-length"]))
		if want := fmt.Sprint("3 image/png a.png 30 20 ", len(content)); text != want {
			t.Errorf("got %s, want %s", text, want)
		}
		if h := u.Head().Header; h.Get("X-Trellis-Entity") != clip["uuid"] || h.Get("Upload-Offset") != h.Get("Upload-Length") {
			t.Errorf("HEAD of a finished upload: %v", h)
		}
		wantStatus(t, "last byte again", u.Patch(len(content)-1, len(content)), 409, "conflict")
		wantStatus(t, "DELETE", resttest.Tus(e.Rest, "DELETE", u.Path, ""), 204, "")
		wantStatus(t, "HEAD after DELETE", u.Head(), 404, "")
		e.awaitObjects(1)

		replaced := e.create(e.Rest, "a,b\n", "entity", clip["uuid"].(string), "filetype", "text/csv").Resume()
		if got := replaced["file-metadata"].(map[string]any); replaced["uuid"] != clip["uuid"] || got["content-type"] != "text/csv" || got["charset"] != "utf-8" {
			t.Errorf("replaced file: %v", replaced)
		}
		if empty := e.create(e.Rest, "", "entity", "empty").Resume(); empty["name"] != "empty" {
			t.Errorf("empty file: %v", empty)
		}
		e.check()
	})
}

func TestResumableUploadRejectsInvalidRequests(t *testing.T) {
	e := openUploadEnv(t, false, nil)
	ann, bob := e.signUp("ann"), e.signUp("bob")
	meta := resttest.UploadMetadata
	for _, test := range []struct {
		collection, header, value string
		status                    int
		text                      string
	}{
		{"clips", "Tus-Resumable", "0.2.2", 412, "1.0.0"},
		{"clips", "Upload-Length", "", 400, "Upload-Length"},
		{"clips", "Upload-Length", "-1", 400, "Upload-Length"},
		{"clips", "Upload-Length", "+1", 400, "Upload-Length"},
		{"clips", "Upload-Length", "9223372036854775807", 413, "--max-asset-mb"},
		{"clips", "Upload-Defer-Length", "1", 400, "not supported"},
		{"clips", "Upload-Concat", "partial", 400, "not supported"},
		{"clips", "Upload-Metadata", "filename !", 400, "base64"},
		{"clips", "Upload-Metadata", "name,name", 400, "unique"},
		{"clips", "Upload-Metadata", meta("private", "true"), 400, "properties"},
		{"clips", "Upload-Metadata", meta("properties", "[]"), 400, "JSON object"},
		{"clips", "Upload-Metadata", meta("properties", `{"a":`), 400, ""},
		{"clips", "Upload-Metadata", meta("properties", `{"file":1}`), 400, "reserved"},
		{"clips", "Upload-Metadata", meta("entity", ""), 400, "name or a UUID"},
		{"clips", "Upload-Metadata", meta("entity", "a\x00ql=x"), 400, "name or a UUID"},
		{"clips", "Upload-Metadata", meta("entity", "*"), 400, "one entity"},
		{"clips", "Upload-Metadata", meta("entity", "_settings"), 400, "one entity"},
		{"clips;ql=x", "Upload-Metadata", "", 400, "without parameters"},
		{"users", "Upload-Metadata", meta("properties", `{"username":"a","Password":"s3same-open"}`), 400, "credential"},
		{"users", "Upload-Metadata", meta("entity", "ann", "properties", `{"p\u0069n":"1234"}`), 400, "credential"},
		{"clips", "If-Match", "*", 400, "If-Match"},
		{"events", "Upload-Metadata", "", 405, "does not accept files"},
		{"counters", "Upload-Metadata", "", 405, "does not accept files"},
		{"notifiers", "Upload-Metadata", "", 405, "does not accept files"},
	} {
		a := resttest.Tus(e.Rest, "POST", e.App+"/"+test.collection+"/_uploads", "", "Upload-Length", "5", test.header, test.value)
		wantStatus(t, fmt.Sprint(test), a, test.status, test.text)
	}
	wantStatus(t, "creation with data", resttest.Tus(ann, "POST", e.App+"/clips/_uploads", "hello", "Upload-Length", "5"), 400, "PATCH")

	u := e.create(ann, "hello", "filename", "a")
	u.Store(0, 2)
	h := u.Head().Header
	expires, err := http.ParseTime(h.Get("Upload-Expires"))
	if err != nil || !expires.After(time.Now()) || h.Get("Upload-Metadata") != meta("filename", "a") || !strings.Contains(h.Get("Cache-Control"), "no-store") {
		t.Errorf("HEAD: %v, %v", h, err)
	}
	patch := func(body string, headers ...string) apitest.Response {
		return resttest.Tus(ann, "PATCH", u.Path, body, append([]string{"Upload-Offset", "2"}, headers...)...)
	}
	wantStatus(t, "earlier offset", u.Patch(0, 5), 409, "must be 2")
	wantStatus(t, "later offset", u.Patch(3, 5), 409, "must be 2")
	wantStatus(t, "invalid offset", patch("l", "Upload-Offset", "x"), 400, "Upload-Offset")
	wantStatus(t, "wrong type", patch("l", "Content-Type", "text/plain"), 415, "Content-Type")
	wantStatus(t, "checksum", patch("l", "Upload-Checksum", "md5 AA=="), 400, "not supported")
	wantStatus(t, "long body", patch("llo!"), 413, "length of 5 bytes")
	for _, query := range []string{"?if=a", "?ql=a", "?dryRun=true"} {
		wantStatus(t, "POST"+query, resttest.Tus(ann, "POST", e.App+"/clips/_uploads"+query, "", "Upload-Length", "5"), 400, "parameter")
		for _, method := range []string{"HEAD", "PATCH", "DELETE"} {
			wantStatus(t, method+query, resttest.Tus(ann, method, u.Path+query, "", "Upload-Offset", "2"), 400, "")
		}
	}
	chunked := startPatch(u, 2)
	chunked.send("llo!")
	wantStatus(t, "long chunked body", chunked.end(), 413, "length of 5 bytes")
	for _, method := range []string{"HEAD", "PATCH", "DELETE"} {
		for what, other := range map[string]resttest.Upload{
			"other user": {Rest: bob, Path: u.Path}, "guest": {Rest: e.As(""), Path: u.Path}, "administrator": {Rest: e.Rest, Path: u.Path},
			"other collection": {Rest: ann, Path: strings.Replace(u.Path, "clips", "songs", 1)},
			"unknown":          {Rest: ann, Path: e.App + "/clips/_uploads/" + entity.NewID().String()},
			"malformed":        {Rest: ann, Path: e.App + "/clips/_uploads/x"},
		} {
			if method == "DELETE" && what == "administrator" {
				continue
			}
			var headers []string
			if method == "PATCH" {
				headers = []string{"Upload-Offset", "2"}
			}
			wantStatus(t, method+" by "+what, resttest.Tus(other.Rest, method, other.Path, "", headers...), 404, "")
		}
	}
	u.Rest = e.As(e.Login(e.App, "ann", "s3same-open"))
	if offset := u.Offset(); offset != 2 {
		t.Errorf("rejected requests have changed the offset to %d", offset)
	}
	u.Resume()
}

func TestResumableUploadWithIdempotencyKey(t *testing.T) {
	e := openUploadEnv(t, false, nil)
	post := func(key, length string) apitest.Response {
		return resttest.Tus(e.Rest, "POST", e.App+"/clips/_uploads", "", "Upload-Length", length, "Idempotency-Key", key)
	}
	for _, length := range []string{"0", "2"} {
		first, second := post(length, length), post(length, length)
		if location := first.Header.Get("Location"); second.Status != 201 || second.Header.Get("Location") != location {
			t.Errorf("retry: got %d %v, want %s", second.Status, second.Header, location)
		}
	}
	wantStatus(t, "other length", post("2", "3"), 422, "")
	path := strings.TrimPrefix(post("2", "2").Header.Get("Location"), e.URL)
	for _, offset := range []string{"0", "1"} {
		wantStatus(t, "PATCH with the key", resttest.Tus(e.Rest, "PATCH", path, "x", "Upload-Offset", offset, "Idempotency-Key", "2"), 204, "")
	}
	if n := e.countClips(); n != 2 {
		t.Errorf("got %d entities, want 2", n)
	}
}

func TestResumableUploadCountsStoredBytes(t *testing.T) {
	withBothStores(t, func(t *testing.T, remote bool) {
		e := openUploadEnv(t, remote, nil)
		ann, bob := e.signUp("ann"), e.signUp("bob")
		manageSite(e.SiteClient, "PUT", sandboxQuota, "", `{"userBytes":10000}`, 200)
		e.allow(15_000)
		before := e.used()
		want := func(app, user int64) {
			t.Helper()
			if got, gotUser := e.used()-before, apitest.Number(e.get("/users/ann", "used")); got != app || gotUser != user {
				t.Errorf("application has grown by %d bytes and ann uses %d, want %d and %d", got, gotUser, app, user)
			}
			e.check()
		}
		wantStatus(t, "user's quota", resttest.PostUpload(ann, e.App+"/clips", 10_001), 403, "per user")
		wantStatus(t, "application's quota", resttest.PostUpload(e.Rest, e.App+"/clips", 15_001), 403, "application's storage quota")
		content := randomText(9000)
		first, second, other := e.create(ann, content), e.create(ann, content), e.create(bob, content)
		want(0, 0)
		first.Store(0, 8000)
		want(8000, 8000)
		wantStatus(t, "bytes above the user's quota", second.Patch(0, 3000), 403, "per user")
		wantStatus(t, "bytes above the application's quota", other.Patch(0, 8000), 403, "application's storage quota")
		other.Store(0, 5000)
		want(13_000, 8000)
		e.awaitObjects(2)
		for _, u := range []resttest.Upload{second, other} {
			wantStatus(t, "DELETE", resttest.Tus(u.Rest, "DELETE", u.Path, ""), 204, "")
		}
		e.OK("DELETE", "/clips/"+first.Resume()["uuid"].(string), "")
		want(0, 0)
	})
}

// TestOrdinaryUploadCountsAgainstItsUser checks that a file above a user's quota is not stored.
func TestOrdinaryUploadCountsAgainstItsUser(t *testing.T) {
	e := openUploadEnv(t, true, nil)
	ann := e.signUp("ann")
	manageSite(e.SiteClient, "PUT", sandboxQuota, "", `{"userBytes":2000}`, 200)
	ann.OK("POST", "/clips", `{"name":"a"}`)
	e.upload(ann.Token, "/clips/a", 3000, 403)
	if keys := e.store.Keys(t, "data"); len(keys) > 0 {
		t.Errorf("rejected upload has stored %v", keys)
	}
	e.upload(ann.Token, "/clips/a", 1000, 200)
	e.check()
}

func TestUnfinishedUploadsAreLimited(t *testing.T) {
	e := openUploadEnv(t, false, nil)
	ann, guest := e.signUp("ann"), e.As("")
	var last resttest.Upload
	for range entity.MaxUnfinishedUploads {
		last = e.create(guest, "x")
	}
	wantStatus(t, "one more", resttest.PostUpload(guest, e.App+"/songs", 1), 429, "100 unfinished uploads")
	e.create(ann, "x")
	last.Resume()
	e.create(guest, "x")
}

func TestDeletedUploadsLeaveNothing(t *testing.T) {
	withBothStores(t, func(t *testing.T, remote bool) {
		e := openUploadEnv(t, remote, func(c *server.Config) { c.Bucket.Keep = 0 })
		e.OK("POST", "/clips", `{"name":"taken"}`)
		e.allow(1 << 30)
		kept := e.create(e.Rest, "kept")
		kept.Resume()
		before := e.used()
		partial := e.create(e.Rest, randomText(objects.MinPart+100), "filename", "a")
		partial.Store(0, objects.MinPart+50)
		wantStatus(t, "empty file", resttest.PostUpload(e.Rest, e.App+"/clips", 0, "properties", `{"name":"taken"}`), 400, "duplicate")
		for _, u := range []resttest.Upload{kept, partial} {
			wantStatus(t, "DELETE", resttest.Tus(e.Rest, "DELETE", u.Path, ""), 204, "")
		}
		e.awaitObjects(1)
		if used := e.used(); used != before || e.countClips() != 2 {
			t.Errorf("got %d bytes and %d entities, want %d and 2", used, e.countClips(), before)
		}
		e.check()
	})
}

func TestDeletingAUserDeletesItsUnfinishedUploads(t *testing.T) {
	withBothStores(t, func(t *testing.T, remote bool) {
		e := openUploadEnv(t, remote, func(c *server.Config) { c.Bucket.Keep = 0 })
		ann, bob := e.signUp("ann"), e.signUp("bob")
		manageSite(e.SiteClient, "PUT", sandboxQuota, "", `{"userBytes":100000}`, 200)
		e.allow(1 << 20)
		e.create(ann, "finished").Resume()
		other := e.create(bob, "hello")
		other.Store(0, 2)
		before := e.used()
		for range 2 {
			e.create(ann, randomText(9000)).Store(0, 8000)
		}
		e.OK("DELETE", "/users/ann", "")
		if used := e.used(); used > before {
			t.Errorf("application uses %d bytes, want at most %d", used, before)
		}
		other.Resume()
		e.awaitObjects(2)
		e.check()
	})
}

func TestUnfinishedUploadsOfAnAddressShareAQuota(t *testing.T) {
	e := openUploadEnv(t, false, func(c *server.Config) {
		c.API.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
	})
	guest := e.As("")
	manageSite(e.SiteClient, "PUT", sandboxQuota, "", `{"userBytes":10000}`, 200)
	e.allow(1 << 20)
	content := randomText(9000)
	first, second := e.create(guest, content), e.create(guest, content)
	first.Store(0, 8000)
	wantStatus(t, "PATCH", second.Patch(0, 8000), 403, "per user")
	wantStatus(t, "POST", resttest.PostUpload(guest, e.App+"/clips", 9000), 403, "per user")
	elsewhere := resttest.Tus(guest, "POST", e.App+"/clips/_uploads", "", "Upload-Length", "9000", "X-Forwarded-For", "192.0.2.1")
	wantStatus(t, "POST from another address", elsewhere, 201, "")
	e.check()
	wantStatus(t, "DELETE by an administrator", resttest.Tus(e.Rest, "DELETE", first.Path, ""), 204, "")
	second.Resume()
	e.create(guest, content).Resume()
	e.check()
}

func TestUploadAboveGuestBytesIsNotCreated(t *testing.T) {
	e := openUploadEnv(t, false, nil)
	e.OK("PUT", "/devices/_settings", `{"guestBytes":2000}`)
	wantStatus(t, "guest", resttest.PostUpload(e.As(""), e.App+"/devices", 2000), 413, "guestBytes")
	wantStatus(t, "small file", resttest.PostUpload(e.As(""), e.App+"/devices", 1000), 201, "")
	wantStatus(t, "user", resttest.PostUpload(e.signUp("ann"), e.App+"/devices", 2000), 201, "")
}
