package server

import (
	"context"
	"fmt"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/backup"
	"github.com/trellisdb/trellis/node/tasks"
	"github.com/trellisdb/trellis/storage/entity"
)

// newFiles returns the manager of the objects that hold files, or nil if no object store is
// configured.
func (s *Server) newFiles() *tasks.Files {
	if s.cfg.Objects == nil {
		return nil
	}
	cfg := tasks.FilesConfig{
		Objects: s.cfg.Objects, NewObjects: s.cfg.NewObjects, Keep: s.cfg.Bucket.Keep,
		Cluster: s.Node.Cluster().ID, View: s.Node.View, Metrics: s.registry,
	}
	if s.cfg.Backups != nil {
		cfg.OldestBackup = s.oldestBackup
	}
	return tasks.NewFiles(cfg)
}

// oldestBackup returns the start time of this cluster's oldest scheduled backup, or the zero time
// if there is none.
func (s *Server) oldestBackup(ctx context.Context) (time.Time, error) {
	stored, err := backup.List(ctx, s.cfg.Backups.Store)
	for _, b := range stored {
		if b.Cluster == s.Node.Cluster().ID {
			return b.Started, err
		}
	}
	return time.Time{}, err
}

// FileMove is the response of POST /system/files/move.
type FileMove struct {
	Tasks []string `json:"tasks" doc:"IDs of the tasks, one per application partition"`
}

// moveFiles handles POST /system/files/move.
func (s *Server) moveFiles(c *route.Call) (*wire.Response, error) {
	switch {
	case s.cfg.Objects == nil || !s.cfg.NewObjects:
		return nil, fault.New(fault.IllegalArgument, "to move files, every node must run with --asset-store s3")
	case s.Node.Paused():
		return nil, fault.New(fault.Conflict, `files cannot be moved while the cluster is paused; see "trellis cluster resume"`)
	}
	var move FileMove
	task := tasks.MoveFilesTask()
	for p := entity.System + 1; uint32(p) <= s.Node.Cluster().Partitions; p++ {
		if err := s.Node.StartTask(c.Req.Context(), p, task); err != nil {
			return nil, fmt.Errorf("start moving the files of partition %d: %w", p, err)
		}
		move.Tasks = append(move.Tasks, taskID(p, task.ID))
	}
	return wire.Management("move files").Field("status", "ok").Field("data", move), nil
}
