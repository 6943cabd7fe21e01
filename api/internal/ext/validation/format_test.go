package validation

import (
	"encoding/json"
	"strings"
	"testing"
)

var formatCases = map[string]struct{ valid, invalid []string }{
	"email": {
		[]string{"a.b+c@example.org", "o'x@localhost", `"a \"@"@x.org`, "a@[127.0.0.1]", "a@[IPv6:::1]"},
		[]string{"@example.org", "a@", "a..b@x.org", "a@x.org.", "a@x-.org", "\"a\r\nBcc: b\"@x.org", "a@x.org\n", "a@[+1.2.3.4]", `"ü"@x.org`, "A <a@x.org>"},
	},
	"idn-email":    {[]string{"jörg@Bücher.example", "실례@실례.테스트"}, []string{"@example.org", "ü", "ü@a b"}},
	"idn-hostname": {[]string{"bücher.example", "xn--bcher-kva.example"}, []string{"", "<b>", "-ü.org", "xn--x", "a..b", strings.Repeat("ü", 64)}},
	"ipv4":         {[]string{"10.0.0.1"}, []string{"+1.2.3.4", "1.2.3.-0", "01.2.3.4", "::ffff:1.2.3.4"}},
	"time":         {[]string{"23:59:60Z", "01:02:03.5+01:00"}, []string{"+1:02:03Z", "01:02:03++1:00"}},
	"date-time":    {[]string{"2030-01-31t09:00:00z"}, []string{"2030-01-31T09:-0:00Z"}},
	"uri": {
		[]string{"https://u:p@example.org:80/a%20b?c=/?#d", "urn:a:b", "file:///a", "http://[::1]:80", "http://[v1.a]", "http://%61.org"},
		[]string{`https://example.org/"> <b>`, "//x.org", "a:b c", "a:?%zz", "a:%2", "a:#b#c", "a:ü", `a:\b`, "a://b@c@d", "a://b:c", "a://::1", "a://[1.2.3.4]", "1:a"},
	},
	"uri-reference": {[]string{"", "../a:b", "#a", "//x.org"}, []string{"<b>", "a b", ":a", "ü"}},
	"iri":           {[]string{"https://bücher.example/ü?\ue000"}, []string{"ü", "a:<b>", "a:\u202e", "a:\ue000", "a:\u0085"}},
	"iri-reference": {[]string{"ü"}, []string{`ü"`}},
	"uri-template":  {[]string{"https://{host}/{a.b:3}{?c,d*}"}, []string{"/<b>", "/{}", "?{a", "a}", "{a b}", "{a:0}"}},
}

func TestFormatsFollowTheirRFCs(t *testing.T) {
	v := NewValidator(DefaultConfig(), nil)
	for format, tc := range formatCases {
		// Generators write references that are not valid URIs.
		schema := `{"properties":{"a":{"$ref":"#/$defs/A<B>"}},"$defs":{"A<B>":{"format":"` + format + `"}}}`
		for want, texts := range map[bool][]string{true: tc.valid, false: tc.invalid} {
			for _, text := range texts {
				entity, _ := json.Marshal(map[string]string{"a": text})
				if reason := validate(t, v, schema, string(entity)); (reason == "") != want {
					t.Errorf("%s %q: got %q, want valid = %v", format, text, reason, want)
				}
			}
		}
	}
}

func FuzzFormats(f *testing.F) {
	for _, tc := range formatCases {
		f.Add(tc.valid[0])
		f.Add(tc.invalid[0])
	}
	f.Fuzz(func(t *testing.T, text string) {
		for format, check := range formats {
			forbidden := "\x00\r\n"
			if !strings.HasSuffix(format, "email") {
				forbidden += ` "<>\`
			}
			if check(text) == nil && strings.ContainsAny(text, forbidden) {
				t.Errorf("%s accepts %q", format, text)
			}
		}
	})
}
