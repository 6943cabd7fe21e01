package auth

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestEmailToken(t *testing.T) {
	made, text := NewEmailToken(key, 4711, now, [TokenEntropy]byte{1, 2, 3, 21: 7})
	if len(text) != EmailTokenLength || !strings.HasPrefix(text, "ZW0t") || !IsEmailToken(text) {
		t.Errorf("text %q", text)
	}
	if ms, ok := made.ID.Time(); !ok || ms != now {
		t.Errorf("the id carries the time %d, %v", ms, ok)
	}
	if got, err := ParseEmailToken(key, text); err != nil || got != made || got.App != 4711 {
		t.Errorf("parsed %+v, %v, want %+v", got, err, made)
	}
	_, access := NewToken(key, 1, now, now+1000, [TokenEntropy]byte{})
	bad := []string{"", access, access[:EmailTokenLength], "ZW0t" + access[4:EmailTokenLength], text + "A"}
	for i := range text {
		c := "A"
		if text[i] == 'A' {
			c = "B"
		}
		bad = append(bad, text[:i]+c+text[i+1:], text[:i])
	}
	for _, b := range bad {
		if got, err := ParseEmailToken(key, b); !fault.Is(err, fault.AuthInvalid) {
			t.Errorf("%q: %+v, %v", b, got, err)
		}
	}
	if _, err := ParseEmailToken(otherKey, text); !fault.Is(err, fault.AuthInvalid) {
		t.Errorf("token from another cluster: got %v, want a rejection", err)
	}
	// An email token must not be accepted as an access token.
	if _, err := ParseToken(key, text, now); !fault.Is(err, fault.AuthInvalid) {
		t.Errorf("email token used as an access token: got %v, want AuthInvalid", err)
	}
}

func FuzzMailToken(f *testing.F) {
	_, text := NewEmailToken(key, 1, now, [TokenEntropy]byte{5: 5})
	f.Add(text, now, uint32(7), []byte("0123456789012345678901"))
	f.Add("ZW0t", now, uint32(1), []byte{})
	f.Fuzz(func(t *testing.T, text string, created int64, app uint32, random []byte) {
		if _, err := ParseEmailToken(key, text); err == nil && !IsEmailToken(text) {
			t.Fatalf("ParseEmailToken accepted %q, but IsEmailToken rejected it", text)
		}
		if created < 0 || created > 1<<47 {
			return
		}
		var entropy [TokenEntropy]byte
		copy(entropy[:], random)
		made, text := NewEmailToken(key, entity.AppID(app), created, entropy)
		if got, err := ParseEmailToken(key, text); err != nil || got != made || len(text) != EmailTokenLength {
			t.Fatalf("%q: %+v, %v, want %+v", text, got, err, made)
		}
	})
}
