package idp

import (
	"crypto/rsa"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/egress"
)

func TestResponseValuesAreLimited(t *testing.T) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `{"keys":[`, strings.Repeat("0,", egress.MaxValues), "0]}")
	}))
	defer s.Close()
	at, c, err := parseConfig(s.URL, DefaultHTTP())
	if err != nil {
		t.Fatal(err)
	}
	defer c.close()
	if _, err := c.get(t.Context(), at, "", maxDocumentBytes); !errors.Is(err, errTooLong) {
		t.Errorf("got %v, want %v", err, errTooLong)
	}
}

func TestKeysAreLimited(t *testing.T) {
	padded := func(n int) []byte {
		return []byte(`{"keys":[{"kty":"RSA","e":"AQAB","n":"` + strings.Repeat("A", n) + strings.Repeat("_", 344) + `"}]}`)
	}
	if _, err := readKeys(padded(maxKeyBytes)); err == nil {
		t.Error("an oversized key was accepted")
	}
	if keys, err := readKeys(padded(maxKeyBytes / 2)); err != nil || cap(keys[0].Key.(*rsa.PublicKey).N.Bits()) > 100 {
		t.Errorf("the key was rejected or kept its leading zeros: %v", err)
	}
}
