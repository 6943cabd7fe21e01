package assets

import (
	"context"
	"io"

	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/objects"
)

// Bucket wraps a bucket of an S3-compatible object store for use by file storage and by the tasks
// that delete files. It is safe for concurrent use.
type Bucket struct{ Client *objects.Bucket }

// Put stores an object atomically.
func (b Bucket) Put(ctx context.Context, key string, body io.Reader, size int64) error {
	return b.Client.Put(ctx, key, body, size)
}

// Get returns a reader for size bytes of an object, starting at offset.
func (b Bucket) Get(ctx context.Context, key string, offset, size int64) (io.ReadCloser, error) {
	return b.Client.Get(ctx, key, offset, size)
}

// List returns, in key order, up to limit objects whose keys start with prefix and follow after.
func (b Bucket) List(ctx context.Context, prefix, after string, limit int) ([]objects.Object, error) {
	return b.Client.List(ctx, prefix, after, limit)
}

// Delete deletes an object. It returns nil if the object does not exist.
func (b Bucket) Delete(ctx context.Context, key string) error {
	err := b.Client.Delete(ctx, key)
	if fault.Is(err, fault.EntityNotFound) {
		return nil
	}
	return err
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
