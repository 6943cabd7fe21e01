package webpush

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestTokenCacheIsSmall(t *testing.T) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	v := vapid{key: key, now: time.Now, tokens: newOriginCache[signedToken]()}
	for i := range 200 {
		if _, err := v.authorization(fmt.Sprint("https://", i, strings.Repeat("a", 250+i%2*1500))); err != nil {
			t.Fatal(err)
		}
	}
	size := 0
	for _, token := range v.tokens.Values() {
		size += len(token.header)
	}
	if size == 0 || size > 24<<10 {
		t.Errorf("the cache holds %d bytes of tokens", size)
	}
}

func TestTokensWithEscapedSubjectsAreNotCached(t *testing.T) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	for letter, want := range map[string]int{"a": 1, "\u2028": 0} {
		v := vapid{key: key, subject: "mailto:" + strings.Repeat(letter, 500), now: time.Now, tokens: newOriginCache[signedToken]()}
		if _, err := v.authorization("https://push.example.com"); err != nil || v.tokens.Len() != want {
			t.Errorf("%q: cached %d tokens, want %d; error %v", letter, v.tokens.Len(), want, err)
		}
	}
}
