package resttest_test

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

func TestPasskeysInAppsAndPasswordManagers(t *testing.T) {
	t.Parallel()
	const prefix, hash = "android:apk-key-hash:", "LHDhK3oGRvkiefQnx7OOczTY5Tic_xZ6HcMOc_gmtoM"
	w := apitest.NewWorld(t)
	allow := func(origins ...string) {
		setSignIn(w, object{"passkeys": object{"rpId": "shop.example", "origins": origins}})
	}
	decode := func(text any) []byte {
		b, _ := base64.RawURLEncoding.DecodeString(text.(string))
		return b
	}
	allow(shopOrigin, prefix+hash)
	key := newAuthenticator("shop.example", prefix+hash)
	key.counter = 7
	w.OK(key.registration(w, myPasskeys, w.Acme.User, "pw4lee"))
	wantError := func(want string) {
		t.Helper()
		if a := w.Rejected("400 invalid_grant", key.grant(w, "/acme/shop")); !strings.Contains(a.Text, want) {
			t.Errorf("got %s, want %q", a.Text, want)
		}
	}
	// A clone cannot avoid detection by claiming to be synchronized.
	const synchronized = userVerified | 0x18
	key.counter, key.flags = 0, synchronized
	wantError("signature counter")
	for _, key.counter = range []uint32{8, 3, 0} {
		w.OK(key.grant(w, "/acme/shop"))
	}
	key.counter, key.flags = 8, userVerified
	wantError("signature counter")
	key.flags = synchronized

	missing := call{Method: "POST", Path: shopToken, Body: object{"grant_type": "passkey"}}
	if a := w.Rejected("400 invalid_grant", missing); !strings.Contains(a.Text, "credential must be") {
		t.Errorf("got %s without a credential", a.Text)
	}

	extension := "chrome-extension://" + strings.Repeat("a", 32)
	allow(shopOrigin, "https://related.example", extension, prefix+strings.ReplaceAll(fmt.Sprintf("% X", decode(hash)), " ", ":"))
	for _, key.origin = range []string{prefix + strings.ToLower(hash), prefix, hash, "https://www.related.example", extension + "a", ""} {
		wantError("passkeys.origins")
	}
	for _, key.origin = range []string{prefix + hash, prefix + base64.StdEncoding.EncodeToString(decode(hash)), shopOrigin, "https://related.example", extension} {
		w.OK(key.grant(w, "/acme/shop"))
	}

	for _, change := range []func(credential, response object){
		func(_, r object) { r["userHandle"] = nil },
		func(_, r object) { r["userHandle"] = base64URL([]byte(key.handle)) },
		func(c, _ object) { c["rawId"], c["type"], c["clientExtensionResults"] = nil, nil, []int{} },
		func(c, r object) { c["id"], c["rawId"], r["signature"] = key.id, key.id, decode(r["signature"]) }, // standard base64
		func(_, r object) { r["signature"] = [64]byte(decode(r["signature"])) },                            // array of numbers
	} {
		grant := key.grant(w, "/acme/shop")
		credential := grant.Body.(object)["credential"].(object)
		change(credential, credential["response"].(object))
		text, _ := json.Marshal(credential)
		grant.Body.(object)["credential"] = string(text)
		w.OK(grant)
	}

	// A challenge works in another variant of base64, but only once in all variants together.
	challenge := w.OK(call{Method: "POST", Path: "/acme/shop/_passkeys"}).Str("data", "publicKey", "challenge")
	grant := func(challenge string) call {
		return call{Method: "POST", Path: shopToken, Body: object{"grant_type": "passkey", "credential": key.get(challenge)}}
	}
	w.OK(grant(base64.StdEncoding.EncodeToString(decode(challenge))))
	w.Rejected("400 invalid_grant", grant(challenge))
}
