package server

import (
	"fmt"
	"time"

	"github.com/trellisdb/trellis/api/internal/assets"
	"github.com/trellisdb/trellis/storage/objects"
)

// AssetSettings holds the size limits and the storage location for files attached to entities.
type AssetSettings struct {
	MaxMB     int    `koanf:"max-asset-mb"`
	UploadsMB int    `koanf:"uploads-mb"`
	Store     string `koanf:"asset-store"`
	Endpoint  string `koanf:"asset-s3-endpoint"`
	Region    string `koanf:"asset-s3-region"`
	Bucket    string `koanf:"asset-s3-bucket"`
	PathStyle bool   `koanf:"asset-s3-path-style"`

	Keep time.Duration `koanf:"asset-keep"`

	ThumbnailCacheMB  int `koanf:"thumbnail-cache-mb"`
	ThumbnailMemoryMB int `koanf:"thumbnail-memory-mb"`

	// AccessKey is the access key ID for the file bucket.
	AccessKey string `koanf:"asset-s3-access-key"`
	// SecretKey is the secret access key for the file bucket.
	SecretKey string `koanf:"asset-s3-secret-key"`
}

// maxAssetMB is the maximum value of --max-asset-mb.
const maxAssetMB = 256 << 10

// Limits on --thumbnail-memory-mb and --thumbnail-cache-mb.
const (
	minThumbnailMemoryMB = 32
	maxThumbnailMB       = 16 << 10
)

func (c *AssetSettings) check() error {
	switch {
	case c.MaxMB < assets.MinFileBytes>>20 || c.MaxMB > maxAssetMB:
		return fmt.Errorf("--max-asset-mb must be between %d and %d (got %d)", assets.MinFileBytes>>20, maxAssetMB, c.MaxMB)
	case c.UploadsMB < 2*c.MaxMB:
		return fmt.Errorf("--uploads-mb (%d) must be at least twice --max-asset-mb (%d)", c.UploadsMB, c.MaxMB)
	case c.ThumbnailCacheMB < 1 || c.ThumbnailCacheMB > maxThumbnailMB:
		return fmt.Errorf("--thumbnail-cache-mb must be between 1 and %d (got %d)", maxThumbnailMB, c.ThumbnailCacheMB)
	case c.ThumbnailMemoryMB < minThumbnailMemoryMB || c.ThumbnailMemoryMB > maxThumbnailMB:
		return fmt.Errorf("--thumbnail-memory-mb must be between %d and %d (got %d)", minThumbnailMemoryMB, maxThumbnailMB, c.ThumbnailMemoryMB)
	case c.Keep < 0:
		return fmt.Errorf("--asset-keep must not be negative (got %s)", c.Keep)
	case c.Store != "cluster" && c.Store != "s3":
		return fmt.Errorf("--asset-store must be cluster or s3 (got %q)", c.Store)
	case c.Store == "s3" && c.Endpoint == "":
		return fmt.Errorf("--asset-store s3 requires --asset-s3-endpoint")
	}
	_, err := c.bucket()
	return err
}

// bucket creates the object store client. It returns nil if no object store is configured.
func (c *AssetSettings) bucket() (*objects.Bucket, error) {
	if c.Endpoint == "" {
		return nil, nil
	}
	b, err := objects.Open(objects.Config{
		Endpoint: c.Endpoint, Region: c.Region, Bucket: c.Bucket, AccessKey: c.AccessKey, SecretKey: c.SecretKey, PathStyle: c.PathStyle,
	})
	if err != nil {
		return nil, fmt.Errorf("open object store for files: %w", err)
	}
	return b, nil
}

// apply copies the file storage settings into a server configuration.
func (c *AssetSettings) apply(sc *Config) error {
	sc.Uploads.FileBytes, sc.Uploads.AllBytes = int64(c.MaxMB)<<20, int64(c.UploadsMB)<<20
	sc.Thumbnails = assets.ThumbnailConfig{CacheBytes: c.ThumbnailCacheMB << 20, MemoryBytes: c.ThumbnailMemoryMB << 20}
	bucket, err := c.bucket()
	if bucket != nil {
		sc.Objects, sc.NewObjects, sc.ObjectKeep = assets.Bucket{Client: bucket}, c.Store == "s3", c.Keep
	}
	return err
}
