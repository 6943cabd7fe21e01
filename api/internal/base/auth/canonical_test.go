package auth

import "testing"

func TestCanonical(t *testing.T) {
	for _, same := range [][]string{
		{"get,put,post,delete:/**", "get,post,put,delete:/**", "*:/**", ":/**", "/**", "*", "GET,*:**", "delete,post,put,get,get:/**"},
		{"get:/cats", "get:/cat/", "get:cats", "Get://Cats//", " get : /cats , /cat"},
		{"get,post:/cats/*,/dogs", "post,get:/dog,/cats/*,/dogs"},
		{"get:/users/${user}/**", "get:/user/${USER}/**"},
		{"get:/b?oks/*a**b", "get:/b?oks/*a*b"},
		{"get:/${data}/**", "get:${DATA}//**"},
		{"get:/", "get:"},
		{"get:/users/me", "get:/user/ME"},
	} {
		want := parsed(t, same[0]).Canonical()
		for _, text := range same {
			if got := parsed(t, text).Canonical(); got != want {
				t.Errorf("%q is %q, %q is %q", text, got, same[0], want)
			}
		}
		if again := parsed(t, want).Canonical(); again != want {
			t.Errorf("%q becomes %q", want, again)
		}
	}
	seen := map[string]string{}
	for _, text := range []string{
		"get:/**", "put:/**", "get,put:/**", "get:/*", "get:/", "get:/cats", "get:/cats/*", "get:/cats/**", "get:/cats/tom", "get:/cats/toms",
		"get:/cats,/dogs", "get:/cats/dogs", "get:/cats/?", "get:/users/${user}", "get:/**/cats", "get:/*/cats", "get:/${data}/cats", "get:/cats/${data}",
	} {
		key := parsed(t, text).Canonical()
		if other, ok := seen[key]; ok {
			t.Errorf("%q and %q are the same", text, other)
		}
		seen[key] = text
	}
}
