package resttest_test

import (
	"crypto/aes"
	"crypto/cipher"
	"encoding/base64"
	"encoding/hex"
	"net/http"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

// inPortal calls a function as the portal does, and does not follow redirects.
func (s *shop) inPortal(token, name string, headers ...string) apitest.Result {
	s.T.Helper()
	key := make([]byte, 32)
	block, err := aes.NewCipher(key)
	if err != nil {
		s.T.Fatal(err)
	}
	aead, err := cipher.NewGCMWithRandomNonce(block)
	if err != nil {
		s.T.Fatal(err)
	}
	cookie := "trellis-portal-0=" + base64.RawURLEncoding.EncodeToString(aead.Seal(nil, nil, []byte(token), nil))
	return s.raw("POST", "/portal/api"+shopPath+"/_functions/"+name, "", append([]string{"Cookie", cookie, "X-Portal-Key", hex.EncodeToString(key)}, headers...)...)
}

func TestEndpointCannotUseAnAdministratorsCredentials(t *testing.T) {
	s := newShop(t, `
export const away = endpoint({allow: 'anyone'}, () => new Response(null, {status: 307, headers: {Location: '/portal/api/management/orgs/other/users'}}))
export const echo = endpoint((ctx, r) => new Response(JSON.stringify([r.url, [...r.headers]])))`)
	for _, token := range []string{s.Super, s.admin, s.Other.Owner} {
		for _, a := range []apitest.Result{s.inPortal(token, "away"), s.endpoint("POST", "away", "", "Authorization", "Bearer "+token)} {
			if a.Status != http.StatusInternalServerError || a.Header.Get("Location") != "" {
				t.Errorf("got %d %v", a.Status, a.Header)
			}
		}
	}
	for _, a := range []apitest.Result{s.endpoint("POST", "away", ""), s.endpoint("POST", "away", "", "Authorization", "Bearer "+s.user)} {
		if a.Status != http.StatusTemporaryRedirect {
			t.Errorf("got %d %s", a.Status, a.Text)
		}
	}
	if a := s.inPortal(s.admin, "echo"); a.Status != http.StatusOK || strings.Contains(a.Text, s.admin) || strings.Contains(a.Text, "portal") {
		t.Errorf("got %d %s", a.Status, a.Text)
	}
	if a := s.inPortal(s.admin, "echo", "Sec-Fetch-Site", "cross-site"); a.Status != http.StatusForbidden {
		t.Errorf("cross-site request: got %d %s", a.Status, a.Text)
	}
	if a := s.endpoint("POST", "echo", "", "X-Trellis-Client", "192.0.2.1;"+s.Acme.AppID); a.Status != http.StatusUnauthorized {
		t.Errorf("forged client: got %d %s", a.Status, a.Text)
	}
}
