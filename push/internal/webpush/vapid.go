package webpush

import (
	"crypto/ecdsa"
	"crypto/sha256"
	"sync"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"

	"github.com/trellisdb/trellis/push/provider"
)

const (
	tokenLifetime  = 12 * time.Hour // validity period of a VAPID token; push services allow at most 24 hours
	tokenReuseTime = 8 * time.Hour
	maxOrigins     = 32  // maximum number of push service origins in each cache
	maxOriginBytes = 270 // length of the longest origin that is cached; longer host names are invalid in DNS
	// maxTokenBytes is the length of the longest token that is cached. Only a subject with many
	// escaped characters exceeds it.
	maxTokenBytes = 1536
)

// newOriginCache returns an empty cache that is keyed by the origin of a push service.
func newOriginCache[V any]() *lru.Cache[string, V] {
	cache, _ := lru.New[string, V](maxOrigins) // New fails only if the size is less than 1.
	return cache
}

// vapid signs a notifier's VAPID tokens and caches one token per origin.
type vapid struct {
	key     *ecdsa.PrivateKey
	public  string
	subject string
	now     func() time.Time
	tokens  *lru.Cache[string, signedToken] // keyed by origin
	mu      sync.Mutex                      // held while signing, so that concurrent requests share one new token
}

type signedToken struct {
	header string
	signed time.Time
}

// authorization returns the Authorization header for an origin (RFC 8292, section 3).
func (v *vapid) authorization(origin string) (string, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	now := v.now()
	if cached, ok := v.tokens.Get(origin); ok && now.Sub(cached.signed) < tokenReuseTime && !now.Before(cached.signed) {
		return cached.header, nil
	}
	claims := map[string]any{"aud": origin, "exp": now.Add(tokenLifetime).Unix(), "sub": v.subject}
	token, err := provider.SignJWT(v.key, map[string]any{"typ": "JWT"}, claims)
	if err != nil {
		return "", err
	}
	cached := signedToken{header: "vapid t=" + token + ", k=" + v.public, signed: now}
	if len(origin) <= maxOriginBytes && len(token) <= maxTokenBytes {
		v.tokens.Add(origin, cached)
	}
	return cached.header, nil
}

// rejectionThreshold is the number of distinct subscription endpoints that a push service must
// reject, with no success in between, before the notifier's credentials are assumed to be at fault.
const rejectionThreshold = 3

// endpointSet holds hashes of endpoints, because an endpoint can be long.
type endpointSet map[[sha256.Size]byte]bool

// rejectionTracker tracks authorization failures per push service.
type rejectionTracker struct {
	mu       sync.Mutex
	byOrigin *lru.Cache[string, endpointSet] // maps an origin to the endpoints rejected since its last success
}

// reset clears the rejections recorded for an origin.
func (r *rejectionTracker) reset(origin string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.byOrigin.Remove(origin)
}

// recordRejection records a rejected endpoint and reports whether its origin has reached
// rejectionThreshold.
func (r *rejectionTracker) recordRejection(origin, endpoint string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	endpoints, ok := r.byOrigin.Get(origin)
	if !ok {
		endpoints = endpointSet{}
		r.byOrigin.Add(origin, endpoints)
	}
	if len(endpoints) < rejectionThreshold {
		endpoints[sha256.Sum256([]byte(endpoint))] = true
	}
	return len(endpoints) >= rejectionThreshold
}
