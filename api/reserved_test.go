package api

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/internal/batches"
	"github.com/trellisdb/trellis/api/internal/management"
	"github.com/trellisdb/trellis/api/internal/wire"
)

// TestReservedWords checks how the server classifies a list of paths under an application: as a
// route that requires a permission, as a route that requires none, or as application data. A new
// route can shadow a client's existing collection, so any change to the expected results is an API
// change.
func TestReservedWords(t *testing.T) {
	routes := []wire.Route{{Method: "POST", Pattern: batches.Pattern}}
	for _, r := range management.Routes() {
		routes = append(routes, wire.Route{Method: r.Method, Pattern: r.Pattern})
	}
	table, reserved := newTable(0), newReservedWords()
	for _, r := range routes {
		if below, ok := strings.CutPrefix(r.Pattern, wire.ApplicationPrefix); ok {
			reserved.add(below, table.add(r, below))
		}
	}
	reserved.leaves["status"], reserved.leaves[openAPIFile] = true, true
	if len(reserved.prefixes) != 8 || len(reserved.actions) != 18 {
		t.Errorf("prefixes %v, actions %v; want 8 and 18", reserved.prefixes, reserved.actions)
	}
	for want, requests := range map[string][]string{
		"open": {
			"PUT Token/x", "GET authorize/p", "POST status", "GET user/a/revoketoken", "DELETE users/a/revoketokens", "POST users/resetpw",
			"GET users/a/resetpw", "GET users/a/activate", "GET users/a/CONFIRM", "GET users/a/reactivate", "DELETE users/a/_sessions/others",
		},
		"route": {
			"GET credentials/x", "GET auth", "PUT export", "GET _batch/x", "GET " + openAPIFile, "GET _changes", "GET items/_changes",
			"POST users/a/token",
		},
		"data": {
			"GET items", "GET users", "GET status/x", "GET " + openAPIFile + "/x", "POST _changes", "GET _CHANGES", "GET items/a/_changes",
			"GET users/token", "GET items/a/token", "PUT users/resetpw", "POST users/a/activate", "GET users/confirm", "GET users/a/b/token",
		},
	} {
		for _, request := range requests {
			method, target, _ := strings.Cut(request, " ")
			got := "route"
			if path, open := reserved.tablePath(strings.Split(target, "/"), method); path == nil {
				got = "data"
			} else if open {
				got = "open"
			}
			if got != want {
				t.Errorf("%s: got %s, want %s", request, got, want)
			}
		}
	}
}
