// Package webcrypto implements the primitives of the Web Cryptography API for functions.
//
// The package has no state. The guest stores keys and enforces their usages, and each request
// contains its key, which is validated again. Every operation either has a small upper bound on its
// cost, or regularly calls a function that enforces the run's limits.
package webcrypto

import (
	"crypto"
	"crypto/hkdf"
	"crypto/hmac"
	_ "crypto/md5" // This package registers MD5.
	"crypto/pbkdf2"
	"crypto/rand"
	_ "crypto/sha1" // These packages register the SHA functions.
	_ "crypto/sha256"
	_ "crypto/sha512"
	"encoding"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"hash"
	"slices"
	"strings"
)

const (
	maxHeaderBytes  = 256 << 10
	maxDerivedBytes = 64 << 10
	chunkBytes      = 256 << 10 // input that is processed between two checks
)

var hashes = map[string]crypto.Hash{
	"SHA-1": crypto.SHA1, "SHA-256": crypto.SHA256, "SHA-384": crypto.SHA384, "SHA-512": crypto.SHA512,
	"MD5": crypto.MD5, "SHA-224": crypto.SHA224, // only for the Node.js module crypto
}

// request is an operation's key and parameters. Most fields have the names of the standard.
type request struct {
	Name, Hash, NamedCurve, Format string

	Key, Public                                               []byte // raw, SPKI or PKCS #8
	Signature, IV, Counter, AdditionalData, Label, Salt, Info []byte
	PublicExponent                                            []byte

	Length, TagLength, SaltLength, Iterations, ModulusLength uint32

	Private bool // whether Key is in the PKCS #8 format
	AnySalt bool // whether RSA-PSS signs with the longest salt, and verifies a salt of any length

	data  []byte
	hash  crypto.Hash
	check func()
}

// exception returns an error that the guest throws as the named DOMException.
func exception(name, format string, args ...any) error {
	return fmt.Errorf("%s|%s", name, fmt.Sprintf(format, args...))
}

// Do performs an operation and returns its result in base64. The payload is a line of JSON followed
// by the data in base64. The text of an error starts with the name of a DOMException and "|",
// unless the name is OperationError. check may block, and panics to stop the operation.
func Do(op, payload string, check func()) (string, error) {
	header, data, _ := strings.Cut(payload, "\n")
	if len(header) > maxHeaderBytes {
		return "", fmt.Errorf("the key and the parameters must be at most %d bytes in base64", maxHeaderBytes)
	}
	r := request{Hash: "SHA-256", check: check, data: make([]byte, 0, len(data)/4*3+32)}
	err := json.Unmarshal([]byte(header), &r)
	for ; err == nil && data != ""; data = data[min(len(data), chunkBytes):] {
		check()
		r.data, err = base64.StdEncoding.AppendDecode(r.data, []byte(data[:min(len(data), chunkBytes)]))
	}
	if err != nil {
		return "", fmt.Errorf("malformed request: %w", err)
	}
	r.hash = hashes[r.Hash]
	if r.hash == 0 {
		return "", exception("NotSupportedError", "unknown hash function")
	}
	check()
	result, err := r.do(op)
	if err != nil {
		return "", err
	}
	check()
	return base64.StdEncoding.EncodeToString(result), nil
}

func (r *request) do(op string) ([]byte, error) {
	switch {
	case op == "digest":
		return r.sum(r.hash.New()), nil
	case op == "generate" && r.Name == "":
		secret := make([]byte, (min(r.Length, 8*maxDerivedBytes)+7)/8)
		_, err := rand.Read(secret)
		return secret, err
	case r.Name == "HMAC":
		mac := r.sum(hmac.New(r.hash.New, r.Key))
		if op == "verify" {
			return boolean(hmac.Equal(mac, r.Signature)), nil
		}
		return mac, nil
	case r.Name == "HKDF" || r.Name == "PBKDF2":
		return r.derive()
	case strings.HasPrefix(r.Name, "AES-"):
		return r.cryptAES(op == "encrypt")
	case op == "generate":
		key, err := r.generate()
		if err != nil {
			return nil, err
		}
		return describe(key)
	case op == "import":
		key, err := r.parse(r.Format, r.data)
		if err != nil {
			return nil, err
		}
		return describe(key)
	}
	format := "spki"
	if r.Private {
		format = "pkcs8"
	}
	key, err := r.parse(format, r.Key)
	if err != nil {
		return nil, err
	}
	r.check()
	switch op {
	case "export":
		return export(r.Format, key)
	case "derive":
		return r.agree(key)
	}
	return r.useKey(key)
}

func boolean(b bool) []byte {
	if b {
		return []byte{1}
	}
	return []byte{0}
}

// eachChunk passes data to f in chunks, and checks the run's limits before each one.
func (r *request) eachChunk(data []byte, f func([]byte)) {
	for chunk := range slices.Chunk(data, chunkBytes) {
		r.check()
		f(chunk)
	}
}

func (r *request) sum(h hash.Hash) []byte {
	r.eachChunk(r.data, func(chunk []byte) { h.Write(chunk) })
	return h.Sum(nil)
}

// derive implements HKDF and PBKDF2.
func (r *request) derive() ([]byte, error) {
	size := int(r.Length / 8)
	switch {
	case r.Length%8 != 0 || size > maxDerivedBytes:
		return nil, fmt.Errorf("length must be a multiple of 8 and at most %d (got %d)", 8*maxDerivedBytes, r.Length)
	case r.Name == "HKDF" && len(r.Info) > 4096: // It is hashed once for each block of output.
		return nil, fmt.Errorf("info must be at most 4096 bytes (got %d)", len(r.Info))
	case r.Name == "HKDF":
		return hkdf.Key(r.hash.New, r.Key, r.Salt, string(r.Info), size)
	case r.Iterations == 0:
		return nil, fmt.Errorf("iterations must be positive (got %d)", r.Iterations)
	case size == 0:
		return nil, nil
	}
	newHash := func() hash.Hash { return &yieldingHash{resumableHash: r.hash.New().(resumableHash), check: r.check} }
	return pbkdf2.Key(newHash, string(r.Key), r.Salt, int(r.Iterations), size)
}

// resumableHash has the methods with which HMAC avoids hashing its key for each message.
type resumableHash interface {
	hash.Hash
	encoding.BinaryMarshaler
	encoding.BinaryUnmarshaler
}

// yieldingHash checks the run's limits from within [pbkdf2.Key], which has no other way to stop.
type yieldingHash struct {
	resumableHash
	check     func()
	unchecked int // bytes written since the last check
}

func (h *yieldingHash) Write(p []byte) (int, error) {
	h.unchecked += len(p)
	if h.unchecked >= 16<<10 {
		h.unchecked = 0
		h.check()
	}
	return h.resumableHash.Write(p)
}
