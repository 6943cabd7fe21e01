package webhooks

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// sealedSecret is the credential kind under which signing secrets are encrypted.
const sealedSecret byte = 's'

// rotateSecret gives h a new signing secret. It keeps the previous secret for a grace period,
// unless that secret cannot be decrypted.
func (s *Service) rotateSecret(id entity.ID, h *hook) (err error) {
	h.SealedOldSecret, h.OldSecretExpiry = nil, 0
	if _, err := s.secret(id, h.Secret, h.SealedSecret); err == nil && h.Secret > 0 {
		h.SealedOldSecret, h.OldSecretExpiry = h.SealedSecret, time.Now().Add(oldSecretGracePeriod).UnixMilli()
	}
	h.Secret++
	var key [32]byte
	_, _ = rand.Read(key[:]) // rand.Read never returns an error.
	h.SealedSecret, err = s.Directory.Seal(id, sealedSecret, key[:])
	return err
}

// secret decrypts a signing secret or, if sealed is nil, derives it from its version number. Its
// error is safe to show to the webhook's owner.
func (s *Service) secret(id entity.ID, version uint64, sealed []byte) (string, error) {
	key, err := s.Directory.Open(id, sealedSecret, sealed)
	if err != nil {
		return "", errors.New("cannot decrypt the signing secret with the server's keys; rotate the secret")
	}
	if sealed == nil {
		mac := hmac.New(sha256.New, s.key[:])
		_, _ = mac.Write(binary.BigEndian.AppendUint64(id[:], version)) // hash.Write never returns an error.
		key = mac.Sum(nil)
	}
	return secretPrefix + base64.StdEncoding.EncodeToString(key), nil
}

// secrets returns the secrets with which a message must be signed, newest first. It omits an old
// secret that cannot be decrypted.
func (s *Service) secrets(id entity.ID, h *hook) ([]string, error) {
	current, err := s.secret(id, h.Secret, h.SealedSecret)
	if err != nil {
		return []string{current}, err
	}
	if time.Now().UnixMilli() >= h.OldSecretExpiry {
		return []string{current}, nil
	}
	if old, err := s.secret(id, h.Secret-1, h.SealedOldSecret); err == nil {
		return []string{current, old}, nil
	}
	return []string{current}, nil
}

// initialSecret returns the secret with which a webhook was created, or "" if the secret has been
// rotated or the webhook has been deleted.
func (s *Service) initialSecret(ctx context.Context, app *wire.Application, id entity.ID) (string, error) {
	_, h, err := s.find(ctx, app, id.String())
	if fault.Is(err, fault.EntityNotFound) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	if h.Secret != 1 {
		return "", nil
	}
	return s.secret(id, h.Secret, h.SealedSecret)
}

// reseal re-encrypts the custom headers and the signing secrets; see [background.Kind].
func (s *Service) reseal(t *entity.Task) (body []byte, changed bool, err error) {
	h, err := decodeHook(t)
	if err != nil {
		return nil, false, err
	}
	if h.SealedOldSecret != nil && time.Now().UnixMilli() >= h.OldSecretExpiry {
		h.SealedOldSecret = nil
		h.OldSecretExpiry = 0
		changed = true
	}
	for field, kind := range map[*[]byte]byte{&h.Headers: sealedHeaders, &h.SealedSecret: sealedSecret, &h.SealedOldSecret: sealedSecret} {
		sealed, stale, err := s.Directory.Reseal(t.ID, kind, *field)
		if err != nil {
			return nil, false, err
		}
		if stale {
			*field, changed = sealed, true
		}
	}
	body, err = json.Marshal(h)
	return body, changed, err
}
