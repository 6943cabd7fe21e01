// Package zstd adapts the Go version of zstd, which releases use, to the calls that Pebble makes
// when cgo is enabled. The go.work file substitutes it for the C version, which is slow to compile
// and requires the external linker. Trellis does not configure Pebble to use zstd, so the adapter
// is not optimized.
package zstd

import (
	"fmt"

	"github.com/klauspost/compress/zstd"
)

// Ctx compresses and decompresses blocks. It has no state.
type Ctx struct{}

// NewCtx returns a Ctx.
func NewCtx() Ctx { return Ctx{} }

// CompressBound returns an upper bound for the compressed size of n bytes.
func CompressBound(n int) int { return n + n/128 + 64 }

// CompressLevel returns the compressed form of src, which overwrites dst if it fits.
func (Ctx) CompressLevel(dst, src []byte, level int) ([]byte, error) {
	e, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.EncoderLevelFromZstd(level)), zstd.WithEncoderConcurrency(1), zstd.WithZeroFrames(true))
	if err != nil {
		return nil, err
	}
	return e.EncodeAll(src, dst[:0]), nil
}

// DecompressInto decompresses src into dst, and returns the number of bytes written.
func (Ctx) DecompressInto(dst, src []byte) (int, error) {
	d, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1))
	if err != nil {
		return 0, err
	}
	defer d.Close()
	block, err := d.DecodeAll(src, nil)
	if err != nil {
		return 0, err
	}
	if len(block) > len(dst) {
		return 0, fmt.Errorf("decompressed size must be at most %d bytes (got %d)", len(dst), len(block))
	}
	return copy(dst, block), nil
}
