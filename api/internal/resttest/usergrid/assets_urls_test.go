package usergrid_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"image"
	imagejpeg "image/jpeg"
	"io"
	"net/url"
	"strings"
	"sync"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/objects"
	"github.com/trellisdb/trellis/internal/objects/objectstest"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

type signedURL struct {
	URL, Path string
	Status    int
}

func (r *assetClient) sign(collection, query string) []signedURL {
	r.Helper()
	var resp struct{ Files []signedURL }
	if err := json.Unmarshal([]byte(r.OK("GET", "/"+collection+"/_fileurls?"+query, "").Body), &resp); err != nil {
		r.Fatal(err)
	}
	return resp.Files
}

func (r *assetClient) wantStatus(status int, path string, headers ...string) apitest.Response {
	r.Helper()
	a := r.get(path, "text/html", headers...)
	if a.Status != status {
		r.Errorf("GET %s: got %d %.300q, want %d", path, a.Status, a.Body, status)
	}
	return a
}

func (r *assetClient) wantThumbnail(path string, width, height int) apitest.Response {
	r.Helper()
	a := r.wantStatus(200, path)
	if c, err := imagejpeg.DecodeConfig(strings.NewReader(a.Body)); err != nil || c.Width != width || c.Height != height || a.Header.Get("Content-Type") != "image/jpeg" {
		r.Errorf("GET %s: got %dx%d, %v, %v; want %dx%d", path, c.Width, c.Height, a.Header, err, width, height)
	}
	return a
}

func photo(t *testing.T, width, height int) part {
	t.Helper()
	var b bytes.Buffer
	if err := imagejpeg.Encode(&b, image.NewYCbCr(image.Rect(0, 0, width, height), image.YCbCrSubsampleRatio420), nil); err != nil {
		t.Fatal(err)
	}
	return part{"file", "cat.jpeg", "image/jpeg", b.Bytes()}
}

func TestFileURLAndName(t *testing.T) {
	runAssetTest(t, func(t *testing.T, r *assetClient) {
		content := jpeg(500)
		if got := meta(r.upload("PUT", "/docs/d", part{"file", `C:\tmp\Größe 100%.jpg`, "", content}).Entity())["filename"]; got != "Größe 100%.jpg" {
			t.Errorf("filename is %q", got)
		}
		const name = `; filename="Gr__e 100_.jpg"; filename*=UTF-8''Gr%C3%B6%C3%9Fe%20100%25.jpg`
		for path, want := range map[string]string{"": "inline", "/file": "inline", "/data": "inline", "?download": "attachment", "/x.exe?download=false": "inline"} {
			a := r.get("/docs/d/_file"+path, "application/json")
			if r.wantBytes(a, content, "image/jpeg"); a.Header.Get("Content-Disposition") != want+name || a.Header.Get("Cache-Control") != "private, no-cache" {
				t.Errorf("%s: headers %v", path, a.Header)
			}
		}
		a := r.get("/docs/d", "image/*")
		if a.Header.Get("Content-Disposition") != "inline"+name {
			t.Errorf("headers %v", a.Header)
		}
		r.wantStatus(304, "/docs/d/_file", "If-None-Match", a.Header.Get("ETag"))
		r.wantStatus(206, "/docs/d/_file", "Range", "bytes=1-2")
		r.wantStatus(404, "/docs/missing/_file")
		r.wantStatus(400, "/docs/all/_file")
		r.wantStatus(400, "/docs/d/_file?download=maybe")
		r.Fails("DELETE", "/docs/d/_file", "", 405, "not_allowed")

		r.OK("POST", "/assets", `{"name":"c","owner":"7c1d2e3f-0a4b-4c5d-8e6f-708192a3b4c5","path":"/pics/c"}`)
		for _, tc := range [][2]string{
			{`attachment; filename*=UTF-8''a%E2%80%AEgpj%0D%0A.exe`, "agpj.exe"}, {`filename="../../x.jpg"`, "x.jpg"}, {"inline; filename=my cat.jpg", "my cat.jpg"},
			{"", ""}, {`inline; filename=".."`, ""}, {"filename=" + strings.Repeat("a", 300) + ".jpg", strings.Repeat("a", 251) + ".jpg"},
		} {
			for _, path := range []string{"/docs/d", "/assets/pics/c/data"} {
				r.bytes("PUT", path, content, "Content-Type", "image/jpeg", "Content-Disposition", tc[0])
				if got, _ := meta(r.OK("GET", strings.TrimSuffix(path, "/data"), "").Entity())["filename"].(string); got != tc[1] {
					t.Errorf("%s with %q: filename is %q", path, tc[0], got)
				}
			}
		}
		r.wantBytes(r.get("/assets/pics/c/_file/c.jpg", ""), content, "image/jpeg")
		r.wantBytes(r.get(r.sign("assets", "entity=pics/c")[0].Path, ""), content, "image/jpeg")
		r.wantStatus(404, "/assets/pics/c/more/_file")
	})
}

func TestFileURLsFollowAccessRules(t *testing.T) {
	apitest.RequireExtension(t, "thumbnail")
	g, a := apitest.NewPrivateApp(t)
	guest, admin := &assetClient{g}, &assetClient{a}
	admin.OK("DELETE", "/roles/default/permissions?permission="+url.QueryEscape("get,post,put,delete:/**"), "")
	admin.OK("POST", "/users", `{"username":"ana","password":"ana-secret"}`)
	for _, permission := range []string{"get:/docs/one", "get:/docs/two/_file", "get:/ruled/*"} {
		admin.OK("POST", "/users/ana/permissions", fmt.Sprintf(`{"permission":%q}`, permission))
	}
	admin.OK("PUT", "/ruled/_settings", `{"rules":{"read":"name = 'one'"}}`)
	admin.OK("POST", "/users", `{"username":"bo"}`)
	admin.OK("PUT", "/users/_settings", `{"public":["name"]}`)
	admin.OK("POST", "/users/ana/permissions", `{"permission":"get:/users/bo"}`)
	ana := guest.as(guest.Login(guest.App, "ana", "ana-secret"))
	for path, status := range map[string]int{"docs/one": 200, "docs/two": 401, "ruled/one": 200, "ruled/two": 404, "users/ana": 200, "users/bo": 404} {
		collection, name, _ := strings.Cut(path, "/")
		admin.OK("PUT", "/"+collection+"/_settings", `{"thumbnails":["8x8"]}`)
		id := apitest.UUIDOf(t, admin.upload("PUT", "/"+path, photo(t, 16, 16)))
		for _, name := range []string{name, id} {
			path := "/" + collection + "/" + name
			if got := ana.get(path, "image/jpeg").Status; got != status {
				t.Errorf("%s with Accept: got %d, want %d", path, got, status)
			}
			admin.wantStatus(200, path+"/_file?thumb=8x8") // A cached thumbnail is protected too.
			for _, suffix := range []string{"/_file", "/_file/token?thumb=8x8"} {
				ana.wantStatus(status, path+suffix)
				guest.wantStatus(401, path+suffix)
			}
			signed := ana.sign(collection, "thumb=8x8&entity="+name)[0]
			if status == 200 {
				guest.wantThumbnail(signed.Path, 8, 8)
			} else if signed != (signedURL{Status: status}) {
				t.Errorf("signing %s: got %v, want %d", path, signed, status)
			}
			if signed := guest.sign(collection, "entity="+name)[0]; signed != (signedURL{Status: 401}) {
				t.Errorf("a guest signed %s: %v", path, signed)
			}
		}
	}
	ana.wantStatus(200, "/users/me/_file")

	path := ana.sign("docs", "entity=one")[0].Path
	if a, err := admin.Do("PUT", "/management/orgs/acme/apps/shop/ratelimits", admin.Token, `{"address":1}`); err != nil || a.Status != 200 {
		t.Fatal(a.Body, err)
	}
	waittest.Until(t, "the rate limit applies to a signed URL", func() bool { return guest.get(path, "").Status == 429 })
}

func TestSignedURLs(t *testing.T) {
	apitest.RequireExtension(t, "thumbnail")
	runAssetTest(t, func(t *testing.T, r *assetClient) {
		r.as(r.Admin).OK("PUT", "/docs/_settings", `{"thumbnails":["8x8","4x4"]}`)
		file := photo(t, 16, 16)
		one, two := apitest.UUIDOf(t, r.upload("PUT", "/docs/one", file)), apitest.UUIDOf(t, r.upload("PUT", "/docs/two", file))
		urls := r.sign("docs", "entity=one&entity=missing&entity=two&entity=all&thumb=8x8&download")
		if len(urls) != 4 || urls[1].Status != 404 || urls[3].Status != 400 || !strings.HasSuffix(urls[0].URL, r.App+urls[0].Path) {
			t.Fatalf("got %v", urls)
		}
		path := urls[0].Path
		for range 3 { // Requests to a cluster go to each node in turn.
			h := r.wantThumbnail(path, 8, 8).Header
			if !strings.HasSuffix(h.Get("Cache-Control"), "immutable") || h.Get("Referrer-Policy") != "no-referrer" || h.Get("Content-Disposition") != `attachment; filename="cat.jpg"` {
				t.Errorf("headers %v", h)
			}
		}
		for _, change := range [][2]string{
			{one, two}, {one, "one"}, {"/docs/", "/items/"}, {"8x8", "4x4"}, {"thumb=8x8&", ""}, {"download&", ""}, {"cat.jpeg", "cat.exe"}, {"signature=A", "signature=B"}, {"signature=", "signature=&x="},
		} {
			r.wantStatus(403, strings.Replace(path, change[0], change[1], 1))
		}
		r.wantStatus(400, path+"&thumb=4x4")
		for _, query := range []string{"", "entity=", "entity=one&ttl=0", "entity=one&ttl=86401", "entity=one&thumb=big", strings.Repeat("entity=one&", 101)} {
			r.wantStatus(400, "/docs/_fileurls?"+query)
		}
		r.wantStatus(400, "/docs/_fileurls?entity=one", "X-Trellis-Consistency", "stale")

		short := r.sign("docs", "entity=one&ttl=1")[0].Path
		r.upload("PUT", "/docs/one", file)
		r.wantStatus(404, path)
		r.OK("DELETE", "/docs/two", "")
		r.wantStatus(404, urls[2].Path)
		waittest.Until(t, "the URL expires", func() bool { return strings.Contains(r.get(short, "").Body, "has expired") })
	})
}

// The images need more memory than their files suggest, and together more than the node has.
func TestGalleryWaitsForMemory(t *testing.T) {
	apitest.RequireExtension(t, "thumbnail")
	t.Parallel()
	r := newClientWithOptions(t, apitest.Options{Direct: true, Config: func(c *server.Config) { c.MemoryBytes = 16 << 20 }})
	r.as(r.Admin).OK("PUT", "/pics/_settings", `{"thumbnails":["20x20"]}`)
	paths, file := make([]string, 12), photo(t, 800, 600)
	for i := range paths {
		paths[i] = fmt.Sprint("/pics/p", i)
		r.upload("PUT", paths[i], file)
	}
	var requests sync.WaitGroup
	for _, path := range paths {
		requests.Go(func() { r.wantThumbnail(path+"/_file?thumb=20x20", 20, 20) })
	}
	requests.Wait()
	waittest.Until(t, "all memory is released", func() bool { return r.Resources.Memory.Used() == 0 })
}

func TestThumbnails(t *testing.T) {
	apitest.RequireExtension(t, "thumbnail")
	t.Parallel()
	var log apitest.LogBuffer
	r := newClientWithOptions(t, apitest.Options{Log: &log, Direct: true, Config: func(c *server.Config) { c.API.LogRequests = true }})
	admin := r.as(r.Admin)
	for _, sizes := range []string{`["0x5"]`, `["08x8"]`, `["2049x1"]`, `["8x8","8x8"]`, `"8x8"`} {
		admin.Fails("PUT", "/assets/_settings", `{"thumbnails":`+sizes+`}`, 400, "illegal_argument")
	}
	admin.OK("PUT", "/assets/_settings", `{"thumbnails":["8x8"]}`)
	config := "/management/orgs/acme/apps/sandbox/config"
	if a, err := r.Do("PUT", config, r.Admin, `{"version":1,"access":"open","roles":{"guest":["get,put:/**","post:/users"]},"collections":{"pics":{"thumbnails":["20x20","20x20f"]}}}`); err != nil || a.Status != 200 {
		t.Fatal(a.Body, err)
	}
	if a, err := r.Do("GET", config, r.Admin, ""); err != nil || !strings.Contains(strings.Join(strings.Fields(a.Body), ""), `"thumbnails":["20x20","20x20f"]`) {
		t.Fatal(a.Body, err)
	}

	file := photo(t, testscale.Pick(400, 2000), testscale.Pick(300, 1500))
	r.upload("PUT", "/pics/p", file)
	a := r.wantThumbnail("/pics/p/_file?thumb=20x20f", 20, 15)
	r.wantStatus(304, "/pics/p/_file?thumb=20x20f", "If-None-Match", a.Header.Get("ETag"))
	// The validators of release 0.2 do not match, because its thumbnails had other colors.
	blob, _, _ := strings.Cut(a.Header.Get("ETag"), "-20x20f")
	date := r.wantStatus(200, "/pics/p/_file").Header.Get("Last-Modified")
	r.wantStatus(200, "/pics/p/_file?thumb=20x20f", "If-None-Match", blob+`-20x20f"`)
	r.wantStatus(200, "/pics/p/_file?thumb=20x20f", "If-Modified-Since", date)
	r.wantStatus(200, "/pics/p/_file?thumb=20x20f", "If-Range", date, "Range", "bytes=2-9")
	if got := r.wantStatus(206, "/pics/p/_file?thumb=20x20f", "Range", "bytes=2-9").Body; got != a.Body[2:10] {
		t.Errorf("range is %q", got)
	}
	r.wantStatus(400, "/pics/p/_file?thumb=21x21")
	if a := r.get("/pics/p?thumb=20x20", "image/jpeg"); a.Status != 400 {
		t.Errorf("download with thumb: got status %d, want 400", a.Status)
	}
	r.upload("PUT", "/pics/p", photo(t, 30, 60))
	signed := r.sign("pics", "entity=p&thumb=20x20f")[0].Path
	r.wantThumbnail(signed, 10, 20)
	if _, signature, _ := strings.Cut(signed, "signature="); strings.Contains(log.String(), signature) || !strings.Contains(log.String(), "/_file") {
		t.Errorf("log contains the signature or lacks the request:\n%s", log.String())
	}

	// This progressive image has an allowed number of pixels, but needs too much memory.
	bomb := photo(t, 8, 8)
	frame := bytes.Index(bomb.content, []byte("\xff\xc0"))
	if frame < 0 {
		t.Fatal("photo has no frame header")
	}
	copy(bomb.content[frame:], "\xff\xc2\x00\x11\x08\x1f\x00\x1f\x00")
	r.upload("PUT", "/pics/bomb", bomb)
	if a := r.wantStatus(400, "/pics/bomb/_file?thumb=20x20"); !strings.Contains(a.Body, "MiB of memory") {
		t.Error(a.Body)
	}
	r.upload("PUT", "/pics/text", part{"file", "a.txt", "", []byte("text")})
	r.wantStatus(415, "/pics/text/_file?thumb=20x20")
	served := r.Metric(t, "trellis_downloads_total")
	if r.wantStatus(415, "/pics/text/_file?thumb=20x20"); r.Metric(t, "trellis_downloads_total") != served {
		t.Error("the failure was not cached")
	}
	metrics, err := r.Metrics()
	for _, want := range []string{`{result="cached"} 4`, `{result="created"} 2`, `{result="rejected"} 3`} {
		if err != nil || !strings.Contains(metrics, "trellis_thumbnails_total"+want) {
			t.Errorf("metrics lack %s: %v", want, err)
		}
	}

	// A photo of 48 megapixels is within the limits, so it reaches the decoder. Its pixel data is
	// missing, because decoding it can exceed the request timeout under the race detector.
	large := photo(t, 8, 8)
	copy(large.content[bytes.Index(large.content, []byte("\xff\xc0"))+5:], "\x17\x70\x1f\x40")
	r.upload("PUT", "/pics/large", large)
	if a := r.wantStatus(400, "/pics/large/_file?thumb=20x20"); !strings.Contains(a.Body, "invalid JPEG format") {
		t.Error(a.Body)
	}
	admin.OK("PUT", "/pics/_settings", `{"thumbnails":null}`)
	r.wantStatus(400, signed)
}

func TestFileMetadataCannotBeForged(t *testing.T) {
	runAssetTest(t, func(t *testing.T, r *assetClient) {
		guest := r.as("")
		guest.upload("PUT", "/docs/d", part{"file", "a.jpg", "", jpeg(500)})
		guest.Fails("POST", "/docs", `{"File-Metadata.content-type":"image/png"}`, 400, "illegal_argument")
		guest.Fails("PUT", "/docs/d", `{"file-metadata.content-length":1}`, 400, "illegal_argument")
		if !apitest.WithoutExtensions() {
			for _, add := range []string{`{"file-metadata.content-length":-1}`, `{"file-metadata":{"content-length":-1}}`} {
				guest.Fails("POST", "/_batch", `{"operations":[{"method":"PUT","path":"/docs/d","add":`+add+`}]}`, 400, "illegal_argument")
			}
		}
		guest.OK("PUT", "/docs/d", `{"file-metadata.content-length":null,"file-metadata2.a":1}`)
	})
}

// vanishingBucket is an object store whose objects are missing if a function reports so.
type vanishingBucket struct {
	assets.Bucket
	vanishes func() bool
}

// Get implements assets.Objects.
func (b vanishingBucket) Get(ctx context.Context, key string, offset, size int64) (io.ReadCloser, error) {
	if b.vanishes() {
		key += "-deleted"
	}
	return b.Bucket.Get(ctx, key, offset, size)
}

func TestThumbnailOfFileThatIsBeingReplaced(t *testing.T) {
	apitest.RequireExtension(t, "thumbnail")
	t.Parallel()
	bucket, err := objects.Open(objectstest.Start(t, "data").Config("data"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(bucket.Close)
	beforeRead := make(chan func(), 3)
	r := newClientWithOptions(t, apitest.Options{Config: func(c *server.Config) {
		c.NewObjects, c.Objects = true, vanishingBucket{assets.Bucket{Client: bucket}, func() bool {
			select {
			case run := <-beforeRead:
				run()
				return true
			default:
				return false
			}
		}}
	}})
	r.as(r.Admin).OK("PUT", "/pics/_settings", `{"thumbnails":["20x20f"]}`)
	upload := func(width, height int) {
		file := photo(t, width, height)
		file.content = append(file.content, make([]byte, 300<<10)...) // Small files stay in the cluster.
		r.upload("PUT", "/pics/p", file)
	}
	replace := func() { upload(30, 60) }
	const path = "/pics/p/_file?thumb=20x20f"

	upload(60, 30)
	beforeRead <- replace
	r.wantThumbnail(path, 10, 20)

	replace()
	beforeRead <- replace
	r.wantStatus(404, r.sign("pics", "entity=p&thumb=20x20f")[0].Path)

	beforeRead <- func() {} // The object is lost.
	r.wantStatus(404, path)

	for range cap(beforeRead) {
		beforeRead <- replace
	}
	r.wantStatus(503, path)
}

func TestRevocationEndsDownloadsButNotSignedURLs(t *testing.T) {
	guest, admin := newDefaultApp(t)
	id := apitest.UUIDOf(t, admin.OK("POST", "/users", `{"username":"ana","password":"correct horse"}`))
	ana := &assetClient{admin.As(admin.Login(admin.App, "ana", "correct horse"))}
	admin.OK("PUT", "/seats/_settings", resttest.KeyedSeats)
	admin.OK("PUT", "/posts/_settings", strings.Replace(resttest.PostsBySeat, "create", "read", 1))
	admin.OK("POST", "/seats", `{"name":"s","room":"`+id+`","member":"`+id+`"}`)
	admin.OK("POST", "/posts", `{"name":"p","room":"`+id+`"}`)
	(&assetClient{admin.Rest}).upload("PUT", "/posts/p", photo(t, 8, 8))
	before, signed := ana.get("/posts/p", "image/jpeg"), ana.sign("posts", "entity=p")[0]
	admin.OK("DELETE", "/seats/s", "")
	after, again := ana.get("/posts/p", "image/jpeg"), ana.sign("posts", "entity=p")[0]
	if after.Status != 404 || again.Status != 404 {
		t.Errorf("download returned %d and signing returned %d, want 404", after.Status, again.Status)
	}
	if a := (&assetClient{guest.Rest}).wantStatus(200, signed.Path); a.Body != before.Body {
		t.Error("signed URL and download returned different files")
	}
}
