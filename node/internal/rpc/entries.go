package rpc

import (
	"context"

	"github.com/trellisdb/trellis/storage/entity"
)

const pathLogEntries = "/log-entries"

// LogRequest requests applied log entries from a replica, starting at index From.
type LogRequest struct {
	Partition entity.Partition `json:"partition"`
	From      uint64           `json:"from"`
}

// LogEntry is a Raft log entry in the response to a [LogRequest].
type LogEntry struct {
	Index      uint64 `json:"index"`
	Term       uint64 `json:"term"`
	Type       uint8  `json:"type"`
	AppendedAt int64  `json:"appendedAt"` // Unix time in nanoseconds; 0 if the entry has no time
	Extensions []byte `json:"extensions,omitempty"`
	Data       []byte `json:"data"`
}

// LogEntries requests consecutive log entries, whose total size the remote node limits. The result
// is empty if that node no longer has the first entry.
func (c *Client) LogEntries(ctx context.Context, q LogRequest) ([]LogEntry, error) {
	var entries []LogEntry
	err := c.callJSON(ctx, pathLogEntries, q, &entries)
	return entries, err
}
