package api

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/functions"
)

// TestReservedWords checks how the server classifies a list of paths under an application: as a
// route that requires a permission, as a route that requires none, or as application data. A new
// route can shadow a client's existing collection, so any change to the expected results is an API
// change.
func TestReservedWords(t *testing.T) {
	reserved := featureTables().reserved
	if len(reserved.first) != 10 || len(reserved.users) != 19 {
		t.Errorf("first segments %v, user paths %v; want 10 and 19", reserved.first, reserved.users)
	}
	for want, requests := range map[string][]string{
		"open": {
			"PUT Token/x", "GET authorize/p", "POST status", "GET user/a/revoketoken", "DELETE users/a/revoketokens", "POST users/resetpw",
			"GET users/a/resetpw", "GET users/a/activate", "GET users/a/CONFIRM", "GET users/a/reactivate", "DELETE users/a/_sessions/others",
		},
		"route": {
			"GET credentials/x", "GET auth", "PUT export", "GET _batch/x", "GET openapi.json", "GET _changes", "GET items/_changes",
			"POST users/a/token",
		},
		"data": {
			"GET items", "GET users", "GET status/x", "GET openapi.json/x", "POST _changes", "GET _CHANGES", "GET items/a/_changes",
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

func TestCallsAreClassifiedAsTheyAreRouted(t *testing.T) {
	routes, err := new(Server).newTables(&Parts{Core: stubbed{}, Routes: new(functions.Service).Routes()})
	if err != nil {
		t.Fatal(err)
	}
	for _, word := range []string{"_functions", "_FUNCTIONS", "_funct\u0130ons", "_function\u017f"} {
		path, _ := routes.reserved.tablePath([]string{word, "f"}, "POST")
		if got := wire.MayCallFunction([]string{"acme", "shop", word, "f"}); got != (path != nil) {
			t.Errorf("%s: MayCallFunction returns %t, but the route is %q", word, got, path)
		}
	}
}
