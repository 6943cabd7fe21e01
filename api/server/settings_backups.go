package server

import (
	"fmt"
	"strings"
	"time"

	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/backup"
	"github.com/trellisdb/trellis/storage/objects"
)

// BackupSettings holds the schedule and destination of backups.
type BackupSettings struct {
	To        string        `koanf:"backup-to"`
	Every     time.Duration `koanf:"backup-every"`
	Keep      int           `koanf:"backup-keep"`
	LogEvery  time.Duration `koanf:"backup-log-every"`
	LogHoldMB int           `koanf:"backup-log-hold-mb"`
	Endpoint  string        `koanf:"backup-s3-endpoint"`
	Region    string        `koanf:"backup-s3-region"`
	PathStyle bool          `koanf:"backup-s3-path-style"`

	// AccessKey is the access key ID for the backup bucket.
	AccessKey string `koanf:"backup-s3-access-key"`
	// SecretKey is the secret access key for the backup bucket.
	SecretKey string `koanf:"backup-s3-secret-key"`
}

// maxLogHoldMB is the largest value of backup-log-hold-mb, which is 1 TiB.
const maxLogHoldMB = 1 << 20

// archive returns the configuration for archiving logs to the store of the given schedule, or nil
// if there is no schedule or archiving is disabled.
func (c *BackupSettings) archive(s *backup.Schedule) *node.ArchiveConfig {
	if s == nil || c.LogEvery == 0 {
		return nil
	}
	return &node.ArchiveConfig{Store: s.Store, Interval: c.LogEvery, HoldBytes: uint64(c.LogHoldMB) << 20}
}

// schedule returns the backup schedule, or nil if scheduled backups are disabled.
func (c *BackupSettings) schedule() (*backup.Schedule, error) {
	switch {
	case c.To == "":
		return nil, nil
	case c.Every < time.Minute:
		return nil, fmt.Errorf("--backup-every must be at least 1m (got %s)", c.Every)
	case c.Keep < 1:
		return nil, fmt.Errorf("--backup-keep must be at least 1 (got %d)", c.Keep)
	case c.LogEvery != 0 && c.LogEvery < time.Second:
		return nil, fmt.Errorf("--backup-log-every must be at least 1s, or 0 to disable archiving (got %s)", c.LogEvery)
	case c.LogHoldMB < 1 || c.LogHoldMB > maxLogHoldMB:
		return nil, fmt.Errorf("--backup-log-hold-mb must be between 1 and %d (got %d)", maxLogHoldMB, c.LogHoldMB)
	}
	store, err := c.OpenStore(c.To)
	if err != nil {
		return nil, fmt.Errorf("open --backup-to %s: %w", c.To, err)
	}
	return &backup.Schedule{Store: store, Interval: c.Every, Keep: c.Keep}, nil
}

// OpenStore returns the store at a location, which is a directory or has the form
// s3://BUCKET/PREFIX. It does not access the store.
func (c *BackupSettings) OpenStore(location string) (backup.Store, error) {
	path, remote := strings.CutPrefix(location, "s3://")
	if !remote {
		return backup.Dir(location), nil
	}
	bucket, prefix, _ := strings.Cut(path, "/")
	if prefix != "" && !strings.HasSuffix(prefix, "/") {
		prefix += "/"
	}
	client, err := objects.Open(objects.Config{
		Endpoint: c.Endpoint, Region: c.Region, Bucket: bucket, AccessKey: c.AccessKey, SecretKey: c.SecretKey, PathStyle: c.PathStyle,
	})
	if err != nil {
		return nil, err
	}
	return backup.Bucket{Client: client, Prefix: prefix}, nil
}
