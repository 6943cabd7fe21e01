package challenge

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
)

// Config configures [Arithmetic]. All fields are required.
type Config struct {
	Keys            auth.SigningKeys // secret keys; must be the same on all nodes
	Now             func() time.Time // returns the current time
	Lifetime        time.Duration    // time allowed for solving a problem
	ReplayCacheSize int              // maximum number of submitted problems that each node remembers to prevent their reuse
}

// DefaultConfig returns the default configuration for keys: problems are valid for 15 minutes, and
// each node tracks 100,000 used solutions in about 10 MB of memory.
func DefaultConfig(keys auth.SigningKeys) Config {
	return Config{Keys: keys, Now: time.Now, Lifetime: 15 * time.Minute, ReplayCacheSize: 100_000}
}

// A seal is the signed token that identifies a CAPTCHA problem. It consists of these fields,
// encoded as unpadded base64url:
//
//   - the version (1 byte)
//   - a reserved zero byte
//   - the expiry in Unix milliseconds (8 bytes)
//   - a random value (16 bytes)
//   - a truncated HMAC-SHA-256 of the preceding fields and the purpose (16 bytes)
const (
	sealVersion = 1
	macOffset   = 1 + 1 + 8 + 16
	sealBytes   = macOffset + 16
)

// sealer creates and verifies seals, the signed tokens that identify CAPTCHA problems.
type sealer struct {
	keys auth.SigningKeys
	now  func() time.Time
	life time.Duration
	used *replayCache
}

func newSealer(cfg Config) (sealer, error) {
	if cfg.Now == nil {
		return sealer{}, fmt.Errorf("challenge: Config.Now is required")
	}
	if cfg.Lifetime < time.Second {
		return sealer{}, fmt.Errorf("challenge: lifetime must be at least 1s (got %v)", cfg.Lifetime)
	}
	if cfg.ReplayCacheSize < 1 {
		return sealer{}, fmt.Errorf("challenge: replay cache size must be at least 1 (got %d)", cfg.ReplayCacheSize)
	}
	return sealer{keys: cfg.Keys, now: cfg.Now, life: cfg.Lifetime, used: newReplayCache(cfg.ReplayCacheSize)}, nil
}

// seal holds the decoded contents of the signed token that identifies a CAPTCHA problem.
type seal struct {
	expires int64 // Unix milliseconds
	random  [16]byte
	key     auth.Key // key that signed the token
}

func (s *sealer) issue(purpose string) (seal, string) {
	issued := seal{expires: s.now().Add(s.life).UnixMilli(), key: s.keys[0]}
	_, _ = rand.Read(issued.random[:]) // rand.Read never returns an error.
	b := make([]byte, 0, sealBytes)
	b = append(b, sealVersion, 0)
	b = binary.BigEndian.AppendUint64(b, uint64(issued.expires))
	b = append(b, issued.random[:]...)
	b = append(b, mac(issued.key, "seal", b, purpose)...)
	return issued, base64.RawURLEncoding.EncodeToString(b)
}

// open decodes a signed CAPTCHA token. It verifies that this cluster issued the token for the given
// purpose and that the token has not expired.
func (s *sealer) open(purpose, text string) (seal, error) {
	if len(text) != base64.RawURLEncoding.EncodedLen(sealBytes) {
		return seal{}, incorrect(". Please try again.")
	}
	b, err := base64.RawURLEncoding.Strict().DecodeString(text)
	if err != nil || len(b) != sealBytes || b[0] != sealVersion {
		return seal{}, incorrect(". Please try again.")
	}
	signer := slices.IndexFunc(s.keys, func(key auth.Key) bool { return hmac.Equal(mac(key, "seal", b[:macOffset], purpose), b[macOffset:]) })
	if signer < 0 {
		return seal{}, incorrect(". Please try again.")
	}
	opened := seal{expires: int64(binary.BigEndian.Uint64(b[2:])), key: s.keys[signer]}
	copy(opened.random[:], b[10:macOffset])
	if s.now().UnixMilli() >= opened.expires {
		return seal{}, incorrect(": the problem has expired. Please solve the new one.")
	}
	return opened, nil
}

// markUsed records that a CAPTCHA token has been used, and returns an error if it was used before.
func (s *sealer) markUsed(opened seal) error {
	if !s.used.add(opened.random, opened.expires, s.now().UnixMilli()) {
		return incorrect(": the problem was already submitted. Please solve the new one.")
	}
	return nil
}

// mac returns a truncated HMAC of its concatenated arguments. No length prefixes are needed,
// because all calls with the same label pass a byte slice of the same length.
func mac(key auth.Key, label string, b []byte, purpose string) []byte {
	h := hmac.New(sha256.New, key[:])
	_, _ = h.Write([]byte("challenge " + label + "\x00")) // hash.Write never returns an error.
	_, _ = h.Write(b)
	_, _ = h.Write([]byte(purpose))
	return h.Sum(nil)[:sealBytes-macOffset]
}
