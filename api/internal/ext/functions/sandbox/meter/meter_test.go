package meter

import (
	"bytes"
	"slices"
	"testing"
)

// module returns the sections that Rewrite needs, with one function that consists of code.
func module(code ...byte) []byte {
	const head = "\x00asm\x01\x00\x00\x00" + "\x02\x07\x01\x01e\x01t\x00\x00" + "\x06\x01\x00" + "\x07\x01\x00" + "\x0a"
	return slices.Concat([]byte(head), vector(slices.Concat([]byte{1}, vector(slices.Concat([]byte{0}, code, []byte{opEnd})))))
}

func TestRewriteInsertsProbes(t *testing.T) {
	p := newProbes(0, 0)
	for name, c := range map[string]struct{ code, before, after []byte }{
		"loop":          {[]byte{opLoop, typeVoid}, nil, p.loop},
		"call":          {[]byte{opCall, 1}, p.beforeCall, p.afterCall},
		"call_indirect": {[]byte{opCallIndirect, 1, 0}, p.beforeCall, p.afterCall},
		"memory.copy":   {[]byte{0xfc, 10, 0, 0}, p.bulk, nil},
		"memory.fill":   {[]byte{0xfc, 11, 0}, p.bulk, nil},
	} {
		got, err := Rewrite(module(c.code...), "t")
		if err != nil || !bytes.HasSuffix(got, slices.Concat(p.entry, c.before, c.code, c.after, []byte{opEnd})) {
			t.Errorf("%s: got %x, %v", name, got, err)
		}
	}
}

func TestRewriteRejectsWhatItCannotMeter(t *testing.T) {
	for name, code := range map[string][]byte{"return_call": {0x12, 0}, "return_call_indirect": {0x13, 0, 0}, "table.fill": {0xfc, 17, 0}, "SIMD": {0xfd, 0}, "truncated": {0x44}} {
		if _, err := Rewrite(module(code...), "t"); err == nil {
			t.Errorf("%s was accepted", name)
		}
	}
}

func FuzzRewrite(f *testing.F) {
	f.Add(module(opLoop, typeVoid, opCall, 0, opEnd))
	f.Fuzz(func(_ *testing.T, wasm []byte) { _, _ = Rewrite(wasm, "t") })
}
