package routes_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

// TestUsernamesAndEmailsShareNamespace verifies that no two accounts can have the same name,
// whether as a username or as an email address. If two clients claim a name concurrently through
// different nodes, exactly one succeeds.
func TestUsernamesAndEmailsShareNamespace(t *testing.T) {
	apitest.RunOnNodeAndCluster(t, func(t *testing.T, r *apitest.Rest) {
		for _, path := range []string{r.App + "/users", "/management/users"} {
			for i := range 4 {
				name := fmt.Sprintf("n%d@%s.example", i, strings.Split(r.App, "/")[1])
				bodies := [2]string{
					fmt.Sprintf(`{"username":%q,"email":"other-%s","password":"sunny-day-1"}`, name, name),
					fmt.Sprintf(`{"username":"by-%s","email":%q,"password":"sunny-day-1"}`, name, name),
				}
				var status [2]int
				var text [2]string
				var both sync.WaitGroup
				for k := range bodies {
					both.Go(func() {
						status[k], _, text[k] = r.Exchange("POST", path, bodies[k], "Content-Type", "application/json")
					})
				}
				both.Wait()
				if status[0]+status[1] != 600 || status[0] == status[1] {
					t.Errorf("%s: %v %.300v", path, status, text)
				}
				if again, _, text := r.Exchange("POST", path, bodies[i%2], "Content-Type", "application/json"); again != 400 {
					t.Errorf("%s: %d %.300s", path, again, text)
				}
			}
		}
	})
}
