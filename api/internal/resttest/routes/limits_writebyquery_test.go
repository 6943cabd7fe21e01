package routes_test

import (
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

func TestWriteByQueryStopsBeforeItsResponseIsTooLarge(t *testing.T) {
	t.Parallel()
	r := withSmallBudget(t)
	const entities = 60
	r.OK("POST", "/boxes", `{"name":"box"}`)
	for range entities {
		r.OK("POST", "/boxes/box/has/notes", `{"k":1}`)
	}
	const selected = "?limit=1000&ql=k+%3D+1"
	if a := r.OK("PUT", "/notes"+selected, `{"round":0}`); len(a.Entities()) != entities || a.Cursor() != "" {
		t.Errorf("a small response has %d entities and the cursor %q", len(a.Entities()), a.Cursor())
	}
	count := func(ql string) int {
		_, seen := followCursors(r, "GET", "/notes?limit=1000&ql="+url.QueryEscape(ql), "", nil)
		return len(seen)
	}
	body := fmt.Sprintf(`{"round":1,"b":"%s"}`, strings.Repeat("-", 30<<10))
	reported := 0
	pages, seen := followCursors(r, "PUT", "/notes"+selected, body, func(a apitest.Response) {
		if reported += len(a.Entities()); count("round = 1") != reported || strings.Contains(a.Body, "truncated") {
			t.Errorf("the responses contain %d entities, but %d were changed", reported, count("round = 1"))
		}
	})
	wantEachOnce(t, "PUT", pages, seen, entities)
	pages, seen = followCursors(r, "DELETE", "/boxes/box/has"+selected, "", nil)
	wantEachOnce(t, "DELETE of connections", pages, seen, entities)
	pages, seen = followCursors(r, "DELETE", "/notes"+selected, "", nil)
	wantEachOnce(t, "DELETE", pages, seen, entities)
}
