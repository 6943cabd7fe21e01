package extensions_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

// TestAnyNumberOfVerbs verifies that there is no limit on the number of distinct connection verbs
// in an application.
func TestAnyNumberOfVerbs(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	one := w.Must("POST", "/acme/shop/items", w.Admin, `{"name":"one"}`).Entity()["uuid"]
	for part := range 2 {
		var lines []string
		for i := range 5100 {
			lines = append(lines, fmt.Sprintf(`{"kind":"connection","verb":"v%d-%d","source":["items","%s"],"target":["items","%s"]}`, part, i, one, one))
		}
		if sum := w.Load("shop", w.Admin, strings.Join(lines, "\n"), ""); sum.Linked != 5100 || sum.Failed > 0 {
			t.Errorf("%s", sum)
		}
	}
	w.Must("POST", "/acme/shop/items/one/another/items/one", w.Admin, "")
	for _, verb := range []string{"another", "v0-0", "v1-5099"} {
		if n := len(w.Must("GET", "/acme/shop/items/one/"+verb, w.Admin, "").Entities()); n != 1 {
			t.Errorf("verb %s connects to %d entities", verb, n)
		}
	}
}

// TestFileQuotaUnderConcurrency verifies that concurrent requests cannot exceed the limit on job
// files.
func TestFileQuotaUnderConcurrency(t *testing.T) {
	t.Parallel()
	cluster := apitest.StartCluster(t)
	org, err := cluster.NewOrganization()
	if err != nil {
		t.Fatal(err)
	}
	const app = "/management/orgs/org1/apps/sandbox"
	const imports, announced = app + "/imports", `{"collection":"items","format":"csv","size":10}`
	w := &resttest.TransferEnv{Server: org, T: t}
	for range 7 {
		startJob(w, imports, announced)
	}
	for range 10 {
		var all sync.WaitGroup
		var started [12]apitest.Response
		for i := range started {
			all.Go(func() {
				a, err := cluster.Servers[i%len(cluster.Servers)].Do("POST", imports, org.Admin, announced)
				if started[i] = a; err != nil || a.Status != 200 && a.Status != 400 {
					t.Errorf("%v %d %s", err, a.Status, a.Body)
				}
			})
		}
		all.Wait()
		if files := strings.Count(w.Must("GET", imports, w.Admin, "").Body, `"expires"`); files > 8 {
			t.Fatalf("%d files", files)
		}
		for _, a := range started {
			if a.Status == 200 {
				w.Must("DELETE", fmt.Sprint(app, "/tasks/", a.Entity()["uuid"]), w.Admin, "")
			}
		}
	}
}
