package extensions_test

import (
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

func TestRepairAfterAPanic(t *testing.T) {
	t.Parallel()
	apitest.Simulate(t, func(t *testing.T) {
		w := apitest.NewWorldWith(t, apitest.Options{Simulated: true, Config: resttest.PanicOnPoisons})
		repair := func(suffix string) apitest.Call {
			return apitest.Call{Method: "POST", Path: "/system/cluster/repair/" + suffix, Token: w.Super}
		}
		w.Rejected("400 illegal_argument", repair("0?empty=true"))
		w.Rejected("400 illegal_argument", repair("one"))
		w.Rejected("400 illegal_argument", repair("1?acceptDataLoss=perhaps"))
		w.Rejected("404 entity_not_found", repair("2"))
		w.Rejected("409 conflict", repair("1?acceptDataLoss=true"))

		create := apitest.Call{Method: "POST", Path: "/acme/sandbox/items", Body: apitest.Object{"n": 1}, Header: map[string]string{"Idempotency-Key": "first-item"}}
		w.OK(create)
		changes := apitest.Call{Path: "/acme/sandbox/items/_changes"}
		changes.Path += "?since=" + w.OK(changes).Str("position")
		w.OK(apitest.Call{Method: "POST", Path: create.Path, Body: apitest.Object{"n": 1}})
		for _, c := range []apitest.Call{{Method: "POST", Path: "/acme/sandbox/poisons", Body: apitest.Object{"n": 1}}, {Path: create.Path}} {
			if a := w.Request(c); a.Status != 503 {
				t.Fatalf("%s: got %d %s, want 503", c.Path, a.Status, a.Text)
			}
		}
		w.OK(apitest.Call{Path: "/status"})
		status := w.OK(apitest.Call{Path: "/system/cluster", Token: w.Super})
		if status.Str("data", "partitions", 1, "replicas", 0, "failure", "application") != "acme/sandbox" ||
			w.Metric(t, "trellis_partition_failed") != 1 || w.Metric(t, "trellis_replica_failures_total") != 1 {
			t.Errorf("the status or the metrics do not report the failure: %s", status.Text)
		}

		waittest.Pass(15 * time.Second)
		w.OK(repair("1?acceptDataLoss=true"))
		w.OK(create)
		if a := w.OK(changes); a.Get("reset") != true || len(a.Get("changes").([]any)) != 2 {
			t.Errorf("the live query got %s, want a reset with two entities", a.Text)
		}
		(&apitest.Rest{T: t, Server: w.Server}).CheckConsistency()
	})
}
