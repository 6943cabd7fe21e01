package objectstest

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"encoding/xml"
	"io"
	"net/http"
	"strings"
	"sync"

	"github.com/trellisdb/trellis/internal/objects"
)

// rejection is an error response of S3.
type rejection struct {
	XMLName xml.Name `xml:"Error"`
	Code    string
	Message string
	status  int
}

func badRequest(code, message string) *rejection {
	return &rejection{Code: code, Message: message, status: http.StatusBadRequest}
}

func (e *rejection) write(w http.ResponseWriter) {
	w.WriteHeader(e.status)
	_ = xml.NewEncoder(w).Encode(e) // The client may have disconnected.
}

// uploadRules enforces the rules for uploads of Amazon S3 and Cloudflare R2 that gofakes3 lacks.
// That library verifies checksums, and the numbers, order and ETags of parts.
type uploadRules struct {
	mu struct {
		sync.Mutex
		partSizes map[string]int64 // keyed by ETag, which is the MD5 hash of the part
	}
}

// check returns the reason for rejecting a request, or nil. The body must not be chunked.
func (u *uploadRules) check(r *http.Request) *rejection {
	switch {
	case r.Method == http.MethodPut && r.Header.Get("X-Amz-Copy-Source") == "":
		return u.checkPut(r)
	case r.Method == http.MethodPost && r.URL.Query().Has("uploadId"):
		return u.checkCompletion(r)
	}
	return nil
}

// checkPut checks the upload of an object or a part, as for a bucket with a retention period; see
// https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutObject.html.
func (u *uploadRules) checkPut(r *http.Request) *rejection {
	checksum := r.Header.Get("Content-MD5")
	if checksum == "" {
		return badRequest("InvalidRequest", "missing Content-MD5")
	}
	hash, err := base64.StdEncoding.DecodeString(checksum)
	if err != nil {
		return badRequest("InvalidDigest", "malformed Content-MD5")
	}
	if !r.URL.Query().Has("uploadId") {
		return nil
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.mu.partSizes == nil {
		u.mu.partSizes = map[string]int64{}
	}
	u.mu.partSizes[hex.EncodeToString(hash)] = r.ContentLength
	return nil
}

// checkCompletion checks the sizes of the parts that a multipart upload joins.
func (u *uploadRules) checkCompletion(r *http.Request) *rejection {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return badRequest("IncompleteBody", err.Error())
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	var list struct {
		ETags []string `xml:"Part>ETag"`
	}
	if err := xml.Unmarshal(body, &list); err != nil {
		return badRequest("MalformedXML", err.Error())
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	var sizes []int64
	for _, etag := range list.ETags {
		size, found := u.mu.partSizes[strings.Trim(etag, `"`)]
		if !found {
			return nil // gofakes3 reports whether the part or the whole upload is missing.
		}
		sizes = append(sizes, size)
	}
	return checkPartSizes(sizes)
}

// checkPartSizes requires that all parts except the last have the same size of at least 5 MiB, and
// that the last is not larger; see https://developers.cloudflare.com/r2/objects/multipart-objects/.
// Amazon S3 has only the minimum.
func checkPartSizes(sizes []int64) *rejection {
	if len(sizes) == 0 {
		return badRequest("MalformedXML", "missing parts")
	}
	last := len(sizes) - 1
	for _, size := range sizes[:last] {
		if size < objects.MinPart {
			return badRequest("EntityTooSmall", "a part is smaller than the minimum")
		}
		if size != sizes[0] || size < sizes[last] {
			return badRequest("InvalidPart", "all non-trailing parts must have the same length")
		}
	}
	return nil
}
