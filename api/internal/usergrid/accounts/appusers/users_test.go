package appusers

import "testing"

func TestGravatar(t *testing.T) {
	// This example is from the Gravatar documentation.
	const want = "http://www.gravatar.com/avatar/0bc83cb571cd1c50ba6f3e8a78ef1346"
	if got := gravatar(" MyEmailAddress@example.com "); got != want {
		t.Errorf("%s, want %s", got, want)
	}
}
