package extensions_test

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

func TestPasskeysInAppsAndPasswordManagers(t *testing.T) {
	t.Parallel()
	const prefix, hash = "android:apk-key-hash:", "LHDhK3oGRvkiefQnx7OOczTY5Tic_xZ6HcMOc_gmtoM"
	w := apitest.NewWorld(t)
	allow := func(origins ...string) {
		resttest.SetSignIn(w, apitest.Object{"passkeys": apitest.Object{"rpId": "shop.example", "origins": origins}})
	}
	decode := func(text any) []byte {
		b, _ := base64.RawURLEncoding.DecodeString(text.(string))
		return b
	}
	allow(resttest.ShopOrigin, prefix+hash)
	key := resttest.NewAuthenticator("shop.example", prefix+hash)
	key.Counter = 7
	w.OK(passkeyRegistration(key, w, resttest.MyPasskeys, w.Acme.User, "pw4lee"))
	wantError := func(want string) {
		t.Helper()
		if a := w.Rejected("400 invalid_grant", passkeyGrant(key, w, "/acme/shop")); !strings.Contains(a.Text, want) {
			t.Errorf("got %s, want %q", a.Text, want)
		}
	}
	// A clone cannot avoid detection by claiming to be synchronized.
	const synchronized = resttest.UserVerified | 0x18
	key.Counter, key.Flags = 0, synchronized
	wantError("signature counter")
	for _, key.Counter = range []uint32{8, 3, 0} {
		w.OK(passkeyGrant(key, w, "/acme/shop"))
	}
	key.Counter, key.Flags = 8, resttest.UserVerified
	wantError("signature counter")
	key.Flags = synchronized

	missing := apitest.Call{Method: "POST", Path: resttest.ShopToken, Body: apitest.Object{"grant_type": "passkey"}}
	if a := w.Rejected("400 invalid_grant", missing); !strings.Contains(a.Text, "credential must be") {
		t.Errorf("got %s without a credential", a.Text)
	}

	extension := "chrome-extension://" + strings.Repeat("a", 32)
	allow(resttest.ShopOrigin, "https://related.example", extension, prefix+strings.ReplaceAll(fmt.Sprintf("% X", decode(hash)), " ", ":"))
	for _, key.Origin = range []string{prefix + strings.ToLower(hash), prefix, hash, "https://www.related.example", extension + "a", ""} {
		wantError("passkeys.origins")
	}
	for _, key.Origin = range []string{prefix + hash, prefix + base64.StdEncoding.EncodeToString(decode(hash)), resttest.ShopOrigin, "https://related.example", extension} {
		w.OK(passkeyGrant(key, w, "/acme/shop"))
	}

	for _, change := range []func(credential, response apitest.Object){
		func(_, r apitest.Object) { r["userHandle"] = nil },
		func(_, r apitest.Object) { r["userHandle"] = resttest.Base64URL([]byte(key.Handle)) },
		func(c, _ apitest.Object) { c["rawId"], c["type"], c["clientExtensionResults"] = nil, nil, []int{} },
		func(c, r apitest.Object) {
			c["id"], c["rawId"], r["signature"] = key.ID, key.ID, decode(r["signature"])
		}, // standard base64
		func(_, r apitest.Object) { r["signature"] = [64]byte(decode(r["signature"])) }, // array of numbers
	} {
		grant := passkeyGrant(key, w, "/acme/shop")
		credential := grant.Body.(apitest.Object)["credential"].(apitest.Object)
		change(credential, credential["response"].(apitest.Object))
		text, _ := json.Marshal(credential)
		grant.Body.(apitest.Object)["credential"] = string(text)
		w.OK(grant)
	}

	// A challenge works in another variant of base64, but only once in all variants together.
	challenge := w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/_passkeys"}).Str("data", "publicKey", "challenge")
	grant := func(challenge string) apitest.Call {
		return apitest.Call{Method: "POST", Path: resttest.ShopToken, Body: apitest.Object{"grant_type": "passkey", "credential": passkeyAssertion(key, challenge)}}
	}
	w.OK(grant(base64.StdEncoding.EncodeToString(decode(challenge))))
	w.Rejected("400 invalid_grant", grant(challenge))
}
