package identity

import (
	"slices"
	"testing"
)

func TestCanonical(t *testing.T) {
	for name, want := range map[string]string{
		"Ana@Example.ORG":                "Ana@Example.ORG",
		"cafe\u0301":                     "caf\u00e9",
		"\u200ba\u200dn\u00ada\ufeff":    "ana",
		"\uff41\uff4e\uff41":             "ana",
		"\uff41na@example.org":           "\uff41na@example.org",
		"Shop@XN--BCHER-KVA.example":     "Shop@b\u00fccher.example",
		"shop@Bu\u0308cher.example":      "shop@b\u00fccher.example",
		"shop@stra\u00dfe.example":       "shop@stra\u00dfe.example",
		"user\uff11\u200d\ufe0f":         "user1",
		"\u044f\u200d":                   "\u044f",
		"xn--bcher-kva":                  "xn--bcher-kva",
		"a@xn--!.example":                "a@xn--!.example",
		"\u0645\u06cc\u200c\u0631\u0648": "\u0645\u06cc\u200c\u0631\u0648",
	} {
		if got := Canonical(name); got != want {
			t.Errorf("Canonical(%+q) = %+q, want %+q", name, got, want)
		}
	}
}

func FuzzSpellings(f *testing.F) {
	f.Add("gru\u0308n\u00a0@xn--bcher-kva.example")
	f.Fuzz(func(t *testing.T, name string) {
		all := Spellings(name)
		if all[0] != name || !slices.Contains(all, Canonical(name)) {
			t.Errorf("Spellings(%+q) = %+q", name, all)
		}
		if forms := Passwords(name); forms[0] != Password(name) || !slices.Contains(forms, name) {
			t.Errorf("Passwords(%+q) = %+q", name, forms)
		}
	})
}
