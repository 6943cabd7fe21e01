package replica

import (
	"context"
	"errors"
	"io"
	"log"
	"log/slog"
	"slices"
	"strings"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// raftLogger adapts the hashicorp/raft logger to slog. It lowers the log levels, because the
// library logs every election in every partition at the Info level.
type raftLogger struct {
	hclog.Logger // null logger that provides the methods not overridden here
	log          *slog.Logger
}

func newRaftLogger(l *slog.Logger) hclog.Logger {
	return &raftLogger{Logger: hclog.NewNullLogger(), log: l.With("part", "raft")}
}

func (r *raftLogger) emit(level slog.Level, msg string, args []any) {
	r.log.Log(context.Background(), level, msg, args...)
}

// severity returns the log level for an error message from the Raft library. Connection failures
// are logged at the Debug level, because they need no operator action, are visible in the metrics
// and are repeated on every heartbeat.
func severity(msg string, args []any) slog.Level {
	// A leader sends a snapshot instead of a truncated entry. If the state machine needs the entry,
	// the library panics.
	if msg == "failed to get log" && slices.ContainsFunc(args, isLogNotFound) {
		return slog.LevelDebug
	}
	for _, prefix := range []string{
		"failed to make requestVote RPC", "failed to make requestPreVote RPC", "failed to heartbeat to", "failed to appendEntries to",
		"failed to pipeline appendEntries", "failed to start pipeline replication", "failed to accept connection",
		"failed to decode incoming command", "failed to flush response", "failed to send snapshot to", "failed to copy snapshot", "failed to receive whole snapshot", "failed to install snapshot",
		"peer has newer term", "aborting pipeline replication", "failed to get previous log",
	} {
		if strings.HasPrefix(msg, prefix) {
			return slog.LevelDebug
		}
	}
	return slog.LevelError
}

func isLogNotFound(arg any) bool {
	err, ok := arg.(error)
	return ok && errors.Is(err, raft.ErrLogNotFound)
}

func (r *raftLogger) Log(level hclog.Level, msg string, args ...any) {
	switch {
	case level >= hclog.Error:
		r.Error(msg, args...)
	case level >= hclog.Warn:
		r.Warn(msg, args...)
	default:
		r.Debug(msg, args...)
	}
}

func (r *raftLogger) Trace(string, ...any)          {}
func (r *raftLogger) Debug(msg string, args ...any) { r.emit(slog.LevelDebug, msg, args) }
func (r *raftLogger) Info(msg string, args ...any)  { r.emit(slog.LevelDebug, msg, args) }
func (r *raftLogger) Warn(msg string, args ...any)  { r.emit(slog.LevelDebug, msg, args) }
func (r *raftLogger) Error(msg string, args ...any) { r.emit(severity(msg, args), msg, args) }
func (r *raftLogger) IsError() bool                 { return true }
func (r *raftLogger) With(args ...any) hclog.Logger {
	return &raftLogger{r.Logger, r.log.With(args...)}
}
func (r *raftLogger) Named(string) hclog.Logger      { return r }
func (r *raftLogger) ResetNamed(string) hclog.Logger { return r }
func (r *raftLogger) StandardLogger(*hclog.StandardLoggerOptions) *log.Logger {
	return slog.NewLogLogger(r.log.Handler(), slog.LevelDebug)
}
func (r *raftLogger) StandardWriter(*hclog.StandardLoggerOptions) io.Writer { return io.Discard }
