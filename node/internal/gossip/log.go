package gossip

import (
	"io"
	"log/slog"
	"strings"
	"sync"
	"time"
)

const (
	msgUnauthenticated = "gossip rejected: wrong cluster secret"
	msgMalformed       = "gossip rejected: not a gossip message"
)

// warnings lists the memberlist log messages that operators should see. They are matched by
// substring, because memberlist has no message codes, and the first match applies. All other
// messages, and those that map to "", are useful only for debugging gossip. They include timeouts.
var warnings = []struct{ part, message string }{
	{"no installed keys could decrypt", msgUnauthenticated},
	{"Decrypt packet failed", msgMalformed},
	{"remote state is not encrypted", msgMalformed},
	{`stream with unacceptable label ""`, ""}, // a node's dial can time out before it sends the label
	{"unacceptable label", msgMalformed},      // the message lacks the Trellis gossip label
	{"unexpected double", msgMalformed},
	{"label header cannot be empty", msgMalformed},
	{"cannot decode label", msgMalformed},
	{"UDP probes failed", "gossip probe succeeded only over TCP; UDP may be blocked, or a node is short of CPU time"},
	{"queue full", "gossip messages are arriving faster than they can be processed"},
	{"Too many pending push/pull", "gossip messages are arriving faster than they can be processed"},
	{"Error accepting TCP", "failed to accept gossip stream"},
	{"Error reading UDP", "failed to read gossip packet"},
}

// warningInterval is the minimum interval between repetitions of a warning. Warnings are rate
// limited because any host can trigger one by sending a packet.
const warningInterval = 10 * time.Minute

// logWriter adapts memberlist's log output to slog. It logs every line at debug level. For lines
// that match the warnings table, it also logs a rate-limited warning that includes the number of
// occurrences.
type logWriter struct {
	log *slog.Logger
	mu  struct {
		sync.Mutex
		warnings map[string]warningState
	}
}

// warningState records how often a warning occurred and when it was last logged.
type warningState struct {
	count  uint64
	logged time.Time
}

var _ io.Writer = (*logWriter)(nil)

// Write implements [io.Writer]. It expects one line per call, as written by package log.
func (w *logWriter) Write(b []byte) (int, error) {
	line := string(b)
	w.log.Debug("memberlist", "line", strings.TrimSpace(line))
	for _, known := range warnings {
		if !strings.Contains(line, known.part) {
			continue
		}
		if known.message == "" {
			break
		}
		if count, shouldLog := w.count(known.message); shouldLog {
			w.log.Warn(known.message, "times", count, "last", strings.TrimSpace(line))
		}
		break
	}
	return len(b), nil
}

// count records an occurrence of a warning. It returns the total count and whether the warning
// should be logged now.
func (w *logWriter) count(message string) (count uint64, shouldLog bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.mu.warnings == nil {
		w.mu.warnings = make(map[string]warningState)
	}
	k := w.mu.warnings[message]
	k.count++
	shouldLog = time.Since(k.logged) >= warningInterval
	if shouldLog {
		k.logged = time.Now()
	}
	w.mu.warnings[message] = k
	return k.count, shouldLog
}

// occurrences returns the number of times the given warning has occurred.
func (w *logWriter) occurrences(message string) uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.mu.warnings[message].count
}
