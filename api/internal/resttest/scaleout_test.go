package resttest_test

import (
	"context"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/waittest"
)

// suspendFirstMove keeps move 1 in the state "copying" until it is canceled.
func suspendFirstMove(c *server.Config) {
	c.Node.BeforeMoveStep = func(ctx context.Context, m entity.Move, _ node.MoveStep) {
		if m.ID == 1 {
			<-ctx.Done()
		}
	}
}

func TestScaleOutRoutes(t *testing.T) {
	t.Parallel()
	apitest.Simulate(t, func(t *testing.T) {
		w := apitest.NewWorldWith(t, apitest.Options{Simulated: true, Config: suspendFirstMove})
		request := func(method, path string, body any) call {
			return call{Method: method, Path: "/system/cluster/" + path, Token: w.Super, Body: body}
		}
		move := func(app string, to any) call { return request("POST", "moves", object{"application": app, "to": to}) }
		for _, body := range []object{{"partitions": 0}, {"partitions": 1}, {"partitions": 1025}, {"partitions": 3, "replicas": 3}} {
			w.Rejected("400 illegal_argument", request("PUT", "settings", body))
		}
		for range 2 {
			w.OK(request("PUT", "settings", object{"partitions": 3}))
		}
		w.OK(call{Path: "/system/applications?partition=3", Token: w.Super})

		for _, to := range []any{nil, 0, 4, 1.5, "3", node.NewPartition} {
			w.Rejected("400 illegal_argument", move("acme/sandbox", to))
		}
		w.Rejected("400 illegal_argument", move("sandbox", 3))
		w.Rejected("404 entity_not_found", move("acme/unknown", 3))
		w.OK(call{Method: "DELETE", Path: "/management/orgs/other/apps/shop?confirm_application_identifier=shop", Token: w.Super})
		w.Rejected("409 conflict", move("other/shop", "new"))

		w.OK(call{Method: "POST", Path: "/acme/sandbox/items", Body: object{"name": "milk"}})
		if a := w.Request(move("acme/sandbox", 3)); a.Status != 202 || a.Str("data", "state") != "copying" {
			t.Fatalf("got %d %s", a.Status, a.Text)
		}
		w.Rejected("409 conflict", move("acme/sandbox", "new"))
		w.Rejected("400 illegal_argument", request("DELETE", "moves/one", nil))
		if a := w.OK(request("DELETE", "moves/1", nil)); a.Str("data", "state") != "aborted" {
			t.Errorf("got %s", a.Text)
		}
		w.Request(move("acme/sandbox", "new"))
		waittest.Until(t, "the move is done", func() bool { return w.OK(request("GET", "moves", nil)).Str("data", 1, "state") == "done" })
		w.Rejected("409 conflict", request("DELETE", "moves/2", nil))
		w.OK(call{Path: "/acme/sandbox/items/milk"})
		if a := w.OK(call{Path: "/system/audit", Token: w.Super}); !strings.Contains(a.Text, "application=acme/sandbox move=2 from=1 to=4") {
			t.Errorf("the audit log lacks the move: %s", a.Text)
		}
	})
}

func TestScaleOutNeedsProtocol12(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorldWith(t, apitest.Options{Config: func(c *server.Config) { c.Node.MaxProtocol = 11 }})
	for _, c := range []call{
		{Method: "PUT", Path: "/system/cluster/settings", Token: w.Super, Body: object{"partitions": 3}},
		{Method: "POST", Path: "/system/cluster/moves", Token: w.Super, Body: object{"application": "acme/shop", "to": "new"}},
		{Method: "DELETE", Path: "/system/cluster/moves/1", Token: w.Super},
	} {
		if a := w.Request(c); a.Status != 501 {
			t.Errorf("%s: got %d %s, want 501", c.Path, a.Status, a.Text)
		}
	}
}
