package functions_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// costlyBoxes is the number of boxes, which have thousands of index entries in the copy of a build.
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
func startCostlyBuild(t *testing.T, parameters string) *costlyBuild {
	s, awaitBuilt, release := newHeldShop(t, func(c *server.Config) {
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

// TestBuildRejectsNoWrite sends writes whose work on the copies exceeds the budget of a command.
func TestBuildRejectsNoWrite(t *testing.T) {
	b := startCostlyBuild(t, "")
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
