package functions_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/ext"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
)

func TestBuildStepReservesEntitiesAndSchemaPaths(t *testing.T) {
	t.Parallel()
	var budget atomic.Pointer[fairshare.ResourceBudget]
	var reserved atomic.Int64
	measure := func(ctx context.Context, cmd command.Command) error {
		if cmd.Kind() == command.KindBuildStep && budget.CompareAndSwap(nil, fairshare.BudgetOf(ctx)) {
			reserved.Store(int64(budget.Load().Used()))
		}
		return nil
	}
	w := apitest.NewWorldWith(t, apitest.Options{Direct: true, Config: func(c *server.Config) {
		c.TestExtension = func(h *ext.Host) {
			h.Commands.Wrap(func(next cluster.Proposer) cluster.Proposer { return gate{next, measure} })
		}
	}})
	s := &resttest.Shop{World: w, AdminToken: w.Acme.Owner}
	const entityBytes, properties = 200_000, 500
	s.AsAdmin("POST", "/cubes", `{"text": "`+strings.Repeat("x", entityBytes)+`"}`)
	var members []string
	for i := range properties {
		members = append(members, fmt.Sprintf(`"p%d": {"type": "number"}`, i))
	}
	schema := `{"properties": {` + strings.Join(members, ",") + `}}`
	s.AsAdmin("PUT", "/cubes/_settings", `{"unique": [["p0"]], "schema": `+schema+`}`)
	s.AwaitDeployment("active")

	want := entityBytes + model.SchemaPaths(schema).Size*model.BytesPerStep
	if got := int(reserved.Load()); got < want {
		t.Errorf("the step has reserved %d bytes, want at least %d", got, want)
	}
	if got := budget.Load().Used(); got != 0 {
		t.Errorf("the build still holds %d bytes", got)
	}
}
