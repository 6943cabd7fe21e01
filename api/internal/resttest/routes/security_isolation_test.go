package routes_test

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
)

// TestPaddedQueriesDoNotRevealHiddenValues is a regression test for a side channel in version
// 0.1.0. An attacker creates entities until a query scans just under the maximum number of index
// keys. If the index key of an entity hidden from the attacker also counted toward that maximum, a
// query_too_costly error would reveal that the hidden entity has the queried value.
func TestPaddedQueriesDoNotRevealHiddenValues(t *testing.T) {
	t.Parallel()
	const own, pin = 280, 4711
	g := newGreedyClient(t, func(c *server.Config) { c.Query.MaxKeys = 100 })
	guest := &apitest.Rest{T: t, Server: g.s}
	admin := guest.As(guest.Admin)
	admin.OK("PUT", "/notes/_settings", `{"rules":{"read":"owner = ${user}"}}`)
	id := apitest.UUIDOf(t, admin.OK("POST", "/users", `{"username":"eve","password":"eve-password"}`))
	eve := guest.As(guest.Login(guest.App, "eve", "eve-password"))
	admin.OK("POST", "/notes", fmt.Sprintf(`{"name":"secret","pin":%d}`, pin))
	admin.OK("POST", "/boxes", `{"name":"box"}`)
	admin.OK("POST", "/boxes/box/has/notes/secret", "")
	for i := range own {
		admin.OK("POST", "/boxes/box/has/notes", fmt.Sprintf(`{"owner":%q,"n":%d}`, id, i))
	}

	// ql returns a query that matches no entity, so it can be used in PUT and DELETE requests
	// without changing any data.
	ql := func(padding, guess int) string {
		return "?ql=" + url.QueryEscape(fmt.Sprintf("n < %d and not n >= 0 and not pin < %d", padding, guess))
	}
	admin.Fails("GET", "/boxes/box/has"+ql(own, pin), "", http.StatusBadRequest, "query_too_costly")
	outcome := func(method, path string) string {
		body := ""
		if method == "PUT" {
			body = `{"changed":true}`
		}
		a := eve.Request(method, path, body)
		return fmt.Sprint(a.Status, a.Code(), len(a.Entities()), a.Cursor() != "", a.Fields["changes"], a.Fields["more"])
	}
	for _, route := range [][2]string{
		{"GET", "/notes"}, {"PUT", "/notes"}, {"DELETE", "/notes"}, {"GET", "/notes/_changes"},
		{"GET", "/boxes/box/has"}, {"DELETE", "/boxes/box/has"},
	} {
		want := outcome(route[0], route[1]+ql(0, pin))
		if strings.Contains(want, "query_too_costly") {
			t.Errorf("%s without padding: %s", route, want)
		}
		step := own / 4
		if route == [2]string{"GET", "/notes"} {
			step = testscale.Pick(10, 1)
		}
		for padding := 0; padding <= own; padding += step {
			below, above := outcome(route[0], route[1]+ql(padding, pin)), outcome(route[0], route[1]+ql(padding, pin+1))
			if below != want || above != want {
				t.Errorf("%s with padding %d: %s for a low guess and %s for a high guess, want %s", route, padding, below, above, want)
				break
			}
		}
	}
	eve.Fails("GET", "/boxes/box/has/boxes?explain=true", "", http.StatusUnauthorized, "unauthorized")
}
