package assets

import (
	"context"
	"fmt"
	"io"
	"net/url"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/objects"
)

// Bucket wraps a bucket of an S3-compatible object store for use by file storage and by the tasks
// that delete files. It is safe for concurrent use.
type Bucket struct{ Client *objects.Bucket }

// Put stores an object atomically.
func (b Bucket) Put(ctx context.Context, key string, body io.Reader, size int64) error {
	err := b.Client.Put(ctx, key, body, size)
	if fault.Is(err, fault.EntityNotFound) {
		return fault.Wrap(err, fault.NoQuorum, "object store has lost the parts of the file; retry")
	}
	return bucketError(err)
}

// Get returns a reader for size bytes of an object, starting at offset.
func (b Bucket) Get(ctx context.Context, key string, offset, size int64) (io.ReadCloser, error) {
	body, err := b.Client.Get(ctx, key, offset, size)
	return body, bucketError(err)
}

// bucketError turns the object store's rejection of the server's credentials into an internal
// error, and returns other errors unchanged. A client would take status 401 to mean its own token.
func bucketError(err error) error {
	if fault.Is(err, fault.Unauthorized) {
		return fault.Wrap(err, fault.Uncaught, "check the access key and the permissions of the bucket for files")
	}
	return err
}

// PresignGet implements [Objects].
func (b Bucket) PresignGet(ctx context.Context, key string, lifetime time.Duration, params url.Values) (string, error) {
	location, err := b.Client.PresignGet(ctx, key, lifetime, params)
	return location, bucketError(err)
}

// List returns, in key order, up to limit objects whose keys start with prefix and follow after.
func (b Bucket) List(ctx context.Context, prefix, after string, limit int) ([]objects.Object, error) {
	return b.Client.List(ctx, prefix, after, limit)
}

// Delete deletes an object. It returns nil if the object does not exist.
func (b Bucket) Delete(ctx context.Context, key string) error {
	return b.Client.Delete(ctx, key)
}

// AbortUploads deletes the multipart uploads of the objects whose keys start with prefix.
func (b Bucket) AbortUploads(ctx context.Context, prefix string) error {
	return b.Client.AbortUploads(ctx, prefix)
}

// Stat calls [objects.Bucket.Stat].
func (b Bucket) Stat(ctx context.Context, key string) (objects.Object, error) {
	object, err := b.Client.Stat(ctx, key)
	return object, bucketError(err)
}

// StartUpload calls [objects.Bucket.StartUpload].
func (b Bucket) StartUpload(ctx context.Context, key string) (string, error) {
	upload, err := b.Client.StartUpload(ctx, key)
	return upload, bucketError(err)
}

// PutPart calls [objects.Bucket.PutPart].
func (b Bucket) PutPart(ctx context.Context, key, upload string, number int, r io.ReaderAt, size int64) (objects.Part, error) {
	part, err := b.Client.PutPart(ctx, key, upload, number, r, size)
	return part, bucketError(err)
}

// CompleteUpload calls [objects.Bucket.CompleteUpload].
func (b Bucket) CompleteUpload(ctx context.Context, key, upload string, parts []objects.Part) error {
	return bucketError(b.Client.CompleteUpload(ctx, key, upload, parts))
}

// deleteBatchSize is the maximum number of objects that one call to DeleteAll deletes.
const deleteBatchSize = 200

// DeleteAll deletes one batch of the objects whose keys start with prefix. It reports whether no
// such objects remain.
func (b Bucket) DeleteAll(ctx context.Context, prefix string) (done bool, err error) {
	list, err := b.Client.List(ctx, prefix, "", deleteBatchSize)
	if err != nil {
		return false, err
	}
	for _, object := range list {
		if err := b.Delete(ctx, object.Key); err != nil {
			return false, err
		}
	}
	return len(list) < deleteBatchSize, nil
}

// BucketConfig configures the storage of files in an object store.
type BucketConfig struct {
	Store string        `key:"asset-store" default:"cluster" choices:"cluster,s3" help:"storage backend for newly uploaded files: cluster or s3"`
	Keep  time.Duration `key:"asset-keep" default:"192h" range:"0s," help:"minimum time for which the S3 object of a deleted file is kept for restores; it is also kept while a scheduled backup needs it; 0 deletes it immediately"`

	Endpoint  string `key:"asset-s3-endpoint" help:"URL of the S3-compatible object store for uploaded files, without bucket or path"`
	Region    string `key:"asset-s3-region" requires:"asset-s3-endpoint" help:"region of the object store at --asset-s3-endpoint (default: detected automatically)"`
	Name      string `key:"asset-s3-bucket" requires:"asset-s3-endpoint" help:"S3 bucket for uploaded files; the credentials are read from TRELLIS_ASSET_S3_ACCESS_KEY and TRELLIS_ASSET_S3_SECRET_KEY"`
	PathStyle bool   `key:"asset-s3-path-style" requires:"asset-s3-endpoint" help:"use path-style instead of virtual-hosted-style bucket URLs for --asset-s3-endpoint"`
	Redirect  bool   `key:"asset-s3-redirect" requires:"asset-s3-endpoint" help:"redirect signed URLs and guests' file URLs of audio and video to --asset-s3-endpoint, which clients must be able to reach"`
	AccessKey string `key:"asset-s3-access-key,noflag" requires:"asset-s3-endpoint" help:"the access key ID for the file bucket"`
	SecretKey string `key:"asset-s3-secret-key,noflag" requires:"asset-s3-endpoint" help:"the secret access key for the file bucket"`
}

// Open creates the object store client. It returns nil if no object store is configured.
func (c *BucketConfig) Open() (*objects.Bucket, error) {
	if c.Endpoint == "" {
		return nil, nil
	}
	b, err := objects.Open(objects.Config{
		Endpoint: c.Endpoint, Region: c.Region, Bucket: c.Name, AccessKey: c.AccessKey, SecretKey: c.SecretKey, PathStyle: c.PathStyle,
	})
	if err != nil {
		return nil, fmt.Errorf("open object store for files: %w", err)
	}
	return b, nil
}
