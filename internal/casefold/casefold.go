// Package casefold compares and normalizes names regardless of case. Folded names are stored in
// keys, so the package uses its own table instead of the Unicode version of the Go toolchain.
package casefold

import (
	"slices"
	"sort"
	"unicode/utf8"
)

// foldRange describes a run of uppercase runes: first, first+stride, and so on up to last. Adding
// delta to one of them yields its lowercase form.
type foldRange struct{ first, last, stride, delta rune }

// String returns s with every rune replaced by its simple lowercase mapping, using a table pinned
// to one Unicode version. It returns s itself if nothing changes. Invalid UTF-8 bytes are left
// unchanged.
func String(s string) string {
	for i := 0; i < len(s); i++ {
		if c := s[i]; c >= utf8.RuneSelf || (c >= 'A' && c <= 'Z') {
			return string(Append(make([]byte, 0, len(s)+4), s))
		}
	}
	return s
}

// Equal reports whether a and b are equal after [String], which means that they name the same
// property. Always use it to compare property names. Other case-insensitive comparisons differ for
// some letters (ſ, İ and the Kelvin sign), which could let a client bypass a check on a name.
func Equal(a, b string) bool {
	for i := 0; i < len(a) && i < len(b); i++ {
		c, d := a[i], b[i]
		if c >= utf8.RuneSelf || d >= utf8.RuneSelf {
			return String(a[i:]) == String(b[i:])
		}
		if c != d && lower(c) != lower(d) {
			return false
		}
	}
	return len(a) == len(b)
}

// Contains reports whether any of the given words equals s according to [Equal].
func Contains(words []string, s string) bool {
	return slices.ContainsFunc(words, func(w string) bool { return Equal(w, s) })
}

// Host returns a host name with only its ASCII letters in lowercase (RFC 4343). Use it to compare a
// host with an allowlist. [String] and strings.ToLower map U+0130 to "i", although a name with that
// letter belongs to another domain.
func Host(name string) string {
	b := []byte(name)
	for i, c := range b {
		b[i] = lower(c)
	}
	return string(b)
}

func lower(c byte) byte {
	if c >= 'A' && c <= 'Z' {
		c += 'a' - 'A'
	}
	return c
}

// Append appends the case-folded form of s to dst; see [String].
func Append(dst []byte, s string) []byte {
	for i := 0; i < len(s); {
		c := s[i]
		if c < utf8.RuneSelf {
			if c >= 'A' && c <= 'Z' {
				c += 'a' - 'A'
			}
			dst = append(dst, c)
			i++
			continue
		}
		if c >= 0xc2 && c <= 0xdf && i+1 < len(s) && !utf8.RuneStart(s[i+1]) { // a valid two-byte rune
			r := twoByteFolds[rune(c&0x1f)<<6|rune(s[i+1]&0x3f)]
			if r >= utf8.RuneSelf && r < twoByteLimit {
				dst = append(dst, 0xc0|byte(r>>6), 0x80|byte(r&0x3f)) // faster than utf8.AppendRune
			} else {
				dst = utf8.AppendRune(dst, r)
			}
			i += 2
			continue
		}
		r, n := utf8.DecodeRuneInString(s[i:])
		if r == utf8.RuneError && n == 1 {
			dst = append(dst, c)
		} else {
			dst = utf8.AppendRune(dst, foldRune(r))
		}
		i += n
	}
	return dst
}

// twoByteLimit is the first rune that UTF-8 encodes in more than two bytes.
const twoByteLimit = 0x800

// twoByteFolds holds the results of foldRune for the runes below twoByteLimit, so that Latin, Greek
// and Cyrillic text needs no binary search.
var twoByteFolds = func() (folds [twoByteLimit]rune) {
	for r := range rune(twoByteLimit) {
		folds[r] = foldRune(r)
	}
	return folds
}()

func foldRune(r rune) rune {
	i := sort.Search(len(foldTable), func(i int) bool { return foldTable[i].last >= r })
	if i < len(foldTable) {
		if f := &foldTable[i]; r >= f.first && (r-f.first)%f.stride == 0 {
			return r + f.delta
		}
	}
	return r
}
