package postgres

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"
)

var errInvalidToken = errors.New("token is malformed, has an invalid signature or has expired")

// NewToken returns a JWT with the algorithm HS256, with which [Serve] authenticates a user.
func NewToken(secret, userID string, expires time.Time) string {
	header := base64.RawURLEncoding.EncodeToString([]byte(`{"alg":"HS256","typ":"JWT"}`))
	claims := base64.RawURLEncoding.EncodeToString(fmt.Appendf(nil, `{"sub":%q,"exp":%d}`, userID, expires.Unix()))
	return sign(secret, header, claims)
}

// sign returns the token that consists of the encoded header and claims, and of their signature.
func sign(secret, header, claims string) string {
	content := header + "." + claims
	mac := hmac.New(sha256.New, []byte(secret))
	mac.Write([]byte(content))
	return content + "." + base64.RawURLEncoding.EncodeToString(mac.Sum(nil))
}

// authenticate returns the user ID for the value of an Authorization header, or "" if the value is
// empty. It does not use a JOSE library, whose generality would add to PostgreSQL's CPU time.
func authenticate(secret, authorization string, now time.Time) (userID string, err error) {
	if authorization == "" {
		return "", nil
	}
	token := strings.TrimPrefix(authorization, "Bearer ")
	parts := strings.SplitN(token, ".", 3)
	if len(parts) != 3 || !hmac.Equal([]byte(token), []byte(sign(secret, parts[0], parts[1]))) {
		return "", errInvalidToken
	}
	payload, err := base64.RawURLEncoding.DecodeString(parts[1])
	if err != nil {
		return "", errInvalidToken
	}
	var claims struct {
		Subject string `json:"sub"`
		Expires int64  `json:"exp"`
	}
	if err := json.Unmarshal(payload, &claims); err != nil {
		return "", errInvalidToken
	}
	if claims.Expires <= now.Unix() {
		return "", errInvalidToken
	}
	return claims.Subject, nil
}
