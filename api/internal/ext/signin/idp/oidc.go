package idp

import (
	"context"
	"crypto/rsa"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"net/url"
	"slices"
	"strings"
	"time"

	gooidc "github.com/coreos/go-oidc/v3/oidc"
	"github.com/go-jose/go-jose/v4"

	"github.com/trellisdb/trellis/internal/fault"
)

// OIDCConfig configures an OpenID Connect issuer. Use [DefaultOIDCConfig] for the defaults.
type OIDCConfig struct {
	Issuer string // issuer URL, exactly as in the iss claim; also the base URL for discovery
	// ClientIDs lists the accepted audiences. An ID token must have been issued to one of them.
	ClientIDs []string
	// KeysMaxAge is the cache lifetime of the issuer's keys and metadata. After the issuer
	// withdraws a key, tokens signed with it may still be accepted for up to this long.
	KeysMaxAge time.Duration
	// MinFetchInterval is the minimum time between fetches of the keys or metadata. Tokens signed
	// with a new key may be rejected for up to this long.
	MinFetchInterval time.Duration
	// MicrosoftHosts lists the hosts of the issuers whose claim xms_edov verifies an address.
	MicrosoftHosts []string
	HTTP           HTTP
}

// DefaultOIDCConfig returns the default configuration. The caller must set Issuer and ClientIDs.
func DefaultOIDCConfig() OIDCConfig {
	return OIDCConfig{KeysMaxAge: time.Hour, MinFetchInterval: 5 * time.Second, MicrosoftHosts: microsoftHosts(), HTTP: DefaultHTTP()}
}

// OIDC is a [Provider] that verifies OpenID Connect ID tokens.
type OIDC struct {
	cfg      OIDCConfig
	client   *client
	now      func() time.Time
	metadata *documentCache[metadata]
	keys     *documentCache[[]jose.JSONWebKey]

	issuerAlias string // if not empty, another accepted value of the iss claim
}

// metadata holds the relevant fields of an issuer's discovery document.
type metadata struct {
	algorithms []string
	keys       *url.URL
	userInfo   *url.URL // nil if the issuer has no userinfo endpoint

	// The remaining fields are used for browser sign-in, which is possible only if both the
	// authorization URL and the token URL are set.
	authorization *url.URL
	token         *url.URL
	authMethods   []string // supported methods of client authentication, in order of preference
	sendsIssuer   bool     // authorization responses include the iss parameter (RFC 9207)
}

// NewOIDC validates cfg and returns an OpenID Connect provider. It sends no requests.
func NewOIDC(cfg OIDCConfig) (*OIDC, error) { return newOIDC(cfg, time.Now) }

func newOIDC(cfg OIDCConfig, now func() time.Time) (*OIDC, error) {
	_, c, err := parseConfig(cfg.Issuer, cfg.HTTP)
	switch {
	case err != nil:
		return nil, err
	case len(cfg.ClientIDs) == 0:
		return nil, fmt.Errorf("idp: issuer %s requires at least one client ID", cfg.Issuer)
	case !validClientIDs(cfg.ClientIDs):
		return nil, fmt.Errorf("idp: client IDs of issuer %s must not be empty", cfg.Issuer)
	case cfg.MinFetchInterval <= 0:
		return nil, fmt.Errorf("idp: minimum fetch interval of issuer %s must be positive (got %s)", cfg.Issuer, cfg.MinFetchInterval)
	case cfg.KeysMaxAge <= cfg.MinFetchInterval:
		return nil, fmt.Errorf("idp: minimum fetch interval of issuer %s must be shorter than the key cache lifetime %s (got %s)", cfg.Issuer, cfg.KeysMaxAge, cfg.MinFetchInterval)
	}
	return newOIDCWithClient(cfg, c, now), nil
}

// newOIDCWithClient returns an OpenID Connect provider that uses an existing HTTP client.
func newOIDCWithClient(cfg OIDCConfig, c *client, now func() time.Time) *OIDC {
	p := &OIDC{cfg: cfg, client: c, now: now}
	p.metadata = newDocumentCache(cfg.KeysMaxAge, cfg.MinFetchInterval, now, p.discover)
	p.keys = newDocumentCache(cfg.KeysMaxAge, cfg.MinFetchInterval, now, p.fetchKeys)
	return p
}

// validClientIDs reports whether ids has at least one element and no empty strings.
func validClientIDs(ids []string) bool { return len(ids) > 0 && !slices.Contains(ids, "") }

// Close implements [Provider].
func (p *OIDC) Close() { p.client.close() }

// Check implements [Provider]. For an ID token, it builds the profile from the token's claims.
func (p *OIDC) Check(ctx context.Context, token string) (Profile, error) {
	return p.checkFor(ctx, token, p.cfg.ClientIDs)
}

// checkFor is like Check but accepts the given client IDs as audiences instead of the configured
// IDs.
func (p *OIDC) checkFor(ctx context.Context, token string, clients []string) (Profile, error) {
	switch {
	case !wellFormed(token):
		return Profile{}, rejected("malformed token")
	case isJWT(token):
		return p.checkIDToken(ctx, token, clients)
	}
	return Profile{}, rejected("token is not an ID token")
}

func (p *OIDC) checkIDToken(ctx context.Context, token string, clients []string) (Profile, error) {
	doc, err := p.metadata.get(ctx)
	if err != nil {
		return Profile{}, err
	}
	keys := &keySet{keys: p.keys, algorithms: doc.value.algorithms}
	verifier := gooidc.NewVerifier(p.cfg.Issuer, keys, &gooidc.Config{
		SupportedSigningAlgs: doc.value.algorithms,
		SkipClientIDCheck:    true, // go-oidc can check only one client ID, so call checkAudience below instead.
		SkipIssuerCheck:      p.issuerAlias != "",
		Now:                  p.now,
	})
	verified, err := verifier.Verify(ctx, token)
	if keys.unavailable != nil {
		// The issuer's keys could not be fetched. Return the error that keySet saved, because the
		// error from go-oidc does not wrap it.
		return Profile{}, keys.unavailable
	}
	if err != nil {
		return Profile{}, rejected("%v", err)
	}
	if p.issuerAlias != "" && verified.Issuer != p.cfg.Issuer && verified.Issuer != p.issuerAlias {
		return Profile{}, rejected("token has unexpected issuer %q", fault.Ellipsize(verified.Issuer, 200))
	}
	profile, err := standardProfile(keys.payload)
	if err != nil {
		// The profile consists of the token's claims, so an invalid profile means that the token is
		// invalid.
		return Profile{}, rejected("%v", err)
	}
	if err := checkAudience(clients, keys.payload); err != nil {
		return Profile{}, err
	}
	if profile.Email != "" && isHostedBy(p.cfg.Issuer, p.cfg.MicrosoftHosts) {
		profile.EmailVerified = profile.EmailVerified || hasVerifiedDomain(keys.payload)
	}
	profile.Expires = verified.Expiry
	return profile, nil
}

// checkAudience verifies that an ID token was issued to one of the given clients (OpenID Connect
// Core, section 3.1.3.7).
func checkAudience(clients []string, payload []byte) error {
	c, err := readObject(payload)
	if err != nil {
		return rejected("token payload is not a JSON object")
	}
	if err := c.checkCaseVariants("iss", "sub", "aud", "azp", "exp", "nbf"); err != nil {
		return rejected("%v", err)
	}
	audience := c.stringList("aud")
	ours := func(id string) bool { return slices.Contains(clients, id) }
	if !slices.ContainsFunc(audience, ours) {
		return rejected("token audience does not match any configured client ID")
	}
	if len(audience) > 1 && !ours(c.text("azp")) {
		return rejected("token has multiple audiences, and azp is not a configured client ID")
	}
	return nil
}

// discover fetches and validates the issuer's discovery document.
func (p *OIDC) discover(ctx context.Context) (metadata, error) {
	provider, err := gooidc.NewProvider(gooidc.ClientContext(ctx, p.client.http), p.cfg.Issuer)
	if err != nil {
		return metadata{}, unavailable(truncateError(withoutURL(err)))
	}
	var doc struct {
		Keys        string   `json:"jwks_uri"`
		Algorithms  []string `json:"id_token_signing_alg_values_supported"`
		Methods     []string `json:"token_endpoint_auth_methods_supported"`
		SendsIssuer bool     `json:"authorization_response_iss_parameter_supported"`
	}
	if err := provider.Claims(&doc); err != nil {
		return metadata{}, unavailable(fmt.Errorf("decode issuer metadata: %w", err))
	}
	m := metadata{authMethods: preferredAuthMethods(doc.Methods), sendsIssuer: doc.SendsIssuer}
	for _, alg := range doc.Algorithms {
		if slices.Contains(algorithms(), jose.SignatureAlgorithm(alg)) && !slices.Contains(m.algorithms, alg) {
			m.algorithms = append(m.algorithms, alg)
		}
	}
	if len(m.algorithms) == 0 {
		m.algorithms = []string{string(jose.RS256)} // Every OpenID Connect issuer must support RS256.
	}
	if m.keys, err = parseURL(doc.Keys); err != nil {
		return metadata{}, unavailable(fmt.Errorf("invalid jwks_uri in issuer metadata: %w", err))
	}
	for _, e := range []struct {
		name, text string
		at         **url.URL
	}{
		{"userinfo", provider.UserInfoEndpoint(), &m.userInfo},
		{"authorization", provider.Endpoint().AuthURL, &m.authorization},
		{"token", provider.Endpoint().TokenURL, &m.token},
	} {
		if e.text == "" {
			continue
		}
		if *e.at, err = parseURL(e.text); err != nil {
			return metadata{}, unavailable(fmt.Errorf("invalid %s in issuer metadata: %w", e.name, err))
		}
	}
	return m, nil
}

// truncateError shortens a long error message, because go-oidc includes entire response bodies in
// its errors.
func truncateError(err error) error {
	const maxLen = 200
	if text := err.Error(); len(text) > maxLen {
		return errors.New(fault.Ellipsize(text, maxLen))
	}
	return err
}

// algorithms returns the supported signature algorithms, all of which are asymmetric.
func algorithms() []jose.SignatureAlgorithm {
	return []jose.SignatureAlgorithm{
		jose.RS256, jose.RS384, jose.RS512, jose.ES256, jose.ES384, jose.ES512, jose.PS256, jose.PS384, jose.PS512, jose.EdDSA,
	}
}

// isJWT reports whether token has the form of a signed JWT. Such tokens are verified locally and
// never sent to the issuer.
func isJWT(token string) bool {
	head, rest, _ := strings.Cut(token, ".")
	if strings.Count(rest, ".") != 1 {
		return false
	}
	decoded, err := base64.RawURLEncoding.DecodeString(head)
	if err != nil {
		return false
	}
	c, err := readObject(decoded)
	return err == nil && c["alg"] != nil
}

// fetchKeys fetches the issuer's key set and returns the keys that are usable for signature
// verification.
func (p *OIDC) fetchKeys(ctx context.Context) ([]jose.JSONWebKey, error) {
	doc, err := p.metadata.get(ctx)
	if err != nil {
		return nil, err
	}
	body, err := p.client.get(ctx, doc.value.keys, "", maxDocumentBytes)
	if errors.Is(err, ErrRejected) {
		return nil, unavailable(errors.New("issuer denied access to its key set"))
	}
	if err != nil {
		return nil, err
	}
	keys, err := readKeys(body)
	if err != nil {
		return nil, unavailable(err)
	}
	return keys, nil
}

// Limits on an issuer's key set.
const (
	maxKeys    = 32
	maxRSABits = 8192 // maximum RSA key size, in bits; larger keys make signature verification too expensive
	maxKeyName = 1024 // maximum combined length of a key's ID and algorithm name, in bytes

	maxKeyBytes = 16 << 10 // maximum size of a key's JSON, whose certificates grow when parsed
)

func readKeys(body []byte) ([]jose.JSONWebKey, error) {
	var set struct {
		Keys []json.RawMessage `json:"keys"`
	}
	if err := json.Unmarshal(body, &set); err != nil {
		return nil, fmt.Errorf("key set is not valid JSON: %w", err)
	}
	var keys []jose.JSONWebKey
	for _, raw := range set.Keys[:min(len(set.Keys), 2*maxKeys)] {
		var key jose.JSONWebKey
		// Ignore unsupported keys (RFC 7517, section 5).
		if len(raw) > maxKeyBytes || json.Unmarshal(raw, &key) != nil {
			continue
		}
		if !key.IsPublic() || key.Use == "enc" || len(key.KeyID)+len(key.Algorithm) > maxKeyName {
			continue
		}
		if long, ok := key.Key.(*rsa.PublicKey); ok {
			if long.N.BitLen() > maxRSABits {
				continue
			}
			long.N = new(big.Int).Set(long.N) // Free the space of leading zeros.
		}
		// Drop the key's certificates, which are never used.
		key = jose.JSONWebKey{Key: key.Key, KeyID: key.KeyID, Algorithm: key.Algorithm}
		keys = append(keys, key)
		if len(keys) == maxKeys {
			break
		}
	}
	if len(keys) == 0 {
		return nil, errors.New("key set contains no usable signing keys")
	}
	return keys, nil
}
