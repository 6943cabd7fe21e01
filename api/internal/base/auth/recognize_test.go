package auth

import (
	"testing"

	"github.com/trellisdb/trellis/storage/entity"
)

func FuzzHasForeignCredential(f *testing.F) {
	const app = 16
	_, own := NewToken(Key{}, app, 1, 0, [TokenEntropy]byte{})
	_, other := NewToken(Key{}, app+1, 1, 0, [TokenEntropy]byte{})
	_, expired := NewToken(Key{}, entity.Management, 1, 2, [TokenEntropy]byte{})
	_, link := NewEmailToken(Key{}, entity.Management, 1, [TokenEntropy]byte{})
	foreign := []string{other, expired, expired[:60], "Bearer" + expired, link,
		NewAPIKey(entity.ID{}, [APIKeyEntropy]byte{}), ClientSecret(OwnerOrganization, [SecretEntropy]byte{})}
	for _, text := range []string{"Token " + own, ClientID(OwnerApplication, entity.ID{}), "trellis_session=1", "Bearer eyJhbGciOiJobWFjLXNoYTI1NiJ9.e30.c2ln"} {
		if f.Add(text); HasForeignCredential(text, app) {
			f.Errorf("%q counts as a credential", text)
		}
	}
	f.Fuzz(func(t *testing.T, text string) {
		IsUserTokenOf(text, app)
		for _, credential := range foreign {
			if !HasForeignCredential(text+"="+credential+","+text, app) {
				t.Errorf("missed %q", credential)
			}
		}
	})
}
