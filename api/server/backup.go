package server

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"time"

	"github.com/trellisdb/trellis/node/backup"
	"github.com/trellisdb/trellis/node/tasks"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

const (
	// backupTimeout limits the duration of a backup, so that an unresponsive backup destination
	// cannot block all later backups.
	backupTimeout = 24 * time.Hour
	// backupPollInterval is the interval at which the backup task rechecks the schedule, which may
	// have changed.
	backupPollInterval = time.Hour
)

// backupTask returns the definition of the background task that creates scheduled backups. The
// cluster has only one such task, so each backup is created by exactly one node. The task stores a
// description of the most recent backup in its body.
func (s *Server) backupTask() tasks.Kind {
	return tasks.Kind{Name: entity.TaskBackup, Run: s.backUp, Timeout: backupTimeout, OncePerCluster: true}
}

func (s *Server) backUp(ctx context.Context, job *tasks.Job) (tasks.Step, error) {
	last, err := lastBackup(&job.Task)
	if err != nil {
		return tasks.Step{}, err
	}
	step := job.Keep()
	every := s.cfg.Backups.Interval
	// Ignore a start in the future, which a clock that was ahead has recorded.
	if last != nil && last.Started <= job.Now.Add(backupPollInterval).UnixMilli() {
		if due := time.UnixMilli(last.Started).Add(every); job.Now.Before(due) {
			step.NotBefore = earlier(due, job.Now.Add(backupPollInterval))
			return step, nil
		}
	}
	created, err := s.runBackup(ctx, last)
	if created == nil {
		s.auditBackup("")
		return tasks.Step{}, err
	}
	s.auditBackup(created.Name)
	log := s.log.With("name", created.Name, "bytes", created.Bytes)
	if err != nil {
		// Old files are removed after the next backup instead.
		log.Warn("failed to index backup or to remove old backups", "error", err)
	}
	log.Info("scheduled backup completed")
	s.warnIfBackupsRevealSecrets()
	if step.Body, err = json.Marshal(created); err != nil {
		return tasks.Step{}, err
	}
	step.Done++
	step.NotBefore = earlier(time.UnixMilli(created.Started).Add(every), time.Now().Add(backupPollInterval))
	return step, nil
}

// runBackup stores a scheduled backup, unless that would use up the node's own disk space. The
// last backup is nil if there is none.
func (s *Server) runBackup(ctx context.Context, last *backup.Backup) (*backup.Backup, error) {
	guard := s.Node.BackupGuard(s.cfg.Backups.Store)
	if err := guard.Check(ctx); err != nil {
		return nil, err
	}
	expected, err := s.Node.EstimateBackupSize(ctx)
	if err != nil {
		return nil, err
	}
	if last != nil {
		expected = max(expected, last.Bytes) // Nodes that have just started have no measurements.
	}
	schedule := *s.cfg.Backups
	schedule.ExpectedBytes = expected
	schedule.EntryTime = s.Node.EntryTime
	return schedule.Run(ctx, s.Node.Cluster().ID, func(ctx context.Context) (io.ReadCloser, error) {
		content, err := s.Node.Backup(ctx)
		if err != nil {
			return nil, err
		}
		return guard.Reader(ctx, content), nil
	})
}

// warnIfBackupsShareDisk logs a warning if backups are stored on the data directory's file system.
func (s *Server) warnIfBackupsShareDisk(ctx context.Context) {
	if s.cfg.Backups == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second) // A hung mount must not prevent the start.
	defer cancel()
	if s.Node.BackupGuard(s.cfg.Backups.Store).Shared(ctx) {
		s.log.Warn("backup-to is on the file system of the data directory; backups do not survive the loss of this disk, and stop while it is low on space")
	}
}

func earlier(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}

// lastBackup returns the most recent backup recorded in a task, or nil if there is none yet.
func lastBackup(t *entity.Task) (*backup.Backup, error) {
	if len(t.Body) == 0 {
		return nil, nil
	}
	b := new(backup.Backup)
	return b, json.Unmarshal(t.Body, b)
}

// backupStatus is the state of scheduled backups that GET /status reports to operators.
type backupStatus struct {
	// Since is the time at which a schedule was first configured, in milliseconds since the Unix
	// epoch.
	Since int64          `json:"since"`
	Last  *backup.Backup `json:"last,omitempty"`  // most recent backup; nil if there is none yet
	Error string         `json:"error,omitempty"` // error of the last attempt, if that attempt failed
}

// backupStatus reads the state of scheduled backups from this node's replica. It returns nil if no
// schedule is configured or the backup task has not been created yet.
func (s *Server) backupStatus() (status *backupStatus, err error) {
	if s.cfg.Backups == nil {
		return nil, nil
	}
	view, err := s.Node.LocalView(entity.System)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, view.Close()) }()
	t, found, err := tables.Tasks.Get(view, tasks.PeriodicTaskID(entity.TaskBackup))
	if err != nil {
		return nil, err
	}
	if !found {
		return nil, nil
	}
	last, err := lastBackup(&t)
	status = &backupStatus{Since: t.Created, Last: last}
	if t.Attempts > 0 {
		status.Error = t.LastError
	}
	return status, err
}

// auditBackup records a scheduled backup in the audit log. The name is empty if the backup failed.
func (s *Server) auditBackup(name string) {
	if s.AuditLog != nil {
		s.AuditLog.RecordBackup(name)
	}
}
