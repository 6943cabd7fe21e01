package api

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext"
	"github.com/trellisdb/trellis/api/internal/ext/batches"
	"github.com/trellisdb/trellis/api/internal/ext/changes"
	"github.com/trellisdb/trellis/api/internal/ext/signin"
	"github.com/trellisdb/trellis/api/internal/ext/signin/providers"
	"github.com/trellisdb/trellis/api/internal/ext/transfer"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/activation"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/adminusers"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/authorize"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/passwords"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/sessions"
	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
	"github.com/trellisdb/trellis/api/internal/usergrid/management"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/storage/entity"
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

// featureTables returns tables with the routes of the features that have the most varied paths.
// Their handlers must not be called.
func featureTables() *tables {
	a := new(accounts.Accounts)
	h := &ext.Host{Accounts: a}
	signin.Install(h, providers.Config{})
	h.Close(context.Background())
	t, err := new(Server).newTables(&Parts{Core: stubbed{}, Routes: slices.Concat(
		a.Routes(), activation.Routes(a), adminusers.Routes(a), authorize.Routes(a), passwords.Routes(a), sessions.Routes(a), h.Routes(),
		new(management.Handlers).Routes(), new(transfer.Handlers).Routes(),
		new(batches.Handlers).Routes(), new(changes.Handlers).Routes(), assets.Routes(),
	)})
	if err != nil {
		panic(err)
	}
	return &t
}

func samples() []sample {
	port, applications := sample{table: newTable(1)}, sample{table: newTable(0), prefix: route.InApp}
	for _, e := range featureTables().entries {
		if e.IsDataOperation() || e.Path == "/" {
			continue
		}
		of := &port
		if e.InApp {
			of = &applications
		}
		of.add(&instrumentedRoute{Entry: e})
		of.patterns = append(of.patterns, split(e.Path, of.prefix))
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
			got = strings.Join(split(r.Path, s.prefix), "/")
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
	new(Server).newTables(&Parts{Core: stubbed{}, Routes: []route.Route{stubRoute("GET /orgs/{a}", 0, nil), stubRoute("GET /organizations/{b}", 0, nil)}})
}

func TestIncompleteRouteFailsAtStartup(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		want   string // part of the error; empty if the route is valid
		change func(*route.Route)
	}{
		{"", func(*route.Route) {}},
		{"Pattern", func(r *route.Route) { *r = route.Route{} }},
		{"Handle", func(r *route.Route) { r.Handle = nil }},
		{"Audit", func(r *route.Route) { r.Audit = "" }},
		{"Doc", func(r *route.Route) { r.Doc = "" }},
		{"Response", func(r *route.Route) { r.Response = nil }},
		{"Example", func(r *route.Route) { r.Request, r.Example = route.Object{}, "{} []" }},
		{"Request", func(r *route.Route) { r.Example = "{}" }},
		{"Params", func(r *route.Route) { r.Params = "limit" }},
		{"Params", func(r *route.Route) { r.Params = struct{ Limit int }{} }},
		{"Needs", func(r *route.Route) { r.Needs = 0 }},
		{"name an application", func(r *route.Route) { r.Pattern = "PUT " + route.Org + "/lease" }},
		{"Allow", func(r *route.Route) { r.Allow = 0 }},
		{"Allow", func(r *route.Route) { r.Allow = route.APIKeys }},
		{"Allow", func(r *route.Route) { r.Allow = route.Members | route.Public }},
		{"Allow", func(r *route.Route) { r.Allow = route.Unauthenticated }},
		{"Allow", func(r *route.Route) { r.Allow = route.FullAccess }},
		{"Allow", func(r *route.Route) { r.Aliases = []string{"/system/lease"} }},
		{"organization name", func(r *route.Route) { r.Pattern, r.Needs = "PUT /leases/{name}", 0 }},
		{"must have a segment", func(r *route.Route) { r.Pattern = "PUT " + route.InApp }},
		{"must reserve", func(r *route.Route) { r.Pattern = "PUT " + route.InApp + "/{collection}/_lease" }},
		{"must reserve", func(r *route.Route) { r.Pattern = "PUT " + route.User + "/{lease}" }},
		{"must reserve", func(r *route.Route) { r.Pattern, r.Flags = "PUT "+route.InApp+"/{a}/{b}", route.ReserveExact }},
		{"operation", func(r *route.Route) { *r = route.DataOperations([]route.Route{*r})[0] }},
	} {
		parts, r := stubParts(), stubRoute("PUT "+route.App+"/lease", 0, nil)
		r.Needs = route.AppData
		tc.change(&r)
		parts.Routes = append(parts.Routes, r)
		_, err := New(DefaultConfig(), parts.parts(), slog.New(slog.DiscardHandler))
		if (err == nil) != (tc.want == "") || err != nil && !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%+v: got error %v, want %q", r, err, tc.want)
		}
	}
}

func TestRoutesDenyManagementApplication(t *testing.T) {
	t.Parallel()
	app := &wire.Application{Application: auth.Application{ID: entity.ManagementID}}
	for flags := route.Flags(1); flags != 0; flags <<= 1 {
		entries, err := route.Entries([]route.Route{stubRoute("GET "+route.InApp+"/_lease", flags, echo("lease"))})
		if err != nil {
			t.Fatal(err)
		}
		req, done := wire.Internal(t.Context(), app, auth.Guest(), auth.Access{})
		if _, err := new(route.Resolver).Serve(entries[0], req); (err == nil) != (flags == route.AppMayBeManagement) {
			t.Errorf("flags %b: got error %v", flags, err)
		}
		done()
	}
}

func TestRoutesDenyUnlistedClients(t *testing.T) {
	t.Parallel()
	app := &wire.Application{Application: auth.Application{ID: shopID}}
	for client, p := range map[route.Policy]*auth.Principal{
		route.APIKeys:        {Kind: auth.APIKey, App: shopID},
		route.Actions:        {Kind: auth.AppClient, App: shopID},
		route.AnonymousUsers: {Kind: auth.AppUser, App: shopID, AnonymousUser: true},
	} {
		for _, listed := range []route.Policy{0, client, route.AllClients &^ client} {
			r := stubRoute("POST "+route.InApp+"/_lease", 0, echo("lease"))
			r.Allow = route.CheckedByHandler | listed
			entries, err := route.Entries([]route.Route{r})
			if err != nil {
				t.Fatal(err)
			}
			req, done := wire.Internal(t.Context(), app, p, auth.Access{})
			if client == route.Actions {
				req.ActionOf = shopID
			}
			if _, err := new(route.Resolver).Serve(entries[0], req); (err == nil) != (listed == client) {
				t.Errorf("%v with policy %b: got error %v", p.Kind, r.Allow, err)
			}
			done()
		}
	}
}
