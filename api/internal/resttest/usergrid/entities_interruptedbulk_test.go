package usergrid_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// TestInterruptedWrites verifies that an interrupted bulk write that is retried with the same
// idempotency key modifies exactly the originally selected entities, once each.
func TestInterruptedWrites(t *testing.T) {
	if testing.Short() {
		t.Skip("interrupts and retries bulk writes of 3,000 entities")
	}
	r := newRestWithProposer(t, func(p cluster.Proposer) cluster.Proposer {
		return &interruptingProposer{Proposer: p, met: map[command.RequestID]bool{}}
	})
	requests, interruptions := 0, 0
	// retryUntilDone sends a request with a new idempotency key until the request completes, and
	// then sends it once more.
	retryUntilDone := func(method, path, body string) apitest.Response {
		t.Helper()
		requests++
		done := 0
		for {
			status, header, text := r.Exchange(method, r.App+path, body, "Idempotency-Key", fmt.Sprint(requests), "Authorization", "Bearer "+r.Token, "Content-Type", "application/json")
			switch {
			case status == 503:
				if interruptions++; interruptions > 1000 { // Each command is interrupted at most once, so the retries must terminate.
					t.Fatalf("%s %s never ends: %.300s", method, path, text)
				}
			case status != 200:
				t.Fatalf("%s %s: %d %.300s", method, path, status, text)
			default:
				if done++; done == 2 {
					return apitest.NewResponse(status, header, []byte(text))
				}
			}
		}
	}
	// revision returns the collection's current revision number, which increases by one with every
	// write. It obtains the number by creating a temporary entity.
	revision := func(collection string) entity.Seq {
		t.Helper()
		e := r.OK("POST", "/"+collection, fmt.Sprintf(`{"name":"probe%d"}`, requests)).Entity()
		tag, ok := entity.ParseETag(e["metadata"].(map[string]any)["etag"].(string))
		if !ok {
			t.Fatalf("no version in %v", e)
		}
		r.OK("DELETE", "/"+collection+"/"+e["uuid"].(string), "")
		requests++
		return tag.Rev
	}
	changes := func(collection string, want int, f func()) {
		t.Helper()
		before := revision(collection)
		f()
		if n := int(revision(collection) - before - 1); n != want {
			t.Errorf("%d changes of %s, want %d", n, collection, want)
		}
	}
	has := func(path string, want int) {
		t.Helper()
		if n := len(r.OK("GET", path, "").Entities()); n != want {
			t.Errorf("%s: %d, want %d", path, n, want)
		}
	}

	// Pad the entities so that a write to 1000 of them does not fit in one command.
	padding := strings.Repeat("x", 1200)
	for i := range 3 {
		things := make([]map[string]any, 1000)
		for n := range things {
			things[n] = map[string]any{"name": fmt.Sprintf("t%d-%d", i, n), "n": 1, "padding": padding}
		}
		r.OK("POST", "/things", mustMarshal(things))
	}
	// Updated entities no longer match this query, so running it again on a retry would select
	// different entities.
	changes("things", 3000, func() {
		for range 3 {
			if a := retryUntilDone("PUT", "/things?ql=n=1", `{"n":2}`); len(a.Entities()) != 1000 {
				t.Errorf("response contains %d entities", len(a.Entities()))
			}
		}
	})
	has("/things?ql=n=1", 0)
	// Updated entities still match this query, so running it again on a retry would select them
	// twice.
	changes("things", 3000, func() {
		for cursor, pages := "", 0; pages == 0 || cursor != ""; pages++ {
			cursor = retryUntilDone("PUT", "/things?ql=*&cursor="+cursor, `{"m":1}`).Cursor()
		}
	})
	retryUntilDone("DELETE", "/things?limit=1000&ql=n=2", "")
	retryUntilDone("DELETE", "/things?limit=1000&ql=n=2", "")
	has("/things?limit=1000&ql=select%20uuid%20where%20n=2", 1000)
	if a := r.OK("GET", "/things?limit=1000&ql=n=2", ""); a.Cursor() != "" && len(r.OK("GET", "/things?limit=1000&ql=n=2&cursor="+a.Cursor(), "").Entities()) > 0 {
		t.Error("more than 1000 are left")
	}

	// The bulk writes tested next use a separate command for each entity.
	r.OK("POST", "/users", `{"username":"ana"}`)
	r.OK("POST", "/groups", `{"path":"team"}`)
	r.OK("POST", "/notifiers", `{"name":"web","provider":"noop"}`)
	for i := range 12 {
		r.OK("POST", "/users/ana/likes/items", fmt.Sprintf(`{"name":"i%d","n":1}`, i))
		r.OK("POST", "/groups/team/users", fmt.Sprintf(`{"username":"u%d"}`, i))
		r.OK("POST", "/users/ana/activities", `{"verb":"post","content":"hello","actor":{"displayName":"ana"}}`)
		r.OK("POST", "/users/ana/notifications", `{"payloads":{"web":"x"},"deliver":4000000000}`)
	}
	changes("items", 6, func() { retryUntilDone("PUT", "/users/ana/likes?limit=6&ql=n=1", `{"n":2}`) })
	has("/users/ana/likes?limit=100&ql=n=2", 6)
	retryUntilDone("DELETE", "/users/ana/likes?limit=5&ql=select%20*", "")
	has("/users/ana/likes?limit=100", 7)
	retryUntilDone("PUT", "/groups/team/users?limit=6&ql=select%20*", `{"n":2}`)
	retryUntilDone("DELETE", "/groups/team/users?limit=5&ql=select%20*", "")
	has("/groups/team/users?limit=100", 7)
	retryUntilDone("DELETE", "/users/ana/activities?limit=5&ql=select%20*", "")
	has("/users/ana/activities?limit=100", 7)
	retryUntilDone("PUT", "/notifications?ql=select%20*", `{"canceled":true}`)
	has("/notifications?limit=100&ql=canceled=true", 12)
	retryUntilDone("DELETE", "/notifications?limit=5&ql=select%20*", "")
	has("/notifications?limit=100", 7)
	for i := range 12 {
		r.OK("POST", "/groups", fmt.Sprintf(`{"path":"g%d"}`, i))
	}
	retryUntilDone("DELETE", "/groups?limit=5&ql=select%20*", "")
	has("/groups?limit=100", 8)
	if interruptions < 20 {
		t.Errorf("requests were interrupted %d times", interruptions)
	}
}
