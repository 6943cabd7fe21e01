package resttest

import (
	"crypto/md5" // #nosec G501 -- the checksum of Usergrid
	"encoding/base64"
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/apitest"
)

// Upload is a client of one resumable upload. It can be copied to use another node or token.
type Upload struct {
	*apitest.Rest
	Path    string // path of the upload, relative to the server's root
	Content string
}

// UploadMetadata returns the header Upload-Metadata for alternating keys and values.
func UploadMetadata(pairs ...string) string {
	var encoded []string
	for i := 0; i < len(pairs); i += 2 {
		encoded = append(encoded, pairs[i]+" "+base64.StdEncoding.EncodeToString([]byte(pairs[i+1])))
	}
	return strings.Join(encoded, ",")
}

// Tus sends a request of the tus protocol. The path is relative to the server's root, and headers
// alternates names and values.
func Tus(r *apitest.Rest, method, path, body string, headers ...string) apitest.Response {
	r.Helper()
	all := []string{"Tus-Resumable", "1.0.0"}
	if r.Token != "" {
		all = append(all, "Authorization", "Bearer "+r.Token)
	}
	if method == "PATCH" {
		all = append(all, "Content-Type", "application/offset+octet-stream")
	}
	status, header, text := r.Exchange(method, path, body, append(all, headers...)...)
	return apitest.NewResponse(status, header, []byte(text))
}

// PostUpload requests an upload to the collection at path, with alternating keys and values of
// its metadata.
func PostUpload(r *apitest.Rest, path string, length int, metadata ...string) apitest.Response {
	r.Helper()
	return Tus(r, "POST", path+"/_uploads", "", "Upload-Length", strconv.Itoa(length), "Upload-Metadata", UploadMetadata(metadata...))
}

// CreateUpload is like [PostUpload], but fails the test unless the upload is created.
func CreateUpload(r *apitest.Rest, path, content string, metadata ...string) Upload {
	r.Helper()
	a := PostUpload(r, path, len(content), metadata...)
	location, err := url.Parse(a.Header.Get("Location"))
	if err != nil || a.Status != 201 {
		r.Fatalf("create upload: got %d %s, %v", a.Status, a.Body, err)
	}
	return Upload{Rest: r, Path: location.EscapedPath(), Content: content}
}

// Head requests the progress of the upload.
func (u Upload) Head() apitest.Response { u.Helper(); return Tus(u.Rest, "HEAD", u.Path, "") }

// Offset returns the offset that the server reports.
func (u Upload) Offset() int {
	u.Helper()
	a := u.Head()
	offset, err := strconv.Atoi(a.Header.Get("Upload-Offset"))
	if err != nil || a.Status != 200 {
		u.Fatalf("HEAD: got %d, %v", a.Status, err)
	}
	return offset
}

// Patch sends the bytes in [from, to).
func (u Upload) Patch(from, to int) apitest.Response {
	u.Helper()
	return Tus(u.Rest, "PATCH", u.Path, u.Content[from:to], "Upload-Offset", strconv.Itoa(from))
}

// Store is like [Upload.Patch], but fails the test unless all bytes are acknowledged. It returns
// the UUID of the entity if the upload is finished.
func (u Upload) Store(from, to int) string {
	u.Helper()
	a := u.Patch(from, to)
	if a.Status != 204 || a.Header.Get("Upload-Offset") != strconv.Itoa(to) {
		u.Fatalf("PATCH of %d to %d: got %d, offset %q, %s", from, to, a.Status, a.Header.Get("Upload-Offset"), a.Body)
	}
	return a.Header.Get("X-Trellis-Entity")
}

// Resume sends the rest of the file, checks the stored file, and returns its entity.
func (u Upload) Resume() map[string]any {
	u.Helper()
	id := u.Store(u.Offset(), len(u.Content))
	collection, _, _ := strings.Cut(u.Path, "_uploads/")
	a := Tus(u.Rest, "GET", collection+id, "")
	checksum := fmt.Sprintf(`"checksum":"%x"`, md5.Sum([]byte(u.Content))) // #nosec G401 -- the checksum of Usergrid
	if id == "" || !strings.Contains(a.Body, checksum) {
		u.Fatalf("entity %q lacks %s: %d %s", id, checksum, a.Status, a.Body)
	}
	if file := Tus(u.Rest, "GET", collection+id+"/_file", ""); file.Body != u.Content {
		u.Fatalf("download: got %d with %d bytes, want the %d uploaded bytes", file.Status, len(file.Body), len(u.Content))
	}
	return a.Entity()
}
