package meter

import (
	"bytes"
	"slices"
	"testing"
)

// module returns the sections that Rewrite needs, with one function that consists of code. The
// import has the index 0, and the function has the index 1.
func module(code ...byte) []byte {
	const head = "\x00asm\x01\x00\x00\x00" + "\x02\x07\x01\x01e\x01t\x00\x00" + "\x06\x01\x00" + "\x07\x01\x00" + "\x0a"
	return slices.Concat([]byte(head), vector(codeSection(code)))
}

func codeSection(functions ...[]byte) []byte {
	section := []byte{byte(len(functions))}
	for _, code := range functions {
		section = append(section, vector(slices.Concat([]byte{0}, code, []byte{opEnd}))...)
	}
	return section
}

func TestChecksBoundRecursionAndWork(t *testing.T) {
	calls := func(callee byte, n int) []byte { return bytes.Repeat([]byte{opCall, callee}, n) }
	for name, c := range map[string]struct {
		functions [][]byte
		want      []bool
	}{
		"small":      {[][]byte{calls(2, 3), calls(0, 1)}, []bool{false, false}},
		"cycle":      {[][]byte{calls(2, 1), calls(3, 1), calls(2, 1)}, []bool{false, true, false}},
		"two cycles": {[][]byte{calls(2, 1), {opCall, 1, opCall, 3}, calls(2, 1)}, []bool{true, true, false}},
		"indirect":   {[][]byte{calls(2, 1), {opCallIndirect, 0, 0}}, []bool{false, true}},
		"fan-out":    {[][]byte{calls(2, 6), calls(3, 6), calls(4, 6), nil}, []bool{false, true, false, false}},
	} {
		var got []bool
		for _, f := range readCallGraph(&reader{data: codeSection(c.functions...)}, 1).functions {
			got = append(got, f.isChecked)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestRewriteInsertsProbes(t *testing.T) {
	p := newProbes(0, 0)
	for name, c := range map[string]struct{ code, before, after []byte }{
		"loop":          {[]byte{opLoop, typeVoid}, nil, p.loop},
		"call":          {[]byte{opCall, 1}, slices.Concat(p.check, p.beforeCall), p.afterCall},
		"call_indirect": {[]byte{opCallIndirect, 1, 0}, slices.Concat(p.check, p.beforeCall), p.afterCall},
		"memory.copy":   {[]byte{0xfc, 10, 0, 0}, p.bulk, nil},
		"memory.fill":   {[]byte{0xfc, 11, 0}, p.bulk, nil},
	} {
		got, err := Rewrite(module(c.code...), "t")
		if err != nil || !bytes.HasSuffix(got, slices.Concat([]byte{0}, c.before, c.code, c.after, []byte{opEnd})) {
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
