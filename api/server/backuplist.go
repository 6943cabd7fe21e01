package server

import (
	"context"
	"path/filepath"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/node/backup"
	"github.com/trellisdb/trellis/storage/entity"
)

// backupListTimeout replaces the request timeout, which is too short to list a large archive.
const backupListTimeout = time.Minute

// backupList is the response of GET /system/backups. All times are in Unix milliseconds.
type backupList struct {
	Cluster   string            `json:"cluster"`
	Scheduled bool              `json:"scheduled" doc:"whether scheduled backups are enabled"`
	Archiving bool              `json:"archiving" doc:"whether log archiving is enabled"`
	Store     string            `json:"store,omitempty" doc:"value for trellis restore --from"`
	Error     string            `json:"error,omitempty" doc:"set if the store cannot be read"`
	Backups   []storedBackup    `json:"backups" doc:"oldest first"`
	Ranges    []restorableRange `json:"ranges" doc:"oldest first"`
}

type storedBackup struct {
	Name    string `json:"name"`
	Started int64  `json:"started" doc:"Unix milliseconds"`
	Bytes   int64  `json:"bytes,omitempty" doc:"zero if the backup has no index"`
}

// restorableRange is the JSON form of a [backup.Range].
type restorableRange struct {
	From int64 `json:"from" doc:"Unix milliseconds"`
	To   int64 `json:"to" doc:"Unix milliseconds"`
	Open bool  `json:"open"`
}

// listBackups handles GET /system/backups.
func (s *Server) listBackups(c *route.Call) (*wire.Response, error) {
	list := backupList{
		Cluster: s.Node.Cluster().ID.String(), Scheduled: s.cfg.Backups != nil, Archiving: s.cfg.Node.Archive != nil,
		Store: s.cfg.BackupStore.To, Backups: []storedBackup{}, Ranges: []restorableRange{},
	}
	if list.Scheduled {
		ctx, cancel := context.WithTimeout(c.Req.StreamContext(), backupListTimeout)
		defer cancel()
		if err := s.readBackupStore(ctx, &list); err != nil {
			list.Error = err.Error()
		}
	}
	return wire.Management("get backups").Field("data", list), nil
}

// readBackupStore adds the contents of the store to list.
func (s *Server) readBackupStore(ctx context.Context, list *backupList) (err error) {
	if dir, ok := s.cfg.Backups.Store.(backup.Dir); ok {
		if list.Store, err = filepath.Abs(string(dir)); err != nil {
			return err
		}
	}
	archive, err := backup.OpenArchive(ctx, s.cfg.Backups.Store, s.Node.Cluster().ID, func(err error) {
		s.log.Warn("ignoring malformed file in backup store", "error", err)
	})
	if err != nil {
		return err
	}
	for _, b := range archive.Backups {
		stored := storedBackup{Name: b.Name, Started: b.Started.UnixMilli()}
		if b.Index != nil {
			stored.Bytes = b.Index.Bytes
		}
		list.Backups = append(list.Backups, stored)
	}
	last := entity.Partition(s.Node.Cluster().Partitions)
	restrictions, err := s.Node.Restrictions()
	if err != nil {
		return err
	}
	for restrictions[last].Pending {
		last-- // A restore does not need the partition, because it has no applications.
	}
	archive.Partitions = max(archive.Partitions, last)
	ranges, err := archive.Ranges(ctx)
	for _, r := range ranges {
		// Round so that both ends can be restored. An open range also accepts later times, so its end
		// is rounded up to include the last write.
		from := ceilMilli(r.From)
		to := r.To.UnixMilli()
		if r.Open {
			to = ceilMilli(r.To)
		}
		if from <= to {
			list.Ranges = append(list.Ranges, restorableRange{from, to, r.Open})
		}
	}
	return err
}

// ceilMilli returns t in Unix milliseconds, rounded up.
func ceilMilli(t time.Time) int64 { return t.Add(time.Millisecond - time.Nanosecond).UnixMilli() }
