// Package cursor encodes and decodes the opaque pagination cursors with which clients request the
// next page.
//
// A cursor is stateless. It contains the position of the next page and a fingerprint of the
// request, and is authenticated with a cluster-wide key. It is therefore valid on every node and
// across restarts, and clients can neither forge a cursor nor use it with a different request. The
// position contains the sort values of the last entity on the previous page, so the cursor remains
// valid if that entity is deleted.
//
// A cursor is the unpadded base64url encoding of the following fields:
//
//	version (1 byte) | fingerprint (8 bytes) | position | MAC (16 bytes)
//
// The fingerprint covers the request parameters that must not change between pages; see
// search.fingerprint in query/engine.go. The MAC is the HMAC-SHA-256 of all preceding bytes,
// truncated to 16 bytes.
//
// The package has no side effects and treats positions as opaque bytes.
package cursor

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"fmt"

	"github.com/trellisdb/trellis/internal/fault"
)

// Key is the secret that authenticates cursors. It is derived from the cluster key.
type Key [32]byte

// MaxLength is the maximum length of an encoded cursor, in bytes.
const MaxLength = 1024

// MaxPosition is the maximum length of a position, in bytes. It ensures that the encoded cursor
// does not exceed [MaxLength].
const MaxPosition = MaxLength/4*3 - overhead

const (
	version    = 2
	macSize    = 16
	headerSize = 1 + len(Fingerprint{})
	overhead   = headerSize + macSize
)

// Fingerprint is a short hash of the request parameters that must not change between pages.
type Fingerprint [8]byte

// NewFingerprint returns the fingerprint of a request that consists of the given parts.
func NewFingerprint(parts ...[]byte) Fingerprint {
	h := sha256.New()
	var size [8]byte
	for _, part := range parts {
		binary.BigEndian.PutUint64(size[:], uint64(len(part)))
		_, _ = h.Write(size[:]) // hash.Write never returns an error.
		_, _ = h.Write(part)
	}
	var sum [sha256.Size]byte
	return Fingerprint(h.Sum(sum[:0]))
}

// Encode returns the cursor for the page that starts after position. It panics if position is
// longer than [MaxPosition].
func Encode(key *Key, f Fingerprint, position []byte) string {
	if len(position) > MaxPosition {
		panic(fmt.Sprintf("cursor: position of %d bytes exceeds MaxPosition", len(position)))
	}
	b := make([]byte, 0, overhead+len(position))
	b = append(b, version)
	b = append(b, f[:]...)
	b = append(b, position...)
	b = append(b, mac(key, b)...)
	return base64.RawURLEncoding.EncodeToString(b)
}

// Decode returns the position in a cursor that [Encode] created with the same key and fingerprint.
// It returns an IllegalArgument error for any other input.
func Decode(key *Key, f Fingerprint, text string) (position []byte, err error) {
	if len(text) > MaxLength {
		return nil, invalid("is too long")
	}
	b, err := base64.RawURLEncoding.Strict().DecodeString(text)
	if err != nil || len(b) < overhead {
		return nil, invalid("is malformed")
	}
	end := len(b) - macSize
	if !hmac.Equal(mac(key, b[:end]), b[end:]) || b[0] != version {
		return nil, invalid("was not issued by this cluster")
	}
	if Fingerprint(b[1:headerSize]) != f {
		return nil, invalid("belongs to a different request")
	}
	return b[headerSize:end:end], nil
}

func mac(key *Key, b []byte) []byte {
	h := hmac.New(sha256.New, key[:])
	_, _ = h.Write(b) // hash.Write never returns an error.
	return h.Sum(nil)[:macSize]
}

func invalid(reason string) error {
	return fault.New(fault.IllegalArgument, "cursor %s", reason)
}
