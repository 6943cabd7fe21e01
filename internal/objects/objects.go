package objects

import (
	"bytes"
	"context"
	"crypto/md5" // #nosec G501 -- S3 specifies this checksum
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/handshake"
)

// Limits that S3 imposes on multipart uploads. MinPart is the minimum size in bytes of every part
// except the last, and MaxParts is the maximum number of parts.
const (
	MinPart  = 5 << 20
	MaxParts = 10_000
)

// PutPartSize returns the size of the equal parts in which [Bucket.Put] uploads an object of the
// given size, in bytes. Put buffers one part in memory.
func PutPartSize(size int64) int64 { return max(8<<20, (size-1)/MaxParts+1) }

// Limits on responses, which may come from a server that a tenant controls. A document is any body
// other than the data of an object. The limits allow a listing of 1,000 keys of the maximum length.
const (
	maxHeaderBytes   = 64 << 10
	maxDocumentBytes = 4 << 20
	maxElements      = 20_000
	maxAttributes    = 1 << 16
	maxListedBytes   = 4 << 10 // key and ETag of one listed object
)

// Config holds the location of a bucket and the credentials for accessing it.
type Config struct {
	Endpoint  string // URL with only a scheme, host and port, such as "https://s3.eu-central-1.amazonaws.com"
	Region    string // region such as "us-east-1"; if empty, the client queries the object store for it
	Bucket    string
	AccessKey string
	SecretKey string
	PathStyle bool // if true, the bucket name appears in the URL path instead of the host name
	// Timeout is the time to wait for the response headers of each request. Zero means 30 seconds.
	Timeout time.Duration
}

// Object holds the metadata of an object.
type Object struct {
	Key      string
	Size     int64 // size in bytes
	Modified time.Time
	ETag     string // entity tag, without quotes
}

// Part identifies an uploaded part of a multipart upload.
type Part struct {
	Number int // part number, starting at 1
	ETag   string
}

// Bucket is a client for one bucket. It is safe for concurrent use.
type Bucket struct {
	client    any // see core
	transport *http.Transport
	name      string
}

// core returns the client of a bucket. Neither a field nor a method of Bucket has its type, because
// every importing package would then compile the client's generic types again.
func core(b *Bucket) minio.Core { return minio.Core{Client: b.client.(*minio.Client)} }

// Open returns a client for a bucket without contacting the object store. It returns an
// IllegalArgument error if cfg is invalid.
func Open(cfg Config) (*Bucket, error) {
	at, err := url.Parse(cfg.Endpoint)
	switch {
	case err != nil, at.Host == "", at.Scheme != "http" && at.Scheme != "https", strings.Trim(at.Path, "/") != "", at.RawQuery != "", at.User != nil:
		return nil, fault.New(fault.IllegalArgument, "object store endpoint must be an http or https URL with only a host and an optional port")
	case cfg.AccessKey == "":
		return nil, fault.New(fault.IllegalArgument, "missing object store access key")
	case cfg.SecretKey == "":
		return nil, fault.New(fault.IllegalArgument, "missing object store secret key")
	case !validBucket(cfg.Bucket):
		return nil, fault.New(fault.IllegalArgument, "bucket name must be 3 to 63 lowercase letters, digits, dots or hyphens (got %.100q)", cfg.Bucket)
	}
	timeout := cfg.Timeout
	if timeout <= 0 {
		timeout = 30 * time.Second
	}
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.Proxy = nil
	transport.MaxResponseHeaderBytes = maxHeaderBytes
	transport.ResponseHeaderTimeout = timeout
	transport.DisableCompression = true // Prevent net/http from decompressing objects that are stored compressed.
	handshake.Limit(transport)
	lookup := minio.BucketLookupDNS
	if cfg.PathStyle {
		lookup = minio.BucketLookupPath
	}
	client, err := minio.New(at.Host, &minio.Options{
		Creds:        credentials.NewStaticV4(cfg.AccessKey, cfg.SecretKey, ""),
		Secure:       at.Scheme == "https",
		Transport:    guardedTransport{transport},
		Region:       cfg.Region,
		BucketLookup: lookup,
		MaxRetries:   3,
	})
	if err != nil {
		return nil, fault.New(fault.IllegalArgument, "invalid object store endpoint")
	}
	return &Bucket{client: client, transport: transport, name: cfg.Bucket}, nil
}

// guardedTransport rejects redirects, so that an object store cannot divert requests and their
// data to a host that is not configured.
type guardedTransport struct{ *http.Transport }

// RoundTrip implements [http.RoundTripper]. It returns an error if the response is a redirect or
// a document that exceeds the limits.
func (d guardedTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := d.Transport.RoundTrip(req)
	if err != nil {
		return nil, handshake.WithoutCertificates(err)
	}
	switch resp.StatusCode {
	case http.StatusMovedPermanently, http.StatusFound, http.StatusSeeOther, http.StatusTemporaryRedirect, http.StatusPermanentRedirect:
		return nil, errors.Join(errRedirected, resp.Body.Close())
	case http.StatusOK, http.StatusPartialContent:
		if req.Method == http.MethodGet && req.URL.RawQuery == "" {
			return resp, nil // The data of an object is streamed.
		}
	}
	document, err := io.ReadAll(io.LimitReader(resp.Body, maxDocumentBytes+1))
	if err = errors.Join(err, resp.Body.Close()); err != nil {
		return nil, err
	}
	count := func(s string) int { return bytes.Count(document, []byte(s)) }
	if len(document) > maxDocumentBytes || count("<")-count("</") > maxElements || count("=") > maxAttributes {
		return nil, errTooLarge
	}
	// The client reports any unexplained 404, such as a proxy's, as a missing object.
	explainsErrors := req.Method != http.MethodHead && req.Method != http.MethodDelete
	if resp.StatusCode == http.StatusNotFound && explainsErrors && count("<Code>") == 0 {
		document = []byte("<Error><Code>NotFound</Code></Error>")
	}
	resp.Body = io.NopCloser(bytes.NewReader(document))
	return resp, nil
}

var errTooLarge = errors.New("object store response is too large")

var errRedirected = errors.New("object store responded with a redirect; check the endpoint and region")

// Close closes idle connections. It does not interrupt requests in flight.
func (b *Bucket) Close() { b.transport.CloseIdleConnections() }

// Put stores the contents of r under key, replacing any existing object. The size is in bytes, or
// -1 if unknown. Like all uploads, it sends Content-MD5, which a bucket with Object Lock requires.
func (b *Bucket) Put(ctx context.Context, key string, r io.Reader, size int64) error {
	if err := checkKey(key); err != nil {
		return err
	}
	partSize := uint64(PutPartSize(size)) // #nosec G115 -- positive
	options := minio.PutObjectOptions{PartSize: partSize, NumThreads: 1, SendContentMd5: true}
	_, err := core(b).Client.PutObject(ctx, b.name, key, r, size, options)
	return b.classify(ctx, "put", key, err)
}

// PutBytes is like [Bucket.Put], but always stores the object with a single request.
func (b *Bucket) PutBytes(ctx context.Context, key string, data []byte) error {
	if err := checkKey(key); err != nil {
		return err
	}
	options := minio.PutObjectOptions{DisableMultipart: true, SendContentMd5: true}
	_, err := core(b).Client.PutObject(ctx, b.name, key, bytes.NewReader(data), int64(len(data)), options)
	return b.classify(ctx, "put", key, err)
}

// PresignGet returns a URL with which anyone can download an object for the given lifetime, which
// must be between a second and a week. The signature covers params, such as response-content-type.
// PresignGet contacts the object store only to detect the region.
func (b *Bucket) PresignGet(ctx context.Context, key string, lifetime time.Duration, params url.Values) (string, error) {
	if err := checkKey(key); err != nil {
		return "", err
	}
	presigned, err := core(b).Client.PresignedGetObject(ctx, b.name, key, lifetime, params)
	if err != nil {
		return "", b.classify(ctx, "presign", key, err)
	}
	return presigned.String(), nil
}

// Get returns a reader for length bytes of an object, starting at offset. A negative length reads
// to the end of the object. The caller must close the reader. Connection errors returned by the
// reader do not have an error code.
func (b *Bucket) Get(ctx context.Context, key string, offset, length int64) (io.ReadCloser, error) {
	if err := checkKey(key); err != nil {
		return nil, err
	}
	if length == 0 {
		return http.NoBody, nil
	}
	var opts minio.GetObjectOptions
	var err error
	switch {
	case length > 0:
		err = opts.SetRange(offset, offset+length-1)
	case offset > 0:
		err = opts.SetRange(offset, 0)
	}
	if err != nil {
		return nil, fault.New(fault.IllegalArgument, "invalid object range: %d bytes at offset %d", length, offset)
	}
	body, _, _, err := core(b).GetObject(ctx, b.name, key, opts)
	if err != nil {
		return nil, b.classify(ctx, "get", key, err)
	}
	if length > 0 {
		body = http.MaxBytesReader(nil, body, length)
	}
	return body, nil
}

// Stat returns the metadata of an object. It returns an EntityNotFound error if the object does not
// exist.
func (b *Bucket) Stat(ctx context.Context, key string) (Object, error) {
	if err := checkKey(key); err != nil {
		return Object{}, err
	}
	info, err := core(b).StatObject(ctx, b.name, key, minio.StatObjectOptions{})
	if err != nil {
		return Object{}, b.classify(ctx, "stat", key, err)
	}
	return objectOf(&info), nil
}

// Delete deletes an object. It returns nil if the object does not exist.
func (b *Bucket) Delete(ctx context.Context, key string) error {
	if err := checkKey(key); err != nil {
		return err
	}
	err := b.classify(ctx, "delete", key, core(b).RemoveObject(ctx, b.name, key, minio.RemoveObjectOptions{}))
	if fault.Is(err, fault.EntityNotFound) {
		return nil
	}
	return err
}

// List returns, in key order, up to limit objects whose keys start with prefix. If the "after"
// parameter is not empty, only keys that sort after it are listed. The limit is capped at 1000.
func (b *Bucket) List(ctx context.Context, prefix, after string, limit int) ([]Object, error) {
	limit = min(limit, 1000)
	var found []Object
	for info := range core(b).Client.ListObjectsIter(ctx, b.name, minio.ListObjectsOptions{Prefix: prefix, StartAfter: after, Recursive: true, MaxKeys: limit}) {
		if info.Err != nil {
			return nil, b.classify(ctx, "list", prefix, info.Err)
		}
		if len(info.Key)+len(info.ETag) > maxListedBytes {
			return nil, b.classify(ctx, "list", prefix, errTooLarge)
		}
		found = append(found, objectOf(&info))
		if len(found) >= limit {
			break
		}
	}
	// The iterator stops without an error if the context is canceled.
	return found, b.classify(ctx, "list", prefix, ctx.Err())
}

// ListLevel returns all keys that start with prefix, in no particular order. Like a directory
// listing, it cuts each key after the first slash that follows the prefix, and omits duplicates.
func (b *Bucket) ListLevel(ctx context.Context, prefix string) ([]string, error) {
	var keys []string
	for info := range core(b).Client.ListObjectsIter(ctx, b.name, minio.ListObjectsOptions{Prefix: prefix}) {
		if info.Err != nil {
			return nil, b.classify(ctx, "list", prefix, info.Err)
		}
		keys = append(keys, info.Key)
	}
	// The iterator stops without an error if the context is canceled.
	return keys, b.classify(ctx, "list", prefix, ctx.Err())
}

func objectOf(info *minio.ObjectInfo) Object {
	return Object{Key: info.Key, Size: info.Size, Modified: info.LastModified, ETag: info.ETag}
}

// StartUpload starts a multipart upload and returns its ID. Any client can use the ID to continue
// the upload. The object is not visible until [Bucket.CompleteUpload] succeeds.
func (b *Bucket) StartUpload(ctx context.Context, key string) (upload string, err error) {
	if err := checkKey(key); err != nil {
		return "", err
	}
	upload, err = core(b).NewMultipartUpload(ctx, b.name, key, minio.PutObjectOptions{})
	return upload, b.classify(ctx, "begin", key, err)
}

// PutPart uploads one part, replacing any part with the same number. Parts are numbered from 1 to
// [MaxParts], and all except the last must have at least [MinPart] bytes. It returns an
// EntityNotFound error if the upload no longer exists.
func (b *Bucket) PutPart(ctx context.Context, key, upload string, number int, r io.ReaderAt, size int64) (Part, error) {
	hash := md5.New() // #nosec G401 -- S3 specifies this checksum
	if _, err := io.Copy(hash, io.NewSectionReader(r, 0, size)); err != nil {
		return Part{}, fmt.Errorf("read part %d of object %q: %w", number, key, err)
	}
	options := minio.PutObjectPartOptions{Md5Base64: base64.StdEncoding.EncodeToString(hash.Sum(nil))}
	part, err := core(b).PutObjectPart(ctx, b.name, key, upload, number, io.NewSectionReader(r, 0, size), size, options)
	if err != nil {
		return Part{}, b.classify(ctx, "upload part of", key, err)
	}
	return Part{Number: number, ETag: part.ETag}, nil
}

// CompleteUpload assembles the parts of a multipart upload into an object. The parts must be in
// ascending order. If a part is missing or has another ETag, the error wraps [ErrInvalidPart].
func (b *Bucket) CompleteUpload(ctx context.Context, key, upload string, parts []Part) error {
	all := make([]minio.CompletePart, len(parts))
	for i, p := range parts {
		all[i] = minio.CompletePart{PartNumber: p.Number, ETag: p.ETag}
	}
	_, err := core(b).CompleteMultipartUpload(ctx, b.name, key, upload, all, minio.PutObjectOptions{})
	if minio.ToErrorResponse(err).Code == "InvalidPart" {
		return fault.Wrap(ErrInvalidPart, fault.IllegalArgument, "object store rejected the parts of object %q", key)
	}
	return b.classify(ctx, "finish", key, err)
}

// ErrInvalidPart is the cause of an error for a part that the object store does not have.
var ErrInvalidPart = errors.New("part of multipart upload is missing or has changed")

// AbortUpload deletes a multipart upload and its parts. It returns nil if the upload does not
// exist.
func (b *Bucket) AbortUpload(ctx context.Context, key, upload string) error {
	err := b.classify(ctx, "abandon", key, core(b).AbortMultipartUpload(ctx, b.name, key, upload))
	if fault.Is(err, fault.EntityNotFound) {
		return nil
	}
	return err
}

// AbortUploads deletes all multipart uploads of the objects whose keys start with prefix.
func (b *Bucket) AbortUploads(ctx context.Context, prefix string) error {
	for {
		// No marker is needed, because each round deletes the uploads that it has listed.
		page, err := core(b).ListMultipartUploads(ctx, b.name, prefix, "", "", "", uploadsPerPage)
		if minio.ToErrorResponse(err).Code == "NoSuchUpload" { // Some stores report an empty list like this.
			return nil
		}
		if err != nil {
			return b.classify(ctx, "list uploads of", prefix, err)
		}
		for _, upload := range page.Uploads {
			if !strings.HasPrefix(upload.Key, prefix) {
				return fmt.Errorf("list uploads of %q in bucket %s: object store ignored the prefix", prefix, b.name)
			}
			if err := b.AbortUpload(ctx, upload.Key, upload.UploadID); err != nil {
				return err
			}
		}
		if !page.IsTruncated || len(page.Uploads) == 0 {
			return nil
		}
	}
}

// uploadsPerPage is the number of multipart uploads that one request lists.
const uploadsPerPage = 200

// temporaryCodes lists the errors of S3 that a retry can resolve, although their status is 4xx.
var temporaryCodes = []string{"RequestTimeout", "IncompleteBody", "OperationAborted", "ConditionalRequestConflict", "SlowDown"}

// classify converts an error from minio-go to an error with the appropriate code. Only a missing
// object or multipart upload is EntityNotFound, because callers treat that as a permanent loss.
func (b *Bucket) classify(ctx context.Context, action, key string, err error) error {
	if err == nil {
		return nil
	}
	where := fmt.Sprintf("%s object %q in bucket %s", action, key, b.name)
	if ctx.Err() != nil {
		return fmt.Errorf("%s: %w", where, ctx.Err())
	}
	var resp minio.ErrorResponse
	if !errors.As(err, &resp) {
		return fault.Wrap(fmt.Errorf("%s: %w", where, err), fault.NoQuorum, "object store is unreachable")
	}
	err = fmt.Errorf("%s: unexpected status %d (%.100s)", where, resp.StatusCode, resp.Code)
	isBusy := resp.StatusCode == http.StatusRequestTimeout || resp.StatusCode == http.StatusTooManyRequests
	switch {
	case resp.Code == "NoSuchKey" || resp.Code == "NoSuchUpload":
		return fault.Wrap(err, fault.EntityNotFound, "object %q not found in bucket %s", key, b.name)
	case resp.StatusCode == http.StatusUnauthorized || resp.StatusCode == http.StatusForbidden:
		return fault.Wrap(err, fault.Unauthorized, "object store denied access to bucket %s", b.name)
	case resp.StatusCode >= 500 || isBusy || slices.Contains(temporaryCodes, resp.Code):
		return fault.Wrap(err, fault.NoQuorum, "object store is temporarily unavailable")
	}
	return fault.Wrap(err, fault.Uncaught, "object store rejected the request: %.100s", resp.Code)
}

// checkKey rejects keys that S3 does not allow (it requires 1 to 1024 bytes of UTF-8), and keys
// that some stores would resolve to a path outside the bucket.
func checkKey(key string) error {
	if key == "" || len(key) > 1024 || !validText(key) {
		return fault.New(fault.IllegalArgument, "object name must be 1 to 1024 bytes of UTF-8 without control characters")
	}
	for segment := range strings.SplitSeq(key, "/") {
		if segment == "." || segment == ".." {
			return fault.New(fault.IllegalArgument, "object name must not contain a \".\" or \"..\" path segment")
		}
	}
	return nil
}

func validText(s string) bool {
	for _, r := range s {
		if r < ' ' || r == 0x7f || r == '\uFFFD' {
			return false
		}
	}
	return true
}

// validBucket reports whether name follows the S3 naming rules for buckets.
func validBucket(name string) bool {
	if len(name) < 3 || len(name) > 63 || strings.Contains(name, "..") {
		return false
	}
	for i := range len(name) {
		c := name[i]
		inner := i > 0 && i < len(name)-1
		isAlphanumeric := ('a' <= c && c <= 'z') || ('0' <= c && c <= '9')
		isSeparator := inner && (c == '.' || c == '-')
		if !isAlphanumeric && !isSeparator {
			return false
		}
	}
	return true
}

// UniqueName returns name followed by a hyphen and a random suffix. An object for a file that may
// have been stored before needs such a name, because the tombstone of the earlier object would
// otherwise delete it.
func UniqueName(name string) string { return name + "-" + strings.ToLower(rand.Text()) }
