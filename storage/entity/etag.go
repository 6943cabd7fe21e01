package entity

import (
	"strconv"
	"strings"
)

// ETag is the version of an entity that clients use in conditional requests. It changes whenever
// the entity changes. It includes the modification time because revision numbers can repeat after a
// backup is restored. The zero value matches no entity.
type ETag struct {
	Rev      Seq
	Modified int64 // modification time, in Unix milliseconds
}

// ETag returns the current version of the entity.
func (e *Entity) ETag() ETag { return ETag{Rev: e.Rev, Modified: e.Modified} }

// Append appends the string form of the ETag to dst: both numbers in base 36, separated by a dot,
// as in "h.mxtl041b".
func (t ETag) Append(dst []byte) []byte {
	dst = append(appendBase36(dst, uint64(t.Rev)), '.')
	if t.Modified < 0 {
		return strconv.AppendInt(dst, t.Modified, 36)
	}
	return appendBase36(dst, uint64(t.Modified))
}

// appendBase36 is like strconv.AppendUint with base 36. The constant base lets the compiler avoid a
// division for each digit.
func appendBase36(dst []byte, n uint64) []byte {
	const digits = "0123456789abcdefghijklmnopqrstuvwxyz"
	var text [13]byte
	for i := len(text) - 1; ; i-- {
		text[i], n = digits[n%36], n/36
		if n == 0 {
			return append(dst, text[i:]...)
		}
	}
}

// String returns the string form of the ETag; see [ETag.Append].
func (t ETag) String() string { return string(t.Append(nil)) }

// ParseETag parses a string written by [ETag.Append], ignoring case. For any other string, it
// returns the zero ETag and false.
func ParseETag(text string) (t ETag, ok bool) {
	rev, modified, ok := strings.Cut(text, ".")
	if !ok {
		return ETag{}, false
	}
	r, err := strconv.ParseUint(rev, 36, 64)
	if err != nil {
		return ETag{}, false
	}
	t.Rev = Seq(r)
	t.Modified, err = strconv.ParseInt(modified, 36, 64)
	if err != nil {
		return ETag{}, false
	}
	if !strings.EqualFold(t.String(), text) {
		return ETag{}, false // A number has a redundant sign or leading zeros.
	}
	return t, true
}
