package functions_test

import (
	"crypto/aes"
	"crypto/cipher"
	"encoding/base64"
	"encoding/hex"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/storage/entity"
)

// inPortal calls a function as the portal does, and does not follow redirects.
func inPortal(s *resttest.Shop, token, name string, headers ...string) apitest.Result {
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
	return rawResult(s, "POST", "/portal/api"+resttest.ShopPath+"/_functions/"+name, "", append([]string{"Cookie", cookie, "X-Portal-Key", hex.EncodeToString(key)}, headers...)...)
}

func TestEndpointCannotUseAnAdministratorsCredentials(t *testing.T) {
	s := resttest.NewShop(t, `
export const away = endpoint({allow: 'anyone'}, () => new Response(null, {status: 307, headers: {Location: '/portal/api/management/orgs/other/users'}}))
export const echo = endpoint((ctx, r) => new Response(JSON.stringify([r.url, [...r.headers]])))`)
	for _, token := range []string{s.Super, s.AdminToken, s.Other.Owner} {
		for _, a := range []apitest.Result{
			inPortal(s, token, "away"),
			requestEndpoint(s, "POST", "away", "", "Authorization", "Bearer "+token),
			requestEndpoint(s, "POST", "away", "", "X-Token", token),
			requestEndpoint(s, "POST", "away?token="+token, ""),
			requestEndpoint(s, "POST", "away", "access_token="+token, "Content-Type", "application/x-www-form-urlencoded"),
		} {
			if a.Status != http.StatusInternalServerError || a.Header.Get("Location") != "" {
				t.Errorf("got %d %v", a.Status, a.Header)
			}
		}
	}
	for _, a := range []apitest.Result{requestEndpoint(s, "POST", "away", ""), requestEndpoint(s, "POST", "away", "", "Authorization", "Bearer "+s.LeeToken)} {
		if a.Status != http.StatusTemporaryRedirect {
			t.Errorf("got %d %s", a.Status, a.Text)
		}
	}
	if a := inPortal(s, s.AdminToken, "echo"); a.Status != http.StatusOK || strings.Contains(a.Text, s.AdminToken) || strings.Contains(a.Text, "portal") {
		t.Errorf("got %d %s", a.Status, a.Text)
	}
	if a := inPortal(s, s.AdminToken, "echo", "Sec-Fetch-Site", "cross-site"); a.Status != http.StatusForbidden {
		t.Errorf("cross-site request: got %d %s", a.Status, a.Text)
	}
	if a := requestEndpoint(s, "POST", "echo", "", "X-Trellis-Client", "192.0.2.1;"+s.Acme.AppID); a.Status != http.StatusUnauthorized {
		t.Errorf("forged client: got %d %s", a.Status, a.Text)
	}
}

func TestEndpointRejectsCallAndHidesMFAToken(t *testing.T) {
	s := resttest.NewShop(t, `export const echo = endpoint({allow: 'anyone'}, async (ctx, r) => Response.json([r.url, [...r.headers], await r.text()]))`)
	if a := requestEndpoint(s, "POST", "echo", "{}", "Accept", "application/json; trellis=call"); a.Status != http.StatusBadRequest {
		t.Errorf("app.call: got %d %s", a.Status, a.Text)
	}
	for app, want := range map[entity.AppID]int{entity.Management: 0, entity.FirstApp: 3} {
		token, err := s.Accounts.SealChallenge(app, accounts.Destination{}.Purpose(), time.Hour, accounts.PendingSignIn{Account: s.Acme.AppID})
		if err != nil {
			t.Fatal(err)
		}
		a := requestEndpoint(s, "POST", "echo?t="+token, "mfa_token="+token, "X-Token", token, "Content-Type", "application/x-www-form-urlencoded")
		if a.Status != http.StatusOK || strings.Count(a.Text, token) != want {
			t.Errorf("application %d: got %d %s, want %d tokens", app, a.Status, a.Text, want)
		}
	}
}
