package password

import (
	"context"
	"errors"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/crypto/bcrypt"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/internal/fault"
)

// singleSlotConfig returns a configuration with one hashing slot for each client.
func singleSlotConfig(cost int) Config {
	c := DefaultConfig()
	c.BcryptCost, c.PasswordSlots = cost, 2
	return c
}

func TestPasswords(t *testing.T) {
	p, err := New(singleSlotConfig(bcrypt.MinCost))
	if err != nil {
		t.Fatal(err)
	}
	ctx := context.Background()
	long := strings.Repeat("x", 100)
	for _, password := range []string{"pw4lee", "", long, "with\x00nul", strings.Repeat("é", 40)} {
		hash, err := p.Hash(ctx, password)
		if err != nil {
			t.Fatal(err)
		}
		for _, tc := range []struct {
			password string
			want     bool
		}{{password, true}, {password + "x", false}, {"x" + password, false}} {
			if ok, err := p.Is(ctx, hash, tc.password); err != nil || ok != tc.want {
				t.Errorf("%.20q against %.20q: %v, %v", tc.password, password, ok, err)
			}
		}
	}
	if ok, err := p.Is(ctx, nil, ""); ok || err != nil {
		t.Errorf("nil hash: got %v, %v; want false, nil", ok, err)
	}
	if ok, err := p.Is(ctx, []byte("imported nonsense"), "x"); ok || err != nil {
		t.Errorf("unknown hash format: got %v, %v; want false, nil", ok, err)
	}
	if _, err := New(singleSlotConfig(99)); err == nil {
		t.Error("cost 99 is accepted")
	}
}

func TestHashOfAnotherUnicodeFormStillMatches(t *testing.T) {
	p, err := New(singleSlotConfig(bcrypt.MinCost))
	if err != nil {
		t.Fatal(err)
	}
	for hashed, typed := range map[string]string{"gru\u0308n": "gr\u00fcn", "gr\u00fcn": "gru\u0308n", "a\u00a0\u00e9e\u0301": "a\u00a0\u00e9e\u0301"} {
		hash, err := bcrypt.GenerateFromPassword([]byte(hashed), bcrypt.MinCost)
		if err != nil {
			t.Fatal(err)
		}
		for password, want := range map[string]bool{hashed: true, typed: true, "grun": false} {
			if got, err := p.Is(t.Context(), hash, password); got != want || err != nil {
				t.Errorf("%+q against the hash of %+q: got %t and %v", password, hashed, got, err)
			}
		}
	}
}

// TestLongPasswordMatchesImportedHash uses a hash from bcryptjs, the library of Parse Server. It
// truncates this password in the middle of a character.
func TestLongPasswordMatchesImportedHash(t *testing.T) {
	p, err := New(singleSlotConfig(bcrypt.MinCost))
	if err != nil {
		t.Fatal(err)
	}
	imported := []byte("$2b$04$Yj9kY8uR1LhoZETvn1m9LeKT383UZgpHeXj6RTN3h2PiuIHY4Fp0y")
	long := strings.Repeat("correct horse battery staple ", 2) + "0123456789012ü and more text after the limit"
	native, err := p.Hash(t.Context(), long)
	if err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct {
		name, password string
		hash           []byte
		want           bool
	}{
		{"imported", long, imported, true},
		{"imported, wrong start", "x" + long[1:], imported, false},
		{"imported, 71 bytes", long[:71], imported, false},
		{"native", long, native, true},
		{"native, wrong end", long + "x", native, false},
		{"native, 72 bytes", long[:72], native, false},
		{"no account", long, nil, false},
	} {
		got, err := p.Is(t.Context(), tc.hash, tc.password)
		if err != nil {
			t.Fatal(err)
		}
		if got != tc.want {
			t.Errorf("%s: got %t, want %t", tc.name, got, tc.want)
		}
	}
}

// TestPasswordSlots verifies that requests queue while all slots are busy, and stop waiting at
// their deadline.
func TestPasswordSlots(t *testing.T) {
	p, err := New(singleSlotConfig(bcrypt.MinCost))
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		release, err := p.slot(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		var waited error
		go func() { _, waited = p.slot(ctx) }()
		synctest.Wait()
		cancel()
		synctest.Wait()
		if !fault.Is(waited, fault.Overloaded) || !errors.Is(waited, context.Canceled) {
			t.Errorf("queued request returned %v", waited)
		}
		release()
		if release, err = p.slot(t.Context()); err != nil {
			t.Fatal(err)
		}
		release()
	})
}

func TestPasswordPolicy(t *testing.T) {
	strict := Policy{MinLength: 8, MaxBytes: 20, MinUppercase: 1, MinDigits: 2, MinSpecial: 1}
	for _, tc := range []struct {
		policy   Policy
		password string
		want     string
	}{
		{DefaultPolicy(), "abcd", ""},
		{DefaultPolicy(), "äöüß", ""},
		{DefaultPolicy(), "abc", "The password must have at least 4 characters."},
		{DefaultPolicy(), strings.Repeat("a", 1025), "The password must have at most 1024 bytes."},
		{strict, "Abcdef1$2", ""},
		{strict, "abc", "The password must have at least 8 characters, at least 1 uppercase letter, at least 2 digits, at least 1 special character."},
	} {
		err := tc.policy.Check(tc.password)
		if tc.want == "" {
			if err != nil {
				t.Errorf("%q: %v", tc.password, err)
			}
			continue
		}
		if !fault.Is(err, fault.PasswordPolicy) || !strings.HasSuffix(err.Error(), tc.want) {
			t.Errorf("%q: %v, want %s", tc.password, err, tc.want)
		}
	}
}

func TestAddressIsLimitedToHalfOfTheSlots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := DefaultConfig()
		cfg.BcryptCost, cfg.PasswordSlots = bcrypt.MinCost, 4
		p, err := New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		// Each IP address may take half of the slots. A tenant leaves one for other tenants.
		// An IPv6 /48 counts as one address.
		addresses := []string{"2001:db8:0:1::1", "2001:db8:0:2::1", "192.0.2.1", "192.0.2.2"}
		for i, want := range []int{2, 0, 1, 0} {
			address := netip.MustParseAddr(addresses[i])
			ctx := context.WithValue(t.Context(), auth.AddressKey{}, address)
			ctx, cancel := context.WithTimeout(ctx, time.Second)
			got := 0
			for _, err := p.slot(ctx); err == nil; _, err = p.slot(ctx) {
				got++
			}
			cancel()
			if got != want {
				t.Errorf("%v got %d slots, want %d", address, got, want)
			}
		}
	})
}

// TestDummyHashCostsAsMuchAsARealOne verifies that bcrypt runs, instead of rejecting the format.
func TestDummyHashCostsAsMuchAsARealOne(t *testing.T) {
	const want = bcrypt.MinCost + 1
	hash := dummyHash(want)
	if cost, err := bcrypt.Cost(hash); err != nil || cost != want {
		t.Errorf("cost = %d, %v; want %d", cost, err, want)
	}
	if err := bcrypt.CompareHashAndPassword(hash, nil); !errors.Is(err, bcrypt.ErrMismatchedHashAndPassword) {
		t.Errorf("compare: %v, want a mismatch", err)
	}
}
