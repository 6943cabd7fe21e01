// Package meter rewrites a WebAssembly module so that it calls the host regularly. Go cannot
// preempt compiled WebAssembly, so an unmetered loop would block the garbage collector.
package meter

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
)

// Interval is the number of units between two ticks. A loop iteration, a call and 64 bytes of a
// bulk memory operation each cost one unit.
const Interval = 16384

// Names of the mutable i32 globals that the rewritten module exports.
const (
	Depth      = "meter_depth"       // number of calls in progress
	DepthLimit = "meter_depth_limit" // set by the host; a deeper call causes a tick
)

const (
	opLoop, opIf, opEnd, opCall, opCallIndirect, opDrop = 0x03, 0x04, 0x0b, 0x10, 0x11, 0x1a
	opGet, opSet, opConst                               = 0x23, 0x24, 0x41
	opLess, opGreater, opAdd, opSub, opOr, opShift      = 0x48, 0x4a, 0x6a, 0x6b, 0x72, 0x76
	typeVoid, typeI32                                   = 0x40, 0x7f

	sectionCustom, sectionImport, sectionGlobal, sectionExport, sectionCode = 0, 2, 6, 7, 10
)

// Rewrite returns a module that calls the imported function named tick, of type () -> i32, every
// [Interval] units and whenever [Depth] exceeds [DepthLimit]. It returns an error for every
// instruction that it cannot meter. That includes tail calls, which a runtime may implement as
// ordinary calls that the depth would not count.
func Rewrite(wasm []byte, tick string) ([]byte, error) {
	const header = "\x00asm\x01\x00\x00\x00"
	if !bytes.HasPrefix(wasm, []byte(header)) {
		return nil, errors.New("invalid WebAssembly header")
	}
	r, out := &reader{data: wasm[len(header):]}, []byte(header)
	var tickIndex, globals uint64
	var hasTick, hasGlobals, hasExports bool
	for len(r.data) > 0 {
		id, body := r.byte(), r.vector()
		s := &reader{data: body}
		switch id {
		case sectionCustom:
			continue
		case sectionImport:
			for i, n := uint64(0), s.uint(); i < n && s.err == nil; i++ {
				s.vector()
				if string(s.vector()) == tick {
					tickIndex, hasTick = i, true
				}
				if s.byte() != 0 {
					s.fail(errors.New("every import must be a function"))
				}
				s.uint()
			}
		case sectionGlobal:
			globals, hasGlobals = s.uint(), true
			body = slices.Concat(binary.AppendUvarint(nil, globals+4), s.data, bytes.Repeat([]byte{typeI32, 1, opConst, 0, opEnd}, 4))
		case sectionExport:
			count := binary.AppendUvarint(nil, s.uint()+2)
			const kindGlobal = 3
			body = slices.Concat(count, s.data, vector([]byte(Depth)), indexed(kindGlobal, globals+2), vector([]byte(DepthLimit)), indexed(kindGlobal, globals+3))
			hasExports = hasGlobals
		case sectionCode:
			if !hasTick || !hasExports {
				return nil, fmt.Errorf("module must have globals, exports and the import %q", tick)
			}
			p := newProbes(tickIndex, globals)
			n := s.uint()
			body = binary.AppendUvarint(nil, n)
			for ; n > 0 && s.err == nil; n-- {
				f := &reader{data: s.vector()}
				body = append(body, vector(p.instrument(f))...)
				s.fail(f.err)
			}
		}
		r.fail(s.err)
		out = append(append(out, id), vector(body)...)
	}
	if r.err != nil {
		return nil, r.err
	}
	return out, nil
}

// probes holds the instruction sequences that are inserted into every function.
type probes struct{ entry, loop, bulk, beforeCall, afterCall []byte }

func newProbes(tick, firstGlobal uint64) probes {
	fuel := firstGlobal
	length := firstGlobal + 1
	depth := firstGlobal + 2
	limit := firstGlobal + 3
	get := func(global uint64) []byte { return indexed(opGet, global) }
	set := func(global uint64) []byte { return indexed(opSet, global) }
	one := []byte{opConst, 1}
	// spend subtracts cost from the fuel and leaves on the stack whether the fuel is exhausted.
	spend := func(cost []byte) []byte {
		return slices.Concat(get(fuel), cost, []byte{opSub}, set(fuel), get(fuel), []byte{opConst, 0, opLess})
	}
	tickIf := slices.Concat([]byte{opIf, typeVoid}, indexed(opConst, Interval), set(fuel), indexed(opCall, tick), []byte{opDrop, opEnd})
	return probes{
		entry:      slices.Concat(spend(one), get(depth), get(limit), []byte{opGreater, opOr}, tickIf),
		loop:       slices.Concat(spend(one), tickIf),
		bulk:       slices.Concat(set(length), get(length), spend(slices.Concat(get(length), []byte{opConst, 6, opShift})), tickIf),
		beforeCall: slices.Concat(get(depth), one, []byte{opAdd}, set(depth)),
		afterCall:  slices.Concat(get(depth), one, []byte{opSub}, set(depth)),
	}
}

// instrument returns the function body in r with the probes inserted.
func (p probes) instrument(r *reader) []byte {
	start := r.data
	consumed := func() []byte { return start[:len(start)-len(r.data)] }
	for n := r.uint(); n > 0 && r.err == nil; n-- { // local variables
		r.uint()
		r.byte()
	}
	out := slices.Concat(consumed(), p.entry)
	for len(r.data) > 0 {
		start = r.data
		var before, after []byte
		switch op := r.byte(); {
		case op == opLoop:
			r.skipNumbers(1)
			after = p.loop
		case op == opCall, op == opCallIndirect:
			r.skipNumbers(1 + uint64(op-opCall))
			before, after = p.beforeCall, p.afterCall
		case op == 0x02, op == opIf, op == 0x0c, op == 0x0d, op >= 0x20 && op <= 0x26, op >= 0x3f && op <= 0x42, op == 0xd0, op == 0xd2:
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
				before = p.bulk
			default:
				r.fail(fmt.Errorf("unsupported opcode 0xfc %d", sub))
			}
		case op <= 1, op == 0x05, op == opEnd, op == 0x0f, op == opDrop, op == 0x1b, op >= 0x45 && op <= 0xc4, op == 0xd1:
		default:
			r.fail(fmt.Errorf("unsupported opcode %#x", op))
		}
		out = append(append(append(out, before...), consumed()...), after...)
	}
	return out
}

func indexed(op byte, index uint64) []byte { return binary.AppendUvarint([]byte{op}, index) }

func vector(b []byte) []byte { return append(binary.AppendUvarint(nil, uint64(len(b))), b...) }
