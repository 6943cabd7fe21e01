package accounts

import (
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/internal/auth"
	"github.com/trellisdb/trellis/api/internal/directory"
)

func TestEmailCodesAndChallengesExpire(t *testing.T) {
	t.Parallel()
	s := Accounts{challengeKeys: auth.SigningKeys{{1}}, codeKeys: auth.SigningKeys{{2}}}
	a, sent := &directory.Account{DeliveryEmail: "ana@example.org"}, time.Unix(1_800_000_299, 0)
	short, long := emailCodes(s.codeKeys[0], a, "", sent)
	for age, want := range map[time.Duration]bool{0: true, emailCodeLifetime: true, emailCodeLifetime + emailCodeStep: false, -emailCodeStep: false} {
		for _, code := range []string{short, long} {
			if got := s.matchesEmailCode(a, &emailCodeState{}, code, sent.Add(age)); got != want {
				t.Errorf("code of age %v: accepted = %v, want %v", age, got, want)
			}
		}
	}
	if s.matchesEmailCode(&directory.Account{DeliveryEmail: "bo@example.org"}, &emailCodeState{}, long, sent) {
		t.Error("code survived a change of address")
	}
	for life, want := range map[time.Duration]bool{time.Hour: true, -time.Hour: false} {
		text, err := s.sealChallenge(2, "mfa", life, 7)
		if _, got := s.unsealChallenge(2, "mfa", text, new(int)); err != nil || got != want {
			t.Errorf("challenge with lifetime %v: accepted = %v, error %v", life, got, err)
		}
	}
}
