// Package objectstest runs an in-memory S3-compatible object store on the loopback interface for
// tests. The server rejects requests with an invalid signature, and uploads that Amazon S3 with
// Object Lock or Cloudflare R2 would reject.
//
// If TEST_S3_ENDPOINT is set, as by .ci/with-s3, the same tests use that real store instead. They
// must therefore take the credentials and the name of the bucket from [Server.Config].
package objectstest

import (
	"bufio"
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"encoding/xml"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"github.com/trellisdb/trellis/internal/objects"
)

// Credentials and region that requests to the server must be signed with.
const (
	AccessKey = "trellis-test"
	SecretKey = "not-much-of-a-secret"
	Region    = "eu-test-1"
)

// Server is an in-memory object store. It is safe for concurrent use.
type Server struct {
	URL      string
	backend  *s3mem.Backend
	external *external    // replaces backend if it is not nil
	store    http.Handler // serves backend without checking signatures
	rules    uploadRules
	down     atomic.Bool
	requests atomic.Int64
	rejected atomic.Int64
}

// Start starts a server with one empty bucket, and stops it when the test finishes.
func Start(tb testing.TB, bucket string) *Server {
	tb.Helper()
	if endpoint := os.Getenv("TEST_S3_ENDPOINT"); endpoint != "" {
		return startExternal(tb, endpoint, bucket)
	}
	s := &Server{backend: s3mem.New()}
	if err := s.backend.CreateBucket(bucket); err != nil {
		tb.Fatal(err)
	}
	s.store = gofakes3.New(s.backend, gofakes3.WithoutVersioning()).Server()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.requests.Add(1)
		switch {
		case s.down.Load():
			w.WriteHeader(http.StatusServiceUnavailable)
		case !validSignature(r) && !validPresignedURL(r):
			s.rejected.Add(1)
			w.WriteHeader(http.StatusForbidden)
			_, _ = io.WriteString(w, `<Error><Code>SignatureDoesNotMatch</Code></Error>`)
		case unchunk(r) != nil:
			w.WriteHeader(http.StatusBadRequest)
		default:
			s.serveSigned(w, r)
		}
	}))
	tb.Cleanup(server.Close)
	s.URL = server.URL
	return s
}

// serveSigned serves a request whose signature is valid.
func (s *Server) serveSigned(w http.ResponseWriter, r *http.Request) {
	if rejected := s.rules.check(r); rejected != nil {
		rejected.write(w)
		return
	}
	s.store.ServeHTTP(w, r)
}

// Config returns a client configuration for a bucket on the server.
func (s *Server) Config(bucket string) objects.Config {
	if s.external != nil {
		cfg := s.external.config
		cfg.Endpoint, cfg.Bucket = s.URL, bucket+s.external.suffix
		return cfg
	}
	return objects.Config{Endpoint: s.URL, Region: Region, Bucket: bucket, AccessKey: AccessKey, SecretKey: SecretKey, PathStyle: true}
}

// SetDown sets whether the server responds to every request with status 503.
func (s *Server) SetDown(down bool) { s.down.Store(down) }

// Requests returns the total number of requests received, and the number rejected for an invalid
// signature.
func (s *Server) Requests() (all, rejected int64) { return s.requests.Load(), s.rejected.Load() }

// Keys returns the sorted names of the objects in a bucket.
func (s *Server) Keys(tb testing.TB, bucket string) []string {
	tb.Helper()
	if s.external != nil {
		return s.external.keys(tb, bucket)
	}
	list, err := s.backend.ListBucket(bucket, nil, gofakes3.ListBucketPage{MaxKeys: 1000})
	if err != nil {
		tb.Fatal(err)
	}
	var keys []string
	for _, c := range list.Contents {
		keys = append(keys, c.Key)
	}
	slices.Sort(keys)
	return keys
}

// Uploads returns the unfinished multipart uploads of a bucket, each as the name of its object and
// its ID, separated by a space.
func (s *Server) Uploads(tb testing.TB, bucket string) []string {
	tb.Helper()
	if s.external != nil {
		return s.external.uploads(tb, bucket)
	}
	resp := httptest.NewRecorder()
	s.store.ServeHTTP(resp, httptest.NewRequest(http.MethodGet, "/"+bucket+"?uploads", nil))
	var list struct {
		Uploads []struct {
			Key string
			ID  string `xml:"UploadId"`
		} `xml:"Upload"`
	}
	if err := xml.Unmarshal(resp.Body.Bytes(), &list); err != nil {
		tb.Fatal(err)
	}
	var uploads []string
	for _, u := range list.Uploads {
		uploads = append(uploads, u.Key+" "+u.ID)
	}
	return uploads
}

// Object returns the contents of an object, or nil if it does not exist.
func (s *Server) Object(tb testing.TB, bucket, key string) []byte {
	tb.Helper()
	if s.external != nil {
		return s.external.object(tb, bucket, key)
	}
	o, err := s.backend.GetObject(bucket, key, nil)
	if gofakes3.HasErrorCode(err, gofakes3.ErrNoSuchKey) {
		return nil
	}
	if err != nil {
		tb.Fatal(err)
	}
	body, err := io.ReadAll(o.Contents)
	if err != nil {
		tb.Fatal(err)
	}
	return body
}

// PutObject stores an object directly, bypassing HTTP.
func (s *Server) PutObject(tb testing.TB, bucket, key string, body []byte) {
	tb.Helper()
	if s.external != nil {
		s.external.putObject(tb, bucket, key, body)
		return
	}
	// Set Last-Modified, so that the object looks like one that was uploaded over HTTP.
	modified := map[string]string{"Last-Modified": time.Now().UTC().Format(http.TimeFormat)}
	if _, err := s.backend.PutObject(bucket, key, modified, bytes.NewReader(body), int64(len(body)), nil); err != nil {
		tb.Fatal(err)
	}
}

// validSignature reports whether the request's Authorization header contains a valid AWS Signature
// Version 4 for the server's key. It also verifies the body's hash, unless the body is unsigned or
// signed in chunks.
func validSignature(r *http.Request) bool {
	scheme, rest, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	fields := map[string]string{}
	for field := range strings.SplitSeq(rest, ",") {
		name, value, _ := strings.Cut(strings.TrimSpace(field), "=")
		fields[name] = value
	}
	scope := strings.Split(fields["Credential"], "/")
	if scheme != "AWS4-HMAC-SHA256" || len(scope) != 5 {
		return false
	}
	if !slices.Equal(scope, []string{AccessKey, scope[1], Region, "s3", "aws4_request"}) { // scope[1] is the date.
		return false
	}
	names := strings.Split(fields["SignedHeaders"], ";")
	if !slices.Contains(names, "host") || !slices.Contains(names, "x-amz-date") || !slices.Contains(names, "x-amz-content-sha256") {
		return false
	}
	payload := r.Header.Get("X-Amz-Content-Sha256")
	if !strings.HasPrefix(payload, "STREAMING-") && payload != "UNSIGNED-PAYLOAD" {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			return false
		}
		if hexHash(body) != payload {
			return false
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
	}
	return isSignatureOf(fields["Signature"], canonicalRequest(r, names, payload), r.Header.Get("X-Amz-Date"), scope)
}

// validPresignedURL reports whether the request's URL has a valid signature that has not expired.
func validPresignedURL(r *http.Request) bool {
	query := r.URL.Query()
	date := query.Get("X-Amz-Date")
	signed, err := time.Parse("20060102T150405Z", date)
	if err != nil {
		return false
	}
	lifetime, err := time.ParseDuration(query.Get("X-Amz-Expires") + "s")
	if err != nil {
		return false
	}
	// See https://docs.aws.amazon.com/AmazonS3/latest/API/sigv4-query-string-auth.html.
	if lifetime < time.Second || lifetime > 7*24*time.Hour {
		return false
	}
	scope := []string{AccessKey, signed.Format("20060102"), Region, "s3", "aws4_request"}
	if time.Since(signed) > lifetime || query.Get("X-Amz-Credential") != strings.Join(scope, "/") {
		return false
	}
	signature := query.Get("X-Amz-Signature")
	query.Del("X-Amz-Signature")
	unsigned := r.Clone(r.Context())
	unsigned.URL.RawQuery = query.Encode()
	return isSignatureOf(signature, canonicalRequest(unsigned, []string{"host"}, "UNSIGNED-PAYLOAD"), date, scope)
}

// isSignatureOf reports whether signature authenticates a canonical request with the server's key.
func isSignatureOf(signature, canonical, date string, scope []string) bool {
	toSign := "AWS4-HMAC-SHA256\n" + date + "\n" + strings.Join(scope[1:], "/") + "\n" + hexHash([]byte(canonical))
	key := []byte("AWS4" + SecretKey)
	for _, part := range scope[1:] {
		key = mac(key, part)
	}
	want := hex.EncodeToString(mac(key, toSign))
	return strings.HasPrefix(date, scope[1]) && subtle.ConstantTimeCompare([]byte(want), []byte(signature)) == 1
}

// canonicalRequest returns the canonical form of the request that the signature covers.
func canonicalRequest(r *http.Request, names []string, payload string) string {
	var b strings.Builder
	b.WriteString(r.Method + "\n" + r.URL.EscapedPath() + "\n" + strings.ReplaceAll(r.URL.Query().Encode(), "+", "%20") + "\n")
	for _, name := range names {
		value := strings.Join(r.Header.Values(name), ",")
		switch name {
		case "host":
			value = r.Host
		case "content-length":
			value = r.Header.Get("Content-Length")
		}
		b.WriteString(name + ":" + strings.TrimSpace(value) + "\n")
	}
	b.WriteString("\n" + strings.Join(names, ";") + "\n" + payload)
	return b.String()
}

// unchunk decodes a request body in the aws-chunked encoding, in which each chunk has a hex length,
// a signature and data. It does not verify the chunk signatures.
func unchunk(r *http.Request) error {
	if r.ContentLength >= 0 {
		r.Header.Set("Content-Length", strconv.FormatInt(r.ContentLength, 10))
	}
	if !strings.HasPrefix(r.Header.Get("X-Amz-Content-Sha256"), "STREAMING-") {
		return nil
	}
	var body []byte
	for in := bufio.NewReader(r.Body); ; {
		line, err := in.ReadString('\n')
		if err != nil {
			return err
		}
		length, _, _ := strings.Cut(strings.TrimSpace(line), ";")
		n, err := strconv.ParseUint(length, 16, 31)
		if err != nil || n == 0 {
			r.Body = io.NopCloser(bytes.NewReader(body))
			r.ContentLength = int64(len(body))
			r.Header.Set("X-Amz-Content-Sha256", "UNSIGNED-PAYLOAD")
			r.Header.Set("Content-Length", strconv.Itoa(len(body)))
			return err
		}
		chunk := make([]byte, n+2) // Each chunk is followed by a 2-byte CRLF.
		if _, err := io.ReadFull(in, chunk); err != nil {
			return err
		}
		body = append(body, chunk[:n]...)
	}
}

func hexHash(b []byte) string {
	sum := sha256.Sum256(b)
	return hex.EncodeToString(sum[:])
}

func mac(key []byte, s string) []byte {
	h := hmac.New(sha256.New, key)
	h.Write([]byte(s))
	return h.Sum(nil)
}
