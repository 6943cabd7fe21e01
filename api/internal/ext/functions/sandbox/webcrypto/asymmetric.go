package webcrypto

import (
	"crypto/ecdh"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/rsa"
	"errors"
	"fmt"
	"math/big"
)

// maxEd25519Bytes limits a message, because package ed25519 hashes it without yielding.
const maxEd25519Bytes = 4 << 20

var errWrongKey = exception("InvalidAccessError", "the key does not support this operation")

// useKey signs or decrypts with a private key, and verifies or encrypts with a public key.
func (r *request) useKey(key any) ([]byte, error) {
	switch {
	case r.Name == "RSA-PSS" && r.SaltLength == 0 && !r.AnySalt: // Package rsa would accept any length.
		return nil, exception("NotSupportedError", "saltLength must be positive; use the size of the hash, which is %d", r.hash.Size())
	case r.Name == "Ed25519" && len(r.data) > maxEd25519Bytes:
		return nil, fmt.Errorf("data must be at most %d bytes; sign its digest instead", maxEd25519Bytes)
	}
	pss := &rsa.PSSOptions{SaltLength: int(min(r.SaltLength, maxPublicBits))}
	switch key := key.(type) {
	case *rsa.PrivateKey:
		switch r.Name {
		case "RSA-OAEP":
			return rsa.DecryptOAEP(r.hash.New(), nil, key, r.data, r.Label)
		case "RSA-PSS":
			return rsa.SignPSS(rand.Reader, key, r.hash, r.sum(r.hash.New()), pss)
		}
		return rsa.SignPKCS1v15(nil, key, r.hash, r.sum(r.hash.New()))
	case *rsa.PublicKey:
		switch r.Name {
		case "RSA-OAEP":
			return rsa.EncryptOAEP(r.hash.New(), rand.Reader, key, r.data, r.Label)
		case "RSA-PSS":
			return boolean(rsa.VerifyPSS(key, r.hash, r.sum(r.hash.New()), r.Signature, pss) == nil), nil
		}
		return boolean(rsa.VerifyPKCS1v15(key, r.hash, r.sum(r.hash.New()), r.Signature) == nil), nil
	case *ecdsa.PrivateKey:
		first, second, err := ecdsa.Sign(rand.Reader, key, r.sum(r.hash.New()))
		if err != nil {
			return nil, err
		}
		size := coordinateBytes(key.Curve)
		return append(first.FillBytes(make([]byte, size)), second.FillBytes(make([]byte, size))...), nil
	case *ecdsa.PublicKey:
		size := coordinateBytes(key.Curve)
		return boolean(len(r.Signature) == 2*size &&
			ecdsa.Verify(key, r.sum(r.hash.New()), new(big.Int).SetBytes(r.Signature[:size]), new(big.Int).SetBytes(r.Signature[size:]))), nil
	case ed25519.PrivateKey:
		return ed25519.Sign(key, r.data), nil
	case ed25519.PublicKey:
		return boolean(ed25519.Verify(key, r.data, r.Signature)), nil
	}
	return nil, errWrongKey
}

// agree returns the secret that key shares with the request's public key.
func (r *request) agree(key any) ([]byte, error) {
	peer, err := r.parse("spki", r.Public)
	if k, ok := key.(*ecdsa.PrivateKey); ok && err == nil {
		key, err = k.ECDH()
	}
	if k, ok := peer.(*ecdsa.PublicKey); ok && err == nil {
		peer, err = k.ECDH()
	}
	if err != nil {
		return nil, err
	}
	private, isPrivate := key.(*ecdh.PrivateKey)
	public, isPublic := peer.(*ecdh.PublicKey)
	if !isPrivate || !isPublic {
		return nil, errWrongKey
	}
	return private.ECDH(public)
}

func (r *request) generate() (any, error) {
	switch family := r.family(); {
	case family == "RSA":
		return r.generateRSA()
	case family == "X25519":
		return ecdh.X25519().GenerateKey(rand.Reader)
	case family == "Ed25519":
		_, key, err := ed25519.GenerateKey(rand.Reader)
		return key, err
	case curves[family] != nil:
		return ecdsa.GenerateKey(curves[family], rand.Reader)
	}
	return nil, errWrongKey
}

// generateRSA replaces [rsa.GenerateKey], which can run for seconds without yielding.
func (r *request) generateRSA() (*rsa.PrivateKey, error) {
	if r.ModulusLength < minBits || r.ModulusLength > maxPrivateBits || r.ModulusLength%16 != 0 {
		return nil, fmt.Errorf("modulusLength must be a multiple of 16 from %d to %d (got %d)", minBits, maxPrivateBits, r.ModulusLength)
	}
	e := new(big.Int).SetBytes(r.PublicExponent)
	one := big.NewInt(1)
	if !e.IsInt64() || (e.Int64() != 3 && e.Int64() != 65537) {
		return nil, errors.New("publicExponent must be 3 or 65537; use new Uint8Array([1, 0, 1])")
	}
	p, q := r.randomPrime(e), r.randomPrime(e)
	pOrder := new(big.Int).Sub(p, one)
	qOrder := new(big.Int).Sub(q, one)
	order := new(big.Int).Mul(pOrder, qOrder)
	order.Div(order, new(big.Int).GCD(nil, nil, pOrder, qOrder))
	key := &rsa.PrivateKey{PublicKey: rsa.PublicKey{N: new(big.Int).Mul(p, q), E: int(e.Int64())}, D: new(big.Int).ModInverse(e, order), Primes: []*big.Int{p, q}}
	r.check()
	key.Precompute()
	return key, key.Validate()
}

// randomPrime returns a prime p with half of the modulus's bits, such that e does not divide p-1.
func (r *request) randomPrime(e *big.Int) *big.Int {
	random, smallFactors := make([]byte, r.ModulusLength/16), new(big.Int).MulRange(2, 2000)
	var p, scratch big.Int
	for {
		r.check()
		_, _ = rand.Read(random) // Read never fails.
		random[0] |= 0xc0        // The product of two such numbers has the full length.
		random[len(random)-1] |= 1
		p.SetBytes(random)
		if scratch.Mod(&p, e).Int64() != 1 && scratch.GCD(nil, nil, smallFactors, &p).BitLen() == 1 && p.ProbablyPrime(4) {
			return &p
		}
	}
}
