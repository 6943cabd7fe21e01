package resttest_test

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/cluster"
	"github.com/trellisdb/trellis/api/server"
)

func TestRequestsPayForThePagesThatTheyKeep(t *testing.T) {
	t.Parallel()
	s := apitest.StartWith(t, apitest.Options{Config: func(c *server.Config) { c.API.ResponsesBytes = 1 << 20 }})
	r := (&apitest.Rest{T: t, Server: s}).As(s.Admin)
	large := strings.Repeat("-", 160<<10)
	for i := range 8 {
		r.OK("POST", "/users", fmt.Sprintf(`{"username":"u%d","large":%q}`, i, large))
		r.OK("POST", "/hubs", fmt.Sprintf(`{"name":"h%d"}`, i))
		r.OK("POST", fmt.Sprintf("/hubs/h%d/has/parts", i), largeBody(len(large)))
		r.OK("POST", fmt.Sprintf("/hubs/h%d/likes/users/u0", i), "")
	}

	// These requests read more than the budget, but drop it.
	r.OK("GET", "/hubs/*/has/*/has", "")
	r.OK("GET", "/hubs/*/has/indexes", "")
	r.OK("GET", "/users/*/devices/*/receipts", "")
	download := func(path string) (int, string) {
		status, _, text := r.Exchange("GET", r.App+path, "", "Accept", "image/png", "Authorization", "Bearer "+r.Token)
		return status, text
	}
	if status, text := download("/hubs/*/has"); status != http.StatusNotAcceptable || !strings.Contains(text, "(got 2)") {
		t.Errorf("a download of many entities returned %d %.200s", status, text)
	}
	want, _ := download("/hubs/h0/likes")
	if status, text := download("/hubs/*/likes"); status != want {
		t.Errorf("a download of a shared entity returned %d %.200s, want %d", status, text, want)
	}

	// Each page fits, but the collected data does not.
	for i := range 8 {
		r.OK("POST", fmt.Sprintf("/users/u%d/devices", i), largeBody(len(large)))
	}
	r.Fails("GET", "/users/*/devices/*/receipts", "", http.StatusServiceUnavailable, "overloaded")
	for i := range 2 {
		r.OK("GET", "/users/u0/rolenames", "")
		r.OK("POST", "/users/u0/roles", fmt.Sprintf(`{"name":"r%d","title":%q}`, i, large[:80<<10]))
	}
	r.Fails("GET", "/users/u0/rolenames", "", http.StatusServiceUnavailable, "overloaded")
	r.Fails("GET", "/rolenames", "", http.StatusServiceUnavailable, "overloaded")

	// Each intermediate entity has a copy of the path.
	loop := "/" + strings.Repeat("v", 256) + "/" + apitest.UUIDOf(t, r.OK("GET", "/hubs/h0", ""))
	r.OK("POST", "/hubs/h0"+loop, "")
	for range 750 {
		r.OK("POST", "/hubs/h0/owns/bits", `{"n":1}`)
	}
	r.OK("GET", "/hubs/h0/owns;limit=1000/has", "")
	r.Fails("GET", "/hubs/h0"+strings.Repeat(loop, 5)+"/owns;limit=1000/has", "", http.StatusServiceUnavailable, "overloaded")
}

func TestWriteByQueryPaysForEntitiesThatGrow(t *testing.T) {
	t.Parallel()
	var before atomic.Pointer[func()]
	s := apitest.StartWith(t, apitest.Options{Config: func(c *server.Config) {
		c.API.ResponsesBytes = 1 << 20
		c.Proposer = func(p cluster.Proposer) cluster.Proposer { return racingProposer{p, &before} }
	}})
	r := restFor(t, s, s.Admin)
	for i := range 8 {
		r.OK("POST", "/carts", fmt.Sprintf(`{"name":"c%d","phase":"open"}`, i))
	}
	before.Store(new(func() {
		for i := range 8 {
			r.Request("PUT", fmt.Sprint("/carts/c", i), largeBody(160<<10))
		}
	}))
	if status, _ := r.keyed("key", "PUT", "/carts?ql=phase+contains+'op*'", `{"done":true}`); status != http.StatusServiceUnavailable {
		t.Errorf("got status %d, want 503", status)
	}
}
