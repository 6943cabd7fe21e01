package legacyhash

import (
	"crypto/md5"  // #nosec G501 -- only verifies imported hashes
	"crypto/sha1" // #nosec G505 -- only verifies imported hashes
	"crypto/subtle"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Record is a password record in Usergrid's format.
type Record struct {
	Secret string `json:"secret"`
	// CryptoChain lists the hash algorithms that were applied to the password, in order. Older
	// records have no CryptoChain and use the Cipher and HashType fields instead; HashType is
	// optional.
	CryptoChain []string `json:"cryptoChain"`
	HashType    string   `json:"hashType"`
	Cipher      string   `json:"cipher"`
}

// Names of the supported hash algorithms.
const (
	stepBcrypt = "bcrypt"
	stepSHA1   = "sha-1"
	stepMD5    = "md5"
	stepPlain  = "plaintext"
)

// prefix identifies the legacy hash format, which is "$usergrid$STEPS$SALT$SECRET". STEPS is a
// comma-separated list of hash algorithms, SALT is in base64, and SECRET is the hash value, copied
// unchanged from Usergrid.
const prefix = "$usergrid$"

// These limits bound the work of a verification, which hashes the salt once in each step.
const (
	maxSteps     = 8
	maxHashBytes = 8 << 10 // including the salt
)

// Hash converts the record to the password hash that Trellis stores, which is either a bcrypt hash
// or a hash in this package's legacy format. It returns an error if the record uses an unsupported
// hash algorithm.
func (r *Record) Hash() (string, error) {
	steps := r.CryptoChain
	if len(steps) == 0 {
		steps = slices.DeleteFunc([]string{r.HashType, r.Cipher}, func(s string) bool { return s == "" })
	}
	if len(steps) == 0 {
		steps = []string{stepBcrypt} // A record that names no hash algorithm uses bcrypt.
	}
	if len(steps) > maxSteps {
		return "", fmt.Errorf("hash must have at most %d steps (got %d)", maxSteps, len(steps))
	}
	for i, step := range steps {
		if !slices.Contains([]string{stepBcrypt, stepSHA1, stepMD5, stepPlain}, step) {
			return "", fmt.Errorf("unsupported hash algorithm %.40q", step)
		}
		if step == stepBcrypt && i != len(steps)-1 {
			return "", errors.New("bcrypt must be the last hashing step")
		}
	}
	if len(steps) == 1 && steps[0] == stepBcrypt {
		return r.Secret, nil
	}
	return prefix + strings.Join(steps, ",") + "$$" + r.Secret, nil
}

// decodeBase64 decodes standard or URL-safe base64. It returns "" if secret is invalid.
func decodeBase64(secret string) string {
	b, err := base64.RawURLEncoding.DecodeString(strings.NewReplacer("+", "-", "/", "_").Replace(strings.TrimRight(secret, "=")))
	if err != nil {
		return ""
	}
	return string(b)
}

// WithSalt returns the given legacy hash with a salt added. During verification, the salt is
// prepended to the password. Ordinary bcrypt hashes are returned unchanged, because they contain
// their own salt.
func WithSalt(hash, salt string) string {
	steps, secret, ok := strings.Cut(strings.TrimPrefix(hash, prefix), "$$")
	if !Is(hash) || !ok || salt == "" {
		return hash
	}
	return prefix + steps + "$" + base64.RawURLEncoding.EncodeToString([]byte(salt)) + "$" + secret
}

// Is reports whether a stored hash is in this package's legacy format.
func Is(hash string) bool { return strings.HasPrefix(hash, prefix) }

// RecordOf is the inverse of [Record.Hash]. It discards the salt.
func RecordOf(hash string) Record {
	steps, _, secret := splitHash(hash)
	return Record{Secret: secret, CryptoChain: steps}
}

// Bcrypt prepares the verification of a password against a legacy hash that was computed by a chain
// of algorithms ending in bcrypt. It returns the stored bcrypt hash and the result of applying the
// preceding algorithms to the password; the caller must compare the two with bcrypt. Both results
// are nil if the chain does not end in bcrypt.
func Bcrypt(hash, password string) (last, input []byte) {
	steps, salt, secret := splitHash(hash)
	if len(steps) == 0 || steps[len(steps)-1] != stepBcrypt {
		return nil, nil
	}
	return []byte(decodeBase64(secret)), applySteps(steps[:len(steps)-1], salt, password)
}

// Matches reports whether password matches a legacy hash. It always returns false if the last
// algorithm that was applied to the password is bcrypt; use [Bcrypt] for such hashes.
func Matches(hash, password string) bool {
	steps, salt, secret := splitHash(hash)
	if len(steps) == 0 || secret == "" || steps[len(steps)-1] == stepBcrypt {
		return false
	}
	got := applySteps(steps, salt, password)
	if len(steps) == 1 && steps[0] == stepPlain && constantTimeEqual(got, secret) {
		return true // Usergrid stored some plaintext passwords without base64 encoding.
	}
	return constantTimeEqual([]byte(base64.RawURLEncoding.EncodeToString(got)), secret)
}

func constantTimeEqual(a []byte, b string) bool { return subtle.ConstantTimeCompare(a, []byte(b)) == 1 }

// splitHash returns no steps if the hash is malformed or exceeds a limit.
func splitHash(hash string) (steps []string, salt, secret string) {
	list := strings.SplitN(strings.TrimPrefix(hash, prefix), "$", 3)
	if !Is(hash) || len(list) != 3 {
		return nil, "", ""
	}
	if len(hash) > maxHashBytes || strings.Count(list[0], ",") >= maxSteps {
		return nil, "", ""
	}
	return strings.Split(list[0], ","), decodeBase64(list[1]), list[2]
}

func applySteps(steps []string, salt, password string) []byte {
	b := []byte(password)
	for _, step := range steps {
		switch step {
		case stepSHA1:
			sum := sha1.Sum(append([]byte(salt), b...)) // #nosec G401 -- only verifies imported hashes
			b = sum[:]
		case stepMD5:
			sum := md5.Sum(append([]byte(salt), b...)) // #nosec G401 -- only verifies imported hashes
			b = hex.AppendEncode(nil, sum[:])
		}
	}
	return b
}
