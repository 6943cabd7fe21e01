package directory

import (
	"strings"
	"testing"
)

func TestPasskeyOriginsAreAcceptedOrExplained(t *testing.T) {
	fingerprint := strings.Repeat("FB:", 31) + "FB"
	for origin, want := range map[string]string{
		"https://www.shop.example":                      "",
		"https://related.example:8443":                  "",
		"chrome-extension://" + strings.Repeat("a", 32): "",
		androidPrefix + fingerprint:                     "",
		androidPrefix + fingerprint[:59]:                "SHA-256",
		fingerprint:                                     "followed by",
		"ios:bundle-id:com.example.shop":                "must be https://shop.example",
		"http://shop.example":                           "HTTPS",
		"https://related.example/":                      "without a path",
		"null":                                          "HTTPS",
	} {
		p := &PasskeySettings{RPID: "shop.example", Origins: []string{origin}}
		if err := p.validate(); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", origin, err, want)
		}
	}
}
