package wire

import (
	"net/http"
	"strings"
	"testing"
)

func FuzzCheckSiteHeader(f *testing.F) {
	for header, allowed := range map[string]bool{
		"Set-Cookie:domain=a; Path=/domain; Secure": true,
		"Content-Security-Policy:default-src *":     true,
		`Clear-Site-Data:"cache"`:                   true,
		"Set-Cookie:a=b;\tdOmain =example.org":      false,
		`set-cookie:a="b; Domain=example.org; c="`:  false,
		`Clear-Site-Data:"*"`:                       false,
		"X-Accel-Redirect:/internal":                false,
		"X-Trellis-Declined:true":                   false,
		"Transfer-Encoding:chunked":                 false,
		"A:b\r\nC: d":                               false,
	} {
		name, value, _ := strings.Cut(header, ":")
		if err := CheckSiteHeader(name, value); (err == nil) != allowed {
			f.Errorf("%q: got error %v, want allowed = %t", header, err, allowed)
		}
		f.Add(value)
	}
	f.Fuzz(func(t *testing.T, value string) {
		if c, err := http.ParseSetCookie(value); err == nil && c.Domain != "" && CheckSiteHeader("Set-Cookie", value) == nil {
			t.Errorf("accepted %q", value)
		}
	})
}
