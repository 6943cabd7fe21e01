package idp

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
)

// AppleIssuer is the OpenID Connect issuer of Sign in with Apple.
const AppleIssuer = "https://appleid.apple.com"

// appleSecretLifetime is the lifetime of a client secret. Each secret is used for one request, so
// the lifetime only has to cover clock skew.
const appleSecretLifetime = 10 * time.Minute

// AppleKey is the key with which a developer team signs its client secrets.
type AppleKey struct {
	TeamID, KeyID string
	PEM           string // content of the .p8 file
}

// Check returns an error unless the key is a P-256 private key in PKCS #8 format. The error
// contains no part of the key.
func (k *AppleKey) Check() error {
	_, err := k.parse()
	return err
}

func (k *AppleKey) parse() (*ecdsa.PrivateKey, error) {
	if block, _ := pem.Decode([]byte(k.PEM)); block != nil {
		parsed, err := x509.ParsePKCS8PrivateKey(block.Bytes)
		if key, ok := parsed.(*ecdsa.PrivateKey); err == nil && ok && key.Curve == elliptic.P256() {
			return key, nil
		}
	}
	return nil, errors.New("private_key must be the content of a .p8 file: a P-256 key in PEM-encoded PKCS #8 format")
}

// clientSecret returns a signed JWT that authenticates the client at the issuer's token endpoint.
func (k *AppleKey) clientSecret(issuer, clientID string, now time.Time) (string, error) {
	key, err := k.parse()
	if err != nil {
		return "", err
	}
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: jose.JSONWebKey{Key: key, KeyID: k.KeyID}}, nil)
	if err != nil {
		return "", fmt.Errorf("create signer for client secret: %w", err)
	}
	return jwt.Signed(signer).Claims(jwt.Claims{
		Issuer: k.TeamID, Subject: clientID, Audience: jwt.Audience{issuer}, IssuedAt: jwt.NewNumericDate(now), Expiry: jwt.NewNumericDate(now.Add(appleSecretLifetime)),
	}).Serialize()
}

// AppleName returns the display name in the user field of Apple's callback, or "" if there is none.
// Apple sends the field only at a user's first sign-in. It is unsigned and passes through the
// browser, so nothing else may be taken from it, and in particular not the email address.
func AppleName(user string) string {
	c, err := readObject([]byte(user))
	if err != nil {
		return ""
	}
	name := c.object("name")
	return SanitizeName(name.text("firstName") + " " + name.text("lastName"))
}

// SanitizeName makes a string valid as [Profile.Name].
func SanitizeName(name string) string { return sanitize(name, 256) }
