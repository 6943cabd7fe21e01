package sandbox

import (
	"encoding/binary"
	"math"
)

// value is a JSValue of quickjs.h, as 32-bit targets represent it: the upper half is a tag, unless
// the value is a float64 from which floatOffset has been subtracted.
type value uint64

const (
	tagFirst     = -9 // lowest tag; values with a negative tag are reference counted
	tagString    = -7
	tagRope      = -6 // a string that consists of two others
	tagObject    = -1
	tagInt       = 0
	tagBool      = 1
	tagNull      = 2
	tagUndefined = 3
	tagException = 6
	tagFloat     = 8

	floatOffset = (0x7ff80000 - tagFirst + 1) << 32
)

// Other constants of the engine's C API.
const (
	classObject, classArray = 1, 2

	flagEnumerable = 1 << 2
	flagAccessor   = 1 << 4
	flagsOfData    = 7 // configurable, writable and enumerable
	listStringKeys = 1
)

// Offsets in [handles.scratch], which starts with the arguments of the prelude's function.
const (
	scratchLength     = 16
	scratchAddress    = 20
	scratchDescriptor = 32 // a JSPropertyDescriptor
	scratchSize       = 64
)

func tagged(tag int32, payload uint32) value { return value(tag)<<32 | value(payload) }

// numberValue returns the value of a finite number.
func numberValue(f float64) value {
	bits := math.Float64bits(f)
	if i := int32(f); math.Float64bits(float64(i)) == bits {
		return tagged(tagInt, uint32(i))
	}
	return value(bits - floatOffset)
}

func (v value) tag() int32 {
	tag := int32(v >> 32)
	if tag < tagFirst || tag > tagFloat {
		return tagFloat
	}
	return tag
}

// float returns the number in a value whose tag is tagFloat.
func (v value) float() float64 { return math.Float64frombits(uint64(v) + floatOffset) }

func (in *instance) uint32At(address uint64) uint64 {
	return uint64(binary.LittleEndian.Uint32(in.slice(address, 4)))
}

// valueAt returns the value at an address, such as a handle.
func (in *instance) valueAt(address uint64) value {
	return value(binary.LittleEndian.Uint64(in.slice(address, 8)))
}

// newHandle moves a value to a handle, which the caller owns.
func (in *instance) newHandle(v value) uint64 {
	handle := allocated(in.call("qjs_new_number", 0))
	binary.LittleEndian.PutUint64(in.slice(handle, 8), uint64(v))
	return handle
}

// callForValue calls an export that returns a value, which the caller owns. The export must throw
// only if it runs out of memory.
func (in *instance) callForValue(name string, args ...uint64) value {
	v := value(in.call64(name, args...))
	if v.tag() == tagException {
		abortOn(ErrMemory)
	}
	return v
}

// callForStatus calls an export that returns a negative number if it runs out of memory.
func (in *instance) callForStatus(name string, args ...uint64) {
	if int32(in.call(name, args...)) < 0 {
		abortOn(ErrMemory)
	}
}

// allocated returns an address or an atom. It aborts the run if the allocation has failed.
func allocated(result uint64) uint64 {
	if result == 0 {
		abortOn(ErrMemory)
	}
	return result
}

func (in *instance) freeValue(v value) {
	if v.tag() < 0 {
		in.call("JS_FreeValue", in.handles.context, uint64(v))
	}
}
