package functions_test

import (
	"bytes"
	"compress/gzip"
	"net/http"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

const (
	clipPath = resttest.ShopPath + "/clips/intro"
	formType = "multipart/form-data; boundary=b"
)

// formWith returns a form whose file has the given header line.
func formWith(header string) string {
	return "--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"a.mp4\"\r\n" + header + "\r\n\r\nfinal\r\n--b--\r\n"
}

func newClipShop(t *testing.T) *resttest.Shop {
	s := resttest.NewShop(t, resttest.Actor+`
export const range = endpoint((ctx, request) => new Response(request.headers.get('Content-Range')))`)
	s.AsAdmin("POST", "/clips", `{"name":"intro"}`)
	s.OK(apitest.Call{Method: "PUT", Path: clipPath, Token: s.AdminToken, Type: "video/mp4", Body: "first"})
	return s
}

func wantClip(s *resttest.Shop, want string) {
	s.T.Helper()
	if got := s.AsAdmin("GET", "/clips/intro/_file", nil).Text; got != want {
		s.T.Errorf("got the file %q, want %q", got, want)
	}
}

func TestWritesRejectChunksAndUnknownEncodings(t *testing.T) {
	s := newClipShop(t)
	form := formWith("Content-Type: video/mp4")
	writes := []apitest.Call{
		{Method: "PUT", Path: clipPath, Type: "video/mp4", Body: "final"},
		{Method: "POST", Path: clipPath + "?strict=true", Type: "video/mp4", Body: "final"},
		{Method: "PUT", Path: clipPath, Type: formType, Body: form},
		{Method: "POST", Path: resttest.ShopPath + "/clips", Type: formType, Body: form},
		{Method: "PUT", Path: clipPath, Body: `{"a":1}`},
		{Method: "PUT", Path: clipPath + "/_functions/x", Body: `{"a":1}`},
		{Method: "POST", Path: resttest.ShopManagement + "/import", Type: "application/x-ndjson", Body: "{}"},
		{Method: "PUT", Path: resttest.ShopManagement + "/imports/" + s.Acme.AppID + "/data?offset=0", Type: "text/csv", Body: "final"},
		{Method: "PUT", Path: resttest.ShopManagement + "/site", Type: "application/x-tar", Body: "final"},
		s.Deployment(resttest.Actor),
		s.Eval("write", "return 1"),
		s.Eval("act", "return 1"),
	}
	for name, value := range map[string]string{"Content-Range": "bytes 5-9/10", "Upload-Offset": "5", "Content-Transfer-Encoding": "base64"} {
		for _, c := range writes {
			c.Token = s.AdminToken
			c.Header = map[string]string{name: value}
			s.Fails("400 illegal_argument", name, c)
		}
	}
	for _, header := range []string{"content-range: bytes 5-9/10", "Content-Encoding: gzip", "Content-Transfer-Encoding: base64"} {
		for _, path := range []string{clipPath, resttest.ShopPath + "/notifiers"} {
			s.Fails("400 illegal_argument", "nothing was changed", apitest.Call{Method: "POST", Path: path, Token: s.AdminToken, Type: formType, Body: formWith(header)})
		}
	}
	wantClip(s, "first")
	s.OK(apitest.Call{Method: "PUT", Path: clipPath, Token: s.AdminToken, Type: formType, Body: formWith("Content-Transfer-Encoding: binary")})
	wantClip(s, "final")

	// An endpoint can join the chunks itself.
	chunk := resttest.ShopRequest(s.AdminToken, "PUT", "/_functions/range", "final")
	chunk.Header = map[string]string{"Content-Range": "bytes 5-9/10"}
	if got := s.OK(chunk).Text; got != "bytes 5-9/10" {
		t.Errorf("the endpoint got the header %q", got)
	}
}

func TestUploadRejectsRepeatedContentEncoding(t *testing.T) {
	s := newClipShop(t)
	var compressed bytes.Buffer
	w := gzip.NewWriter(&compressed)
	_, _ = w.Write([]byte("final"))
	_ = w.Close()
	transport := apitest.NewTransport()
	defer transport.CloseIdleConnections()
	for _, encodings := range [][]string{{"identity", "gzip"}, {"gzip", "br"}, {"", "br"}} {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPut, s.URL+clipPath, strings.NewReader(compressed.String()))
		if err != nil {
			t.Fatal(err)
		}
		req.Header = http.Header{"Authorization": {"Bearer " + s.AdminToken}, "Content-Type": {"video/mp4"}, "Content-Encoding": encodings}
		resp, err := transport.RoundTrip(req)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != http.StatusUnsupportedMediaType {
			t.Errorf("%q: got status %d, want 415", encodings, resp.StatusCode)
		}
	}
	wantClip(s, "first")
}

func TestUploadRejectsNumberedChunks(t *testing.T) {
	s := newClipShop(t)
	field := func(name, value string) string {
		return "--b\r\nContent-Disposition: form-data; name=\"" + name + "\"\r\n\r\n" + value + "\r\n"
	}
	upload := func(method, path, fields string) apitest.Call {
		return apitest.Call{Method: method, Path: path, Token: s.AdminToken, Type: formType, Body: fields + formWith("Content-Type: video/mp4")}
	}
	for index, count := range map[string]string{
		"dzchunkindex": "dztotalchunkcount", "chunk": "chunks", "qqpartindex": "qqtotalparts",
		"resumableChunkNumber": "resumableTotalChunks", "flowChunkNumber": "flowTotalChunks",
	} {
		fields := field(index, "1") + field(count, "2")
		query := "?" + index + "=1&" + count + "=2"
		for _, call := range []apitest.Call{
			upload("PUT", clipPath, fields), upload("POST", resttest.ShopPath+"/clips", fields), upload("POST", clipPath+query, ""),
			{Method: "POST", Path: clipPath + query, Token: s.AdminToken, Type: "application/octet-stream", Body: "final"},
		} {
			s.Fails("400 illegal_argument", "tus", call)
		}
	}
	wantClip(s, "first")
	s.OK(upload("PUT", clipPath, field("chunks", "5")))
	s.OK(upload("PUT", clipPath, field("chunk", "0")+field("chunks", "1")))
	wantClip(s, "final")
}
