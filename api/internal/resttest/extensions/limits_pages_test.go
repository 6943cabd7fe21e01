package extensions_test

import (
	"fmt"
	"net/http"
	"net/url"
	"runtime"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/ext/teams"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestRequestsPayForThePagesThatTheyKeep(t *testing.T) {
	if testing.Short() {
		t.Skip("reads large pages until the memory for responses is exhausted")
	}
	t.Parallel()
	s := apitest.StartWith(t, apitest.Options{Config: func(c *server.Config) { c.MemoryBytes = 2 << 20 }})
	r := (&apitest.Rest{T: t, Server: s}).As(s.Admin)
	large := strings.Repeat("-", 160<<10)
	for i := range 8 {
		r.OK("POST", "/users", fmt.Sprintf(`{"username":"u%d","large":%q}`, i, large[:70<<10]))
		r.OK("POST", "/hubs", fmt.Sprintf(`{"name":"h%d"}`, i))
		r.OK("POST", fmt.Sprintf("/hubs/h%d/has/parts", i), resttest.LargeBody(len(large)))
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
		device := apitest.UUIDOf(t, r.OK("POST", "/devices", resttest.LargeBody(len(large))))
		r.OK("POST", fmt.Sprintf("/users/u%d/devices/%s", i, device), "")
	}
	r.Fails("GET", "/users/*/devices/*/receipts", "", http.StatusBadRequest, "query_too_costly")
	for i := range 4 {
		r.OK("GET", "/users/u0/rolenames", "")
		r.OK("POST", "/users/u0/roles", fmt.Sprintf(`{"name":"r%d","title":%q}`, i, large[:100<<10]))
	}
	r.Fails("GET", "/users/u0/rolenames", "", http.StatusBadRequest, "query_too_costly")
	r.Fails("GET", "/rolenames", "", http.StatusBadRequest, "query_too_costly")

	// Each intermediate entity has a copy of the path.
	loop := "/" + strings.Repeat("v", 256) + "/" + apitest.UUIDOf(t, r.OK("GET", "/hubs/h0", ""))
	r.OK("POST", "/hubs/h0"+loop, "")
	for range 750 {
		r.OK("POST", "/hubs/h0/owns/bits", `{"n":1}`)
	}
	r.OK("GET", "/hubs/h0/owns;limit=1000/has", "")
	r.Fails("GET", "/hubs/h0"+strings.Repeat(loop, 5)+"/owns;limit=1000/has", "", http.StatusBadRequest, "query_too_costly")
}

func TestExpandedAggregatePaysForItsGroups(t *testing.T) {
	t.Parallel()
	s := apitest.StartWith(t, apitest.Options{Config: func(c *server.Config) { c.MemoryBytes = 2 << 20 }})
	r := &apitest.Rest{T: t, Server: s, Token: s.Admin}
	numbers := []byte("0")
	for i := range 70 {
		numbers = fmt.Append(numbers, ",", i)
	}
	r.OK("POST", "/parts", fmt.Sprintf(`{"hub":%q,"a":[%s],"b":[%[2]s]}`, apitest.UUIDOf(t, r.OK("POST", "/hubs", `{"n":1}`)), numbers))
	r.OK("GET", "/hubs?expand="+url.QueryEscape("parts:hub(select a, count(*) group by a limit 1)"), "")
	r.Fails("GET", "/hubs?expand="+url.QueryEscape("parts:hub(select a, b, count(*) group by a, b limit 1)"), "", http.StatusBadRequest, "query_too_costly")
}

func TestBatchPathsAreLimited(t *testing.T) {
	r := apitest.NewRest(t)
	wantRejected(r, `{"method":"GET","path":"/items/`+strings.Repeat("a", 16<<10)+`"}`, 400, "illegal_argument", 0)
	var numbers []string
	for i := range 100 {
		numbers = append(numbers, fmt.Sprintf(`"n%d":1`, i))
	}
	add := increment("/items/a", fmt.Sprintf(`{%q:{%s}}`, strings.Repeat("p", 1000), strings.Join(numbers, ",")))
	wantRejected(r, add+strings.Repeat(","+add, 10), 413, "request_too_large", -1)
}

func TestDeniedUpdateDoesNotDecodeLargeProtectedValues(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewRest(t), "notes", `{"version":1,"access":"owner","teams":{},"collections":{"groups":{"readOnly":["p"]}}}`)
	ana := app.SignUp("ana")
	team := resttest.UUIDOf(ana.Rest, "POST", "/_teams", `{"name":"a"}`)
	app.OK("POST", "/users/ana/permissions", `{"permission":"get,put:/groups/**"}`)
	for size, compared := range map[int]bool{1: true, 2 << 20: false} {
		app.OK("PUT", "/groups/"+team, `{"p":["`+strings.Repeat("x", size)+`"]}`)
		if a := ana.Request("PUT", "/groups?ql=name='a'", `{"p":[1]}`); strings.Contains(a.Body, "is protected") != compared || a.Status >= 500 {
			t.Errorf("value of %d bytes: got %d %.300s", size, a.Status, a.Body)
		}
	}
}

// TestLiveMemberListDropsTheTeam is not parallel, because it measures the heap.
func TestLiveMemberListDropsTheTeam(t *testing.T) {
	if testing.Short() {
		t.Skip("measures the heap while 16 clients follow a team of 4 MiB")
	}
	const size, number = 4 << 20, entity.FirstApp + 1 // The first application is the sandbox.
	r := &apitest.Rest{T: t, Server: apitest.Start(t)}
	app := resttest.NewModeledApp(r, "notes", `{"version":1,"access":"owner","teams":{}}`)
	ana := app.SignUp("ana")
	user, _ := entity.ParseID(ana.ID)
	team := resttest.UUIDOf(ana.Rest, "POST", "/_teams", `{"name":"a"}`)
	app.OK("PUT", "/groups/"+team, `{"p":"`+strings.Repeat("x", size)+`"}`)
	list, err := teams.ParseLiveList("_teams/" + team + "/members")
	if err != nil {
		t.Fatal(err)
	}
	v, err := r.Node.View(t.Context(), number)
	if err != nil {
		t.Fatal(err)
	}
	defer v.Close()
	// Nest the reads, so that their copies would far exceed the allocations of other goroutines.
	const readers = 16
	var heap []int
	var read func(_, _ int) error
	read = func(_, _ int) (err error) {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		if heap = append(heap, int(stats.HeapAlloc)); len(heap) <= readers {
			_, err = list.Read(v, number, user, read)
		}
		return err
	}
	if err := read(0, 0); err != nil || len(heap) <= readers || heap[readers]-heap[0] > readers*size/2 {
		t.Errorf("heap sizes are %d (error: %v)", heap, err)
	}
}
