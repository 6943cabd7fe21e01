package routes_test

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

// TestNullBodyCountsAsEmpty sends the bodies that SDKs use for "no arguments" to every management
// route that changes data.
func TestNullBodyCountsAsEmpty(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	w.OK(apitest.Call{Method: "PUT", Path: "/management/orgs/acme/users/acmeowner", Token: w.Acme.Owner, Body: "null"})
	for _, r := range matrix(w) {
		// Skip imports, because their body is a file rather than arguments.
		if r.method == "GET" || !strings.HasPrefix(r.path, "/management/") || strings.HasSuffix(r.path, "/import") {
			continue
		}
		want := w.Request(apitest.Call{Method: r.method, Path: r.path, Token: w.Super}).Error()
		for _, body := range []apitest.Call{{Body: "null"}, {Body: " \n"}, {Body: "null\n", Type: resttest.FormType}, {Body: "null", Type: "text/plain"}} {
			body.Method, body.Path, body.Token = r.method, r.path, w.Super
			if a := w.Request(body); a.Error() != want {
				t.Errorf("%s %s with %q as %q: %s, want %s", r.method, r.path, body.Body, body.Type, a.Error(), want)
			}
		}
	}
}
