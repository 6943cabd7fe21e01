package routes_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

// TestRejectedUpdateByQueryIsBounded verifies that an update by query does a bounded amount of work
// even if it is rejected. The test sends a large patch that makes a forbidden change to the
// entities' owner, which the server detects only after merging the patch into an entity.
func TestRejectedUpdateByQueryIsBounded(t *testing.T) {
	if testing.Short() {
		t.Skip("applies a patch with 100,000 properties to 1,000 entities")
	}
	guest, admin := apitest.NewPrivateApp(t)
	admin.OK("PUT", "/notes/_settings", `{"stamp":{"owner":"${user}"}}`)
	admin.OK("POST", "/users", `{"username":"mallory","password":"secret-password"}`)
	user := guest.As(guest.Login(guest.Server.App, "mallory", "secret-password"))
	user.OK("POST", "/notes", arrayOf(1000, `{"k":1}`))
	var patch strings.Builder
	for i := range 100_000 {
		fmt.Fprintf(&patch, `"m%d":0,`, i)
	}
	user.Fails("PUT", "/notes?ql=k=1", `{`+patch.String()+`"owner":"another"}`, http.StatusRequestEntityTooLarge, "request_too_large")
}

// TestExpensiveWritesAreCompleted verifies that requests and background tasks finish even if they
// must be split into several commands. Each test entity has so many index entries that indexing it
// reaches the limit on the work that one command may do.
func TestExpensiveWritesAreCompleted(t *testing.T) {
	if testing.Short() {
		t.Skip("writes entities whose indexing reaches the work limit of a command")
	}
	const n = 3
	_, admin := apitest.NewPrivateApp(t)
	wantCount := func(what string, a apitest.Response) {
		t.Helper()
		if got := len(a.Entities()); got != n {
			t.Fatalf("%s returned %d entities, want %d: %.300s", what, got, n, a.Body)
		}
	}
	admin.OK("POST", "/cubes", arrayOf(n, cube))
	admin.OK("PUT", "/cubes/_settings", cubeIndexes())
	admin.Await("/cubes/_reindex", "COMPLETE")
	wantCount("update by query", admin.OK("PUT", "/cubes?ql=d=1", `{"d":2}`))
	wantCount("delete by query", admin.OK("DELETE", "/cubes?ql=d=2", ""))
	wantCount("create", admin.OK("POST", "/cubes", arrayOf(n, cube)))

	admin.Fails("POST", "/_batch", `{"operations":`+arrayOf(8, `{"method":"POST","path":"/cubes","body":`+cube+`}`)+`}`, http.StatusRequestEntityTooLarge, "request_too_large")
	wantCount("list after a rejected batch", admin.OK("GET", "/cubes", ""))

	job := admin.Request("POST", "/cubes/_clear", "")
	admin.Await(fmt.Sprint("/cubes/_clear/", job.Fields["jobId"]), "COMPLETE")
	if left := admin.OK("GET", "/cubes", "").Entities(); len(left) != 0 {
		t.Errorf("%d entities are left after clearing", len(left))
	}
}
