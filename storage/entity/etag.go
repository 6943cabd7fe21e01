package entity

import (
	"strconv"
	"strings"
)

// ETag is the version of an entity that clients compare. Every change of the entity gives
// another one. It has the time as well: after a backup was restored, revisions count again from
// an older number. The zero value is the version of no entity.
type ETag struct {
	Rev      Seq
	Modified int64 // ms since the epoch
}

// ETag returns the version of the entity.
func (e *Entity) ETag() ETag { return ETag{Rev: e.Rev, Modified: e.Modified} }

// Append appends the text that clients see: both numbers in base 36, as in h.mxtl041b.
func (t ETag) Append(dst []byte) []byte {
	dst = append(appendBase36(dst, uint64(t.Rev)), '.')
	if t.Modified < 0 {
		return strconv.AppendInt(dst, t.Modified, 36)
	}
	return appendBase36(dst, uint64(t.Modified))
}

// appendBase36 is strconv.AppendUint with a base that the compiler knows, which saves a division for each digit.
func appendBase36(dst []byte, n uint64) []byte {
	const digits = "0123456789abcdefghijklmnopqrstuvwxyz"
	var text [13]byte
	for i := len(text) - 1; ; i-- {
		if text[i], n = digits[n%36], n/36; n == 0 {
			return append(dst, text[i:]...)
		}
	}
}

// String returns the text that Append appends.
func (t ETag) String() string { return string(t.Append(nil)) }

// ParseETag reads what Append wrote, in any case. It returns false for any other text, which is
// the version of no entity.
func ParseETag(text string) (t ETag, ok bool) {
	rev, modified, ok := strings.Cut(text, ".")
	if !ok {
		return ETag{}, false
	}
	r, err := strconv.ParseUint(rev, 36, 64)
	if err == nil {
		t.Rev = Seq(r)
		t.Modified, err = strconv.ParseInt(modified, 36, 64)
	}
	if err != nil || !strings.EqualFold(t.String(), text) {
		return ETag{}, false
	}
	return t, true
}
