package backup

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"github.com/klauspost/compress/zstd"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// SegmentBytes is the size of the entries, in bytes, at which the caller should end a segment.
const SegmentBytes = 16 << 20

const (
	segmentMagic = "TRLSEGM1" // The last byte is the format version.
	// segmentHeaderSize is the size of the magic, cluster, partition, protocol, first index, number
	// of entries and hash of the preceding entry.
	segmentHeaderSize = 8 + 16 + 4 + 4 + 8 + 4 + sha256.Size
	// entryHeaderSize is the size of the index, term, time, type and the two lengths of an entry.
	entryHeaderSize = 8 + 8 + 8 + 1 + 4 + 4
	// maxSegmentBytes limits the size of a segment's entries, both before and after compression.
	maxSegmentBytes = 128 << 20
)

// Hash is the SHA-256 of a log entry. The zero value means that the entry is unknown.
type Hash [sha256.Size]byte

// MarshalText implements [encoding.TextMarshaler].
func (h Hash) MarshalText() ([]byte, error) { return hex.AppendEncode(nil, h[:]), nil }

// UnmarshalText implements [encoding.TextUnmarshaler].
func (h *Hash) UnmarshalText(text []byte) error {
	if len(text) != 2*len(h) {
		return fmt.Errorf("entry hash must have %d hexadecimal digits (got %d)", 2*len(h), len(text))
	}
	_, err := hex.Decode(h[:], text)
	return err
}

// HashEntry returns the hash of all fields of a log entry.
func HashEntry(e *raft.Log) (h Hash) {
	sum := sha256.New()
	sum.Write(appendEntryHeader(make([]byte, 0, entryHeaderSize), e))
	sum.Write(e.Extensions)
	sum.Write(e.Data)
	sum.Sum(h[:0])
	return h
}

func appendEntryHeader(dst []byte, e *raft.Log) []byte {
	var at int64
	if !e.AppendedAt.IsZero() {
		at = e.AppendedAt.UnixNano()
	}
	dst = binary.BigEndian.AppendUint64(dst, e.Index)
	dst = binary.BigEndian.AppendUint64(dst, e.Term)
	dst = binary.BigEndian.AppendUint64(dst, uint64(at))
	dst = append(dst, byte(e.Type))
	dst = binary.BigEndian.AppendUint32(dst, uint32(len(e.Extensions)))
	return binary.BigEndian.AppendUint32(dst, uint32(len(e.Data)))
}

// Segment is a sequence of consecutive, committed log entries of one partition.
type Segment struct {
	Protocol uint32      // protocol version that a release must support to apply the entries
	Previous Hash        // hash of the entry that precedes the first one, or zero if it is unknown
	Entries  []*raft.Log // at least one entry
}

// Range returns the indexes of the segment's first and last entries.
func (s *Segment) Range() SegmentRange {
	return SegmentRange{First: s.Entries[0].Index, Last: s.Entries[len(s.Entries)-1].Index}
}

// latest returns the latest time at which one of the entries was appended, or the zero time if no
// entry has a time.
func (s *Segment) latest() (t time.Time) {
	for _, e := range s.Entries {
		t = later(t, e.AppendedAt)
	}
	return t
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// The compressor and the decompressor are shared, because each allocates megabytes of tables. They
// start no goroutines when they are used with EncodeAll and DecodeAll.
var (
	compressor = sync.OnceValues(func() (*zstd.Encoder, error) {
		return zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(2),
			zstd.WithWindowSize(1<<20), zstd.WithEncoderCRC(false))
	})
	decompressor = sync.OnceValues(func() (*zstd.Decoder, error) {
		return zstd.NewReader(nil, zstd.WithDecoderMaxMemory(maxSegmentBytes))
	})
)

// encodeSegment returns the file contents for a segment of the given partition.
func encodeSegment(cluster entity.ID, p entity.Partition, s *Segment) ([]byte, error) {
	if len(s.Entries) == 0 {
		return nil, errors.New("segment must have at least one entry")
	}
	first, size := s.Entries[0].Index, 0
	for i, e := range s.Entries {
		if want := first + uint64(i); e.Index != want {
			return nil, fmt.Errorf("segment entries must be consecutive (got index %d, want %d)", e.Index, want)
		}
		size += entryHeaderSize + len(e.Extensions) + len(e.Data)
	}
	if size > maxSegmentBytes {
		return nil, fmt.Errorf("segment entries exceed %d bytes (got %d)", maxSegmentBytes, size)
	}
	body := make([]byte, 0, size)
	for _, e := range s.Entries {
		body = append(append(appendEntryHeader(body, e), e.Extensions...), e.Data...)
	}
	z, err := compressor()
	if err != nil {
		return nil, err
	}
	out := append([]byte(segmentMagic), cluster[:]...)
	out = binary.BigEndian.AppendUint32(out, uint32(p))
	out = binary.BigEndian.AppendUint32(out, s.Protocol)
	out = binary.BigEndian.AppendUint64(out, first)
	out = binary.BigEndian.AppendUint32(out, uint32(len(s.Entries)))
	out = z.EncodeAll(body, append(out, s.Previous[:]...))
	sum := sha256.Sum256(out)
	return append(out, sum[:]...), nil
}

// decodeSegment decodes a file that encodeSegment returned. It returns a Corrupt error if the file
// is malformed or belongs to another cluster or partition.
func decodeSegment(cluster entity.ID, p entity.Partition, file []byte) (*Segment, error) {
	corrupt := func(format string, args ...any) (*Segment, error) {
		return nil, fault.New(fault.Corrupt, format, args...)
	}
	if len(file) < segmentHeaderSize+sha256.Size {
		return corrupt("file is truncated")
	}
	content := file[:len(file)-sha256.Size]
	sum := sha256.Sum256(content)
	switch {
	case !bytes.Equal(sum[:], file[len(content):]):
		return corrupt("checksum mismatch")
	case string(file[:8]) != segmentMagic:
		return corrupt("unsupported format %q; use the release that wrote the file", file[:8])
	case entity.ID(file[8:24]) != cluster || binary.BigEndian.Uint32(file[24:]) != uint32(p):
		return corrupt("file belongs to another cluster or partition")
	}
	s := &Segment{Protocol: binary.BigEndian.Uint32(file[28:]), Previous: Hash(file[44:segmentHeaderSize])}
	first := binary.BigEndian.Uint64(file[32:])
	count := binary.BigEndian.Uint32(file[40:])
	z, err := decompressor()
	if err != nil {
		return nil, err
	}
	body, err := z.DecodeAll(content[segmentHeaderSize:], nil)
	if err != nil {
		return corrupt("cannot decompress entries: %v", err)
	}
	for len(body) > 0 {
		want := first + uint64(len(s.Entries))
		var e *raft.Log
		e, body = cutEntry(body)
		if e == nil || e.Index != want || want == 0 {
			return corrupt("entry %d is malformed", want)
		}
		s.Entries = append(s.Entries, e)
	}
	if count == 0 || uint64(len(s.Entries)) != uint64(count) {
		return corrupt("file contains %d entries, but its header specifies %d", len(s.Entries), count)
	}
	return s, nil
}

// cutEntry decodes the entry at the start of b and returns the remaining bytes. The entry aliases
// b. It is nil if b is truncated.
func cutEntry(b []byte) (e *raft.Log, rest []byte) {
	if len(b) < entryHeaderSize {
		return nil, nil
	}
	e = &raft.Log{Index: binary.BigEndian.Uint64(b), Term: binary.BigEndian.Uint64(b[8:]), Type: raft.LogType(b[24])}
	if at := int64(binary.BigEndian.Uint64(b[16:])); at != 0 {
		e.AppendedAt = time.Unix(0, at)
	}
	split := uint64(binary.BigEndian.Uint32(b[25:]))
	end := split + uint64(binary.BigEndian.Uint32(b[29:]))
	b = b[entryHeaderSize:]
	if end > uint64(len(b)) {
		return nil, nil
	}
	e.Extensions = b[:split:split]
	e.Data = b[split:end:end]
	return e, b[end:]
}
