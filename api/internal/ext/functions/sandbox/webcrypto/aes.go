package webcrypto

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/subtle"
	"errors"
	"fmt"
	"math/big"
	"slices"

	josecipher "github.com/go-jose/go-jose/v4/cipher"
)

const maxWrappedBytes = 16 << 10

var errDecryption = errors.New("decryption failed; check the key, the parameters and the data")

// cryptAES encrypts or decrypts the request's data, which it may overwrite.
func (r *request) cryptAES(encrypt bool) ([]byte, error) {
	block, err := aes.NewCipher(r.Key)
	if err != nil {
		return nil, err
	}
	switch r.Name {
	case "AES-GCM":
		return r.cryptGCM(block, encrypt)
	case "AES-CBC":
		return r.cryptCBC(block, encrypt)
	case "AES-CTR":
		return r.cryptCTR(block)
	}
	size := len(r.data)
	crypt := josecipher.KeyWrap
	if !encrypt {
		size, crypt = size-8, josecipher.KeyUnwrap
	}
	if size < 16 || size > maxWrappedBytes || size%8 != 0 {
		return nil, fmt.Errorf("a key for AES-KW to wrap must have 16 to %d bytes, in multiples of 8 (got %d)", maxWrappedBytes, size)
	}
	return crypt(block, r.data)
}

func (r *request) cryptGCM(block cipher.Block, encrypt bool) ([]byte, error) {
	if allowed := []uint32{32, 64, 96, 104, 112, 120, 128}; !slices.Contains(allowed, r.TagLength) {
		return nil, fmt.Errorf("tagLength must be one of %v (got %d)", allowed, r.TagLength)
	}
	gcm, err := cipher.NewGCMWithNonceSize(block, len(r.IV))
	if err != nil {
		return nil, fmt.Errorf("invalid iv: %w", err)
	}
	tagBytes := int(r.TagLength / 8)
	if encrypt {
		return gcm.Seal(r.data[:0], r.IV, r.data, r.AdditionalData)[:len(r.data)+tagBytes], nil
	}
	size := len(r.data) - tagBytes
	if size < 0 {
		return nil, errDecryption
	}
	if tagBytes < gcm.Overhead() {
		// Open needs the rest of the tag. GCM is a stream cipher, so sealing the ciphertext twice
		// reproduces it with its full tag. Open still verifies the bytes that the caller supplied.
		sealed := gcm.Seal(nil, r.IV, r.data[:size], nil)
		r.check()
		sealed = gcm.Seal(sealed[:0], r.IV, sealed[:size], r.AdditionalData)
		r.check()
		r.data = append(r.data, sealed[len(r.data):]...)
	}
	plaintext, err := gcm.Open(r.data[:0], r.IV, r.data, r.AdditionalData)
	if err != nil {
		return nil, errDecryption
	}
	return plaintext, nil
}

func (r *request) cryptCBC(block cipher.Block, encrypt bool) ([]byte, error) {
	if len(r.IV) != aes.BlockSize {
		return nil, fmt.Errorf("iv must be 16 bytes (got %d)", len(r.IV))
	}
	data, mode := r.data, cipher.NewCBCDecrypter(block, r.IV)
	if encrypt {
		padding := aes.BlockSize - len(data)%aes.BlockSize
		data, mode = append(data, bytes.Repeat([]byte{byte(padding)}, padding)...), cipher.NewCBCEncrypter(block, r.IV)
	}
	if len(data) == 0 || len(data)%aes.BlockSize != 0 {
		return nil, errDecryption
	}
	r.eachChunk(data, func(chunk []byte) { mode.CryptBlocks(chunk, chunk) })
	if encrypt {
		return data, nil
	}
	last := data[len(data)-1:]
	padding := int(last[0])
	if padding == 0 || padding > aes.BlockSize || subtle.ConstantTimeCompare(data[len(data)-padding:], bytes.Repeat(last, padding)) == 0 {
		return nil, errDecryption
	}
	return data[:len(data)-padding], nil
}

// cryptCTR increments only the low r.Length bits of the counter block, which can wrap around once.
func (r *request) cryptCTR(block cipher.Block) ([]byte, error) {
	if len(r.Counter) != aes.BlockSize || r.Length == 0 || r.Length > 128 {
		return nil, errors.New("counter must be 16 bytes, and length must be 1 to 128")
	}
	period := new(big.Int).Lsh(big.NewInt(1), uint(r.Length))
	blocks := big.NewInt(int64(len(r.data)+aes.BlockSize-1) / aes.BlockSize)
	if blocks.Cmp(period) > 0 {
		return nil, errors.New("the counter would repeat; increase length")
	}
	counter := new(big.Int).SetBytes(r.Counter)
	low := new(big.Int).Mod(counter, period)
	split := len(r.data)
	if remaining := period.Sub(period, low); remaining.Cmp(blocks) < 0 {
		split = int(remaining.Int64()) * aes.BlockSize
	}
	crypt := func(iv, data []byte) {
		stream := cipher.NewCTR(block, iv)
		r.eachChunk(data, func(chunk []byte) { stream.XORKeyStream(chunk, chunk) })
	}
	crypt(r.Counter, r.data[:split])
	crypt(counter.Sub(counter, low).FillBytes(make([]byte, aes.BlockSize)), r.data[split:])
	return r.data, nil
}
