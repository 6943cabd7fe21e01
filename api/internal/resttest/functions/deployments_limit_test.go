package functions_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/storage/entity"
)

// costlyBoxes is the number of boxes, which have thousands of index entries in the copy of a build.
// Under protocol 13, one write may change only about half of them.
const costlyBoxes = 14

// costlyBuild is a shop whose deployment has copied everything, but cannot activate yet.
type costlyBuild struct {
	*resttest.Shop
	room    string // UUID of the entity to which the boxes refer
	export  string // export in which each box has a connection that no longer exists
	release func() // lets the deployment end
}

// startCostlyBuild stores the boxes x0, x1, … in addition to 1,001 cheap cubes, and deploys 16
// composite indexes on their arrays with the given query parameters. The room "attic" has one
// dependent, which is connected to all boxes.
func startCostlyBuild(t *testing.T, protocol uint32, parameters string) *costlyBuild {
	s, awaitBuilt, release := newHeldShop(t, func(c *server.Config) {
		c.Node.MaxProtocol = protocol
		// The costly writes wait for each other, which takes long under the race detector.
		c.API.RequestTimeout = time.Minute
		c.Node.ProposeTimeout = time.Minute
	})
	const references = `"references": {"room": {"collection": "rooms", "onDelete": "cascade"}}`
	room := s.AsAdmin("POST", "/rooms", `{"name": "hall"}`).Str("entities", 0, "uuid")
	const values = `["0", "1", "2", "3", "4", "5", "6", "7", "8", "9"]`
	s.AsAdmin("PUT", "/boxes/_settings", "{"+references+"}")
	for i := range costlyBoxes {
		s.AsAdmin("POST", "/boxes", fmt.Sprintf(`{"name": "x%d", "room": %q, "a": %[3]s, "b": %[3]s, "c": %[3]s}`, i, room, values))
	}
	s.AsAdmin("POST", "/_batch", batchOf(costlyBoxes, `{"method": "POST", "path": "/boxes/x%d/holds/cubes/c1"}`))
	export := (&resttest.TransferEnv{Server: s.Server, T: t}).Export("shop", s.AdminToken, "")
	s.AsAdmin("POST", "/_batch", batchOf(costlyBoxes, `{"method": "DELETE", "path": "/boxes/x%d/holds/cubes/c1"}`))
	attic := s.AsAdmin("POST", "/rooms", `{"name": "attic"}`).Str("entities", 0, "uuid")
	s.AsAdmin("PUT", "/lists/_settings", "{"+references+"}")
	s.AsAdmin("POST", "/lists", `{"name": "stock", "room": "`+attic+`"}`)
	s.AsAdmin("POST", "/_batch", batchOf(costlyBoxes, `{"method": "POST", "path": "/lists/stock/names/boxes/x%d"}`))

	var indexes []string
	for _, order := range []string{"abc", "acb", "bac", "bca"} {
		for _, directions := range [][2]string{{"", ""}, {"", " desc"}, {" desc", ""}, {" desc", " desc"}} {
			indexes = append(indexes, fmt.Sprintf(`["%c", "%c%s", "%c%s"]`, order[0], order[1], directions[0], order[2], directions[1]))
		}
	}
	collections := fmt.Sprintf(`{"cubes": {"unique": [["slug"]]}, "lists": {%[1]s}, "boxes": {"unique": [["slug"]], %[1]s, "indexes": [%s]}}`, references, strings.Join(indexes, ","))
	s.OK(s.Deploys(parameters, collections, ""))
	awaitBuilt()
	return &costlyBuild{Shop: s, room: room, export: export, release: release}
}

// batchOf returns a batch with n operations, in whose template %d is the operation's index.
func batchOf(n int, template string, more ...string) string {
	var operations []string
	for i := range n {
		operations = append(operations, fmt.Sprintf(template, i))
	}
	return `{"operations": [` + strings.Join(append(operations, more...), ",") + `]}`
}

func (b *costlyBuild) countBoxes() string {
	b.T.Helper()
	return fmt.Sprint(b.OK(b.Eval("read", "return c('boxes').count()")).Get("data"))
}

func (b *costlyBuild) awaitCascade() {
	b.T.Helper()
	waittest.Until(b.T, "the cascade has finished", func() bool {
		return !strings.Contains(b.OK(apitest.Call{Path: resttest.ShopManagement + "/tasks", Token: b.AdminToken}).Text, `"cascade"`)
	})
}

// TestBuildRejectsNoWrite repeats the writes that the leader must reject under protocol 13.
func TestBuildRejectsNoWrite(t *testing.T) {
	b := startCostlyBuild(t, entity.Protocol, "")
	b.OK(resttest.ShopRequest(b.LeeToken, "POST", "/_batch", batchOf(costlyBoxes, `{"method": "PUT", "path": "/boxes/x%d", "body": {"n": 2}}`)))
	b.AsAdmin("DELETE", "/rooms/attic", nil)
	b.awaitCascade()
	b.AsAdmin("POST", "/_batch", batchOf(costlyBoxes-1, `{"method": "DELETE", "path": "/boxes/x%d"}`))
	b.release()
	b.AwaitDeployment("active")
	if got := b.countBoxes(); got != "1" {
		t.Errorf("%s boxes remain, want 1", got)
	}
	checkConsistency(b.Shop)
}

func TestBuildLimitsTheWorkOfOneWrite(t *testing.T) {
	b := startCostlyBuild(t, 13, "")
	const (
		deletion = `{"method": "DELETE", "path": "/boxes/x%d"}`
		update   = `{"method": "PUT", "path": "/boxes/x%d", "body": {"n": 2}}`
	)
	costly := map[string]apitest.Call{
		"batch of deletions": resttest.ShopRequest(b.AdminToken, "POST", "/_batch", batchOf(costlyBoxes, deletion)),
		"user's batch":       resttest.ShopRequest(b.LeeToken, "POST", "/_batch", batchOf(costlyBoxes, update)),
		"failing batch":      resttest.ShopRequest(b.AdminToken, "POST", "/_batch", batchOf(costlyBoxes, update, `{"method": "DELETE", "path": "/boxes/absent"}`)),
		"connections":        resttest.ShopRequest(b.AdminToken, "POST", "/_batch", batchOf(costlyBoxes, `{"method": "POST", "path": "/boxes/x%d/likes/cubes/c0"}`)),
		"delete by query":    resttest.ShopRequest(b.AdminToken, "DELETE", "/boxes?limit=100&ql=a%3D'1'", nil),
		"update by query":    resttest.ShopRequest(b.AdminToken, "PUT", "/boxes?limit=100&ql=select+*", `{"n": 2}`),
		"mutation":           b.Eval("write", "for (const box of await c('boxes').all()) await c('boxes').update(box.uuid, {n: 2})"),
		"import":             {Method: "POST", Path: resttest.ShopManagement + "/import?part=edges", Token: b.AdminToken, Body: b.export},
	}
	for name, call := range costly {
		a := b.Request(call)
		if a.Status != 503 || a.Header.Get("Retry-After") == "" || !strings.Contains(a.Text, "while a deployment is building") {
			t.Errorf("%s: got %d %.300s, want 503 with Retry-After", name, a.Status, a.Text)
		}
	}
	if got := b.Server.Metric(t, "trellis_build_limited_writes_total"); got < float64(len(costly)) {
		t.Errorf("the metric counts %v writes, want %d", got, len(costly))
	}
	if got := b.countBoxes(); got != fmt.Sprint(costlyBoxes) {
		t.Errorf("%s boxes remain after the rejected writes, want %d", got, costlyBoxes)
	}

	b.AsAdmin("POST", "/_batch", batchOf(500, `{"method": "PUT", "path": "/cubes/c%d", "body": {"n": 2}}`))
	b.AsAdmin("POST", "/_batch", batchOf(500, `{"method": "DELETE", "path": "/cubes/c%d"}`))
	var writers sync.WaitGroup
	for i := range costlyBoxes {
		writers.Go(func() {
			a, err := b.Try(resttest.ShopRequest(b.AdminToken, "DELETE", fmt.Sprint("/boxes/x", i), nil))
			if err != nil || a.Status != 200 {
				t.Errorf("concurrent deletion: got %d %.300s, %v", a.Status, a.Text, err)
			}
		})
	}
	writers.Wait()
	b.release()
	b.AwaitDeployment("active")
	b.WantCubesTotal(501)
	checkConsistency(b.Shop)
}

func TestCascadeFinishesWithinTheLimitOfADryRun(t *testing.T) {
	b := startCostlyBuild(t, 13, "dryRun=true")
	b.AsAdmin("DELETE", "/rooms/"+b.room, nil)
	b.awaitCascade()
	if b.Server.Metric(t, "trellis_build_limited_writes_total") == 0 {
		t.Error("one step of the cascade has deleted all boxes")
	}
	b.release()
	b.AwaitDeployment("passed")
	if got := b.countBoxes(); got != "0" {
		t.Errorf("%s boxes remain, want 0", got)
	}
	checkConsistency(b.Shop)
}

func TestCascadeThatCannotProceedFailsTheBuild(t *testing.T) {
	if testing.Short() {
		t.Skip("the leader rejects 13 expensive steps")
	}
	b := startCostlyBuild(t, 13, "")
	b.AsAdmin("DELETE", "/rooms/attic", nil)
	if d := b.AwaitDeployment("failed"); !strings.Contains(fmt.Sprint(d["error"]), "a cascade had to delete") {
		t.Errorf("got %v, want an error about the cascade", d)
	}
	b.awaitCascade()
}
