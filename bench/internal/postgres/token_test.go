package postgres

import (
	"strings"
	"testing"
	"time"
)

func FuzzAuthenticateAcceptsOnlyTheValidToken(f *testing.F) {
	now := time.Unix(1000, 0)
	valid := NewToken("secret", "ann", now.Add(time.Second))
	expired := NewToken("secret", "ann", now)
	unsigned := valid[:strings.LastIndex(valid, ".")+1]
	for _, token := range []string{valid, expired, unsigned, NewToken("other", "ann", now.Add(time.Second)), "..", ""} {
		f.Add(token)
	}
	f.Fuzz(func(t *testing.T, token string) {
		user, err := authenticate("secret", "Bearer "+token, now)
		isValid := token == valid
		if (err == nil) != isValid || (user == "ann") != isValid {
			t.Errorf("token %q: got user %q and error %v", token, user, err)
		}
	})
}
