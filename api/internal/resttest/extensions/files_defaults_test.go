package extensions_test

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
	"github.com/trellisdb/trellis/api/server"
)

// gzipWithChecksum compresses text. If isValid is false, the result has a wrong checksum.
func gzipWithChecksum(text string, isValid bool) string {
	var b bytes.Buffer
	z := gzip.NewWriter(&b)
	z.Write([]byte(text))
	z.Close()
	if !isValid {
		b.Bytes()[b.Len()-8]++
	}
	return b.String()
}

func (e uploadEnv) putFile(path, content string, headers ...string) apitest.Response {
	e.Helper()
	return resttest.Tus(e.Rest, "PUT", path, content, append([]string{"Content-Type", "application/octet-stream"}, headers...)...)
}

func TestCorruptCompressedFileIsNotAttached(t *testing.T) {
	e := openUploadEnv(t, false, nil)
	u := e.create(e.Rest, "hello")
	a := resttest.Tus(e.Rest, "PATCH", u.Path, gzipWithChecksum("hallo", false), "Upload-Offset", "0", "Content-Encoding", "gzip")
	wantStatus(t, "PATCH", a, 415, "uncompressed")
	path := fmt.Sprint(e.App, "/clips/", u.Resume()["uuid"])

	const form = "--x\r\nContent-Disposition: form-data; name=file; filename=a\r\n\r\nhallo\r\n--x--\r\n"
	for body, contentType := range map[string]string{form: "multipart/form-data; boundary=x", "hallo": "application/octet-stream"} {
		put := func(isValid bool) apitest.Response {
			return e.putFile(path, gzipWithChecksum(body, isValid), "Content-Type", contentType, "Content-Encoding", "gzip")
		}
		wantStatus(t, "corrupt "+contentType, put(false), 400, "malformed")
		wantStatus(t, "valid "+contentType, put(true), 200, "")
	}
}

func TestDateOfAReplacedFileMatchesNoLaterFile(t *testing.T) {
	e := openUploadEnv(t, false, nil)
	e.OK("PUT", "/clips/_settings", `{"schema":{"required":["name"]}}`)
	path := e.App + "/clips/" + resttest.UUIDOf(e.Rest, "POST", "/clips", `{"name":"a"}`)
	get := func(headers ...string) apitest.Response {
		return resttest.Tus(e.Rest, "GET", path+"/_file", "", headers...)
	}
	dates := map[string]bool{time.Now().Add(time.Hour).UTC().Format(http.TimeFormat): true}
	for i := range 6 {
		content := fmt.Sprint("version ", i)
		switch i {
		case 2:
			e.create(e.Rest, content, "entity", "a").Resume()
		case 4:
			e.OK("DELETE", "/clips/a/data", "")
			fallthrough
		default:
			wantStatus(t, content, e.putFile(path, content), 200, "")
		}
		for date := range dates {
			wantStatus(t, content+" since "+date, get("If-Modified-Since", date), 200, content)
			wantStatus(t, content+" if range "+date, get("If-Range", date, "Range", "bytes=1-"), 200, content)
		}
		date := get().Header.Get("Last-Modified")
		if i == 0 {
			wantStatus(t, "unchanged file", get("If-Modified-Since", date), 304, "")
			byName := resttest.Tus(e.Rest, "GET", e.App+"/clips/a/_file", "", "If-Modified-Since", date)
			wantStatus(t, "name that another entity may have had", byName, 200, content)
		}
		dates[date] = true
	}
}

func TestOversizedFileIsRejectedInAnOwnerApplication(t *testing.T) {
	e := openUploadEnv(t, false, func(c *server.Config) { c.Uploads.FileBytes = assets.MinFileBytes })
	manageSite(e.SiteClient, "POST", "/management/orgs/acme/apps", "", `{"name":"owned","access":"owner"}`, 200)
	for app, status := range map[string]int{e.App: 200, "/acme/owned": 413} {
		manageSite(e.SiteClient, "POST", app+"/clips", "", `{"name":"a"}`, 200)
		body := gzipWithChecksum(strings.Repeat("x", assets.MinFileBytes+1), true)
		wantStatus(t, app, e.putFile(app+"/clips/a", body, "Content-Encoding", "gzip"), status, "")
	}
}
