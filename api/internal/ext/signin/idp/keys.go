package idp

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/go-jose/go-jose/v4"
)

// keySet implements go-oidc's KeySet interface for verifying the signature of a single token. The
// implementation in go-oidc is unsuitable because it refetches the keys for every token with an
// unknown key ID and caches withdrawn keys indefinitely.
type keySet struct {
	keys        *documentCache[[]jose.JSONWebKey]
	algorithms  []string
	payload     []byte // token payload, set once the signature is verified
	unavailable error  // wraps ErrUnavailable if the keys could not be fetched
}

// VerifySignature implements go-oidc's KeySet interface.
func (s *keySet) VerifySignature(ctx context.Context, token string) ([]byte, error) {
	var allowed []jose.SignatureAlgorithm
	for _, a := range s.algorithms {
		allowed = append(allowed, jose.SignatureAlgorithm(a))
	}
	signed, err := jose.ParseSignedCompact(token, allowed)
	if err != nil {
		return nil, err
	}
	header := signed.Signatures[0].Header
	// Reject a JWT whose "typ" header shows that it is not an ID token (RFC 9068, section 2.1; RFC
	// 8725, section 3.11).
	if kind, ok := header.ExtraHeaders[jose.HeaderType].(string); ok && !strings.EqualFold(kind, "JWT") {
		return nil, fmt.Errorf("typ header of ID token must be JWT (got %.40q)", kind)
	}
	known, err := s.keys.get(ctx)
	if err != nil {
		s.unavailable = err
		return nil, err
	}
	if s.verify(signed, header, known.value) {
		return s.payload, nil
	}
	// None of the cached keys matches the signature. Fetch the keys again, because the issuer
	// may have rotated them (OpenID Connect Core, section 10.1.1).
	later, err := s.keys.after(ctx, known.version)
	if err != nil {
		s.unavailable = err
		return nil, err
	}
	if !s.verify(signed, header, later.value) {
		return nil, errors.New("signature does not match any of the issuer's keys")
	}
	return s.payload, nil
}

// verify reports whether the signature is valid for one of the given keys. If so, it stores the
// payload in s.
func (s *keySet) verify(signed *jose.JSONWebSignature, header jose.Header, keys []jose.JSONWebKey) bool {
	for _, key := range keys {
		isOtherKey := header.KeyID != "" && key.KeyID != header.KeyID
		isOtherAlgorithm := key.Algorithm != "" && key.Algorithm != header.Algorithm
		if isOtherKey || isOtherAlgorithm {
			continue
		}
		if payload, err := signed.Verify(key); err == nil {
			s.payload = payload
			return true
		}
	}
	return false
}
