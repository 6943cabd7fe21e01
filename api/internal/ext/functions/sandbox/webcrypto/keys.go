package webcrypto

import (
	"bytes"
	"cmp"
	"crypto"
	"crypto/ecdh"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rsa"
	"crypto/x509"
	"encoding/asn1"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"strings"

	"github.com/go-jose/go-jose/v4"
)

// Limits of RSA keys. They bound the time of an operation, which cannot yield.
const (
	minBits        = 1024
	maxPrivateBits = 4096
	maxPublicBits  = 8192
	maxKeyBytes    = 8 << 10 // in any format
)

const supportedKeys = "the key type must be RSA (not RSA-PSS), Ed25519, X25519, or P-256, P-384 or P-521 " +
	"as written by openssl ec -param_enc named_curve -conv_form uncompressed"

var (
	curves    = map[string]elliptic.Curve{"P-256": elliptic.P256(), "P-384": elliptic.P384(), "P-521": elliptic.P521()}
	base64URL = base64.RawURLEncoding
)

type privateKey interface{ Public() crypto.PublicKey }

func coordinateBytes(curve elliptic.Curve) int { return (curve.Params().BitSize + 7) / 8 }

func publicPart(key any) any {
	if private, ok := key.(privateKey); ok {
		return private.Public()
	}
	return key
}

// family returns "RSA" or the name of the curve that the request's algorithm uses.
func (r *request) family() string {
	if strings.HasPrefix(r.Name, "RSA") {
		return "RSA"
	}
	return cmp.Or(r.NamedCurve, r.Name)
}

// parse decodes a public or private key, and checks that it suits the request's algorithm.
func (r *request) parse(format string, data []byte) (key any, err error) {
	switch {
	case len(data) > maxKeyBytes:
		err = fmt.Errorf("it exceeds %d bytes", maxKeyBytes)
	case format != "raw" && bytes.HasPrefix(data, []byte("-----")):
		err = errors.New("remove the PEM header and footer, and decode the base64")
	case format == "spki":
		if key, err = x509.ParsePKIXPublicKey(data); err != nil { // The error is meant for Go programmers.
			err = errors.New("convert a certificate with openssl x509 -pubkey -noout, or PKCS #1 with openssl rsa -RSAPublicKey_in -pubout; " + supportedKeys)
		}
	case format == "pkcs8":
		key, err = parsePKCS8(data)
	case format == "jwk":
		key, err = r.parseJWK(data)
	default:
		key, err = r.parsePoint(data)
	}
	if err != nil {
		return nil, exception("DataError", "invalid %s key: %v", format, err)
	}
	family := "an unsupported algorithm"
	switch public := publicPart(key).(type) {
	case *rsa.PublicKey:
		family = "RSA"
		if bits := public.N.BitLen(); bits < minBits || bits > maxPublicBits {
			return nil, exception("DataError", "an RSA key must have %d to %d bits (got %d)", minBits, maxPublicBits, bits)
		}
		if public.E < 3 || public.E%2 == 0 || public.E>>31 != 0 {
			return nil, exception("DataError", "the public exponent must be odd, at least 3 and less than 2^31")
		}
	case *ecdsa.PublicKey:
		family = public.Params().Name
	case ed25519.PublicKey:
		family = "Ed25519"
	case *ecdh.PublicKey:
		family = "X25519"
	}
	if family != r.family() {
		return nil, exception("DataError", "the key must be for %s, but is for %s", r.family(), family)
	}
	return key, nil
}

// checkPrivateSize bounds the numbers of a private RSA key before any arithmetic uses them.
func checkPrivateSize(n, d *big.Int, halfSized ...*big.Int) error {
	bits := max(n.BitLen(), d.BitLen())
	for _, number := range halfSized {
		bits = max(bits, 2*(number.BitLen()-64))
	}
	if bits > maxPrivateBits {
		return fmt.Errorf("a private RSA key must have at most %d bits, and primes of similar size", maxPrivateBits)
	}
	return nil
}

func parsePKCS8(data []byte) (any, error) {
	var outer struct {
		Version   int
		Algorithm struct{ ID asn1.ObjectIdentifier }
		Key       []byte
	}
	if _, err := asn1.Unmarshal(data, &outer); err != nil {
		return nil, errors.New("convert it to unencrypted PKCS #8 with openssl pkcs8 -topk8 -nocrypt")
	}
	if rsaEncryption := (asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 1, 1}); outer.Algorithm.ID.Equal(rsaEncryption) {
		var numbers []*big.Int // version, n, e, d, p, q, dp, dq, qi
		if _, err := asn1.Unmarshal(outer.Key, &numbers); err != nil || len(numbers) != 9 {
			return nil, errors.New("an RSA key must have exactly two primes, and their CRT values")
		}
		if err := checkPrivateSize(numbers[1], numbers[3], numbers[4:]...); err != nil {
			return nil, err
		}
	}
	key, err := x509.ParsePKCS8PrivateKey(data)
	if err != nil {
		return nil, fmt.Errorf("%w; %s", err, supportedKeys)
	}
	return key, nil
}

// parsePoint decodes a public key in the raw format.
func (r *request) parsePoint(data []byte) (any, error) {
	if curve := curves[r.NamedCurve]; curve != nil {
		if x, y := elliptic.UnmarshalCompressed(curve, data); x != nil {
			data = append(append([]byte{4}, data[1:]...), y.FillBytes(make([]byte, coordinateBytes(curve)))...)
		}
		return ecdsa.ParseUncompressedPublicKey(curve, data)
	}
	if len(data) != ed25519.PublicKeySize {
		return nil, fmt.Errorf("it must be 32 bytes (got %d)", len(data))
	}
	if r.Name == "Ed25519" {
		return ed25519.PublicKey(data), nil
	}
	return ecdh.X25519().NewPublicKey(data)
}

// parseJWK decodes the numbers of a JSON Web Key, which the guest has converted to standard base64.
// The parser of go-jose is unsuitable because it lacks X25519 and validates RSA keys of any size.
func (r *request) parseJWK(data []byte) (any, error) {
	var jwk struct{ N, E, D, P, Q, DP, DQ, QI, X, Y []byte }
	if err := json.Unmarshal(data, &jwk); err != nil {
		return nil, err
	}
	if r.family() == "RSA" {
		number := func(b []byte) *big.Int { return new(big.Int).SetBytes(b) }
		key := &rsa.PrivateKey{PublicKey: rsa.PublicKey{N: number(jwk.N)}, D: number(jwk.D), Primes: []*big.Int{number(jwk.P), number(jwk.Q)}}
		if e := number(jwk.E); e.BitLen() < 32 {
			key.E = int(e.Int64())
		}
		if jwk.D == nil {
			return &key.PublicKey, nil
		}
		if min(len(jwk.P), len(jwk.Q), len(jwk.DP), len(jwk.DQ), len(jwk.QI)) == 0 {
			return nil, errors.New("a private RSA key must have p, q, dp, dq and qi")
		}
		dp := number(jwk.DP)
		dq := number(jwk.DQ)
		qi := number(jwk.QI)
		if err := checkPrivateSize(key.N, key.D, key.Primes[0], key.Primes[1], dp, dq, qi); err != nil {
			return nil, err
		}
		key.Precomputed = rsa.PrecomputedValues{Dp: dp, Dq: dq, Qinv: qi}
		key.Precompute()
		return key, key.Validate()
	}
	point, curve := jwk.X, curves[r.NamedCurve]
	if curve != nil {
		if size := coordinateBytes(curve); len(jwk.X) != size || len(jwk.Y) != size {
			return nil, fmt.Errorf("x and y must be %d bytes each", size)
		}
		point = append(append([]byte{4}, jwk.X...), jwk.Y...)
	}
	public, err := r.parsePoint(point)
	if err != nil {
		return public, err
	}
	if jwk.D == nil {
		return public, nil
	}
	var private privateKey
	switch {
	case curve != nil:
		private, err = ecdsa.ParseRawPrivateKey(curve, jwk.D)
	case len(jwk.D) != ed25519.SeedSize:
		return nil, errors.New("d must be 32 bytes")
	case r.Name == "Ed25519":
		private = ed25519.NewKeyFromSeed(jwk.D)
	default:
		private, err = ecdh.X25519().NewPrivateKey(jwk.D)
	}
	if err != nil {
		return private, err
	}
	if !public.(interface{ Equal(crypto.PublicKey) bool }).Equal(private.Public()) {
		return private, errors.New("d does not match the public key")
	}
	return private, nil
}

// describe returns the JSON from which the guest creates CryptoKey objects.
func describe(key any) ([]byte, error) {
	fields := map[string]any{}
	var err error
	fields["public"], err = x509.MarshalPKIXPublicKey(publicPart(key))
	if _, ok := key.(privateKey); ok && err == nil {
		fields["private"], err = x509.MarshalPKCS8PrivateKey(key)
	}
	if err != nil {
		return nil, err
	}
	if public, ok := publicPart(key).(*rsa.PublicKey); ok {
		fields["modulusLength"], fields["publicExponent"] = public.N.BitLen(), big.NewInt(int64(public.E)).Bytes()
	}
	return json.Marshal(fields)
}

// export encodes a key in the format "raw" or "jwk".
func export(format string, key any) ([]byte, error) {
	if format == "raw" {
		switch key := key.(type) {
		case *ecdsa.PublicKey:
			return key.Bytes()
		case *ecdh.PublicKey:
			return key.Bytes(), nil
		case ed25519.PublicKey:
			return key, nil
		}
		return nil, errWrongKey
	}
	public, isX25519 := publicPart(key).(*ecdh.PublicKey)
	if !isX25519 {
		return jose.JSONWebKey{Key: key}.MarshalJSON()
	}
	jwk := map[string]string{"kty": "OKP", "crv": "X25519", "x": base64URL.EncodeToString(public.Bytes())}
	if private, ok := key.(*ecdh.PrivateKey); ok {
		jwk["d"] = base64URL.EncodeToString(private.Bytes())
	}
	return json.Marshal(jwk)
}
