package auth

import (
	"strings"
	"testing"
)

func TestCodeKeyDependsOnAllFields(t *testing.T) {
	code := Code{Text: NewCode(), Client: "web", RedirectURI: "https://a.example/cb", Challenge: "c"}
	if code.Text == NewCode() || len(code.Text) != 43 {
		t.Errorf("NewCode() = %q, want a unique 43-character string", code.Text)
	}
	same := code
	if code.Key() != same.Key() {
		t.Error("equal codes have different keys")
	}
	for name, other := range map[string]Code{
		"text":         {NewCode(), code.Client, code.RedirectURI, code.Challenge},
		"client":       {code.Text, "app", code.RedirectURI, code.Challenge},
		"address":      {code.Text, code.Client, code.RedirectURI + "/", code.Challenge},
		"no challenge": {code.Text, code.Client, code.RedirectURI, ""},
		"moved bytes":  {code.Text, code.Client + "h", code.RedirectURI[1:], code.Challenge},
	} {
		if other.Key() == code.Key() {
			t.Errorf("%s: the key is the same", name)
		}
	}
}

func TestCodeChallenge(t *testing.T) {
	// This test vector is from RFC 7636, appendix B.
	if got := CodeChallenge("dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk"); got != "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM" || !IsCodeChallenge(got) {
		t.Errorf("the challenge is %q", got)
	}
	if CodeChallenge("") != "" {
		t.Error("CodeChallenge of an empty verifier is not empty")
	}
	for _, text := range []string{"", "x", strings.Repeat("A", 42), strings.Repeat("A", 44), strings.Repeat("_", 43), strings.Repeat("=", 43), strings.Repeat("A", 42) + "\n", strings.Repeat("A", 43) + "\n"} {
		if IsCodeChallenge(text) {
			t.Errorf("IsCodeChallenge(%q) = true, want false", text)
		}
	}
}
