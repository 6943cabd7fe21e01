package api

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/internal/management"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/storage/testscale"
)

// normalizeSegment returns the canonical form of a route pattern segment. It replaces any
// placeholder with "{}" and shortens "organizations" and "applications" to "orgs" and "apps".
func normalizeSegment(segment string) string {
	if segment[0] == '{' {
		return "{}"
	}
	return strings.NewReplacer("organizations", "orgs", "applications", "apps").Replace(segment)
}

// findLinear is the reference implementation of route lookup. It tries every pattern, preferring
// literal segments over placeholders from left to right. It returns "" if no pattern matches.
func findLinear(patterns [][]string, segments []string, exact int) string {
	best, bestKinds := "", ""
	for _, pattern := range patterns {
		if len(pattern) != len(segments) {
			continue
		}
		kinds := "" // "l" for each literal segment and "p" for each placeholder
		for i, p := range pattern {
			s := segments[i]
			if i >= exact {
				s = strings.ToLower(s)
			}
			switch {
			case p == "{}":
				kinds += "p"
			case p == s, p == "orgs" && s == "organizations", p == "apps" && s == "applications":
				kinds += "l"
			default:
				kinds += "-"
			}
		}
		if !strings.Contains(kinds, "-") && (best == "" || kinds < bestKinds) {
			best, bestKinds = strings.Join(pattern, "/"), kinds
		}
	}
	return best
}

// sample is a route table for tests, together with the patterns registered in it.
type sample struct {
	*table
	prefix   string
	patterns [][]string
}

func samples() []sample {
	port, applications := sample{table: newTable(1)}, sample{table: newTable(0), prefix: wire.ApplicationPrefix}
	for _, r := range management.Routes() {
		of := &port
		if strings.HasPrefix(r.Pattern, wire.ApplicationPrefix) {
			of = &applications
		}
		of.add(wire.Route{Method: r.Method, Pattern: r.Pattern}, strings.TrimPrefix(r.Pattern, of.prefix))
		of.patterns = append(of.patterns, split(r.Pattern, of.prefix))
	}
	return []sample{port, applications}
}

func split(pattern, prefix string) []string {
	segments := strings.Split(strings.TrimPrefix(pattern, prefix)[1:], "/")
	for i := range segments {
		segments[i] = normalizeSegment(segments[i])
	}
	return segments
}

func (s *sample) compare(t *testing.T, segments []string) {
	t.Helper()
	got := ""
	if e := s.find(segments); e != nil {
		for _, r := range e.routes {
			got = strings.Join(split(r.Pattern, s.prefix), "/")
		}
	}
	if want := findLinear(s.patterns, segments, s.exact); got != want {
		t.Errorf("%q: %q, want %q", segments, got, want)
	}
}

// TestTables compares table lookups with a linear search. It includes truncated paths and names
// that equal or start with a reserved word.
func TestTables(t *testing.T) {
	t.Parallel()
	for _, s := range samples() {
		words := map[string]bool{"x": true, "a/b": true, "ORGS": true, "organizations": true, "{1}": true}
		for _, p := range s.patterns {
			for _, w := range p {
				words[w], words[w[:1]], words[w+"s"] = true, true, true
			}
		}
		for _, p := range s.patterns {
			for end := range p {
				for at := range end + 1 {
					for _, w := range slices.Collect(maps.Keys(words))[:min(testscale.Pick(12, len(words)), len(words))] {
						path := slices.Clone(p[:end+1])
						path[at] = w
						s.compare(t, path)
					}
				}
			}
		}
	}
}

// FuzzTables is like TestTables, with arbitrary path segments.
func FuzzTables(f *testing.F) {
	all := samples()
	for _, path := range []string{"management/users/resetpw/feed", "management/ORGS/x/Applications/y", "users/{0}/token", "management/users/ÿ", "apps", "İ/x", "management?/*"} {
		f.Add(path)
	}
	f.Fuzz(func(t *testing.T, path string) {
		var segments []string
		for s := range strings.SplitSeq(path, "/") {
			// Remove empty segments and NUL bytes, which never reach the router in a real request.
			if s = strings.ReplaceAll(s, "\x00", "/"); s != "" {
				segments = append(segments, s)
			}
		}
		if len(segments) == 0 {
			return
		}
		for _, s := range all {
			s.compare(t, segments)
		}
	})
}

func TestDuplicateRoutePanics(t *testing.T) {
	defer func() {
		if recover() == nil {
			t.Error("registering a duplicate route did not panic")
		}
	}()
	table := newTable(1)
	for _, pattern := range []string{"/orgs/{a}", "/organizations/{b}"} {
		table.add(wire.Route{Method: "GET", Pattern: pattern}, pattern)
	}
}
