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
