package extensions_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

const tinyGIF = "GIF89a\x01\x00\x01\x00\x80\x00\x00\xff\xff\xff\x00\x00\x00,\x00\x00\x00\x00\x01\x00\x01\x00\x00\x02\x02D\x01\x00;"

// listUploads returns one page of the sandbox's unfinished uploads, and its cursor.
func (e uploadEnv) listUploads(query string) (list []map[string]any, cursor string) {
	e.Helper()
	a := manageSite(e.SiteClient, "GET", sandboxManagement+"/uploads"+query, "", "", 200)
	for _, u := range a.Fields["data"].([]any) {
		list = append(list, u.(map[string]any))
	}
	cursor, _ = a.Fields["cursor"].(string)
	return list, cursor
}

func (e uploadEnv) countUploads() int {
	e.Helper()
	list, _ := e.listUploads("")
	return len(list)
}

func TestUploadThatCannotBeAttachedIsNotCreated(t *testing.T) {
	e := openUploadEnv(t, false, nil)
	ann, guest := e.signUp("ann"), e.As("")
	e.OK("PUT", "/clips/_settings", `{"schema":{"required":["title"],"properties":{"file-metadata":{"properties":{
		"content-length":{"maximum":100},"content-type":{"enum":["image/gif"]}}}}}}`)
	e.OK("POST", "/clips", `{"name":"taken","title":"a"}`)
	e.OK("PUT", "/locked/_settings", `{"rules":{"create":"false","update":"false"}}`)
	e.OK("POST", "/locked", `{"name":"a"}`)
	e.OK("PUT", "/sealed/_settings", `{"rules":{"create":"false","update":"file-metadata.content-type = 'image/gif'"}}`)
	const titled = `{"title":"a"}`
	for _, test := range []struct {
		collection string
		length     int
		metadata   []string
		status     int
		text       string
	}{
		{"clips", 5, nil, 400, "title"},
		{"clips", 101, []string{"properties", titled}, 400, "content-length"},
		{"clips", 101, []string{"entity", "taken"}, 400, "content-length"},
		{"clips", 5, []string{"properties", `{"name":"taken","title":"a"}`}, 400, "duplicate"},
		{"clips", 5, []string{"entity", "7c1d2e3f-0a4b-4c5d-8e6f-708192a3b4c5"}, 404, ""},
		{"sealed", 5, nil, 401, "rule of collection"},
		{"locked", 5, nil, 401, "rule of collection"},
		{"locked", 5, []string{"entity", "a"}, 401, "rule of collection"},
	} {
		for _, caller := range []*apitest.Rest{ann, guest} {
			a := resttest.PostUpload(caller, e.App+"/"+test.collection, test.length, test.metadata...)
			wantStatus(t, fmt.Sprint(test), a, test.status, test.text)
		}
	}
	if n := e.countUploads(); n != 0 {
		t.Errorf("rejected requests have created %d uploads", n)
	}

	before := fmt.Sprint(e.OK("GET", "/clips", "").Entities())
	created, updated := e.create(ann, tinyGIF, "properties", titled), e.create(ann, tinyGIF, "entity", "taken")
	if after := fmt.Sprint(e.OK("GET", "/clips", "").Entities()); after != before {
		t.Errorf("trials have changed %s to %s", before, after)
	}
	created.Resume()
	updated.Resume()
	e.check()
}

func TestTrialAcceptsWhatDependsOnTheContent(t *testing.T) {
	e := openUploadEnv(t, false, nil)
	ann := e.signUp("ann")
	const isGIF = `{"properties":{"file-metadata":{"properties":{"content-type":{"const":"image/gif"}}}}}`
	for i, settings := range []string{
		`{"schema":{"properties":{"file-metadata":{"required":["width"]}}}}`,
		`{"schema":{"if":{"properties":{"file-metadata":{"required":["width"]}}},"else":{"required":["title"]}}}`,
		`{"schema":` + isGIF + `}`,
		`{"rules":{"create":"file-metadata.content-type = 'image/gif'"}}`,
	} {
		path := fmt.Sprintf("/photo%ds", i)
		e.OK("PUT", path+"/_settings", settings)
		resttest.CreateUpload(ann, e.App+path, tinyGIF, "filetype", "application/octet-stream").Resume()
		text := resttest.CreateUpload(ann, e.App+path, "hello", "filetype", "image/gif")
		if a := text.Patch(0, 5); a.Status != 400 && a.Status != 401 {
			t.Errorf("%s: got %d %s for text", settings, a.Status, a.Body)
		}
	}
	if n := e.countUploads(); n != 0 {
		t.Errorf("%d rejected uploads remain", n)
	}
}

func TestRetryOfAFinishedUploadSkipsItsTrial(t *testing.T) {
	e := openUploadEnv(t, false, nil)
	post := func() apitest.Response {
		return resttest.Tus(e.Rest, "POST", e.App+"/clips/_uploads", "", "Upload-Length", "1", "Idempotency-Key", "a",
			"Upload-Metadata", resttest.UploadMetadata("properties", `{"name":"a"}`))
	}
	location := post().Header.Get("Location")
	resttest.Upload{Rest: e.Rest, Path: strings.TrimPrefix(location, e.URL), Content: "x"}.Resume()
	if a := post(); a.Status != 201 || a.Header.Get("Location") != location {
		t.Errorf("got %d %s, want the first upload", a.Status, a.Body)
	}
}

func TestFinalRejectionFreesAnUpload(t *testing.T) {
	for _, protocol := range []uint32{14, 15} {
		withBothStores(t, func(t *testing.T, remote bool) {
			e := openUploadEnv(t, remote, func(c *server.Config) { c.Bucket.Keep, c.Node.MaxProtocol = 0, protocol })
			ann := e.signUp("ann")
			e.allow(1 << 20)
			u := e.create(ann, randomText(9000), "properties", `{"name":"a"}`)
			u.Store(0, 8000)
			u.Store(8000, 8001)
			e.OK("POST", "/clips", `{"name":"a"}`)
			before := e.used()
			wantStatus(t, "last bytes", u.Patch(8001, 9000), 400, "duplicate")
			wantStatus(t, "HEAD", u.Head(), 404, "")
			if freed := before - e.used(); freed < 8000 {
				t.Errorf("rejection has freed %d bytes, want at least 8000", freed)
			}
			e.awaitObjects(0)
			e.check()
		})
	}
}

func TestUploadEndsWithItsPermission(t *testing.T) {
	e := openUploadEnv(t, false, nil)
	guest := e.As("")
	manageSite(e.SiteClient, "POST", "/management/orgs/acme/apps", "", `{"name":"closed"}`, 200)
	const app = "/acme/closed"
	wantStatus(t, "without permission", resttest.PostUpload(guest, app+"/clips", 5), 401, "")
	manageSite(e.SiteClient, "POST", app+"/roles/guest/permissions", "", `{"permission":"get,post:/clips/**"}`, 200)
	wantStatus(t, "without the put permission", resttest.PostUpload(guest, app+"/clips", 5, "entity", "a"), 401, "")
	u := resttest.CreateUpload(guest, app+"/clips", "hello")
	u.Store(0, 1)
	manageSite(e.SiteClient, "DELETE", app+"/roles/guest/permissions?permission=get,post:/clips/**", "", "", 200)
	wantStatus(t, "PATCH", u.Patch(1, 2), 401, "unauthorized")
	wantStatus(t, "HEAD", u.Head(), 404, "")
}

func TestUploadAboveAQuotaRepeatsItsFinish(t *testing.T) {
	e := openUploadEnv(t, false, nil)
	e.allow(1 << 20)
	u := e.create(e.Rest, "hello")
	e.allow(10) // The bytes fit, but the entity does not.
	wantStatus(t, "PATCH", u.Patch(0, 5), 403, "quota_exceeded")
	if offset := u.Offset(); offset != 4 {
		t.Errorf("offset is %d, want 4", offset)
	}
	e.allow(1 << 20)
	u.Store(4, 4)
	wantStatus(t, "other last byte", resttest.Tus(e.Rest, "PATCH", u.Path, "?", "Upload-Offset", "4"), 204, "")
	u.Resume()
}

func TestAdministratorListsAndDeletesUploads(t *testing.T) {
	e := openUploadEnv(t, false, nil)
	ann := e.signUp("ann")
	e.create(ann, "finished").Resume()
	uploads := map[string]resttest.Upload{
		"ann.txt":   e.create(ann, "hello", "filename", "ann.txt"),
		"guest.txt": e.create(e.As(""), "hello", "filename", "guest.txt"),
	}
	uploads["ann.txt"].Store(0, 2)
	first, cursor := e.listUploads("?limit=1")
	second, end := e.listUploads("?limit=2&cursor=" + cursor)
	if len(first) != 1 || len(second) != 1 || end != "" {
		t.Fatalf("got the pages %v and %v, and the cursor %q", first, second, end)
	}
	want := map[string]string{
		"ann.txt":   "clips 2 5 " + e.OK("GET", "/users/ann", "").Entity()["uuid"].(string),
		"guest.txt": "clips 0 5 <nil>",
	}
	for _, u := range append(first, second...) {
		name := u["filename"].(string)
		if got := fmt.Sprint(u["collection"], " ", u["offset"], " ", u["length"], " ", u["user"]); got != want[name] {
			t.Errorf("%s: got %s, want %s", name, got, want[name])
		}
		path := sandboxManagement + "/uploads/" + u["id"].(string)
		manageSite(e.SiteClient, "DELETE", path, "", "", 200)
		manageSite(e.SiteClient, "DELETE", path, "", "", 404)
		wantStatus(t, name, uploads[name].Head(), 404, "")
	}
	for _, query := range []string{"?limit=0", "?cursor=x", "?user=ann"} {
		manageSite(e.SiteClient, "GET", sandboxManagement+"/uploads"+query, "", "", 400)
	}
	e.check()
}

func TestSuspendingAUserDeletesItsUnfinishedUploads(t *testing.T) {
	e := openUploadEnv(t, false, nil)
	other := e.create(e.signUp("bob"), "hello")
	for i, patch := range []string{`{"disabled":true}`, `{"activated":false}`} {
		name := fmt.Sprint("ann", i)
		e.create(e.signUp(name), "hello").Store(0, 2)
		e.OK("PUT", "/users/"+name, patch)
		if n := e.countUploads(); n != 1 {
			t.Errorf("after %s: got %d uploads, want 1", patch, n)
		}
	}
	other.Resume()
	e.check()
}

func TestDroppingACollectionDeletesItsUnfinishedUploads(t *testing.T) {
	withBothStores(t, func(t *testing.T, remote bool) {
		e := openUploadEnv(t, remote, func(c *server.Config) { c.Bucket.Keep = 0 })
		e.OK("PUT", "/clips/_settings", `{"rules":{"create":"true"}}`)
		e.create(e.Rest, "finished").Resume()
		e.create(e.Rest, "hello").Store(0, 2)
		other := resttest.CreateUpload(e.Rest, e.App+"/songs", "hello")
		e.create(e.As(""), "hello")
		manageSite(e.SiteClient, "PUT", sandboxManagement+"/config?prune=true&allowDestructive=true&allowWidening=true", "", `{"version":1,"access":"open"}`, 200)
		waittest.Until(t, "one upload remains", func() bool { return e.countUploads() == 1 })
		e.awaitObjects(0)
		other.Resume()
		e.check()
	})
}
