package routes_test

import (
	"fmt"
	"net/http"
	"reflect"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// withSmallBudget returns a client for a server on which a request can use 1 MiB.
func withSmallBudget(t *testing.T) *apitest.Rest {
	g := newGreedyClient(t, func(c *server.Config) { c.MemoryBytes = 2 << 20 })
	apitest.Cleanup(t, func() {
		waittest.Until(t, "all memory is returned", func() bool { return g.memory() == 0 })
	})
	return &apitest.Rest{T: t, Server: g.s}
}

// followCursors repeats a request until the response has no cursor. It returns the number of
// responses and the number of times that each entity appeared in them.
func followCursors(r *apitest.Rest, method, path, body string, each func(apitest.Response)) (pages int, seen map[any]int) {
	r.Helper()
	seen = map[any]int{}
	for cursor := ""; pages == 0 || cursor != ""; pages++ {
		a := r.OK(method, path+"&cursor="+cursor, body)
		for _, e := range a.Entities() {
			seen[e["uuid"]]++
		}
		if cursor = a.Cursor(); each != nil {
			each(a)
		}
	}
	return pages, seen
}

func wantEachOnce(t *testing.T, what string, pages int, seen map[any]int, entities int) {
	t.Helper()
	if pages < 2 || len(seen) != entities {
		t.Errorf("%s: %d entities on %d pages, want %d on several", what, len(seen), pages, entities)
	}
	for id, n := range seen {
		if n != 1 {
			t.Errorf("%s: entity %v appeared %d times", what, id, n)
		}
	}
}

func TestLargeListsEndEarlyWithACursor(t *testing.T) {
	t.Parallel()
	r := withSmallBudget(t)
	const entities = 40
	r.OK("POST", "/boxes", `[{"name":"box0"},{"name":"box1"}]`)
	for i := range entities {
		r.OK("POST", fmt.Sprintf("/boxes/box%d/has/items", i%2), fmt.Sprintf(`{"n":%d,"b":"%s"}`, i, strings.Repeat("-", 40<<10)))
	}
	pages, seen := followCursors(r, "GET", "/boxes/*/has?limit=1000", "", nil)
	wantEachOnce(t, "connections of several entities", pages, seen, entities)

	for _, path := range []string{"/items?limit=1000&ql=select+b,b,b", "/items?limit=1000&ql=select+b,b,b+order+by+n", "/boxes/*/has?limit=1000&ql=select+b,b,b"} {
		pages, seen = followCursors(r, "GET", path, "", func(a apitest.Response) {
			if list, _ := a.Fields["list"].([]any); len(list) != len(a.Entities()) {
				t.Errorf("%s: the list has %d rows for %d entities", path, len(list), len(a.Entities()))
			}
		})
		wantEachOnce(t, path, pages, seen, entities)
	}

	// A single result row that exceeds the memory budget is an error, because a row cannot be split
	// across pages.
	r.Fails("GET", "/items?ql=select+"+fill(2*100, "b"), "", http.StatusBadRequest, "query_too_costly")
	r.Fails("GET", "/items?ql=select+"+fill(2*2000, "b"), "", http.StatusBadRequest, "query_too_costly")
}

func TestRetryOfAShortenedWriteReturnsTheSameEntities(t *testing.T) {
	t.Parallel()
	r := withSmallBudget(t)
	r.OK("POST", "/notes", "["+fill(60*8, `{"k":1}`)+"]")
	var first apitest.Response
	for attempt := range 2 {
		status, header, text := r.Exchange("PUT", r.App+"/notes?ql=k+%3D+1", `{"b":"`+strings.Repeat("-", 30<<10)+`"}`, "Idempotency-Key", "once")
		a := apitest.NewResponse(status, header, []byte(text))
		if attempt == 0 {
			first = a
		}
		if status != http.StatusOK || a.Cursor() == "" || a.Cursor() != first.Cursor() || !reflect.DeepEqual(a.Entities(), first.Entities()) {
			t.Errorf("attempt %d: status %d, %d entities, cursor %q", attempt, status, len(a.Entities()), a.Cursor())
		}
	}
}

func TestWriteIsNotReportedAsFailedForLackOfMemory(t *testing.T) {
	t.Parallel()
	r := withSmallBudget(t)
	chunk := strings.Repeat("-", 100<<10)
	for _, name := range []string{"a", "c", "d", "e", "f"} {
		r.OK("PUT", "/notes/big", `{"`+name+`":"`+chunk+`"}`)
	}
	e := r.OK("PUT", "/notes/big", `{"b":"`+chunk+`"}`).Entity()
	if metadata, _ := e["metadata"].(map[string]any); metadata["truncated"] != true || e["uuid"] == nil || e["a"] != nil {
		t.Errorf("an entity that exceeds the budget was returned with the metadata %v", e["metadata"])
	}

	// If the server can tell in advance that the response would exceed the memory budget, it must
	// reject the request without storing any data.
	r.Fails("POST", "/drafts", `{"a":"`+strings.Repeat(chunk, 6)+`"}`, http.StatusBadRequest, "query_too_costly")
	if n := len(r.OK("GET", "/drafts", "").Entities()); n != 0 {
		t.Errorf("the rejected request created %d entities", n)
	}
}

func TestParameterRoutesRejectLargeBodies(t *testing.T) {
	r := apitest.NewRest(t)
	body := `{"a":[` + fill(70<<10, "0") + `]}`
	for _, path := range []string{"/management/token", "/management/users", r.App + "/token", "/portal/api/management/token"} {
		if status, _, text := r.Exchange("POST", path, body); status != http.StatusRequestEntityTooLarge {
			t.Errorf("%s: %d %.200s", path, status, text)
		}
	}
	for _, path := range []string{"/management/token", "/management/users", r.App + "/token"} {
		if status, _, text := r.Exchange("POST", path, string(gzipped(body)), "Content-Encoding", "gzip"); status != http.StatusRequestEntityTooLarge {
			t.Errorf("%s, compressed: %d %.200s", path, status, text)
		}
	}
	r.OK("POST", "/items", body)
	r.OK("POST", "/users", `{"username":"ana"}`)
	r.As(r.Admin).Fails("PUT", "/users/ana/password", body, http.StatusRequestEntityTooLarge, "request_too_large")
}

// TestUploadFailsIfItsBodyCouldNotBeRead uploads a file with the content type
// application/x-www-form-urlencoded. The server reads such bodies into memory to look for
// credentials, so the upload must fail if the file exceeds the size limit for in-memory bodies.
func TestUploadFailsIfItsBodyCouldNotBeRead(t *testing.T) {
	t.Parallel()
	r := &apitest.Rest{T: t, Server: newGreedyClient(t, func(c *server.Config) { c.API.BodyBytes = 1 << 10 }).s}
	r.OK("POST", "/assets", `{"name":"a","path":"/a","owner":"01a2b3c4-5e11-41e7-8000-0242ac110002"}`)
	id, _ := r.OK("GET", "/assets", "").Entity()["uuid"].(string)
	status, _, text := r.Exchange("PUT", r.App+"/assets/"+id+"/data", strings.Repeat("x", 2<<10), "Content-Type", "application/x-www-form-urlencoded")
	if status != http.StatusRequestEntityTooLarge {
		t.Errorf("%d %.300s", status, text)
	}
}

// TestLargeUserDoesNotAmplifyItsRequests verifies that authentication, which reads the caller's
// user entity, allocates a bounded amount of memory even if that entity is large.
func TestLargeUserDoesNotAmplifyItsRequests(t *testing.T) {
	r := &apitest.Rest{T: t, Server: apitest.Start(t)}
	const size = 500 << 10
	r.OK("POST", "/users", `{"username":"ana","password":"ana-secret","a":[`+fill(size, "0")+`]}`)
	before := allocatedBytes()
	status, _, _ := r.Exchange("POST", r.App+"/token", `{"grant_type":"password","username":"ana","password":"wrong"}`)
	if allocated := allocatedBytes() - before; status != http.StatusBadRequest || allocated > 30*size {
		t.Errorf("status %d; allocated %d KiB for a user of %d KiB", status, allocated>>10, size>>10)
	}
}

func TestDescriptionDoesNotDecodeLargeEntities(t *testing.T) {
	t.Parallel()
	r := &apitest.Rest{T: t, Server: apitest.Start(t)}
	r = r.As(r.Admin)
	r.OK("PUT", "/large/_settings", `{"fields":"none"}`)
	r.OK("POST", "/large", `{"skipped":[`+fill(200<<10, `{"a":0}`)+`]}`)
	r.OK("POST", "/small", `{"price":1}`)
	r.OK("PUT", "/typed/_settings", `{"schema":{"type":"object"}}`)
	_, text := loadDescription(t, r, r.App+"/openapi.json")
	if strings.Contains(text, `"skipped"`) || !strings.Contains(text, `"price":{"format":"double","type":"number"}`) || !strings.Contains(text, `"x-collection":"typeds","x-declared":true`) {
		t.Errorf("unexpected description: %.3000s", text)
	}
}

func TestExcessParametersAreRejected(t *testing.T) {
	r := apitest.NewSharedRest(t)
	r.OK("POST", "/cats", `{"name":"tom"}`)
	r.Fails("DELETE", "/cats?"+strings.Repeat("limit=1&", 256)+"ql=name='other'", "", http.StatusBadRequest, "illegal_argument")
	r.OK("GET", "/cats/tom?"+strings.Repeat("limit=1&", 255)+"limit=1", "")
}

func TestWaitingRequestsAreChargedForTheirPermissions(t *testing.T) {
	t.Parallel()
	g := newGreedyClient(t, func(*server.Config) {})
	admin := (&apitest.Rest{T: t, Server: g.s}).As(g.s.Admin)
	admin.OK("POST", "/items", `{"n":1}`)
	admin.OK("POST", "/users", `{"username":"ana","password":"ana-secret"}`)
	signedIn, err := g.s.Do("POST", g.s.App+"/token", "", `{"grant_type":"password","username":"ana","password":"ana-secret"}`)
	if err != nil {
		t.Fatal(err)
	}
	token := signedIn.Fields["access_token"]
	size := 0
	for i := range 40 {
		permission := fmt.Sprint("get:/p", i, strings.Repeat("/a", 20))
		admin.OK("POST", "/users/ana/permissions", `{"permission":"`+permission+`"}`)
		size += auth.UnitBytes * auth.Size(permission)
	}
	for copies := 1; copies <= 3; copies++ {
		admin.OK("POST", "/users/ana/permissions", fmt.Sprintf(`{"permission":"get:/q%d"}`, copies))
		g.sendRaw(fmt.Sprintf("GET %s/items/_changes?since=now&wait=60&access_token=%s HTTP/1.1\r\nHost: localhost\r\n\r\n", g.s.App, token))
		waittest.Until(t, "each copy is charged", func() bool { return g.memory()/size == copies })
	}
	waittest.Until(t, "the charges end with the polls", func() bool {
		admin.OK("POST", "/items", `{"n":1}`)
		return g.memory() == 0
	})
}

func TestDescriptionLimitsModeledProperties(t *testing.T) {
	r := apitest.NewRest(t)
	r = r.As(r.Admin)
	const collections = 90
	var defaults strings.Builder
	for i := range 400 {
		fmt.Fprintf(&defaults, `"p%d":0,`, i)
	}
	for i := range collections {
		r.OK("PUT", fmt.Sprintf("/c%02ditems/_settings", i), fmt.Sprintf(`{"defaults":{%s"marker%02d":0}}`, &defaults, i))
	}
	status, _, text := r.Exchange("GET", r.App+"/openapi.json", "")
	if first, last := strings.Contains(text, "marker00"), strings.Contains(text, fmt.Sprint("marker", collections-1)); !first || last {
		t.Errorf("status %d; describes the first collection: %t, the last: %t", status, first, last)
	}
}
