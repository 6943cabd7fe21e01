package passkeys

import (
	"testing"
)

func FuzzWebAuthnResponse(f *testing.F) {
	f.Add([]byte(`{"id":"AA","rawId":"AA","type":"public-key","response":{"clientDataJSON":"e30","attestationObject":"oA","authenticatorData":"AA"}}`))
	rp := relyingParty{id: "localhost"}
	f.Fuzz(func(t *testing.T, text []byte) {
		if p, _, err := rp.verifyCreation(text); err == nil && len(p.PublicKey) > maxPublicKey {
			t.Errorf("accepted %q", text)
		}
		if r, err := parseAssertion(text); err == nil && rp.verifyAssertion(r, &passkey{RPID: rp.id}) {
			t.Errorf("accepted %q without a key", text)
		}
	})
}
