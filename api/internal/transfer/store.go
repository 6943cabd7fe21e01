package transfer

import (
	"context"
	"errors"
	"io"
	"strings"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/jsontext"
	"github.com/trellisdb/trellis/storage/objects"
)

// bucketAccess holds the location and credentials of a bucket. It is stored only in encrypted form,
// and its JSON field names must not change.
type bucketAccess struct {
	Endpoint  string `json:"Endpoint"`
	Region    string `json:"Region"`
	Bucket    string `json:"Bucket"`
	Key       string `json:"Key"`
	Secret    string `json:"Secret"`
	PathStyle bool   `json:"PathStyle"`
}

// maxStores is the maximum number of object store clients that are cached between task steps.
const maxStores = 16

// bucket returns a client for a bucket, reusing a cached client if possible.
func (h *Handlers) bucket(a *bucketAccess) (*objects.Bucket, error) {
	h.stores.Lock()
	defer h.stores.Unlock()
	if b := h.stores.open[*a]; b != nil {
		return b, nil
	}
	b, err := objects.Open(objects.Config{
		Endpoint: a.Endpoint, Region: a.Region, Bucket: a.Bucket, AccessKey: a.Key, SecretKey: a.Secret, PathStyle: a.PathStyle,
	})
	if err != nil {
		return nil, err
	}
	if h.stores.open == nil || len(h.stores.open) >= maxStores {
		for _, old := range h.stores.open {
			old.Close()
		}
		h.stores.open = map[bucketAccess]*objects.Bucket{}
	}
	h.stores.open[*a] = b
	return b, nil
}

// parseBucketAccess parses the storage properties of a request body. The bucket name may be
// followed by a slash and a key prefix.
func (h *Handlers) parseBucketAccess(body jsontext.Value) (a bucketAccess, prefix string, err error) {
	if h.cfg.Endpoint == "" && !h.cfg.AnyEndpoint {
		return a, "", fault.New(fault.NotImplemented, "no object store is configured for exports and imports; start the server with --export-endpoint")
	}
	missing := func(name string) error {
		return fault.New(fault.NullArgument, "property %s is required", name)
	}
	properties := body.Get("properties")
	if !properties.IsObject() {
		return a, "", missing("properties")
	}
	switch provider := text(properties, "storage_provider"); {
	case provider == "":
		return a, "", missing("storage_provider")
	case !strings.EqualFold(provider, "s3"):
		return a, "", fault.New(fault.IllegalArgument, "storage_provider must be s3 (got %.40q)", provider)
	}
	info := properties.Get("storage_info")
	if !info.IsObject() {
		return a, "", missing("storage_info")
	}
	a = bucketAccess{Endpoint: h.cfg.Endpoint, Region: h.cfg.Region, PathStyle: h.cfg.PathStyle}
	for _, p := range []struct {
		to   *string
		name string
	}{{&a.Bucket, "bucket_location"}, {&a.Key, "s3_access_id"}, {&a.Secret, "s3_key"}} {
		if *p.to = text(info, p.name); *p.to == "" {
			return a, "", missing(p.name)
		}
		if len(*p.to) > entity.MaxJobText {
			return a, "", fault.New(fault.IllegalArgument, "%s must be at most %d bytes long", p.name, entity.MaxJobText)
		}
	}
	a.Bucket, prefix, _ = strings.Cut(a.Bucket, "/")
	if endpoint := text(info, "s3_endpoint"); endpoint != "" && endpoint != a.Endpoint {
		if !h.cfg.AnyEndpoint {
			return a, "", fault.New(fault.IllegalArgument, "s3_endpoint is not allowed by the server configuration")
		}
		a.Endpoint, a.PathStyle = endpoint, isTrue(info, "s3_path_style")
	}
	if region := text(info, "s3_region"); region != "" {
		a.Region = region
	}
	if a.Endpoint == "" {
		return a, "", missing("s3_endpoint")
	}
	_, err = h.bucket(&a)
	return a, prefix, err
}

// text returns the named string property of a JSON object, with surrounding white space removed. It
// returns "" if the property is missing or is not a string.
func text(object jsontext.Value, name string) string {
	s, _ := object.Get(name).Text()
	return strings.TrimSpace(s)
}

// isTrue reports whether the named property of a JSON object is true.
func isTrue(object jsontext.Value, name string) bool { return string(object.Get(name)) == "true" }

// rangeBytes is the number of bytes of an object that one range request reads.
const rangeBytes = 1 << 20

// objectReader reads an object with a series of range requests, starting at an offset. The ranges
// are small so that an unfinished response can be drained cheaply and its connection reused.
type objectReader struct {
	ctx    context.Context // stored because io.Reader takes no context
	bucket *objects.Bucket
	key    string
	at     int64
	size   int64
	part   io.ReadCloser
	left   int64 // unread bytes in the current range
}

// Read implements io.Reader.
func (o *objectReader) Read(p []byte) (int, error) {
	if o.at >= o.size {
		return 0, io.EOF
	}
	if o.part == nil {
		o.left = min(rangeBytes, o.size-o.at)
		part, err := o.bucket.Get(o.ctx, o.key, o.at, o.left)
		if err != nil {
			return 0, err
		}
		o.part = part
	}
	n, err := o.part.Read(p[:min(len(p), int(o.left))])
	o.at += int64(n)
	o.left -= int64(n)
	switch {
	case o.left == 0:
		err = o.Close()
	case errors.Is(err, io.EOF):
		err = fault.New(fault.Timeout, "object %.200q is shorter than expected; it may have been replaced", o.key)
	}
	return n, err
}

// Close drains and closes the current range request.
func (o *objectReader) Close() error {
	if o.part == nil {
		return nil
	}
	_, drainErr := io.Copy(io.Discard, o.part)
	err := errors.Join(drainErr, o.part.Close())
	o.part = nil
	return err
}
