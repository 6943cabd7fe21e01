package meter

import (
	"encoding/binary"
	"fmt"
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

// instruction is an instruction with its immediate arguments.
type instruction struct {
	op     byte
	code   []byte
	callee uint64 // for opCall
	isBulk bool   // whether it is memory.copy or memory.fill
}

// instruction reads an instruction. It fails for one that cannot be metered.
func (r *reader) instruction() instruction {
	start := r.data
	in := instruction{op: r.byte()}
	switch op := in.op; {
	case op == opCall:
		in.callee = r.uint()
	case op == opCallIndirect:
		r.skipNumbers(2)
	case op == 0x02, op == opLoop, op == opIf, op == 0x0c, op == 0x0d, op >= 0x20 && op <= 0x26, op >= 0x3f && op <= 0x42, op == 0xd0, op == 0xd2:
		r.skipNumbers(1)
	case op == 0x0e: // br_table
		r.skipNumbers(r.uint() + 1)
	case op >= 0x28 && op <= 0x3e: // loads and stores
		r.skipNumbers(2)
	case op == 0x1c: // typed select
		r.vector()
	case op == 0x43: // f32.const
		r.take(4)
	case op == 0x44: // f64.const
		r.take(8)
	case op == 0xfc:
		switch sub := r.uint(); {
		case sub <= 7: // saturating conversions
		case sub == 10, sub == 11: // memory.copy and memory.fill
			r.skipNumbers(12 - sub)
			in.isBulk = true
		default:
			r.fail(fmt.Errorf("unsupported opcode 0xfc %d", sub))
		}
	case op <= 1, op == 0x05, op == opEnd, op == 0x0f, op == opDrop, op == 0x1b, op >= 0x45 && op <= 0xc4, op == 0xd1:
	default:
		r.fail(fmt.Errorf("unsupported opcode %#x", op))
	}
	in.code = start[:len(start)-len(r.data)]
	return in
}
