package raftlog

import (
	"encoding/binary"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/fault"
)

const entryVersion = 1

// appendEntry appends the encoding of a log entry, excluding its index. The layout is:
//
//	version (1 byte) · type (1) · term (uvarint) · append time in ns (varint) ·
//	extensions size (uvarint) · extensions · data
func appendEntry(dst []byte, e *raft.Log) []byte {
	dst = append(dst, entryVersion, byte(e.Type))
	dst = binary.AppendUvarint(dst, e.Term)
	var at int64
	if !e.AppendedAt.IsZero() {
		at = e.AppendedAt.UnixNano()
	}
	dst = binary.AppendVarint(dst, at)
	dst = binary.AppendUvarint(dst, uint64(len(e.Extensions)))
	dst = append(dst, e.Extensions...)
	return append(dst, e.Data...)
}

// decodeEntry decodes the output of appendEntry into e, leaving the index zero. The entry's data
// and extensions alias b. It returns a Corrupt error if b is malformed.
func decodeEntry(b []byte, e *raft.Log) error {
	if len(b) < 2 || b[0] != entryVersion || b[1] > byte(raft.LogConfiguration) {
		return fault.New(fault.Corrupt, "log entry has an invalid header")
	}
	*e = raft.Log{Type: raft.LogType(b[1])}
	rest := b[2:]
	term, n := binary.Uvarint(rest)
	if n <= 0 {
		return fault.New(fault.Corrupt, "log entry has an invalid term")
	}
	rest = rest[n:]
	at, n := binary.Varint(rest)
	if n <= 0 {
		return fault.New(fault.Corrupt, "log entry has an invalid timestamp")
	}
	rest = rest[n:]
	size, n := binary.Uvarint(rest)
	if n <= 0 || size > uint64(len(rest)-n) {
		return fault.New(fault.Corrupt, "log entry has an invalid extensions length")
	}
	rest = rest[n:]
	e.Term = term
	if at != 0 {
		e.AppendedAt = time.Unix(0, at)
	}
	if size > 0 {
		e.Extensions = rest[:size:size]
	}
	e.Data = rest[size:]
	return nil
}
