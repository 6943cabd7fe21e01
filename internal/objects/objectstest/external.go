package objectstest

import (
	"bytes"
	"context"
	"crypto/rand"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/trellisdb/trellis/internal/objects"
)

// external is a real object store, which tests share. Each test gets its own buckets, whose names
// end in a random suffix.
type external struct {
	endpoint  *url.URL
	config    objects.Config // has no endpoint or bucket
	client    *minio.Client  // bypasses the proxy
	suffix    string
	transport *http.Transport
}

// connectExternal returns a client for the store at endpoint.
func connectExternal(tb testing.TB, endpoint string) *external {
	tb.Helper()
	e := &external{suffix: "-" + strings.ToLower(rand.Text()[:10]), config: objects.Config{
		Region: os.Getenv("TEST_S3_REGION"), PathStyle: true,
		AccessKey: os.Getenv("TEST_S3_ACCESS_KEY"), SecretKey: os.Getenv("TEST_S3_SECRET_KEY"),
	}}
	e.transport = &http.Transport{DisableCompression: true}
	tb.Cleanup(e.transport.CloseIdleConnections)
	var err error
	e.endpoint, err = url.Parse(endpoint)
	if err != nil {
		tb.Fatal(err)
	}
	e.client, err = minio.New(e.endpoint.Host, &minio.Options{
		Creds:  credentials.NewStaticV4(e.config.AccessKey, e.config.SecretKey, ""),
		Secure: e.endpoint.Scheme == "https", Region: e.config.Region, BucketLookup: minio.BucketLookupPath,
		Transport: e.transport,
	})
	if err != nil {
		tb.Fatal(err)
	}
	return e
}

// startExternal creates a bucket in the store at endpoint, and deletes it when the test finishes.
// Requests pass unchanged through a proxy, so that the test can count them and simulate an outage.
func startExternal(tb testing.TB, endpoint, bucket string) *Server {
	tb.Helper()
	e := connectExternal(tb, endpoint)
	if err := e.client.MakeBucket(tb.Context(), bucket+e.suffix, minio.MakeBucketOptions{}); err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		err := e.client.RemoveBucketWithOptions(context.Background(), bucket+e.suffix, minio.RemoveBucketOptions{ForceDelete: true})
		if err != nil {
			tb.Errorf("delete the bucket: %v", err)
		}
	})
	s := &Server{external: e}
	proxy := httptest.NewServer(s.proxy())
	tb.Cleanup(proxy.Close)
	s.URL = proxy.URL
	return s
}

// proxy returns a handler that passes requests to the external store. It keeps their Host header,
// which the signature covers.
func (s *Server) proxy() http.Handler {
	store := httputil.NewSingleHostReverseProxy(s.external.endpoint)
	store.Transport = s.external.transport
	store.ModifyResponse = func(resp *http.Response) error {
		if resp.StatusCode == http.StatusForbidden {
			s.rejected.Add(1)
		}
		return nil
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.requests.Add(1)
		if s.down.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		store.ServeHTTP(w, r)
	})
}

func (e *external) keys(tb testing.TB, bucket string) []string {
	tb.Helper()
	var keys []string
	for o := range e.client.ListObjectsIter(context.Background(), bucket+e.suffix, minio.ListObjectsOptions{Recursive: true}) {
		if o.Err != nil {
			tb.Fatal(o.Err)
		}
		keys = append(keys, o.Key)
	}
	slices.Sort(keys)
	return keys
}

func (e *external) uploads(tb testing.TB, bucket string) []string {
	tb.Helper()
	var uploads []string
	for u := range e.client.ListIncompleteUploads(context.Background(), bucket+e.suffix, "", true) {
		if u.Err != nil {
			tb.Fatal(u.Err)
		}
		uploads = append(uploads, u.Key+" "+u.UploadID)
	}
	slices.Sort(uploads)
	return uploads
}

func (e *external) object(tb testing.TB, bucket, key string) []byte {
	tb.Helper()
	o, _, _, err := minio.Core{Client: e.client}.GetObject(context.Background(), bucket+e.suffix, key, minio.GetObjectOptions{})
	if minio.ToErrorResponse(err).Code == minio.NoSuchKey {
		return nil
	}
	if err != nil {
		tb.Fatal(err)
	}
	defer func() { _ = o.Close() }() // The body has been read, or the test has failed.
	body, err := io.ReadAll(o)
	if err != nil {
		tb.Fatal(err)
	}
	return body
}

func (e *external) putObject(tb testing.TB, bucket, key string, body []byte) {
	tb.Helper()
	_, err := e.client.PutObject(context.Background(), bucket+e.suffix, key, bytes.NewReader(body), int64(len(body)), minio.PutObjectOptions{})
	if err != nil {
		tb.Fatal(err)
	}
}
