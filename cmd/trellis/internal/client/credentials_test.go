package client

import "testing"

func TestLookalikeHostGetsNoStoredCredential(t *testing.T) {
	id := serverID("https://link.example")
	for url, want := range map[string]bool{"https://LINK.example:443/": true, "https://l\u0130nk.example": false} {
		if got := serverID(url) == id; got != want {
			t.Errorf("%+q is the same server: got %t, want %t", url, got, want)
		}
	}
}
