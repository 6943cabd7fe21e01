package auth

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"hash/crc32"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// An API key consists of a prefix followed by the lowercase hexadecimal encoding of these fields:
//
//	16 bytes  UUID of the organization or application that owns the key
//	24 bytes  random data
//	 4 bytes  CRC-32 (IEEE) of the preceding characters, including the prefix
//
// The checksum needs no secret, so a secret scanner can recognize a key without asking the server.
const (
	APIKeyPrefix  = "trellis_"
	APIKeyEntropy = 24 // number of random bytes in a key

	checksumOffset = len(APIKeyPrefix) + 2*(16+APIKeyEntropy)
	apiKeyLength   = checksumOffset + 8
)

// KeyInfo describes the API key with which a [Principal] authenticated. The key's ID is
// Principal.ID.
type KeyInfo struct {
	Name       string
	Owner      entity.ID // organization or application
	FullAccess bool
	// BypassRules exempts a key without full access from row-level rules, within its permissions.
	BypassRules bool
	// Permissions and Roles define the access of a key without full access. Permissions may be nil.
	// Roles holds names of roles of the owning application.
	Permissions *Set
	Roles       []string
	Size        int // size of Permissions, as computed by [Size]
}

// NewAPIKey formats an API key. entropy must come from a cryptographically secure source.
func NewAPIKey(owner entity.ID, entropy [APIKeyEntropy]byte) string {
	text := APIKeyPrefix + hex.EncodeToString(owner[:]) + hex.EncodeToString(entropy[:])
	return fmt.Sprintf("%s%08x", text, crc32.ChecksumIEEE([]byte(text)))
}

// IsAPIKey reports whether text has the prefix of an API key.
func IsAPIKey(text string) bool { return strings.HasPrefix(text, APIKeyPrefix) }

// ParseAPIKey returns the owner and the hash of an API key. It returns a BadAccessToken error if
// [NewAPIKey] could not have produced text. The caller must check that the key's record exists.
func ParseAPIKey(text string) (owner entity.ID, hash [32]byte, err error) {
	if len(text) == apiKeyLength {
		b, err := hex.DecodeString(text[len(APIKeyPrefix):checksumOffset])
		if err == nil && SecretsEqual(text, NewAPIKey(entity.ID(b), [APIKeyEntropy]byte(b[16:]))) {
			return entity.ID(b), sha256.Sum256([]byte(text)), nil
		}
	}
	return owner, hash, fault.New(fault.BadAccessToken, "malformed API key; check that it was copied completely")
}

// IsLimitedKey reports whether p is an API key without full access.
func (p *Principal) IsLimitedKey() bool { return p.Kind == APIKey && !p.Key.FullAccess }
