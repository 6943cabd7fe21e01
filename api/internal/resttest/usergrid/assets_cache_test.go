package usergrid_test

import (
	"crypto/md5"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/objects"
	"github.com/trellisdb/trellis/internal/objects/objectstest"
)

func TestOnlyPublicFilesReachSharedCaches(t *testing.T) {
	apitest.RequireExtension(t, "thumbnail")
	t.Parallel()
	r := newClientWithOptions(t, apitest.Options{})
	const management = "/management/orgs/acme/apps/sandbox"
	if a, err := r.Do("PUT", management+"/ratelimits", r.Admin, `{"address":10000}`); err != nil || a.Status != 200 {
		t.Fatal(a.Body, err)
	}
	credentials, err := r.Do("POST", management+"/credentials", r.Admin, "")
	if err != nil {
		t.Fatal(err)
	}
	client := credentials.Fields["credentials"].(map[string]any)
	r.as(r.Admin).OK("PUT", "/docs/_settings", `{"thumbnails":["8x8"]}`)
	file := photo(t, 16, 16)
	r.upload("PUT", "/docs/d", file)
	version := fmt.Sprintf("v=%x", md5.Sum(file.content))
	path := "/docs/d/_file?" + version

	for _, path := range []string{path, path + "&thumb=8x8"} {
		cors := []string{"Origin", "https://cafe.example", "Access-Control-Request-Method", "PUT", "Access-Control-Request-Headers", "x"}
		whole := r.wantStatus(200, path, cors...)
		for _, a := range []apitest.Response{
			whole,
			r.bytes("HEAD", path, nil, "Referer", "https://cafe.example/menu"),
			r.wantStatus(206, path, append(cors, "Range", "bytes=0-3")...),
			r.wantStatus(304, path, append(cors, "If-None-Match", whole.Header.Get("ETag"))...),
		} {
			for name, want := range map[string]string{
				"Cache-Control": "public, max-age=3600, immutable", "Access-Control-Allow-Origin": "*",
				"X-Content-Type-Options": "nosniff", "Content-Security-Policy": "sandbox",
				"Access-Control-Allow-Credentials": "", "Access-Control-Allow-Methods": "", "Access-Control-Allow-Headers": "",
				"Vary": "", "RateLimit": "", "RateLimit-Policy": "",
			} {
				if got := strings.Join(a.Header.Values(name), ", "); got != want {
					t.Errorf("%s, status %d: %s is %q, want %q", path, a.Status, name, got, want)
				}
			}
			if exposed := a.Header.Get("Access-Control-Expose-Headers"); !strings.Contains(exposed, "Accept-Ranges, Content-Range") {
				t.Errorf("exposed headers are %q", exposed)
			}
		}
	}

	wantUnshared := func(status int, path string, headers ...string) {
		t.Helper()
		got := r.wantStatus(status, path, headers...).Header.Get("Cache-Control")
		if !strings.HasPrefix(got, "private") && got != "no-store" {
			t.Errorf("%s with %q: Cache-Control is %q", path, headers, got)
		}
	}
	wantUnshared(200, "/docs/d/_file")
	wantUnshared(200, "/docs/d/_file?v=")
	wantUnshared(200, path+"0")
	wantUnshared(200, path, "Authorization", "Bearer "+r.Admin)
	wantUnshared(304, path, "Authorization", "Bearer "+r.Admin, "If-None-Match", "*")
	wantUnshared(200, path, "Authorization", "Gateway secret")
	wantUnshared(200, path+"&access_token="+r.Admin)
	wantUnshared(200, fmt.Sprint(path, "&client_id=", client["client_id"], "&client_secret=", client["client_secret"]))
	wantUnshared(200, r.sign("docs", "entity=d")[0].Path+"&"+version)
	wantUnshared(200, path, "X-Trellis-Consistency", "stale")
	wantUnshared(400, path, "X-Trellis-Consistency", "invalid")
	wantUnshared(400, path+"&"+version)
	wantUnshared(401, path, "Authorization", "Bearer invalid")
	wantUnshared(416, path, "Range", "bytes=100000-")
	r.upload("PUT", "/docs/d", photo(t, 32, 32))
	wantUnshared(200, path)
	r.OK("DELETE", "/docs/d", "")
	wantUnshared(404, path)
}

func TestAudioAndVideoAreRedirected(t *testing.T) {
	t.Parallel()
	store := objectstest.Start(t, "data")
	bucket, err := objects.Open(store.Config("data"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(bucket.Close)
	r := newClientWithOptions(t, apitest.Options{Config: func(c *server.Config) {
		c.Objects, c.NewObjects, c.Bucket.Redirect = assets.Bucket{Client: bucket}, true, true
	}})
	video := []byte("\x00\x00\x00\x18ftypisom\x00\x00\x00\x00isommp42")
	r.upload("PUT", "/clips/video", part{"file", "a b.mp4", "video/mp4", video})
	r.upload("PUT", "/clips/svg", part{"file", "a.mp4", "video/mp4", []byte(`<svg xmlns="http://www.w3.org/2000/svg"/>`)})
	signed := r.sign("clips", "entity=video&ttl=1000&download")[0].Path

	for _, tc := range []struct {
		path, disposition string
		maxSeconds        int
	}{
		{fmt.Sprintf("/clips/video/_file?v=%x", md5.Sum(video)), "inline", 3600},
		{signed, "attachment", 1000},
	} {
		h := r.wantStatus(307, tc.path, "Range", "bytes=0-3").Header
		location, err := url.Parse(h.Get("Location"))
		if err != nil {
			t.Fatal(err)
		}
		params := location.Query()
		if seconds, _ := strconv.Atoi(params.Get("X-Amz-Expires")); seconds < 1 || seconds > tc.maxSeconds {
			t.Errorf("%s: the URL is valid for %d seconds", tc.path, seconds)
		}
		if h.Get("Cache-Control") != "no-store" || !strings.HasPrefix(location.Path, "/data/") ||
			params.Get("response-content-type") != "video/mp4" || params.Get("response-cache-control") != "private, no-cache" ||
			params.Get("response-content-disposition") != tc.disposition+`; filename="a b.mp4"` {
			t.Errorf("%s: headers %v", tc.path, h)
		}
	}
	if n := r.Metric(t, "trellis_downloads_total"); n != 0 {
		t.Errorf("the node has served %v downloads", n)
	}

	r.wantStatus(200, "/clips/svg/_file")
	r.wantStatus(200, "/clips/video/_file", "X-Trellis-Consistency", "stale")
	r.wantStatus(200, "/clips/video/_file?access_token="+r.Admin)
	r.as(r.Admin).wantStatus(200, signed)
	r.wantBytes(r.get("/clips/video", "video/mp4"), video, "video/mp4")
	if a := r.bytes("HEAD", signed, nil); a.Status != 200 {
		t.Errorf("HEAD: got %d, want 200", a.Status)
	}
	r.as(r.Admin).OK("PUT", "/clips/_settings", `{"rules":{"read":"name = 'svg'"}}`)
	r.wantStatus(404, "/clips/video/_file")
}
