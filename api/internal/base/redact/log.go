package redact

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	maxLines     = 2000
	maxLineBytes = 4 << 10
)

var (
	// safeKeys lists the attributes whose values the server or the operator chooses.
	safeKeys = strings.Fields(`part node nodes partition partitions replica cluster server through step why kind task
		app application error_id route action result mail doing work timeline accepted for dir file cause command`)
	// safeParts lists the components that never handle the data of tenants.
	safeParts = []string{"peer", "gossip"}
	// stackArguments matches the argument words of a frame in a stack trace.
	stackArguments = regexp.MustCompile(`(?m)\([^()]*\)$`)
)

// Log keeps a redacted copy of the latest log lines. Its zero value is ready for concurrent use.
type Log struct {
	mu struct {
		sync.Mutex
		lines [maxLines]string
		next  int
	}
}

// Tee returns a logger that writes to log, and to l at the same level.
func (l *Log) Tee(log *slog.Logger) *slog.Logger {
	return slog.New(handler{Handler: log.Handler(), redacted: slog.NewTextHandler(lineWriter{l}, nil)})
}

// Bytes returns the lines, oldest first.
func (l *Log) Bytes() []byte {
	l.mu.Lock()
	lines := slices.Concat(l.mu.lines[l.mu.next:], l.mu.lines[:l.mu.next])
	l.mu.Unlock()
	return Emails([]byte(strings.Join(lines, "")))
}

// lineWriter adds one line to a Log per call.
type lineWriter struct{ *Log }

func (w lineWriter) Write(line []byte) (int, error) {
	text := string(line[:min(len(line)-1, maxLineBytes)]) + "\n"
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.lines[w.mu.next] = text
	w.mu.next = (w.mu.next + 1) % maxLines
	return len(line), nil
}

type handler struct {
	slog.Handler
	redacted slog.Handler
	part     string // latest value of the attribute "part"
}

func (h handler) Handle(ctx context.Context, r slog.Record) error {
	safe := slog.NewRecord(r.Time, r.Level, r.Message, 0) // Messages are constants.
	for a := range r.Attrs {
		safe.AddAttrs(h.redact(a))
	}
	return errors.Join(h.redacted.Handle(ctx, safe), h.Handler.Handle(ctx, r))
}

func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	safe := make([]slog.Attr, len(attrs))
	for i, a := range attrs {
		safe[i] = h.redact(a)
		if a.Key == "part" {
			h.part = a.Value.String()
		}
	}
	return handler{h.Handler.WithAttrs(attrs), h.redacted.WithAttrs(safe), h.part}
}

func (h handler) WithGroup(name string) slog.Handler {
	return handler{h.Handler.WithGroup(name), h.redacted.WithGroup(name), h.part}
}

func (h handler) redact(a slog.Attr) slog.Attr {
	if slices.Contains(safeParts, h.part) {
		return a
	}
	switch a.Value.Kind() {
	case slog.KindBool, slog.KindDuration, slog.KindFloat64, slog.KindInt64, slog.KindUint64, slog.KindTime:
		return a
	}
	switch v := a.Value.Any().(type) {
	case entity.NodeID, entity.Partition:
		return a
	case error:
		return slog.String(a.Key, classify(v))
	}
	switch {
	case slices.Contains(safeKeys, a.Key), a.Key == "address" && h.part == "node":
		return a
	case a.Key == "stack":
		return slog.String(a.Key, stackArguments.ReplaceAllLiteralString(a.Value.String(), "(...)"))
	}
	return slog.String(a.Key, placeholder)
}

// classify describes an error by its code and by the system error that caused it, if any.
func classify(err error) string {
	text := placeholder
	if code := fault.CodeOf(err); code != fault.Uncaught {
		text = fmt.Sprint(code, ": ", text)
	}
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return text + ": " + errno.Error()
	}
	for _, cause := range []error{context.DeadlineExceeded, context.Canceled, os.ErrDeadlineExceeded, io.EOF, io.ErrUnexpectedEOF} {
		if errors.Is(err, cause) {
			return text + ": " + cause.Error()
		}
	}
	return text
}
