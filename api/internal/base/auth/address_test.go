package auth

import "testing"

func TestIsPlausibleEmail(t *testing.T) {
	for s, want := range map[string]bool{
		"a@b.org": true, "A.b+c%d'e-f_g@x-y.co": true, "a@b": true, "a@b.o1": true, "a@b@c.org": true, "zoë@exämple.org": true,
		"": false, "a": false, "@b.org": false, "a@": false, "a b@c.org": false, "a@b.org\n": false, "a\xff@b.org": false,
	} {
		if IsPlausibleEmail(s) != want {
			t.Errorf("%q: %v", s, !want)
		}
	}
}
