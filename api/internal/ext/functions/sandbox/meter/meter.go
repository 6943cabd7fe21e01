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

// Interval is the number of units between two ticks. A loop iteration, a call of a checked function
// and 64 bytes of a bulk memory operation each cost one unit. Small functions that cannot recurse
// are not checked; see [callGraph].
const Interval = 16384

// Names of the mutable i32 globals that the rewritten module exports.
const (
	Depth      = "meter_depth"       // number of calls in progress
	DepthLimit = "meter_depth_limit" // set by the host; a deeper checked call causes a tick
)

const (
	opLoop, opIf, opEnd, opCall, opCallIndirect, opDrop = 0x03, 0x04, 0x0b, 0x10, 0x11, 0x1a
	opGet, opSet, opConst                               = 0x23, 0x24, 0x41
	opLess, opGreater, opAdd, opSub, opOr, opShift      = 0x48, 0x4a, 0x6a, 0x6b, 0x72, 0x76
	typeVoid, typeI32                                   = 0x40, 0x7f

	sectionCustom, sectionImport, sectionGlobal, sectionExport, sectionCode = 0, 2, 6, 7, 10
)

// Rewrite returns a module that calls the imported function named tick, of type () -> i32, every
// [Interval] units and before [Depth] exceeds [DepthLimit] by more than [maxUncheckedCalls]. It
// returns an error for every instruction that it cannot meter. That includes tail calls, which a
// runtime may implement as ordinary calls that the depth would not count.
func Rewrite(wasm []byte, tick string) ([]byte, error) {
	const header = "\x00asm\x01\x00\x00\x00"
	if !bytes.HasPrefix(wasm, []byte(header)) {
		return nil, errors.New("invalid WebAssembly header")
	}
	r, out := &reader{data: wasm[len(header):]}, []byte(header)
	var tickIndex, imports, globals uint64
	var hasTick, hasGlobals, hasExports bool
	for len(r.data) > 0 {
		id, body := r.byte(), r.vector()
		s := &reader{data: body}
		switch id {
		case sectionCustom:
			continue
		case sectionImport:
			imports = s.uint()
			for i := uint64(0); i < imports && s.err == nil; i++ {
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
			graph := readCallGraph(s, imports)
			body = binary.AppendUvarint(nil, uint64(len(graph.functions)))
			for i := range graph.functions {
				body = append(body, vector(p.instrument(&graph.functions[i]))...)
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

// probes holds the instruction sequences that are inserted into functions.
type probes struct{ check, loop, bulk, beforeCall, afterCall []byte }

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
		check:      slices.Concat(spend(one), get(depth), get(limit), []byte{opGreater, opOr}, tickIf),
		loop:       slices.Concat(spend(one), tickIf),
		bulk:       slices.Concat(set(length), get(length), spend(slices.Concat(get(length), []byte{opConst, 6, opShift})), tickIf),
		beforeCall: slices.Concat(get(depth), one, []byte{opAdd}, set(depth)),
		afterCall:  slices.Concat(get(depth), one, []byte{opSub}, set(depth)),
	}
}

// instrument returns the body of f with the probes inserted.
func (p probes) instrument(f *function) []byte {
	out := slices.Clone(f.locals)
	if f.isChecked {
		out = append(out, p.check...)
	}
	for r := (&reader{data: f.code}); len(r.data) > 0; {
		in := r.instruction()
		var before, after []byte
		switch {
		case in.op == opLoop:
			after = p.loop
		case in.op == opCall, in.op == opCallIndirect:
			before, after = p.beforeCall, p.afterCall
		case in.isBulk:
			before = p.bulk
		}
		out = append(append(append(out, before...), in.code...), after...)
	}
	return out
}

func indexed(op byte, index uint64) []byte { return binary.AppendUvarint([]byte{op}, index) }

func vector(b []byte) []byte { return append(binary.AppendUvarint(nil, uint64(len(b))), b...) }
