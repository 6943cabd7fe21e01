package legacyhash_test

import (
	"encoding/base64"
	"slices"
	"strings"
	"testing"

	"golang.org/x/crypto/bcrypt"

	"github.com/trellisdb/trellis/internal/legacyhash"
)

// TestMatches verifies that the password "pw4lee" matches hashes computed by Usergrid's rules: the
// salt is prepended, MD5 output is hex-encoded, SHA-1 output is raw, and the result is encoded in
// URL-safe base64.
func TestMatches(t *testing.T) {
	const md5, saltedSHA1 = "YWYyMDRmZDlmY2MxZDk0MTViNGNlZjJiNzJmYzlkNmI", "0Q5AKqgif1wRroJebolzuIT-Uvw"
	for _, tc := range []struct {
		record legacyhash.Record
		salt   string
	}{
		{legacyhash.Record{CryptoChain: []string{"md5"}, Secret: md5}, ""},
		{legacyhash.Record{HashType: "md5", Cipher: "plaintext", Secret: md5}, ""},
		{legacyhash.Record{CryptoChain: []string{"sha-1"}, Secret: saltedSHA1}, "pepper"},
		{legacyhash.Record{Cipher: "plaintext", Secret: "pw4lee"}, ""},
		{legacyhash.Record{Cipher: "plaintext", Secret: "cHc0bGVl"}, "ignored"},
	} {
		hash, err := tc.record.Hash()
		if err != nil {
			t.Fatal(err)
		}
		hash = legacyhash.WithSalt(hash, tc.salt)
		if !legacyhash.Is(hash) || !legacyhash.Matches(hash, "pw4lee") || legacyhash.Matches(hash, "pw4leE") || legacyhash.Matches(hash, "") {
			t.Errorf("%+v: %s", tc.record, hash)
		}
		if got := legacyhash.RecordOf(hash); got.Secret != tc.record.Secret {
			t.Errorf("%s is %+v", hash, got)
		}
	}
}

func TestBcryptIsTheLastStep(t *testing.T) {
	secret, err := bcrypt.GenerateFromPassword([]byte("af204fd9fcc1d9415b4cef2b72fc9d6b"), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	r := legacyhash.Record{HashType: "md5", Cipher: "bcrypt", Secret: base64.RawURLEncoding.EncodeToString(secret)}
	hash, err := r.Hash()
	if err != nil {
		t.Fatal(err)
	}
	if last, input := legacyhash.Bcrypt(hash, "pw4lee"); bcrypt.CompareHashAndPassword(last, input) != nil {
		t.Errorf("%s: bcrypt hash %s does not match input %s", hash, last, input)
	}
	if legacyhash.Matches(hash, "pw4lee") {
		t.Error("Matches succeeded without the bcrypt step")
	}
	r = legacyhash.Record{Secret: string(secret)}
	if hash, err := r.Hash(); err != nil || hash != string(secret) || legacyhash.Is(hash) {
		t.Errorf("bcrypt as the only step: %q %v", hash, err)
	}
	for _, steps := range [][]string{{"rot13"}, {"bcrypt", "md5"}, {"md5", ""}} {
		r := legacyhash.Record{CryptoChain: steps, Secret: "x"}
		if hash, err := r.Hash(); err == nil {
			t.Errorf("%q: %s", steps, hash)
		}
	}
}

// FuzzHash verifies that checking a password against the hash of an arbitrary record never panics
// and never accepts an incorrect password.
func FuzzHash(f *testing.F) {
	f.Add("md5", "YWYyMDRmZDlmY2MxZDk0MTViNGNlZjJiNzJmYzlkNmI", "salt", "pw4lee")
	f.Add("plaintext", "$$$", "$", "")
	f.Add("bcrypt", "JDJh", "", "x")
	f.Fuzz(func(t *testing.T, step, secret, salt, password string) {
		r := legacyhash.Record{HashType: step, Cipher: "sha-1", Secret: secret}
		hash, err := r.Hash()
		if err != nil {
			return
		}
		hash = legacyhash.WithSalt(hash, salt)
		if got := legacyhash.RecordOf(hash); got.Secret != secret || !legacyhash.Is(hash) {
			t.Errorf("%q is %+v", hash, got)
		}
		if last, _ := legacyhash.Bcrypt(hash, password); last != nil || legacyhash.Matches(hash, password) && legacyhash.Matches(hash, password+"x") {
			t.Errorf("hash %q has a bcrypt step or matches both %q and another password", hash, password)
		}
	})
}

func TestWorkIsLimited(t *testing.T) {
	for steps, want := range map[int]bool{8: true, 9: false} {
		r := legacyhash.Record{Secret: "cHc", CryptoChain: slices.Repeat([]string{"plaintext"}, steps)}
		_, err := r.Hash()
		matches := legacyhash.Matches("$usergrid$"+strings.Join(r.CryptoChain, ",")+"$$cHc", "pw")
		if (err == nil) != want || matches != want {
			t.Errorf("%d steps: got error %v and match %t", steps, err, matches)
		}
	}
	if legacyhash.Matches(legacyhash.WithSalt("$usergrid$plaintext$$cHc", strings.Repeat("s", 8<<10)), "pw") {
		t.Error("a hash with an oversized salt was verified")
	}
}
