package server

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/trellisdb/trellis/internal/objects"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/backup"
)

// BackupConfig holds the schedule and destination of backups.
type BackupConfig struct {
	To           string        `key:"backup-to" help:"destination of scheduled backups, either a directory or s3://BUCKET/PREFIX; must be the same on all nodes (default: scheduled backups are disabled)"`
	Every        time.Duration `key:"backup-every" default:"24h" range:"1m," requires:"backup-to" help:"interval between scheduled backups"`
	Keep         int           `key:"backup-keep" default:"7" range:"1," requires:"backup-to" help:"number of scheduled backups to retain"`
	LogEvery     time.Duration `key:"backup-log-every" default:"10s" requires:"backup-to" help:"interval at which new writes are archived to --backup-to for point-in-time restore; at least 1s, or 0 to disable archiving"`
	LogHoldBytes uint64        `key:"backup-log-hold-mb" unit:"MiB" default:"1024" range:"1,1048576" requires:"backup-to" help:"maximum size of the log that a node keeps while it cannot be archived, in MiB; above it, the archive gets a gap"`

	Endpoint  string `key:"backup-s3-endpoint" default:"https://s3.amazonaws.com" help:"URL of the S3-compatible object store for scheduled backups; the credentials are read from TRELLIS_BACKUP_S3_ACCESS_KEY and TRELLIS_BACKUP_S3_SECRET_KEY"`
	Region    string `key:"backup-s3-region" help:"region of the object store at --backup-s3-endpoint (default: detected automatically)"`
	PathStyle bool   `key:"backup-s3-path-style" help:"use path-style instead of virtual-hosted-style bucket URLs for --backup-s3-endpoint"`
	AccessKey string `key:"backup-s3-access-key,noflag" help:"the access key ID for the backup bucket"`
	SecretKey string `key:"backup-s3-secret-key,noflag" help:"the secret access key for the backup bucket"`
}

// archive returns the configuration for archiving logs to the store of the given schedule, or nil
// if there is no schedule or archiving is disabled.
func (c *BackupConfig) archive(s *backup.Schedule) *node.ArchiveConfig {
	if s == nil || c.LogEvery == 0 {
		return nil
	}
	return &node.ArchiveConfig{Store: s.Store, Interval: c.LogEvery, HoldBytes: c.LogHoldBytes}
}

// schedule returns the backup schedule, or nil if scheduled backups are disabled.
func (c *BackupConfig) schedule() (*backup.Schedule, error) {
	switch {
	case c.To == "":
		return nil, nil
	case c.LogEvery != 0 && c.LogEvery < time.Second:
		return nil, fmt.Errorf("--backup-log-every must be at least 1s, or 0 to disable archiving (got %s)", c.LogEvery)
	}
	store, err := c.OpenStore(c.To)
	if err != nil {
		return nil, fmt.Errorf("open --backup-to %s: %w", c.To, err)
	}
	return &backup.Schedule{Store: store, Interval: c.Every, Keep: c.Keep}, nil
}

// OpenStore returns the store at a location, which is a directory or has the form
// s3://BUCKET/PREFIX. It does not access the store.
func (c *BackupConfig) OpenStore(location string) (backup.Store, error) {
	path, remote := strings.CutPrefix(location, "s3://")
	if !remote {
		// Otherwise, backups for another service would silently be stored on the node's own disk.
		if strings.Contains(location, "://") || strings.HasPrefix(location, "s3:") {
			return nil, errors.New("must be a directory or s3://BUCKET/PREFIX; set the URL of an object store in backup-s3-endpoint")
		}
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
