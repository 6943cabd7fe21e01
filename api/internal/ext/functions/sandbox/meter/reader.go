package meter

import (
	"encoding/binary"
	"io"
)

// reader decodes the WebAssembly binary format. After an error it is empty and returns zeros.
type reader struct {
	data []byte
	err  error
}

// fail records err, unless err is nil or an error is already recorded.
func (r *reader) fail(err error) {
	if err != nil && r.err == nil {
		r.data, r.err = nil, err
	}
}

func (r *reader) take(n uint64) []byte {
	if n > uint64(len(r.data)) {
		r.fail(io.ErrUnexpectedEOF)
		return nil
	}
	b := r.data[:n]
	r.data = r.data[n:]
	return b
}

func (r *reader) byte() byte {
	if b := r.take(1); b != nil {
		return b[0]
	}
	return 0
}

func (r *reader) uint() uint64 {
	v, n := binary.Uvarint(r.data)
	if n <= 0 {
		r.fail(io.ErrUnexpectedEOF)
		return 0
	}
	r.data = r.data[n:]
	return v
}

func (r *reader) vector() []byte { return r.take(r.uint()) }

// skipNumbers skips n signed or unsigned LEB128 numbers.
func (r *reader) skipNumbers(n uint64) {
	for n > 0 && r.err == nil {
		if r.byte()&0x80 == 0 {
			n--
		}
	}
}
