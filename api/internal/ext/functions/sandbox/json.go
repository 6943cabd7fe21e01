package sandbox

import (
	"encoding/json/jsontext"
	"math"
	"slices"
	"strconv"
	"strings"
)

// This file converts between JSON and the guest's values through the engine's C API, which is
// several times faster than JSON.parse and JSON.stringify in WebAssembly. It handles only plain
// data, runs no guest code, and leaves everything else to "exchange" in js/prelude.js.

const (
	maxPlainDepth       = 32      // maximum nesting of objects and arrays
	maxPlainStringBytes = 1 << 20 // bounds the memory for escapes, which is charged afterward
	maxCachedNames      = 256
	valuesPerCheck      = 256 // number of converted values between calls of [Run.Check]
)

// jsonParser creates guest values from JSON.
type jsonParser struct {
	run     *Run
	decoder *jsontext.Decoder
	buffer  uint64            // address of guest memory that can hold any string of the text
	atoms   map[string]uint64 // keyed by quoted name
	values  int
}

// parseJSON returns a handle to the result of JSON.parse for an object or an array. It returns 0
// for any other text, and for one with deep nesting, unpaired surrogates or infinite numbers.
func (r *Run) parseJSON(text string) uint64 {
	if !strings.HasPrefix(text, "{") && !strings.HasPrefix(text, "[") {
		return 0
	}
	in := r.instance
	decoder := jsontext.NewDecoder(strings.NewReader(text), jsontext.AllowDuplicateNames(true))
	p := jsonParser{run: r, decoder: decoder, buffer: in.allocate(len(text)), atoms: map[string]uint64{}}
	v, ok := p.parse()
	p.freeAtoms()
	in.call("free", p.buffer)
	if !ok || decoder.InputOffset() != int64(len(text)) {
		in.freeValue(v)
		return 0
	}
	return in.newHandle(v)
}

// parse converts the next value. The caller owns the result even if it is incomplete.
func (p *jsonParser) parse() (_ value, ok bool) {
	p.values++
	if p.values%valuesPerCheck == 0 {
		abortOn(p.run.Check())
	}
	kind := p.decoder.PeekKind()
	if kind == '{' || kind == '[' {
		return p.parseContainer(kind == '[')
	}
	text, err := p.decoder.ReadValue()
	if err != nil {
		return 0, false
	}
	switch kind {
	case '"':
		return p.newString(text), true
	case 't':
		return tagged(tagBool, 1), true
	case 'f':
		return tagged(tagBool, 0), true
	case 'n':
		return tagged(tagNull, 0), true
	default:
		f, err := strconv.ParseFloat(string(text), 64)
		return numberValue(f), err == nil
	}
}

func (p *jsonParser) parseContainer(isArray bool) (container value, ok bool) {
	if p.decoder.StackDepth() == maxPlainDepth {
		return 0, false
	}
	if _, err := p.decoder.ReadToken(); err != nil {
		return 0, false
	}
	in := p.run.instance
	create := "JS_NewObject"
	define := "JS_DefinePropertyValue"
	end := jsontext.Kind('}')
	if isArray {
		create = "JS_NewArray"
		define = "JS_DefinePropertyValueUint32"
		end = ']'
	}
	container = in.callForValue(create, in.handles.context)
	var nameBuffer [64]byte
	for i := uint64(0); p.decoder.PeekKind() != end; i++ {
		var name []byte
		if !isArray {
			quoted, err := p.decoder.ReadValue()
			if err != nil {
				return container, false
			}
			name = append(nameBuffer[:0], quoted...) // The next read invalidates quoted.
		}
		member, ok := p.parse()
		if !ok {
			in.freeValue(member)
			return container, false
		}
		key := i
		if !isArray {
			key = p.atom(name)
		}
		in.callForStatus(define, in.handles.context, uint64(container), key, uint64(member), flagsOfData)
	}
	_, err := p.decoder.ReadToken()
	return container, err == nil
}

// newString converts a string that the decoder has validated.
func (p *jsonParser) newString(quoted []byte) value {
	in := p.run.instance
	buffer := in.slice(p.buffer, uint64(len(quoted)))
	text, _ := jsontext.AppendUnquote(buffer[:0], quoted) // Unquoting never lengthens a string.
	return in.callForValue("JS_NewStringLen", in.handles.context, p.buffer, uint64(len(text)))
}

// atom returns the engine's key for a quoted name. It is valid until the next call.
func (p *jsonParser) atom(quoted []byte) uint64 {
	if atom, ok := p.atoms[string(quoted)]; ok {
		return atom
	}
	if len(p.atoms) == maxCachedNames {
		p.freeAtoms()
	}
	in := p.run.instance
	name := p.newString(quoted)
	atom := allocated(in.call("JS_ValueToAtom", in.handles.context, uint64(name)))
	in.freeValue(name)
	p.atoms[string(quoted)] = atom
	return atom
}

func (p *jsonParser) freeAtoms() {
	in := p.run.instance
	for _, atom := range p.atoms {
		in.call("JS_FreeAtom", in.handles.context, atom)
	}
	clear(p.atoms)
}

// jsonEncoder encodes guest values as JSON.
type jsonEncoder struct {
	run                             *Run
	op                              string // operation that receives the text
	objectPrototype, arrayPrototype value

	text      []byte
	ancestors []value           // containers that enclose the current value
	names     map[uint64][]byte // quoted names, keyed by atom
	values    int
}

// encode returns the result of JSON.stringify, after charging the memory that the operation needs
// for it. It reports false unless v consists of only null, booleans, finite numbers, well-formed
// strings, and plain objects and arrays. Those have the encoder's prototypes and only enumerable
// data properties, and arrays have no holes. Only a property of an object may be undefined.
func (e *jsonEncoder) encode(v value) (_ string, ok bool) {
	e.names = map[uint64][]byte{}
	if !e.appendValue(v) || !e.charge(0) {
		return "", false
	}
	return string(e.text), true
}

// charge charges the text and n more bytes. It reports false if they exceed the limit.
func (e *jsonEncoder) charge(n int) bool {
	size := len(e.text) + n
	if size > MaxPayloadBytes {
		return false
	}
	e.run.memory.scratch = scratchBytes(e.op, size)
	abortOn(e.run.Check())
	return true
}

func (e *jsonEncoder) appendValue(v value) bool {
	switch v.tag() {
	case tagString, tagRope:
		in := e.run.instance
		return e.appendString(in.call("JS_ToCStringLen2", in.handles.context, in.handles.scratch+scratchLength, uint64(v), 0))
	case tagObject:
		return e.appendContainer(v)
	case tagInt:
		e.text = strconv.AppendInt(e.text, int64(int32(v)), 10)
	case tagBool:
		e.text = strconv.AppendBool(e.text, uint32(v) != 0)
	case tagNull:
		e.text = append(e.text, "null"...)
	case tagFloat:
		f := v.float()
		if math.IsNaN(f) || math.IsInf(f, 0) {
			return false
		}
		if f == 0 {
			f = 0 // JavaScript omits the sign.
		}
		e.text = jsontext.AppendFloat(e.text, f, 64)
	default:
		return false
	}
	return true
}

// appendString quotes and frees a C string whose length is at scratchLength.
func (e *jsonEncoder) appendString(address uint64) bool {
	in := e.run.instance
	text := in.slice(allocated(address), in.uint32At(in.handles.scratch+scratchLength))
	ok := len(text) <= maxPlainStringBytes && e.reserve(len(text))
	if ok {
		var err error
		e.text, err = jsontext.AppendQuote(e.text, text)
		ok = err == nil // The engine encodes an unpaired surrogate as invalid UTF-8.
	}
	in.call("JS_FreeCString", in.handles.context, address)
	return ok
}

// reserve makes room for n more bytes. It reports false if they exceed the limit.
func (e *jsonEncoder) reserve(n int) bool {
	const minGrowth = 1 << 10
	if n <= cap(e.text)-len(e.text) {
		return true
	}
	if !e.charge(n) {
		return false
	}
	e.text = slices.Grow(e.text, max(n, len(e.text), minGrowth))
	return true
}

func (e *jsonEncoder) appendContainer(v value) bool {
	const entryBytes, atomOffset = 8, 4 // layout of a JSPropertyEnum
	in := e.run.instance
	class := in.call("JS_GetClassID", uint64(v))
	if !e.isPlain(v, class) {
		return false
	}
	scratch := in.handles.scratch
	in.callForStatus("JS_GetOwnPropertyNames", in.handles.context, scratch+scratchAddress, scratch+scratchLength, uint64(v), listStringKeys)
	list, count := in.uint32At(scratch+scratchAddress), in.uint32At(scratch+scratchLength)
	brackets := "{}"
	if class == classArray {
		brackets = "[]"
	}
	e.text = append(e.text, brackets[0])
	e.ancestors = append(e.ancestors, v)
	start, ok := len(e.text), true
	for i := uint64(0); i < count && ok; i++ {
		atom := in.uint32At(list + i*entryBytes + atomOffset)
		member, flags := e.property(v, atom)
		e.values++
		switch {
		case e.values%valuesPerCheck == 0 && !e.charge(0):
			ok = false
		case class == classArray && i == count-1:
			// The length follows the elements and precedes any other property.
			ok = flags&flagEnumerable == 0 && member == tagged(tagInt, uint32(i))
		case flags&(flagEnumerable|flagAccessor) != flagEnumerable:
			ok = false
		case class == classObject && member.tag() == tagUndefined:
		default:
			if len(e.text) > start {
				e.text = append(e.text, ',')
			}
			ok = (class == classArray || e.appendName(atom)) && e.appendValue(member)
		}
		in.freeValue(member)
	}
	in.call("JS_FreePropertyEnum", in.handles.context, list, count)
	e.ancestors = e.ancestors[:len(e.ancestors)-1]
	e.text = append(e.text, brackets[1])
	return ok
}

// isPlain reports whether an object has the class and the prototype of a literal, and is neither
// circular nor nested too deeply. An own toJSON method needs no check, because it is a function.
func (e *jsonEncoder) isPlain(v value, class uint64) bool {
	isLiteral := class == classObject || class == classArray
	if !isLiteral || len(e.ancestors) == maxPlainDepth || slices.Contains(e.ancestors, v) {
		return false
	}
	in := e.run.instance
	prototype := in.callForValue("JS_GetPrototype", in.handles.context, uint64(v))
	in.freeValue(prototype)
	if class == classArray {
		return prototype == e.arrayPrototype
	}
	return prototype == e.objectPrototype
}

// property returns the value of an own property, which the caller owns, without calling a getter.
func (e *jsonEncoder) property(object value, atom uint64) (_ value, flags uint64) {
	const valueOffset, getterOffset, setterOffset = 8, 16, 24 // layout of a JSPropertyDescriptor
	in := e.run.instance
	descriptor := in.handles.scratch + scratchDescriptor
	in.callForStatus("JS_GetOwnProperty", in.handles.context, descriptor, uint64(object), atom)
	in.freeValue(in.valueAt(descriptor + getterOffset))
	in.freeValue(in.valueAt(descriptor + setterOffset))
	return in.valueAt(descriptor + valueOffset), in.uint32At(descriptor)
}

// appendName appends a quoted name and a colon.
func (e *jsonEncoder) appendName(atom uint64) bool {
	if name, ok := e.names[atom]; ok {
		ok = e.reserve(len(name))
		if ok {
			e.text = append(e.text, name...)
		}
		return ok
	}
	in, start := e.run.instance, len(e.text)
	if !e.appendString(in.call("JS_AtomToCStringLen", in.handles.context, in.handles.scratch+scratchLength, atom)) {
		return false
	}
	e.text = append(e.text, ':')
	if len(e.names) < maxCachedNames {
		e.names[atom] = e.text[start:]
	}
	return true
}
