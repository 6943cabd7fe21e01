package extensions_test

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
)

// TestThroughNodesWithoutReplica verifies that imports and exports work through a node that has no
// replica of the application. Such a node must forward each request before reading its body.
func TestThroughNodesWithoutReplica(t *testing.T) {
	if testing.Short() {
		t.Skip("runs imports and exports through each of three nodes")
	}
	t.Parallel()
	cluster := apitest.StartCluster(t, func(c *server.Config) { c.Node.Replication = 1 })
	org, err := cluster.NewOrganization()
	if err != nil {
		t.Fatal(err)
	}
	const app = "/management/orgs/org1/apps/sandbox"
	for i, s := range cluster.Servers {
		s.Admin = org.Admin
		w := &resttest.TransferEnv{Server: s, T: t}
		waitForJob(w, uploadImport(w, app, "items", "csv", table(200)))
		out := startJob(w, app+"/exports", `{"collection":"items","format":"json"}`)
		waitForJob(w, out)
		stream := w.Must("GET", org.App+"/export?format=json&collection=items", w.Admin, "")
		if file := w.Must("GET", out+"/data", w.Admin, "").Body; file != stream.Body || strings.Count(file, "\n") != 200*(i+1) {
			t.Errorf("node %d: %d and %d bytes", i, len(file), len(stream.Body))
		}
		if length := stream.Header.Get("Content-Length"); length != "" {
			t.Errorf("node %d buffered all %s bytes instead of streaming them", i, length)
		}
		w.Must("POST", app+"/import?part=entities", w.Admin, w.Must("GET", org.App+"/export?format=ndjson", w.Admin, "").Body)
	}
}
