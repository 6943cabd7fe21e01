package fcm

import (
	"context"
	"crypto/rsa"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"net/url"
	"strings"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/egress"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/push/provider"
)

const (
	googleTokenURL    = "https://oauth2.googleapis.com/token"
	scope             = "https://www.googleapis.com/auth/firebase.messaging"
	assertionLifetime = 3600    // lifetime of a JWT assertion, in seconds
	maxTokenURL       = 2 << 10 // maximum length of token_uri, in bytes
	maxKeySize        = 6 << 10 // maximum size of a private key, in bytes; an 8192-bit RSA key needs fewer than 5,000 bytes
)

// account is a Google service account.
type account struct {
	project, email, keyID string
	tokenURL              string // OAuth token endpoint
	operatorEndpoint      bool   // whether the operator configured tokenURL
	key                   *rsa.PrivateKey
}

// parseAccount parses the JSON key file of a service account. If the second argument is not empty,
// it is used as the URL of the OAuth token endpoint instead of the file's token_uri field.
func parseAccount(text, tokens string) (*account, error) {
	var parsed struct {
		Project string `json:"project_id"`
		Email   string `json:"client_email"`
		Key     string `json:"private_key"`
		KeyID   string `json:"private_key_id"`
		Tokens  string `json:"token_uri"`
	}
	if err := json.Unmarshal([]byte(text), &parsed); err != nil {
		return nil, fault.New(fault.IllegalArgument, "serviceAccount must be a JSON object with string values")
	}
	for _, need := range []struct{ name, value string }{
		{"project_id", parsed.Project}, {"client_email", parsed.Email}, {"private_key", parsed.Key},
	} {
		if need.value == "" {
			return nil, fault.New(fault.IllegalArgument, "serviceAccount is missing %s", need.name)
		}
	}
	switch {
	case len(parsed.Project) > 128 || strings.ContainsFunc(parsed.Project, invalidProjectRune):
		return nil, fault.New(fault.IllegalArgument, "serviceAccount has an invalid project_id")
	case len(parsed.Email) > 320:
		return nil, fault.New(fault.IllegalArgument, "client_email in serviceAccount must be at most 320 bytes long (got %d)", len(parsed.Email))
	case len(parsed.KeyID) > 256:
		return nil, fault.New(fault.IllegalArgument, "private_key_id in serviceAccount must be at most 256 bytes long (got %d)", len(parsed.KeyID))
	}
	a := &account{project: parsed.Project, email: parsed.Email, keyID: parsed.KeyID, tokenURL: tokens, operatorEndpoint: tokens != ""}
	if !a.operatorEndpoint {
		a.tokenURL = parsed.Tokens
		if a.tokenURL == "" {
			a.tokenURL = googleTokenURL
		}
		if len(a.tokenURL) > maxTokenURL {
			return nil, fault.New(fault.IllegalArgument, "token_uri in serviceAccount must be at most %d bytes long (got %d)", maxTokenURL, len(a.tokenURL))
		}
		if u, err := egress.ParseURL(a.tokenURL); err != nil || !isGoogle(u) {
			return nil, fault.New(fault.IllegalArgument, "token_uri in serviceAccount must be a Google https URL")
		}
	}
	var err error
	a.key, err = parseKey(parsed.Key)
	return a, err
}

// invalidProjectRune reports whether r is not allowed in a project ID, including a domain-scoped
// ID.
func invalidProjectRune(r rune) bool {
	return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && !strings.ContainsRune("-_.:", r)
}

func isGoogle(u *url.URL) bool {
	host := casefold.Host(u.Hostname())
	return host == "accounts.google.com" || strings.HasSuffix(host, ".googleapis.com")
}

// parseKey parses a PEM-encoded RSA private key.
func parseKey(text string) (*rsa.PrivateKey, error) {
	errInvalid := fault.New(fault.IllegalArgument, "private_key in serviceAccount is malformed")
	block, _ := pem.Decode([]byte(text))
	if block == nil || len(block.Bytes) > maxKeySize {
		return nil, errInvalid
	}
	if key, err := x509.ParsePKCS1PrivateKey(block.Bytes); err == nil {
		return validateKeySize(key)
	}
	parsed, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		return nil, errInvalid
	}
	key, ok := parsed.(*rsa.PrivateKey)
	if !ok {
		return nil, fault.New(fault.IllegalArgument, "private_key in serviceAccount must be an RSA key")
	}
	return validateKeySize(key)
}

func validateKeySize(key *rsa.PrivateKey) (*rsa.PrivateKey, error) {
	if bits := key.N.BitLen(); bits < 2048 || bits > 8192 {
		return nil, fault.New(fault.IllegalArgument, "private_key in serviceAccount must have 2048 to 8192 bits (got %d)", bits)
	}
	return key, nil
}

// grant fetches an access token with a JWT bearer grant (RFC 7523).
func (a *account) grant(ctx context.Context, c *egress.Client, cfg *provider.Config) (provider.Grant, provider.Result) {
	now := cfg.Now().Unix()
	header := map[string]any{"typ": "JWT"}
	if a.keyID != "" {
		header["kid"] = a.keyID
	}
	assertion, err := provider.SignJWT(a.key, header, map[string]any{
		"iss": a.email, "sub": a.email, "aud": a.tokenURL, "scope": scope, "iat": now, "exp": now + assertionLifetime,
	})
	if err != nil {
		return provider.Grant{}, provider.Block("invalid_grant", "failed to sign with the service account key")
	}
	form := url.Values{"grant_type": {"urn:ietf:params:oauth:grant-type:jwt-bearer"}, "assertion": {assertion}}
	return provider.FetchGrant(ctx, c, cfg.Now, a.tokenURL, form, assertion)
}
