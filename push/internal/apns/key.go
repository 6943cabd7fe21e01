package apns

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/sha256"
	"crypto/x509"
	"encoding/pem"
	"sync"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/push/provider"
)

const (
	// interval at which a provider token is replaced; APNs accepts a token for one hour
	tokenRefreshInterval = 50 * time.Minute
	minRefreshInterval   = 20 * time.Minute // minimum interval between provider token refreshes, as required by APNs
)

// parseKey parses the PEM contents of a .p8 file.
func parseKey(text string) (*ecdsa.PrivateKey, error) {
	block, _ := pem.Decode([]byte(text))
	if block == nil {
		return nil, fault.New(fault.IllegalArgument, "authKey is not in PEM format")
	}
	parsed, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		return nil, fault.New(fault.IllegalArgument, "authKey is not a PKCS#8 private key")
	}
	key, ok := parsed.(*ecdsa.PrivateKey)
	if !ok || key.Curve != elliptic.P256() {
		return nil, fault.New(fault.IllegalArgument, "authKey must be an ECDSA P-256 key")
	}
	return key, nil
}

// maxIdleSigners is the maximum number of cached signers that no sender is using.
const maxIdleSigners = 100

// signerCache lets notifiers that use the same key share a signer. It also retains recently used
// signers, so that reopening a notifier's sender, such as after an update, does not require a new
// provider token.
type signerCache struct {
	mu    sync.Mutex
	byKey map[[32]byte]*signer
}

// get returns the signer for a key, and a function that releases it.
func (s *signerCache) get(team, keyID string, key *ecdsa.PrivateKey, now func() time.Time) (_ *signer, release func()) {
	scalar, err := key.Bytes()
	if err != nil { // This cannot happen, because a parsed P-256 key can always be encoded.
		panic("apns: " + err.Error())
	}
	id := sha256.Sum256([]byte(team + "\x00" + keyID + "\x00" + string(scalar)))
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byKey == nil {
		s.byKey = map[[32]byte]*signer{}
	}
	found := s.byKey[id]
	if found == nil {
		found = &signer{team: team, keyID: keyID, key: key, now: now}
		s.byKey[id] = found
	}
	found.users++
	return found, sync.OnceFunc(func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		found.users--
		s.sweep()
	})
}

// sweep removes cached signers that are not in use. It keeps up to maxIdleSigners of them, and only
// those whose provider token is too recent to be replaced. The caller must hold s.mu.
func (s *signerCache) sweep() {
	idle := 0
	for id, other := range s.byKey {
		if other.users > 0 {
			continue
		}
		idle++
		if idle > maxIdleSigners || !other.signedRecently() {
			delete(s.byKey, id)
		}
	}
}

// signedRecently reports whether the current provider token is younger than minRefreshInterval.
// APNs may reject a token that replaces another within that interval.
func (s *signer) signedRecently() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	age := s.now().Sub(s.mu.signed)
	return s.mu.token != "" && age >= 0 && age < minRefreshInterval
}

// signer creates provider tokens for one key and caches the latest token.
type signer struct {
	team, keyID string
	key         *ecdsa.PrivateKey
	now         func() time.Time
	users       int // reference count; guarded by signerCache.mu
	mu          struct {
		sync.Mutex
		token         string
		signed        time.Time
		forcedRefresh time.Time // time of the last refresh caused by a rejected token
	}
}

// token returns the current provider token, refreshing it if necessary.
func (s *signer) token() (string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now := s.now(); s.mu.token == "" || now.Sub(s.mu.signed) >= tokenRefreshInterval || now.Before(s.mu.signed) {
		return s.sign(now)
	}
	return s.mu.token, nil
}

// sign creates and caches a new provider token. The caller must hold s.mu.
func (s *signer) sign(now time.Time) (string, error) {
	claims := map[string]any{"iss": s.team, "iat": now.Unix()}
	token, err := provider.SignJWT(s.key, map[string]any{"kid": s.keyID}, claims)
	if err == nil {
		s.mu.token, s.mu.signed = token, now
	}
	return token, err
}

// refreshExpired replaces a token that APNs rejected as expired, and reports whether a newer token
// is available. It forces at most one refresh per minRefreshInterval.
func (s *signer) refreshExpired(rejected string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.token != rejected {
		return true
	}
	now := s.now()
	if !s.mu.forcedRefresh.IsZero() && now.Sub(s.mu.forcedRefresh) < minRefreshInterval {
		return false
	}
	s.mu.forcedRefresh = now
	_, err := s.sign(now)
	return err == nil
}
