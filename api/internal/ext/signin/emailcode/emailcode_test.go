package emailcode

import (
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/directory"
)

func TestEmailCodesExpire(t *testing.T) {
	t.Parallel()
	s := &service{keys: auth.SigningKeys{{2}}}
	a, sent := &directory.Account{DeliveryEmail: "ana@example.org"}, time.Unix(1_800_000_299, 0)
	short, long := emailCodes(s.keys[0], a, "", sent)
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
}
