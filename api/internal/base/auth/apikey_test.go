package auth

import (
	"testing"

	"github.com/trellisdb/trellis/storage/entity"
)

func TestAPIKeyChecksumDetectsChanges(t *testing.T) {
	key := NewAPIKey(entity.ID{1}, [APIKeyEntropy]byte{2})
	if owner, _, err := ParseAPIKey(key); err != nil || owner != (entity.ID{1}) {
		t.Fatalf("ParseAPIKey(%q) = %v, %v", key, owner, err)
	}
	for i := range key {
		changed := []byte(key)
		changed[i] ^= 1
		if _, _, err := ParseAPIKey(string(changed)); err == nil {
			t.Errorf("accepted a change at position %d", i)
		}
	}
}

func FuzzParseAPIKey(f *testing.F) {
	f.Add(NewAPIKey(entity.ID{1}, [APIKeyEntropy]byte{2}))
	f.Fuzz(func(t *testing.T, text string) {
		if _, _, err := ParseAPIKey(text); err == nil && (!IsAPIKey(text) || len(text) != apiKeyLength) {
			t.Errorf("accepted %q", text)
		}
	})
}
