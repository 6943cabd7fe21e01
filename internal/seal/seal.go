// Package seal encrypts secrets that must be recoverable and therefore cannot be hashed, such as
// client secrets, PINs and email bodies that contain a token.
//
// A [Ring] holds the current key, which encrypts new values, and older keys, which only decrypt.
// Each sealed value includes the ID of its key. To rotate keys, add a new key at the front;
// existing values remain readable until they are sealed again.
//
// The package is deterministic and performs no I/O, so the caller must generate the nonces.
package seal

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"fmt"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
)

// NonceSize is the size of the random nonce passed to [Ring.Seal], in bytes.
const NonceSize = 12

const (
	version    = 1
	idSize     = 4
	headerSize = 1 + idSize + NonceSize
)

// MinKey is the minimum length of a key, in bytes. A minimum is enforced because operators choose
// the key, and an attacker with a copy of the encrypted data could guess a short key offline.
const MinKey = 32

// Ring is the set of encryption keys of an installation. It is immutable and safe for concurrent
// use.
type Ring struct{ keys []key }

type key struct {
	id   [idSize]byte
	aead cipher.AEAD
}

// NewRing derives a key from each secret using HKDF with SHA-256 (RFC 5869). The first key
// encrypts, and all keys can decrypt. Duplicate secrets are ignored.
func NewRing(secrets ...[]byte) (*Ring, error) {
	var r Ring
	for _, secret := range secrets {
		id, err := hkdf.Key(sha256.New, secret, nil, "trellis seal id 1", idSize)
		if err != nil {
			return nil, fmt.Errorf("seal: derive key ID: %w", err)
		}
		raw, err := hkdf.Key(sha256.New, secret, nil, "trellis seal key 1", 32)
		if err != nil {
			return nil, fmt.Errorf("seal: derive key: %w", err)
		}
		block, err := aes.NewCipher(raw)
		if err != nil {
			return nil, fmt.Errorf("seal: create AES cipher: %w", err)
		}
		k := key{id: [idSize]byte(id)}
		if k.aead, err = cipher.NewGCM(block); err != nil {
			return nil, fmt.Errorf("seal: create GCM cipher: %w", err)
		}
		if r.find(k.id) == nil {
			r.keys = append(r.keys, k)
		}
	}
	if len(r.keys) == 0 {
		return nil, fmt.Errorf("seal: at least one key is required")
	}
	return &r, nil
}

// KeyID returns the ID of the key that encrypts new values, in hexadecimal.
func (r *Ring) KeyID() string { return fmt.Sprintf("%x", r.keys[0].id) }

func (r *Ring) find(id [idSize]byte) *key {
	for i := range r.keys {
		if r.keys[i].id == id {
			return &r.keys[i]
		}
	}
	return nil
}

// Seal encrypts and authenticates a plaintext with AES-256-GCM (NIST SP 800-38D). The nonce must be
// random and must never be reused. The context string identifies the value's purpose; the same
// string must be passed to [Ring.Open].
//
// The result consists of a version byte, the key ID (4 bytes), the nonce (12 bytes), and the
// ciphertext with its tag.
func (r *Ring) Seal(plain []byte, nonce [NonceSize]byte, context string) []byte {
	k := &r.keys[0]
	dst := make([]byte, 0, headerSize+len(plain)+k.aead.Overhead())
	dst = append(dst, version)
	dst = append(dst, k.id[:]...)
	dst = append(dst, nonce[:]...)
	return k.aead.Seal(dst, nonce[:], plain, []byte(context))
}

// MissingKeyError reports that a value was sealed with a key that is not in the ring.
type MissingKeyError struct {
	KeyID string // in hexadecimal, as returned by [Ring.KeyID]
}

// Error names the key and the settings that provide keys.
func (e *MissingKeyError) Error() string {
	return "missing encryption key " + e.KeyID + ": set secret-key-file to a file that contains the key, " +
		"or set cluster-secret or cluster-secret-secondary to the secret that was in use when the value was encrypted"
}

// Open decrypts a value produced by [Ring.Seal] and reports whether it was sealed with an older
// key. Empty input decrypts to nil. Open returns a Corrupt error if the value was modified or the
// context string differs from the one passed to Seal. If the key is not in the ring, it returns a
// [MissingKeyError].
func (r *Ring) Open(sealed []byte, context string) (plain []byte, stale bool, err error) {
	if len(sealed) == 0 {
		return nil, false, nil
	}
	if len(sealed) < headerSize || sealed[0] != version {
		return nil, false, fault.New(fault.Corrupt, "sealed value is truncated or has an unsupported version")
	}
	k := r.find([idSize]byte(sealed[1:]))
	if k == nil {
		return nil, false, &MissingKeyError{KeyID: fmt.Sprintf("%x", sealed[1:1+idSize])}
	}
	plain, err = k.aead.Open(nil, sealed[1+idSize:headerSize], sealed[headerSize:], []byte(context))
	if err != nil {
		return nil, false, fault.Wrap(err, fault.Corrupt, "cannot decrypt sealed value")
	}
	return plain, k != &r.keys[0], nil
}

// Parse parses a key file, which has one key per line, newest first. Empty lines and lines starting
// with # are ignored. The first key is used for encryption and must be at least [MinKey] bytes
// long. Older keys are used only for decryption and may be shorter.
func Parse(text string) ([][]byte, error) {
	var keys [][]byte
	n := 0
	for line := range strings.Lines(text) {
		n++
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}
		if len(keys) == 0 && len(line) < MinKey {
			return nil, fmt.Errorf("line %d: key has %d characters, but must have at least %d", n, len(line), MinKey)
		}
		keys = append(keys, []byte(line))
	}
	if len(keys) == 0 {
		return nil, fmt.Errorf("key file contains no keys")
	}
	return keys, nil
}
