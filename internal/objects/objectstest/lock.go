package objectstest

import (
	"os"
	"testing"

	"github.com/minio/minio-go/v7"

	"github.com/trellisdb/trellis/internal/objects"
)

// LockedBucket is a bucket of a real store with Object Lock and a default retention of one day.
type LockedBucket struct {
	Config objects.Config
	client *minio.Client
}

// StartLocked creates a locked bucket, or skips the test if TEST_S3_ENDPOINT is not set. The bucket
// remains after the test, because its objects cannot be deleted.
func StartLocked(tb testing.TB, bucket string) *LockedBucket {
	tb.Helper()
	endpoint := os.Getenv("TEST_S3_ENDPOINT")
	if endpoint == "" {
		tb.Skip(`requires an object store with Object Lock; run ".ci/run s3"`)
	}
	e := connectExternal(tb, endpoint)
	b := &LockedBucket{Config: e.config, client: e.client}
	b.Config.Endpoint = endpoint
	b.Config.Bucket = bucket + e.suffix
	if err := e.client.MakeBucket(tb.Context(), b.Config.Bucket, minio.MakeBucketOptions{ObjectLocking: true}); err != nil {
		tb.Fatal(err)
	}
	if err := e.client.SetObjectLockConfig(tb.Context(), b.Config.Bucket, new(minio.Compliance), new(uint(1)), new(minio.Days)); err != nil {
		tb.Fatal(err)
	}
	return b
}

// Version is a version of an object, or a delete marker that hides the earlier versions.
type Version struct {
	Key, ID        string
	IsDeleteMarker bool
}

// Versions returns all versions and delete markers in the bucket.
func (b *LockedBucket) Versions(tb testing.TB) []Version {
	tb.Helper()
	var versions []Version
	for o := range b.client.ListObjectsIter(tb.Context(), b.Config.Bucket, minio.ListObjectsOptions{Recursive: true, WithVersions: true}) {
		if o.Err != nil {
			tb.Fatal(o.Err)
		}
		versions = append(versions, Version{Key: o.Key, ID: o.VersionID, IsDeleteMarker: o.IsDeleteMarker})
	}
	return versions
}

// DeleteVersion permanently deletes a version or a delete marker, unless the store rejects that.
func (b *LockedBucket) DeleteVersion(tb testing.TB, v Version) error {
	return b.client.RemoveObject(tb.Context(), b.Config.Bucket, v.Key, minio.RemoveObjectOptions{VersionID: v.ID})
}
