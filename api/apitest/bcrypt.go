package apitest

import (
	"bytes"
	"sync"

	"golang.org/x/crypto/bcrypt"

	"github.com/trellisdb/trellis/api/internal/base/password"
)

// Most test servers create the same accounts, so they share the results of bcrypt.
var (
	hashes  sync.Map // maps a hashKey to a hash
	matches sync.Map // contains each hashAndPassword that is known to match
)

// hashKey identifies the nth hash that a server computes for a password.
type hashKey struct {
	password string
	n        int
}

type hashAndPassword struct{ hash, password string }

// cachedBcrypt is the [password.Bcrypt] of one server. It never returns the same hash twice, and
// computes every comparison that fails. It caches only hashes of the minimum cost, so a test that
// needs slow hashes gets them by raising the cost.
type cachedBcrypt struct {
	password.Bcrypt

	mu     sync.Mutex
	counts map[string]int // number of hashes of each password
}

func newCachedBcrypt(uncached password.Bcrypt) *cachedBcrypt {
	return &cachedBcrypt{Bcrypt: uncached, counts: map[string]int{}}
}

// Generate implements [password.Bcrypt].
func (c *cachedBcrypt) Generate(secret []byte, cost int) ([]byte, error) {
	if cost != bcrypt.MinCost {
		return c.Bcrypt.Generate(secret, cost)
	}
	c.mu.Lock()
	c.counts[string(secret)]++
	key := hashKey{string(secret), c.counts[string(secret)]}
	c.mu.Unlock()
	if hash, ok := hashes.Load(key); ok {
		return bytes.Clone(hash.([]byte)), nil
	}
	hash, err := c.Bcrypt.Generate(secret, cost)
	if err != nil {
		return nil, err
	}
	hashes.Store(key, bytes.Clone(hash))
	return hash, nil
}

// Compare implements [password.Bcrypt].
func (c *cachedBcrypt) Compare(hash, secret []byte) error {
	key := hashAndPassword{string(hash), string(secret)}
	if _, ok := matches.Load(key); ok {
		return nil
	}
	if err := c.Bcrypt.Compare(hash, secret); err != nil {
		return err
	}
	cost, err := bcrypt.Cost(hash)
	if err == nil && cost == bcrypt.MinCost {
		matches.Store(key, nil)
	}
	return err
}
