package seal

import (
	"bytes"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
)

func ring(t *testing.T, secrets ...string) *Ring {
	t.Helper()
	var keys [][]byte
	for _, s := range secrets {
		keys = append(keys, []byte(s))
	}
	r, err := NewRing(keys...)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func TestKeyRotation(t *testing.T) {
	first, both, second := ring(t, "one"), ring(t, "two", "one", "two"), ring(t, "two")
	nonce := [NonceSize]byte{1, 2, 3}
	sealed := first.Seal([]byte("b3U6secret"), nonce, "owner")
	if bytes.Contains(sealed, []byte("secret")) {
		t.Fatal("sealed value contains the plaintext")
	}
	for name, tc := range map[string]struct {
		ring    *Ring
		value   []byte
		context string
		plain   string
		stale   bool
		code    fault.Code
	}{
		"its key":           {first, sealed, "owner", "b3U6secret", false, ""},
		"an older key":      {both, sealed, "owner", "b3U6secret", true, ""},
		"removed key":       {second, sealed, "owner", "", false, fault.Uncaught},
		"different context": {first, sealed, "other", "", false, fault.Corrupt},
		"never sealed":      {first, []byte("b3U6secret"), "owner", "", false, fault.Corrupt},
		"nothing":           {first, nil, "owner", "", false, ""},
		"cut short":         {first, sealed[:10], "owner", "", false, fault.Corrupt},
		"without its tag":   {first, sealed[:len(sealed)-1], "owner", "", false, fault.Corrupt},
		"sealed with a new": {both, both.Seal([]byte("x"), nonce, ""), "", "x", false, ""},
	} {
		plain, stale, err := tc.ring.Open(tc.value, tc.context)
		if string(plain) != tc.plain || stale != tc.stale || fault.CodeOf(err) != tc.code {
			t.Errorf("%s: %q, stale %v, %v", name, plain, stale, err)
		}
	}
	_, _, err := second.Open(sealed, "owner")
	if text := err.Error(); strings.Contains(text, "corrupt") || !strings.Contains(text, "secret-key-file") || !strings.Contains(text, "cluster-secret") {
		t.Errorf("error for a missing key must name the settings and must not report corruption: %v", err)
	}
}

func TestParse(t *testing.T) {
	keys, err := Parse("# newest first\n" + strings.Repeat("a", 32) + "\n\n  " + strings.Repeat("b", 40) + "\nan older one" + "\r\n")
	if err != nil || len(keys) != 3 || len(keys[0]) != 32 || len(keys[1]) != 40 || string(keys[2]) != "an older one" {
		t.Errorf("%q, %v", keys, err)
	}
	for _, bad := range []string{"", "# nothing\n", "short\n", strings.Repeat("a", 31), "short\n" + strings.Repeat("a", 32)} {
		if _, err := Parse(bad); err == nil {
			t.Errorf("%q is accepted", bad)
		}
	}
}

func FuzzOpen(f *testing.F) {
	r, err := NewRing([]byte("one"))
	if err != nil {
		f.Fatal(err)
	}
	f.Add(r.Seal([]byte("x"), [NonceSize]byte{}, "c"))
	f.Add([]byte{1})
	f.Fuzz(func(t *testing.T, b []byte) {
		plain, stale, err := r.Open(b, "d")
		if err == nil && len(b) > 0 {
			t.Errorf("%x opens as %x, stale %v", b, plain, stale)
		}
	})
}
