package apns

import (
	"crypto"
	"crypto/hmac"
	"crypto/sha1"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"unicode/utf16"

	"software.sslmate.com/src/go-pkcs12"

	"github.com/trellisdb/trellis/push/provider"
)

// maxFileSize is the maximum size of a PKCS#12 file in bytes, which also limits the key size.
// Typical files are 3,000 to 10,000 bytes long.
const maxFileSize = 32 << 10

// maxIterations is the maximum iteration count for each password-based key derivation. Typical
// files use 2,000 to 600,000 iterations.
const maxIterations = 1_000_000

// keyPair is a certificate chain and its private key.
type keyPair struct {
	leaf  *x509.Certificate
	chain [][]byte // DER-encoded certificates, leaf first
	key   crypto.PrivateKey
}

// openStored decodes the certificate stored in a notifier's secrets.
func openStored(secrets provider.Secrets) (*keyPair, error) {
	content, err := base64.StdEncoding.DecodeString(secrets["p12Certificate"])
	if err != nil {
		return nil, errors.New("stored certificate is malformed")
	}
	return openP12(content, secrets["certificatePassword"])
}

// openP12 decodes a PKCS#12 file in bounded time. The go-pkcs12 package performs as many key
// derivation iterations as the file specifies, so openP12 checks the iteration counts first. The
// count for a key inside an encrypted section cannot be checked, so openP12 reorders the sections
// to keep go-pkcs12 from decrypting such a key; see checkedSafe. If go-pkcs12 ever limits
// iterations itself, openP12 can be replaced by a call to DecodeChain.
func openP12(content []byte, password string) (*keyPair, error) {
	if len(content) > maxFileSize {
		return nil, fmt.Errorf("file exceeds %d bytes", maxFileSize)
	}
	safe, err := checkedSafe(content)
	if err != nil {
		return nil, err
	}
	var key any
	var leaf *x509.Certificate
	var others []*x509.Certificate
	for _, macPassword := range macPasswords(password) {
		var file []byte
		if file, err = withMAC(safe, macPassword); err != nil {
			return nil, err
		}
		if key, leaf, others, err = pkcs12.DecodeChain(file, password); err == nil {
			break
		}
	}
	if err != nil {
		return nil, err
	}
	return matchKeyPair(key, append([]*x509.Certificate{leaf}, others...))
}

// maxEntries limits the entries of a file's certificates that take far more memory when parsed.
const maxEntries = 512

// matchKeyPair finds the certificate that matches key, at any position in certificates, and uses it
// as the leaf.
func matchKeyPair(key any, certificates []*x509.Certificate) (*keyPair, error) {
	signer, ok := key.(crypto.Signer)
	if !ok {
		return nil, errors.New("private key does not support signing")
	}
	public, ok := signer.Public().(interface{ Equal(crypto.PublicKey) bool })
	if !ok {
		return nil, errors.New("unsupported public key type")
	}
	at := slices.IndexFunc(certificates, func(c *x509.Certificate) bool { return public.Equal(c.PublicKey) })
	if at < 0 {
		return nil, errors.New("no certificate matches the private key")
	}
	p := &keyPair{leaf: certificates[at], key: key, chain: [][]byte{certificates[at].Raw}}
	entries := 0
	for i, c := range certificates {
		entries += len(c.URIs) + len(c.Extensions) + len(c.Policies) + len(c.UnknownExtKeyUsage) + len(c.Subject.Names) + len(c.Issuer.Names)
		if entries > maxEntries {
			return nil, fmt.Errorf("certificates exceed %d names, extensions and policies", maxEntries)
		}
		if i != at {
			p.chain = append(p.chain, c.Raw)
		}
	}
	return p, nil
}

// These types describe the parts of a PKCS#12 file that are inspected (RFC 7292, section 4).
type (
	pfx struct {
		Version  int
		AuthSafe contentInfo
		MAC      asn1.RawValue `asn1:"optional"`
	}
	contentInfo struct {
		ContentType asn1.ObjectIdentifier
		Content     asn1.RawValue `asn1:"tag:0,explicit,optional"`
	}
	encryptedData struct {
		Version int
		Content struct {
			ContentType asn1.ObjectIdentifier
			Algorithm   pkix.AlgorithmIdentifier
			Encrypted   asn1.RawValue `asn1:"tag:0,optional"`
		}
	}
	safeBag struct {
		ID         asn1.ObjectIdentifier
		Value      asn1.RawValue `asn1:"tag:0,explicit"`
		Attributes asn1.RawValue `asn1:"set,optional"`
	}
	shroudedKey struct {
		Algorithm pkix.AlgorithmIdentifier
		Encrypted []byte
	}
)

var (
	oidData          = asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 7, 1}
	oidEncryptedData = asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 7, 6}
	oidKeyBag        = asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 12, 10, 1, 1}
	oidShroudedBag   = asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 12, 10, 1, 2}
	oidPBES2         = asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 5, 13}
	oidSHA1          = asn1.ObjectIdentifier{1, 3, 14, 3, 2, 26}
)

// checkedSafe validates a PKCS#12 file and returns its AuthenticatedSafe structure, with the
// unencrypted sections moved to the front. The unencrypted sections must contain exactly one key.
// The go-pkcs12 package then reads that key first, and rejects any further key without decrypting
// it. As a result, it never decrypts a key inside an encrypted section, whose iteration count
// cannot be checked.
func checkedSafe(content []byte) ([]byte, error) {
	var file pfx
	if err := unmarshal(content, &file); err != nil {
		return nil, err
	}
	if file.Version != 3 || !file.AuthSafe.ContentType.Equal(oidData) {
		return nil, errors.New("not a password-protected PKCS#12 file")
	}
	var octets []byte
	if err := unmarshal(file.AuthSafe.Content.Bytes, &octets); err != nil {
		return nil, err
	}
	var contents []asn1.RawValue
	if err := unmarshal(octets, &contents); err != nil {
		return nil, err
	}
	var plain, encrypted []asn1.RawValue
	keys := 0
	for _, raw := range contents {
		var info contentInfo
		if err := unmarshal(raw.FullBytes, &info); err != nil {
			return nil, err
		}
		switch {
		case info.ContentType.Equal(oidData):
			n, err := checkedBags(info.Content.Bytes)
			if err != nil {
				return nil, err
			}
			keys += n
			plain = append(plain, raw)
		case info.ContentType.Equal(oidEncryptedData):
			var data encryptedData
			if err := unmarshal(info.Content.Bytes, &data); err != nil {
				return nil, err
			}
			if err := checkIterations(data.Content.Algorithm); err != nil {
				return nil, err
			}
			encrypted = append(encrypted, raw)
		default:
			return nil, errors.New("unsupported PKCS#12 content type")
		}
	}
	if keys != 1 {
		return nil, fmt.Errorf("PKCS#12 file must have exactly 1 key outside its encrypted sections (got %d)", keys)
	}
	return asn1.Marshal(append(plain, encrypted...))
}

// checkedBags counts the keys in an unencrypted section and checks their iteration counts.
func checkedBags(content []byte) (keys int, err error) {
	var octets []byte
	if err := unmarshal(content, &octets); err != nil {
		return 0, err
	}
	var bags []safeBag
	if err := unmarshal(octets, &bags); err != nil {
		return 0, err
	}
	for _, bag := range bags {
		switch {
		case bag.ID.Equal(oidKeyBag):
			keys++
		case bag.ID.Equal(oidShroudedBag):
			keys++
			var key shroudedKey
			if err := unmarshal(bag.Value.Bytes, &key); err != nil {
				return 0, err
			}
			if err := checkIterations(key.Algorithm); err != nil {
				return 0, err
			}
		}
	}
	return keys, nil
}

// checkIterations validates the iteration count of a password-based encryption algorithm. It
// handles PBKDF2 within PBES2 and the older schemes, whose parameters all start with a salt and a
// count.
func checkIterations(algorithm pkix.AlgorithmIdentifier) error {
	parameters := algorithm.Parameters.FullBytes
	if algorithm.Algorithm.Equal(oidPBES2) {
		var p struct {
			KDF    pkix.AlgorithmIdentifier
			Cipher pkix.AlgorithmIdentifier
		}
		if err := unmarshal(parameters, &p); err != nil {
			return err
		}
		parameters = p.KDF.Parameters.FullBytes
	}
	var p []asn1.RawValue // salt, iteration count, and optional further fields
	if err := unmarshal(parameters, &p); err != nil {
		return err
	}
	if len(p) < 2 {
		return errors.New("incomplete cipher parameters")
	}
	var count int
	if err := unmarshal(p[1].FullBytes, &count); err != nil {
		return err
	}
	if count < 1 || count > maxIterations {
		return fmt.Errorf("PKCS#12 iteration count must be between 1 and %d (got %d)", maxIterations, count)
	}
	return nil
}

// macPasswords returns the possible encodings of a password for computing a PKCS#12 file's MAC (RFC
// 7292, appendix B.1). An empty password has two encodings, because some tools encode it as a NUL
// terminator and others as an empty byte string. The go-pkcs12 package decrypts the file with
// whichever encoding matches the MAC.
func macPasswords(password string) [][]byte {
	var terminated []byte
	for _, unit := range utf16.Encode([]rune(password)) {
		terminated = binary.BigEndian.AppendUint16(terminated, unit)
	}
	terminated = append(terminated, 0, 0)
	if password == "" {
		return [][]byte{terminated, nil}
	}
	return [][]byte{terminated}
}

// withMAC wraps an AuthenticatedSafe structure in a new PKCS#12 file whose MAC key is derived with
// a single iteration. The MAC of the original file need not be verified, because a wrong password
// also causes decryption to fail.
func withMAC(safe, password []byte) ([]byte, error) {
	salt := []byte("trellis.")
	mac := hmac.New(sha1.New, macKey(salt, password))
	mac.Write(safe)
	octets, err := asn1.Marshal(safe)
	if err != nil {
		return nil, err
	}
	type digestInfo struct {
		Algorithm pkix.AlgorithmIdentifier
		Digest    []byte
	}
	type macData struct {
		MAC        digestInfo
		Salt       []byte
		Iterations int `asn1:"optional,default:1"`
	}
	return asn1.Marshal(struct {
		Version  int
		AuthSafe contentInfo
		MAC      macData
	}{
		Version:  3,
		AuthSafe: contentInfo{ContentType: oidData, Content: asn1.RawValue{Class: asn1.ClassContextSpecific, Tag: 0, IsCompound: true, Bytes: octets}},
		MAC: macData{
			MAC:        digestInfo{Algorithm: pkix.AlgorithmIdentifier{Algorithm: oidSHA1, Parameters: asn1.NullRawValue}, Digest: mac.Sum(nil)},
			Salt:       salt,
			Iterations: 1,
		},
	})
}

// macKey derives a MAC key as specified in RFC 7292, appendix B.2. With SHA-1 and a single
// iteration, the derivation reduces to one hash.
func macKey(salt, password []byte) []byte {
	h := sha1.New()
	for range 64 {
		h.Write([]byte{3})
	}
	h.Write(repeatToBlockSize(salt))
	h.Write(repeatToBlockSize(password))
	return h.Sum(nil)
}

// repeatToBlockSize returns b repeated to fill a whole number of 64-byte blocks.
func repeatToBlockSize(b []byte) []byte {
	n := (len(b) + 63) / 64 * 64
	out := make([]byte, 0, n)
	for len(out) < n {
		out = append(out, b[:min(len(b), n-len(out))]...)
	}
	return out
}

// unmarshal parses a DER value and rejects trailing data.
func unmarshal(der []byte, into any) error {
	rest, err := asn1.Unmarshal(der, into)
	if err != nil {
		return err
	}
	if len(rest) > 0 {
		return errors.New("trailing data after DER value")
	}
	return nil
}
