package keys

import (
	"encoding/binary"

	"github.com/trellisdb/trellis/storage/entity"
)

// AppendChunk appends the key of a blob chunk. Chunks are numbered from 0. The key consists of the
// partition (4 bytes), application (4), 'B', blob ID (16) and chunk number (4).
func AppendChunk(dst []byte, p entity.Partition, app entity.AppID, blob entity.ID, number uint32) []byte {
	return binary.BigEndian.AppendUint32(append(appendApp(dst, p, app, KindChunk), blob[:]...), number)
}

// DecodeChunk is the inverse of AppendChunk.
func DecodeChunk(k []byte) (blob entity.ID, number uint32, ok bool) {
	if len(k) != 9+16+4 || k[8] != KindChunk {
		return blob, 0, false
	}
	copy(blob[:], k[9:])
	return blob, binary.BigEndian.Uint32(k[25:]), true
}

// ChunkRange returns the key range of all chunks of a blob.
func ChunkRange(p entity.Partition, app entity.AppID, blob entity.ID) (lower, upper []byte) {
	return rangeOf(append(appendApp(nil, p, app, KindChunk), blob[:]...))
}
