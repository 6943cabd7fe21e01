package functions

import (
	"strings"
	"testing"
)

func FuzzGuestInput(f *testing.F) {
	f.Add(`{"collection":"items","bodies":[{"a":1}],"limit":3}`)
	f.Add(`{"a":{"b":1.5}}`)
	f.Add("*/5 3 * * MON")
	f.Fuzz(func(t *testing.T, text string) {
		_, _ = parseRequest(text)
		_, _, _ = parseAllow([]byte(text))
		if next, err := nextCron(text, 1e12); err == nil && next <= 1e12 {
			t.Errorf("next time is %d", next)
		}
	})
}

func FuzzActionInput(f *testing.F) {
	f.Add(`"/api/*"`)
	f.Add(`{"status":200,"headers":[["location","a\r\nb: c"]],"body":"AA=="}`)
	f.Add(`{"app":true,"method":"GET","url":"/items?a=b","headers":[["accept","*/*"]]}`)
	f.Fuzz(func(t *testing.T, payload string) {
		for _, onSite := range []bool{false, true} {
			_, _, _ = (&endpointCall{onSite: onSite}).parseResponse(payload)
		}
		if paths, err := parsePaths([]byte(payload)); err == nil && len(paths) == 1 && matchRank(paths, paths[0]) == 0 {
			t.Errorf("path %q does not match itself", paths[0])
		}
		if got := safeContentType(payload); strings.ContainsAny(got, ",\r\n") {
			t.Errorf("content type %q", got)
		}
		if got := maskSecrets(payload+"secret"+payload, []string{"secret"}); strings.Contains(got, "secret") {
			t.Errorf("masked text %q", got)
		}
		var out outgoing
		if decode([]byte(payload), &out) != nil || !out.App {
			return
		}
		if req, err := out.request("/apps/x"); err == nil && (!strings.HasPrefix(req.URL.RequestURI(), "/apps/x") || strings.ContainsAny(req.URL.RequestURI(), " \r\n")) {
			t.Errorf("target %q", req.URL.RequestURI())
		}
	})
}
