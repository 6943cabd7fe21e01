//go:build !linux

package peer

import "syscall"

// limitUnacknowledged does nothing on systems without such a socket option. There, only
// keep-alive probes and the callers' timeouts detect a dead connection.
func limitUnacknowledged(_, _ string, _ syscall.RawConn) error { return nil }
