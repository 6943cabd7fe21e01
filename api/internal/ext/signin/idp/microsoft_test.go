package idp

import "testing"

func TestMicrosoftIssuers(t *testing.T) {
	for issuer, want := range map[string]bool{
		"https://login.microsoftonline.com/t/v2.0":              true,
		"https://sts.windows.net/t/":                            true,
		"https://t.ciamlogin.com/t/v2.0":                        true,
		"https://notciamlogin.com/t/v2.0":                       false,
		"https://login.microsoftonline.com.example.test/t/v2.0": false,
		"https://example.test/login.microsoftonline.com":        false,
		"https://login.microsoftonline.com@example.test":        false,
	} {
		for _, hosts := range [][]string{DefaultOIDCConfig().MicrosoftHosts, DefaultTenantsConfig().MicrosoftHosts} {
			if got := isHostedBy(issuer, hosts); got != want {
				t.Errorf("%s: got %t, want %t", issuer, got, want)
			}
		}
	}
}
