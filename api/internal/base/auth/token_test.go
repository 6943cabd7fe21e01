package auth

import (
	"crypto/sha256"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

const now = int64(1_700_000_000_000)

var (
	key      = DeriveKey([32]byte{1, 2, 3}, "token")
	otherKey = DeriveKey([32]byte{1, 2, 4}, "token")
)

func TestToken(t *testing.T) {
	made, text := NewToken(key, 4711, now, now+1000, [TokenEntropy]byte{1, 2, 3, 19: 9, 20: 200, 21: 7})
	if len(text) != TokenLength || !strings.HasPrefix(text, "YWMt") {
		t.Errorf("text %q", text)
	}
	if made.Hash != sha256.Sum256([]byte(text)) {
		t.Error("hash does not match the token string")
	}
	if ms, ok := made.ID.Time(); !ok || ms != now {
		t.Errorf("the id carries the time %d, %v", ms, ok)
	}
	got, err := ParseToken(key, text, now)
	if err != nil || got != made {
		t.Errorf("parsed %+v, %v, want %+v", got, err, made)
	}
	if got.App != 4711 || got.Expires != now+1000 {
		t.Errorf("parsed %+v", got)
	}
	if _, err := ParseToken(key, text, now+1000); !fault.Is(err, fault.ExpiredToken) {
		t.Errorf("at its expiry: %v", err)
	}
	if _, err := ParseToken(otherKey, text, now); !fault.Is(err, fault.BadAccessToken) {
		t.Errorf("token from another cluster: got %v, want a rejection", err)
	}
	// A token that is both expired and incorrectly signed must be reported as invalid, not as
	// expired.
	if _, err := ParseToken(otherKey, text, now+5000); !fault.Is(err, fault.BadAccessToken) {
		t.Errorf("expired token from another cluster: %v", err)
	}
	eternal, text := NewToken(key, 1, now, 0, [TokenEntropy]byte{})
	if got, err := ParseToken(key, text, now*2); err != nil || got != eternal || got.Expires != 0 {
		t.Errorf("non-expiring token: got %+v, %v", got, err)
	}
}

func TestParseTokenRejectsInvalidStrings(t *testing.T) {
	_, text := NewToken(key, 1, now, now+1000, [TokenEntropy]byte{5: 5})
	for i := range text {
		for _, c := range []byte("AZaz09-_+/= \n\x00\xff") {
			if text[i] == c {
				continue
			}
			changed := text[:i] + string([]byte{c}) + text[i+1:]
			if _, err := ParseToken(key, changed, now); !fault.Is(err, fault.BadAccessToken) {
				t.Fatalf("byte %d changed to %q: %v", i, c, err)
			}
		}
		if _, err := ParseToken(key, text[:i], now); !fault.Is(err, fault.BadAccessToken) {
			t.Fatalf("input truncated to %d bytes: unexpected result %v", i, err)
		}
	}
	for _, bad := range []string{"", "BADTOKEN", "xxx:yyy", text + "A", " " + text, strings.Repeat("A", 100000)} {
		if _, err := ParseToken(key, bad, now); !fault.Is(err, fault.BadAccessToken) {
			t.Errorf("%.80q: %v", bad, err)
		}
	}
	if _, err := ParseToken(key, "ZW0t"+strings.Repeat("A", 48), now); !fault.Is(err, fault.AuthInvalid) {
		t.Errorf("email token: %v", err)
	}
}

func FuzzToken(f *testing.F) {
	_, text := NewToken(key, 1, now, now+1000, [TokenEntropy]byte{5: 5})
	f.Add(text, now, now+1000, uint32(7), []byte("0123456789012345678901"))
	f.Add("YWMt", now, int64(0), uint32(1), []byte{})
	f.Fuzz(func(t *testing.T, text string, created, expires int64, app uint32, random []byte) {
		if got, err := ParseToken(key, text, now); err == nil && got.Hash != sha256.Sum256([]byte(text)) {
			t.Fatalf("%q: %+v", text, got)
		}
		if created < 0 || created > 1<<47 || expires < 0 || expires == 1<<63-1 {
			return
		}
		var entropy [TokenEntropy]byte
		copy(entropy[:], random)
		made, text := NewToken(key, entity.AppID(app), created, expires, entropy)
		got, err := ParseToken(key, text, expires-1)
		if err != nil || got != made || len(text) != TokenLength {
			t.Fatalf("%q: %+v, %v, want %+v", text, got, err, made)
		}
	})
}

// TestClientID verifies that client IDs keep Usergrid's format, because existing clients store
// them.
func TestClientID(t *testing.T) {
	id, _ := entity.ParseID("1f0c9a52-5c31-11ee-8c99-0242ac120002")
	if got := ClientID(OwnerOrganization, id); got != "b3U6HwyaUlwxEe6MmQJCrBIAAg" {
		t.Errorf("ClientID = %s", got)
	}
	for o, prefix := range map[Owner]string{OwnerOrganization: "b3U6", OwnerApplication: "YXA6", OwnerAdmin: "YWQ6", OwnerUser: "YXU6"} {
		s := ClientID(o, id)
		owner, got, ok := ParseClientID(s)
		if !ok || owner != o || got != id || len(s) != 26 || s[:4] != prefix {
			t.Errorf("%s: %v %v %v", s, owner, got, ok)
		}
		if secret := ClientSecret(o, [SecretEntropy]byte{10, 11}); len(secret) != 31 || secret[:4] != prefix {
			t.Errorf("secret %s", secret)
		}
	}
	if got := ClientSecret(OwnerOrganization, [SecretEntropy]byte{10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22, 23, 24, 25, 26, 27, 28, 29}); got != "b3U6CgsMDQ4PEBESExQVFhcYGRobHB0" {
		t.Errorf("ClientSecret = %s", got)
	}
	for _, bad := range []string{"", "b3U6", "c2V7HwyaUlwxEe6MmQJCrBIAAg", "b3U6HwyaUlwxEe6MmQJCrBIAAh", "b3U6HwyaUlwxEe6MmQJCrBIA\nA", "superuser"} {
		if _, _, ok := ParseClientID(bad); ok {
			t.Errorf("ParseClientID accepted %q", bad)
		}
	}
}

func FuzzClientID(f *testing.F) {
	f.Add("b3U6HwyaUlwxEe6MmQJCrBIAAg")
	f.Fuzz(func(t *testing.T, s string) {
		if o, id, ok := ParseClientID(s); ok && ClientID(o, id) != s {
			t.Errorf("ParseClientID accepted %q, a noncanonical form of %s", s, ClientID(o, id))
		}
	})
}

func TestSecretsEqual(t *testing.T) {
	if !SecretsEqual("secret", "secret") || SecretsEqual("secret", "secres") || SecretsEqual("secret", "secret1") || SecretsEqual("", "x") {
		t.Error("SecretsEqual returned a wrong result")
	}
}
