package accounts

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"time"

	"golang.org/x/crypto/chacha20poly1305"

	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	maxChallenge = 4096 // maximum length of a sealed challenge, in bytes
	// challengeMargin is the time for which a used challenge is remembered after it has expired, to
	// allow for clock skew.
	challengeMargin = 10 * time.Minute
)

// SealChallenge returns an encrypted string that contains payload as JSON and expires after life.
// It stores nothing, so it is safe to call for unauthenticated clients. The challenge can be opened
// on any node, but only with the same application and purpose.
func (s *Accounts) SealChallenge(app entity.AppID, purpose string, life time.Duration, payload any) (string, error) {
	text, err := json.Marshal(payload)
	if err != nil {
		return "", err
	}
	aead, err := chacha20poly1305.NewX(s.challengeKeys[0][:])
	if err != nil {
		return "", err
	}
	nonce := make([]byte, aead.NonceSize())
	if _, err := rand.Read(nonce); err != nil {
		return "", fmt.Errorf("accounts: generate challenge: %w", err)
	}
	plain := append(binary.AppendVarint(nil, time.Now().Add(life).UnixMilli()), text...)
	return base64.RawURLEncoding.EncodeToString(aead.Seal(nonce, nonce, plain, fmt.Appendf(nil, "%d %s", app, purpose))), nil
}

// UnsealChallenge decodes an authentic, unexpired challenge into payload. It returns the record
// that would mark the challenge as used, without checking whether it has been.
func (s *Accounts) UnsealChallenge(app entity.AppID, purpose, text string, payload any) (marker records.Record[records.Empty], ok bool) {
	const size = chacha20poly1305.NonceSizeX
	if len(text) > maxChallenge {
		return marker, false
	}
	raw, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil || len(raw) < size {
		return marker, false
	}
	var plain []byte // stays empty unless a key authenticates the challenge
	for _, key := range s.challengeKeys {
		aead, err := chacha20poly1305.NewX(key[:])
		if err != nil {
			return marker, false
		}
		if opened, err := aead.Open(nil, raw[:size], raw[size:], fmt.Appendf(nil, "%d %s", app, purpose)); err == nil {
			plain = opened
			break
		}
	}
	expires, n := binary.Varint(plain)
	if n <= 0 || time.Now().UnixMilli() >= expires || json.Unmarshal(plain[n:], payload) != nil {
		return marker, false
	}
	marker = usedChallenges.Absent(base64.RawURLEncoding.EncodeToString(raw[:size]))
	marker.Expires = expires + challengeMargin.Milliseconds()
	return marker, true
}

// OpenChallenge decodes the result of [Accounts.SealChallenge] into payload. It returns false if
// the challenge is invalid, expired or used. Otherwise it returns the change that marks the
// challenge as used, which the caller must commit before acting on it. Only one such commit can
// succeed.
func (s *Accounts) OpenChallenge(ctx context.Context, app entity.AppID, purpose, text string, payload any) (use command.RecordChange, ok bool, err error) {
	marker, ok := s.UnsealChallenge(app, purpose, text, payload)
	if !ok {
		return use, false, nil
	}
	stored, err := usedChallenges.Get(records.Latest(ctx, s.Cluster), app, marker.Key)
	if err == nil {
		use, err = marker.Put()
	}
	return use, err == nil && !stored.Exists(), err
}
