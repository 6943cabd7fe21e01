package idp

import (
	"context"
	"errors"
	"time"
)

// MaxTokenBytes is the maximum length of a token. Longer tokens are rejected without being parsed.
const MaxTokenBytes = 16 << 10

// Errors returned by [Provider.Check].
var (
	// ErrRejected indicates that the token is malformed, forged, expired or issued to a different
	// client.
	ErrRejected = errors.New("token rejected")
	// ErrUnavailable indicates that the provider is unreachable or returned an invalid response.
	// The token itself may be valid.
	ErrUnavailable = errors.New("identity provider unavailable")
)

// Provider verifies the tokens of one identity provider. It is safe for concurrent use.
type Provider interface {
	// Check verifies a token and returns its owner's profile, which always has an ID. Any error
	// wraps [ErrRejected] or [ErrUnavailable], with details intended for the log.
	Check(ctx context.Context, token string) (Profile, error)
	// Close closes idle connections. Check must not be called afterward.
	Close()
}

// Profile describes a user as reported by a provider. Fields that the provider omits are empty. All
// strings are valid UTF-8 without control characters.
type Profile struct {
	ID            string    // provider's permanent user ID; 1 to 255 visible ASCII characters
	Username      string    // preferred username, at most 256 bytes; neither unique nor permanent
	Name          string    // display name, at most 256 bytes
	Email         string    // email address, at most 254 bytes
	EmailVerified bool      // whether the provider has verified Email
	Picture       string    // HTTP or HTTPS image URL, at most 2,048 bytes
	Expires       time.Time // expiry of the ID token, or zero if unknown
	Raw           []byte    // provider's full JSON profile, at most MaxProfileBytes

	Grant *AppleGrant // set only after the exchange of an authorization code with Apple
}

// wellFormed reports whether token has a valid length and consists only of visible ASCII
// characters, as RFC 6750 requires.
func wellFormed(token string) bool {
	if token == "" || len(token) > MaxTokenBytes {
		return false
	}
	for i := range len(token) {
		if token[i] <= ' ' || token[i] > '~' {
			return false
		}
	}
	return true
}
