package keys

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"math"
	"strings"
	"unicode/utf8"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/storage/entity"
)

// Type prefixes of encoded values. They determine the sort order of values of different types.
const (
	ClassNumber  byte = 0x20
	ClassString  byte = 0x30
	ClassBool    byte = 0x40
	ClassMissing byte = 0x50
)

// MaxValue is the number of leading bytes of a string that affect sorting. Strings that differ only
// in later bytes compare as equal. Single-property indexes, composite indexes, in-memory sorts and
// cursors all use this limit, so that they order entities identically.
const MaxValue = 128

// MaxWord is the maximum number of bytes of a word that are stored in the word index.
const MaxWord = 64

// maxString is the maximum number of bytes of a case-folded string in a unique key. Longer strings
// are truncated at a rune boundary and marked as truncated.
const maxString = 256

const (
	endMark       = 0x01 // second byte of the terminator of a complete string (00 01)
	truncatedMark = 0x02 // second byte of the terminator of a truncated string (00 02); in unique keys, a hash follows
	escaped       = 0xff // second byte of an escaped zero byte within a string (00 ff)
)

// AppendValue appends the order-preserving encoding of v. If v is a string, it must already be
// case-folded. No encoding is a prefix of another, and encodings sort by class and then by value.
// The first byte is the class:
//
//   - 0x20 (number): the float64 bits, with the sign bit flipped, or all bits flipped if negative.
//     For magnitudes of 2^53 or more, 2 more bytes hold 0x8000 + [entity.Number.Rest].
//   - 0x30 (string): the bytes with 00 escaped as 00 ff, terminated by 00 01, or by 00 02 if
//     truncated at MaxValue bytes.
//   - 0x40 (boolean): 0 or 1.
//   - 0x50 (missing): no further bytes.
func AppendValue(dst []byte, v *entity.Value) []byte {
	switch v.Class {
	case entity.NumberClass:
		return AppendNumber(dst, v.Number)
	case entity.StringClass:
		return appendTruncated(append(dst, ClassString), v.String, MaxValue)
	case entity.BoolClass:
		if v.Bool {
			return append(dst, ClassBool, 1)
		}
		return append(dst, ClassBool, 0)
	}
	return append(dst, ClassMissing)
}

// AppendDescending is like [AppendValue] but reverses the sort order among values of the same type.
// The relative order of the types is unchanged.
func AppendDescending(dst []byte, v *entity.Value) []byte {
	at := len(dst)
	dst = AppendValue(dst, v)
	for i := at + 1; i < len(dst); i++ {
		dst[i] = ^dst[i]
	}
	return dst
}

// AppendNumber appends the order-preserving encoding of n.
func AppendNumber(dst []byte, n entity.Number) []byte {
	bits := math.Float64bits(n.Float)
	if bits>>63 != 0 {
		bits = ^bits
	} else {
		bits |= 1 << 63
	}
	dst = binary.BigEndian.AppendUint64(append(dst, ClassNumber), bits)
	if math.Abs(n.Float) >= 1<<53 {
		dst = binary.BigEndian.AppendUint16(dst, uint16(n.Rest)^0x8000)
	}
	return dst
}

// AppendWord appends the order-preserving encoding of word, truncated to [MaxWord] bytes.
func AppendWord(dst []byte, word string) []byte { return appendTruncated(dst, word, MaxWord) }

// AppendPrefix appends the key prefix that matches every encoded string starting with s. It uses at
// most the first [MaxValue] bytes of s.
func AppendPrefix(dst []byte, s string) []byte {
	return appendEscaped(append(dst, ClassString), s, MaxValue)
}

// AppendWordPrefix is like [AppendPrefix] but for the encoding used by [AppendWord].
func AppendWordPrefix(dst []byte, s string) []byte { return appendEscaped(dst, s, MaxWord) }

// appendEscaped appends at most limit bytes of s, with zero bytes escaped.
func appendEscaped(dst []byte, s string, limit int) []byte {
	for i, remaining := 0, limit; i < len(s); i++ {
		size := 1
		if s[i] == 0 {
			size = 2
		}
		remaining -= size
		if remaining < 0 {
			break
		}
		dst = append(dst, s[i])
		if s[i] == 0 {
			dst = append(dst, escaped)
		}
	}
	return dst
}

func appendTruncated(dst []byte, s string, limit int) []byte {
	dst = appendEscaped(dst, s, limit)
	if len(s)+strings.Count(s, "\x00") > limit {
		return append(dst, 0, truncatedMark)
	}
	return append(dst, 0, endMark)
}

// ValueEnd returns the length of the encoded value at the start of b, or -1 if it is malformed.
// descending must be true if the value was encoded by [AppendDescending].
func ValueEnd(b []byte, descending bool) int {
	var flip byte
	if descending {
		flip = 0xff
	}
	size := -1
	switch {
	case len(b) == 0:
	case b[0] == ClassNumber && len(b) >= 9:
		size = 9
		bits := binary.BigEndian.Uint64(b[1:])
		if descending {
			bits = ^bits
		}
		if bits>>63 == 0 {
			bits = ^bits
		}
		if math.Float64frombits(bits&^(1<<63)) >= 1<<53 {
			size = 11
		}
	case b[0] == ClassString:
		size = stringFormEnd(b, flip)
	case b[0] == ClassBool:
		size = 2
	case b[0] == ClassMissing:
		size = 1
	}
	if size > len(b) {
		return -1
	}
	return size
}

func stringFormEnd(b []byte, flip byte) int {
	for i := 1; i+1 < len(b); i++ {
		if b[i]^flip != 0 {
			continue
		}
		i++
		if b[i]^flip != escaped {
			return i + 1
		}
	}
	return -1
}

// DecodeNumber decodes a value of [ClassNumber], whose length must be the result of [ValueEnd].
// descending must be true if the value was encoded by [AppendDescending].
func DecodeNumber(form []byte, descending bool) entity.Number {
	var flip uint64
	if descending {
		flip = math.MaxUint64
	}
	bits := binary.BigEndian.Uint64(form[1:]) ^ flip
	if bits>>63 != 0 {
		bits &^= 1 << 63
	} else {
		bits = ^bits
	}
	n := entity.Number{Float: math.Float64frombits(bits)}
	if len(form) == 11 {
		n.Rest = int16(binary.BigEndian.Uint16(form[9:]) ^ uint16(flip) ^ 0x8000)
	}
	return n
}

// DecodeValue decodes a value written by [AppendValue] and reports whether its string was
// truncated. ok is false if the encoding is malformed. Decoding a string allocates.
func DecodeValue(form []byte) (v entity.Value, truncated, ok bool) {
	if end := ValueEnd(form, false); end < 0 || end != len(form) {
		return v, false, false
	}
	switch form[0] {
	case ClassNumber:
		return entity.Value{Class: entity.NumberClass, Number: DecodeNumber(form, false)}, false, true
	case ClassString:
		head := form[1 : len(form)-2]
		v = entity.Value{Class: entity.StringClass, String: string(bytes.ReplaceAll(head, []byte{0, escaped}, []byte{0}))}
		return v, form[len(form)-1] == truncatedMark, true
	case ClassBool:
		return entity.Value{Class: entity.BoolClass, Bool: form[1] == 1}, false, true
	}
	return entity.Value{Class: entity.MissingClass}, false, true
}

// AppendUniqueString appends the encoding of s for a unique index key: the class byte and the
// case-folded string, with 00 escaped as 00 ff and terminated by 00 01. A string longer than 256
// bytes is truncated, terminated by 00 02 and followed by the SHA-256 hash of the whole folded
// string. Two strings have the same encoding if and only if they are equal after trimming white
// space and folding case.
func AppendUniqueString(dst []byte, s string) []byte {
	folded := casefold.String(strings.TrimSpace(s))
	dst = append(dst, ClassString)
	head := folded
	truncated := len(folded) > maxString
	if truncated {
		n := maxString
		for n > maxString-utf8.UTFMax && !utf8.RuneStart(folded[n]) {
			n--
		}
		head = folded[:n]
	}
	for i := 0; i < len(head); i++ {
		dst = append(dst, head[i])
		if head[i] == 0 {
			dst = append(dst, escaped)
		}
	}
	if !truncated {
		return append(dst, 0, endMark)
	}
	sum := sha256.Sum256([]byte(folded))
	return append(append(dst, 0, truncatedMark), sum[:]...)
}
