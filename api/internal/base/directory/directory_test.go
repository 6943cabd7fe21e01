package directory

import (
	"encoding/base64"
	"fmt"
	"strings"
	"testing"
)

func TestParseAuthorization(t *testing.T) {
	basic := func(s string) string { return base64.StdEncoding.EncodeToString([]byte(s)) }
	for _, tc := range []struct {
		header string
		want   authorization
	}{
		{"", authorization{}},
		{"Bearer x", authorization{bearer: "x"}},
		{"bEARER  x ", authorization{bearer: "x"}},
		{"Bearer", authorization{}},
		{"Bearer x, Bearer y", authorization{bearer: "x"}},
		{"Basic " + basic("a:b:c"), authorization{basic: true, name: "a", secret: "b:c"}},
		{"Basic " + strings.TrimRight(basic("a:bc"), "="), authorization{basic: true, name: "a", secret: "bc"}},
		{"basic " + basic("a:") + ",Bearer x", authorization{bearer: "x", basic: true, name: "a"}},
		{"Basic " + basic("a"), authorization{basic: true, name: "a"}},
		{"Basic %", authorization{basic: true}},
		{"Basic " + basic("\xff:x"), authorization{basic: true}},
		{"Digest x", authorization{}},
		{",,, ,", authorization{}},
	} {
		if got := parseAuthorization(tc.header); got != tc.want {
			t.Errorf("%q: %+v, want %+v", tc.header, got, tc.want)
		}
	}
}

func FuzzAuthorization(f *testing.F) {
	f.Add("Basic YTpi, Bearer x")
	f.Fuzz(func(t *testing.T, header string) {
		a := parseAuthorization(header)
		if a.bearer != "" && !strings.Contains(header, a.bearer) {
			t.Errorf("%q has no token %q", header, a.bearer)
		}
		if !a.basic && (a.name != "" || a.secret != "") {
			t.Errorf("%q: %+v", header, a)
		}
	})
}

func TestCacheIsBounded(t *testing.T) {
	c := newCache[int, string](3)
	for i := range 100 {
		c.put(i, fmt.Sprint(i), uint64(i))
		c.put(i, fmt.Sprint(i, "again"), uint64(i))
		if v, version, ok := c.get(i); !ok || v != fmt.Sprint(i, "again") || version != uint64(i) {
			t.Fatalf("%d: %q %d %v", i, v, version, ok)
		}
	}
	if n := len(c.mu.entries); n != 3 {
		t.Errorf("%d entries", n)
	}
}
