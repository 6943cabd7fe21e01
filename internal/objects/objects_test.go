package objects_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/google/go-cmp/cmp"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/objects"
	"github.com/trellisdb/trellis/internal/objects/objectstest"
)

const bucket = "the-bucket"

func open(t *testing.T, cfg objects.Config) *objects.Bucket {
	t.Helper()
	b, err := objects.Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(b.Close)
	return b
}

func someBytes(n int) []byte {
	rng := rand.NewChaCha8([32]byte{1})
	b := make([]byte, n)
	_, _ = rng.Read(b) // The random generator's Read never returns an error.
	return b
}

func read(t *testing.T, b *objects.Bucket, key string, offset, length int64) []byte {
	t.Helper()
	r, err := b.Get(t.Context(), key, offset, length)
	if err != nil {
		t.Fatal(err)
	}
	got, err := io.ReadAll(r)
	if err != nil {
		t.Fatal(err)
	}
	if err := r.Close(); err != nil {
		t.Fatal(err)
	}
	return got
}

func TestObjectRoundTrip(t *testing.T) {
	t.Parallel()
	s := objectstest.Start(t, bucket)
	b := open(t, s.Config(bucket))
	long := someBytes(20 << 20) // 20 MiB is large enough to require a multipart upload.
	for key, body := range map[string][]byte{"a/empty": {}, "a/short": []byte("hello"), "b/long": long, "b/ü and +&= $@": []byte("odd")} {
		if err := b.Put(t.Context(), key, bytes.NewReader(body), int64(len(body))); err != nil {
			t.Fatalf("put %s: %v", key, err)
		}
		if got := read(t, b, key, 0, -1); !bytes.Equal(got, body) {
			t.Errorf("%s: the %d bytes read differ from the %d bytes written", key, len(got), len(body))
		}
		if info, err := b.Stat(t.Context(), key); err != nil || info.Size != int64(len(body)) {
			t.Errorf("stat %s: %+v, %v", key, info, err)
		}
	}
	for _, r := range []struct{ offset, length int64 }{{0, 1}, {5, 100}, {19 << 20, -1}, {7, 0}} {
		end := r.offset + r.length
		if r.length < 0 {
			end = int64(len(long))
		}
		if got := read(t, b, "b/long", r.offset, r.length); !bytes.Equal(got, long[r.offset:end]) {
			t.Errorf("%d bytes at offset %d differ from the written data", r.length, r.offset)
		}
	}
	if err := b.Put(t.Context(), "c/unknown size", strings.NewReader("streamed"), -1); err != nil {
		t.Fatal(err)
	}
	if got := read(t, b, "c/unknown size", 0, -1); string(got) != "streamed" {
		t.Errorf("got %q", got)
	}
	if _, rejected := s.Requests(); rejected > 0 {
		t.Errorf("%d requests had a wrong signature", rejected)
	}
}

func TestListResumesAfterKey(t *testing.T) {
	s := objectstest.Start(t, bucket)
	b := open(t, s.Config(bucket))
	var want []string
	for i := range 7 {
		key := fmt.Sprintf("in/%d", i)
		want = append(want, key)
		s.PutObject(t, bucket, key, []byte("x"))
	}
	s.PutObject(t, bucket, "out", []byte("x"))
	var got []string
	for after := ""; ; after = got[len(got)-1] {
		page, err := b.List(t.Context(), "in/", after, 3)
		if err != nil {
			t.Fatal(err)
		}
		for _, o := range page {
			got = append(got, o.Key)
		}
		if len(page) < 3 {
			break
		}
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

// TestExternallyWrittenObjectsAreReadable verifies that the client can read an object that was
// placed directly in the test server rather than uploaded by the client.
func TestExternallyWrittenObjectsAreReadable(t *testing.T) {
	s := objectstest.Start(t, bucket)
	b := open(t, s.Config(bucket))
	s.PutObject(t, bucket, "seeded", []byte("seeded by hand"))
	if got := read(t, b, "seeded", 7, -1); string(got) != "by hand" {
		t.Errorf("got %q", got)
	}
	if info, err := b.Stat(t.Context(), "seeded"); err != nil || info.Size != 14 || info.Modified.IsZero() {
		t.Errorf("%+v, %v", info, err)
	}
}

func TestMultipartUpload(t *testing.T) {
	t.Parallel()
	s := objectstest.Start(t, bucket)
	first, second := someBytes(objects.MinPart), []byte("the end")
	upload, err := open(t, s.Config(bucket)).StartUpload(t.Context(), "whole")
	if err != nil {
		t.Fatal(err)
	}
	var parts []objects.Part
	for i, body := range [][]byte{first, second} {
		another := open(t, s.Config(bucket)) // Upload each part with a new client, as would happen after a leader change.
		if s.Object(t, bucket, "whole") != nil {
			t.Fatal("object is visible before the upload is complete")
		}
		p, err := another.PutPart(t.Context(), "whole", upload, i+1, bytes.NewReader(body), int64(len(body)))
		if err != nil {
			t.Fatal(err)
		}
		parts = append(parts, p)
	}
	b := open(t, s.Config(bucket))
	if err := b.CompleteUpload(t.Context(), "whole", upload, parts); err != nil {
		t.Fatal(err)
	}
	if got := read(t, b, "whole", 0, -1); !bytes.Equal(got, append(first, second...)) {
		t.Error("object differs from the concatenated parts")
	}
	aborted, err := b.StartUpload(t.Context(), "never")
	if err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := b.AbortUpload(t.Context(), "never", aborted); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := b.PutPart(t.Context(), "never", aborted, 1, strings.NewReader("x"), 1); !fault.Is(err, fault.EntityNotFound) {
		t.Errorf("part of an abandoned upload: %v", err)
	}
}

// TestPutStartsTheLargestFile verifies that the limit on the number of parts does not reject a file
// of the maximum value of max-asset-mb before its data is read.
func TestPutStartsTheLargestFile(t *testing.T) {
	b := open(t, objectstest.Start(t, bucket).Config(bucket))
	unreadable := errors.New("unreadable")
	err := b.Put(t.Context(), "largest", iotest.ErrReader(unreadable), 256<<30)
	if !errors.Is(err, unreadable) {
		t.Errorf("got %v, want the error of the reader", err)
	}
}

func TestMockRejectsPartsLikeR2(t *testing.T) {
	t.Setenv("TEST_S3_ENDPOINT", "") // Other stores accept unequal parts.
	const size = objects.MinPart
	b := open(t, objectstest.Start(t, bucket).Config(bucket))
	for name, sizes := range map[string][]int64{
		"small part": {size - 1, 1}, "unequal parts": {size, size + 1, 1}, "larger last part": {size, size + 1},
	} {
		upload, err := b.StartUpload(t.Context(), name)
		if err != nil {
			t.Fatal(err)
		}
		parts := make([]objects.Part, len(sizes))
		for i, n := range sizes {
			parts[i], err = b.PutPart(t.Context(), name, upload, i+1, bytes.NewReader(make([]byte, n)), n)
			if err != nil {
				t.Fatal(err)
			}
		}
		if err := b.CompleteUpload(t.Context(), name, upload, parts); err == nil {
			t.Errorf("%s: the upload was completed", name)
		}
	}
}

func TestErrorsAreClassified(t *testing.T) {
	t.Parallel()
	s := objectstest.Start(t, bucket)
	b := open(t, s.Config(bucket))
	unauthorized := s.Config(bucket)
	unauthorized.SecretKey = "a guess"
	redirector := s.Config(bucket)
	redirectTarget := httptest.NewServer(http.RedirectHandler(s.URL, http.StatusTemporaryRedirect))
	defer redirectTarget.Close()
	redirector.Endpoint = redirectTarget.URL
	missing := func(b *objects.Bucket) error {
		_, err := b.Get(t.Context(), "missing", 0, -1)
		return err
	}
	for name, c := range map[string]struct {
		err  error
		want fault.Code
	}{
		"missing":         {missing(b), fault.EntityNotFound},
		"other bucket":    {missing(open(t, s.Config("no-such-bucket"))), fault.Uncaught},
		"wrong secret":    {missing(open(t, unauthorized)), fault.Unauthorized},
		"redirected":      {missing(open(t, redirector)), fault.NoQuorum},
		"path out of it":  {b.Put(t.Context(), "a/../../b", strings.NewReader(""), 0), fault.IllegalArgument},
		"no name":         {b.Delete(t.Context(), ""), fault.IllegalArgument},
		"negative offset": {func() error { _, err := b.Get(t.Context(), "x", -5, 3); return err }(), fault.IllegalArgument},
	} {
		if !fault.Is(c.err, c.want) {
			t.Errorf("%s: %v, want %s", name, c.err, c.want)
		}
		if c.err != nil && strings.Contains(c.err.Error(), s.Config(bucket).SecretKey) {
			t.Errorf("%s: error contains the secret key", name)
		}
	}
	if err := b.Delete(t.Context(), "missing"); err != nil {
		t.Errorf("delete missing object: %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := b.Put(ctx, "x", strings.NewReader(""), 0); err == nil || fault.Is(err, fault.NoQuorum) {
		t.Errorf("canceled: %v", err)
	}
}

func TestUnavailableStore(t *testing.T) {
	t.Parallel()
	s := objectstest.Start(t, bucket)
	b := open(t, s.Config(bucket))
	s.SetDown(true)
	if _, err := b.Stat(t.Context(), "x"); !fault.Is(err, fault.NoQuorum) {
		t.Errorf("got %v", err)
	}
	s.SetDown(false)
	if _, err := b.Stat(t.Context(), "x"); !fault.Is(err, fault.EntityNotFound) {
		t.Errorf("got %v", err)
	}
}

func TestInvalidConfigIsRejected(t *testing.T) {
	good := objects.Config{Endpoint: "https://s3.example.test", Bucket: "abc", AccessKey: "a", SecretKey: "s"}
	for name, change := range map[string]func(*objects.Config){
		"no scheme":      func(c *objects.Config) { c.Endpoint = "s3.example.test" },
		"other scheme":   func(c *objects.Config) { c.Endpoint = "file:///etc" },
		"path":           func(c *objects.Config) { c.Endpoint += "/x" },
		"user":           func(c *objects.Config) { c.Endpoint = "https://a:b@s3.example.test" },
		"no key":         func(c *objects.Config) { c.SecretKey = "" },
		"short bucket":   func(c *objects.Config) { c.Bucket = "ab" },
		"path in bucket": func(c *objects.Config) { c.Bucket = "ab/../cd" },
	} {
		cfg := good
		change(&cfg)
		if _, err := objects.Open(cfg); !fault.Is(err, fault.IllegalArgument) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if _, err := objects.Open(good); err != nil {
		t.Error(err)
	}
}

func TestResponsesAreLimited(t *testing.T) {
	for name, tc := range map[string]struct{ header, body string }{
		"valid":      {body: strings.Repeat("<Contents><Key>"+strings.Repeat("k", 3072)+"</Key></Contents>", 1000)},
		"header":     {header: strings.Repeat("x", 1<<17)},
		"bytes":      {body: strings.Repeat(" ", 4<<20)},
		"elements":   {body: strings.Repeat("<Contents/>", 20_000)},
		"attributes": {body: "<a" + strings.Repeat(` a=""`, 1<<17) + "/>"},
		"key":        {body: "<Contents><Key>" + strings.Repeat("k", 5000) + "</Key></Contents>"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Padding", tc.header)
				fmt.Fprint(w, "<ListBucketResult>", tc.body, "</ListBucketResult>")
			}))
			defer s.Close()
			b := open(t, objects.Config{Endpoint: s.URL, Region: "r", Bucket: bucket, AccessKey: "a", SecretKey: "s", PathStyle: true})
			if _, err := b.List(t.Context(), "", "", 1000); (err == nil) != (name == "valid") {
				t.Errorf("List returned the error %v", err)
			}
		})
	}
}
