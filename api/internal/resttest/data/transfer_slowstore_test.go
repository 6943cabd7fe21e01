package data_test

import (
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/storage/objects/objectstest"
	"github.com/trellisdb/trellis/storage/waittest"
)

// TestSlowStore verifies that exports to and imports from an unresponsive object store do not delay
// other tasks.
func TestSlowStore(t *testing.T) {
	t.Parallel()
	requested, unblock := make(chan struct{}, 100), make(chan struct{})
	slow := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		requested <- struct{}{}
		<-unblock
		w.WriteHeader(http.StatusForbidden)
	}))
	defer slow.Close()
	free := sync.OnceFunc(func() { close(unblock) })
	defer free()
	s, err := apitest.OpenWith(t.TempDir(), apitest.Options{Config: func(c *server.Config) {
		c.Transfer.Endpoint, c.Transfer.Region, c.Transfer.PathStyle = slow.URL, objectstest.Region, true
		c.Node.Tasks.Workers = 1
	}})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		free()
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	}()
	w := &resttest.TransferEnv{Server: s, T: t}
	w.NewApp("shop")
	envFor(w, "shop", "POST", "/items", `{"name":"milk"}`)
	for _, order := range []string{"export", "imports"} {
		if a, err := w.Do("POST", "/management/orgs/acme/apps/shop/"+order, w.Admin, resttest.JobRequestBody(bucketName)); err != nil || a.Status >= 300 {
			t.Fatalf("%s: %v %d %s", order, err, a.Status, a.Body)
		}
		<-requested
	}
	job, _ := w.Must("POST", "/acme/shop/items/_clear", w.Admin, "").Fields["jobId"].(string)
	waittest.Until(t, "the collection is cleared", func() bool {
		return w.Must("GET", "/acme/shop/items/_clear/"+job, w.Admin, "").Fields["status"] == "COMPLETE"
	})
}
