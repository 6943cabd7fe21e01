package extensions_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

func TestForwardingAddsNoContentType(t *testing.T) {
	t.Parallel()
	s := apitest.StartWith(t, apitest.Options{Forward: true})
	r := &apitest.Rest{T: t, Server: s}
	path := s.App + "/items/tea"
	r.OK("POST", "/items", `{"name":"tea"}`)
	r.Exchange("PUT", path, "the file", "Content-Type", "application/octet-stream")
	// Test a small and a large body, because they are forwarded by different code paths.
	for _, value := range []string{"small", strings.Repeat("large", 20_000)} {
		if status, _, body := r.Exchange("PUT", path, `{"v":"`+value+`"}`); status != http.StatusOK {
			t.Fatalf("status %d: %s", status, body)
		}
		if got := r.OK("GET", "/items/tea", "").Entity()["v"]; got != value {
			t.Errorf("a PUT of %d bytes without a Content-Type did not update the entity", len(value))
		}
	}
	_, header, file := r.Exchange("GET", path, "", "Accept", "application/octet-stream")
	if file != "the file" {
		t.Errorf("the file was replaced by %.40q", file)
	}
	status, header, _ := r.Exchange("GET", path, "", "Accept", "application/octet-stream", "If-None-Match", header.Get("ETag"))
	if status != http.StatusNotModified || header.Get("Content-Type") != "" {
		t.Errorf("a conditional request got status %d and Content-Type %q", status, header.Get("Content-Type"))
	}
}

// TestEveryNodeWaitsForASlowBuild verifies that a forwarding node does not time out while the other
// node waits for a build, which it does for longer than the request timeout.
func TestEveryNodeWaitsForASlowBuild(t *testing.T) {
	if testing.Short() {
		t.Skip("starts two simulated clusters")
	}
	const settings = `{"unique": [["name", "n"]]}`
	const config = `{"version": 1, "access": "owner", "collections": {"cubes": ` + settings + `}}`
	withMovingShop(t, func(t *testing.T, m *movingShop) {
		m.CreateCubes(2)
		defer m.hold("migrate")()
		for _, call := range []apitest.Call{
			{Method: "PUT", Path: resttest.ShopPath + "/cubes/_settings", Body: settings},
			{Method: "PUT", Path: resttest.ShopManagement + "/config?allowDestructive=true", Body: config},
			{Method: "POST", Path: resttest.ShopManagement + "/deployments?allowDestructive=true", Body: `{"config": ` + config + `}`},
			resttest.Confirmed(m.Deployment(resttest.DoubleCode)),
		} {
			call.Token = m.AdminToken
			for i, w := range m.nodes {
				if a := w.OK(call); !strings.Contains(a.Text, `"state":"building"`) {
					t.Fatalf("%s at node %d: got %s, want a running build", call.Path, i, a.Text)
				}
				path := fmt.Sprint(resttest.ShopManagement, "/deployments/", m.LastDeployment()["id"])
				for _, method := range []string{"DELETE", "GET"} {
					if a := w.OK(apitest.Call{Method: method, Path: path, Token: m.AdminToken}); a.Str("data", "state") != "failed" {
						t.Fatalf("%s at node %d: got %s, want a canceled deployment", method, i, a.Text)
					}
				}
			}
		}
	})
}
