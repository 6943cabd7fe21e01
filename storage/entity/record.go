package entity

import (
	"encoding/binary"

	"github.com/trellisdb/trellis/internal/fault"
)

// recordVersion is the format version stored in the first byte of every entity record.
const recordVersion = 2

const (
	flagHasOut = 1 << iota
	flagHasIn
	flagHasBlob
)

// AppendRecord appends the encoding of e to dst. The layout is:
//
//	version, flags               1 byte each
//	ID                           16 bytes
//	Blob                         16 bytes, omitted if zero
//	Created, Modified - Created  varints
//	Seq, Rev - Seq, Generation   uvarints
//	JSON                         prefixed by its length (uvarint)
//
// Rev - Seq is never negative, because both numbers come from the same counter.
//
// Queries decode a record for every entity that they scan, so the encoding is implemented by hand,
// which is twice as fast as using a [record.Codec].
func AppendRecord(dst []byte, e *Entity) []byte {
	var flags byte
	if e.HasOut {
		flags |= flagHasOut
	}
	if e.HasIn {
		flags |= flagHasIn
	}
	if !e.Blob.IsZero() {
		flags |= flagHasBlob
	}
	dst = append(dst, recordVersion, flags)
	dst = append(dst, e.ID[:]...)
	if flags&flagHasBlob != 0 {
		dst = append(dst, e.Blob[:]...)
	}
	dst = binary.AppendVarint(dst, e.Created)
	dst = binary.AppendVarint(dst, e.Modified-e.Created)
	dst = binary.AppendUvarint(dst, uint64(e.Seq))
	dst = binary.AppendUvarint(dst, uint64(e.Rev-e.Seq))
	dst = binary.AppendUvarint(dst, uint64(e.Generation))
	dst = binary.AppendUvarint(dst, uint64(len(e.JSON)))
	return append(dst, e.JSON...)
}

// DecodeRecord decodes a record written by [AppendRecord]. It returns a Corrupt error if b is
// malformed. The entity's JSON aliases b.
func DecodeRecord(b []byte) (Entity, error) {
	var e Entity
	if len(b) < 18 || b[0] != recordVersion || b[1]&^(flagHasOut|flagHasIn|flagHasBlob) != 0 {
		return Entity{}, fault.New(fault.Corrupt, "entity record has an invalid header")
	}
	e.HasOut = b[1]&flagHasOut != 0
	e.HasIn = b[1]&flagHasIn != 0
	copy(e.ID[:], b[2:18])
	hasBlob, b := b[1]&flagHasBlob != 0, b[18:]
	if hasBlob {
		if len(b) < 16 {
			return Entity{}, fault.New(fault.Corrupt, "entity record %s has an invalid header", e.ID)
		}
		copy(e.Blob[:], b)
		b = b[16:]
		if e.Blob.IsZero() {
			return Entity{}, fault.New(fault.Corrupt, "entity record %s has an invalid header", e.ID)
		}
	}
	var ok [6]bool
	var seq, delta, generation, size uint64
	var age int64
	e.Created, b, ok[0] = varint(b)
	age, b, ok[1] = varint(b)
	seq, b, ok[2] = uvarint(b)
	delta, b, ok[3] = uvarint(b)
	generation, b, ok[4] = uvarint(b)
	size, b, ok[5] = uvarint(b)
	if ok != [6]bool{true, true, true, true, true, true} || generation > 1<<32-1 || size != uint64(len(b)) {
		return Entity{}, fault.New(fault.Corrupt, "entity record %s has an invalid length", e.ID)
	}
	e.Modified = e.Created + age
	e.Seq = Seq(seq)
	e.Rev = Seq(seq + delta)
	e.Generation = uint32(generation)
	e.JSON = b
	return e, nil
}

func varint(b []byte) (int64, []byte, bool) {
	v, n := binary.Varint(b)
	if n <= 0 {
		return 0, b, false
	}
	return v, b[n:], true
}

func uvarint(b []byte) (uint64, []byte, bool) {
	v, n := binary.Uvarint(b)
	if n <= 0 {
		return 0, b, false
	}
	return v, b[n:], true
}

// errCorrupt returns a Corrupt error stating that a record of the named type cannot be decoded.
func errCorrupt(what string) error {
	return fault.New(fault.Corrupt, "%s is malformed or has an unsupported version", what)
}
